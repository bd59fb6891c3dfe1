/**
 * A socket that sends any bytes in any pieces and keeps the replies: for clients that break the protocol, stop, or
 * don't read.
 */
import assert from 'node:assert/strict';
import { connect, type Socket } from 'node:net';
import { Pipeline } from '../harness/pipeline.ts';
import { eventually } from '../harness/waiting.ts';

export const MB = 1024 * 1024;

export class Attacker {
  readonly socket: Socket;
  /** Bytes received, unless `onData` takes them. */
  received = '';
  ended = false;
  onData: ((chunk: Buffer) => void) | null = null;

  private constructor(socket: Socket) {
    this.socket = socket;
    socket.setNoDelay(true);
    socket.on('error', () => {});
    socket.on('data', (chunk: Buffer) => {
      if (this.onData) this.onData(chunk);
      else this.received += chunk.latin1Slice();
    });
    // the server has closed its side, which is enough
    socket.on('end', () => {
      this.ended = true;
    });
    socket.on('close', () => {
      this.ended = true;
    });
  }

  static connect(port: number): Promise<Attacker> {
    return new Promise((resolve, reject) => {
      const socket = connect({ host: '127.0.0.1', port, allowHalfOpen: true });
      socket.once('error', reject);
      socket.once('connect', () => {
        socket.removeListener('error', reject);
        resolve(new Attacker(socket));
      });
    });
  }

  /** Resolves when the system has taken the bytes. */
  write(bytes: string | Buffer): Promise<void> {
    return new Promise((resolve) => {
      this.socket.write(typeof bytes === 'string' ? Buffer.from(bytes, 'latin1') : bytes, () => resolve());
    });
  }

  /** Waits until `done`, or fails with `what`. */
  until(done: () => boolean, what: string): Promise<void> {
    return eventually(() =>
      assert.ok(done(), `waited for ${what}; received ${JSON.stringify(this.received.slice(0, 200))}`),
    );
  }

  /** Sends bytes that must make the server close the connection. Resolves with its reply. */
  async dies(bytes: string | Buffer): Promise<string> {
    await this.write(bytes);
    await this.until(() => this.ended, `hanging up on ${JSON.stringify(String(bytes).slice(0, 60))}`);
    this.socket.destroy();
    return this.received;
  }

  close(): void {
    this.socket.destroy();
  }
}

let fresh = 0;

/** Checks that a new client is served. */
export async function isServed(server: { port: number }): Promise<void> {
  const client = await Pipeline.connect(server.port);
  const key = `fresh:${fresh++}`;
  assert.equal(await client.call('PING'), '+PONG\r\n');
  assert.equal(await client.call('SET', key, 'value'), '+OK\r\n');
  assert.equal(await client.call('GET', key), '$5\r\nvalue\r\n');
  client.close();
}
