/**
 * Reads the rows onto which `replay` applies a partition's records. A large collection gets only the leaves that its
 * records need, so that a node can start again with a collection that is larger than its memory.
 */
import { tunable } from '../../base/tunable.ts';
import type { Leaf } from '../../crdt/btree/leaf.ts';
import { DOCUMENT } from '../../crdt/core/kinds.ts';
import { eventAboveFloor } from '../../crdt/flush-floor.ts';
import { leavesNeededBy } from '../../crdt/state/needed-leaves.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { Engine, KeyRow } from '../../ports/engine.ts';
import type { JournalRecord } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { LARGE_KEY_BYTES } from '../keyspace/key-accounts.ts';
import type { Shard } from '../memory/shard.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import type { KeyCache } from './key-cache.ts';
import { leafSummaryOfRow, readEntries, readWithoutLeaves } from './rows.ts';

/** The most keys that one query reads. */
const FETCH_KEYS = tunable('replay-fetch-keys', 4096, 1);

/**
 * Yields the rows at these ring positions in order, each with an object that belongs to no shard yet, or with null if
 * the row is damaged. The partition must still await its replay, so that nothing else loads these keys.
 * @param inMemory the keys that an earlier part of the journal has changed. They are newer than their rows
 * @param recordsOf returns the records that will be applied to a row which has a journal position
 */
export async function* readForReplay(
  engine: Engine,
  cache: KeyCache,
  db: Database,
  positions: Float64Array,
  inMemory: Shard['objects'] | undefined,
  recordsOf: (row: KeyRow) => Iterable<JournalRecord | null>,
): AsyncGenerator<[KeyRow, StoredKey | null]> {
  /** Reads the leaves that the records need. Returns false if they need the whole key, or if a leaf is damaged. */
  const readLeaves = async (row: KeyRow, o: StoredKey): Promise<boolean> => {
    // An item's own leaf shows which leaf of the order by score is needed too, so this may take two rounds.
    while (o.state?.absent) {
      const leaves = absentLeavesOf(o.state, recordsOf(row), db.floor);
      if (leaves === null || o.state.absent.isDamaged) return false;
      if (leaves.length === 0) break;
      await cache.leafCache.read(o, leaves);
    }
    return true;
  };
  const complete = async (row: KeyRow, o: StoredKey): Promise<StoredKey> => {
    if (!(await readLeaves(row, o))) await cache.leafCache.read(o);
    return o;
  };
  const readInPart = async (row: KeyRow): Promise<StoredKey | null> => {
    if (row.position === undefined || !LARGE_KEY_BYTES.isReachedBy(leafSummaryOfRow(row)?.bytes ?? 0)) return null;
    const outline = await readWithoutLeaves(engine, row);
    const o = outline && cache.rows.objectOf(row, outline);
    return o !== null && o.type !== DOCUMENT && (await readLeaves(row, o)) ? o : null;
  };
  for (let at = 0; at < positions.length;) {
    const some = positions.subarray(at, at + FETCH_KEYS.cap(positions.length - at));
    const { rows, count } = await cache.rows.pageAt([...some].flatMap((pos) => [db.index, pos]));
    for (const row of rows.toSorted((a, b) => a.pos - b.pos)) {
      const known = inMemory?.get(row.key);
      const o = await (known?.state?.absent ? complete(row, known) : readInPart(row));
      yield [row, o ?? cache.rows.objectOf(row, await readEntries(engine, row))];
    }
    at += count;
    cache.loads += count;
  }
}

/** Returns the leaves that these records need and that the state lacks, or null if a record needs the whole key. */
function absentLeavesOf(state: KeyState, records: Iterable<JournalRecord | null>, floor: number): Leaf[] | null {
  const context = state.context.clone();
  const leaves = new Set<Leaf>();
  for (const record of records) {
    if (record?.kind !== 'event') return null;
    if (record.event.to <= floor || context.has(record.event.actor, record.event.to)) continue;
    const event = eventAboveFloor(record.event, floor);
    // This event replaces the whole key, so neither it nor a later record needs a leaf.
    if (event.covers?.covers(context)) break;
    const needed = leavesNeededBy(state, event);
    if (needed === null) return null;
    for (const leaf of needed) if (leaf.absentFrom !== null) leaves.add(leaf);
    context.add(event.actor, event.from, event.to);
  }
  return [...leaves];
}
