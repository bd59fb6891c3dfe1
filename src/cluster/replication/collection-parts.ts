/**
 * Brings a replica of a large collection up to date in *parts*, so that neither node holds the whole collection in
 * memory. `all` is the causal context that the sender's copy has when the transfer begins. The transfer has the same
 * result as a merge with the sender's state of that moment, and takes two steps:
 *
 * 1. *Lists* name the sender's entries, range by range. The receiver removes those of its own entries that `all`
 *    includes and the list lacks. It does so by a write of its own, since the events that had removed them are not
 *    known.
 * 2. *Additions* carry the entries that the receiver has not seen, the oldest first. The receiver applies each as an
 *    event without removals.
 *
 * Invariant: the receiver sees an event only when it no longer has, and can no longer get, an entry that the event has
 * removed. So its state is valid after every part, and an interrupted transfer continues from there. That is why the
 * removals come first, and why the receiver refuses a part if another node has meanwhile sent it some of the same
 * events.
 */
import { type ByteReader, ByteWriter, readList, writeList } from '../../base/bytes.ts';
import { tunable } from '../../base/tunable.ts';
import { Context } from '../../causality/context.ts';
import { decodeEntry, type Entry, encodeEntry } from '../../crdt/core/entry.ts';
import { decodeRefs, type EntryRef, encodeRefs, type KeyEvent } from '../../crdt/core/event.ts';
import { isItem } from '../../crdt/core/kinds.ts';
import { mayBePartial } from '../../crdt/state/needed-leaves.ts';
import { type KeyState, refKey } from '../../crdt/state/state.ts';
import { headOf } from '../../store/disk/batch-loads.ts';
import { recordEvent } from '../../store/journal/records.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { pagesOf, withLeaves } from '../../store/leaf-walks.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import type { MessageWriter } from '../bus/fragments.ts';
import type { UncommittedWrites } from './uncommitted.ts';

/** A collection is sent in parts above this many bytes, or above `WHOLE_SHARE` of the default memory for keys. */
const WHOLE_BYTES = tunable('state-whole-bytes', 512 * 1024 * 1024, 1024);
const WHOLE_SHARE = 1 / 4;
/** The size of a part, unless one event is larger. Each addition may need a leaf of its own at both nodes. */
const PART_BYTES = tunable('key-part-bytes', 1024 * 1024, 256);
const PART_ADDITIONS = tunable('key-part-additions', 512, 2);
/** One pass over the collection finds the next additions, as far as their names take this many bytes. */
const PLAN_BYTES = tunable('key-part-plan-bytes', 16 * 1024 * 1024, 512);
/** The memory for an entry's name beside its field, in bytes. */
const REF_BYTES = 100;
/**
 * The share of an entry's data that counts towards a list. A list carries no data, but its receiver must read the whole
 * range from disk before the frame times out. Otherwise the transfer would begin again for ever.
 */
const DATA_SHARE = 1 / 16;
/** A page of removals, a large frame or a background frame waits at most this many ms for an overloaded store. */
export const OVERLOAD_MS = 2000;

/** What a state consists of beside its entries, at the moment of an offer. */
export interface Outline {
  readonly all: Context;
  readonly remembered: EntryRef[];
}

/** The sender's entries with fields from `from` on, and before `to` unless that is empty. */
interface List {
  readonly all: Context;
  readonly from: string;
  readonly to: string;
  readonly refs: EntryRef[];
}

/** The live entries of the unseen events with timestamps up to `upTo`, and the sender's remembered removals. */
interface Additions<Entries = Entry[]> {
  readonly upTo: number;
  readonly entries: Entries;
  readonly remembered: EntryRef[];
}

/** `unseen` holds the events that the receiver is expected to lack. The sender keeps entries encoded. */
export type Part<Entries = Entry[]> = { readonly unseen: Context } & (List | Additions<Entries>);

type Planned = EntryRef & { bytes: number };

const nameOf = ({ field, actor, hlc }: EntryRef) => refKey(field, actor, hlc);
const byTimestamp = (a: EntryRef, b: EntryRef) => a.hlc - b.hlc || a.actor - b.actor;

function after(context: Context, timestamp: number): Context {
  const rest = context.clone();
  rest.forgetUpTo(timestamp);
  return rest;
}

/** Returns the outline of a key that is to be sent in parts, and null for any other key. */
export function outlineOf({ keys }: Store, { state, slot }: StoredKey): Outline | null {
  if (state === null || keys.isLogged(slot) || !mayBePartial(state)) return null;
  if (!WHOLE_BYTES.isExceededBy(state.bytes) && state.bytes <= keys.wholeKeyBytes * WHOLE_SHARE) return null;
  return { all: state.context.clone(), remembered: state.listRememberedRemovals() };
}

