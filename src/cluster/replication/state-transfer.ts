/**
 * Sends the state of keys to other replicas, where `state-receiver` merges it. Read repair, hinted handoff, the
 * transfer of partitions and anti-entropy all use this path. `state-frame` has the format of the messages.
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
 */
import type { Task } from '../../background/task.ts';
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { AHEAD_ITEMS } from '../../base/limits.ts';
import { sumOf } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import { Context } from '../../causality/context.ts';
import { MissedEvents } from '../../crdt/core/recent-events.ts';
import { encodeState } from '../../crdt/state/encoding.ts';
import { KeyState } from '../../crdt/state/state.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import { firstBatch, withoutLeaves } from '../../store/disk/batch-loads.ts';
import { encodeObject } from '../../store/disk/rows.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';
import { MessageWriter, PART_BYTES, transferMs } from '../bus/fragments.ts';
import { STATES } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';
import { encodePart, type Outline, outlineOf, type Part, partsFor } from './collection-parts.ts';
import { whenDecided } from './committed-state.ts';
import { bytesOf, type Delta, deltaSince, isLarge, wholeDelta } from './delta.ts';
import {
  DURABLE,
  EVENTS,
  ID_BYTES,
  IN_BACKGROUND,
  isInner,
  JOINED,
  OFFER,
  PART,
  REPLACE,
  TAKEN,
} from './state-frame.ts';
import { StateReceiver, type StateReceiverDeps } from './state-receiver.ts';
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

interface StateTransferDeps extends StateReceiverDeps {
  clock: Clock;
  log: Log;
  uncommitted: UncommittedWrites;
}

export class StateTransfer {
  readonly receiver: StateReceiver;
  private readonly queues = new Map<Peer, Queue>();
  /** The frames that have timed out but may still arrive, by id, each with its receiver. */
  private readonly abandonedFrames = new Map<number, Peer>();
  private lastId = 0;
  private readonly deps: StateTransferDeps;
  private readonly store: Store;
  private readonly keys: WritableKeyspace;
  private stalledUntil = 0;
  /** For each warning, the earliest time at which it is logged again. */
  private readonly quietUntil = new Map<string, number>();
  private sent = 0;
  private readonly retryMs: number;

  constructor(deps: StateTransferDeps, retryMs = RETRY_MS) {
    this.deps = deps;
    this.retryMs = retryMs;
    this.store = deps.store;
    this.keys = deps.store.keys;
    this.receiver = new StateReceiver(deps, (error, what) => this.warn(error, what));
  }

  /** The numbers of keys that have been sent and received. */
  get stats(): { sent: number; received: number } {
    return { sent: this.sent, received: this.receiver.received };
  }

  /**
   * The amount of unfinished work: keys queued or in flight, timed-out frames, and peers whose frames are being read.
   */
  get outstanding(): number {
    let n = this.abandonedFrames.size + this.receiver.outstanding;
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
    const queue = this.queues.getOrInsertComputed(peer, () => new Queue());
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
    this.sent += wants.length;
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
