/**
 * Clients at every node, on several connections each, some with pipelines. They write all kinds of data that the ledger
 * can check. They can be held while the cluster is examined, and are told about nodes that come and go.
 */
import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { eventually, reasonOf, sleep } from '../harness/waiting.ts';
import { Client, connectForLoad } from './client.ts';
import { Collector } from './collections.ts';
import { itemsOf, type Ledger, type Single } from './ledger.ts';
import { Worker } from './queues.ts';
import { Transferrer } from './transfers.ts';

const CONNECTIONS = 3;
/** Commands that one further connection sends at once. */
const PIPELINE = 24;
const COUNTERS = 5;
/** Writes to each key of siblings. The server refuses more than a hundred without a context. */
const WRITES_PER_KEY = 12;
const RESTING_MS = 20;
const RACE_EVERY_MS = 25;
/** Own keys that a client remembers to read and delete. */
const REMEMBERED = 200;

class Writer extends Client {
  /** Keys that it has written, and whose writes were acknowledged. */
  mine: string[] = [];
  serial = 0;
  risen = 0;
}

export class Load {
  private readonly ledger: Ledger;
  private readonly prng: Prng;
  private readonly restMs: number;
  private readonly running = new Map<TestNode, { stop: boolean; ended: Promise<unknown> }>();
  private readonly racers = new Map<TestNode, Redis>();
  private racing: Promise<void> | null = null;
  private stopping = false;
  private held = false;
  private busy = 0;
  private clients = 0;
  private serial = 0;

  /** @param restMs each client rests so long after each step */
  constructor(ledger: Ledger, seed: number, restMs = 0) {
    this.restMs = restMs;
    this.ledger = ledger;
    this.prng = new Prng(seed);
  }

  /** Starts clients of a node. */
  attach(node: TestNode): void {
    const state = { stop: false, ended: Promise.resolve() as Promise<unknown> };
    const identity = () => [node, `${node.name}.${this.clients++}`, this.prng.int(0x7fff_ffff), this.ledger] as const;
    const loops = Array.from({ length: CONNECTIONS }, () => {
      const c = new Writer(...identity());
      return this.run(c, () => this.one(c), state);
    });
    const many = new Writer(...identity());
    loops.push(this.run(many, () => this.batch(many).then(() => true), state));
    for (const c of [new Collector(...identity()), new Worker(...identity()), new Transferrer(...identity())])
      loops.push(this.run(c, () => c.step().then(() => true), state));
    state.ended = Promise.all(loops);
    this.running.set(node, state);
    this.racers.set(node, connectForLoad(node));
    this.racing ??= this.race();
  }

  /** Stops the clients of a node. */
  async detach(node: TestNode): Promise<void> {
    const state = this.running.get(node);
    if (state === undefined) return;
    state.stop = true;
    this.racers.get(node)?.disconnect();
    this.racers.delete(node);
    await state.ended;
    this.running.delete(node);
  }

  /** Stops sending commands. Resolves when all have their replies. */
  async hold(): Promise<void> {
    this.held = true;
    await eventually(() => assert.equal(this.busy, 0, 'commands are under way'));
  }

  release(): void {
    this.held = false;
  }

  async stop(): Promise<void> {
    this.stopping = true;
    await Promise.all([...this.running.keys()].map((m) => this.detach(m)));
    await this.racing;
  }

  /** Runs a client step by step. A step returns whether the client should rest now. */
  private async run(c: Client, step: () => Promise<boolean>, state: { stop: boolean }): Promise<void> {
    while (!state.stop) {
      if (this.held || c.redis.status !== 'ready') {
        await sleep(10);
        continue;
      }
      this.busy++;
      try {
        if (await step()) await sleep(RESTING_MS);
        else if (c.prng.chance(0.3)) await sleep(1);
      } finally {
        this.busy--;
      }
      if (this.restMs > 0) await sleep(this.restMs);
    }
    c.redis.disconnect();
  }

  /** Sends one command, or a read and a write. Returns true when a reply is missing. */
  private async one(c: Writer): Promise<boolean> {
    const dice = c.prng.int(100);
    if (dice < 35) return this.set(c);
    if (dice < 50) return this.incr(c);
    if (dice < 58) return this.del(c);
    if (dice < 70) return this.read(c);
    if (dice < 80) return this.dset(c);
    if (dice < 90) return this.basket(c);
    return this.rise(c);
  }

  private newSingle(c: Writer): [string, Single] {
    const n = c.serial++;
    const single: Single = { value: `<${c.name}:${n}>`.padEnd(20 + (n % 100), '.'), set: 'unknown', deleted: 'no' };
    return [`single:${c.name}:${n}`, single];
  }

  private wasSet(c: Writer, key: string, single: Single, acked: boolean): void {
    single.set = acked ? 'acked' : 'unknown';
    this.ledger.singles.set(key, single);
    if (!acked) return;
    if (c.mine.length < REMEMBERED) c.mine.push(key);
    else c.mine[c.prng.int(REMEMBERED)] = key;
  }

  private async set(c: Writer): Promise<boolean> {
    const [key, single] = this.newSingle(c);
    const answer = await c.ask(`SET ${key}`, c.redis.set(key, single.value));
    this.wasSet(c, key, single, answer !== null);
    return answer === null;
  }

  private async incr(c: Writer): Promise<boolean> {
    const key = `counter:${c.prng.int(COUNTERS)}`;
    const answer = await c.ask(`INCR ${key}`, c.redis.incr(key));
    this.ledger.incremented(this.ledger.counters, key, answer?.reply ?? null);
    return answer === null;
  }

