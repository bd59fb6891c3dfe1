/**
 * Parses commands from bytes, in place: RESP arrays and inline commands.
 *
 * Each connection has its own parser. `next` decodes one command at a time directly from the given buffer and leaves
 * offsets in the shared `Argv`. Only an incomplete command is copied, by the caller. Parsing then resumes where it
 * stopped, so a command that arrives in a thousand pieces is still read only once. Errors have Redis 7's own texts
 * (networking.c, processMultibulkBuffer and processInlineBuffer) and end the connection.
 *
 * The package `redis-parser` is half as fast (`scripts/bench/parser.ts`), and a header of a few bytes can make it
 * reserve hundreds of megabytes. The operator's tool uses it for replies, and tests compare this parser with it.
 */

import { beginsWithHello } from '../base/bus-hello.ts';
import { splitInline } from '../base/inline.ts';
import { parseInteger } from '../base/integer.ts';
import {
  DEFAULT_MAX_BULK_BYTES,
  MAX_COMMAND_ARGS,
  MAX_INLINE_BYTES,
  MAX_UNAUTHENTICATED_ARGS,
  MAX_UNAUTHENTICATED_BULK_BYTES,
} from '../base/limits.ts';
import { Argv } from './argv.ts';

/** `next` needs more bytes. */
export const INCOMPLETE = -1;
/** `next` met bytes that are not a command; `error` says why. */
export const INVALID = -2;
/** `next` met a browser or another client that speaks HTTP or TLS: later bytes may look like commands, and are none. */
export const HTTP = -3;
export const TLS = -4;
/** `next` met another node of a cluster, which takes this for the bus port. */
export const BUS = -5;

const STAR = 42;
const DOLLAR = 36;
const CR = 13;
const LF = 10;
/** A connection over TLS begins with this byte, and no command does. */
const TLS_HANDSHAKE = 0x16;

export class RequestParser {
  error = '';
  /** Larger arguments are refused; unauthenticated clients have limits of their own. */
  maxBulkBytes = DEFAULT_MAX_BULK_BYTES;
  authenticated = true;
  /** Parts of the present command were dropped, so its arguments mean nothing. Whoever refuses it resets this. */
  hasDropped = false;

  /** Number of arguments still expected of the present command; 0 between commands. */
  private expected = 0;
  private found = 0;
  /** Length of the argument whose header has been read, -1 for none. */
  private bulk = -1;
  /** Where reading continues, relative to the start of the command. */
  private at = 0;
  /** The offsets of the arguments that earlier reads have brought, relative to the start of the command. */
  private saved: Int32Array | null = null;

  /** Forgets an incomplete command. */
  reset(): void {
    this.expected = 0;
    this.found = 0;
    this.bulk = -1;
    this.at = 0;
    this.saved = null;
    this.hasDropped = false;
  }

  /**
   * After INCOMPLETE: gives the command up, and from now on only looks for its end. Returns how many of its bytes must
   * not be offered again.
   * @param offered its bytes so far
   */
  drop(offered: number): number {
    const ofArgument = this.bulk < 0 ? 0 : Math.min(this.bulk, offered - this.at);
    const dropped = this.at + ofArgument;
    this.bulk -= ofArgument;
    this.expected -= this.found;
    this.found = this.at = 0;
    this.saved = null;
    this.hasDropped = true;
    return dropped;
  }

  /**
   * Bytes that must be there from the command's start before `next` can get further; a hint for the buffer that
   * keeps them, and a reason not to try earlier.
   */
  bytesWanted(): number {
    return this.bulk >= 0 && !this.hasDropped ? this.at + this.bulk + 2 : this.at + 1;
  }

