/**
 * Sends the state of keys to other replicas, and merges the states that arrive. Read repair, hinted handoff, the
 * transfer of partitions and anti-entropy all use this path.
 *
 * The queue for a peer holds key names and not values, so a key is sent as it is when its turn comes. The receiver
 * merges the state and acknowledges it, on request only after an fsync. A sender drops a hint or its own copy only
 * after such a durable acknowledgement. A window limits the frames and bytes in flight to each peer.
 *
 * A large key is first *offered*: only the hash of its causal context is sent. A peer that differs responds with its
 * context, and then receives just what it lacks. A collection that would not fit into one message is
 * sent in parts (`collection-parts`), one in each frame.
 *
 * Invariant: a key is in flight to a peer at most once. Further requests for the key are combined and wait for the
 * acknowledgement or a timeout, so a slow peer does not get more work by being slow.
 *
 *     STATES        u53 id, u8 flags; for each key: u8 form, u8 db, string key, and its state, hash, events or part
 *     STATES_TAKEN  u53 id, u8 status; for each offered key that differs: varint its index in the frame, context
 */
import type { Task } from '../../background/task.ts';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { AHEAD_ITEMS } from '../../base/limits.ts';
import { getOrAdd, sumOf } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import { Context } from '../../causality/context.ts';
import { MissedEvents } from '../../crdt/core/recent-events.ts';
import { decodeState, encodeState } from '../../crdt/state/encoding.ts';
import { KeyState } from '../../crdt/state/state.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import { firstBatch, headOf, isOversized, withoutLeaves } from '../../store/disk/batch-loads.ts';
import { decodeSimple, encodeObject } from '../../store/disk/rows.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';
import { MessageWriter, PART_BYTES, transferMs } from '../bus/fragments.ts';
import { STATES, STATES_TAKEN } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';
import {
  applyPart,
  decodePart,
  encodePart,
  type Outline,
  OVERLOAD_MS,
  outlineOf,
  type Part,
  partsFor,
  partsOfState,
} from './collection-parts.ts';
import { whenDecided } from './committed-state.ts';
import { applyAhead, bytesOf, type Delta, deltaSince, isLarge, loadForMerge, wholeDelta } from './delta.ts';
import { freesRoom } from './full-replica.ts';
import type { UncommittedWrites } from './uncommitted.ts';

/**
 * The target size of a frame in bytes, which a single key may exceed. The window limits what is in flight to a peer.
 */
const FRAME_BYTES = tunable('state-frame-bytes', 128 * 1024, 32);
const WINDOW_FRAMES = tunable('state-window-frames', 4, 1);
const WINDOW_BYTES = tunable('state-window-bytes', 1024 * 1024, 64);
/** The maximum number of keys in one frame. */
const FRAME_KEYS = tunable('state-frame-keys', 512, 1);
/** No further keys are taken for a peer while keys of this many bytes wait for their leaves or for a decision. */
const DECIDING_BYTES = tunable('state-deciding-bytes', 16 * 1024 * 1024, 64);
/** The time after which an unacknowledged frame is given up and its keys fail, in ms. Large frames get more time. */
const RETRY_MS = 5000;
/** The shortest interval between two equal warnings, in ms. A transfer that fails is retried much sooner. */
const QUIET_MS = 60_000;

/** The flags of a frame. DURABLE requests an fsync before the response. IN_BACKGROUND means that no client waits. */
const DURABLE = 1;
const IN_BACKGROUND = 2;
/** The size of a frame's id, which is also the offset of its flags. */
const ID_BYTES = 7;
/**
 * The forms in which a key is sent: a state to merge (JOINED), a state that replaces a damaged copy (REPLACE), only the
 * hash of its context (OFFER), the events that the receiver has missed (EVENTS), or one part of a collection (PART).
 */
const JOINED = 0;
const REPLACE = 2;
const OFFER = 4;
const EVENTS = 8;
const PART = 12;

/** The status in a response that means that the frame was applied. */
const TAKEN = 1;

interface KeyToSend {
  readonly name: string;
  readonly place: KeyPlace;
  /** The key waits until the REPLICATE frames up to this sequence number are acknowledged or given up. */
  readonly afterSeq: number;
  durable: boolean;
  replace: boolean;
  task: Task | null;
  done: ((ok: boolean) => void) | null;
  /** The peer's causal context of the key, from its response to an offer. Null until then. */
  seen: Context | null;
  /** The delta to send, if it was computed in advance because the key is large or had undecided writes. */
  lacking: Delta | Part<Buffer> | null;
  /** The key's outline when it was offered, if it is large enough to be sent in parts. */
  outline: Outline | null;
  /** The parts that are left. Null until the first is made. */
  parts: AsyncGenerator<Part<Buffer>> | null;
}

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

