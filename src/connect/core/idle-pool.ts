/**
 * Keeps the sockets that short connections have left, so that the next ones need no handshake. A socket serves another
 * program only after its node has confirmed `DYNAMO NEWCLIENT`, and has sent nothing else.
 *
 * That command is sent twice. The first ends the former program's login and id at once. The second goes ahead of
 * the next program's commands, so that the node admits that program by the passwords and users that it has then.
 */
import type { Host } from '../health/host.ts';
import type { Ports, Timer } from '../wire/ports.ts';
import { encode } from '../wire/values.ts';
import type { Channel } from './upstream-connection.ts';

/** The pool holds this many sockets, each for this many ms. */
export const MAX_IDLE_SOCKETS = 128;
export const IDLE_MS = 10_000;

const RESET = encode(['RESET']);
const NEW_CLIENT = encode(['DYNAMO', 'NEWCLIENT']);
const OK = '+OK\r\n';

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

  add(host: Host, channel: Channel): void {
    // Only `RESET` also runs within a transaction, and for a subscriber.
    const idle = { host, channel, since: this.ports.now(), expected: `+RESET\r\n${OK}` };
    const onData = (chunk: Buffer) => {
      const isExpected = chunk.length <= idle.expected.length && idle.expected.startsWith(chunk.toString('latin1'));
      if (isExpected) idle.expected = idle.expected.slice(chunk.length);
      else this.drop(idle);
    };
    channel.handler = { onOpen() {}, onData, onClose: () => this.drop(idle) };
    channel.socket.write([RESET, NEW_CLIENT]);
    if (this.all.push(idle) > MAX_IDLE_SOCKETS) this.drop(this.all[0]);
    this.timer ??= this.ports.after(IDLE_MS, () => this.expire());
  }

  /**
   * Returns the socket to this host that was used last, so that the surplus ones expire. Returns null if there is none.
   */
  take(host: Host): Channel | null {
    const isFit = (idle: Idle) => idle.host === host && idle.expected === '' && idle.since > host.socketsLostAt;
    const at = this.all.findLastIndex(isFit);
    if (at < 0) return null;
    const [{ channel }] = this.all.splice(at, 1);
    channel.socket.write([NEW_CLIENT]);
    channel.hiddenBytes = OK.length;
    return channel;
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
