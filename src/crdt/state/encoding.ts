/**
 * Encodes and decodes a key's CRDT state for database rows, the journal and messages between nodes. The encoding is
 * canonical: equal states have equal bytes on every node.
 *
 * A large state is *spread* on disk: its main row has only the header, and its entries and B-tree leaves have rows of
 * their own.
 */

import { ByteReader, type ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { subtractHash } from '../../base/hash.ts';
import { AHEAD_ITEMS, BULK_ITEMS } from '../../base/limits.ts';
import type { Work } from '../../base/time-slices.ts';
import { Context } from '../../causality/context.ts';
import { BulkReader } from '../core/bulk-items.ts';
import { compareWrites, decodeEntry, type Entry, encodeEntry, encodeRecord } from '../core/entry.ts';
import { decodeRefs, encodeRefs } from '../core/event.ts';
import type { Items } from '../core/items.ts';
import { ITEM_RECORDS } from '../core/kinds.ts';

import { ENTRY_ROOM, KeyState, refKey } from './state.ts';

export const STATE_FORMAT = 1;
const SPREAD = 1;
const HAS_LEAVES = 2;

/**
 * A summary of the rows that hold a collection's B-tree leaves. The key's main row stores the summary, so that missing
 * or stale leaf rows are detected.
 */
export interface LeafRows {
  count: number;
  /** The sum of the version numbers of the leaf rows. */
  sum: number;
}

/**
 * Writes a state in its canonical encoding: format, flags, context, remembered removals, checksum, number of entries,
 * and the entries.
 * @param spread True to omit the entries, because they are stored in rows of their own.
 * @param leaves The summary of the rows that hold the collection's leaves, if there are such rows.
 */
export function encodeState(w: ByteWriter, s: KeyState, spread: boolean, leaves: LeafRows | null = null): void {
  encodeHead(w, s, spread, leaves);
  if (!spread) encodeEntries(s, w);
}

/** Produces the same bytes as `encodeState` in slices. The state must not change between the slices. */
export function* encodeStateInSlices(w: ByteWriter, s: KeyState): Work<void> {
  encodeHead(w, s, false, null);
  w.ensure(s.bytes + s.count * ENTRY_ROOM);
  let entriesInSlice = 0;
  for (const leaf of collectionsInOrder(s).flatMap((items) => [...items.leaves.leaves()])) {
    for (let i = 0; i < leaf.count; i++) {
      leaf.readRecord(i);
      encodeRecord(w, leaf);
    }
    entriesInSlice += leaf.count;
    if (entriesInSlice < AHEAD_ITEMS.value) continue;
    entriesInSlice = 0;
    yield;
  }
  encodeOthers(s, w);
}

function encodeHead(w: ByteWriter, s: KeyState, spread: boolean, leaves: LeafRows | null): void {
  w.u8(STATE_FORMAT);
  w.u8((spread ? SPREAD : 0) | (leaves !== null ? HAS_LEAVES : 0));
  s.context.encode(w);
  const gone = s.listRememberedRemovals();
  gone.sort((a, b) => (refKey(a.field, a.actor, a.hlc) < refKey(b.field, b.actor, b.hlc) ? -1 : 1));
  encodeRefs(w, gone);
  w.u53(s.checksum());
  w.varint(s.count);
  if (leaves !== null) {
    w.varint(s.bytes);
    w.varint(leaves.count);
    w.varint(leaves.sum);
  }
}

/**
 * Writes a state's entries in canonical order. Collection items come first, then all other entries, and last the
 * removed items that only hold counter records. Each part is sorted by field and then by dot.
 */
export function encodeEntries(s: KeyState, w: ByteWriter): void {
  for (const { leaves } of collectionsInOrder(s)) leaves.visit(0, 1, (leaf) => encodeRecord(w, leaf));
  encodeOthers(s, w);
}

function collectionsInOrder(s: KeyState): Items[] {
  return s
    .collections()
    .filter(({ kind }) => kind !== ITEM_RECORDS)
    .sort((a, b) => (a.kind < b.kind ? -1 : 1));
}

function encodeOthers(s: KeyState, w: ByteWriter): void {
  for (const e of [...s.nonItemEntries()].sort(compareEntries)) encodeEntry(w, e);
  s.removedItems?.leaves.visit(0, 1, (leaf) => encodeRecord(w, leaf));
}

/** Reads the output of `encodeEntries` into an empty state. */
function decodeEntries(s: KeyState, r: ByteReader, count: number): void {
  const all = s.count + count;
  if (BULK_ITEMS.isReachedBy(count)) {
    let items = BulkReader.readAheadAt(r);
    if (items === null) {
      items = new BulkReader(r, count);
      items.step();
    }
    if (items.loader.count > 0) s.adoptBulk(items.kindOfItems, items.loader, []);
    for (const e of items.siblings) s.insert(e);
  }
  while (s.count < all) s.insert(decodeEntry(r));
}

function compareEntries(a: Entry, b: Entry): number {
  return (a.field < b.field ? -1 : a.field > b.field ? 1 : 0) || compareWrites(a, b);
}

/** Thrown if the decoded entries of a state do not match the checksum or the counts in its header. */
export class DamagedStateError extends Error {
  constructor() {
    super('the entries of a key do not add up to its checksum');
    this.name = 'DamagedStateError';
  }
}

/** Reads the hash of the context and the checksum from an encoded state, without its entries. */
export function summaryOf(r: ByteReader): { contextHash: number; checksum: number } {
  if (r.u8() !== STATE_FORMAT) throw new TruncatedError();
  r.u8();
  const contextHash = Context.decode(r).hash();
  decodeRefs(r);
  return { contextHash, checksum: r.u53() };
}

/**
 * Reads from an encoded state the summary of its leaf rows, and the number and size of its entries. Returns null if the
 * state has no B-tree leaves in separate rows.
 */
export function leafSummaryOf(r: ByteReader): (LeafRows & { entries: number; bytes: number }) | null {
  if (r.u8() !== STATE_FORMAT || (r.u8() & HAS_LEAVES) === 0) return null;
  Context.decode(r);
  decodeRefs(r);
  r.u53();
  return { entries: r.varint(), bytes: r.varint(), count: r.varint(), sum: r.varint() };
}

/** The amounts by which the totals of a spread state fall when items are taken out of its leaf rows. */
export interface Reduction extends LeafRows {
  entries: number;
  bytes: number;
  checksum: number;
}

/** Writes the header of a state that has leaf rows again, with its totals reduced. */
export function encodeReducedHead(w: ByteWriter, head: Buffer, by: Reduction): void {
  const r = new ByteReader(head, 2);
  Context.decode(r);
  decodeRefs(r);
  w.copy(head, 0, r.pos);
  w.u53(subtractHash(r.u53(), by.checksum));
  for (const amount of [by.entries, by.bytes, by.count, by.sum]) w.varint(r.varint() - amount);
}

/** The entries and leaves that were loaded from the separate rows of a large state. */
export interface SpreadState {
  state: KeyState;
  leaves: LeafRows;
}

/**
 * Decodes a state, and throws `DamagedStateError` if its entries do not match its checksum.
 * @param spread The entries that were loaded from separate rows, if any. `spread.state` is completed and returned.
 */
export function decodeState(r: ByteReader, spread: SpreadState | null = null): KeyState {
  if (r.u8() !== STATE_FORMAT) throw new TruncatedError();
  const flags = r.u8();
  const s = (flags & SPREAD ? spread?.state : null) ?? new KeyState();
  s.context = Context.decode(r);
  const gone = decodeRefs(r);
  if (gone.length > 0) s.rememberedRemovals = new Map(gone.map((g) => [refKey(g.field, g.actor, g.hlc), g]));
  const sum = r.u53();
  const count = r.varint();
  if (flags & HAS_LEAVES) {
    const bytes = r.varint();
    if (spread?.leaves.count !== r.varint() || spread.leaves.sum !== r.varint()) throw new DamagedStateError();
    s.adoptSums(count, bytes, sum);
  }
  if (flags & SPREAD) {
    // Version 0.1.0 wrote one row per item. A state in that layout is rewritten completely after its next change.
    const isOld = (flags & HAS_LEAVES) === 0 && s.hasItems;
    s.rowChanges = { cleared: isOld, added: isOld ? [...s.nonItemEntries()] : [], removed: [] };
  } else {
    decodeEntries(s, r, count);
  }
  if (s.count !== count || s.checksum() !== sum) throw new DamagedStateError();
  return s;
}

/** Returns a reader that loads an encoded state's items in steps, or null if it has under `BULK_ITEMS` entries. */
export function itemsOfState(r: ByteReader): BulkReader | null {
  r.skip(2);
  Context.decode(r);
  decodeRefs(r);
  r.u53();
  const count = r.varint();
  return BULK_ITEMS.isReachedBy(count) ? new BulkReader(r, count) : null;
}
