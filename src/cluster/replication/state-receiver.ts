/**
 * Merges the states of keys that another replica sends (`state-transfer`), and acknowledges each frame, on request only
 * after an fsync. For an offered key that differs here, the response carries this node's causal context.
 *
 * Large frames and those of background work are applied in slices, so that clients are served meanwhile.
 */

import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { Context } from '../../causality/context.ts';
import { MissedEvents } from '../../crdt/core/recent-events.ts';
import { decodeState } from '../../crdt/state/encoding.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { firstBatch, headOf, isOversized, withoutLeaves } from '../../store/disk/batch-loads.ts';
import { decodeSimple } from '../../store/disk/rows.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';
import { PART_BYTES } from '../bus/fragments.ts';
import { STATES_TAKEN } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';
import type { ReadGrants } from '../readiness/read-grants.ts';
import { applyPart, decodePart, OVERLOAD_MS, type Part, partsOfState } from './collection-parts.ts';
import { applyAhead, loadForMerge } from './delta.ts';
import { freesRoom } from './full-replica.ts';
import { DURABLE, EVENTS, ID_BYTES, IN_BACKGROUND, isInner, OFFER, PART, REPLACE, TAKEN } from './state-frame.ts';

/** One key of a received frame. */
interface Item {
  place: KeyPlace;
  replace: boolean;
  /** The offsets at which the key's encoded state begins and ends in the frame. */
  start: number;
  end: number;
  /** The decoded state, missed events or context hash. A simple register, the usual case, is decoded as a StoredKey. */
  what: StoredKey | KeyState | MissedEvents | Part | number;
}

export interface StateReceiverDeps {
  store: Store;
  /** A part of a collection that lists entries makes this node remove the others by a write of its own. */
  readGrants: Pick<ReadGrants, 'whileWriting'>;
  /** Called with each key that a received state has changed. A returned promise delays the response to the sender. */
  onNewerState?: (place: KeyPlace) => Promise<unknown> | undefined;
}

type Warn = (error: unknown, what: string) => void;

export class StateReceiver {
  /** The number of keys that have been merged. */
  received = 0;
  /** For each peer, the promise of the last received frame that is being applied in slices or is queued behind one. */
  private readonly reading = new Map<Peer, Promise<void>>();
  /** The promise of the last huge frame from any peer. Such frames are applied one at a time, to save memory. */
  private lastHuge: Promise<void> | null = null;
  private readonly deps: StateReceiverDeps;
  private readonly store: Store;
  private readonly keys: WritableKeyspace;
  private readonly warn: Warn;

  constructor(deps: StateReceiverDeps, warn: Warn) {
    this.deps = deps;
    this.store = deps.store;
    this.keys = deps.store.keys;
    this.warn = warn;
  }

  /** The number of peers whose frames are being applied in slices. */
  get outstanding(): number {
    return this.reading.size;
  }

  async onStates(peer: Peer, buf: Buffer, start: number, end: number): Promise<void> {
    // A frame waits behind any frame that is applied in slices, because a response also covers all earlier frames.
    const before = this.reading.get(peer);
    const isSliced = end - start > PART_BYTES || (buf[start + ID_BYTES] & IN_BACKGROUND) !== 0;
    if (before === undefined && !isSliced) return this.applyFrame(peer, buf, start, end);
    const isHuge = end - start > this.keys.accounts.hugeBytes;
    const turn = Promise.allSettled([before, isHuge && this.lastHuge]);
    // The reservation makes other keys leave the memory before a huge frame is decoded.
    const makeRoom = () =>
      this.keys.accounts.whileReserving(end - start, () => this.store.whenNotOverloaded(OVERLOAD_MS));
    const all = (isSliced ? turn.then(makeRoom) : turn).then(() => this.applyFrame(peer, buf, start, end));
    if (isHuge) this.lastHuge = all;
    this.reading.set(peer, all);
    try {
      await all;
    } finally {
      if (this.reading.get(peer) === all) this.reading.delete(peer);
    }
  }