  /**
   * Reads the command that begins at `start`. Returns the position after it (its arguments are in `argv`; none for
   * an empty line), INCOMPLETE, INVALID, HTTP, TLS or BUS. After INCOMPLETE the next call must offer the same bytes
   * again, with more behind them, though not necessarily in the same place.
   */
  next(argv: Argv, buf: Buffer, start: number, end: number): number {
    if (start >= end) return INCOMPLETE;
    let at = start + this.at;
    argv.buf = buf;
    if (this.expected === 0) {
      if (buf[start] !== STAR) return this.inline(argv, buf, start, end);
      const eol = this.endOfLine(buf, start + 1, end);
      if (eol < 0) {
        if (end - start > MAX_INLINE_BYTES) return this.invalid('too big mbulk count string');
        return INCOMPLETE;
      }
      const n = parseInteger(buf, start + 1, eol);
      if (Number.isNaN(n) || n > MAX_COMMAND_ARGS) return this.invalid('invalid multibulk length');
      if (n > MAX_UNAUTHENTICATED_ARGS && !this.authenticated) return this.invalid('unauthenticated multibulk length');
      at = eol + 2;
      if (n <= 0) {
        argv.argc = 0;
        return at;
      }
      this.expected = n;
      this.found = 0;
      this.bulk = -1;
    }
    let { bulk, found } = this;
    const { expected } = this;
    // room for what has plausibly been sent, not for what a header claims
    argv.reserve(Math.min(expected, found + 64 + ((end - at) >>> 2)));
    let offsets = argv.offsets;
    while (found < expected) {
      if (bulk < 0) {
        if (at >= end) break;
        if (buf[at] !== DOLLAR) {
          return this.invalid(`expected '$', got '${String.fromCharCode(buf[at])}'`);
        }
        // the usual header: one or two digits
        let d = buf[at + 1] - 48;
        if (at + 3 < end && d >= 0 && d <= 9 && buf[at + 2] === CR) {
          bulk = d;
          at += 4;
        } else {
          d = d * 10 + buf[at + 2] - 48;
          if (at + 4 < end && buf[at + 3] === CR && d >= 10 && d <= 99 && buf[at + 2] >= 48 && buf[at + 2] <= 57) {
            bulk = d;
            at += 5;
          } else {
            const eol = this.endOfLine(buf, at + 1, end);
            if (eol < 0) {
              if (end - at > MAX_INLINE_BYTES) return this.invalid('too big bulk count string');
              break;
            }
            const n = parseInteger(buf, at + 1, eol);
            if (Number.isNaN(n) || n < 0 || n > this.maxBulkBytes) return this.invalid('invalid bulk length');
            if (n > MAX_UNAUTHENTICATED_BULK_BYTES && !this.authenticated) {
              return this.invalid('unauthenticated bulk length');
            }
            bulk = n;
            at = eol + 2;
          }
        }
      }
      if (at + bulk + 2 > end) break;
      if (found * 2 >= offsets.length) {
        argv.reserve(found + 1);
        offsets = argv.offsets;
      }
      offsets[found * 2] = at;
      offsets[found * 2 + 1] = at + bulk;
      found++;
      at += bulk + 2;
      bulk = -1;
    }
    if (found === expected) {
      if (this.saved !== null) this.restoreOffsets(offsets, start);
      argv.argc = found;
      argv.keyList = null;
      this.expected = 0;
      this.bulk = -1;
      this.at = 0;
      return at;
    }
    this.saveOffsets(offsets, start, found);
    this.found = found;
    this.bulk = bulk;
    this.at = at - start;
    return INCOMPLETE;
  }

  /** Keeps the offsets of the arguments that this read has added, so that a long command is not copied at each read. */
  private saveOffsets(offsets: Int32Array, start: number, found: number): void {
    let { saved } = this;
    if (saved === null || saved.length < found * 2) {
      saved = new Int32Array(2 * Math.min(this.expected, Math.max(found, 2 * this.found)));
      if (this.saved !== null) saved.set(this.saved);
      this.saved = saved;
    }
    for (let i = this.found * 2; i < found * 2; i++) saved[i] = offsets[i] - start;
  }

  private restoreOffsets(offsets: Int32Array, start: number): void {
    const saved = this.saved!;
    for (let i = 0; i < this.found * 2; i++) offsets[i] = saved[i] + start;
    this.saved = null;
  }

  /** Position of the CR that ends the line, when the LF behind it is there too; else -1. */
  private endOfLine(buf: Buffer, from: number, end: number): number {
    const stop = Math.min(end - 1, from + MAX_INLINE_BYTES);
    for (let i = from; i < stop; i++) if (buf[i] === CR) return i;
    return -1;
  }

  private invalid(why: string): number {
    this.error = `ERR Protocol error: ${why}`;
    return INVALID;
  }

  private inline(argv: Argv, buf: Buffer, start: number, end: number): number {
    if (buf[start] === TLS_HANDSHAKE) return TLS;
    if (beginsWithHello(buf, start, end)) return BUS;
    const lf = buf.indexOf(LF, start);
    if (lf < 0 || lf >= end) {
      if (end - start > MAX_INLINE_BYTES) return this.invalid('too big inline request');
      return INCOMPLETE;
    }
    if (lf - start > MAX_INLINE_BYTES) return this.invalid('too big inline request');
    const stop = lf > start && buf[lf - 1] === CR ? lf - 1 : lf;
    const words = splitInline(buf.latin1Slice(start, stop));
    if (words === null) return this.invalid('unbalanced quotes in request');
    if (isHttp(words)) return HTTP;
    argv.replaceBy(Argv.from(words));
    return lf + 1;
  }
}

const O = 111;
/** What a request's second word begins with: a path, `*`, or the whole address. */
const REQUEST_TARGET = /^(\/|\*$|[a-z]+:\/\/)/i;

/** Returns true for the first line of an HTTP request (`GET /key HTTP/1.1`), or a line that Redis treats as HTTP. */
function isHttp(words: readonly string[]): boolean {
  if (words.length === 0) return false;
  if (words.length === 3 && words[2].startsWith('HTTP/') && REQUEST_TARGET.test(words[1])) return true;
  const first = words[0];
  // the second letter of both
  if ((first.charCodeAt(1) | 32) !== O) return false;
  return /^(post|host:)$/i.test(first);
}
