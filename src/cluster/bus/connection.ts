/**
 * One connection of the bus: it shakes hands, and may then become the link to a node. `bus` decides that; here bytes
 * become frames and frames become bytes.
 *
 * The frame path allocates nothing per frame: the frames of a tick are collected in one buffer and written at its end,
 * and incoming ones are read in place. Large messages travel in parts (`fragments`), which small frames overtake.
 */
import { assert } from '../../base/assert.ts';
import { TruncatedError } from '../../base/bytes.ts';
import { MAX_MESSAGE_BYTES } from '../../base/limits.ts';
import type { Timer } from '../../ports/clock.ts';
import type { Connection, ConnectionHandler } from '../../ports/transport.ts';
import type { Bus, Link } from './bus.ts';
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
import { type Handshake, type Hello, KIND_CLOSE, KIND_CONFIRM, KIND_PING, KIND_PONG } from './handshake.ts';
import type { Reason } from './link-policy.ts';

/** With more bytes than this waiting for a peer `send` refuses. */
export const MAX_LINK_QUEUE_BYTES = 64 * 1024 * 1024;
/** Frames collected in a tick are written early above this many bytes. */
export const LINK_BUFFER_BYTES = 64 * 1024;
/** While a peer still has to take this much, small writes wait and then go out together. */
const LINK_HOLD_BYTES = 64 * 1024;
/** A smaller write than this that has to wait is copied, so that its buffer can be used again. */
const LINK_COPY_BYTES = 16 * 1024;
/** Bytes of parts that are written in one go, however fast they are taken, so that others have their turn. */
const PARTS_TURN_BYTES = 1024 * 1024;

const NO_BUFFER = Buffer.alloc(0);
const NO_PAYLOAD = Buffer.alloc(0);

export const SHAKING = 0;
/** Both ends have proven themselves; the one with the lower id has not confirmed yet. */
export const PROVEN = 1;
export const UP = 2;
export const DOWN = 3;

/** An address to stay connected to. */
export interface Want {
  readonly address: string;
  readonly host: string;
  readonly port: number;
  reason: Reason;
  /** The node that was last found there; '' for none. */
  nodeId: string;
  /** This node itself was last found there. */
  self: boolean;
  failures: number;
  connecting: boolean;
  wire: Wire | null;
  timer: Timer | null;
}

export class Wire implements Link, ConnectionHandler, FrameSink {
  readonly bus: Bus;
  readonly connection: Connection;
  readonly shake: Handshake;
  readonly want: Want | null;
  phase = SHAKING;
  /** Cut off on purpose: nothing passes. */
  muted = false;
  /** Sweeps since anything arrived. */
  quiet = 0;
  upSince = 0;
  /** A newer connection of the same node, which replaces this link unless that gives a sign of life. */
  challenger: Wire | null = null;
  /** Another run of the node that wants a link too, 0 for none; and when this link was asked for a sign of life. */
  rival = 0;
  askedAt = 0;
  hasAnswered = false;
  private deadline: Timer | null;
  private readonly reader: FrameReader;
  /** What is queued: the first `used` bytes of `out`. An idle link has no buffer. */
  private out: Buffer = NO_BUFFER;
  private used = 0;
  private scheduled = false;
  /** At least what the connection had not taken at the last look. */
  private waiting = 0;
  /** Buffers that the connection still needs. */
  private lent: Buffer[] = [];
  /** Large messages on their way out; null if there are none. */
  private outgoing: Fragmenter | null = null;
  private readonly incoming = new Reassembler();

  constructor(bus: Bus, connection: Connection, shake: Handshake, want: Want | null, deadline: Timer) {
    this.bus = bus;
    this.connection = connection;
    this.shake = shake;
    this.want = want;
    this.deadline = deadline;
    this.reader = new FrameReader(this, MAX_UNPROVEN_FRAME_BYTES);
    connection.handler = this;
  }

  get own(): Hello {
    return this.shake.own;
  }

  get local(): string {
    return this.connection.local;
  }

  get nodeId(): string {
    return this.shake.peer?.nodeId ?? '';
  }

