/** For the tests of the bus: a node that has nothing but a bus, and records what happens on it. */
import { Bus } from '../cluster/bus/bus.ts';
import type { Hello } from '../cluster/bus/handshake.ts';
import type { Link } from '../cluster/bus/link.ts';
import { type BusListener, IGNORE_BUS_EVENTS } from '../cluster/bus/listener.ts';
import type { BusOptions } from '../cluster/bus/options.ts';
import { QuietLog } from './world/quiet-log.ts';

export const idOf = (i: number) => i.toString(16).padStart(40, '0');
const numberOf = ({ nodeId }: Link) => Number.parseInt(nodeId, 16);

/** Options of the bus. `hi` overrides what the node sends about itself in the handshake. */
export type BusNodeOptions = Partial<BusOptions> & { hi?: Partial<Hello> };
type Ports = Pick<BusOptions, 'transport' | 'clock' | 'timers' | 'random'>;

export class BusNode {
  readonly id: string;
  readonly bus: Bus;
  readonly log = new QuietLog();
  /** What has happened, in order: `up 2`, `down 2`, `2: 16 payload`. */
  readonly events: string[] = [];
  readonly refusals: string[] = [];
  /** Records the events of the bus. A test may replace its methods. */
  readonly listener: BusListener = {
    ...IGNORE_BUS_EVENTS,
    onUp: (link) => this.events.push(`up ${numberOf(link)}`),
    onDown: (link) => this.events.push(`down ${numberOf(link)}`),
    onFrame: (link, kind, buf, start, end) =>
      this.events.push(`${numberOf(link)}: ${kind} ${buf.latin1Slice(start, end)}`),
    onRefused: (_address, why) => this.refusals.push(why),
  };
  address = '';
  hello: Hello;

  constructor(i: number, { hi, ...options }: Ports & BusNodeOptions) {
    this.id = idOf(i);
    this.hello = { nodeId: this.id, clusterId: '', generation: 1, run: 0, bus: '', client: `client:${i}`, ...hi };
    this.bus = new Bus({ log: this.log, hello: () => this.hello, secret: 'sesame', tls: null, ...options });
    this.bus.start(this.listener);
  }

  async listen(): Promise<this> {
    this.address = await this.bus.listen('127.0.0.1', 0);
    this.hello = { ...this.hello, bus: this.address };
    return this;
  }
}

export const areLinked = (a: BusNode, b: BusNode) => a.bus.link(b.id) !== null && b.bus.link(a.id) !== null;

export function send(link: Link | null, text: string, kind = 16): boolean {
  const bytes = Buffer.from(text, 'latin1');
  return link!.send(kind, bytes, 0, bytes.length);
}