interface Frame {
  wants: KeyToSend[];
  bytes: number;
  /** The time at which the frame was sent, in monotonic ms. */
  sentAt: number;
}

/** The keys that are to be sent to one peer. */
class Queue {
  /** The keys that wait for their turn, by database and key name. */
  readonly waitingKeys = new Map<string, KeyToSend>();
  /** The keys that are being prepared or are in flight. A key is not sent again while it is in this map. */
  readonly inFlight = new Map<string, KeyToSend>();
  /** The keys of `inFlight` that can go into the next frame. */
  ready: KeyToSend[] = [];
  readonly frames = new Map<number, Frame>();
  /** The size of the keys for which `sendWhenDecided` is waiting. */
  decidingBytes = 0;
  isBusy = false;
}

function hasRoom(queue: Queue): boolean {
  if (DECIDING_BYTES.isReachedBy(queue.decidingBytes)) return false;
  const bytes = sumOf(queue.frames.values(), (frame) => frame.bytes);
  return !WINDOW_FRAMES.isReachedBy(queue.frames.size) && !WINDOW_BYTES.isReachedBy(bytes);
}

/** Takes the keys for the next frame from the queue, and marks them as in flight. */
function nextOf(queue: Queue, { unacked }: Peer): KeyToSend[] {
  const batch = queue.ready.splice(0, FRAME_KEYS.value);
  for (const want of queue.waitingKeys.values()) {
    if (FRAME_KEYS.isReachedBy(batch.length) || (want.afterSeq > 0 && unacked[0]?.seq <= want.afterSeq)) break;
    if (queue.inFlight.has(want.name)) continue;
    queue.waitingKeys.delete(want.name);
    queue.inFlight.set(want.name, want);
    batch.push(want);
  }
  return batch;
}

function isInFlight(queue: Queue, want: KeyToSend): boolean {
  return queue.inFlight.get(want.name) === want;
}

function finish(queue: Queue, want: KeyToSend, ok: boolean): void {
  if (!isInFlight(queue, want)) return;
  queue.inFlight.delete(want.name);
  want.done?.(ok);
}

interface StateTransferDeps {
  store: Store;
  clock: Clock;
  log: Log;
  uncommitted: UncommittedWrites;
  /** Called with each key that a received state has changed. A returned promise delays the response to the sender. */
  onNewerState?: (place: KeyPlace) => Promise<unknown> | undefined;
}

export class StateTransfer {
  private readonly queues = new Map<Peer, Queue>();
  /** The frames that have timed out but may still arrive, by id, each with its receiver. */
  private readonly abandonedFrames = new Map<number, Peer>();
  /** For each peer, the promise of the last received frame that is being applied in slices or is queued behind one. */
  private readonly reading = new Map<Peer, Promise<void>>();
  /** The promise of the last huge frame from any peer. Such frames are applied one at a time, to save memory. */
  private lastHuge: Promise<void> | null = null;
  private lastId = 0;
  private readonly deps: StateTransferDeps;
  private readonly store: Store;
  private readonly keys: WritableKeyspace;
  private stalledUntil = 0;
  /** For each warning, the earliest time at which it is logged again. */
  private readonly quietUntil = new Map<string, number>();
  stats = { sent: 0, received: 0 };
  private readonly retryMs: number;

  constructor(deps: StateTransferDeps, retryMs = RETRY_MS) {
    this.deps = deps;
    this.retryMs = retryMs;
    this.store = deps.store;
    this.keys = deps.store.keys;
  }

  /**
   * The amount of unfinished work: keys queued or in flight, timed-out frames, and peers whose frames are being read.
   */
  get outstanding(): number {
    let n = this.abandonedFrames.size + this.reading.size;
    for (const queue of this.queues.values()) n += queue.waitingKeys.size + queue.inFlight.size;
    return n;
  }

  isSendingTo(peer: Peer): boolean {
    return (this.queues.get(peer)?.inFlight.size ?? 0) > 0;
  }

