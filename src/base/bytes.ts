/**
 * Binary encoding: a writer with a growing buffer, a reader with bounds checks, and fast helpers for copying bytes.
 *
 * The journal, rows, context tokens and bus frames are all encoded with these. Numbers are unsigned integers up to 2^53
 * - 1. Strings are latin1, with one character for each byte, as everywhere in the server.
 */
import { recycleBuffer, takeBuffer } from './spare-buffers.ts';

const TWO_32 = 4294967296;
/** Up to this many bytes a loop copies faster than a call, which first makes a view of the source. */
const COPY_LOOP_BYTES = 48;
/** Up to this many bytes, a loop over 32-bit words copies faster than a call. */
const COPY_WORDS_BYTES = 192;
const TEXT_LOOP_BYTES = 24;
const SHORT_TEXT_BYTES = 20;
/** The cache of source buffers takes none of more than this many bytes, because it keeps them alive. */
const MAX_CACHED_BYTES = 4 * 1024 * 1024;

/**
 * The property under which a work buffer keeps a `DataView` of itself. It is a symbol because V8 may repeat the
 * lookup of a named property that a typed array inherits or lacks at each use. For the same reason this file has
 * functions in place of some of Buffer's methods.
 */
const WORDS = Symbol('words');
type WorkBuffer = Uint8Array & { [WORDS]?: DataView };

/** Returns the `DataView` of a buffer that comes from `workBuffer`, and undefined for any other buffer. */
export function wordsOf(buf: WorkBuffer): DataView | undefined {
  return buf[WORDS];
}

const { latin1Slice, latin1Write, copyWithin, set } = Buffer.prototype as Buffer;

/**
 * A cache of the last two source buffers. Making a view takes half the time if the source's `ArrayBuffer` is already
 * known, and a tick copies repeatedly from the same two or three sources.
 */
let last: Uint8Array = new Uint8Array(0);
let lastMemory = last.buffer;
let lastOffset = 0;
let other = last;
let otherMemory = lastMemory;
let otherOffset = 0;

/** Bytes [start, end) of src. */
function view(src: Uint8Array, start: number, end: number): Uint8Array {
  if (end > src.length) throw new TruncatedError();
  const words = wordsOf(src);
  if (words !== undefined) return new Uint8Array(words.buffer, start, end - start);
  if (src !== last) {
    if (src.length > MAX_CACHED_BYTES) return src.subarray(start, end);
    const memory = otherMemory;
    const offset = otherOffset;
    const known = src === other;
    other = last;
    otherMemory = lastMemory;
    otherOffset = lastOffset;
    last = src;
    lastMemory = known ? memory : src.buffer;
    lastOffset = known ? offset : src.byteOffset;
  }
  return new Uint8Array(lastMemory, lastOffset + start, end - start);
}

/**
 * Allocates an uninitialised, long-lived buffer for many short copies. It has a `DataView` attached, which lets
 * `copyBytes` and `crcOf` handle four bytes at once, in a third of the time.
 */
export function workBuffer(bytes: number): Buffer {
  return withWords(Buffer.allocUnsafeSlow(bytes));
}

/** Makes an existing buffer a work buffer. The buffer must cover its whole `ArrayBuffer`. */
export function withWords(buf: Buffer): Buffer {
  (buf as WorkBuffer)[WORDS] ??= new DataView(buf.buffer);
  return buf;
}

/** A writer's buffer comes from the pool of spare buffers once it has more than this many bytes. */
const POOLED_BYTES = 32 * 1024;
/** A buffer that grows for one long value gets this many bytes more, for what follows the value. */
const SLACK_BYTES = 256;

/**
 * Returns a larger work buffer that begins with the first `used` bytes of `buf`, and has room for `more` bytes.
 * @param least the size that the buffer has in any case
 */
export function grown(buf: Buffer, used: number, more: number, least = 2 * buf.length): Buffer {
  const size = Math.max(least, used + more + SLACK_BYTES);
  const next = size > POOLED_BYTES ? withWords(takeBuffer(size)) : workBuffer(size);
  buf.copy(next, 0, 0, used);
  return next;
}

