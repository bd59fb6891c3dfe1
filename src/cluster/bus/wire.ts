/**
 * One TCP or TLS connection of the cluster bus. A `Wire` buffers outgoing frames, parses incoming ones and applies
 * backpressure. It begins with a handshake, after which `link-setup` decides whether it becomes the link to its node.
 * A link can later move to another connection (`successor`).
 *
 * Nothing is allocated per frame. The outgoing frames of a tick (one turn of the event loop) are collected in one
 * buffer and written at the tick's end, and incoming frames are read in place. Large messages travel in parts
 * (`fragments`), so that small frames can overtake them.
 */
import { assert } from '../../base/assert.ts';
import { beginsWithTls } from '../../base/bus-hello.ts';
import { TruncatedError } from '../../base/bytes.ts';
import { MAX_MESSAGE_BYTES } from '../../base/limits.ts';
import { recycleBuffer, takeBuffer } from '../../base/spare-buffers.ts';
import { tunable } from '../../base/tunable.ts';
import type { Timer } from '../../ports/clock.ts';
import type { Connection, ConnectionHandler } from '../../ports/transport.ts';
import { Backlog } from './backlog.ts';
import { Fragmenter, KIND_PART, Reassembler } from './fragments.ts';
import {
  FIRST_MESSAGE_KIND,
  FRAME_HEADER_BYTES,
  FrameReader,
  type FrameSink,
  MAX_FRAME_BYTES,
  MAX_UNPROVEN_FRAME_BYTES,
  writeFrame,
} from './frames.ts';
import {
  type Handshake,
  type Hello,
  KIND_BUSY,
  KIND_CLOSE,
  KIND_CONFIRM,
  KIND_PING,
  KIND_PONG,
  KIND_RENEW,
  KIND_SWITCH,
} from './handshake.ts';
import { type Haste, LINGER_MS, type Link } from './link.ts';
import type { Reason } from './link-policy.ts';
import type { BusListener } from './listener.ts';
import { isWork, wakes } from './messages.ts';
import type { BusOptions, BusStats } from './options.ts';
import type { Successor } from './successor.ts';

/**
 * Beyond this many queued bytes a link is congested, or beyond `BusOptions.queueBytes` if that is less. Further
 * messages wait in their lanes, which take turns.
 */
export const MAX_LINK_QUEUE_BYTES = tunable('link-queue-bytes', 64 * 1024 * 1024, 2048);
/** The size of a send buffer, in bytes. A full buffer is written without waiting for the end of the tick. */
export const LINK_BUFFER_BYTES = tunable('link-buffer-bytes', 64 * 1024, 128);
/** While the connection has this many unsent bytes, new frames are held back and later written together. */
const LINK_HOLD_BYTES = tunable('link-hold-bytes', 64 * 1024, 64);
/** A write of fewer bytes than this is copied if it has to queue, so that it does not tie up a whole send buffer. */
const LINK_COPY_BYTES = tunable('link-copy-bytes', 16 * 1024, 16);
/** The most bytes of large messages that one flush writes, even on a fast connection, so that other work can run. */
const PARTS_TURN_BYTES = tunable('link-turn-bytes', 1024 * 1024, 256);

/** A connection that never drains keeps at most this many buffers for the pool. Further ones are garbage. */
const MAX_TRACKED_BUFFERS = 16;

/** A message of at least this many bytes may be slow to handle, so the link's time budget is checked after it. */
const LARGE_MESSAGE_BYTES = 4096;

const NO_BUFFER = Buffer.alloc(0);
const NO_PAYLOAD = Buffer.alloc(0);

export const HANDSHAKING = 0;
/** The phase in which both ends are authenticated, but the node with the lower id has not yet confirmed the link. */
export const PROVEN = 1;
export const UP = 2;
export const DOWN = 3;

/** An address that the dialer keeps a link with, and the state of its attempts to connect. */
export interface DialTarget {
  readonly address: string;
  readonly host: string;
  readonly port: number;
  reason: Reason;
  /** The id of the node that last answered at this address, or '' if none has. */
  nodeId: string;
  /** True if the address last led to this node itself. */
  isSelf: boolean;
  failures: number;
  isConnecting: boolean;
  /** True if the last attempt has failed with TLS, so that the next one uses plain text while TLS is optional. */
  skipsTls: boolean;
  /** The link that this attempt is to renew (`renewals`). It is absent if the attempt is to make a link. */
  readonly renews?: Wire;
  wire: Wire | null;
  timer: Timer | null;
}

