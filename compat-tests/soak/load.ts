/**
 * A steady load like that of ordinary programs: sessions, a queue, leaderboards, counters, streams, scripts, messages,
 * and connections that come and go. `rough-use.ts` adds harder patterns. All data expires or is bounded, so its amount
 * levels off.
 */

import { Redis } from 'ioredis';
import { HOST } from '../harness/clients.ts';
import { Prng } from '../harness/prng.ts';
import { arrival, reasonOf, sleep } from '../harness/waiting.ts';
import { type Pattern, ROUGH_KEYS, roughPatterns } from './rough-use.ts';

export interface Pace {
  /** Units of work a second, of two or three commands each. */
  rate: number;
  /** How long sessions live, at least and at most. */
  sessionSeconds: readonly [number, number];
}

/** Such sessions live longer than the 30 s for which a server keeps deadlines in memory. */
export const SESSION_SECONDS = [34, 45] as const;
const USERS = 20_000;
const PLAYERS = 5000;
const KEPT = 200;
export const COUNTERS = Array.from({ length: KEPT }, (_, i) => `kept:${i}`);
/** The keys without a TTL: the counters, the queue, the leaderboard, the streams and a page. */
export const LASTING_KEYS: ReadonlySet<string> = new Set([...COUNTERS, 'jobs', 'board', 'events', ...ROUGH_KEYS]);
const STREAM_ENTRIES = 2000;
/** A client that waits for its next turn notices the end of the load within this many ms. */
const LONGEST_SLEEP_MS = 200;
const LIMITER = `local n = redis.call('INCR', KEYS[1])
if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return n`;

const prng = new Prng(1);
const random = (n: number) => prng.int(n);

export interface Wait {
  /** When the wait ended, and how long it was, in ms. */
  end: number;
  ms: number;
  port: number;
}

export class Load {
  commands = 0;
  /** Acknowledged increments of COUNTERS. */
  increments = 0;
  /** Error replies and broken connections, with their times. */
  readonly errors: { text: string; at: number }[] = [];
  /** The longest waits since the last look. */
  private waits: Wait[] = [];
  /** The last acknowledged value of each key without a deadline. */
  private readonly kept = new Map<string, number>();
  private readonly clients = new Set<Redis>();
  private readonly loops: Promise<void>[] = [];
  private readonly ports: readonly number[];
  private readonly sessionSeconds: () => number;
  private running = true;

  constructor(ports: readonly number[], { rate, sessionSeconds: [least, most] }: Pace) {
    this.sessionSeconds = () => least + random(most - least + 1);
    this.ports = ports;
    const shares: [number, (redis: Redis) => Promise<unknown>][] = [
      [30, (redis) => this.session(redis)],
      [10, (redis) => this.profile(redis)],
      [15, (redis) => this.produce(redis)],
      [15, (redis) => this.score(redis)],
      [10, (redis) => this.limit(redis)],
      [5, (redis) => redis.publish('news', 'x'.repeat(50))],
      [10, (redis) => this.keep(redis)],
      [5, (redis) => redis.xadd('events', 'MAXLEN', '~', STREAM_ENTRIES, '*', 'user', random(USERS), 'type', 'click')],
    ];
    for (const [share, work] of shares) this.every(100_000 / (share * rate), work);
    for (const { everyMs, work, isLong } of roughPatterns()) this.every(everyMs, work, isLong);
    this.consume();
    this.follow();
    this.listen();
    this.every(500, () => this.visit());
  }

  private connect(port = this.ports[random(this.ports.length)]): Redis {
    const redis = new Redis({ host: HOST, port, retryStrategy: () => 200, maxRetriesPerRequest: null });
    redis.on('error', (error) => this.failed(error));
    this.clients.add(redis);
    return redis;
  }

  private failed(error: unknown): void {
    if (this.running) this.errors.push({ text: String(error), at: Date.now() });
  }

  /** Repeats the work of one client at an interval in ms. After a delay the missed repetitions are not made up for. */
  private every(ms: number, work: Pattern['work'], isLong = false): void {
    const redis = this.connect();
    const loop = async () => {
      for (let next = Date.now(), turn = 0; this.running; turn++) {
        const started = Date.now();
        await work(redis, turn).catch((error) => this.failed(error));
        this.commands++;
        const now = Date.now();
        if (now - started > 50 && !isLong)
          this.waits.push({ end: now, ms: now - started, port: Number(redis.options.port) });
        next = Math.max(next + ms, now - 100);
        while (this.running && next > Date.now()) await sleep(Math.min(LONGEST_SLEEP_MS, next - Date.now()));
      }
    };
    this.loops.push(loop());
  }

