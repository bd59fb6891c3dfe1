/**
 * A connection for commands that a person types. A reply may have any size, so by default the connection reads only
 * the beginning of a long reply and then closes. To show replies as `redis-cli` does, it distinguishes status replies
 * from strings, and keeps all digits of an integer.
 */

import type { Socket } from 'node:net';
import { type ByteReader, TruncatedError } from '../../base/bytes.ts';
import { encode } from '../../connect/wire/values.ts';
import { ByteStream, EarlyEndError } from './byte-stream.ts';
import type { Reply, Words } from './connection.ts';
import { inWords } from './dial.ts';

/** The limits of what is read of one reply: its bytes, its values, and the nesting of its arrays. */
const LIMITS = { bytes: 256 * 1024, values: 5000, depth: 32 };
export const CLOSED = 'the server closed the connection';

/**
 * A RESP2 value. Text has one character per byte. In a truncated reply, an array may have fewer items than `length`.
 */
export type Value =
  | { kind: 'status' | 'error' | 'integer' | 'string'; text: string }
  | { kind: 'nil' }
  | { kind: 'array'; length: number; items: Value[] };

export interface BoundedReply {
  value: Value;
  /** True if the reply exceeded the limits, so that only its beginning was read. */
  isCut: boolean;
}

const LINES = { '+': 'status', '-': 'error', ':': 'integer' } as const;

/** Parses one reply, as far as the limits allow. Throws `TruncatedError` if more bytes are needed. */
function readReply(r: ByteReader, limits: typeof LIMITS): BoundedReply {
  const bytes = r.buf.subarray(0, r.pos + limits.bytes);
  const mayGrow = bytes.length - r.pos < limits.bytes;
  let isCut = false;
  let values = 0;

  /** Returns the text up to `end`, and skips the line break there. */
  function upTo(end: number): string {
    isCut ||= end + 2 > bytes.length;
    if (isCut && mayGrow) throw new TruncatedError();
    const text = bytes.toString('latin1', r.pos, end);
    r.pos = Math.min(end + 2, bytes.length);
    return text;
  }

  /** Returns null if no part of the next value could be read. */
  function value(depth: number): Value | null {
    isCut ||= ++values > limits.values || depth > limits.depth;
    if (isCut) return null;
    const end = bytes.indexOf('\r\n', r.pos);
    const line = upTo(end < 0 ? bytes.length : end);
    const [sign, text] = [line[0], line.slice(1)];
    if (sign === '+' || sign === '-' || sign === ':') return { kind: LINES[sign], text };
    if (isCut) return null;
    const length = Number(text);
    if ((sign !== '$' && sign !== '*') || !Number.isInteger(length)) throw new Error('the reply is not RESP2');
    if (length < 0) return { kind: 'nil' };
    if (sign === '$') return { kind: 'string', text: upTo(r.pos + length) };
    const items: Value[] = [];
    while (items.length < length && !isCut) {
      const item = value(depth + 1);
      if (item !== null) items.push(item);
    }
    return { kind: 'array', length, items };
  }

  const whole = value(0);
  if (whole === null) throw new Error('the reply is not RESP2');
  return { value: whole, isCut };
}

/** A connection that runs one command at a time, and limits the size of each reply. */
export class BoundedConnection {
  private readonly socket: Socket;
  private readonly replies: ByteStream;
  private readonly limits: typeof LIMITS;

  constructor(socket: Socket, limits = LIMITS) {
    this.socket = socket;
    this.replies = new ByteStream(socket);
    this.limits = limits;
    // The next read reports the error.
    socket.on('error', () => {});
  }

  /**
   * Sends a command, and resolves with its reply, even if that is an error. The arguments have one character per byte.
   * @param timeoutMs the time after which the call rejects and disconnects; 0 for no limit
   */
  send(timeoutMs: number, args: readonly string[]): Promise<BoundedReply> {
    const giveUp = () => this.socket.destroy(new Error(`no answer in ${timeoutMs / 1000} s`));
    const timer = timeoutMs > 0 ? setTimeout(giveUp, timeoutMs) : undefined;
    this.socket.write(encode(args));
    return this.next().finally(() => clearTimeout(timer));
  }

  /** Resolves with the next reply, or with a message that the server pushes. */
  async next(): Promise<BoundedReply> {
    const reply = await this.replies
      .parse((r) => readReply(r, this.limits))
      .catch((error) => {
        throw new Error(error instanceof EarlyEndError ? CLOSED : inWords(error));
      });
    if (reply.isCut) this.close();
    return reply;
  }

  /** Sends a command that only has to succeed, such as `AUTH`. Rejects on an error reply. */
  async ask(timeoutMs: number, ...args: Words[]): Promise<Reply> {
    const { value } = await this.send(timeoutMs, args.flat());
    if (value.kind === 'error') throw new Error(value.text);
    return null;
  }

  close(): void {
    this.socket.destroy();
  }
}
