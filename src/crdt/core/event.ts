/**
 * An *event* is the replicated effect of one write on one key: the entries that it adds and removes. This file defines
 * events and their encoding, which is used in the journal, between nodes, and in `recent-events`.
 *
 * An encoded event consists of flags, the actor, the event's timestamp (`to`), the timestamp of the actor's previous
 * event (`from`), and then the parts that the flags announce, in this order:
 *
 *     covers     a context; a count, and the field and dot of each remembered removal
 *     removals   a count, and the field and dot of each removed entry
 *     additions  a count, and the field and payload of each added entry
 *
 * Only this file knows the layout. Code on the hot path, which must not allocate a `KeyEvent`, writes events with
 * `beginEvent` and reads them with an `EventCursor`.
 */
import { ByteReader, ByteWriter, compareBytes, readList, TruncatedError } from '../../base/bytes.ts';
import { BULK_ITEMS } from '../../base/limits.ts';
import { ACTOR_BYTES, actorAt, actorName, actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { BulkItems, BulkReader, BulkRemovals, dotOf, ItemOffsets } from './bulk-items.ts';
import { DOT_BYTES, decodePayload, encodePayload } from './entry.ts';
import { isItem } from './kinds.ts';

/** Identifies one entry by its field and dot, usually in order to remove it. */
export interface EntryRef {
  field: string;
  actor: number;
  hlc: number;
}

/** An entry that an event adds. It has no dot of its own, because it gets the event's dot. */
export interface Addition {
  field: string;
  data: string;
  num: number;
  aux: string;
}

/**
 * The effect of one write on one key. The write's dot is (`actor`, `to`), and it adds the timestamps (from, to] to the
 * key's causal context.
 */
export interface KeyEvent {
  actor: number;
  from: number;
  to: number;
  /**
   * If not null, the event removes every entry whose dot is in this context, as `SET` and `DEL` do. `coversGone` then
   * lists the removals that the writer knew of, but whose entries it had not received yet.
   */
  covers: Context | null;
  coversGone: EntryRef[];
  removes: EntryRef[];
  /** Further removals, kept in encoded form because they are many items sorted by field. */
  removals?: BulkRemovals;
  adds: Addition[];
  /** Further additions, kept in encoded form because they are many items sorted by field. */
  bulk?: BulkItems;
}

/** Returns a predicate that is true for each entry that the event removes. */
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
  return readList(r, decodeRef);
}

/** The flags in an event's first byte, which show which parts the event has. */
const COVERS = 1;
const REMOVES = 2;
const ADDS = 4;

/** The encoding of an empty context. An event that creates a new collection has this context as its `covers` part. */
export const NOTHING = Buffer.of(0);

const scratch = ByteWriter.scratch();

/**
 * Writes the header of an event that has no parts yet. Returns the event's offset, which `putCovers`, `beginRemovals`
 * and `beginAdditions` need in order to set its flags.
 */
export function beginEvent(w: ByteWriter, actor: number, to: number, from: number): number {
  const at = w.pos;
  w.u8(0);
  w.rawStr(actorName(actor));
  w.u53(to);
  w.u53(from);
  return at;
}

/** Writes the event's `covers` part, with the encoded context buf[start, end) and no remembered removals. */
export function putCovers(w: ByteWriter, event: number, buf: Buffer, start: number, end: number): void {
  w.buf[event] |= COVERS;
  w.copy(buf, start, end);
  w.varint(0);
}

/** Writes the event's `covers` part like `putCovers`, from a context that is not encoded yet. */
export function putContext(w: ByteWriter, event: number, context: Context): void {
  w.buf[event] |= COVERS;
  context.encode(w);
  w.varint(0);
}

/** Begins the event's list of removals. The caller must write `count` removals next. */
export function beginRemovals(w: ByteWriter, event: number, count: number): void {
  if (count === 0) return;
  w.buf[event] |= REMOVES;
  w.varint(count);
}

/** Begins the event's list of additions. The caller must write `count` additions next. */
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
 * Reads an encoded event in place, without allocating objects. The caller must read the parts in their encoded order.
 * Any read can throw `TruncatedError`, so the caller must read the whole event before it changes any state.
 */
export class EventCursor {
  actor = 0;
  to = 0;
  from = 0;
  private flags = 0;
  /** The offsets of the removal or addition that was read last. */
  private readonly offsets = new ItemOffsets();
  private readonly r: ByteReader;

  constructor(r = new ByteReader(NOTHING)) {
    this.r = r;
  }

  /** Points the cursor at the event in buf[start, end), and reads the event's header. */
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

  /** True if the `covers` part, which must be the next to be read, is an empty context. */
  get coversNothing(): boolean {
    return this.r.buf[this.r.pos] === NOTHING[0];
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

  /**
   * Reads the `covers` part. Returns true if it is exactly the encoded context buf[start, end), with no remembered
   * removals.
   */
  coversExactly(buf: Buffer, start: number, end: number): boolean {
    const { r } = this;
    const stop = r.pos + end - start;
    if (!this.hasCovers || stop >= r.end || compareBytes(buf, start, end, r.buf, r.pos, stop) !== 0) return false;
    r.pos = stop;
    return r.varint() === 0;
  }

  /** Reads the `covers` part like `coversExactly`, for a context that is not encoded yet. */
  coversContext(context: Context): boolean {
    scratch.reset();
    context.encode(scratch);
    return this.coversExactly(scratch.buf, 0, scratch.pos);
  }

  /** Decodes the context of the `covers` part, or returns null if there is none. The remembered removals come next. */
  readCovers(): Context | null {
    return this.hasCovers ? Context.decode(this.r) : null;
  }

  readRemovalCount(): number {
    return this.hasRemovals ? this.r.varint() : 0;
  }

  /** Reads the next removal. The returned object is reused by the next read. */
  readRemoval(): ItemOffsets {
    this.offsets.readName(this.r, DOT_BYTES);
    return this.offsets;
  }

  readAdditionCount(): number {
    return this.hasAdditions ? this.r.varint() : 0;
  }

  /** Reads the next addition. The returned object is reused by the next read. */
  readAddition(): ItemOffsets {
    this.offsets.read(this.r, 0);
    return this.offsets;
  }
}

export function decodeEvent(r: ByteReader): KeyEvent {
  return readEvent(r, BulkItems.read);
}

/** Returns a reader that loads an event's added items in steps, or null if the event is not a bulk addition. */
export function itemsOfEvent(r: ByteReader): BulkReader | null {
  let found: BulkReader | null = null;
  readEvent(r, (at, count, { actor, to }) => {
    if (!BULK_ITEMS.isReachedBy(count)) return null;
    found = new BulkReader(at, count, dotOf(actor, to));
    return new BulkItems([], 0);
  });
  return found;
}

/**
 * Decodes an event.
 * @param readItems Reads all remaining additions in bulk, from the first collection item on. It may instead read
 *   nothing and return null.
 */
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
    // An event that creates a collection lists the items last, so try a bulk read when the first item appears.
    const bulk = hasItems || !isItemAt(r) ? null : readItems(r, n - i, event);
    if (bulk !== null) {
      event.bulk = bulk;
      break;
    }
    const field = r.str();
    const { data, num, aux } = decodePayload(r);
    adds.push({ field, data, num, aux });
    hasItems ||= isItem(field);
  }
  return event;
}

/** Returns true if the next field belongs to a collection item. Assumes a length prefix of one or two bytes. */
function isItemAt({ buf, pos }: ByteReader): boolean {
  return isItem(String.fromCharCode(buf[pos + (buf[pos] < 128 ? 1 : 2)]));
}