  private async session(redis: Redis): Promise<void> {
    const id = `session:${random(1e9)}`;
    await redis.set(id, JSON.stringify({ id, user: random(USERS), seen: Date.now() }), 'EX', this.sessionSeconds());
    await redis.get(id);
  }

  private async profile(redis: Redis): Promise<void> {
    const key = `profile:${random(USERS)}`;
    await redis.hset(key, 'name', 'Ada', 'city', 'Ulm', 'visits', random(100));
    await redis.expire(key, this.sessionSeconds());
    await redis.call('HEXPIRE', key, Math.max(1, this.sessionSeconds() - 10), 'FIELDS', 1, 'visits').catch((error) => {
      // Redis 7.0 lacks it
      if (!/unknown command/.test(String(error))) throw error;
    });
  }

  private async produce(redis: Redis): Promise<void> {
    await redis.lpush('jobs', `${Date.now()}:${'x'.repeat(100)}`);
  }

  private async score(redis: Redis): Promise<void> {
    await redis.zincrby('board', 1 + random(10), `player:${random(PLAYERS)}`);
    const minute = `board:${Math.floor(Date.now() / 60_000)}`;
    await redis.multi().zadd(minute, random(1000), random(PLAYERS)).expire(minute, this.sessionSeconds()).exec();
    await redis.zrevrange('board', 0, 9, 'WITHSCORES');
  }

  private async limit(redis: Redis): Promise<void> {
    // a key for each minute, or one key that begins again all the time
    const minute = Math.floor(Date.now() / 60_000);
    if (random(4) > 0) await redis.eval(LIMITER, 1, `limit:${random(USERS)}:${minute}`, this.sessionSeconds() * 1000);
    else await redis.eval(LIMITER, 1, 'limit:all', 200);
  }

  private async keep(redis: Redis): Promise<void> {
    const key = COUNTERS[random(KEPT)];
    const value = await redis.incr(key);
    this.increments++;
    this.kept.set(key, Math.max(value, this.kept.get(key) ?? 0));
  }

  /** Takes jobs from the queue, like a worker. */
  private consume(): void {
    const redis = this.connect();
    const loop = async () => {
      while (this.running) {
        const taken = await redis.brpop('jobs', 1).catch((error) => this.failed(error));
        if (taken) await redis.lpop('jobs', 50).catch((error) => this.failed(error));
        this.commands++;
      }
    };
    this.loops.push(loop());
  }

  /** Reads the stream with a consumer group. */
  private follow(): void {
    const redis = this.connect();
    const loop = async () => {
      await redis.xgroup('CREATE', 'events', 'readers', '0', 'MKSTREAM').catch(() => {});
      while (this.running) {
        const found = await redis
          .xreadgroup('GROUP', 'readers', 'one', 'COUNT', 100, 'BLOCK', 1000, 'STREAMS', 'events', '>')
          .catch((error) => this.failed(error));
        const ids = ((found as [string, [string][]][] | null)?.[0]?.[1] ?? []).map(([id]) => id);
        if (ids.length > 0) await redis.xack('events', 'readers', ...ids).catch((error) => this.failed(error));
        this.commands++;
      }
    };
    this.loops.push(loop());
  }

  private listen(): void {
    for (const port of this.ports) void this.connect(port).subscribe('news');
  }

  /** A client that connects, sends a few commands and leaves, sometimes without QUIT. */
  private async visit(): Promise<void> {
    const redis = this.connect();
    await redis.get(`kept:${random(KEPT)}`);
    this.clients.delete(redis);
    if (random(2) === 0) redis.disconnect();
    else await redis.quit();
  }

  takeWaits(): Wait[] {
    const { waits } = this;
    this.waits = [];
    return waits;
  }

  /** Ends the load. Resolves with the replies and the acknowledged writes that are missing. */
  async stop(): Promise<string[]> {
    this.running = false;
    const lost: string[] = [];
    await arrival('the last replies', Promise.all(this.loops)).catch((error) => lost.push(reasonOf(error)));
    const redis = this.connect();
    for (const [key, value] of this.kept) {
      const now = Number(await redis.get(key));
      if (now < value) lost.push(`${key} is ${now}, ${value} was acknowledged`);
    }
    for (const client of this.clients) client.disconnect();
    return lost;
  }
}
