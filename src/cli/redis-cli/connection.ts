/**
 * The connection of Gramme's `redis-cli`. It reads complete replies of any size, including messages that the server
 * pushes without a request.
 */
import { once } from 'node:events';
import * as net from 'node:net';
import { type ByteReader, TruncatedError } from '../../base/bytes.ts';
import { LINES, type Value } from '../client/bounded-connection.ts';
import { dial, inWords } from '../client/dial.ts';
import { ByteStream, EarlyEndError } from '../redis-files/byte-stream.ts';
import type { Options } from './options.ts';

function readUpTo(r: ByteReader, end: number): string {
  if (end < 0 || end + 2 > r.buf.length) throw new TruncatedError();
  const text = r.buf.latin1Slice(r.pos, end);
  r.pos = end + 2;
  return text;
}

function readValue(r: ByteReader): Value {
  const sign = String.fromCharCode(r.u8());
  const text = readUpTo(r, r.buf.indexOf('\r\n', r.pos));
  if (sign === '+' || sign === '-' || sign === ':') return { kind: LINES[sign], text };
  const length = Number(text);
  if ((sign !== '$' && sign !== '*') || !Number.isInteger(length)) throw new Error('the reply is not RESP2');
  if (length < 0) return { kind: 'nil' };
  if (sign === '$') return { kind: 'string', text: readUpTo(r, r.pos + length) };
  const items: Value[] = [];
  while (items.length < length) items.push(readValue(r));
  return { kind: 'array', length, items };
}

export function placeOf({ socket, host, port }: Options): string {
  return socket ?? `${host}:${port}`;
}

async function openSocket(options: Options): Promise<net.Socket> {
  const { host, port, isSecure = false, timeout = '0' } = options;
  if (options.socket === undefined)
    return dial({ host, port: Number(port), isSecure, tls: options }, Number(timeout) * 1000);
  const socket = net.connect({ path: options.socket });
  await once(socket, 'connect');
  return socket;
}

export class CliConnection {
  private readonly socket: net.Socket;
  private readonly replies: ByteStream;

  private constructor(socket: net.Socket) {
    this.socket = socket;
    this.replies = new ByteStream(socket);
    // The next read reports the error.
    socket.on('error', () => {});
  }

  static async open(options: Options): Promise<CliConnection> {
    try {
      return new CliConnection(await openSocket(options));
    } catch (error) {
      const { message } = error as Error;
      const why = message.includes('ECONNREFUSED')
        ? 'Connection refused'
        : message.replace(/^can't connect to \S+ /, '');
      throw new Error(`Could not connect to Redis at ${placeOf(options)}: ${why}`);
    }
  }

  /** Sends a command, and resolves with its reply. The arguments have one character per byte. */
  call(args: readonly string[]): Promise<Value> {
    this.socket.write(`*${args.length}\r\n${args.map((a) => `$${a.length}\r\n${a}\r\n`).join('')}`, 'latin1');
    return this.next();
  }

  next(): Promise<Value> {
    return this.replies.parse(readValue).catch((error) => {
      throw new Error(`Error: ${error instanceof EarlyEndError ? 'Server closed the connection' : inWords(error)}`);
    });
  }

  close(): void {
    this.socket.destroy();
  }
}
