/**
 * Programs on the real client core, whose every write can be counted. Most use a key for one request only, so a request
 * that has run twice, or has run although its program was told otherwise, shows in the final value.
 */

import { Backend } from '../../connect/core/backend.ts';
import { Party } from '../../connect/health/choice.ts';
import { sleep } from '../../ports/clock.ts';
import { type Verdict, verdict } from '../checkers/verdict.ts';
import { CLIENT_PORT, mix, type SimCluster } from '../cluster.ts';
import { CircuitPorts } from '../world/circuit-ports.ts';
import { SeededRandom } from '../world/random.ts';
import type { Resp } from '../world/resp-reader.ts';
import { type Process, Program } from './program.ts';

/** The prefix of the keys in a group, and that of the ordinary keys. */
export const [GROUP, ORDINARY] = ['g:', 'o:'];
const THINK_MS = 120;
const PLAIN_PAUSE_MS = 200;
const PLAIN_TIMEOUT_MS = 5000;
const INCR = "return(redis.call('INCR',KEYS[1]))";
const INCR_UNNAMED = "return(redis.call('INCR',ARGV[1]))";
const GET = "return(redis.call('GET',KEYS[1]))";
const PUBLISH = "redis.call('GET',KEYS[1]);redis.call('PUBLISH','news',ARGV[1]);return(1)";
const BROADCAST = "redis.call('PUBLISH','news',ARGV[1]);redis.call('PUBLISH','news',ARGV[2]);return(1)";
const WRITE_AND_PUBLISH = "redis.call('PUBLISH','news',ARGV[1]);return(redis.call('INCR',KEYS[1]))";
const KINDS = [
  'single',
  'script',
  'reads',
  'multi',
  'shared',
  'shared',
  'push',
  'publish',
  'broadcast',
  'message',
  'messages',
  'news',
];

const isDoubt = (reply: Resp) => reply === 'INDOUBT';
const isError = (reply: Resp) => typeof reply === 'string' && /^[A-Z]{3,}$/.test(reply) && reply !== 'QUEUED';

export interface SimProcess extends Process {
  readonly ports: CircuitPorts;
}

export class SessionWorkload {
  readonly processes: SimProcess[];
  /** The errors that programs have got, each with the prefix of its key, and the items that no program has got. */
  readonly errors: { prefix: string; code: string; isOvertaken: boolean }[] = [];
  readonly lostItems: string[] = [];
  /** The acknowledged messages that a subscriber has missed without a notice, or has heard behind a later one. */
  readonly lostMessages: string[] = [];
  readonly lateMessages: string[] = [];
  /** For each key of one request, the reply to its increment. */
  private readonly singles = new Map<string, Resp>();
  private readonly pairs: [string, string][] = [];
  /** For each prefix, the replies to the increments of its shared counter. */
  private readonly shared = new Map<string, Resp[]>();
  private readonly pushes = new Map<string, Resp>();
  private readonly popped: string[] = [];
  /** For each message, its publisher and the reply. A publisher sends its messages in the order of their numbers. */
  private readonly publishes = new Map<string, { by: object; reply: Resp }>();
  readonly listeners: Program[] = [];
  private readonly order = verdict('told replies fit one order');
  private readonly loops: Promise<void>[] = [];
  private isOver = false;
  private lastName = 0;
  private readonly prefixes: readonly string[];
  private readonly trace: SimCluster['trace'];
  private readonly random: SeededRandom;

  constructor(cluster: SimCluster, seed: number, prefixes: readonly string[], processes: number) {
    this.prefixes = prefixes;
    this.trace = cluster.trace;
    this.random = new SeededRandom(mix(seed, 40));
    const addresses = cluster.machines.map(({ host }) => ({ host, port: CLIENT_PORT }));
    this.processes = Array.from({ length: processes }, (_, i) => {
      const ports = new CircuitPorts(cluster.network, cluster.time, `10.4.0.${i + 1}`, mix(seed, 50 + i));
      return { ports, party: new Party(i % 2 === 0), backend: new Backend(addresses, ports, null) };
    });
  }

  async start(): Promise<void> {
    for (const process of this.processes) this.listeners.push(new Program(process));
    const subscriptions = [['HELLO 3', 'SUBSCRIBE news'], ['SUBSCRIBE news'], ['PSUBSCRIBE n*']];
    await Promise.all(this.listeners.map((listener, i) => listener.send(...subscriptions[i % subscriptions.length])));
    for (const process of this.processes) {
      const [writer, worker] = [new Program(process), new Program(process)];
      // Two loops share one connection, so their requests overlap as in a busy program.
      for (let i = 0; i < 2; i++) this.loop(process, (prefix) => this.write(writer, prefix));
      this.loop(process, (prefix) => this.pop(worker, prefix));
    }
  }