/** The part of the `Bus` that a wire uses. */
export interface WireOwner {
  readonly options: BusOptions;
  readonly listener: BusListener;
  readonly stats: BusStats;
  readonly partBytes: number;
  readonly setup: {
    onHandshakeFrame(wire: Wire, kind: number, buf: Buffer, start: number, end: number): void;
    onCloseFrame(wire: Wire, buf: Buffer, start: number, end: number): void;
    onChallengeAnswered(wire: Wire): void;
  };
  readonly renewals: { renew(link: Wire): void; onSwitchFrame(link: Wire, nonce: Buffer): void };
  scheduleFlush(wire: Wire): void;
  end(wire: Wire, gently?: boolean): void;
  onClosedByPeer(wire: Wire): void;
  onMalformedFrame(wire: Wire, isTls?: boolean): void;
  onHandlerError(wire: Wire, error: unknown): void;
  onOverflow(wire: Wire, kind: number, bytes: number): void;
}

export class Wire implements Link, ConnectionHandler, FrameSink {
  readonly bus: WireOwner;
  /** The connection that is written to. */
  connection: Connection;
  /** The connection that is read from. It differs from `connection` only while the link moves to its successor. */
  source: Connection;
  /** The wire's first handshake, which has the identities of both ends. */
  readonly handshake: Handshake;
  /** The handshake that has authenticated `source`. */
  proof: Handshake;
  successor: Successor | null = null;
  /** The connection from which the link has last moved away, if the other end is to close it. Otherwise null. */
  predecessor: Connection | null = null;
  /** True if this connection is not to become a link, but to carry the link that its two nodes already have. */
  isRenewal: boolean;
  readonly want: DialTarget | null;
  phase = HANDSHAKING;
  /** True if all traffic is dropped on purpose, to simulate a network partition (`Bus.cut`). */
  isMuted = false;
  /** True if a message could not be queued. The link sends no later message, and is about to be closed. */
  private hasOverflowed = false;
  hasCarriedWork = false;
  isResting = false;
  /** The number of the bus's periodic checks (one a second) since any data arrived. */
  silentSweeps = 0;
  upSince = 0;
  /** A newer connection from the same node. It replaces this link unless data arrives on this link in time. */
  challenger: Wire | null = null;
  /** The run id of a second process that has connected with this peer's node id, or 0 if there is none. */
  rivalRun = 0;
  /** When this link was sent a PING because of `rivalRun`, in monotonic ms. */
  askedAt = 0;
  /** True if any data has arrived on this link since `askedAt`. */
  hasAnswered = false;
  /** On a link, the separate connection over which the peer's beacon thread sends busy signals. Otherwise null. */
  beacon: Wire | null = null;
  /** On a connection from a peer's beacon thread, the link that its busy signals apply to. Otherwise null. */
  beaconOf: Wire | null = null;
  /**
   * How long the link may stay silent because the peer has signalled that it is busy, in ms. Any data resets it to 0.
   */
  busyLimitMs = 0;
  private readonly backlog: Backlog;
  private deadline: Timer | null;
  private readonly reader: FrameReader;
  /** The send buffer, whose first `used` bytes are the queued frames. An idle link holds no buffer. */
  private out: Buffer = NO_BUFFER;
  private used = 0;
  private isScheduled = false;
  /** True if a queued frame is prompt or has waited `LINGER_MS`, so that the next flush must write. */
  private isDue = false;
  /** True if a queued frame must leave within `LINGER_MS`. */
  private isLingering = false;
  private lingerTimer: Timer | null = null;
  /** The number of bytes that the connection had not yet sent at the last check. It may have sent more since. */
  private unsentBytes = 0;
  /** Send buffers that the connection is still writing from. They return to the pool once it has sent everything. */
  private buffersInUse: Buffer[] = [];
  /** The messages that wait in their lanes, because they are large or the link is congested. Null if there are none. */
  private outgoing: Fragmenter | null = null;
  private readonly incoming = new Reassembler();

  constructor(bus: WireOwner, connection: Connection, shake: Handshake, want: DialTarget | null, deadline: Timer) {
    this.bus = bus;
    this.connection = this.source = connection;
    this.handshake = this.proof = shake;
    this.isRenewal = want?.renews !== undefined;
    this.want = want;
    this.deadline = deadline;
    this.reader = new FrameReader(this, MAX_UNPROVEN_FRAME_BYTES);
    this.backlog = new Backlog(this, bus.options);
    connection.handler = this;
  }

