/**
 * Simulated publishers that write a key and announce the write, and subscribers that then read the key. The write must
 * be readable at any node when its message arrives (`checkers/messages`).
 *
 * Each publisher has its own keys, to which it writes 1, 2, 3 and so on. A subscriber that receives a number must
 * therefore read that number or a later one.
 */

import type { Heard, Listening, Told } from '../checkers/history.ts';
import { type Machine, mix, type SimCluster } from '../cluster.ts';
import type { Outcome, SimClient } from '../world/client.ts';
import { SeededRandom } from '../world/random.ts';
import { greetWithoutWaiting } from './hasty-subscriber.ts';

const CHANNEL = 'news';
const TIMEOUT_MS = 4000;
/** A subscriber that has lost its connection, or gets none, tries again after this long, in ms. */
const AGAIN_MS = 50;
/** Share of a subscriber's reads that go to its own node. */
const OWN_SHARE = 0.7;
/** Share of a publisher's turns in which it also subscribes without waiting. */
const HASTY_SHARE = 0.1;
/** Messages that are sent at once, at most. */
const MAX_AT_ONCE = 3;

/** A push also wakes waiting clients. */
const KINDS = {
  s: { write: 'set', fields: [], read: (key: string) => ['GET', key] },
  h: { write: 'hset', fields: ['f'], read: (key: string) => ['HGET', key, 'f'] },
  l: { write: 'rpush', fields: [], read: (key: string) => ['LINDEX', key, '-1'] },
} as const;
type Kind = keyof typeof KINDS;

/** The command that tells which number a key has. */
export function readNumber(key: string): string[] {
  return KINDS[key[1] as Kind].read(key);
}

const SCRIPT = "redis.call(ARGV[1], KEYS[1], unpack(ARGV, 4)); return redis.call('publish', ARGV[2], ARGV[3])";

/** A key with numbers that only this client writes. */
interface Counter {
  key: string;
  last: number;
}

export class Messages {
  readonly told: Told[] = [];
  readonly heard: Heard[] = [];
  readonly listening: Listening[] = [];
  private readonly cluster: SimCluster;
  private readonly counters = new Map<string, Counter>();
  private keys = 0;
  private rooms = 0;
  private readonly seed: number;

  constructor(cluster: SimCluster, seed: number) {
    this.cluster = cluster;
    this.seed = seed;
  }

  /** From now on there is a subscriber at each node. */
  listen(): void {
    for (const machine of this.cluster.machines) {
      const random = new SeededRandom(mix(this.seed, 7000 + machine.index));
      void new Subscriber(this, this.cluster, machine, random).listen();
    }
  }

  // ------------------------------------------------------------------ publishing

  /** Has a client write and announce one or more numbers, in a pipeline or one after the other. */
  async tell(client: number, sim: SimClient, machine: Machine, random: SeededRandom): Promise<void> {
    if (random.next() < HASTY_SHARE) await greetWithoutWaiting(this.cluster, machine, `room${++this.rooms}`, random);
    const messages = Array.from({ length: 1 + random.int(MAX_AT_ONCE) }, () => this.next(client, machine, random));
    const isPiped = random.next() < 0.5;
    const steps = messages.flatMap(({ commands, told }) => commands.map((command) => ({ command, told })));
    const { time, trace } = this.cluster;
    const batches = isPiped ? [steps] : steps.map((step) => [step]);
    for (const batch of batches) {
      for (const { told } of batch) told.invokeMs = Math.min(told.invokeMs, time.monotonic());
      const commands = batch.map(({ command }) => command);
      trace.note(`c${client} > ${machine.name} ${commands.map((words) => words.join(' ')).join('; ')}`);
      const outcomes = await sim.pipeline(machine.address, commands, TIMEOUT_MS);
      trace.note(`c${client} < ${machine.name} ${JSON.stringify(outcomes)}`);
      for (const [i, { command, told }] of batch.entries())
        this.note(told, command, outcomes[i], sim.connections, i === batch.length - 1 || batch[i + 1].told !== told);
      // A write that has not succeeded is not announced.
      if (isPiped || outcomes[0].kind === 'ok') continue;
      for (const { told } of messages) this.forget(told.key);
      // The connection may be within a transaction.
      sim.drop();
      break;
    }
  }