  /** Lets a plain client publish at each node. It stays there, so it sees what a node confirms while that is cut off. */
  publishPlainly(cluster: SimCluster): void {
    for (const { address } of cluster.machines) {
      const by = cluster.client();
      this.loop(this.processes[0], async () => {
        const text = `${ORDINARY}${++this.lastName}`;
        const outcome = await by.call(address, ['PUBLISH', 'news', text], PLAIN_TIMEOUT_MS);
        const failure = outcome.kind !== 'ok' && outcome.message.startsWith('NOREPLICAS') ? 'NOREPLICAS' : 'INDOUBT';
        this.publishes.set(text, { by, reply: outcome.kind === 'ok' ? outcome.reply : failure });
        await cluster.time.sleep(PLAIN_PAUSE_MS);
      });
    }
  }

  async stop(): Promise<void> {
    this.isOver = true;
    await Promise.all(this.loops);
  }

  private loop({ ports }: SimProcess, step: (prefix: string) => Promise<void>): void {
    const run = async () => {
      while (!this.isOver) {
        await step(this.random.pick(this.prefixes));
        await sleep(ports, THINK_MS * this.random.next() ** 2);
      }
    };
    this.loops.push(run());
  }

  private async send(program: Program, prefix: string, ...lines: string[]): Promise<Resp[]> {
    const replies = await program.send(...lines);
    if (replies.some(isError)) this.trace.note(`a program's ${lines.join('; ')} has failed with ${program.lastError}`);
    // In a group, the other loop's script may follow a last read whose reply is on the wire, and may have written its key.
    const isOvertaken = prefix === GROUP && lines.at(-1)!.startsWith('GET') && replies.at(-1) === 'ABORTED';
    for (const [i, reply] of (isOvertaken ? replies.slice(0, -1) : replies).entries())
      if (isError(reply))
        this.errors.push({
          prefix,
          code: String(reply),
          isOvertaken: /^(GET|EVAL_RO) /.test(lines[i]) && reply === 'ABORTED',
        });
    return replies;
  }

  private expect(what: string, reply: Resp, right: Resp): void {
    this.order.judged++;
    if (reply !== right && !isError(reply)) this.order.problems.push(`${what} has replied ${reply}, and not ${right}`);
  }

  private async write(program: Program, prefix: string): Promise<void> {
    const { singles } = this;
    const [key, other] = [0, 1].map(() => `${prefix}${++this.lastName}`);
    const send = (...lines: string[]) => this.send(program, prefix, ...lines);
    const published = (reply: Resp, ...texts: string[]) => {
      for (const text of texts) this.publishes.set(text, { by: program, reply });
    };
    const kind = this.random.pick(KINDS);
    const isVaried = prefix === ORDINARY && this.lastName % 6 === 0;
    if (kind === 'single') singles.set(key, (await send(`INCR ${key}`))[0]);
    else if (kind === 'script')
      singles.set(key, (await send(`EVAL ${isVaried ? `${INCR_UNNAMED} 0` : `${INCR} 1`} ${key}`))[0]);
    else if (kind === 'push') this.pushes.set(key, (await send(`RPUSH ${prefix}list ${key}`))[0]);
    else if (kind === 'publish') published((await send(`EVAL ${PUBLISH} 1 ${key} ${key}`))[0], key);
    else if (kind === 'broadcast') published((await send(`EVAL ${BROADCAST} 0 ${key} ${other}`))[0], key, other);
    else if (kind === 'message') published((await send(`PUBLISH news ${key}`))[0], key);
    else if (kind === 'messages')
      published((await send('MULTI', `PUBLISH news ${key}`, `PUBLISH news ${other}`, 'EXEC'))[3], key, other);
    else if (kind === 'news') {
      const [reply] = await send(`EVAL ${WRITE_AND_PUBLISH} 1 ${key} ${key}`);
      singles.set(key, reply);
      published(reply, key);
    } else if (kind === 'shared') {
      const [reply] = await send(`INCR ${prefix}shared`);
      this.shared.getOrInsertComputed(prefix, () => []).push(reply);
    } else if (kind === 'reads') {
      const [before, reply, after] = await send(
        `${isVaried ? `EVAL_RO ${GET} 1` : 'GET'} ${key}`,
        `INCR ${key}`,
        `GET ${key}`,
      );
      singles.set(key, reply);
      this.expect(`the read before the increment of ${key}`, before, null);
      if (!isDoubt(reply)) this.expect(`the read after the increment of ${key}`, after, reply === 1 ? '1' : null);
    } else {
      const reply = (await send('MULTI', `INCR ${key}`, `INCR ${other}`, 'EXEC'))[3];
      for (const [i, name] of [key, other].entries()) singles.set(name, Array.isArray(reply) ? reply[i] : reply);
      this.pairs.push([key, other]);
    }
  }