  get own(): Hello {
    return this.handshake.own;
  }

  get local(): string {
    return this.connection.local;
  }

  get nodeId(): string {
    return this.handshake.peer?.nodeId ?? '';
  }

  get hello(): Hello {
    return this.handshake.peer!;
  }

  get address(): string {
    return this.want?.address ?? (this.handshake.peer?.bus || this.connection.remote);
  }

  get queueBytes(): number {
    return this.bus.options.queueBytes ?? Number.POSITIVE_INFINITY;
  }

  private get maxQueuedBytes(): number {
    return Math.min(MAX_LINK_QUEUE_BYTES.value, this.queueBytes);
  }

  get isCongested(): boolean {
    const { outgoing } = this;
    return outgoing !== null && outgoing.bytes - outgoing.largestBytes + this.unsentBytes > this.maxQueuedBytes;
  }

  get version(): number {
    return this.handshake.version;
  }

  // ---------------------------------------------------------------- phase changes, which the bus decides

  setUp(now: number): void {
    this.phase = UP;
    this.upSince = now;
    this.silentSweeps = 0;
    this.endDeadline();
    this.reader.maxFrameBytes = MAX_FRAME_BYTES;
  }

  restartDeadline(timer: Timer): void {
    this.endDeadline();
    this.deadline = timer;
  }

  endDeadline(): void {
    this.deadline?.cancel();
    this.deadline = null;
  }

  /** Discards the queued frames, and drops all traffic in both directions from now on. */
  mute(): void {
    this.isMuted = true;
    this.used = 0;
    this.outgoing = null;
  }

  /** Closes the connection. If `gently` is true, the frames in the send buffer are written first. */
  shut(gently: boolean): void {
    const { predecessor, source, successor } = this;
    this.release(gently);
    this.successor = null;
    for (const connection of new Set([predecessor, source, successor?.connection])) {
      if (gently) connection?.end();
      else connection?.destroy();
    }
  }

  /** Stops using the connection, and leaves it open. If `gently` is true, the send buffer is written first. */
  release(gently: boolean): void {
    if (gently && !this.isMuted) this.write();
    this.phase = DOWN;
    this.endDeadline();
    this.endLingering();
    this.reader.stop();
    this.backlog.take();
    this.used = 0;
    this.out = NO_BUFFER;
    this.buffersInUse = [];
    this.outgoing = null;
  }

  /** Writes the send buffer and a SWITCH frame to the present connection, and all later frames to `next`. */
  switchOutput(next: Connection, nonce: Buffer): void {
    this.queueControlFrame(KIND_SWITCH, nonce);
    this.write();
    this.connection = next;
    // The old connection may still be writing from these buffers, so they never return to the pool.
    this.buffersInUse = [];
    this.updateUnsent();
    if (!this.isScheduled) this.schedule();
  }

  switchInput(next: Connection, handshake: Handshake): void {
    this.source = next;
    this.proof = handshake;
    next.handler = this;
  }

  // ---------------------------------------------------------------- sending

  send(kind: number, buf: Buffer, start: number, end: number, haste: Haste = 'prompt', later?: number): boolean {
    if (this.phase !== UP || this.hasOverflowed) return false;
    assert(kind >= FIRST_MESSAGE_KIND && kind < 256, 'a message kind is a byte that no control frame uses');
    if (wakes(kind)) this.bus.options.timers.stir?.();
    if (isWork(kind)) {
      const endsRest = this.isResting && !this.hasCarriedWork;
      this.hasCarriedWork = true;
      if (endsRest) this.bus.listener.onWork(this);
    }
    const { stats } = this.bus;
    if (this.isMuted) {
      stats.dropped++;
      return true;
    }
    const n = end - start + FRAME_HEADER_BYTES;
    if (n <= this.bus.partBytes && !later && this.outgoing?.isBusy(kind) !== true && this.hasRoom(n))
      this.appendFrame(kind, buf, start, end);
    else if (!this.queueInLane(kind, buf, start, end, later)) {
      this.hasOverflowed = true;
      this.bus.onOverflow(this, kind, end - start);
      return false;
    }
    if (!later) stats.framesOut++;
    if (haste === 'prompt') this.isDue = true;
    else if (haste === 'lingering') this.isLingering = true;
    if (!this.isScheduled) this.schedule();
    return true;
  }

