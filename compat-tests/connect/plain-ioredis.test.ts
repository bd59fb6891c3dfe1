// @isolation shared
/** Where no node has failed, a program sees the same with `connect` as with plain ioredis. Each situation runs on both. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { TestContext } from 'node:test';
import { Redis, type RedisOptions } from 'ioredis';
import { connect } from '../../src/client.ts';
import { longTest } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { atEnd, shared } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { arrival, eventually, sleep } from '../harness/waiting.ts';

const server = shared((scope) => startNode(scope, { mode: 'process' }));
const EVENTS = ['wait', 'connecting', 'connect', 'ready', 'select', 'error', 'close', 'reconnecting', 'end'];

type Make = (options?: RedisOptions) => Redis;
type Situation = (make: Make, node: TestNode) => Promise<unknown>;

const result = (command: Promise<unknown>) => command.catch((error: Error) => `failed: ${error.message}`);
const next = (redis: Redis, event: string) => arrival(event, new Promise((resolve) => redis.once(event, resolve)));

function eventsOf(redis: Redis): string[] {
  const events: string[] = [];
  for (const event of EVENTS) redis.on(event, () => events.push(event));
  return events;
}

/** Ends the socket of the connection with this field of `CLIENT LIST`, and waits until the client is ready again. */
async function loseSocket(node: TestNode, redis: Redis, field: string): Promise<void> {
  const id = await eventually(
    async () => RegExp(`id=(\\d+) .*${field} `).exec(String(await node.call('CLIENT', 'LIST')))![1],
  );
  await Promise.all([next(redis, 'ready'), node.call('CLIENT', 'KILL', 'ID', id)]);
}

const SITUATIONS: Record<string, Situation> = {
  async 'the events of a start, a lost socket and a quit'(make, node) {
    const redis = make({ connectionName: 'events', db: 2 });
    const events = eventsOf(redis);
    await redis.ping();
    await loseSocket(node, redis, 'name=events');
    await Promise.all([next(redis, 'end'), redis.quit()]);
    return [events, redis.status, await result(redis.get('k'))];
  },
  async 'a command in the listener of each event'(make, node) {
    const redis = make({ connectionName: 'listeners', lazyConnect: true });
    const sent: Promise<unknown>[] = [];
    for (const event of ['connecting', 'connect', 'ready', 'close', 'reconnecting'])
      redis.on(event, () => sent.push(result(redis.echo(event))));
    await redis.connect();
    await redis.ping();
    await loseSocket(node, redis, 'name=listeners');
    const replies = await Promise.all(sent);
    redis.removeAllListeners();
    return replies;
  },
  async 'a disconnect in the listener of each event'(make) {
    const seen: unknown[] = [];
    for (const event of ['connecting', 'connect', 'ready']) {
      const redis = make();
      redis.once(event, () => redis.disconnect());
      await next(redis, 'end');
      await redis.connect();
      seen.push(await redis.echo(event));
    }
    return seen;
  },
  async 'a disconnect behind commands, and behind a blocked one'(make) {
    const redis = make();
    await redis.ping();
    const sent = [redis.incr('n'), redis.get('n'), redis.blpop('never', 0)].map(result);
    await sent[1];
    redis.disconnect();
    return Promise.all(sent);
  },
  async 'a worker and a subscriber that lose only their sockets'(make, node) {
    const [worker, subscriber] = ['worker', 'subscriber'].map((connectionName) => make({ connectionName }));
    await Promise.all([worker.ping(), subscriber.psubscribe('n*')]);
    const [popped, heard] = [worker.blpop('jobs', 0), once(subscriber, 'pmessage')];
    await loseSocket(node, worker, 'name=worker');
    await loseSocket(node, subscriber, 'name=subscriber');
    await subscriber.ping();
    await Promise.all([node.call('RPUSH', 'jobs', 'a'), node.call('PUBLISH', 'news', 'b')]);
    return [await popped, await heard];
  },
  async 'a monitor that loses only its socket'(make, node) {
    const redis = make({ lazyConnect: true });
    const monitor = await redis.monitor();
    const seen = new Set<string>();
    monitor.on('monitor', (_, [name]) => seen.add(name.toLowerCase()));
    await loseSocket(node, monitor, 'flags=O');
    await eventually(async () => assert.ok((await node.call('ECHO', 'x')) && seen.has('echo'), 'no ECHO was seen'));
    monitor.disconnect();
    return 'seen';
  },
  async 'a script after the socket and the scripts were lost'(make, node) {
    const redis = make({ connectionName: 'scripts', scripts: { seven: { lua: 'return 7', numberOfKeys: 0 } } });
    const seven = () => Reflect.get(redis, 'seven').call(redis);
    await seven();
    await node.call('SCRIPT', 'FLUSH');
    await loseSocket(node, redis, 'name=scripts');
    return [await redis.multi([['seven'], ['incr', 'n']]).exec(), await seven()];
  },
  async 'errors, transactions and binary values'(make) {
    const redis = make({ keyPrefix: 'p:' });
    const bytes = Buffer.from([0, 255, 13, 10]);
    const results = await redis.multi().set('k', bytes).incr('k').getBuffer('k').exec();
    const refused = await result(redis.multi().call('NOSUCH').incr('n').exec());
    return [results!.map(([error, reply]) => error?.message ?? reply), refused, await result(redis.lpop('k'))];
  },
  async 'a timeout of one command'(make) {
    const redis = make({ commandTimeout: 1000 });
    await redis.ping();
    return result(redis.blpop('never', 0));
  },
  async 'a process that is blocked for longer than every timeout'(make) {
    const redis = make({ silenceTimeout: 500 } as RedisOptions);
    await redis.ping();
    const [events, sent] = [eventsOf(redis), redis.incr('n')];
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 700);
    await sleep(450);
    return [await sent, await redis.incr('n'), [...events]];
  },
};

async function run(t: TestContext, situation: Situation, kind: 'plain' | 'connect'): Promise<unknown> {
  const node = await server();
  await node.call('FLUSHALL');
  const made: Redis[] = [];
  const make: Make = (options = {}) => {
    const redis =
      kind === 'plain'
        ? new Redis(node.port, node.host, options)
        : connect([`${node.host}:${node.port}`], options as object);
    made.push(redis.on('error', () => {}));
    return redis;
  };
  const end = () => made.splice(0).map((redis) => redis.disconnect());
  atEnd(t, () => void end());
  const seen = await arrival(`the end with ${kind}`, situation(make, node)).finally(end);
  await eventually(async () => assert.equal((await node.info('clients')).get('connected_clients'), '1'));
  return seen;
}

for (const [name, situation] of Object.entries(SITUATIONS))
  longTest(`connect behaves as plain ioredis: ${name}`, async (t) => {
    const plain = await run(t, situation, 'plain');
    assert.deepEqual(await run(t, situation, 'connect'), plain);
  });