  get hello(): Hello {
    return this.shake.peer!;
  }

  get address(): string {
    return this.want?.address ?? (this.shake.peer?.bus || this.connection.remote);
  }

  get version(): number {
    return this.shake.version;
  }

  // ---------------------------------------------------------------- phases, as the bus rules them

  setUp(now: number): void {
    this.phase = UP;
    this.upSince = now;
    this.quiet = 0;
    this.endDeadline();
    this.reader.max = MAX_FRAME_BYTES;
  }

  restartDeadline(timer: Timer): void {
    this.endDeadline();
    this.deadline = timer;
  }

  endDeadline(): void {
    this.deadline?.cancel();
    this.deadline = null;
  }

  /** Loses what is queued, and drops everything from now on. */
  mute(): void {
    this.muted = true;
    this.used = 0;
    this.outgoing = null;
  }

  /** Ends it; `gently` sends first what is queued. */
  shut(gently: boolean): void {
    if (gently && !this.muted) this.write();
    this.phase = DOWN;
    this.endDeadline();
    this.reader.stop();
    this.used = 0;
    this.out = NO_BUFFER;
    this.lent = [];
    this.outgoing = null;
    if (gently) this.connection.end();
    else this.connection.destroy();
  }

  // ---------------------------------------------------------------- out

  send(kind: number, buf: Buffer, start: number, end: number): boolean {
    if (this.phase !== UP) return false;
    assert(kind >= FIRST_MESSAGE_KIND && kind < 256, 'a message has a kind of its own');
    const { stats } = this.bus;
    if (this.muted) {
      stats.dropped++;
      return true;
    }
    const n = end - start + FRAME_HEADER_BYTES;
    if (n > this.bus.partBytes || this.outgoing?.isBusy(kind) === true) {
      if (!this.addParts(kind, buf, start, end)) {
        stats.full++;
        return false;
      }
    } else {
      if (this.waiting + this.used + n > MAX_LINK_QUEUE_BYTES && !this.hasRoom(n)) {
        stats.full++;
        return false;
      }
      this.put(kind, buf, start, end);
    }
    stats.framesOut++;
    if (!this.scheduled) this.schedule();
    return true;
  }

  /** Is a large message of this kind arriving? */
  isReceiving(kind: number): boolean {
    return this.incoming.has(kind);
  }

  /** A frame of the bus's own, at the next flush. */
  say(kind: number, payload: Buffer = NO_PAYLOAD): void {
    if (!this.muted) this.put(kind, payload, 0, payload.length);
  }

  flush(): void {
    if (this.used === 0 && this.outgoing === null) return;
    if (this.waiting > 0) this.look();
    // many small writes would each cost the system more than their bytes: `onDrain` sends them together
    if (this.waiting >= LINK_HOLD_BYTES) return;
    this.write();
    if (this.outgoing !== null) this.writeParts();
  }

  pending(): number {
    return this.used + (this.outgoing?.bytes ?? 0) + this.connection.pending();
  }

  destroy(): void {
    this.bus.end(this);
  }

  /** The end of the tick. */
  tickEnd(): void {
    this.scheduled = false;
    this.flush();
  }

  private schedule(): void {
    this.scheduled = true;
    this.bus.schedule(this);
  }

  private put(kind: number, buf: Buffer, start: number, end: number): void {
    const n = end - start + FRAME_HEADER_BYTES;
    if (this.used + n > this.out.length) this.makeRoom(n);
    this.used = writeFrame(this.out, this.used, kind, buf, start, end);
    if (this.used > LINK_BUFFER_BYTES) this.write();
  }

  /** Queues a message that is too large for a frame, or that must not overtake one. */
  private addParts(kind: number, buf: Buffer, start: number, end: number): boolean {
    const queued = this.outgoing?.bytes ?? 0;
    if (queued + end - start > MAX_MESSAGE_BYTES) return false;
    const outgoing = this.outgoing ?? new Fragmenter(this.bus.partBytes);
    try {
      outgoing.add(kind, buf, start, end);
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      this.bus.lacksMemory(this, kind, end - start);
      return false;
    }
    this.outgoing = outgoing;
    return true;
  }

