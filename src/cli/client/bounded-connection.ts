/**
 * A connection for commands that a person types. A reply may have any size, so the connection reads only the beginning
 * of a long reply and then closes. To show replies as `redis-cli` does, it distinguishes status replies from strings,
 * and keeps all digits of an integer.
 */
import type { Socket } from 'node:net';
import type { Reply, Words } from './connection.ts';
import { inWords } from './dial.ts';

/** The limits of what is read of one reply: its bytes, its values, and the nesting of its arrays. */
const MAX_REPLY_BYTES = 256 * 1024;
const MAX_REPLY_VALUES = 5000;
const MAX_REPLY_DEPTH = 32;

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

export const LINES = { '+': 'status', '-': 'error', ':': 'integer' } as const;

/** Parses as much of one reply as the given bytes contain. */
class ReplyReader {
  /** Why the reader has stopped before the reply's end: the bytes ran out, or a limit was reached. */
  stop: 'bytes' | 'limit' | null = null;
  private readonly bytes: string;
  private at = 0;
  private values = 0;

  constructor(bytes: string) {
    this.bytes = bytes;
  }

  /** Reads the next value. Returns null if no part of the value could be read. */
  value(depth = 0): Value | null {
    if (++this.values > MAX_REPLY_VALUES || depth > MAX_REPLY_DEPTH) this.stop = 'limit';
    else if (this.at >= this.bytes.length) this.stop = 'bytes';
    if (this.stop !== null) return null;
    const sign = this.bytes[this.at++];
    const end = this.bytes.indexOf('\r\n', this.at);
    const line = this.upTo(end < 0 ? this.bytes.length : end);
    if (sign === '+' || sign === '-' || sign === ':') return { kind: LINES[sign], text: line };
    if (sign !== '$' && sign !== '*') throw new Error('the reply is not RESP2');
    if (this.stop !== null) return null;
    const length = Number(line);
    if (length < 0) return { kind: 'nil' };
    if (sign === '$') return { kind: 'string', text: this.upTo(this.at + length) };
    const items: Value[] = [];
    while (items.length < length && this.stop === null) {
      const item = this.value(depth + 1);
      if (item !== null) items.push(item);
    }
    return { kind: 'array', length, items };
  }

  /** Returns the text up to `end`, and skips the line break there. */
  private upTo(end: number): string {
    const text = this.bytes.slice(this.at, end);
    this.at = end + 2;
    if (this.at > this.bytes.length) this.stop = 'bytes';
    return text;
  }
}

/** A connection that runs one command at a time, and limits the size of each reply. */
export class BoundedConnection {
  private readonly socket: Socket;
  private received = '';
  private waiting: { resolve: (reply: BoundedReply) => void; reject: (error: Error) => void } | null = null;
  private failure: Error | null = null;

  constructor(socket: Socket) {
    this.socket = socket;
    socket.on('data', (data: Buffer) => this.onData(data));
    socket.on('error', (error) => this.fail(new Error(inWords(error))));
    socket.on('close', () => this.fail(new Error('the server closed the connection')));
  }

  private onData(data: Buffer): void {
    this.received = (this.received + data.latin1Slice()).slice(0, MAX_REPLY_BYTES);
    const reader = new ReplyReader(this.received);
    try {
      const value = reader.value();
      if (value === null || (reader.stop === 'bytes' && this.received.length < MAX_REPLY_BYTES)) return;
      this.received = '';
      this.waiting?.resolve({ value, isCut: reader.stop !== null });
      if (reader.stop !== null) this.close();
    } catch (error) {
      this.fail(error as Error);
    }
  }

  private fail(error: Error): void {
    this.failure ??= error;
    this.waiting?.reject(this.failure);
    this.close();
  }

  /**
   * Sends a command, and resolves with its reply, even if that is an error. After the timeout it rejects and
   * disconnects.
   */
  send(timeoutMs: number, args: readonly string[]): Promise<BoundedReply> {
    if (this.failure !== null) return Promise.reject(this.failure);
    const timer = setTimeout(() => this.fail(new Error(`no answer in ${timeoutMs / 1000} s`)), timeoutMs);
    return new Promise<BoundedReply>((resolve, reject) => {
      this.waiting = { resolve, reject };
      this.socket.write(`*${args.length}\r\n${args.map((a) => `$${a.length}\r\n${a}\r\n`).join('')}`, 'latin1');
    }).finally(() => clearTimeout(timer));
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
