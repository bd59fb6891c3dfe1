/**
 * The data of the measurement: sessions, a queue of BullMQ in a group, and three large collections. Each value begins
 * with its own number, so that a reader can check it without a record of what was written.
 */
import assert from 'node:assert/strict';
import { Queue } from 'bullmq';
import type { Redis } from 'ioredis';
import { PORTS } from '../../../src/cli/init/node-config.ts';
import { appLogin, HOSTS, type Rehearsal } from './rehearsal.ts';

const VALUE_BYTES = 100;
/** Only a measurement with few keys has fewer than these. */
const JOBS = 100_000;
const ITEMS = 1_000_000;
const EXPIRING_KEYS = 1_000_000;
/** A command of the fill has this many keys, items or jobs, and this many commands are under way. */
const BATCH = 250;
const DEPTH = 8;
/** A check of the data reads this many sessions, and as many jobs and items. */
const SAMPLES = 1000;

const QUEUE = 'mail';
/** BullMQ keeps a queue in these keys, beside one for each job. */
const QUEUE_KEYS = ['id', 'meta', 'wait', 'marker', 'events'];
export const COLLECTIONS = { hash: 'large:hash', zset: 'large:zset', list: 'large:list' } as const;

export interface Shape {
  sessions: number;
  jobs: number;
  /** The number of items in each collection. */
  items: number;
  /** The number of further keys that the step `expiry` writes. */
  expiring: number;
  /** The number of all keys. */
  keys: number;
}

export function shapeOf(sessions: number): Shape {
  const jobs = Math.min(JOBS, Math.ceil(sessions / 10));
  const keys = sessions + jobs + QUEUE_KEYS.length + Object.keys(COLLECTIONS).length;
  return { sessions, jobs, items: Math.min(ITEMS, sessions), expiring: Math.min(EXPIRING_KEYS, sessions), keys };
}

export const SESSION_PREFIX = 'session:';
export const sessionKey = (n: number) => `${SESSION_PREFIX}${n}`;
export const jobKey = (n: number) => `bull:${QUEUE}:${n + 1}`;
export const itemName = (n: number) => `item:${n}`;
export const shortValue = (n: number, version = 0) => `${n}:${version}`;
export const longValue = (n: number, version = 0) => shortValue(n, version).padEnd(VALUE_BYTES, '.');
export const isValueOf = (n: number, value: string | null) => value?.startsWith(`${n}:`) === true;
export const below = (count: number) => Math.floor(Math.random() * count);

/** Calls `write` for all numbers below `count`, in batches. */
export async function inBatches(count: number, write: (numbers: number[]) => Promise<unknown>, depth = DEPTH) {
  let next = 0;
  const writer = async () => {
    while (next < count) await write(Array.from({ length: Math.min(BATCH, count - next) }, () => next++));
  };
  await Promise.all(Array.from({ length: depth }, writer));
}

/** Returns a connection to the node that runs all commands, which spares a bulk of them the forwarding. */
export async function atLead(cluster: Rehearsal): Promise<Redis> {
  const { singleCoordinator } = await cluster.status();
  return cluster.admin(singleCoordinator?.split(':')[0] ?? HOSTS[0]);
}

export async function fill(cluster: Rehearsal, { sessions, jobs, items }: Shape): Promise<void> {
  const client = await atLead(cluster);
  const { hash, zset, list } = COLLECTIONS;
  const connection = { ...appLogin(cluster.folder), host: client.options.host, port: PORTS.client };
  const queue = new Queue(QUEUE, { connection });
  const jobOf = (n: number) => ({ name: shortValue(n), data: longValue(n) });
  // One batch at a time gives each job the id that follows from its number.
  await inBatches(jobs, (numbers) => queue.addBulk(numbers.map(jobOf)), 1).finally(() => queue.close());
  const write = (count: number, head: string[], wordsOf: (n: number) => string[]) =>
    inBatches(count, (numbers) => client.call(head[0], head.slice(1).concat(numbers.flatMap(wordsOf))));
  await write(items, ['HSET', hash], (n) => [itemName(n), shortValue(n)]);
  await write(items, ['ZADD', zset], (n) => [String(n), itemName(n)]);
  await write(items, ['RPUSH', list], (n) => [shortValue(n)]);
  await write(sessions, ['MSET'], (n) => [sessionKey(n), longValue(n)]);
}

/** Returns the number of keys that each node holds. */
export async function keysHeld(cluster: Rehearsal): Promise<number[]> {
  const count = async (host: string) => Number(/keys=(\d+)/.exec(await cluster.admin(host).info('keyspace'))?.[1] ?? 0);
  return Promise.all([...cluster.nodes.keys()].map(count));
}

/** Checks the number of all copies of keys, the sizes of the collections, and a sample of the values. */
export async function checkData(cluster: Rehearsal, { keys, sessions, jobs, items }: Shape): Promise<void> {
  const held = await keysHeld(cluster);
  const copies = held.reduce((sum, count) => sum + count);
  assert.equal(copies, HOSTS.length * keys, `the nodes hold ${held.join(', ')} keys, and there are ${keys}`);
  const client = cluster.admin(HOSTS[0]);
  const { hash, zset, list } = COLLECTIONS;
  const lengths = [client.hlen(hash), client.zcard(zset), client.llen(list), client.llen(`bull:${QUEUE}:wait`)];
  assert.deepEqual(await Promise.all(lengths), [items, items, items, jobs]);
  const sample = async (what: string, count: number, read: (n: number) => Promise<string | null>) => {
    const numbers = Array.from({ length: SAMPLES }, () => below(count));
    for (const [i, value] of (await Promise.all(numbers.map(read))).entries())
      assert.ok(isValueOf(numbers[i], value), `${what} ${numbers[i]} is ${value}`);
  };
  await sample('session', sessions, (n) => client.get(sessionKey(n)));
  await sample('job', jobs, (n) => client.hget(jobKey(n), 'name'));
  await sample('field', items, (n) => client.hget(hash, itemName(n)));
  await sample('member', items, async (n) => `${await client.zscore(zset, itemName(n))}:`);
  await sample('element', items, (n) => client.lindex(list, n));
}
