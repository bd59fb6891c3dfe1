/**
 * Connects to a running Redis server as a replica: it gets a snapshot, and then every command that changes something.
 */

import type * as net from 'node:net';
import { encode } from '../../connect/wire/values.ts';
import { ByteStream } from '../client/byte-stream.ts';
import { ToolConnection } from '../client/connection.ts';
import { dial } from '../client/dial.ts';
import { type Address, CONNECT_MS } from '../client/node-options.ts';
import { Spool } from './spool.ts';

/**
 * The release that this replica announces, so that Valkey sends a snapshot which that release can read. Redis ignores
 * it.
 */
const VALKEY_RELEASE = '9.0.0';
/** How often the replication offset is acknowledged to the server, in ms. */
const ACK_MS = 1000;
/** The link counts as dead after this many intervals of `ACK_MS` without a byte, as with Redis's `repl-timeout`. */
const SILENT_ACKS = 60;
/** The length of the end marker that follows a snapshot whose size the server did not know in advance. */
const DELIMITER_BYTES = 40;

/** A replica's position in a server's replication stream. */
export interface Position {
  id: string;
  offset: number;
}

export class RedisReplica {
  /** True if this replica continues where an earlier one stopped, so that no snapshot is sent. */
  goesOn = false;
  isValkey = false;
  /** The replication id of the server's stream. */
  private id = '';
  /** The bytes from the server, which begin with the snapshot. `change-stream` reads the commands that follow it. */
  readonly input: ByteStream;
  private readonly spool = new Spool();
  private readonly socket: net.Socket;
  private hasDelimiter = false;
  private hasSnapshot = false;
  /** The replication offset up to which the stream has been consumed. */
  private offset = 0;
  /** The number of bytes behind `offset` that `changes` has yielded, and that are still being replayed. */
  private bytesInHand = 0;
  /** When the last bytes have arrived, as a time of `performance.now`. */
  heardAt = 0;
  private isAccepted = false;
  private silentAcks = 0;
  private readonly timer = setInterval(() => this.onHeartbeat(), ACK_MS);

  private constructor(socket: net.Socket) {
    this.socket = socket;
    this.input = new ByteStream(this.spool.chunks());
    socket.on('data', (bytes: Buffer) => {
      this.silentAcks = 0;
      this.heardAt = performance.now();
      if (!this.hasSnapshot) ToolConnection.workedAt = this.heardAt;
      this.spool.append(bytes);
    });
    socket.on('error', (error) => this.spool.end(error));
    socket.on('close', () => this.spool.end());
  }

  /**
   * Connects to a server, and asks it for its replication stream.
   * @param from where an earlier replica stopped; the server continues there if it still can
   * @param signal closes the connection when it is aborted
   * @throws SourceRefusalError if the server does not accept this replica
   */
  static async open(address: Address, from: Position | null, signal?: AbortSignal): Promise<RedisReplica> {
    const replica = new RedisReplica(await dial(address, CONNECT_MS));
    const close = () => replica.close();
    signal?.addEventListener('abort', close);
    replica.socket.on('close', () => signal?.removeEventListener('abort', close));
    try {
      signal?.throwIfAborted();
      await replica.begin(address, from);
    } catch (error) {
      replica.discard();
      throw error;
    }
    return replica;
  }

  private send(...args: string[]): void {
    this.socket.write(encode(args, 'utf8'));
  }

  /**
   * Reads the next line that is not empty. The server sends empty lines as keep-alives while it prepares a snapshot.
   */
  private line(): Promise<string> {
    return this.input.parse((r) => {
      for (;;) {
        let line = '';
        for (let c = r.u8(); c !== 10; c = r.u8()) line += String.fromCharCode(c);
        if (line.trimEnd() !== '') return line.trimEnd();
      }
    });
  }

  private async ask(...args: string[]): Promise<string> {
    this.send(...args);
    const line = await this.line();
    if (line.startsWith('-')) throw new SourceRefusalError(line.slice(1));
    return line;
  }

  private async begin({ user, password }: Address, from: Position | null): Promise<void> {
    if (user !== '' || password !== '') await this.ask('AUTH', ...(user === '' ? [] : [user]), password);
    await this.ask('REPLCONF', 'capa', 'eof', 'capa', 'psync2');
    const accepted = await this.ask('REPLCONF', 'version', VALKEY_RELEASE).catch((error) => {
      if (!(error instanceof SourceRefusalError)) throw error;
    });
    this.isValkey = accepted !== undefined;
    const [how, id, offset] = (
      await this.ask('PSYNC', from?.id ?? '?', String(from === null ? -1 : from.offset + 1))
    ).split(' ');
    this.goesOn = from !== null && how === '+CONTINUE';
    if (this.goesOn) {
      this.id = id ?? from!.id;
      this.offset = from!.offset;
    } else {
      if (how !== '+FULLRESYNC') throw new SourceRefusalError(how.slice(1));
      this.id = id;
      this.offset = Number(offset);
    }
    this.isAccepted = true;
    if (this.goesOn) return;
    const length = await this.line();
    if (length.startsWith('-')) throw new SourceRefusalError(length.slice(1));
    this.hasDelimiter = length.startsWith('$EOF:');
  }

  get position(): Position {
    return { id: this.id, offset: this.offset };
  }

  /** The offset that `position` will have when the bytes that have been read are consumed. */
  get readOffset(): number {
    return this.offset + this.bytesInHand;
  }

  private onHeartbeat(): void {
    if (++this.silentAcks > SILENT_ACKS) this.socket.destroy(new Error('the source has been silent for a minute'));
    else if (this.isAccepted) this.acknowledge();
  }

  private acknowledge(): void {
    this.send('REPLCONF', 'ACK', String(this.offset));
  }

  get isOpen(): boolean {
    return !this.socket.destroyed;
  }

  /** True if all bytes that have arrived have been read. */
  get isDrained(): boolean {
    return this.spool.isEmpty;
  }

  /** Yields the bytes that follow the snapshot, until the server closes the connection or `close` is called. */
  async *changes(): AsyncGenerator<Buffer> {
    if (this.hasDelimiter) await this.input.parse((r) => r.skip(DELIMITER_BYTES));
    this.hasSnapshot = true;
    this.acknowledge();
    for await (const bytes of this.input.rest()) {
      this.bytesInHand = bytes.length;
      yield bytes;
      this.offset += bytes.length;
      this.bytesInHand = 0;
    }
  }

  /** Closes the connection. Bytes that have arrived can still be read. */
  close(): void {
    clearInterval(this.timer);
    this.socket.destroy();
  }

  /** Closes the connection, and frees the file with the bytes that have not been read. */
  discard(): void {
    this.close();
    this.spool.close();
  }
}

/** Thrown when the source has replied with an error. */
export class SourceRefusalError extends Error {}
