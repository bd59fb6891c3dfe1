/**
 * The effect of one write on one key, and its encoding: in the journal, on the bus, and in what large collections
 * remember (`recent-events`).
 *
 * The bytes are: flags, actor, `to`, `from`, and then the parts that the flags name, in this order:
 *
 *     covers     a context; a count, and field and dot of each remembered removal
 *     removals   a count, and field and dot of each
 *     additions  a count, and field and payload of each
 *
 * Only this file knows that. Who must not make a `KeyEvent` writes by `beginEvent` and reads by an `EventCursor`.
 */
import { ByteReader, type ByteWriter, compareBytes, TruncatedError } from '../../base/bytes.ts';
import { BULK_ITEMS } from '../../base/limits.ts';
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { BulkItems, BulkReader, BulkRemovals, dotOf, ItemOffsets } from './bulk-items.ts';
import { actorAt, DOT_BYTES, decodePayload, encodePayload } from './entry.ts';
import { isItem } from './kinds.ts';

/** Names one entry, to remove it. */
export interface EntryRef {
  field: string;
  actor: number;
  hlc: number;
}

/** What an event adds. The event's dot applies to it. */
export interface Addition {
  field: string;
  data: string;
  num: number;
  aux: string;
}

/** The effect of one write on one key. */
export interface KeyEvent {
  actor: number;
  from: number;
  to: number;
  /** Removes everything that the writer had seen, including the removals that it remembered. */
  covers: Context | null;
  coversGone: EntryRef[];
  removes: EntryRef[];
  /** Further removals, if they are many items in order. */
  removals?: BulkRemovals;
  adds: Addition[];
  /** Further additions, if they are many items in order. */
  bulk?: BulkItems;
  /** It had more additions, which a flush has voided. */
  isCut?: boolean;
}

/** Returns a function that tells whether an event removes an entry. */
export function removalTestOf({ covers, coversGone, removes, removals }: KeyEvent): (e: EntryRef) => boolean {
  const nameOf = ({ field, actor, hlc }: EntryRef) => `${hlc}:${actor}:${field}`;
  const names = new Set([...removes, ...coversGone].map(nameOf));
  for (let i = 0; i < (removals?.count ?? 0); i++) names.add(nameOf(removals!.ref(i)));
  return (e) => (covers?.has(e.actor, e.hlc) ?? false) || names.has(nameOf(e));
}

export function encodeRef(w: ByteWriter, g: EntryRef): void {
  w.str(g.field);
  w.rawStr(actorName(g.actor));
  w.u53(g.hlc);
}

export function decodeRef(r: ByteReader): EntryRef {
  return { field: r.str(), actor: actorNumber(r.rawStr(ACTOR_BYTES)), hlc: r.u53() };
}

export function encodeRefs(w: ByteWriter, refs: EntryRef[]): void {
  w.varint(refs.length);
  for (const g of refs) encodeRef(w, g);
}

export function decodeRefs(r: ByteReader): EntryRef[] {
  const n = r.varint();
  const refs: EntryRef[] = [];
  for (let i = 0; i < n; i++) refs.push(decodeRef(r));
  return refs;
}

/** Flags in an event's first byte: which parts it has. */
const COVERS = 1;
const REMOVES = 2;
const ADDS = 4;

/** The encoding of an empty context. The event that creates a collection covers that. */
export const NOTHING = Buffer.of(0);

/** Writes an event that does nothing. Returns where it begins, which each of its parts must be told. */
export function beginEvent(w: ByteWriter, actor: number, to: number, from: number): number {
  const at = w.pos;
  w.u8(0);
  w.rawStr(actorName(actor));
  w.u53(to);
  w.u53(from);
  return at;
}

/** The event covers the context whose encoding is buf[start, end), and no remembered removals. */
export function putCovers(w: ByteWriter, event: number, buf: Buffer, start: number, end: number): void {
  w.buf[event] |= COVERS;
  w.copy(buf, start, end);
  w.varint(0);
}

/** The caller writes this many removals next. */
export function beginRemovals(w: ByteWriter, event: number, count: number): void {
  if (count === 0) return;
  w.buf[event] |= REMOVES;
  w.varint(count);
}

/** The caller writes this many additions next. */
export function beginAdditions(w: ByteWriter, event: number, count: number): void {
  if (count === 0) return;
  w.buf[event] |= ADDS;
  w.varint(count);
}

export function encodeEvent(w: ByteWriter, ev: KeyEvent): void {
  const event = beginEvent(w, ev.actor, ev.to, ev.from);
  if (ev.covers) {
    w.buf[event] |= COVERS;
    ev.covers.encode(w);
    encodeRefs(w, ev.coversGone);
  }
  beginRemovals(w, event, ev.removes.length + (ev.removals?.count ?? 0));
  for (const g of ev.removes) encodeRef(w, g);
  ev.removals?.encode(w);
  beginAdditions(w, event, ev.adds.length + (ev.bulk?.count ?? 0));
  for (const a of ev.adds) {
    w.str(a.field);
    encodePayload(w, a.data, a.num, a.aux);
  }
  ev.bulk?.encode(w);
}

