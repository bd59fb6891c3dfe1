/**
 * Recounts the live keys in rows that an older release wrote. 0.1.0 and 0.2.0 did not record which types they counted,
 * and left out keys of types that they did not know. 0.4.0 and older did not count by partition.
 *
 * Other old formats need no pass over the data, and are handled where they are read: one row for each item in
 * `crdt/state/encoding`, and rows without checksums in `platform/sqlite`.
 */

import { NONE } from '../../crdt/core/kinds.ts';
import type { Engine } from '../../ports/engine.ts';
import { POSITIONS, slotOfPosition } from '../../ring/position.ts';
import { readRange } from '../disk/pages.ts';
import { decodeRow, type RowsMeta, readOutline } from '../disk/rows.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';

/** The most rows that one query reads. Clients run between the queries. */
const PAGE_ROWS = 500;

/** The version of the set of types that the counts include. A release that adds a type must raise it. */
export const COUNTED_TYPES = 1;

/**
 * Corrects the key counts in `meta` and in the databases. The caller must pause checkpoints, so that no row changes.
 * @param mayGoOn returns false to abandon the count until the next start, for example when the journal has grown too
 *   large. The database that is being counted then keeps its old counts
 */
export async function recount(engine: Engine, keys: Keyspace, meta: RowsMeta, mayGoOn: () => boolean): Promise<void> {
  for (const db of keys.databases) {
    const { floor } = db;
    // The database has a flush that is not checkpointed yet. All its rows will be deleted, and its counts already
    // exclude them.
    if (floor !== meta.floors[db.index]) continue;
    const byPartition = new Array<number>(keys.partitions).fill(0);
    let expires = 0;
    for (let at = 0; at < POSITIONS;) {
      if (!mayGoOn()) return;
      const { rows, next } = await readRange(engine, db.index, at, POSITIONS, PAGE_ROWS);
      for (const row of rows) {
        const o = decodeRow(keys, row, await readOutline(engine, row));
        // A damaged row counts as a live key, because `Damage.replace` assumes so.
        if (o !== null && (o.type === NONE || o.highestTimestamp() <= floor)) continue;
        byPartition[keys.partitionOf(slotOfPosition(row.pos))]++;
        if ((o ?? row).deadline !== 0) expires++;
      }
      at = next;
    }
    // The database was flushed during the count, so all its rows will be deleted.
    if (db.floor !== floor) continue;
    const live = byPartition.reduce((sum, n) => sum + n, 0);
    for (const [p, n] of byPartition.entries()) db.keysByPartition[p] += n - (meta.byPartition[db.index]?.[p] ?? 0);
    if (live > 0) meta.byPartition[db.index] = byPartition;
    else delete meta.byPartition[db.index];
    db.keys += live - meta.keys[db.index];
    db.expires += expires - meta.expires[db.index];
    meta.keys[db.index] = live;
    meta.expires[db.index] = expires;
  }
  meta.types = COUNTED_TYPES;
}
