/**
 * Looks into the stores of a quiet cluster, for faults that no client sees at once. Every key must be at its slot and
 * only on its replicas, and the key counts and Merkle trees must match the keys. No node may ever have reported a
 * damaged row, because no fault of the nemesis damages one.
 */
import { addHash } from '../../base/hash.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import { leafTerm } from '../../merkle/tree.ts';
import { POSITIONS, slotOfPosition } from '../../ring/position.ts';
import type { GrammeServer } from '../../server/server.ts';
import { isMisplaced } from '../../store/disk/damage.ts';
import { decodeObject, readEntries } from '../../store/disk/rows.ts';
import type { Database } from '../../store/keyspace/database.ts';
import { StoredKey } from '../../store/memory/stored-key.ts';
import { type Verdict, verdict } from '../checkers/verdict.ts';
import type { Ground } from '../cluster.ts';

/** Expiry and the reaping of tombstones may change a store during a look, so a complaint must last for this many. */
const LOOKS = 5;
const PAUSE_MS = 2000;

export async function auditStores({ members, time, sites }: Ground): Promise<Verdict> {
  const v = verdict('stores are sound');
  v.problems = sites.flatMap(({ damage }) => damage);
  for (const { name, server } of members) {
    if (server === null) continue;
    let problems = await problemsOf(server);
    for (let look = 1; look < LOOKS && problems.length > 0; look++)
      problems = await time.sleep(PAUSE_MS).then(() => problemsOf(server));
    for (const problem of problems) v.problems.push(`${name}: ${problem}`);
    for (const db of server.keys.databases) v.judged += db.keys;
  }
  return v;
}

async function problemsOf(server: GrammeServer): Promise<string[]> {
  const problems: string[] = [];
  for (const db of server.keys.databases) await checkKeys(server, db, problems);
  const cluster = server.routing?.cluster;
  for (let p = 0; cluster !== undefined && p < server.keys.partitions; p++) {
    const { trees, ring } = cluster;
    const { first, span } = trees.tree(p);
    const rows = await trees.scan(p, first, first + span);
    const sum = rows.reduce((all, x) => addHash(all, leafTerm(x.db, x.pos, x.contextHash, x.checksum)), 0);
    const found = trees.currentTree(p).range(first, span)!;
    if (!trees.isReady(p) || found.sum !== sum || found.count !== rows.length)
      problems.push(`the tree of partition ${p} with ${found.count} keys does not match its ${rows.length} keys`);
    if (rows.length > 0 && !ring.isHomeOrGaining(p, cluster.self)) problems.push(`${rows[0].key} is a stray key`);
  }
  return problems;
}

async function checkKeys({ keys, store }: GrammeServer, db: Database, problems: string[]): Promise<void> {
  const counts = new Array<number>(keys.partitions).fill(0);
  const isFlushed = db.floor !== store.checkpointer.meta.floors[db.index];
  for (const row of isFlushed ? [] : await store.engine.range(db.index, 0, POSITIONS, Number.MAX_SAFE_INTEGER)) {
    const slot = slotOfPosition(row.pos);
    if (isMisplaced(row, keys.groups)) problems.push(`the row of ${row.key} is at slot ${slot}`);
    if (keys.shard(db, slot).has(row.key)) continue;
    if (keys.shard(db, slot).isKnownAbsent(row.key)) problems.push(`${row.key} has a row, and counts as missing`);
    const o = new StoredKey(row.key, slot, db.index);
    decodeObject(keys, o, row.state, await readEntries(store.engine, row));
    if (o.type !== NONE) counts[keys.partitionOf(slot)]++;
  }
  for (const [p, shard] of db.shards.entries()) {
    for (const key of shard.names()) {
      const { slot, type } = shard.peek(key)!;
      if (slot !== keys.groups.slotOf(key) || keys.partitionOf(slot) !== p)
        problems.push(`${key} is in memory with slot ${slot} in partition ${p}`);
      if (type !== NONE) counts[p]++;
    }
    if (counts[p] !== db.keysByPartition[p])
      problems.push(
        `partition ${p} of database ${db.index} has ${counts[p]} keys, and counts ${db.keysByPartition[p]}`,
      );
  }
  if (!db.isCountedByPartition) problems.push(`the count of database ${db.index} is not the sum of its partitions'`);
}