  isReceiving(kind: number): boolean {
    return this.incoming.has(kind);
  }

  /** Queues a control frame of the bus itself, such as HELLO or PING. The next flush sends it. */
  queueControlFrame(kind: number, payload: Buffer = NO_PAYLOAD): void {
    if (!this.isMuted) this.appendFrame(kind, payload, 0, payload.length);
    this.isDue = true;
  }

  flush(): void {
    if (this.used === 0 && this.outgoing === null) return;
    if (!this.isDue && this.outgoing === null) {
      if (this.isLingering) this.lingerTimer ??= this.bus.options.timers.after(LINGER_MS, () => this.hurry());
      return;
    }
    if (this.unsentBytes > 0) this.updateUnsent();
    // Small writes are expensive, so the frames stay queued until `onDrain` sends them together.
    if (LINK_HOLD_BYTES.isReachedBy(this.unsentBytes)) return;
    this.write();
    if (this.outgoing !== null) this.writeFragments();
  }

  hurry(): void {
    if (this.used === 0) return;
    this.isDue = true;
    this.flush();
  }

  pending(): number {
    return this.used + (this.outgoing?.bytes ?? 0) + this.connection.pending();
  }

  bytesInLane(kind: number): number {
    return this.outgoing?.bytesInLane(kind) ?? 0;
  }

  destroy(): void {
    this.bus.end(this);
  }

  /** Flushes the queued frames. The bus calls this at the end of a tick in which the wire scheduled a flush. */
  onTickEnd(): void {
    this.isScheduled = false;
    this.flush();
  }

  private endLingering(): void {
    this.isLingering = false;
    this.lingerTimer?.cancel();
    this.lingerTimer = null;
  }

  private schedule(): void {
    this.isScheduled = true;
    this.bus.scheduleFlush(this);
  }

  private appendFrame(kind: number, buf: Buffer, start: number, end: number): void {
    const n = end - start + FRAME_HEADER_BYTES;
    if (this.used + n > this.out.length) this.makeRoom(n);
    this.used = writeFrame(this.out, this.used, kind, buf, start, end);
    if (LINK_BUFFER_BYTES.isExceededBy(this.used)) this.write();
  }

  /**
   * Queues a message that is too large for one frame, that does not fit into the send queue, or that must wait behind
   * such a message. Returns false if the lanes are full too, or memory has run out.
   */
  private queueInLane(kind: number, buf: Buffer, start: number, end: number, later?: number): boolean {
    const queued = this.outgoing?.bytes ?? 0;
    if (queued + end - start + (later ?? 0) > MAX_MESSAGE_BYTES) return false;
    try {
      const outgoing = this.outgoing ?? new Fragmenter(this.bus.partBytes);
      outgoing.add(kind, buf, start, end, later);
      this.outgoing = outgoing;
      return true;
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      return false;
    }
  }

  /** Writes parts of large messages until the connection is congested or `PARTS_TURN_BYTES` have been written. */
  private writeFragments(): void {
    let written = 0;
    while (this.outgoing !== null && !LINK_HOLD_BYTES.isReachedBy(this.unsentBytes)) {
      if (PARTS_TURN_BYTES.isReachedBy(written)) {
        if (!this.isScheduled) this.schedule();
        return;
      }
      const { buf, end } = this.outgoing.takeNext();
      if (this.outgoing.isEmpty) this.outgoing = null;
      written += end;
      this.writeAndRecycle(buf, end);
    }
  }

  private makeRoom(n: number): void {
    if (this.used > 0) this.write();
    if (this.out.length >= n) return;
    recycleBuffer(this.out);
    this.out = takeBuffer(LINK_BUFFER_BYTES.isExceededBy(n) ? n : LINK_BUFFER_BYTES.value);
  }

  /** Returns true if `n` more bytes fit into the send queue. An empty queue accepts a frame of any size. */
  private hasRoom(n: number): boolean {
    if (this.unsentBytes + this.used + n <= this.maxQueuedBytes) return true;
    this.updateUnsent();
    const queued = this.unsentBytes + this.used;
    if (queued === 0 || !MAX_LINK_QUEUE_BYTES.countIf(queued + n > this.maxQueuedBytes)) return true;
    this.bus.stats.full++;
    return false;
  }