  private next(client: number, machine: Machine, random: SeededRandom): { told: Told; commands: string[][] } {
    const kind = 'shl'[random.int(3)] as Kind;
    const dice = random.next();
    const name = `${kind}${client}`;
    let counter = this.counters.get(name);
    if (counter === undefined) {
      counter = { key: `p${kind}${client}x${++this.keys}`, last: 0 };
      this.counters.set(name, counter);
    }
    const isAlone = dice < 0.25 && counter.last > 0;
    if (!isAlone) counter.last++;
    const told: Told = {
      id: this.told.length,
      client,
      connection: 0,
      node: machine.index,
      key: counter.key,
      number: counter.last,
      isWritten: true,
      invokeMs: Number.POSITIVE_INFINITY,
      respondMs: Number.POSITIVE_INFINITY,
      result: 'unknown',
    };
    this.told.push(told);
    const { write, fields } = KINDS[kind];
    const change = [write, told.key, ...fields, String(told.number)];
    const publish = ['publish', CHANNEL, String(told.id)];
    if (isAlone) return { told, commands: [publish] };
    if (dice < 0.5) return { told, commands: [change, publish] };
    if (dice < 0.75) return { told, commands: [['multi'], change, publish, ['exec']] };
    const [, , ...rest] = change;
    return { told, commands: [['eval', SCRIPT, '1', told.key, write, CHANNEL, String(told.id), ...rest]] };
  }

  /** Nobody knows what the key has or will have: it is not written again. */
  private forget(key: string): void {
    const name = key.slice(1, key.indexOf('x'));
    if (this.counters.get(name)?.key === key) this.counters.delete(name);
  }

  private note(told: Told, command: readonly string[], outcome: Outcome, connection: number, isLast: boolean): void {
    told.connection = connection;
    if (outcome.kind !== 'ok') {
      this.forget(told.key);
      const isPlain = /set|push/.test(command[0]);
      for (let id = isPlain ? told.id : told.id + 1; id < this.told.length; id++)
        if (this.told[id].key === told.key) this.told[id].isWritten = false;
      if (/internal error/.test(outcome.message)) this.cluster.problems.push(`${command[0]}: ${outcome.message}`);
    }
    if (!isLast) return;
    told.result = outcome.kind;
    if (outcome.kind === 'ok') told.respondMs = this.cluster.time.monotonic();
  }
}

/** Subscribes at one node, and reads each key that a message announces. */
class Subscriber {
  private readonly messages: Messages;
  private readonly cluster: SimCluster;
  private readonly machine: Machine;
  private readonly random: SeededRandom;
  /** Connections that nobody uses at the moment, by node. */
  private readonly idle = new Map<Machine, SimClient[]>();

  constructor(messages: Messages, cluster: SimCluster, machine: Machine, random: SeededRandom) {
    this.messages = messages;
    this.cluster = cluster;
    this.machine = machine;
    this.random = random;
  }

  async listen(): Promise<void> {
    const { cluster, machine } = this;
    const client = cluster.client();
    const name = machine.index % 2 === 0 ? ['SUBSCRIBE', CHANNEL] : ['PSUBSCRIBE', `${CHANNEL}*`];
    let now: Listening | null = null;
    client.onMessage = (message) => {
      const [kind, ...rest] = message as string[];
      if (/message$/.test(kind)) void this.hear(Number(rest.at(-1)));
      else cluster.problems.push(`${machine.name}: a subscriber received ${JSON.stringify(message)} out of turn`);
    };
    client.onLost = () => {
      if (now !== null) now.toMs = cluster.time.monotonic();
      now = null;
    };
    for (;;) {
      if (now === null) {
        const outcome = await client.call(machine.address, name, TIMEOUT_MS);
        if (outcome.kind === 'ok') {
          now = { node: machine.index, fromMs: cluster.time.monotonic(), toMs: Number.POSITIVE_INFINITY };
          this.messages.listening.push(now);
        }
      }
      await cluster.time.sleep(AGAIN_MS);
    }
  }

  private async hear(id: number): Promise<void> {
    const { cluster, random } = this;
    const at = random.next() < OWN_SHARE ? this.machine : cluster.machines[random.int(cluster.machines.length)];
    const heard: Heard = {
      id,
      node: this.machine.index,
      atMs: cluster.time.monotonic(),
      readAt: at.index,
      doneMs: Number.POSITIVE_INFINITY,
      found: null,
    };
    this.messages.heard.push(heard);
    const idle = this.idle.get(at) ?? [];
    this.idle.set(at, idle);
    const client = idle.pop() ?? cluster.client();
    const outcome = await client.call(at.address, readNumber(this.messages.told[id].key), TIMEOUT_MS);
    idle.push(client);
    if (outcome.kind !== 'ok') return;
    heard.doneMs = cluster.time.monotonic();
    heard.found = Number(outcome.reply);
  }
}
