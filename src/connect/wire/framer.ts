/**
 * Finds the ends of RESP values in a stream, without decoding them. A framer keeps only counters between two chunks, so
 * it reads no byte twice, and skips the contents of strings.
 *
 * The framer of requests is strict. If it accepted bytes that a node splits in another way, a reply would be taken for
 * that of another command.
 */
import { ARRAY, ATTRIBUTE, BULK, BULK_ERROR, CR, LF, MAP, PUSH, SET, VERBATIM } from './values.ts';

export const INCOMPLETE = -1;
export const INVALID = -2;

const [AT_TYPE, IN_NUMBER, AT_LF, IN_LINE] = [0, 1, 2, 3];
const MINUS = 45;
/** The most characters of a length or a count, and the largest count of a request. */
const MAX_DIGITS = 15;
const MAX_WORDS = 2 ** 31 - 1;

const HAS_NUMBER = new Uint8Array(256);
for (const type of [BULK, ARRAY, PUSH, MAP, SET, ATTRIBUTE, VERBATIM, BULK_ERROR]) HAS_NUMBER[type] = 1;

export class Framer {
  /** After `INVALID`, the reason in the words of Redis. */
  error = '';
  /** The bytes of the present string that have yet to come. */
  missingBytes = 0;
  private state = AT_TYPE;
  private type = 0;
  private number = 0;
  private digits = 0;
  private isNegative = false;
  /** The number of values that have yet to end before the present top-level value is whole. */
  private owed = 0;
  private readonly isForRequests: boolean;

  /** @param source requests are flat arrays of strings, or inline commands */
  constructor(source: 'requests' | 'replies') {
    this.isForRequests = source === 'requests';
  }

  /** True within an inline command, or another value that only its line break ends. */
  get isInLine(): boolean {
    return this.state === IN_LINE;
  }

  /** Scans from `at` on. Returns the position behind the present value, `INCOMPLETE` or `INVALID`. */
  scan(buf: Buffer, at: number): number {
    const { length } = buf;
    while (at < length) {
      if (this.missingBytes > 0) {
        const skipped = Math.min(this.missingBytes, length - at);
        at += skipped;
        this.missingBytes -= skipped;
        if (this.missingBytes > 0) break;
      } else if (this.state === AT_TYPE) {
        if (!this.begin(buf[at])) return INVALID;
        if (this.state !== AT_TYPE && !this.isInLine) at++;
        continue;
      } else if (this.state === IN_LINE) {
        while (at < length && buf[at] !== LF) at++;
        if (at++ === length) break;
        this.state = AT_TYPE;
      } else if (this.state === IN_NUMBER) {
        at = this.readNumber(buf, at);
        if (at === INVALID) return INVALID;
        continue;
      } else {
        if (buf[at++] !== LF || !this.endHeader()) return this.refuseNumber();
        if (this.missingBytes > 0) continue;
      }
      if (--this.owed === 0) return at;
    }
    return INCOMPLETE;
  }

  private begin(type: number): boolean {
    const isFirst = this.owed === 0;
    if (this.isForRequests && !isFirst && type !== BULK) {
      this.error = `expected '$', got '${type === CR || type === LF ? ' ' : String.fromCharCode(type)}'`;
      return false;
    }
    const hasNumber = this.isForRequests ? !isFirst || type === ARRAY : HAS_NUMBER[type] === 1;
    if (isFirst) this.owed = 1;
    this.state = hasNumber ? IN_NUMBER : IN_LINE;
    this.type = type;
    this.number = this.digits = 0;
    this.isNegative = false;
    return true;
  }

  private readNumber(buf: Buffer, at: number): number {
    while (at < buf.length) {
      const byte = buf[at++];
      if (byte === CR && this.digits > 0) {
        this.state = AT_LF;
        break;
      }
      if (byte >= 48 && byte <= 57 && this.digits++ < MAX_DIGITS) this.number = 10 * this.number + byte - 48;
      else if (byte === MINUS && this.digits === 0 && !this.isNegative) this.isNegative = true;
      else return this.refuseNumber();
    }
    return at;
  }

  /** Notes what the header announces. Returns false if a request may not have that. */
  private endHeader(): boolean {
    const { type, number } = this;
    this.state = AT_TYPE;
    if (this.isNegative) return !this.isForRequests || type === ARRAY;
    if (type === BULK || type === VERBATIM || type === BULK_ERROR) this.missingBytes = number + 2;
    else this.owed += type === MAP ? 2 * number : type === ATTRIBUTE ? 2 * number + 1 : number;
    return !this.isForRequests || type === BULK || number <= MAX_WORDS;
  }

  private refuseNumber(): number {
    this.error = this.type === ARRAY ? 'invalid multibulk length' : 'invalid bulk length';
    return INVALID;
  }
}

/** The chunks of a value whose end has not arrived yet. */
export class Parts {
  bytes = 0;
  private list: Buffer[] = [];
  /** The number of chunks at the end of `list` that have not been joined. */
  private loose = 0;

  add(chunk: Buffer): void {
    this.bytes += chunk.length;
    this.list.push(chunk);
    if (chunk.length >= SMALL_BYTES) this.loose = 0;
    // A value that arrives byte by byte must not cost an object for each byte.
    else if (++this.loose === MAX_LOOSE) {
      this.list.push(Buffer.concat(this.list.splice(-MAX_LOOSE)));
      this.loose = 0;
    }
  }

  /** Removes the chunks, and returns them. */
  take(): Buffer[] {
    const { list } = this;
    this.list = [];
    this.bytes = this.loose = 0;
    return list;
  }

  /** Removes the chunks, and returns the whole value, which ends with `last`. */
  join(last: Buffer): Buffer {
    return this.bytes === 0 ? last : Buffer.concat(this.take().concat(last));
  }
}

const SMALL_BYTES = 1024;
const MAX_LOOSE = 256;

/** Returns the header and the elements of a whole array. */
export function splitArray(array: Buffer): [header: Buffer, elements: Buffer[]] {
  const framer = new Framer('replies');
  const first = array.indexOf(LF) + 1;
  const elements: Buffer[] = [];
  for (let at = first; at < array.length; at += elements.at(-1)!.length)
    elements.push(array.subarray(at, framer.scan(array, at)));
  return [array.subarray(0, first), elements];
}
