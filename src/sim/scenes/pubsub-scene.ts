/** A simulated cluster with connections that send without waiting, and that record all output in its order. */

import { HANDOVER_MS } from '../../cluster/readiness/handover.ts';
import { encode } from '../../connect/wire/values.ts';
import { PausableTime } from '../../ports/pausable-time.ts';
import { NOBODY } from '../../ports/transport.ts';
import { Argv } from '../../resp/argv.ts';
import { CLIENT_PORT, type Machine } from '../cluster.ts';
import { CALM } from '../world/network.ts';
import { SeededRandom } from '../world/random.ts';
import { ErrorReply, Push, type Resp, RespReader } from '../world/resp-reader.ts';
import { SimTransport } from '../world/transport.ts';
import { GroupScene } from './group-scene.ts';

/** A command as its words, or as one line with spaces between them. */
export type Line = string | readonly string[];

export interface Wire {
  /** The replies and messages that `take` has not returned yet, each with spaces between its parts. */
  readonly received: string[];
  isClosed: boolean;
  send(...lines: Line[]): void;
  /** Waits for the next replies or messages. */
  take(count: number): Promise<string[]>;
  /** Sends a pipeline, and returns its last reply. */
  ask(...lines: Line[]): Promise<string>;
}

/** The commands of each kind of subscription, and the beginning of its messages on a channel. */
export const KINDS = [
  { sub: 'subscribe', unsub: 'unsubscribe', pub: 'publish', head: (name: string) => `message ${name}` },
  { sub: 'psubscribe', unsub: 'punsubscribe', pub: 'publish', head: (name: string) => `pmessage ${name} ${name}` },
  { sub: 'ssubscribe', unsub: 'sunsubscribe', pub: 'spublish', head: (name: string) => `smessage ${name}` },
];

function show(reply: Resp | Push): string {
  if (reply instanceof Push) return show(reply.items);
  if (reply instanceof ErrorReply) return `-${reply.message}`;
  return Array.isArray(reply) ? reply.map(show).join(' ').trim() : String(reply);
}

export class PubSubScene extends GroupScene {
  private wires = 0;
  private keys = 0;

  /** A new cluster may still hand keys over, and its commands would then take leases and further round trips. */
  override play(story: () => Promise<void>): Promise<void> {
    return super.play(() => this.time.sleep(HANDOVER_MS).then(story));
  }

  async wire(at: Machine, resp = 2): Promise<Wire> {
    const n = ++this.wires;
    const transport = new SimTransport(this.network, `wire${n}`, new PausableTime(this.time), new SeededRandom(n));
    const connection = await transport.connect({ host: at.host, port: CLIENT_PORT, timeoutMs: 1000 });
    const wire: Wire = {
      received: [],
      isClosed: false,
      send: (...lines) => {
        const bytes = Buffer.concat(lines.map((line) => encode(typeof line === 'string' ? line.split(' ') : line)));
        connection.write(bytes, 0, bytes.length);
      },
      take: async (count) => {
        await this.time.waitFor(`${count} replies`, () => wire.received.length >= count, 20_000, 0.5);
        return wire.received.splice(0, count);
      },
      ask: async (...lines) => {
        wire.send(...lines);
        return (await wire.take(lines.length)).at(-1)!;
      },
    };
    const reader = new RespReader();
    const onClose = () => {
      wire.isClosed = true;
    };
    const onData = (buf: Buffer, start: number, end: number) => {
      for (const reply of reader.read(buf.latin1Slice(start, end))) wire.received.push(show(reply));
    };
    connection.handler = { ...NOBODY, onData, onEnd: onClose, onClose };
    if (resp === 3) await wire.ask('HELLO 3');
    return wire;
  }

  /** Makes everything that one node sends to another take this many ms. */
  delay(from: Machine, to: Machine, ms: number): void {
    this.network.setFaults(from.host, to.host, { ...CALM, delay: { kind: 'uniform', min: ms, max: ms } });
  }

  /** Returns a new key that this node coordinates. */
  keyAt(machine: Machine): string {
    const { routing, keys } = machine.server!;
    for (;;) {
      const key = `key${++this.keys}`;
      if (routing!.cluster.routeOf(keys.groups.slotOf(key)).coordinator === null) return key;
    }
  }

  /** Returns a new key that this node coordinates, and that has the value 5 at all other replicas but none here. */
  async staleKeyAt(machine: Machine): Promise<string> {
    const key = this.keyAt(machine);
    const writer = this.machines.at(-1)!;
    for (const to of this.machines) this.delay(writer, to, to === machine ? 40 : 1);
    const { internalClients } = writer.server!.dispatch;
    await new Promise((resolve) => {
      const pinned = internalClients.acquire(0, 2, true);
      pinned.sink = resolve;
      internalClients.run(pinned, Argv.from(['SET', key, '5']));
    });
    return key;
  }

  /** Returns the result of the work, and the time that it has taken in ms. */
  async timed<T>(work: Promise<T>): Promise<[result: T, ms: number]> {
    const began = this.time.monotonic();
    return [await work, this.time.monotonic() - began];
  }
}
