/**
 * Keeps the sockets that short connections have left, so that the next ones need no handshake. A socket serves another
 * program only after its node has confirmed a `RESET`, and has sent nothing else.
 */
import type { Host } from '../health/host.ts';
import type { Ports, Timer } from '../wire/ports.ts';
import { encode } from '../wire/values.ts';
import type { Settings } from './settings.ts';
import type { Channel } from './upstream-connection.ts';

/** The pool holds this many sockets, each for this many ms. */
export const MAX_IDLE_SOCKETS = 128;
export const IDLE_MS = 10_000;

const RESET = encode(['RESET']);

interface Idle {
  readonly host: Host;
  readonly channel: Channel;
  readonly since: number;
  /** What the node has yet to reply. */
  expected: string;
}

export class IdlePool {
  /** The oldest socket comes first. */
  private readonly all: Idle[] = [];
  private timer: Timer | null = null;
  private readonly ports: Ports;

  constructor(ports: Ports) {
    this.ports = ports;
  }

  get size(): number {
    return this.all.length;
  }

  /** @param settings those of the program that has used the socket */
  add(host: Host, channel: Channel, settings: Settings): void {
    // `RESET` leaves the name and the version of the program's library.
    const requests = settings.libraryFields.map((field) => encode(['CLIENT', 'SETINFO', field, '']));
    const idle = { host, channel, since: this.ports.now(), expected: `${'+OK\r\n'.repeat(requests.length)}+RESET\r\n` };
    const onData = (chunk: Buffer) => {
      const isExpected = chunk.length <= idle.expected.length && idle.expected.startsWith(chunk.toString('latin1'));
      if (isExpected) idle.expected = idle.expected.slice(chunk.length);
      else this.drop(idle);
    };
    channel.handler = { onOpen() {}, onData, onClose: () => this.drop(idle) };
    channel.socket.write([...requests, RESET]);
    if (this.all.push(idle) > MAX_IDLE_SOCKETS) this.drop(this.all[0]);
    this.timer ??= this.ports.after(IDLE_MS, () => this.expire());
  }

  /**
   * Returns the socket to this host that was used last, so that the surplus ones expire. Returns null if there is none.
   */
  take(host: Host): Channel | null {
    const isFit = (idle: Idle) => idle.host === host && idle.expected === '' && idle.since > host.socketsLostAt;
    const at = this.all.findLastIndex(isFit);
    return at < 0 ? null : this.all.splice(at, 1)[0].channel;
  }

  clear(): void {
    while (this.all.length > 0) this.drop(this.all[0]);
    this.timer?.cancel();
    this.timer = null;
  }

  private expire(): void {
    const { all, ports } = this;
    const leftMs = () => all[0].since + IDLE_MS - ports.now();
    while (all.length > 0 && leftMs() <= 0) this.drop(all[0]);
    this.timer = all.length === 0 ? null : ports.after(Math.ceil(leftMs()), () => this.expire());
  }

  private drop(idle: Idle): void {
    const at = this.all.indexOf(idle);
    if (at >= 0) this.all.splice(at, 1)[0].channel.socket.destroy();
  }
}