  private async applyFrame(peer: Peer, buf: Buffer, start: number, end: number): Promise<void> {
    const r = new ByteReader(buf, start, end);
    const id = r.u53();
    const flags = r.u8();
    const items: (Item | null)[] = [];
    const task = flags & IN_BACKGROUND ? this.store.scheduler.tasks.transfers : null;
    while (!r.done) {
      if (task?.mustYield()) await task.turn();
      if (end - r.pos > PART_BYTES && (buf[r.pos] & (OFFER | EVENTS)) === 0) {
        const next = new ByteReader(buf, r.pos + 2);
        next.str();
        await this.store.slicer.readAhead(buf, next.pos);
      }
      items.push(this.read(r));
    }
    const cold = items.flatMap((x) => (x === null || this.keys.isAtHand(x.place) ? [] : x.place));
    const { journal } = this.store;
    const isFull = journal.failure !== null;
    let ok =
      journal.acceptsRemovals &&
      this.store.damage.fileDamage === null &&
      !cold.some(({ key }) => this.keys.lock.has(key));
    let hasRefused = false;
    const w = new ByteWriter(64);
    w.u53(id);
    w.u8(TAKEN);
    const passedOn: Promise<unknown>[] = [];
    try {
      for (const [i, item] of items.entries()) {
        if (!ok) break;
        if (item === null) continue;
        if (task?.mustYield()) await task.turn();
        const { place, what } = item;
        while (!this.keys.isAtHand(place)) {
          const rest = cold.slice(cold.indexOf(place) + 1).filter((x) => !this.keys.isAtHand(x));
          await this.store.keyCache.load(await firstBatch(this.store, [place, ...rest]));
        }
        if (isFull && !this.takesDespiteFullDisk(item)) {
          hasRefused = true;
          continue;
        }
        if (what instanceof MissedEvents) await applyAhead(this.store, place, what);
        if (typeof what === 'number') {
          const o = headOf(this.keys, place);
          if ((o?.contextHash() ?? 0) === what) continue;
          w.varint(i);
          (o?.context() ?? new Context()).encode(w);
          continue;
        }
        let parts = 'unseen' in what ? [what] : null;
        const partial = what instanceof MissedEvents || parts !== null ? null : this.keys.partialKeys.at(place);
        if (partial !== null) {
          const theirs = what instanceof KeyState ? what.context : (what as StoredKey).context();
          // A fallback node sends the few writes that it has taken, which have usually arrived by another way.
          if (!item.replace && partial.changes === null && partial.context().covers(theirs)) continue;
          if (!item.replace && isOversized(this.keys, place) && !theirs.covers(partial.context()))
            parts = partsOfState(what instanceof StoredKey ? what.toState() : (what as KeyState), partial.context());
          else await loadForMerge(this.store, place, theirs);
        }
        for (const part of parts ?? []) {
          const apply = () => applyPart(this.store, place, part);
          await ('refs' in part ? this.deps.readGrants.whileWriting(apply) : apply());
        }
        this.received++;
        peer.noteKey(place.slot);
        const hasChanged = parts === null ? this.apply(item, buf) : !isInner(parts.at(-1)!);
        const passed = hasChanged ? this.deps.onNewerState?.(place) : undefined;
        if (passed !== undefined) passedOn.push(passed);
      }
      if (passedOn.length > 0) await Promise.all(passedOn);
      if (flags & DURABLE && ok && !hasRefused) {
        await this.store.journal.flush();
        await this.store.journal.sync(true);
      }
    } catch (error) {
      ok = false;
      this.warn(error, 'keys from another replica could not be merged or stored, and are not acknowledged');
    }
    if (!ok) w.pos = ID_BYTES + 1;
    // The contexts of offered keys are sent even if another key was refused, so that those keys can still follow.
    if (!ok || hasRefused) w.buf[ID_BYTES] = 0;
    peer.link?.send(STATES_TAKEN, w.buf, 0, w.pos);
  }

  /** Returns true for a key that gives room back to a full disk, and for the offer of one that may do so. */
  private takesDespiteFullDisk({ place, what, replace, start, end }: Item): boolean {
    const own = headOf(this.keys, place);
    if (typeof what === 'number') return own !== null;
    return !replace && !('unseen' in what) && freesRoom(this.store.journal, own, what, end - start);
  }

  /** Decodes one key of a frame. Returns null if the key's database does not exist on this node. */
  private read(r: ByteReader): Item | null {
    const form = r.u8();
    const db = this.keys.databases[r.u8()];
    const key = r.str();
    const start = r.pos;
    const replace = form === REPLACE;
    const item = (what: Item['what']): Item | null =>
      db === undefined ? null : { place: withoutLeaves(this.store.placeOf(db, key)), replace, start, end: r.pos, what };
    if (form === OFFER) return item(r.u53());
    if (form === EVENTS) return item(MissedEvents.decode(r));
    if (form === PART) return item(decodePart(r));
    if (db === undefined) return item(decodeState(r));
    const simple = new StoredKey(key, this.store.keys.groups.slotOf(key), db.index);
    if (!replace && decodeSimple(simple, r)) return item(simple);
    r.pos = start;
    return item(decodeState(r));
  }

  /** Merges a received key into the copy in memory, or replaces a damaged copy. Returns true if the copy changed. */
  private apply({ place, replace, start, end, what }: Item, buf: Buffer): boolean {
    const { db, key, slot } = place;
    const { remoteEvents } = this.keys;
    if (what instanceof MissedEvents) {
      remoteEvents.catchUp(db, key, slot, what);
      return what.hasNewerState;
    }
    if (what instanceof StoredKey)
      return (
        remoteEvents.joinSimple(db, what, buf, start, end) ??
        remoteEvents.joinState(db, key, slot, what.toState(), true)
      );
    const state = what as KeyState;
    if (!replace || this.keys.objectOf(db, key, slot)?.contextHash() !== state.context.hash())
      return remoteEvents.joinState(db, key, slot, state, buf.subarray(start, end));
    remoteEvents.replaceState(db, key, slot, state);
    return true;
  }
}