  /**
   * Queues a key, to send the peer what it lacks of the key. Writes that may still be undone are never sent.
   * @param options.durable If true, `done` is called only once the peer has the key on disk.
   * @param options.replace If true, the whole state is sent, and replaces a copy that has an equal context.
   * @param options.task The background task to which the transfer belongs. Both nodes then yield to client work.
   */
  send(
    peer: Peer,
    place: KeyPlace,
    options: { durable?: boolean; replace?: boolean; task?: Task; done?: (ok: boolean) => void } = {},
  ): void {
    const queue = getOrAdd(this.queues, peer, () => new Queue());
    const { durable = false, replace = false, task = null, done = null } = options;
    const name = `${place.db.index}:${place.key}`;
    const known = queue.waitingKeys.get(name);
    if (known === undefined) {
      // A hint may be older than a change of the key groups, and so hold a slot that the key no longer has.
      place = withoutLeaves({ ...place, slot: this.keys.groups.slotOf(place.key) });
      queue.waitingKeys.set(name, {
        name,
        place,
        // An offer that overtakes a large write finds the peer behind, so the write's data would be sent twice.
        afterSeq: WINDOW_BYTES.isExceededBy(peer.unackedBytes) ? peer.unacked.at(-1)!.seq : 0,
        durable,
        replace,
        task,
        done,
        seen: null,
        lacking: null,
        outline: null,
        parts: null,
      });
      void this.pump(peer, queue);
      return;
    }
    known.durable ||= durable;
    known.replace ||= replace;
    known.task &&= task;
    const before = known.done;
    if (before === null || done === null) known.done = before ?? done;
    else
      known.done = (ok) => {
        before(ok);
        done(ok);
      };
  }

  /** Sends a key to all `owners`. Resolves when every transfer has ended, with true if all of them succeeded. */
  async sendToAll(owners: Peer[], place: KeyPlace, durable: boolean): Promise<boolean> {
    const oks = await Promise.all(
      owners.map((peer) => new Promise<boolean>((resolve) => this.send(peer, place, { durable, done: resolve }))),
    );
    return oks.every((ok) => ok);
  }

  private warn(error: unknown, what: string): void {
    const now = this.deps.clock.monotonic();
    if (now < (this.quietUntil.get(what) ?? 0)) return;
    this.quietUntil.set(what, now + QUIET_MS);
    this.deps.log.warn({ error: String(error) }, `${what}. If this repeats, see the error for the cause`);
  }

  private async pump(peer: Peer, queue: Queue): Promise<void> {
    if (queue.isBusy) return;
    queue.isBusy = true;
    try {
      // Yield once, so that keys that are requested together share a frame.
      await Promise.resolve();
      while (hasRoom(queue)) {
        if (peer.link === null) {
          this.onLinkDown(peer);
          break;
        }
        const next = nextOf(queue, peer);
        if (next.length === 0) break;
        const task = next.every((want) => want.task !== null) ? next[0].task : null;
        if (task?.mustYield()) await task.turn();
        const places = next.map((want) => want.place);
        const { length } = await firstBatch(this.store, places);
        queue.ready = queue.ready.concat(next.slice(length));
        const batch = next.slice(0, length);
        await this.load(queue, batch);
        await this.sendBatch(peer, queue, batch, task === null ? 0 : IN_BACKGROUND);
      }
    } catch (error) {
      this.warn(error, 'keys could not be sent to another replica');
    } finally {
      queue.isBusy = false;
    }
  }

  private async load(queue: Queue, batch: readonly KeyToSend[]): Promise<void> {
    const load = async (want: KeyToSend): Promise<void> => {
      // The other keys must not wait for one whose row is moving.
      if (this.keys.lock.has(want.place.key)) return finish(queue, want, false);
      try {
        await this.store.keyCache.load([want.place]);
      } catch (error) {
        this.warn(error, 'a key could not be read from disk, and is not sent to another replica');
        finish(queue, want, false);
      }
    };
    const cold = batch.filter(({ place, lacking }) => lacking === null && !this.keys.isAtHand(place));
    if (cold.length > 0) await Promise.all(cold.map(load));
  }