export function encodePart(message: MessageWriter, part: Part<Buffer>): void {
  const { w } = message;
  part.unseen.encode(w);
  w.u8('refs' in part ? 0 : 1);
  if ('refs' in part) {
    part.all.encode(w);
    w.str(part.from);
    w.str(part.to);
    encodeRefs(w, part.refs);
    return;
  }
  w.u53(part.upTo);
  encodeRefs(w, part.remembered);
  message.refer(part.entries);
}

export function decodePart(r: ByteReader): Part {
  const unseen = Context.decode(r);
  if (r.u8() === 0) return { unseen, all: Context.decode(r), from: r.str(), to: r.str(), refs: decodeRefs(r) };
  return { unseen, upTo: r.u53(), remembered: decodeRefs(r), entries: readList(r, decodeEntry) };
}

// ---------------------------------------------------------------------- the sender

/**
 * Yields the parts for a replica with the context `seen`. Throws if an entry may be missing for another reason than a
 * committed removal, as after a rollback or when this node has given up its copy.
 */
export async function* partsFor(
  store: Store,
  uncommitted: UncommittedWrites,
  place: KeyPlace,
  { all, remembered }: Outline,
  seen: Context,
): AsyncGenerator<Part<Buffer>> {
  const undone = store.keys.undoCounts[place.slot];
  const expectAll = (state: KeyState) => {
    if (!state.context.covers(all)) throw new Error('the key has lost writes while it was being sent');
  };
  const committed = async (part: Part<Buffer>) => {
    if (uncommitted.isOpen(place.slot)) await uncommitted.whenDecided(place.slot);
    if (store.keys.undoCounts[place.slot] !== undone)
      throw new Error('a write was undone while the key was being sent');
    return part;
  };
  let unseen = all.without(seen);
  if (!unseen.covers(all)) {
    let [from, refs, bytes] = ['', [] as EntryRef[], 0];
    for await (const { entries, next } of pagesOf(store, place, '', '', expectAll)) {
      for (const { field, actor, hlc } of entries) refs.push({ field, actor, hlc });
      bytes += entries.reduce((sum, { field, data }) => sum + REF_BYTES + field.length + data.length * DATA_SHARE, 0);
      if (next !== '' && !PART_BYTES.isReachedBy(bytes)) continue;
      yield committed({ unseen, all, from, to: next, refs });
      [from, refs, bytes] = [next, [], 0];
    }
  }
  while (unseen.size > 0) {
    const { planned, upTo: end } = await planAdditions(store, place, unseen, expectAll);
    for (let at = 0, upTo = 0; upTo < end; unseen = after(unseen, upTo)) {
      const refs = planned.slice(at, (at = endOfPart(planned, at)));
      upTo = at === planned.length ? end : refs.at(-1)!.hlc;
      const entries = await withLeaves(store, place, (state) => {
        expectAll(state);
        const leaves = refs.flatMap(({ field }) => state.itemsOfKind(field.charAt(0))?.leaves.leafFor(field) ?? []);
        if (leaves.some((leaf) => leaf.absentFrom !== null)) state.absent!.miss(leaves);
        // One event may have made the whole collection, so its entries are never all decoded at once.
        const find = ({ field, actor, hlc }: EntryRef) => state.find(field, actor, hlc);
        const w = new ByteWriter(refs.reduce((sum, { bytes }) => sum + REF_BYTES + bytes, 0));
        writeList(w, refs.filter(find), (ref) => encodeEntry(w, find(ref)!));
        return w.buf.subarray(0, w.pos);
      });
      yield committed({ unseen, upTo, entries, remembered });
      remembered = [];
    }
  }
}

/** Returns the index at which the part that begins at `from` ends. A part has all or none of a timestamp's entries. */
function endOfPart(planned: readonly Planned[], from: number): number {
  let to = from;
  for (let bytes = 0; to < planned.length; bytes += planned[to++].bytes) {
    const isFull = PART_BYTES.isReachedBy(bytes) || PART_ADDITIONS.isReachedBy(to - from);
    if (isFull && planned[to].hlc !== planned[to - 1].hlc) break;
  }
  return to;
}

/**
 * Finds the oldest entries of unseen events. They are all those with timestamps up to `upTo`, in the order of those.
 */
