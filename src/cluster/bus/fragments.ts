/**
 * Splits large messages into parts at the sending end of a link, and reassembles them at the receiving end. This avoids
 * head-of-line blocking: a large value does not hold up heartbeats and other small messages.
 *
 * Parts are written one at a time as the connection drains, and small frames overtake them. Kinds of messages that must
 * stay in order share a *lane* (`laneOf`). A message waits until all parts of the earlier messages in its lane are
 * written.
 */
import { ByteReader, ByteWriter, copyBytes, TruncatedError } from '../../base/bytes.ts';
import { MAX_MESSAGE_BYTES } from '../../base/limits.ts';
import { takeBuffer } from '../../base/spare-buffers.ts';
import { tunable } from '../../base/tunable.ts';
import { FIRST_MESSAGE_KIND, FRAME_HEADER_BYTES, writeFrame } from './frames.ts';
import type { Haste, Link } from './link.ts';
import { laneOf } from './messages.ts';

/** The kind of the control frame that carries one part of a large message. */
export const KIND_PART = 7;
/** The number of message bytes in one part. It bounds how long a large message can hold up a small frame. */
export const PART_BYTES = 256 * 1024;

/** The lowest transfer rate that timeouts assume for a large message, in bytes per ms. */
const SLOWEST_BYTES_PER_MS = 8 * 1024;
/** The most time that is added to a timeout for the transfer of a large message, in ms. */
const MAX_TRANSFER_MS = 10_000;

/** Returns the time to add to a timeout for transferring a message of this size, in ms. */
export function transferMs(bytes: number): number {
  return bytes <= PART_BYTES ? 0 : Math.min(MAX_TRANSFER_MS, bytes / SLOWEST_BYTES_PER_MS);
}

/** The size of a part's header: the message's kind (u8), and how many of its bytes follow in later parts (u32). */
const HEAD_BYTES = 5;

/** Small frames that must wait behind a large message are collected in buffers of this size. */
const GATHER_BYTES = tunable('link-gather-bytes', 64 * 1024, 32);

/** A buffer from the pool whose first `end` bytes hold consecutive frames to send. */
interface Frames {
  readonly buf: Buffer;
  end: number;
}

/** A piece of a large message, payload[at, end), from which parts are yet to be cut. `later` bytes follow it. */
interface Uncut {
  readonly kind: number;
  readonly payload: Buffer;
  at: number;
  readonly end: number;
  readonly later: number;
}

const bytesOf = (queued: Frames | Uncut) => ('buf' in queued ? queued.end : queued.end - queued.at);

/** Builds a message that refers to its large contents instead of copying them, for a gathering write to a link. */
export class MessageWriter {
  /** Holds the bytes that are copied. A subclass of `ByteWriter` would make V8 check for two classes at each write. */
  readonly w: ByteWriter;
  /** The contents that are not in `w`, by the offset at which each belongs. */
  readonly references = new Map<number, Buffer>();
  private referredBytes = 0;

  constructor(capacity?: number) {
    this.w = new ByteWriter(capacity);
  }

  get size(): number {
    return this.w.pos + this.referredBytes;
  }

  /** Appends bytes that never change again. They must follow written bytes, and the writer can't be reused. */
  refer(bytes: Buffer): void {
    this.references.set(this.w.pos, bytes);
    this.referredBytes += bytes.length;
  }

  /** Returns the message's bytes in order, without copying them. */
  pieces(): Buffer[] {
    const { buf, pos } = this.w;
    let from = 0;
    const pieces = [...this.references].flatMap(([at, bytes]) => [buf.subarray(from, (from = at)), bytes]);
    if (from < pos) pieces.push(buf.subarray(from, pos));
    return pieces;
  }

  /** Sends the message, which must then stay unchanged until the peer has it. Returns false if the link is down. */
  sendOn(link: Link, kind: number, haste: Haste): boolean {
    if (this.referredBytes === 0) return link.send(kind, this.w.buf, 0, this.w.pos, haste, 0);
    let later = this.size;
    return this.pieces().every((piece) => link.send(kind, piece, 0, piece.length, haste, (later -= piece.length)));
  }
}

/** A link's queue of large outgoing messages, and of the small ones that wait behind them or for a congested link. */
export class Fragmenter {
  /** The total size of what is queued, in bytes. */
  bytes = 0;
  /** The size of the largest message in parts that has been queued, in bytes. */
  largestBytes = 0;
  /** The queued frames by lane. Lanes are served round-robin, and the first lane in the map is next. */
  private readonly lanes = new Map<number, (Frames | Uncut)[]>();
  /** True if the next call of `add` continues a message. */
  private isContinued = false;
  private readonly partBytes: number;
  private readonly head = new ByteWriter(HEAD_BYTES);

  constructor(partBytes: number) {
    this.partBytes = partBytes;
  }

  get isEmpty(): boolean {
    return this.lanes.size === 0;
  }

