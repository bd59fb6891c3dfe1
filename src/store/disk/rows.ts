/**
 * Converts keys in memory to rows and back (docs/internals/STORAGE.md, "Formats").
 *
 * A row holds the canonical encoding of the key's CRDT state (`crdt/state/encoding`). The most common case, a string
 * with a single writer, is encoded and decoded directly, without building a state. Both ways must give the same bytes,
 * and a test compares them.
 */

import { ByteReader, type ByteWriter } from '../../base/bytes.ts';
import { tryOr } from '../../base/errors.ts';
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import type { Leaf } from '../../crdt/btree/leaf.ts';
import { decodePayload, ENTRY_CODEC, Entry, encodePayload, hashEncoded } from '../../crdt/core/entry.ts';
import { isOnlyRecords } from '../../crdt/core/item-counter.ts';
import { ITEM_RECORDS, REGISTER, STRING } from '../../crdt/core/kinds.ts';
import {
  DamagedStateError,
  decodeState,
  encodeState,
  type LeafRows,
  leafSummaryOf,
  type SpreadState,
  STATE_FORMAT,
} from '../../crdt/state/encoding.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { earliestDeadline } from '../../crdt/view.ts';
import type { Engine, EntryRow, KeyRow } from '../../ports/engine.ts';
import { slotOfPosition } from '../../ring/position.ts';
import { refreshView } from '../memory/simple-forms.ts';
import { COUNTER, StoredKey } from '../memory/stored-key.ts';
import { checksumOfPage, DirectoryReader, LEAST_LISTED_LEAVES } from './directory.ts';
import { DIRECTORY, decodeLeaf, isLeafRow, numberOfRow, rowBefore } from './leaf-rows.ts';
import { entryPages } from './pages.ts';

/** The key counts, flush floors and database numbering as of the last committed transaction. Stored as `rows.meta`. */
export interface RowsMeta {
  keys: number[];
  expires: number[];
  /** The key counts for each partition, by database. Files of 0.4.0 and older lack this field. */
  byPartition: Record<number, number[]>;
  floors: number[];
  names: number[];
  /** The last journal batch that the transaction has fsynced. `names` includes exactly the swaps up to that batch. */
  swapsUpTo: number;
  /** The version of the set of types that the counts include (`upgrade/recount`). Files of 0.2.0 and older lack it. */
  types?: number;
}

/**
 * Encodes a key's state for its row.
 * @param spread true if the entries are left out because they have rows of their own
 * @param leaves the summary of the key's leaf rows (`SpreadRows.leafRows`)
 */
export function encodeObject(w: ByteWriter, o: StoredKey, spread: boolean, leaves: LeafRows | null = null): void {
  if (o.state !== null || o.olderContext !== null || o.type !== STRING || o.flags & COUNTER) {
    encodeState(w, o.toState(), spread, leaves);
    return;
  }
  const name = actorName(o.actor);
  const value = String(o.value);
  w.u8(STATE_FORMAT);
  w.u8(0);
  w.varint(1);
  w.rawStr(name);
  w.u53(o.from);
  w.varint(o.to - o.from);
  w.varint(0);
  const sum = w.pos;
  w.u53(0);
  w.varint(1);
  const entry = w.pos;
  w.str(REGISTER);
  w.rawStr(name);
  w.u53(o.to);
  encodePayload(w, value, o.deadline, '');
  const end = w.pos;
  w.pos = sum;
  w.u53(hashEncoded(w.buf, entry, end));
  w.pos = end;
}

/** Returns the earliest expiry time of the key or of any of its parts, in ms, or 0 if nothing expires. */
export function rowDeadline(o: StoredKey): number {
  return o.state === null ? o.deadline : earliestDeadline(o.state);
}

/**
 * Decodes a row's state into the new object `o`. Throws `TruncatedError` or `DamagedStateError` if it is damaged.
 * @param entries the result of `readEntries` for the same row
 */
export function decodeObject(
  keys: { scope: { now: number } },
  o: StoredKey,
  state: Buffer,
  entries: SpreadState | null,
): void {
  const r = new ByteReader(state);
  if (entries === null && decodeSimple(o, r)) return;
  r.pos = 0;
  o.state = decodeState(r, entries);
  refreshView(o, keys.scope.now);
}

/** Decodes a row into a new object that belongs to no shard. Returns null if the row is damaged. */
export function decodeRow(
  keys: { scope: { now: number } },
  row: KeyRow,
  entries: SpreadState | null,
): StoredKey | null {
  const o = new StoredKey(row.key, slotOfPosition(row.pos), row.db);
  try {
    decodeObject(keys, o, row.state, entries);
    return o;
  } catch {
    return null;
  }
}

/**
 * Reads the entry rows of a large key, one page at a time so that clients can run in between. Returns null if the key's
 * entries are inside its own row.
 */