  private async del(c: Writer): Promise<boolean> {
    if (c.mine.length === 0) return false;
    const [key] = c.mine.splice(c.prng.int(c.mine.length), 1);
    const single = this.ledger.singles.get(key)!;
    single.deleted = 'unknown';
    const answer = await c.ask(`DEL ${key}`, c.redis.del(key));
    if (answer?.reply === 1) single.deleted = 'acked';
    else if (answer !== null) this.ledger.surprise(`DEL of ${key} on ${c.node.name} found nothing there`);
    return answer === null;
  }

  private async read(c: Writer): Promise<boolean> {
    if (c.mine.length === 0) return false;
    const key = c.prng.pick(c.mine);
    const { value } = this.ledger.singles.get(key)!;
    const answer = await c.ask(`GET ${key}`, c.redis.get(key));
    if (answer !== null && answer.reply !== value)
      this.ledger.surprise(`GET ${key} on ${c.node.name} gave ${answer.reply}`);
    return answer === null;
  }

  private async rise(c: Writer): Promise<boolean> {
    const key = `rising:${c.name}`;
    const value = ++c.risen;
    let known = this.ledger.rising.get(key);
    if (known === undefined) this.ledger.rising.set(key, (known = { acked: 0, unknown: new Set() }));
    const answer = await c.ask(`SET ${key}`, c.redis.set(key, String(value)));
    if (answer === null) known.unknown.add(value);
    else known.acked = value;
    return answer === null;
  }

  /** Writes a version without having read the others. */
  private async dset(c: Writer): Promise<boolean> {
    const n = this.serial++;
    const key = `blind:${Math.floor(n / WRITES_PER_KEY)}`;
    const value = `${c.name}-${n}`;
    const { writes } = this.ledger.versions(this.ledger.blind, key);
    const write = { outcome: 'unknown' as 'unknown' | 'acked', covers: [] };
    writes.set(value, write);
    const answer = await c.ask(`DSET ${key}`, c.redis.call('DSET', key, value));
    if (answer !== null) write.outcome = 'acked';
    return answer === null;
  }

  /** Reads a basket with all its versions, and writes one that replaces them. */
  private async basket(c: Writer): Promise<boolean> {
    const n = this.serial++;
    const key = `basket:${Math.floor(n / (2 * WRITES_PER_KEY))}`;
    const read = await c.ask(`DGET ${key}`, c.redis.call('DGET', key) as Promise<[string, string[]]>);
    if (read === null) return true;
    if (!Array.isArray(read.reply)) throw new Error(`DGET on ${c.name} gave no versions: ${c.last.join(' | ')}`);
    const [context, versions] = read.reply;
    const value = [...new Set([...versions.flatMap(itemsOf), `${c.name}-${n}`])].join();
    const { writes } = this.ledger.versions(this.ledger.baskets, key);
    const write = { outcome: 'unknown' as 'unknown' | 'acked', covers: versions };
    writes.set(value, write);
    const answer = await c.ask(`DSET ${key} ${value}`, c.redis.call('DSET', key, value, 'CONTEXT', context));
    if (answer !== null) write.outcome = 'acked';
    return answer === null;
  }

  /** Sends many commands at once, and records each reply. */
  private async batch(c: Writer): Promise<boolean> {
    const pipeline = c.redis.pipeline();
    const settle: ((reply: unknown, error: Error | null) => void)[] = [];
    for (let i = 0; i < PIPELINE; i++) {
      if (c.prng.chance(0.3)) {
        const key = `counter:${c.prng.int(COUNTERS)}`;
        pipeline.incr(key);
        settle.push((reply, error) =>
          this.ledger.incremented(this.ledger.counters, key, error === null ? Number(reply) : null),
        );
      } else {
        const [key, single] = this.newSingle(c);
        pipeline.set(key, single.value);
        settle.push((_, error) => this.wasSet(c, key, single, error === null));
      }
    }
    const answers = await pipeline.exec().catch((error) => {
      this.ledger.error(c.node.name, reasonOf(error));
      return null;
    });
    let failed = false;
    settle.forEach((tell, i) => {
      const [error, reply] = answers === null ? [new Error('no answer'), null] : answers[i];
      tell(reply, error);
      if (error === null) {
        this.ledger.acks++;
      } else {
        failed = true;
        this.ledger.unknown++;
        if (answers !== null) this.ledger.error(c.node.name, error.message);
      }
    });
    return failed;
  }

  /** One client at each node tries to get the same lock at the same moment. */
  private async race(): Promise<void> {
    for (let n = 0; !this.stopping; n++) {
      await sleep(Math.max(RACE_EVERY_MS, this.restMs));
      if (this.held) continue;
      this.busy++;
      const key = `race:${n}`;
      const race = { winners: [] as string[], unknown: [] as string[], losers: 0 };
      this.ledger.races.set(key, race);
      await Promise.all(
        [...this.racers].map(async ([node, redis]) => {
          if (redis.status !== 'ready') return;
          try {
            const reply = await redis.set(key, node.name, 'NX');
            if (reply === 'OK') race.winners.push(node.name);
            else race.losers++;
            this.ledger.acks++;
          } catch (error) {
            race.unknown.push(node.name);
            this.ledger.unknown++;
            this.ledger.error(node.name, reasonOf(error));
          }
        }),
      );
      this.busy--;
    }
  }
}
