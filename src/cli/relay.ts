/**
 * A TCP proxy between two nodes on this machine, which simulates the wide-area link between two sites. It can add
 * latency and cause a network partition.
 */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { performance } from 'node:perf_hooks';
import { pipeline, Transform } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';

const HOST = '127.0.0.1';
/** The longest round trip that a relay may add, in ms. With a longer one, the handshakes of nodes would time out. */
export const MAX_RTT_MS = 1000;
/** At most this many chunks of data may be in flight in one direction. Beyond that, the sender has to wait. */
const MAX_CHUNKS = 1024;

interface Chunk {
  bytes: Buffer;
  due: number;
}

export const isRtt = (ms: number) => ms >= 0 && ms <= MAX_RTT_MS;

export class Relay {
  /** The delay that the relay adds to a round trip, in ms. */
  rttMs = 0;
  private isCut = false;
  private readonly target: number;
  /** One controller for each open connection. Aborting it closes that connection. */
  private readonly connections = new Set<AbortController>();
  private readonly server = createServer({ noDelay: true, allowHalfOpen: true }, (socket) => this.accept(socket));

  /** @param target the port to which connections are forwarded */
  constructor(target: number) {
    this.target = target;
  }

  /** Starts listening, and resolves with the port. Port 0 stands for any free one. */
  async listen(port: number): Promise<number> {
    await once(this.server.listen(port, HOST), 'listening');
    return (this.server.address() as AddressInfo).port;
  }

  /** Closes all connections and refuses new ones until `heal` is called. Data in flight is lost. */
  cut(): void {
    this.isCut = true;
    for (const connection of this.connections) connection.abort();
  }

  heal(): void {
    this.isCut = false;
  }

  close(): void {
    this.cut();
    this.server.close();
  }

  private accept(near: Socket): void {
    if (this.isCut) {
      near.destroy();
      return;
    }
    const far = connect({ host: HOST, port: this.target, noDelay: true, allowHalfOpen: true });
    const connection = new AbortController();
    this.connections.add(connection);
    connection.signal.addEventListener('abort', () => {
      this.connections.delete(connection);
      near.destroy();
      far.destroy();
    });
    this.carry(near, far, connection);
    this.carry(far, near, connection);
  }

  private carry(from: Socket, to: Socket, connection: AbortController): void {
    const stamp = new Transform({
      readableObjectMode: true,
      readableHighWaterMark: MAX_CHUNKS,
      transform: (bytes: Buffer, _, done) => done(null, { bytes, due: performance.now() + this.rttMs / 2 }),
    });
    async function* whenDue(chunks: AsyncIterable<Chunk>): AsyncGenerator<Buffer> {
      for await (const { bytes, due } of chunks) {
        const ms = due - performance.now();
        if (ms > 0) await sleep(ms, undefined, { signal: connection.signal });
        yield bytes;
      }
    }
    from.on('error', () => connection.abort());
    pipeline(from, stamp, whenDue, to, () => connection.abort());
  }
}
