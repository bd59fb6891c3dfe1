/**
 * Applies the entries in the groups' logs of a data directory to the store that `salvage` has opened on a copy of the
 * directory.
 *
 * A write to a key group is acknowledged once a majority has its entry in the log, so the write may not be in any store
 * yet. A single log does not show which of its entries were committed. All entries are therefore applied, as
 * `DYNAMO GROUPS FORCE` does, and the keys that they change are reported as *in doubt*.
 */
import { applyEntry, keysOf } from '../../cluster/consensus/applier.ts';
import { logsWithEntries } from '../../cluster/consensus/log-file.ts';
import { nameOf } from '../../cluster/leases/lock-table.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';

/** Resolves with the names (`nameOf`) of the keys that the entries have changed. */
export async function applyGroupEntries(store: Store): Promise<Set<string>> {
  const { keys, keyCache } = store;
  const inDoubt = new Set<string>();
  const hashOf = ({ db, key, slot }: KeyPlace) => keys.objectOf(db, key, slot)?.contextHash() ?? 0;
  const adoptFloors = async (floors: readonly number[]) => {
    for (const db of keys.databases)
      if (floors[db.index] > db.floor) keys.wholeDatabases.flushBelow(db, floors[db.index]);
  };
  const deps = { store, adoptFloors };
  for (const { entries } of await logsWithEntries(store))
    for (const entry of entries) {
      const places = keysOf(store, entry);
      while (places.some(({ db, key, slot }) => !keys.isResident(db, key, slot))) await keyCache.load(places);
      const before = places.map(hashOf);
      for (let first = applyEntry(deps, entry); first !== null; first = applyEntry(deps, entry)) await first;
      for (const [i, place] of places.entries()) if (hashOf(place) !== before[i]) inDoubt.add(nameOf(place));
    }
  return inDoubt;
}