  private async pop(program: Program, prefix: string): Promise<void> {
    const [reply] = await this.send(program, prefix, `BLPOP ${prefix}list 0.5`);
    if (Array.isArray(reply)) this.popped.push(String(reply[1]));
    else this.expect('BLPOP', reply, null);
  }

  /**
   * Reads the final values. The cluster must be whole, and its replicas must agree.
   * @param mayMerge true if two sides of a partition may have written, and so have given out the same number or item
   */
  async judge(mayMerge: boolean): Promise<Verdict[]> {
    const reader = new Program(this.processes[0]);
    const read = async (line: string) => {
      const [reply] = await reader.send(line);
      if (isError(reply)) throw new Error(`${line} has failed with ${reply} in a whole cluster`);
      return reply;
    };
    const [once, items] = ['each write runs once', 'each item is there once'].map(verdict);
    const values = new Map<string, number>();
    for (const key of this.keys) if (!key.endsWith('list')) values.set(key, Number(await read(`GET ${key}`)));
    for (const [key, reply] of this.singles) {
      const allowed = reply === 1 ? [1] : isDoubt(reply) ? [0, 1] : isError(reply) ? [0] : [];
      once.judged++;
      if (!allowed.includes(values.get(key)!))
        once.problems.push(`${key} is ${values.get(key)} after the reply ${reply}`);
    }
    for (const [a, b] of this.pairs) if (values.get(a) !== values.get(b)) once.problems.push(`${a} and ${b} differ`);
    for (const [prefix, replies] of this.shared) {
      const numbers = replies.filter((reply) => typeof reply === 'number');
      const [value, most] = [values.get(`${prefix}shared`)!, numbers.length + replies.filter(isDoubt).length];
      if (value < numbers.length || value > most)
        once.problems.push(`${prefix}shared is ${value}, of ${numbers.length} to ${most}`);
      this.order.judged += numbers.length;
      for (const n of repeatsIn(numbers))
        this.order.problems.push(`two increments of ${prefix}shared have replied ${n}`);
    }
    const found = [...this.popped];
    for (const prefix of this.prefixes)
      for (const item of (await read(`LRANGE ${prefix}list 0 -1`)) as string[]) found.push(item);
    for (const item of repeatsIn(found)) items.problems.push(`${item} is there twice`);
    for (const [item, reply] of this.pushes) {
      items.judged++;
      if (typeof reply === 'number' && !found.includes(item)) this.lostItems.push(item);
      if (isError(reply) && !isDoubt(reply) && found.includes(item))
        items.problems.push(`${item} is there after ${reply}`);
    }
    return mayMerge ? [once, this.judgeMessages()] : [once, this.order, items, this.judgeMessages()];
  }

  private judgeMessages(): Verdict {
    const messages = verdict('no message comes twice');
    for (const { messages: heard, gaps } of this.listeners) {
      messages.judged += heard.length;
      for (const text of repeatsIn(heard)) messages.problems.push(`${text} was heard twice`);
      const latest = new Map<object, number>();
      for (const text of heard) {
        const { by, reply } = this.publishes.get(text)!;
        if (isError(reply) && !isDoubt(reply)) messages.problems.push(`${text} was heard after its refusal`);
        if (isDoubt(reply)) continue;
        if (Number(text.slice(2)) < (latest.get(by) ?? 0)) this.lateMessages.push(text);
        latest.set(by, Number(text.slice(2)));
      }
      const all = new Set(heard);
      for (const [text, { reply }] of gaps > 0 ? [] : this.publishes)
        if (!isError(reply) && !all.has(text)) this.lostMessages.push(text);
    }
    return messages;
  }

  get keys(): string[] {
    return [...this.singles.keys(), ...this.prefixes.flatMap((prefix) => [`${prefix}shared`, `${prefix}list`])];
  }
}

function repeatsIn<T>(list: readonly T[]): T[] {
  const seen = new Set<T>();
  return list.filter((item) => seen.size === seen.add(item).size);
}
