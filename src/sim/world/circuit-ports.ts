/**
 * The ports of the client core (`connect/wire/ports`) on the simulated network, for one program on a host of its own.
 */
import type { Address, Ports, Socket, SocketHandler, Timer } from '../../connect/wire/ports.ts';
import { PausableTime } from '../../ports/pausable-time.ts';
import type { Connection } from '../../ports/transport.ts';
import type { SimNetwork } from './network.ts';
import { SeededRandom } from './random.ts';
import type { VirtualTime } from './time.ts';
import { SimTransport } from './transport.ts';

const CONNECT_MS = 2000;

export class CircuitPorts implements Ports {
  readonly time: PausableTime;
  readonly host: string;
  /** The upstream connections that are open, as opposed to the probes. */
  readonly upstreams = new Set<Connection>();
  private readonly lots: SeededRandom;
  private readonly transport: SimTransport;

  constructor(network: SimNetwork, time: VirtualTime, host: string, seed: number) {
    this.time = new PausableTime(time);
    this.host = host;
    this.lots = new SeededRandom(seed);
    this.transport = new SimTransport(network, host, this.time, new SeededRandom(seed + 1));
  }

  now(): number {
    return this.time.monotonic();
  }

  wall(): number {
    return this.time.now();
  }

  random(): number {
    return this.lots.next();
  }

  soon(run: () => void): void {
    this.time.endOfTick(run);
  }

  afterReading(run: () => void): void {
    this.time.after(1, run);
  }

  after(ms: number, run: () => void): Timer {
    return this.time.after(ms, run);
  }

  every(ms: number, run: () => void): Timer {
    return this.time.every(ms, run);
  }

  dial(address: Address, handler: SocketHandler, purpose: 'upstream' | 'probe'): Socket {
    let connection: Connection | null = null;
    let [isClosed, isPaused] = [false, false];
    const close = (error: Error | null = null) => {
      if (isClosed) return;
      isClosed = true;
      if (connection !== null) this.upstreams.delete(connection);
      connection?.destroy();
      this.soon(() => handler.onClose(error));
    };
    const onConnected = (made: Connection) => {
      if (isClosed) return made.destroy();
      connection = made;
      if (purpose === 'upstream') this.upstreams.add(made);
      if (isPaused) made.pause();
      made.handler = {
        onData: (buf, start, end) => handler.onData(Buffer.from(buf.subarray(start, end))),
        onEnd: () => close(),
        onDrain() {},
        onClose: () => close(new Error('the connection was reset')),
      };
      handler.onOpen();
    };
    this.transport.connect({ ...address, timeoutMs: CONNECT_MS }).then(onConnected, close);
    const setPaused = (pauses: boolean) => {
      isPaused = pauses;
      connection?.[pauses ? 'pause' : 'resume']();
    };
    return {
      write(pieces) {
        const bytes = Buffer.concat(pieces);
        connection?.write(bytes, 0, bytes.length);
      },
      pause: () => setPaused(true),
      resume: () => setPaused(false),
      end: () => connection?.halfClose(),
      destroy: () => close(),
    };
  }
}
