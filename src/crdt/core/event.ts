/**
 * The effect of one write on one key, and its encoding: in the journal, on the bus, and in what large collections
 * remember (`recent-events`).
 */
import { type ByteReader, type ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { BULK_ITEMS } from '../../base/limits.ts';
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { BulkItems, BulkReader, BulkRemovals, dotOf } from './bulk-items.ts';
import { decodePayload, encodePayload } from './entry.ts';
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
export const COVERS = 1;
export const REMOVES = 2;
export const ADDS = 4;

/** Does an event cover anything? Its first byte tells. */
export function hasCovers(flags: number): boolean {
  return (flags & COVERS) !== 0;
}

/** Writes an event: flags, actor, `to`, the distance to `from`, then what it covers, removes and adds. */
export function encodeEvent(w: ByteWriter, ev: KeyEvent): void {
  const removes = ev.removes.length + (ev.removals?.count ?? 0);
  w.u8((ev.covers ? COVERS : 0) | (removes > 0 ? REMOVES : 0) | (ev.adds.length || ev.bulk ? ADDS : 0));
  w.rawStr(actorName(ev.actor));
  w.u53(ev.to);
  w.u53(ev.from);
  if (ev.covers) {
    ev.covers.encode(w);
    encodeRefs(w, ev.coversGone);
  }
  if (removes > 0) {
    w.varint(removes);
    for (const g of ev.removes) encodeRef(w, g);
    ev.removals?.encode(w);
  }
  if (ev.adds.length || ev.bulk) {
    w.varint(ev.adds.length + (ev.bulk?.count ?? 0));
    for (const a of ev.adds) {
      w.str(a.field);
      encodePayload(w, a.data, a.num, a.aux);
    }
    ev.bulk?.encode(w);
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
  const flags = r.u8();
  const actor = actorNumber(r.rawStr(ACTOR_BYTES));
  const to = r.u53();
  const from = r.u53();
  if (from >= to) throw new TruncatedError();
  const covers = flags & COVERS ? Context.decode(r) : null;
  const coversGone = covers ? decodeRefs(r) : [];
  const removes: EntryRef[] = [];
  const adds: Addition[] = [];
  const event: KeyEvent = { actor, from, to, covers, coversGone, removes, adds };
  let hasRemoved = false;
  for (let left = flags & REMOVES ? r.varint() : 0; left > 0; left--) {
    const removals = hasRemoved || !isItemAt(r) ? null : BulkRemovals.read(r, left);
    if (removals !== null) {
      event.removals = removals;
      break;
    }
    removes.push(decodeRef(r));
    hasRemoved ||= isItem(removes[removes.length - 1].field);
  }
  if ((flags & ADDS) === 0) return event;
  const n = r.varint();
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