  /** Refreshes `unsentBytes`. If the connection has sent everything, its buffers are returned to the pool. */
  private updateUnsent(): void {
    this.unsentBytes = this.connection.pending();
    if (this.unsentBytes > 0) return;
    for (const buf of this.buffersInUse) recycleBuffer(buf);
    this.buffersInUse = [];
  }

  private write(): void {
    const n = this.used;
    if (n === 0) return;
    this.used = 0;
    this.isDue = false;
    this.endLingering();
    const { out } = this;
    const isCopied = this.unsentBytes > 0 && !LINK_COPY_BYTES.isReachedBy(n);
    if (!isCopied) this.out = NO_BUFFER;
    this.writeAndRecycle(isCopied ? Buffer.from(out.subarray(0, n)) : out, n);
  }

  private writeAndRecycle(buf: Buffer, n: number): void {
    this.bus.stats.writes++;
    this.bus.stats.bytesOut += n;
    if (this.connection.write(buf, 0, n)) {
      recycleBuffer(buf);
      if (this.unsentBytes === 0) return;
    } else if (this.buffersInUse.length < MAX_TRACKED_BUFFERS) this.buffersInUse.push(buf);
    this.updateUnsent();
  }

  // ---------------------------------------------------------------- receiving

  onData(buf: Buffer, start: number, end: number): void {
    if (this.isMuted || this.phase === DOWN) return;
    this.bus.stats.bytesIn += end - start;
    if (!this.backlog.append(buf, start, end)) this.read(buf, start, end);
  }

  /** Handles input from the connection or from the backlog. */
  read(buf: Buffer, start: number, end: number): void {
    if (this.isMuted || this.phase === DOWN) return;
    this.silentSweeps = this.busyLimitMs = 0;
    this.hasAnswered = true;
    if (this.challenger !== null) this.bus.setup.onChallengeAnswered(this);
    let good: boolean;
    try {
      good = this.reader.read(buf, start, end);
    } catch (error) {
      // After a message that cannot be decoded or handled, the rest of the stream cannot be trusted.
      if (!(error instanceof TruncatedError)) this.bus.onHandlerError(this, error);
      good = false;
    }
    if (!good) this.bus.onMalformedFrame(this, beginsWithTls(buf, start, end));
    else if (this.phase !== UP) this.flush();
  }

  onFrame(kind: number, buf: Buffer, start: number, end: number): void {
    if (this.isMuted) return;
    if (this.phase === UP) {
      if (kind === KIND_PART || (kind >= FIRST_MESSAGE_KIND && wakes(kind))) this.bus.options.timers.stir?.();
      if (kind >= FIRST_MESSAGE_KIND) {
        this.bus.stats.framesIn++;
        this.bus.listener.onFrame(this, kind, buf, start, end);
        if (end - start >= LARGE_MESSAGE_BYTES) this.bus.options.turns?.checkNext();
      } else if (kind === KIND_BUSY) this.bus.listener.onBusy(this);
      else if (kind === KIND_PING) {
        this.queueControlFrame(KIND_PONG);
        if (!this.isScheduled) this.schedule();
      } else if (kind === KIND_PART) {
        const done = this.incoming.onFragment(buf, start, end);
        if (done === null) return;
        this.bus.stats.framesIn++;
        this.bus.listener.onFrame(this, done.kind, done.buf, 0, done.used);
      } else if (kind === KIND_CLOSE) this.bus.setup.onCloseFrame(this, buf, start, end);
      else if (kind === KIND_RENEW) this.bus.renewals.renew(this);
      else if (kind === KIND_SWITCH) this.bus.renewals.onSwitchFrame(this, buf.subarray(start, end));
      else if (kind <= KIND_CONFIRM) this.bus.onMalformedFrame(this);
    } else this.bus.setup.onHandshakeFrame(this, kind, buf, start, end);
  }

  postpone(buf: Buffer, start: number, end: number): boolean {
    return this.phase === UP && this.backlog.postpone(buf, start, end);
  }

  onEnd(): void {
    this.onClose();
  }

  onDrain(): void {
    if (this.phase === DOWN) return;
    this.updateUnsent();
    this.flush();
  }

  onClose(): void {
    // A peer that shuts down relies on its last messages being handled.
    for (let rest = this.backlog.take(); rest !== null; rest = this.backlog.take()) this.read(rest, 0, rest.length);
    // Those messages may end with SWITCH, after which the link no longer needs this connection.
    if (this.successor?.isOldInputOver !== true) this.bus.onClosedByPeer(this);
  }
}
