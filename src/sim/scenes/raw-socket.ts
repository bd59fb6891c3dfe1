/** A client socket that keeps all bytes that it receives, for scenes about pushes and half-closed connections. */
import { PausableTime } from '../../ports/pausable-time.ts';
import { type Connection, NOBODY } from '../../ports/transport.ts';
import { CLIENT_PORT, type Machine, type SimCluster } from '../cluster.ts';
import { SeededRandom } from '../world/random.ts';
import { SimTransport } from '../world/transport.ts';

const CONNECT_MS = 5000;
/** A command that was sent this many ms ago has its reply, or has begun to wait. */
const STEP_MS = 30;

/** All raw sockets of a cluster come from one host. */
const transports = new WeakMap<SimCluster, SimTransport>();

export class RawSocket {
  /** What has arrived since the last `send`, as latin1 text. */
  received = '';
  isEnded = false;
  readonly connection: Connection;
  private readonly cluster: SimCluster;

  private constructor(cluster: SimCluster, connection: Connection) {
    this.cluster = cluster;
    this.connection = connection;
    connection.handler = {
      ...NOBODY,
      onData: (buf, start, end) => {
        this.received += buf.latin1Slice(start, end);
      },
      onEnd: () => {
        this.isEnded = true;
        connection.destroy();
      },
    };
  }

  static async open(cluster: SimCluster, { host }: Machine, ...lines: string[]): Promise<RawSocket> {
    const { network, time } = cluster;
    const transport =
      transports.get(cluster) ?? new SimTransport(network, '10.3.0.2', new PausableTime(time), new SeededRandom(1));
    transports.set(cluster, transport);
    const socket = new RawSocket(cluster, await transport.connect({ host, port: CLIENT_PORT, timeoutMs: CONNECT_MS }));
    if (lines.length > 0) await socket.send(...lines);
    socket.received = '';
    return socket;
  }

  /** Sends inline commands, and resolves with what has arrived a moment later. */
  async send(...lines: string[]): Promise<string> {
    const bytes = Buffer.from(lines.map((line) => `${line}\r\n`).join(''), 'latin1');
    this.received = '';
    this.connection.write(bytes, 0, bytes.length);
    await this.cluster.time.sleep(STEP_MS);
    return this.received;
  }
}