/** Copies src[start, end) to dst at `at`; returns where it ends. There must be room, and no overlap. */
export function copyBytes(dst: Uint8Array, at: number, src: Uint8Array, start: number, end: number): number {
  const to = wordsOf(dst);
  const from = wordsOf(src);
  const last = end - 4;
  if (to === undefined || from === undefined || last < start || end - start > COPY_WORDS_BYTES)
    return copyAny(dst, at, src, start, end);
  const by = at - start;
  for (let i = start; i < last; i = (i + 4) | 0) to.setInt32((i + by) | 0, from.getInt32(i, true), true);
  // the last word may overlap the one before it
  to.setInt32(last + by, from.getInt32(last, true), true);
  return end + by;
}

function copyAny(dst: Uint8Array, at: number, src: Uint8Array, start: number, end: number): number {
  const n = end - start;
  if (n > COPY_LOOP_BYTES) {
    set.call(dst, view(src, start, end), at);
    return at + n;
  }
  // The loop is unrolled, because an iteration costs more than copying a byte.
  for (; start + 3 < end; start += 4, at += 4) {
    dst[at] = src[start];
    dst[at + 1] = src[start + 1];
    dst[at + 2] = src[start + 2];
    dst[at + 3] = src[start + 3];
  }
  while (start < end) dst[at++] = src[start++];
  return at;
}

/** Moves buf[start, end) to `at`. They may overlap. */
export function moveBytes(buf: Buffer, at: number, start: number, end: number): void {
  const words = wordsOf(buf);
  if (words === undefined || end - start > COPY_WORDS_BYTES) copyWithin.call(buf, at, start, end);
  else if (at < start) {
    for (; start + 3 < end; start += 4, at += 4) words.setInt32(at, words.getInt32(start, true), true);
    while (start < end) buf[at++] = buf[start++];
  } else {
    const by = at - start;
    for (; start + 3 < end; end -= 4) words.setInt32(end - 4 + by, words.getInt32(end - 4, true), true);
    for (; start < end; end--) buf[end - 1 + by] = buf[end - 1];
  }
}

/** Writes a string's bytes at `at`; returns where they end. There must be room. */
export function putText(dst: Buffer, at: number, text: string): number {
  const n = text.length;
  if (n > TEXT_LOOP_BYTES) latin1Write.call(dst, text, at, n);
  else for (let i = 0; i < n; i++) dst[at + i] = text.charCodeAt(i);
  return at + n;
}

/** Returns a string's bytes. For a short string this is faster than `Buffer.from`, which calls into C++. */
export function bytesOfText(text: string): Buffer {
  const bytes = Buffer.allocUnsafe(text.length);
  putText(bytes, 0, text);
  return bytes;
}

/** A list of character codes for each length of a short text. */
const CODES = Array.from({ length: SHORT_TEXT_BYTES + 1 }, (_, n) => Array.from({ length: n }, () => 0));

/** Returns src[start, end) as a string. Short strings are built in JavaScript, in a third to two thirds of the time. */
export function textOf(src: Buffer, start: number, end: number): string {
  const n = end - start;
  if (!(n > 0 && n <= SHORT_TEXT_BYTES)) return latin1Slice.call(src, start, end);
  const codes = CODES[n];
  for (let i = 0; i < n; i++) codes[i] = src[start + i];
  return String.fromCharCode.apply(null, codes);
}

/** A copy of src[start, end). */
export function copyOf(src: Uint8Array, start: number, end: number): Buffer {
  const copy = Buffer.allocUnsafe(end - start);
  copyBytes(copy, 0, src, start, end);
  return copy;
}

/** Returns a copy of src[start, end) to keep for long. One from `copyOf` keeps a block of Node's pool alive. */
export function lastingCopyOf(src: Uint8Array, start: number, end: number): Buffer {
  const copy = Buffer.allocUnsafeSlow(end - start);
  copyBytes(copy, 0, src, start, end);
  return copy;
}

/** Below zero when a[aStart, aEnd) sorts before b[bStart, bEnd), and 0 when both are the same. */
export function compareBytes(
  a: Uint8Array,
  aStart: number,
  aEnd: number,
  b: Uint8Array,
  bStart: number,
  bEnd: number,
): number {
  const n = Math.min(aEnd - aStart, bEnd - bStart);
  for (let i = 0; i < n; i++) {
    const d = a[aStart + i] - b[bStart + i];
    if (d !== 0) return d;
  }
  return aEnd - aStart - (bEnd - bStart);
}

