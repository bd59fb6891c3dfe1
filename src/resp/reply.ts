/**
 * Encodes replies as RESP2 or RESP3 into one growing buffer.
 *
 * `resp3` is set for the client whose reply is being written. For a RESP2 client, RESP3 types fall back to what Redis
 * would send. Strings are latin1, with one character for each byte.
 */
import { copyBytes, grown, putText, workBuffer } from '../base/bytes.ts';

const CR = 13;
const LF = 10;
/**
 * From this many bytes on the buffer grows in larger steps, because each step leaves a copy to the garbage collector.
 */
const LARGE_BYTES = 2 * 1024 * 1024;

export class ReplyWriter {
  buf: Buffer;
  pos = 0;
  resp3 = false;
  /** The position at which the latest reply begins. The bytes before it belong to other replies. */
  start = 0;
  /** The size limit of one reply, in bytes. Beyond it `onLong` is called, and throws if the reply may be refused. */
  limit = Number.POSITIVE_INFINITY;
  onLong: () => void = () => {};
  /** Returns the text that the client gets for an error. */
  reword = (message: string) => message;

  constructor(capacity = 256 * 1024) {
    this.buf = workBuffer(capacity);
  }

  ensure(n: number): void {
    if (this.pos + n > this.buf.length) this.grow(n);
  }

  /** The bytes of the latest reply so far. */
  get replyBytes(): number {
    return this.pos - this.start;
  }

  private grow(n: number): void {
    // A single value is always given, however long it is.
    if (this.replyBytes + n > this.limit && this.replyBytes >= n) this.onLong();
    const { length } = this.buf;
    const next = length * (length < LARGE_BYTES ? 2 : 4);
    // The limit is checked only here, so the buffer ends where the reply reaches the limit.
    const isNearLimit = length < this.limit && 2 * next > this.limit;
    this.buf = grown(this.buf, this.pos, n, isNearLimit ? this.limit : next);
  }

  /** A type byte, a number and CRLF. */
  private header(type: number, n: number): void {
    this.ensure(24);
    const b = this.buf;
    let p = this.pos;
    b[p++] = type;
    if (n >= 0 && n < 10) b[p++] = 48 + n;
    else if (n >= 0 && n < 100) {
      b[p++] = 48 + ((n / 10) | 0);
      b[p++] = 48 + (n % 10);
    } else if (n >= 0 && n === (n | 0)) {
      for (let rest = n | 0; rest > 0; rest = (rest / 10) | 0) p++;
      for (let rest = n | 0, at = p; rest > 0; rest = (rest / 10) | 0) b[--at] = 48 + (rest % 10);
    } else {
      const s = String(n);
      for (let i = 0; i < s.length; i++) b[p++] = s.charCodeAt(i);
    }
    b[p++] = CR;
    b[p++] = LF;
    this.pos = p;
  }

  ok(): void {
    this.ensure(5);
    const b = this.buf;
    let p = this.pos;
    b[p++] = 43;
    b[p++] = 79;
    b[p++] = 75;
    b[p++] = CR;
    b[p++] = LF;
    this.pos = p;
  }

  /** Bytes as they are. */
  raw(s: string): void {
    this.ensure(s.length);
    this.pos = putText(this.buf, this.pos, s);
  }

  rawBytes(b: Uint8Array, start = 0, end = b.length): void {
    this.ensure(end - start);
    this.pos = copyBytes(this.buf, this.pos, b, start, end);
  }

  simple(s: string): void {
    this.raw(`+${s}\r\n`);
  }

  /** An error with its code at the beginning: `ERR ...`. It can't contain line breaks. */
  error(message: string): void {
    this.raw(`-${this.reword(message).replace(/[\r\n]/g, ' ')}\r\n`);
  }

  int(n: number): void {
    this.header(58, n);
  }

  bigint(n: bigint | number): void {
    if (typeof n === 'number') this.int(n);
    else this.raw(`:${n}\r\n`);
  }

  bulk(s: string): void {
    const n = s.length;
    this.header(36, n);
    this.ensure(n + 2);
    const b = this.buf;
    let p = putText(b, this.pos, s);
    b[p++] = CR;
    b[p++] = LF;
    this.pos = p;
  }

  bulkBytes(bytes: Uint8Array): void {
    this.bulkFrom(bytes, 0, bytes.length);
  }

  /** Writes src[start, end) as a bulk string. */
  bulkFrom(src: Uint8Array, start: number, end: number): void {
    this.header(36, end - start);
    this.ensure(end - start + 2);
    const b = this.buf;
    let p = copyBytes(b, this.pos, src, start, end);
    b[p++] = CR;
    b[p++] = LF;
    this.pos = p;
  }

  /** Null: `_` in RESP3, the null bulk in RESP2. */
  nil(): void {
    this.ensure(5);
    const b = this.buf;
    let p = this.pos;
    if (this.resp3) b[p++] = 95;
    else {
      b[p++] = 36;
      b[p++] = 45;
      b[p++] = 49;
    }
    b[p++] = CR;
    b[p++] = LF;
    this.pos = p;
  }

  nilArray(): void {
    this.raw(this.resp3 ? '_\r\n' : '*-1\r\n');
  }

  array(n: number): void {
    this.header(42, n);
  }

  /** A map of n pairs: flat array in RESP2. */
  map(n: number): void {
    if (this.resp3) this.header(37, n);
    else this.header(42, n * 2);
  }

  set(n: number): void {
    this.header(this.resp3 ? 126 : 42, n);
  }

  push(n: number): void {
    this.header(this.resp3 ? 62 : 42, n);
  }

  bool(v: boolean): void {
    if (this.resp3) this.raw(v ? '#t\r\n' : '#f\r\n');
    else this.int(v ? 1 : 0);
  }

  /** `text` is the number as Redis prints it. */
  double(text: string): void {
    if (this.resp3) this.raw(`,${text}\r\n`);
    else this.bulk(text);
  }

  /** An integer of any length, in digits. */
  bigNumber(digits: string): void {
    if (this.resp3) this.raw(`(${digits}\r\n`);
    else this.bulk(digits);
  }

  /** Text for people: `=txt:` in RESP3. */
  verbatim(text: string, format = 'txt'): void {
    if (!this.resp3) this.bulk(text);
    else this.raw(`=${text.length + 4}\r\n${format}:${text}\r\n`);
  }
}

/** The strings of a reply, and its doubles, one after the other. */
export function bulksOf(reply: Buffer): string[] {
  const list: string[] = [];
  for (let at = 0; at < reply.length;) {
    const end = reply.indexOf(13, at);
    const n = Number(reply.latin1Slice(at + 1, end));
    if (reply[at] === 44) list.push(reply.latin1Slice(at + 1, end));
    if (reply[at] !== 36 || n < 0) at = end + 2;
    else {
      list.push(reply.latin1Slice(end + 2, end + 2 + n));
      at = end + 4 + n;
    }
  }
  return list;
}