  /**
   * Encodes the keys into a frame and sends it. A key with undecided writes is postponed. A very large key gets a frame
   * of its own, which is encoded in slices so that other work can run.
   */
  private async sendBatch(peer: Peer, queue: Queue, batch: readonly KeyToSend[], pace: number): Promise<void> {
    // Size the buffer by the number of keys. Most frames have one key, and large buffers trigger full collections in
    // V8.
    const message = new MessageWriter(Math.ceil((batch.length * FRAME_BYTES.value) / FRAME_KEYS.value));
    const { w } = message;
    const id = ++this.lastId;
    w.u53(id);
    w.u8(0);
    let flags = pace;
    const wants: KeyToSend[] = [];
    const long: KeyToSend[] = [];
    const later: KeyToSend[] = [];
    for (const want of batch) {
      // The link may have closed since the key was taken from the queue.
      if (!isInFlight(queue, want)) continue;
      const { db, key } = want.place;
      const slot = this.keys.currentSlot(key, want.place.slot);
      if (FRAME_BYTES.isExceededBy(message.size) || (want.lacking === null && !this.keys.isKnown(db, key, slot))) {
        later.push(want);
        continue;
      }
      // `peek` leaves a packed key in its compact form.
      const o = this.keys.shard(db, slot).peek(key) ?? null;
      const isOffered = want.lacking === null && want.seen === null && !want.replace && isLarge(o);
      if (isOffered && peer.link !== null) want.outline = outlineOf(this.store, o!);
      if (!isOffered && want.lacking === null) {
        if (want.outline !== null && deltaSince(o, want.seen) === null) {
          want.parts = partsFor(this.store, this.deps.uncommitted, want.place, want.outline, want.seen!);
          void this.sendNextPart(peer, queue, want);
          continue;
        }
        if (this.deps.uncommitted.isOpen(slot) || o?.state?.absent) {
          void this.sendWhenDecided(peer, queue, want, bytesOf(o));
          continue;
        }
        if (isLarge(o)) want.lacking = deltaSince(o, want.seen) ?? wholeDelta(o);
      }
      if (want.lacking instanceof KeyState && isLong(want.lacking)) {
        long.push(want);
        continue;
      }
      if (want.durable && !isInner(want.lacking)) flags |= DURABLE;
      wants.push(want);
      if (isOffered) {
        writeName(w, want, OFFER);
        w.u53(o!.contextHash());
      } else if (want.lacking !== null) writeLacking(message, want, want.lacking);
      else {
        writeName(w, want, want.replace ? REPLACE : JOINED);
        if (o === null) encodeState(w, new KeyState(), false);
        else encodeObject(w, o, false);
      }
    }
    w.buf[ID_BYTES] = flags;
    if (wants.length > 0) this.sendFrame(peer, queue, id, wants, message);
    for (const want of long) {
      if (hasRoom(queue)) await this.sendLong(peer, queue, want);
      else later.push(want);
    }
    queue.ready = later.concat(queue.ready);
  }

  private async sendLong(peer: Peer, queue: Queue, want: KeyToSend): Promise<void> {
    const state = want.lacking as KeyState;
    const message = new MessageWriter(FRAME_BYTES.value);
    const { w } = message;
    const id = ++this.lastId;
    w.u53(id);
    w.u8(want.durable ? DURABLE : 0);
    writeName(w, want, want.replace ? REPLACE : JOINED);
    try {
      await this.store.slicer.encode(w, state);
    } catch (error) {
      // Encoding can fail if there is no memory for the buffer.
      this.warn(error, 'a large key could not be encoded, and is not sent to another replica');
      finish(queue, want, false);
    }
    // The key is no longer in flight if encoding failed or the link has closed in the meantime.
    if (isInFlight(queue, want)) this.sendFrame(peer, queue, id, [want], message);
  }

  /**
   * Waits until this node's writes to the key are decided, and until the leaves that the peer needs are loaded. It then
   * queues the key for the next frame.
   */
  private async sendWhenDecided(peer: Peer, queue: Queue, want: KeyToSend, bytes: number): Promise<void> {
    queue.decidingBytes += bytes;
    try {
      const missed = (o: StoredKey | null) => deltaSince(o, want.seen) ?? undefined;
      want.lacking = await whenDecided(this.store, this.deps.uncommitted, want.place, missed);
      if (isInFlight(queue, want)) queue.ready.unshift(want);
    } catch (error) {
      this.warn(error, 'a key could not be read, and is not sent to another replica');
      finish(queue, want, false);
    }
    queue.decidingBytes -= bytes;
    if (this.queues.get(peer) === queue) void this.pump(peer, queue);
  }

