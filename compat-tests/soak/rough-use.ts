/**
 * Patterns that have exhausted or stalled long-running servers: a pipeline that is written before it is read, ever-new
 * scripts and consumers, a suspended `MONITOR`, a full table of client-side caching, short TTLs, and costly searches.
 * Each keeps a bounded amount of data, so the server's memory must level off.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import type { Redis } from 'ioredis';
import { HOST } from '../harness/clients.ts';
import { encodeCommand } from '../harness/raw-connection.ts';
import { arrival } from '../harness/waiting.ts';

const TASKS = 'tasks';
/** The keys without a TTL that these patterns leave. */
export const ROUGH_KEYS = [TASKS, 'page'];
const LOADED_SCRIPTS = 600;
const KEPT_CONSUMERS = 1000;
const TRACKED_KEYS = 5000;
const PAGE = 'x'.repeat(100_000);
/** So many reads of a page exceed the 8 MB of replies that a client may leave unread. */
const PAGES = 160;

export interface Pattern {
  /** The interval between two units of work, in ms. */
  everyMs: number;
  /** True if a unit takes long by its nature, so that its duration is no wait. */
  isLong?: boolean;
  work(redis: Redis, turn: number): Promise<unknown>;
}

/** A Redis without modules lacks search. */
const unlessUnknown = (error: unknown) => assert.match(String(error), /unknown command/);

async function unreadSocket({ options }: Redis): Promise<Socket> {
  const socket = connect({ host: HOST, port: options.port! }).pause();
  await once(socket, 'connect');
  return socket.on('error', () => {}).unref();
}

async function writeThenRead(redis: Redis): Promise<void> {
  await redis.set('page', PAGE);
  const socket = await unreadSocket(redis);
  const pair = [encodeCommand(['GET', 'page']), encodeCommand(['PUBLISH', 'unheard', PAGE])];
  const commands = Buffer.concat([...Array.from({ length: PAGES }, () => pair).flat(), encodeCommand(['QUIT'])]);
  await arrival('the end of a large write', new Promise((resolve) => socket.write(commands, resolve)));
  await arrival('the replies to a large pipeline', once(socket.resume(), 'end'));
  assert.equal(socket.bytesRead, PAGES * `$${PAGE.length}\r\n${PAGE}\r\n:0\r\n`.length + '+OK\r\n'.length);
}

async function runNewScript(redis: Redis, turn: number): Promise<void> {
  await redis.script('LOAD', `return 'loaded ${turn % LOADED_SCRIPTS}'`);
  assert.equal(await redis.eval(`return ${turn}`, 0), turn);
}

async function readAsNewConsumer(redis: Redis, turn: number): Promise<void> {
  const nameOf = (n: number) => `worker-${redis.options.port}-${n}`;
  if (turn === 0) await redis.xgroup('CREATE', TASKS, 'all', '0', 'MKSTREAM').catch(() => {});
  await redis.xadd(TASKS, 'MAXLEN', 100, '*', 'task', turn);
  await redis.xreadgroup('GROUP', 'all', nameOf(turn), 'COUNT', 1, 'STREAMS', TASKS, '>');
  await redis.xgroup('DELCONSUMER', TASKS, 'all', nameOf(turn - KEPT_CONSUMERS));
}

async function trackNewKeys(redis: Redis, turn: number): Promise<void> {
  if (turn === 0) await redis.config('SET', 'tracking-table-max-keys', TRACKED_KEYS);
  if (turn === 0) await redis.call('CLIENT', 'TRACKING', 'ON');
  await redis.mget(Array.from({ length: 50 }, (_, i) => `{cached}:${turn}:${i}`));
}

async function search(redis: Redis, turn: number): Promise<void> {
  if (turn === 0)
    await redis.call('FT.CREATE', 'notes', 'PREFIX', 1, 'note:', 'SCHEMA', 'text', 'TEXT').catch(() => {});
  const prefixes = Array.from({ length: 4000 }, (_, i) => `ab${i}*`).join('|');
  await redis.call('FT.SEARCH', 'notes', prefixes, 'LIMIT', 0, 0, 'DIALECT', 2).catch(unlessUnknown);
  const contains = `contains("${'a'.repeat(50_000)}", "${'a'.repeat(20_000)}b${'a'.repeat(20_000)}")`;
  await redis.call('FT.AGGREGATE', 'notes', '*', 'LIMIT', 0, 1, 'APPLY', contains, 'AS', 'x').catch(unlessUnknown);
}

export function roughPatterns(): Pattern[] {
  let monitor: Socket | null = null;
  const suspendMonitor = async (redis: Redis) => {
    monitor?.destroy();
    monitor = await unreadSocket(redis);
    monitor.write(encodeCommand(['MONITOR']));
  };
  return [
    { everyMs: 30_000, isLong: true, work: writeThenRead },
    { everyMs: 50, work: runNewScript },
    { everyMs: 100, work: readAsNewConsumer },
    { everyMs: 45_000, work: suspendMonitor },
    { everyMs: 200, work: trackNewKeys },
    { everyMs: 20, work: (redis, turn) => redis.set(`brief:${turn}`, 'x'.repeat(500), 'EX', 1) },
    {
      everyMs: 100,
      work: (redis, turn) => redis.multi().hset(`note:${turn}`, 'text', `ab${turn}x`).expire(`note:${turn}`, 1).exec(),
    },
    { everyMs: 20_000, isLong: true, work: search },
  ];
}
