/**
 * A client at each node, on the keys with one prefix: a counter, a queue, locks and accounts. They send at a fixed
 * rate, and do not wait for replies: otherwise a node that keeps them waiting would hardly show in the counts.
 */
import type { Redis } from 'ioredis';
import { connected, connectTo } from '../harness/clients.ts';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { eventually, reasonOf } from '../harness/waiting.ts';
import { type Remains, Tally } from './tally.ts';

/** Each client sends a command this often, and waits so long for its reply, in ms. */
const PACE_MS = 40;
const REPLY_MS = 10_000;
/** All clients want the same lock for so long, in ms. Nobody releases it. */
const LOCK_MS = 200;
const ACCOUNTS = 5;
const TRANSFER = `redis.call('DECRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])`;
const NOTHING_CHANGED = /^(NOREPLICAS|TRYAGAIN|CLUSTERDOWN|LOADING) |nothing was changed/;

type Outcome = { reply: unknown } | 'refused' | 'in doubt';

export class Clients {
  readonly tally = new Tally();
  /** How often each error has come. */
  readonly errors = new Map<string, number>();
  /** The node that the latest fault has struck; -1 before the first fault. */
  victim = -1;
  /** Counts the writes in doubt whose clients were connected to another node than the victim. */
  inDoubtElsewhere = 0;
  private readonly prefix: string;
  private readonly prng: Prng;
  private readonly connections: Redis[];
  private readonly underWay = new Set<Promise<void>>();
  private timer: NodeJS.Timeout | undefined;
  private jobs = 0;

  constructor(nodes: readonly TestNode[], prefix: string, seed: number) {
    this.prefix = prefix;
    this.prng = new Prng(seed);
    this.connections = nodes.map(({ port }) => connectTo(port, { commandTimeout: REPLY_MS }));
  }

  /** Begins when the keys are served: a new group needs a moment for its first term. */
  async start(): Promise<void> {
    for (const redis of this.connections) {
      await connected(redis);
      await eventually(() => redis.get(`${this.prefix}counter`));
    }
    this.timer = setInterval(() => {
      for (const node of this.connections.keys()) {
        const step = this.step(this.connectionFor(node)).finally(() => this.underWay.delete(step));
        this.underWay.add(step);
      }
    }, PACE_MS);
  }

  /** Resolves when every command has its outcome. */
  async stop(): Promise<void> {
    clearInterval(this.timer);
    await Promise.all(this.underWay);
  }

  close(): void {
    clearInterval(this.timer);
    for (const redis of this.connections) redis.disconnect();
  }

  /** A client whose connection has broken uses the next node until its own is back. */
  private connectionFor(node: number): Redis {
    const inTurn = [...this.connections.slice(node), ...this.connections.slice(0, node)];
    return inTurn.find((redis) => redis.status === 'ready') ?? inTurn[0];
  }

  private async step(redis: Redis): Promise<void> {
    const { prefix, prng, tally } = this;
    const send = (name: string, ...args: string[]) => this.send(redis, name, args);
    switch (prng.pick(['increment', 'read', 'push', 'take', 'lock', 'transfer'] as const)) {
      case 'increment': {
        const outcome = await send('INCR', `${prefix}counter`);
        if (outcome !== 'refused') tally.onIncrement(outcome === 'in doubt' ? null : Number(outcome.reply));
        return;
      }
      case 'read': {
        const atLeast = tally.highest;
        const outcome = await send('GET', `${prefix}counter`);
        if (typeof outcome === 'object') tally.onRead(Number(outcome.reply), atLeast);
        return;
      }
      case 'push': {
        const job = String(this.jobs++);
        if (typeof (await send('RPUSH', `${prefix}waiting`, job)) === 'object') tally.onPushed(job);
        return;
      }
      case 'take': {
        const outcome = await send('LMOVE', `${prefix}waiting`, `${prefix}done`, 'LEFT', 'RIGHT');
        if (typeof outcome === 'object' && outcome.reply !== null) tally.onTaken(String(outcome.reply));
        return;
      }
      case 'lock': {
        const name = `${prefix}lock:${Math.floor(performance.now() / LOCK_MS)}`;
        const outcome = await send('SET', name, 'held', 'NX');
        if (typeof outcome === 'object' && outcome.reply === 'OK') tally.onLocked(name);
        return;
      }
      case 'transfer': {
        const from = prng.int(ACCOUNTS);
        const to = (from + 1 + prng.int(ACCOUNTS - 1)) % ACCOUNTS;
        await send('EVAL', TRANSFER, '2', this.accounts[from], this.accounts[to], String(1 + prng.int(1000)));
      }
    }
  }

  private get accounts(): string[] {
    return Array.from({ length: ACCOUNTS }, (_, i) => `${this.prefix}account:${i}`);
  }

  private async send(redis: Redis, name: string, args: string[]): Promise<Outcome> {
    this.tally.operations++;
    const wasSpared = redis !== this.connections[this.victim];
    try {
      return { reply: await redis.call(name, ...args) };
    } catch (error) {
      const reason = reasonOf(error);
      this.errors.set(reason, (this.errors.get(reason) ?? 0) + 1);
      const isRefused = name === 'GET' || NOTHING_CHANGED.test(reason);
      this.tally[isRefused ? 'refused' : 'inDoubt']++;
      if (!isRefused && wasSpared && redis !== this.connections[this.victim]) this.inDoubtElsewhere++;
      return isRefused ? 'refused' : 'in doubt';
    }
  }

  remains(): Promise<Remains> {
    const { prefix } = this;
    return eventually(async () => {
      const redis = this.connectionFor(0);
      const lists = await Promise.all(['waiting', 'done'].map((list) => redis.lrange(prefix + list, 0, -1)));
      const [counter, ...balances] = (await redis.mget(`${prefix}counter`, ...this.accounts)).map(Number);
      return { counter, jobs: lists.flat(), sum: balances.reduce((a, b) => a + b, 0) };
    });
  }
}