/** A double, the lowest byte first. */
export function f64At(buf: Buffer, at: number): number {
  const words = wordsOf(buf);
  return words === undefined ? buf.readDoubleLE(at) : words.getFloat64(at, true);
}

/** Writes what `f64At` reads; returns where it ends. There must be room. */
export function putF64(buf: Buffer, at: number, v: number): number {
  const words = wordsOf(buf);
  if (words === undefined) buf.writeDoubleLE(v, at);
  else words.setFloat64(at, v, true);
  return at + 8;
}

/** Four bytes, the lowest first. They must be within the buffer. */
export function u32At(buf: Buffer, at: number): number {
  return (buf[at] | (buf[at + 1] << 8) | (buf[at + 2] << 16) | (buf[at + 3] << 24)) >>> 0;
}

/** Writes what `u32At` reads; returns where it ends. There must be room. */
export function putU32(buf: Buffer, at: number, v: number): number {
  buf[at] = v;
  buf[at + 1] = v >>> 8;
  buf[at + 2] = v >>> 16;
  buf[at + 3] = v >>> 24;
  return at + 4;
}

/** Seven bytes, as `ByteWriter.u53` writes them. */
export function u53At(buf: Buffer, at: number): number {
  const lo = (buf[at] | (buf[at + 1] << 8) | (buf[at + 2] << 16) | (buf[at + 3] << 24)) >>> 0;
  return (buf[at + 4] | (buf[at + 5] << 8) | (buf[at + 6] << 16)) * TWO_32 + lo;
}

/** Writes what `u53At` reads; returns where it ends. There must be room. */
export function putU53(buf: Buffer, at: number, v: number): number {
  const lo = v >>> 0;
  const hi = (v / TWO_32) >>> 0;
  buf[at] = lo;
  buf[at + 1] = lo >>> 8;
  buf[at + 2] = lo >>> 16;
  buf[at + 3] = lo >>> 24;
  buf[at + 4] = hi;
  buf[at + 5] = hi >>> 8;
  buf[at + 6] = hi >>> 16;
  return at + 7;
}

const FIRST_BYTES = 1024;
const MAX_KEPT_BYTES = 1024 * 1024;

/** All scratch writers, and those of them whose buffer has more than `MAX_KEPT_BYTES`. */
const scratchWriters = new WeakSet<ByteWriter>();
const swollen = new Set<ByteWriter>();

/** Frees the large buffers of scratch writers. No writer may be in use, so call it only from a timer. */
export function trimScratchWriters(): void {
  for (const w of swollen) [w.buf, w.pos] = [workBuffer(FIRST_BYTES), 0];
  swollen.clear();
}

export class ByteWriter {
  buf: Buffer;
  pos = 0;

  constructor(capacity = FIRST_BYTES) {
    this.buf = workBuffer(capacity);
  }

  /** Makes a long-lived writer whose bytes are never needed beyond one synchronous piece of work. */
  static scratch(capacity?: number): ByteWriter {
    const w = new ByteWriter(capacity);
    scratchWriters.add(w);
    return w;
  }

  /** Makes room for `n` more bytes. Call it before the unchecked `put*` methods. */
  ensure(n: number): void {
    if (this.pos + n > this.buf.length) this.grow(n);
  }

  protected grow(n: number): void {
    this.buf = grown(this.buf, this.pos, n);
    if (this.buf.length > MAX_KEPT_BYTES && scratchWriters.has(this)) swollen.add(this);
  }

  reset(): void {
    this.pos = 0;
  }

  /** Empties a long-lived writer, and returns a buffer of more than `keptBytes` to the pool. */
  clear(keptBytes = MAX_KEPT_BYTES): void {
    this.pos = 0;
    if (this.buf.length <= keptBytes) return;
    recycleBuffer(this.buf);
    this.buf = workBuffer(FIRST_BYTES);
  }

  u8(v: number): void {
    this.ensure(1);
    this.buf[this.pos++] = v;
  }

  u32(v: number): void {
    this.ensure(4);
    this.pos = putU32(this.buf, this.pos, v);
  }

  /** A 53-bit integer in seven bytes. */
  u53(v: number): void {
    this.ensure(7);
    this.pos = putU53(this.buf, this.pos, v);
  }