export async function readEntries(engine: Engine, row: KeyRow): Promise<SpreadState | null> {
  if (!row.spread) return null;
  const state = new KeyState();
  const leaves: Leaf[] = [];
  const orders: Leaf[] = [];
  const read = { state, leaves: { count: 0, sum: 0 } };
  for await (const page of entryPages(engine, row))
    for (const e of page) {
      if (isLeafRow(e)) {
        const leaf = decodeLeaf(e);
        if (leaf === null) return read;
        (leaf.isOfOrder ? orders : leaves).push(leaf);
        read.leaves.count++;
        read.leaves.sum += leaf.version;
        state.lastRow = Math.max(state.lastRow, leaf.row);
        state.lastVersion = Math.max(state.lastVersion, leaf.version);
        continue;
      }
      // Reading a whole key does not need the directory, but the next checkpoint must know which pages exist.
      if (e.field.charAt(0) === DIRECTORY)
        (state.directory ??= new Map()).set(numberOfRow(e), checksumOfPage(e.payload));
      // The read stops at a damaged entry. The state's checksum then reveals that entries are missing.
      else if (!insertEntry(state, e)) return read;
    }
  // In a leaf of the order by score, each record starts with its item's field, whose first byte gives the kind.
  for (const [kind, some] of Map.groupBy(leaves, kindOfLeaf))
    state.adoptLeaves(kind, some, Map.groupBy(orders, firstOfRest).get(kind) ?? []);
  return read;
}

/**
 * Like `readEntries`, but reads the directory in place of the leaves, which stay on disk. Returns null unless the key
 * is a large collection whose directory agrees with its row.
 */
export async function readWithoutLeaves(engine: Engine, row: KeyRow): Promise<SpreadState | null> {
  const summary = leafSummaryOfRow(row);
  if (summary === null || !LEAST_LISTED_LEAVES.isReachedBy(summary.count)) return null;
  const state = new KeyState();
  const directory = new DirectoryReader(state);
  for await (const page of entryPages(engine, row, rowBefore(DIRECTORY)))
    for (const e of page)
      if (!(e.field.charAt(0) === DIRECTORY ? directory.add(e) : insertEntry(state, e))) return null;
  const leaves = directory.finish();
  return leaves?.count === summary.count && leaves.sum === summary.sum ? { state, leaves } : null;
}

/** Reads as few entry rows as show a key's type and expiry time. */
export async function readOutline(engine: Engine, row: KeyRow): Promise<SpreadState | null> {
  return (await readWithoutLeaves(engine, row)) ?? readEntries(engine, row);
}

/** Returns the summary of the leaves in a key's row. Returns null if the key has no leaves or the row is damaged. */
export function leafSummaryOfRow(row: KeyRow): ReturnType<typeof leafSummaryOf> {
  return row.spread ? tryOr(() => leafSummaryOf(new ByteReader(row.state)), null) : null;
}

/** Returns the timestamp of the latest write that a key's row includes, or 0 if the row is damaged. */
export function highestTimestampOfRow({ state }: KeyRow): number {
  return tryOr(() => Context.decode(new ByteReader(state, 2)).highest(), 0);
}

/** Adds the entry of a row to a state. Returns false if the row is damaged. */
function insertEntry(state: KeyState, row: EntryRow): boolean {
  const payload = payloadOf(row);
  if (payload === null) return false;
  state.insert(new Entry(row.field, actorNumber(row.actor), row.hlc, payload.data, payload.num, payload.aux));
  return true;
}

function kindOfLeaf(leaf: Leaf): string {
  leaf.readRecord(0);
  const head = ENTRY_CODEC.read(leaf, null);
  for (let e: Entry | null = head; e !== null; e = e.next) if (!isOnlyRecords(e)) return head.field.charAt(0);
  return ITEM_RECORDS;
}

function firstOfRest(leaf: Leaf): string {
  leaf.readRecord(0);
  return String.fromCharCode(leaf.buffer[leaf.restAt]);
}

function payloadOf(row: EntryRow): ReturnType<typeof decodePayload> | null {
  return tryOr(() => decodePayload(new ByteReader(row.payload)), null);
}

/**
 * Decodes a string with a single writer into the new object `o`. Returns false for any other state, and the reader's
 * position is then undefined.
 */
export function decodeSimple(o: StoredKey, r: ByteReader): boolean {
  if (r.u8() !== STATE_FORMAT || r.u8() !== 0 || r.varint() !== 1) return false;
  const actor = actorNumber(r.rawStr(ACTOR_BYTES));
  const from = r.u53();
  const to = from + r.varint();
  if (r.varint() !== 0) return false;
  const sum = r.u53();
  if (r.varint() !== 1) return false;
  const entry = r.pos;
  if (r.str() !== REGISTER) return false;
  if (actorNumber(r.rawStr(ACTOR_BYTES)) !== actor || r.u53() !== to) return false;
  const { data, num, aux } = decodePayload(r);
  if (aux !== '' || hashEncoded(r.buf, entry, r.pos) !== sum) throw new DamagedStateError();
  o.actor = actor;
  o.from = from;
  o.to = to;
  o.type = STRING;
  o.value = data;
  o.deadline = num;
  return true;
}
