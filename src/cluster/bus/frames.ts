/**
 * The framing of the cluster bus. A frame consists of a little-endian u32 length of what follows, a u8 kind and the
 * payload.
 *
 * Frames are parsed in place, in the buffer in which their bytes arrived. Only an incomplete frame is copied, into a
 * *tail* buffer that grows as its bytes arrive. Memory is never allocated on the basis of the length field alone, so
 * the other end cannot exhaust it by announcing a huge frame.
 */

import { copyBytes, putU32, u32At } from '../../base/bytes.ts';

/** The maximum length of a frame on an established link, in bytes, including its kind byte. */
export const MAX_FRAME_BYTES = 64 * 1024 * 1024;
/** The maximum length of a frame on a connection that has not yet completed its handshake, in bytes. */
export const MAX_UNPROVEN_FRAME_BYTES = 16 * 1024;
/** The size of a frame's header: four bytes of length and one byte of kind. */
export const FRAME_HEADER_BYTES = 5;
/** The lowest kind that a message may have. Lower kinds are the control frames of the bus itself. */
export const FIRST_MESSAGE_KIND = 16;

/** The initial size of the buffer in which a reader collects an incomplete frame. */
const TAIL_FIRST_BYTES = 256;
/** The largest buffer for incomplete frames that a reader keeps for reuse. One part of a large message fits into it. */
export const TAIL_KEPT_BYTES = 264 * 1024;

const LENGTH_BYTES = 4;
const NONE = Buffer.alloc(0);

export interface FrameSink {
  /** Handles one complete frame. The bytes are valid only until the call returns. */
  onFrame(kind: number, buf: Buffer, start: number, end: number): void;
  /**
   * Lets the sink defer the input that remains after a frame. If the sink returns true, it has copied these bytes and
   * will pass them to `FrameReader.read` later.
   */
  postpone?(buf: Buffer, start: number, end: number): boolean;
}

/** Writes one frame into `out` at offset `at`, and returns the offset after it. The caller must ensure that it fits. */
export function writeFrame(out: Buffer, at: number, kind: number, buf: Buffer, start: number, end: number): number {
  putU32(out, at, 1 + end - start);
  out[at + LENGTH_BYTES] = kind;
  return copyBytes(out, at + FRAME_HEADER_BYTES, buf, start, end);
}

/** Splits a stream of bytes into frames, and passes each complete frame to a sink. */
export class FrameReader {
  /** The maximum length of a frame. The sink may change it between two frames, even while `read` is running. */
  maxFrameBytes: number;
  private readonly sink: FrameSink;
  private tail: Buffer = NONE;
  private tailLength = 0;
  private isStopped = false;

  constructor(sink: FrameSink, max: number) {
    this.sink = sink;
    this.maxFrameBytes = max;
  }

  /** Stops the reader for good. It delivers no more frames, not even from input that it is currently parsing. */
  stop(): void {
    this.isStopped = true;
    this.tail = NONE;
    this.tailLength = 0;
  }

  /**
   * Parses input and delivers its complete frames. Returns false on an invalid length, which makes the stream unusable.
   */
  read(buf: Buffer, start: number, end: number): boolean {
    let pos = start;
    if (this.tailLength > 0) {
      pos = this.completeTail(buf, start, end);
      if (pos < 0) return false;
    }
    while (!this.isStopped && end - pos >= LENGTH_BYTES) {
      const length = u32At(buf, pos);
      if (length < 1 || length > this.maxFrameBytes) return false;
      const next = pos + LENGTH_BYTES + length;
      if (next > end) break;
      this.sink.onFrame(buf[pos + LENGTH_BYTES], buf, pos + FRAME_HEADER_BYTES, next);
      pos = next;
      if (pos < end && this.sink.postpone?.(buf, pos, end)) return true;
    }
    if (pos < end && !this.isStopped) this.appendToTail(buf, pos, end);
    return true;
  }

  /**
   * Adds input to the incomplete frame in `tail`, and delivers the frame if it is then complete. Returns the offset of
   * the remaining input, or -1 if the frame's length is invalid.
   */
  private completeTail(buf: Buffer, start: number, end: number): number {
    let pos = start;
    if (this.tailLength < LENGTH_BYTES) {
      const stop = Math.min(end, pos + LENGTH_BYTES - this.tailLength);
      this.appendToTail(buf, pos, stop);
      pos = stop;
      if (this.tailLength < LENGTH_BYTES) return pos;
    }
    const length = u32At(this.tail, 0);
    if (length < 1 || length > this.maxFrameBytes) return -1;
    const total = LENGTH_BYTES + length;
    const stop = Math.min(end, pos + total - this.tailLength);
    this.appendToTail(buf, pos, stop, total);
    if (this.tailLength < total) return stop;
    const frame = this.tail;
    this.tailLength = 0;
    if (frame.length > TAIL_KEPT_BYTES) this.tail = NONE;
    this.sink.onFrame(frame[LENGTH_BYTES], frame, FRAME_HEADER_BYTES, total);
    return stop;
  }

  /**
   * Appends bytes to the incomplete frame. The buffer doubles as needed, but never beyond the frame's size, `total`.
   */
  private appendToTail(buf: Buffer, start: number, end: number, total = Number.POSITIVE_INFINITY): void {
    const need = this.tailLength + end - start;
    if (need > this.tail.length) {
      let size = Math.max(TAIL_FIRST_BYTES, this.tail.length * 2);
      while (size < need) size *= 2;
      const grown = Buffer.allocUnsafeSlow(Math.max(need, Math.min(size, total)));
      this.tail.copy(grown, 0, 0, this.tailLength);
      this.tail = grown;
    }
    buf.copy(this.tail, this.tailLength, start, end);
    this.tailLength = need;
  }
}
