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
import { tunable } from '../../base/tunable.ts';
import { FIRST_MESSAGE_KIND, FRAME_HEADER_BYTES, writeFrame } from './frames.ts';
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
const ALL = Number.POSITIVE_INFINITY;

/** A buffer whose first `end` bytes hold consecutive frames to send. The bytes before `at` are already written. */
interface Frames {
  readonly buf: Buffer;
  end: number;
  /** The number of bytes to write at a time: the size of one part's frame, or `ALL` for a buffer of small frames. */
  readonly stride: number;
  at: number;
}

/** A link's queue of large outgoing messages, and of the small ones that wait behind them or for a congested link. */
export class Fragmenter {
  /** The total size of the queued messages. A large message counts in full until its last part is written. */
  bytes = 0;
  /** The size of the largest message in parts that has been queued, in bytes. */
  largestBytes = 0;
  /** The queued frames by lane. Lanes are served round-robin, and the first lane in the map is next. */
  private readonly lanes = new Map<number, Frames[]>();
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
    return this.lanes.get(laneOf(kind))?.reduce((sum, { at, end }) => sum + end - at, 0) ?? 0;
  }

  /** Queues a copy of a message, split into parts if it is large. Throws `RangeError` if there is no memory for it. */
  add(kind: number, payload: Buffer, start: number, end: number): void {
    const lane = laneOf(kind);
    const list = this.lanes.get(lane) ?? [];
    if (end - start > this.partBytes) {
      const frames = this.splitIntoFrames(kind, payload, start, end);
      this.bytes += frames.end;
      this.largestBytes = Math.max(this.largestBytes, frames.end);
      list.push(frames);
    } else {
      const n = FRAME_HEADER_BYTES + end - start;
      let frames = list.at(-1);
      if (frames === undefined || frames.stride !== ALL || frames.end + n > frames.buf.length) {
        frames = {
          buf: Buffer.allocUnsafeSlow(GATHER_BYTES.isExceededBy(n) ? n : GATHER_BYTES.value),
          end: 0,
          stride: ALL,
          at: 0,
        };
        list.push(frames);
      }
      frames.end = writeFrame(frames.buf, frames.end, kind, payload, start, end);
      this.bytes += n;
    }
    this.lanes.set(lane, list);
  }

  private splitIntoFrames(kind: number, payload: Buffer, start: number, end: number): Frames {
    const { partBytes, head } = this;
    const count = Math.ceil((end - start) / partBytes);
    const buf = Buffer.allocUnsafeSlow(end - start + count * (FRAME_HEADER_BYTES + HEAD_BYTES));
    let to = 0;
    for (let from = start; from < end; from += partBytes) {
      const stop = Math.min(end, from + partBytes);
      head.reset();
      head.u8(kind);
      head.u32(end - stop);
      // `writeFrame` has counted only the part's header, so the length is corrected to include the part's data.
      writeFrame(buf, to, KIND_PART, head.buf, 0, HEAD_BYTES);
      buf.writeUInt32LE(1 + HEAD_BYTES + stop - from, to);
      to = copyBytes(buf, to + FRAME_HEADER_BYTES + HEAD_BYTES, payload, from, stop);
    }
    return { buf, end: buf.length, stride: FRAME_HEADER_BYTES + HEAD_BYTES + partBytes, at: 0 };
  }

  /**
   * Passes the next part, or the next batch of small frames, to `write`, serving the lanes round-robin. The bytes are
   * never overwritten, so `write` need not copy them.
   */
  writeNext(write: (buf: Buffer, start: number, end: number) => void): void {
    for (const [lane, list] of this.lanes) {
      const frames = list[0];
      const start = frames.at;
      frames.at = Math.min(start + frames.stride, frames.end);
      this.lanes.delete(lane);
      if (frames.at === frames.end) {
        list.shift();
        this.bytes -= frames.end;
      }
      if (list.length > 0) this.lanes.set(lane, list);
      write(frames.buf, start, frames.at);
      return;
    }
  }
}

/** A large message that is being reassembled. The first `used` bytes of `buf` have arrived. */
interface Message {
  readonly kind: number;
  readonly buf: Buffer;
  used: number;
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
      message = { kind, buf: Buffer.allocUnsafeSlow(n + rest), used: 0 };
      this.incomplete.set(kind, message);
    }
    if (message.used + n + rest !== message.buf.length) throw new TruncatedError();
    message.used = copyBytes(message.buf, message.used, buf, r.pos, end);
    if (rest > 0) return null;
    this.incomplete.delete(kind);
    this.bytes -= message.used;
    return message;
  }
}
