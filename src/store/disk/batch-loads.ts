/**
 * Loads keys for work that walks over many of them, such as repair. The work knows only the keys' names, and a few
 * hundred large values would not fit into memory together. So it proceeds in batches that are limited in bytes.
 *
 * Such work mostly needs only a key's *head*: its type, expiry time, causal context and checksum. The head of a large
 * collection is loaded without the leaves (`keyspace/partial-keys`), so the collection may be larger than memory.
 */
import { INLINE_STATE_BYTES } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';
import type { Context } from '../../causality/context.ts';
import type { Engine } from '../../ports/engine.ts';
import { positionOf } from '../../ring/position.ts';
import { type KeyPlace, NO_LEAVES } from '../keyspace/database.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { NOT_PACKED } from '../memory/slab.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import { exceedsShare } from '../write/key-size-limit.ts';
import { LEAST_LISTED_LEAVES } from './directory.ts';
import type { KeyCache } from './key-cache.ts';
import { leafSummaryOfRow } from './rows.ts';

/** The parts of the store that this file uses. */
interface Store {
  readonly keys: Keyspace;
  readonly keyCache: KeyCache;
  readonly engine: Engine;
}

/** The most bytes of keys in memory, and the most of keys on disk, in one batch. A single key may exceed that. */
export const BATCH_BYTES = tunable('load-batch-bytes', 4 * 1024 * 1024, 64);
/**
 * A collection above this share of `Keyspace.wholeKeyBytes` is *oversized*. Sending or merging a whole state takes
 * three copies of it, which would exhaust the memory, and would do so again after every restart.
 */
const OVERSIZED_SHARE = 3 / 4;

/** The most keys whose sizes one query reads. */
const SIZED_KEYS = 4096;

export const OVERSIZED = 'the repair of a collection needs all of it, and it is too large for the memory of this node';

export function withoutLeaves({ db, key, slot }: KeyPlace): KeyPlace {
  return { db, key, slot, leaves: NO_LEAVES };
}

/** Returns the object of a key whose head is in memory, like `Keyspace.objectOf`. Its leaves may be on disk. */
export function headOf(keys: Keyspace, { db, key, slot }: KeyPlace): StoredKey | null {
  return keys.scope.withLeavesAtHand(() => keys.objectOf(db, key, slot));
}

/** Returns the same as `headOf`, but counts no access, so that the key stays as idle as it was. */
export function headWithoutUse(keys: Keyspace, place: KeyPlace): StoredKey | null {
  return keys.withoutUse(place, () => headOf(keys, place));
}

/**
 * Returns the causal context of a key whose head is in memory, or null if nothing is stored for the key. It counts no
 * access, and leaves a packed key packed.
 */
export function contextOf(keys: Keyspace, place: KeyPlace): Context | null {
  const address = keys.packed.findKey(place.db.index, place.key);
  return address !== NOT_PACKED ? keys.packed.context(address) : (headWithoutUse(keys, place)?.context() ?? null);
}

/** Returns true if the key's head is in memory, and its other leaves must not be loaded because it is oversized. */
export function isOversized(keys: Keyspace, place: KeyPlace): boolean {
  const o = keys.partialKeys.at(place);
  return o !== null && exceedsShare(keys, o, OVERSIZED_SHARE);
}

/** Loads a key, or the leaves that `place` lists. They stay in memory until the caller waits for anything else. */
export async function loadKey({ keys, keyCache }: Store, place: KeyPlace): Promise<void> {
  while (!keys.isAtHand(place)) await keyCache.load([place]);
}

/** Returns the first of the places, and as many of the following ones as fit into a batch with it. */
export async function firstBatch({ keys, engine }: Store, places: readonly KeyPlace[]): Promise<KeyPlace[]> {
  const cold: number[] = [];
  let [count, bytes] = [0, 0];
  for (; count < places.length; count++) {
    const { db, key, slot } = places[count];
    const o = keys.shard(db, slot).objects.get(key);
    if (o !== undefined) bytes += o.cost + (o.state?.absent?.savedBytes ?? 0);
    else if (!keys.isKnown(db, key, slot)) cold.push(count);
    if (count > 0 && BATCH_BYTES.isExceededBy(bytes)) break;
  }
  if (count > 1 && cold.length > 0 && engine.countFitting !== undefined) {
    const pairs = cold.map((i): [number, number] => [places[i].db.index, positionOf(places[i].slot, places[i].key)]);
    // If the file is damaged, the load of the single key reports that.
    const fitting = await engine.countFitting(pairs, BATCH_BYTES.value).catch(() => 0);
    count = Math.max(1, cold[fitting] ?? count);
  }
  return places.slice(0, count);
}

/**
 * Returns true if the keys would take more than `maxBytes` once they are loaded, without reading their values. A large
 * collection counts as empty if its place lists leaves. The result is false if the disk can't tell.
 */
export async function wouldExceed(store: Store, places: readonly KeyPlace[], maxBytes: number): Promise<boolean> {
  const { keys, keyCache, engine } = store;
  // The rows are outdated until the journal has been replayed.
  if (engine.bytesAt === undefined || keys.partitionsToReplay > 0) return false;
  const cold = places.filter(({ db, key, slot }) => !keys.isKnown(db, key, slot));
  const counted = new Set<number>();
  let bytes = keyCache.bytesOf(places);
  try {
    for (let at = 0; at < cold.length && bytes <= maxBytes; at += SIZED_KEYS) {
      const some = cold.slice(at, at + SIZED_KEYS);
      const rows = some.map(({ db, key, slot }): [number, number] => [db.index, positionOf(slot, key)]);
      const sizes = await engine.bytesAt(rows);
      const mayStayOnDisk = rows.filter((_, i) => some[i].leaves && sizes[i] > INLINE_STATE_BYTES.value);
      for (const row of mayStayOnDisk.length > 0 ? await engine.load(mayStayOnDisk.flat()) : [])
        if ((leafSummaryOfRow(row)?.count ?? 0) >= LEAST_LISTED_LEAVES.value) counted.add(row.pos);
      for (const [i, [, pos]] of rows.entries())
        if (sizes[i] > 0 && counted.size < counted.add(pos).size) bytes += sizes[i];
    }
  } catch {
    // If the file is damaged, the load reports that.
    return false;
  }
  return bytes > maxBytes;
}

/**
 * Loads the heads of the keys, one batch after the other, and yields the keys of each batch. A key that is unloaded
 * while the rest of its batch is read may be missing again.
 */
export async function* withHeads<T extends KeyPlace>(store: Store, places: readonly T[]): AsyncGenerator<T[]> {
  const isCold = ({ db, key, slot }: KeyPlace) => !store.keys.isKnown(db, key, slot);
  for (let rest = places; rest.length > 0;) {
    const count = rest.some(isCold) ? (await firstBatch(store, rest)).length : rest.length;
    const batch = rest.slice(0, count);
    rest = rest.slice(count);
    if (batch.some(isCold)) await store.keyCache.load(batch.filter(isCold).map(withoutLeaves));
    yield batch;
  }
}
