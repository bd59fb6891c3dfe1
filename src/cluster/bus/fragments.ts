/**
 * Messages that are too large for one frame: cut into parts at one end of a link, and put together at the other.
 *
 * The link carries everything else meanwhile. Parts are written one at a time, when the connection has taken the
 * earlier ones, and small frames overtake them. A message that must not overtake another is in the same *lane*
 * (`laneOf`): it waits until all parts of that one are on their way.
 */
import { ByteReader, ByteWriter, copyBytes, TruncatedError } from '../../base/bytes.ts';
import { MAX_MESSAGE_BYTES } from '../../base/limits.ts';
import { FIRST_MESSAGE_KIND, FRAME_HEADER_BYTES, writeFrame } from './frames.ts';
import { laneOf } from './messages.ts';

/** The bus's frame for a part of a message. */
export const KIND_PART = 7;
/** Bytes of a message in one part: nobody waits for longer than it takes to send that many. */
export const PART_BYTES = 256 * 1024;

/**
 * Large messages are expected to travel at least this fast, in bytes a ms, and are waited for no longer than this, in
 * ms.
 */
const SLOWEST_BYTES_PER_MS = 8 * 1024;
const MAX_TRANSFER_MS = 10_000;

/** How much longer a message of this size may take than a small one, in ms. */
export function transferMs(bytes: number): number {
  return bytes <= PART_BYTES ? 0 : Math.min(MAX_TRANSFER_MS, bytes / SLOWEST_BYTES_PER_MS);
}

/** A part begins with the message's kind and the number of bytes that follow after it. */
const HEAD_BYTES = 5;

/** Small frames that have to wait are collected in buffers of this size. */
const GATHER_BYTES = 64 * 1024;
const ALL = Number.POSITIVE_INFINITY;

/** Frames one after the other, in the first `end` bytes of a buffer. The next write begins at `at`. */
interface Frames {
  readonly buf: Buffer;
  end: number;
  /** Bytes that are written at a time: one part, or all small frames that were collected. */
  readonly stride: number;
  at: number;
}

/** Messages to be sent in parts, and what waits behind them. */
export class Fragmenter {
  /** Bytes of everything that is not completely written. */
  bytes = 0;
  /** The first lane has the next turn. */
  private readonly lanes = new Map<number, Frames[]>();
  private readonly partBytes: number;
  private readonly head = new ByteWriter(HEAD_BYTES);

  constructor(partBytes: number) {
    this.partBytes = partBytes;
  }

  get isEmpty(): boolean {
    return this.lanes.size === 0;
  }

  /** Must a frame of this kind wait because it would overtake another? */
  isBusy(kind: number): boolean {
    return this.lanes.has(laneOf(kind));
  }

  /** Copies a message. Throws `RangeError` if there is no memory for it. */
  add(kind: number, payload: Buffer, start: number, end: number): void {
    const lane = laneOf(kind);
    const list = this.lanes.get(lane) ?? [];
    if (end - start > this.partBytes) {
      const frames = this.splitIntoFrames(kind, payload, start, end);
      this.bytes += frames.end;
      list.push(frames);
    } else {
      const n = FRAME_HEADER_BYTES + end - start;
      let frames = list.at(-1);
      if (frames === undefined || frames.stride !== ALL || frames.end + n > frames.buf.length) {
        frames = { buf: Buffer.allocUnsafeSlow(Math.max(GATHER_BYTES, n)), end: 0, stride: ALL, at: 0 };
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
      // the frame's length also covers the bytes after its head
      writeFrame(buf, to, KIND_PART, head.buf, 0, HEAD_BYTES);
      buf.writeUInt32LE(1 + HEAD_BYTES + stop - from, to);
      to = copyBytes(buf, to + FRAME_HEADER_BYTES + HEAD_BYTES, payload, from, stop);
    }
    return { buf, end: buf.length, stride: FRAME_HEADER_BYTES + HEAD_BYTES + partBytes, at: 0 };
  }

  /** Gives the next frame to `write`; the bytes stay valid. Lanes take turns. */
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

/** A message that is being put together. */
interface Message {
  readonly kind: number;
  readonly buf: Buffer;
  used: number;
}

/** Messages that have partly arrived. */
export class Reassembler {
  private readonly incomplete = new Map<number, Message>();
  /** Their size when they are complete. */
  private bytes = 0;

  /** Is a message of this kind arriving? */
  has(kind: number): boolean {
    return this.incomplete.has(kind);
  }

  /**
   * Takes a PART frame; returns its message when that is complete. Throws `TruncatedError` if it is not a part, or has
   * more bytes than allowed. Room for everything that follows is reserved at once: only a proven peer gets here, and
   * the system provides memory when it is used.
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