  /** Writes parts as long as the connection takes them, but not all in one go. */
  private writeParts(): void {
    const { stats } = this.bus;
    let left = PARTS_TURN_BYTES;
    while (this.outgoing !== null && this.waiting < LINK_HOLD_BYTES) {
      if (left <= 0) {
        if (!this.scheduled) this.schedule();
        return;
      }
      this.outgoing.next((buf, start, end) => {
        left -= end - start;
        stats.writes++;
        stats.bytesOut += end - start;
        this.connection.write(buf, start, end);
      });
      // the connection may have ended because of that
      if (this.outgoing?.isEmpty) this.outgoing = null;
      this.look();
    }
  }

  private makeRoom(n: number): void {
    if (this.used > 0) this.write();
    if (this.out.length >= n) return;
    this.bus.giveBuffer(this.out);
    this.out = this.bus.takeBuffer(n);
  }

  /** An empty queue takes any frame. */
  private hasRoom(n: number): boolean {
    this.look();
    const queued = this.waiting + this.used;
    return queued === 0 || queued + n <= MAX_LINK_QUEUE_BYTES;
  }

  /** Checks how much the connection still has to take. If that is nothing, lent buffers are free again. */
  private look(): void {
    this.waiting = this.connection.pending();
    if (this.waiting > 0) return;
    for (const buf of this.lent) this.bus.giveBuffer(buf);
    this.lent = [];
  }

  private write(): void {
    const n = this.used;
    if (n === 0) return;
    this.used = 0;
    this.bus.stats.writes++;
    this.bus.stats.bytesOut += n;
    const buf = this.out;
    if (this.waiting > 0 && n < LINK_COPY_BYTES) this.connection.write(Buffer.from(buf.subarray(0, n)), 0, n);
    else {
      this.out = NO_BUFFER;
      if (this.connection.write(buf, 0, n)) {
        this.bus.giveBuffer(buf);
        if (this.waiting === 0) return;
      } else if (buf.length === LINK_BUFFER_BYTES) this.lent.push(buf);
    }
    this.look();
  }

  // ---------------------------------------------------------------- in

  onData(buf: Buffer, start: number, end: number): void {
    if (this.muted || this.phase === DOWN) return;
    this.quiet = 0;
    this.hasAnswered = true;
    this.bus.stats.bytesIn += end - start;
    if (this.challenger !== null) this.bus.answered(this);
    let good: boolean;
    try {
      good = this.reader.read(buf, start, end);
    } catch (error) {
      // a message that can't be decoded: nothing after it can be trusted
      if (!(error instanceof TruncatedError)) this.bus.failed(this, error);
      good = false;
    }
    if (!good) this.bus.broken(this);
    else if (this.phase !== UP) this.flush();
  }

  frame(kind: number, buf: Buffer, start: number, end: number): void {
    if (this.muted) return;
    if (this.phase === UP) {
      if (kind >= FIRST_MESSAGE_KIND) {
        this.bus.stats.framesIn++;
        this.bus.onFrame(this, kind, buf, start, end);
      } else if (kind === KIND_PING) {
        this.say(KIND_PONG);
        if (!this.scheduled) this.schedule();
      } else if (kind === KIND_PART) {
        const done = this.incoming.onFragment(buf, start, end);
        if (done === null) return;
        this.bus.stats.framesIn++;
        this.bus.onFrame(this, done.kind, done.buf, 0, done.used);
      } else if (kind === KIND_CLOSE) this.bus.dismissed(this, buf, start, end);
      else if (kind <= KIND_CONFIRM) this.bus.broken(this);
    } else this.bus.shaking(this, kind, buf, start, end);
  }

  onEnd(): void {
    this.bus.lost(this);
  }

  onDrain(): void {
    if (this.phase === DOWN) return;
    this.look();
    this.flush();
  }

  onClose(): void {
    this.bus.lost(this);
  }
}
