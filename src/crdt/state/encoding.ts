/**
 * The bytes of a key's state, in rows, in the journal and between nodes. They are canonical: equal states have equal
 * bytes on every node.
 */

import { type ByteReader, ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { BULK_ITEMS } from '../../base/limits.ts';
import { Context } from '../../causality/context.ts';
import type { Leaf } from '../btree/leaf.ts';
import { BulkReader } from '../core/bulk-items.ts';
import { compareWrites, decodeEntry, type Entry, encodeEntry, encodeRecord } from '../core/entry.ts';
import { decodeRefs, encodeRefs } from '../core/event.ts';
import type { Items } from '../core/items.ts';
import { ITEM_RECORDS } from '../core/kinds.ts';

import { ENTRY_ROOM, KeyState, refKey } from './state.ts';

export const STATE_FORMAT = 1;
const SPREAD = 1;
const HAS_LEAVES = 2;

const scratch = new ByteWriter(8192);

/** What a state's row says of its leaves' rows, to notice rows that don't belong to it. */
export interface LeafRows {
  count: number;
  /** The sum of their versions. */
  sum: number;
}

/**
 * Writes the canonical bytes of a state: format, flags, context, remembered removals, checksum, count, and the entries,
 * unless they are `spread` over rows of their own.
 * @param leaves what to write about the rows of collections
 */
export function encodeState(w: ByteWriter, s: KeyState, spread: boolean, leaves: LeafRows | null = null): void {
  encodeHead(w, s, spread, leaves);
  if (!spread) encodeEntries(s, w);
}

/** The same in slices, for a state that does not change meanwhile. */
export class StateEncoder {
  private readonly w: ByteWriter;
  private readonly s: KeyState;
  private readonly leaves: Leaf[] = [];

  constructor(w: ByteWriter, s: KeyState) {
    this.w = w;
    this.s = s;
    encodeHead(w, s, false, null);
    w.ensure(s.bytes + s.count * ENTRY_ROOM);
    for (const items of collectionsInOrder(s)) this.leaves.push(...items.leaves.leaves());
    this.leaves.reverse();
  }

  /** Writes about this many more entries. Returns false when all are written. */
  step(most: number): boolean {
    for (let n = 0; n < most; ) {
      const leaf = this.leaves.pop();
      if (leaf === undefined) {
        encodeOthers(this.s, this.w);
        return false;
      }
      for (let i = 0; i < leaf.count; i++) {
        leaf.readRecord(i);
        encodeRecord(this.w, leaf);
      }
      n += leaf.count;
    }
    return true;
  }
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

/** Writes live entries in canonical order: by field, then dot. Items come first, and removed ones last. */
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
  if (count >= BULK_ITEMS) {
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

/** Thrown if a row's entries do not match its checksum. */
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

/** What an encoded state says of its leaves and of the size of its entries; null if it has no leaves in rows. */
export function leafSummaryOf(r: ByteReader): (LeafRows & { entries: number; bytes: number }) | null {
  if (r.u8() !== STATE_FORMAT || (r.u8() & HAS_LEAVES) === 0) return null;
  Context.decode(r);
  decodeRefs(r);
  r.u53();
  return { entries: r.varint(), bytes: r.varint(), count: r.varint(), sum: r.varint() };
}

/** The content of a state's own rows. */
export interface SpreadState {
  state: KeyState;
  leaves: LeafRows;
}

/** @param spread the content of the state's own rows. It becomes the state */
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
    // 0.1.0 wrote a row for each item; with the next change everything is written again
    const isOld = (flags & HAS_LEAVES) === 0 && s.hasItems;
    s.rowChanges = { cleared: isOld, added: isOld ? [...s.nonItemEntries()] : [], removed: [] };
  } else {
    decodeEntries(s, r, count);
  }
  if (s.count !== count || s.checksum() !== sum) throw new DamagedStateError();
  return s;
}

/** The items of an encoded state that has many, to read them in slices; null for any other. */
export function itemsOfState(r: ByteReader): BulkReader | null {
  r.skip(2);
  Context.decode(r);
  decodeRefs(r);
  r.u53();
  const count = r.varint();
  return count < BULK_ITEMS ? null : new BulkReader(r, count);
}

/** The canonical bytes as a latin1 string. Two states are the same if and only if these are equal. */
export function fingerprint(s: KeyState): string {
  scratch.reset();
  encodeState(scratch, s, false);
  return scratch.latin1();
}