async function planAdditions(store: Store, place: KeyPlace, unseen: Context, check: (state: KeyState) => void) {
  let [planned, upTo, bytes] = [[] as Planned[], unseen.highest(), 0];
  for await (const { entries } of pagesOf(store, place, '', '', check)) {
    for (const { field, actor, hlc, data } of entries) {
      if (hlc > upTo || !unseen.has(actor, hlc)) continue;
      planned.push({ field, actor, hlc, bytes: field.length + data.length });
      bytes += REF_BYTES + field.length;
    }
    if (!PLAN_BYTES.isExceededBy(bytes)) continue;
    upTo = planned.sort(byTimestamp)[planned.length >> 1].hlc;
    planned = planned.filter(({ hlc }) => hlc <= upTo);
    bytes = PLAN_BYTES.value / 2;
  }
  return { planned: planned.sort(byTimestamp), upTo };
}

// ---------------------------------------------------------------------- the receiver

/** Returns the parts that merge a small state into the local copy, which has the context `seen`. */
export function partsOfState(state: KeyState, seen: Context): Part[] {
  const [all, entries] = [state.context, [...state.entries()].sort(byTimestamp)];
  const unseen = all.without(seen);
  const added = entries.filter(({ actor, hlc }) => unseen.has(actor, hlc));
  return [
    { unseen, all, from: '', to: '', refs: entries },
    { unseen, upTo: all.highest(), entries: added, remembered: state.listRememberedRemovals() },
  ];
}

/** Applies a part to the local copy. Throws if the transfer must begin again. */
export async function applyPart(store: Store, place: KeyPlace, part: Part): Promise<void> {
  const { keys } = store;
  const { db, key } = place;
  /** Loads the leaves that a change needs, and makes the change. */
  const change = (event: Pick<KeyEvent, 'adds' | 'removes'>, make: (o: StoredKey | null) => void) =>
    withLeaves(store, place, (state) => {
      const o = headOf(keys, place);
      // A rollback could bring back an entry that a list has not met.
      if (o?.changes || !store.timestamping.hasBegun) throw new Error('the key has writes that may be undone');
      if (!part.unseen.without(state.context).covers(part.unseen)) throw new Error('the key arrives from two nodes');
      if (state.absent !== null) keys.partialKeys.requireLeaves(o!, { ...NO_EVENT, ...event });
      keys.scope.withLeavesAtHand(() => make(o));
    });
  if (!('refs' in part)) {
    await change({ adds: part.entries, removes: part.remembered }, () => {
      keys.journal.w.ensure(part.entries.reduce((sum, e) => sum + REF_BYTES + e.field.length + e.data.length, 0));
      for (const event of eventsOf(part)) {
        keys.remoteEvents.replay(db, key, event, false, false);
        keys.remoteChanges.noteMerge(place.slot);
        recordEvent(keys.journal.w, db.index, key, event);
      }
    });
    return;
  }
  const listed = new Set(part.refs.map(nameOf));
  const isRemoved = (e: Entry) => part.all.has(e.actor, e.hlc) && !listed.has(nameOf(e));
  for await (const { entries } of pagesOf(store, place, part.from, part.to)) {
    const removes = entries.filter(isRemoved).map(({ field, actor, hlc }) => ({ field, actor, hlc }));
    if (removes.length === 0) continue;
    await store.whenNotOverloaded(OVERLOAD_MS);
    await change({ adds: [], removes }, (o) => {
      if (o === null) return;
      keys.writer.commit(db, o, { removes });
      keys.listener.onBackgroundWrite?.();
    });
  }
}

const NO_EVENT: KeyEvent = { actor: 0, from: 0, to: 0, covers: null, coversGone: [], removes: [], adds: [] };

/** Returns one event for each dot that has entries, and one for the end of each interval of the part's events. */
function eventsOf({ unseen, upTo, entries, remembered }: Part & Additions): KeyEvent[] {
  const { actors, froms, tos } = unseen.without(after(unseen, upTo));
  const events: KeyEvent[] = [];
  for (const [i, actor] of actors.entries()) {
    let last = { ...NO_EVENT, to: froms[i] };
    const extendTo = (to: number) =>
      to > last.to && events.push((last = { ...NO_EVENT, actor, from: last.to, to, adds: [] }));
    for (const { field, data, num, aux, ...dot } of entries) {
      if (dot.actor !== actor || dot.hlc <= froms[i] || dot.hlc > tos[i]) continue;
      extendTo(dot.hlc);
      last.adds.push({ field, data, num, aux });
    }
    extendTo(tos[i]);
  }
  // An event lists its items last, in the order of their fields.
  for (const { adds } of events)
    adds.sort((a, b) => +isItem(a.field) - +isItem(b.field) || (a.field < b.field ? -1 : 1));
  if (events.length > 0) events[0].removes = remembered;
  return events;
}