  /** Queues a key's next part for the next frame, or finishes the key if no part is left. */
  private async sendNextPart(peer: Peer, queue: Queue, want: KeyToSend): Promise<void> {
    try {
      const next = await want.parts!.next();
      if (next.done) finish(queue, want, true);
      else if (isInFlight(queue, want)) queue.ready.unshift(Object.assign(want, { lacking: next.value }));
    } catch (error) {
      this.warn(error, 'the transfer of a large collection to another replica was interrupted');
      finish(queue, want, false);
    }
    if (this.queues.get(peer) === queue) void this.pump(peer, queue);
  }

  private sendFrame(peer: Peer, queue: Queue, id: number, wants: KeyToSend[], message: MessageWriter): void {
    this.stats.sent += wants.length;
    queue.frames.set(id, { wants, bytes: message.size, sentAt: this.deps.clock.monotonic() });
    for (const want of wants) want.lacking = null;
    for (const { place } of wants) peer.noteKey(place.slot);
    if (peer.link === null || !message.sendOn(peer.link, STATES, 'prompt')) this.onLinkDown(peer);
  }

  /** Fails all transfers to a peer whose link has closed. The callers retry when the peer is reachable again. */
  onLinkDown(peer: Peer): void {
    for (const [id, p] of [...this.abandonedFrames]) if (p === peer) this.abandonedFrames.delete(id);
    const queue = this.queues.get(peer);
    if (queue === undefined) return;
    this.queues.delete(peer);
    const wants = [...queue.waitingKeys.values(), ...queue.inFlight.values()];
    queue.waitingKeys.clear();
    queue.inFlight.clear();
    for (const want of wants) want.done?.(false);
  }

  /** Restarts the timeouts after this node has stalled, because responses that arrived meanwhile are still unread. */
  onStall(now: number): void {
    this.stalledUntil = now;
  }

  sweep(now: number): void {
    for (const [peer, queue] of [...this.queues]) {
      for (const [id, f] of [...queue.frames]) {
        if (now - Math.max(f.sentAt, peer.busySignalAt, this.stalledUntil) < this.retryMs + transferMs(f.bytes))
          continue;
        queue.frames.delete(id);
        // The frame may still arrive as long as the link stays open.
        this.abandonedFrames.set(id, peer);
        for (const want of f.wants) finish(queue, want, false);
      }
      if (queue.waitingKeys.size > 0 || queue.ready.length > 0) void this.pump(peer, queue);
    }
  }

  // ------------------------------------------------------------------ receiving states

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
        for (const part of parts ?? []) await applyPart(this.store, place, part);
        this.stats.received++;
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
    if (typeof what === 'number') return isLarge(own);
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

  onStatesTaken(peer: Peer, r: ByteReader): void {
    const id = r.u53();
    const ok = r.u8() === TAKEN;
    // A link delivers in order, so the frames that were sent before this one have arrived too.
    for (const [old, p] of [...this.abandonedFrames]) if (p === peer && old <= id) this.abandonedFrames.delete(old);
    const queue = this.queues.get(peer);
    const frame = queue?.frames.get(id);
    if (queue === undefined || frame === undefined) return;
    queue.frames.delete(id);
    // The response carries the peer's context for each offered key that differs there.
    const seen = new Map<number, Context>();
    while (!r.done) seen.set(r.varint(), Context.decode(r));
    for (const [i, want] of frame.wants.entries()) {
      want.seen = seen.get(i) ?? null;
      if (ok && want.parts !== null) void this.sendNextPart(peer, queue, want);
      else if (want.seen === null) finish(queue, want, ok);
      else queue.ready.unshift(want);
    }
    void this.pump(peer, queue);
  }
}

function isLong(state: KeyState): boolean {
  return AHEAD_ITEMS.isExceededBy(state.count) || state.bytes > PART_BYTES;
}

/** Returns true for a part that others follow. */
function isInner(lacking: Delta | Part<unknown> | null): boolean {
  return lacking !== null && 'unseen' in lacking && !('upTo' in lacking && lacking.upTo >= lacking.unseen.highest());
}

function writeName(w: ByteWriter, { place }: KeyToSend, form: number): void {
  w.u8(form);
  w.u8(place.db.index);
  w.str(place.key);
}

function writeLacking(message: MessageWriter, want: KeyToSend, lacking: Delta | Part<Buffer>): void {
  const { w } = message;
  if ('unseen' in lacking) {
    writeName(w, want, PART);
    encodePart(message, lacking);
  } else if (lacking instanceof MissedEvents) {
    writeName(w, want, EVENTS);
    lacking.encode(w);
  } else {
    writeName(w, want, want.replace ? REPLACE : JOINED);
    encodeState(w, lacking, false);
  }
}