/**
 * Reads an event where its bytes are, and makes no objects. The caller asks for the parts in their order. Throws
 * TruncatedError, so all of an event must be read before the first change.
 */
export class EventCursor {
  actor = 0;
  to = 0;
  from = 0;
  private flags = 0;
  /** Where the removal or addition that was read last is. */
  private readonly offsets = new ItemOffsets();
  private readonly r: ByteReader;

  constructor(r = new ByteReader(NOTHING)) {
    this.r = r;
  }

  /** Turns to the event buf[start, end), and reads its head. */
  open(buf: Buffer, start: number, end: number): this {
    const { r } = this;
    r.reset(buf, start, end);
    this.flags = r.u8();
    this.actor = actorAt(buf, r.skip(ACTOR_BYTES));
    this.to = r.u53();
    this.from = r.u53();
    if (this.from >= this.to) throw new TruncatedError();
    return this;
  }

  get hasCovers(): boolean {
    return (this.flags & COVERS) !== 0;
  }

  get hasRemovals(): boolean {
    return (this.flags & REMOVES) !== 0;
  }

  get hasAdditions(): boolean {
    return (this.flags & ADDS) !== 0;
  }

  get isDone(): boolean {
    return this.r.done;
  }

  /** Reads what `putCovers` has written for buf[start, end). Returns false if the event has anything else there. */
  coversExactly(buf: Buffer, start: number, end: number): boolean {
    const { r } = this;
    const stop = r.pos + end - start;
    if (!this.hasCovers || stop >= r.end || compareBytes(buf, start, end, r.buf, r.pos, stop) !== 0) return false;
    r.pos = stop;
    return r.varint() === 0;
  }

  /** Reads the covered context, as an object. The remembered removals follow it. */
  readCovers(): Context | null {
    return this.hasCovers ? Context.decode(this.r) : null;
  }

  readRemovalCount(): number {
    return this.hasRemovals ? this.r.varint() : 0;
  }

  /** The result is valid until the next one is read. */
  readRemoval(): ItemOffsets {
    this.offsets.readName(this.r, DOT_BYTES);
    return this.offsets;
  }

  readAdditionCount(): number {
    return this.hasAdditions ? this.r.varint() : 0;
  }

  /** The result is valid until the next one is read. */
  readAddition(): ItemOffsets {
    this.offsets.read(this.r, 0);
    return this.offsets;
  }
}

export function decodeEvent(r: ByteReader): KeyEvent {
  return readEvent(r, BulkItems.read);
}

/** The items of an event that adds many, to read them in slices; null for any other. */
export function itemsOfEvent(r: ByteReader): BulkReader | null {
  let found: BulkReader | null = null;
  readEvent(r, (at, count, { actor, to }) => {
    if (count < BULK_ITEMS) return null;
    found = new BulkReader(at, count, dotOf(actor, to));
    return new BulkItems([], 0);
  });
  return found;
}

/** @param readItems reads all additions from the first item on, or nothing */
function readEvent(
  r: ByteReader,
  readItems: (r: ByteReader, count: number, event: KeyEvent) => BulkItems | null,
): KeyEvent {
  const cursor = new EventCursor(r).open(r.buf, r.pos, r.end);
  const { actor, from, to } = cursor;
  const covers = cursor.readCovers();
  const coversGone = covers ? decodeRefs(r) : [];
  const removes: EntryRef[] = [];
  const adds: Addition[] = [];
  const event: KeyEvent = { actor, from, to, covers, coversGone, removes, adds };
  let hasRemoved = false;
  for (let left = cursor.readRemovalCount(); left > 0; left--) {
    const removals = hasRemoved || !isItemAt(r) ? null : BulkRemovals.read(r, left);
    if (removals !== null) {
      event.removals = removals;
      break;
    }
    removes.push(decodeRef(r));
    hasRemoved ||= isItem(removes[removes.length - 1].field);
  }
  const n = cursor.readAdditionCount();
  let hasItems = covers === null;
  for (let i = 0; i < n; i++) {
    // if a collection is created, its items come last
    const bulk = hasItems || !isItemAt(r) ? null : readItems(r, n - i, event);
    if (bulk !== null) {
      event.bulk = bulk;
      break;
    }
    const field = r.str();
    adds.push({ field, ...decodePayload(r) });
    hasItems ||= isItem(field);
  }
  return event;
}

/** Does an item come next, behind a length of one or two bytes? */
function isItemAt({ buf, pos }: ByteReader): boolean {
  return isItem(String.fromCharCode(buf[pos + (buf[pos] < 128 ? 1 : 2)]));
}