  /** Returns true if the lane of this kind has queued frames, so that a new message must wait behind them. */
  isBusy(kind: number): boolean {
    return this.lanes.has(laneOf(kind));
  }

  /** Returns the bytes that wait in the lane of this kind. */
  bytesInLane(kind: number): number {
    return this.lanes.get(laneOf(kind))?.reduce((sum, queued) => sum + bytesOf(queued), 0) ?? 0;
  }

  /**
   * Queues a copy of a message, or only of its first part if `later` is given (`Link.send`). Throws `RangeError`
   * if there is no memory for it.
   */
  add(kind: number, payload: Buffer, start: number, end: number, later?: number): void {
    const lane = laneOf(kind);
    const list = this.lanes.get(lane) ?? [];
    if (end - start > this.partBytes || later || this.isContinued) {
      const message = { kind, payload, at: start, end, later: later ?? 0 };
      this.isContinued = message.later > 0;
      const added: (Frames | Uncut)[] = [this.cutPart(message)];
      while (later === undefined && message.at < end) added.push(this.cutPart(message));
      if (message.at < end) added.push(message);
      const before = this.bytes;
      for (const queued of added) {
        list.push(queued);
        this.bytes += bytesOf(queued);
      }
      this.largestBytes = Math.max(this.largestBytes, this.bytes - before + message.later);
    } else {
      const n = FRAME_HEADER_BYTES + end - start;
      let frames = list.at(-1);
      if (frames === undefined || !('buf' in frames) || frames.end + n > frames.buf.length) {
        frames = { buf: takeBuffer(GATHER_BYTES.isExceededBy(n) ? n : GATHER_BYTES.value), end: 0 };
        list.push(frames);
      }
      frames.end = writeFrame(frames.buf, frames.end, kind, payload, start, end);
      this.bytes += n;
    }
    this.lanes.set(lane, list);
  }

  /** Returns the frame with the next part of a message, and advances the message. */
  private cutPart(message: Uncut): Frames {
    const { head } = this;
    const from = message.at;
    const stop = Math.min(message.end, from + this.partBytes);
    const buf = takeBuffer(FRAME_HEADER_BYTES + HEAD_BYTES + stop - from);
    message.at = stop;
    head.reset();
    head.u8(message.kind);
    head.u32(message.end - stop + message.later);
    // `writeFrame` has counted only the part's header, so the length is corrected to include the part's data.
    const at = writeFrame(buf, 0, KIND_PART, head.buf, 0, HEAD_BYTES);
    buf.writeUInt32LE(1 + HEAD_BYTES + stop - from, 0);
    return { buf, end: copyBytes(buf, at, message.payload, from, stop) };
  }

  /** Removes and returns the next part or the next batch of small frames, serving the lanes round-robin. */
  takeNext(): Frames {
    const [[lane, list]] = this.lanes;
    const [next] = list;
    this.bytes -= bytesOf(next);
    const frames = 'buf' in next ? next : this.cutPart(next);
    if (frames === next || bytesOf(next) === 0) list.shift();
    else this.bytes += bytesOf(next);
    this.lanes.delete(lane);
    if (list.length > 0) this.lanes.set(lane, list);
    return frames;
  }
}

/** A large message that is being reassembled. The first `used` of its `length` bytes have arrived. */
interface Message {
  readonly kind: number;
  readonly buf: Buffer;
  used: number;
  readonly length: number;
}

/** Reassembles the large messages of one link from their parts. At most one message of each kind is incomplete. */
export class Reassembler {
  private readonly incomplete = new Map<number, Message>();
  /** The total size that the incomplete messages will have when they are complete, in bytes. */
  private bytes = 0;

  /** Returns true if some, but not all, parts of a message of this kind have arrived. */
  has(kind: number): boolean {
    return this.incomplete.has(kind);
  }

  /**
   * Adds the payload of a PART frame, and returns the message if it is now complete. Throws `TruncatedError` if the
   * part is malformed or the size limit is exceeded. The buffer for the whole message is allocated at its first part.
   * That is safe because the peer is authenticated, and the operating system commits memory only when it is written.
   */
  onFragment(buf: Buffer, start: number, end: number): Message | null {
    const r = new ByteReader(buf, start, end);
    const kind = r.u8();
    const rest = r.u32();
    const n = end - r.pos;
    let message = this.incomplete.get(kind);
    if (message === undefined) {
      this.bytes += n + rest;
      if (kind < FIRST_MESSAGE_KIND || this.bytes > MAX_MESSAGE_BYTES) throw new TruncatedError();
      message = { kind, buf: takeBuffer(n + rest), used: 0, length: n + rest };
      this.incomplete.set(kind, message);
    }
    if (message.used + n + rest !== message.length) throw new TruncatedError();
    message.used = copyBytes(message.buf, message.used, buf, r.pos, end);
    if (rest > 0) return null;
    this.incomplete.delete(kind);
    this.bytes -= message.used;
    return message;
  }
}
