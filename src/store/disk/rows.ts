/**
 * Converts objects to rows and back (docs/STORAGE.md, "Formats").
 *
 * The bytes are the canonical encoding of `crdt/state/state`. The most frequent simple form is written and read
 * directly, without a state. The result must be the same to the byte, and a test compares both.
 */

import { ByteReader, type ByteWriter } from '../../base/bytes.ts';
import { ENTRY_PAGE_ROWS } from '../../base/limits.ts';
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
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
import { refreshView } from '../memory/simple-forms.ts';
import { COUNTER, type StoredKey } from '../memory/stored-key.ts';
import { checksumOfPage, DirectoryReader, LEAST_LISTED_LEAVES } from './directory.ts';
import { DIRECTORY, decodeLeaf, isLeafRow, numberOfRow, rowBefore } from './leaf-rows.ts';

/**
 * Writes an object's state.
 * @param spread its entries have rows of their own
 * @param leaves see `SpreadRows`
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

/** The earliest time in ms at which a part of the object falls due. */
export function rowDeadline(o: StoredKey): number {
  return o.state === null ? o.deadline : earliestDeadline(o.state);
}

/**
 * Reads a state into a new object. Throws `TruncatedError` or `DamagedStateError`.
 * @param entries the result of `readEntries`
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

/**
 * Reads the entries of a spread state page by page, so that others have their turn. Returns null for any other state.
 */
export async function readEntries(engine: Engine, row: KeyRow): Promise<SpreadState | null> {
  if (!row.spread) return null;
  const state = new KeyState();
  const leaves: Leaf[] = [];
  const orders: Leaf[] = [];
  const read = { state, leaves: { count: 0, sum: 0 } };
  let last: EntryRow | null = null;
  for (;;) {
    const page: EntryRow[] = await engine.entries(row.db, row.pos, row.key, last, ENTRY_PAGE_ROWS);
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
      // a whole read does without the directory, but the next fold must know its rows
      if (e.field.charAt(0) === DIRECTORY)
        (state.directory ??= new Map()).set(numberOfRow(e), checksumOfPage(e.payload));
      // the checksum reveals what is missing
      else if (!insertEntry(state, e)) return read;
    }
    if (page.length < ENTRY_PAGE_ROWS) break;
    last = page[page.length - 1];
  }
  // records of an order begin with the beginning of their items' fields
  for (const [kind, some] of byKind(kindOfLeaf, leaves))
    state.adoptLeaves(kind, some, byKind(firstOfRest, orders).get(kind) ?? []);
  return read;
}

/**
 * Like `readEntries`, without the leaves: the state is partial. Returns null unless it is a large collection whose
 * directory agrees with its row.
 */
export async function readWithoutLeaves(engine: Engine, row: KeyRow): Promise<SpreadState | null> {
  const summary = leafSummaryOfRow(row);
  if (summary === null || summary.count < LEAST_LISTED_LEAVES) return null;
  const state = new KeyState();
  const directory = new DirectoryReader(state);
  for (let last = rowBefore(DIRECTORY); ; ) {
    const page = await engine.entries(row.db, row.pos, row.key, last, ENTRY_PAGE_ROWS);
    for (const e of page)
      if (!(e.field.charAt(0) === DIRECTORY ? directory.add(e) : insertEntry(state, e))) return null;
    if (page.length < ENTRY_PAGE_ROWS) break;
    last = page[page.length - 1];
  }
  const leaves = directory.finish();
  return leaves?.count === summary.count && leaves.sum === summary.sum ? { state, leaves } : null;
}

/** Null for a key without leaves, and for a damaged row. */
export function leafSummaryOfRow(row: KeyRow): ReturnType<typeof leafSummaryOf> {
  try {
    return row.spread ? leafSummaryOf(new ByteReader(row.state)) : null;
  } catch {
    return null;
  }
}

/** Returns false if the row is damaged. */
function insertEntry(state: KeyState, row: EntryRow): boolean {
  const payload = payloadOf(row);
  if (payload === null) return false;
  state.insert(new Entry(row.field, actorNumber(row.actor), row.hlc, payload.data, payload.num, payload.aux));
  return true;
}

function byKind(kindOf: (leaf: Leaf) => string, leaves: readonly Leaf[]): Map<string, Leaf[]> {
  const found = new Map<string, Leaf[]>();
  for (const leaf of leaves) {
    const kind = kindOf(leaf);
    const some = found.get(kind);
    if (some === undefined) found.set(kind, [leaf]);
    else some.push(leaf);
  }
  return found;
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
  try {
    return decodePayload(new ByteReader(row.payload));
  } catch {
    return null;
  }
}

/**
 * Reads a simple register into a new object. Returns false for any other state; the reader's position is then
 * undefined.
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