  /** LEB128, up to 53 bits. */
  varint(v: number): void {
    if (v < 128) this.u8(v);
    else this.longVarint(v);
  }

  private longVarint(v: number): void {
    this.ensure(8);
    const b = this.buf;
    let p = this.pos;
    while (v > 0x7fffffff) {
      // The conversion to 32 bits keeps the low bits, whereas `%` would call into the C library.
      b[p++] = (v & 127) | 128;
      v = Math.floor(v / 128);
    }
    while (v > 127) {
      b[p++] = (v & 127) | 128;
      v >>>= 7;
    }
    b[p++] = v;
    this.pos = p;
  }

  f64(v: number): void {
    this.ensure(8);
    this.pos = putF64(this.buf, this.pos, v);
  }

  /** A string with its length before it. */
  str(s: string): void {
    const n = s.length;
    this.varint(n);
    this.rawStr(s);
  }

  /** A string's bytes alone. */
  rawStr(s: string): void {
    this.ensure(s.length);
    this.pos = putText(this.buf, this.pos, s);
  }

  /** src[start, end). */
  copy(src: Uint8Array, start: number, end: number): void {
    this.ensure(end - start);
    this.pos = copyBytes(this.buf, this.pos, src, start, end);
  }

  bytes(b: Uint8Array): void {
    this.copy(b, 0, b.length);
  }

  /** A copy of what was written. */
  toBuffer(): Buffer {
    return Buffer.from(this.buf.subarray(0, this.pos));
  }

  latin1(): string {
    return textOf(this.buf, 0, this.pos);
  }
}

/** Thrown by a reader that runs past its end or meets an impossible number. */
export class TruncatedError extends Error {
  constructor() {
    super('encoded data ends early or is malformed');
    this.name = 'TruncatedError';
  }
}

export class ByteReader {
  buf: Buffer;
  pos: number;
  end: number;

  constructor(buf: Buffer, start = 0, end = buf.length) {
    this.buf = buf;
    this.pos = start;
    this.end = end;
  }

  /** Points a reused reader at other bytes. */
  reset(buf: Buffer, start: number, end: number): void {
    this.buf = buf;
    this.pos = start;
    this.end = end;
  }

  static latin1(s: string): ByteReader {
    return new ByteReader(bytesOfText(s));
  }

  get done(): boolean {
    return this.pos >= this.end;
  }

  private need(n: number): void {
    if (n > this.end - this.pos) throw new TruncatedError();
  }

  u8(): number {
    this.need(1);
    return this.buf[this.pos++];
  }

  u32(): number {
    return u32At(this.buf, this.skip(4));
  }

  u53(): number {
    this.need(7);
    if (this.buf[this.pos + 6] > 0x1f) throw new TruncatedError();
    this.pos += 7;
    return u53At(this.buf, this.pos - 7);
  }

  varint(): number {
    let v = 0;
    let scale = 1;
    for (let i = 0; i < 8; i++) {
      const b = this.u8();
      v += (b & 127) * scale;
      if (b < 128) {
        if (v > Number.MAX_SAFE_INTEGER) throw new TruncatedError();
        return v;
      }
      scale *= 128;
    }
    throw new TruncatedError();
  }

  f64(): number {
    return f64At(this.buf, this.skip(8));
  }

  str(): string {
    return this.rawStr(this.varint());
  }

  /** Skips this many bytes; returns where they begin. */
  skip(n: number): number {
    this.need(n);
    const at = this.pos;
    this.pos += n;
    return at;
  }

  rawStr(n: number): string {
    const start = this.skip(n);
    return textOf(this.buf, start, start + n);
  }
}

/** Returns the output of `write`. */
export function encode(write: (w: ByteWriter) => void): Buffer {
  const w = new ByteWriter(1024);
  write(w);
  return w.toBuffer();
}

/** Writes the number of items as a varint, and then each item. */
export function writeList<T>(w: ByteWriter, list: readonly T[], write: (item: T) => void): void {
  w.varint(list.length);
  for (const item of list) write(item);
}

/** Reads what `writeList` has written. A list of more than `most` items counts as damaged. */
export function readList<T>(r: ByteReader, read: (r: ByteReader) => T, most = Infinity): T[] {
  const length = r.varint();
  if (length > most) throw new TruncatedError();
  const list: T[] = [];
  while (list.length < length) list.push(read(r));
  return list;
}
