/** The rows about everything between a client and a coordinator: replies on every path, writes, and messages. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Redis } from 'ioredis';
import { Certificates } from '../../harness/certificates.ts';
import { Child } from '../../harness/child.ts';
import type { ProcessCluster } from '../../harness/cluster.ts';
import { temporaryDirectory } from '../../harness/directories.ts';
import type { ProcessNode } from '../../harness/node.ts';
import { freePort } from '../../harness/ports.ts';
import type { Scope } from '../../harness/scope.ts';
import { arrival } from '../../harness/waiting.ts';
import { COUNT, expectValues, fill, keysOf, type Row, VALUE } from './box.ts';

/** The time for which a slow client reads nothing, or a slow replica is paused, in ms. */
const SLOW_MS = 1500;
/** The time for a whole pipeline, in ms, because a client's timeout of a command counts from its sending. */
const PIPELINE_MS = 600_000;

/** Each node coordinates its share of the keys, so that one client's commands go to several coordinators. */
const NO_LEAD = { 'cluster-coordinators': 'each' };

const times = <T>(count: number, make: () => T) => Array.from({ length: count }, make);
const gets = (key: string, count = COUNT) => times(count, () => ['GET', key]);
const connect = (node: ProcessNode) => node.connect({ commandTimeout: PIPELINE_MS });
const connectMany = (node: ProcessNode) => Promise.all(times(COUNT, () => connect(node)));

/** Asserts that the reply has `VALUE` at every place where it has a long string, and that it has one. */
async function expectWithin(reply: Promise<unknown>): Promise<void> {
  const values = [await reply].flat(Number.POSITIVE_INFINITY).filter((x) => Buffer.isBuffer(x) && x.length > 100);
  assert.ok(values.length > 0 && values.every((value) => VALUE.equals(value as Buffer)), 'the reply has the value');
}

/** Sends the commands at once, and reads no reply for `SLOW_MS`. */
async function expectValuesSlowly(redis: Redis, commands: readonly (readonly string[])[]): Promise<void> {
  redis.stream.pause();
  await Promise.all([expectValues(redis, commands), sleep(SLOW_MS).then(() => redis.stream.resume())]);
}

/** Returns a key for each node, which that node coordinates. */
async function keyForEach(cluster: ProcessCluster): Promise<string[]> {
  const keys = new Map<ProcessNode, string>();
  for (let i = 0; keys.size < cluster.nodes.length; i++) {
    assert.ok(i < 10_000, 'some node coordinates no key');
    keys.set(await cluster.coordinatorOf(`k${i}`), `k${i}`);
  }
  return cluster.nodes.map((node) => keys.get(node)!);
}

/** Subscribes the client, and returns a promise that it has received `count` times `VALUE`. */
async function subscribe(redis: Redis, count: number): Promise<{ received: Promise<void> }> {
  await redis.subscribe('news');
  const received = new Promise<void>((resolve, reject) => {
    redis.on('messageBuffer', (_, message) => VALUE.equals(message) && --count === 0 && resolve());
    redis.on('close', () => reject(new Error(`a subscriber was closed with ${count} messages to go`)));
  });
  return { received };
}

/**
 * Pauses a node again and again, so that it reads slowly but stays healthy. Returns the function that ends this.
 * Another process times the pauses, because a stall of this one would lengthen them until the node loses its link.
 */
async function stutter(scope: Scope, node: ProcessNode): Promise<() => Promise<void>> {
  const program = `
    const signal = (name, ms, next) => process.kill(${node.child.pid}, name) && setTimeout(next, ms);
    const pause = () => signal('SIGSTOP', 30, () => signal('SIGCONT', 10, pause));
    pause();
    console.log('begun');`;
  const child = new Child(scope, [process.execPath, '-e', program]);
  await child.printed('begun');
  return () => child.kill().then(() => node.resume());
}

export const REPLIES: Row[] = [
  {
    name: 'pipelines of reads, scripts and transactions on one node',
    async run(box) {
      const redis = await connect(await box.node());
      await fill(redis, ['k']);
      await expectValuesSlowly(redis, gets('k'));
      await expectValues(redis, Array(COUNT).fill(['EVAL', 'return redis.call("GET", KEYS[1])', '1', 'k']));
      await Promise.all(times(COUNT, () => expectWithin(redis.multi().getBuffer('k').exec())));
    },
  },
  {
    name: 'many clients of one node that write, read and wake together',
    async run(box) {
      const node = await box.node();
      const clients = await connectMany(node);
      await Promise.all(clients.map((redis) => fill(redis, ['k'])));
      await Promise.all(clients.map((redis) => expectValues(redis, gets('k', 1))));
      const woken = clients.map((redis) => expectWithin(redis.callBuffer('XREAD', 'BLOCK', 0, 'STREAMS', 's', '$')));
      while ((await node.info('clients')).get('blocked_clients') !== String(COUNT)) await sleep(20);
      await node.call('XADD', 's', '*', 'page', VALUE);
      await Promise.all(woken);
    },
  },
  {
    name: 'a pool of clients with TLS',
    program: 'openssl',
    async run(box) {
      const certificates = new Certificates(temporaryDirectory(box.scope));
      certificates.make('node', 'localhost');
      const [cert, key, ca] = ['node.crt', 'node.key', 'ca.crt'].map((name) => certificates.file(name));
      const port = await freePort();
      const files = { 'tls-cert-file': cert, 'tls-key-file': key, 'tls-ca-cert-file': ca };
      const node = await box.node({ ...files, 'tls-port': port, 'tls-auth-clients': 'no' });
      await fill(await connect(node), ['k']);
      const options = { port, tls: { rejectUnauthorized: false }, commandTimeout: PIPELINE_MS };
      for (let i = 0; i < 2 * COUNT; i++) await expectValues(await node.connect(options), gets('k', 1));
      await expectValuesSlowly(await node.connect(options), gets('k'));
    },
  },
  {
    name: 'many clients that wait for one cold key',
    async run(box) {
      const node = await box.node({ maxmemory: '8mb' });
      await fill(await connect(node), ['k']);
      await node.terminate();
      await node.relaunch();
      await Promise.all((await connectMany(node)).map((redis) => expectValues(redis, gets('k', 1))));
    },
  },
  {
    name: 'replies that a replica gives, and forwarded replies',
    async run(box) {
      const cluster = await box.cluster(3, NO_LEAD);
      const [, second, third] = await keyForEach(cluster);
      const redis = await connect(cluster.node(0));
      await fill(redis, [second, third]);
      await expectValues(redis, gets(second));
      // The reads follow a write to its coordinator. Those of the third node then have to wait for those of the second.
      await Promise.all([redis.persist(second), expectValuesSlowly(redis, [...gets(second, 60), ...gets(third)])]);
      const clients = await connectMany(cluster.node(0));
      await Promise.all(clients.map((client) => expectValues(client, [['GETEX', second]])));
    },
  },
  {
    name: 'replies of commands with the keys of several coordinators',
    async run(box) {
      const cluster = await box.cluster(3, NO_LEAD);
      const [own, second, third] = await keyForEach(cluster);
      const redis = await connect(cluster.node(0));
      await fill(redis, [own, second]);
      const scattered = () => expectWithin(redis.mgetBuffer(own, second));
      await Promise.all([redis.persist(second), ...times(COUNT / 2, scattered)]);
      const leased = () => expectWithin(redis.multi().getBuffer(second).incr(third).exec());
      await Promise.all(times(COUNT / 2, leased));
    },
  },
  {
    name: "a group's replies, at its coordinator and at another node",
    async run(box) {
      const cluster = await box.cluster(3, { 'linearizable-keys': 'g g:' });
      const writer = await connect(cluster.node(0));
      while ((await writer.set('g:k', VALUE).catch(() => null)) === null) await sleep(100);
      const coordinator = await cluster.coordinatorOf('g:k');
      await expectValues(await connect(coordinator), gets('g:k'));
      await expectValuesSlowly(await connect(cluster.nodes.find((node) => node !== coordinator)!), gets('g:k'));
    },
  },
  {
    name: 'pipelines of writes while a replica is paused, and of forwarded copies',
    async run(box) {
      const cluster = await box.cluster(3, NO_LEAD);
      const [own, second] = await keyForEach(cluster);
      const redis = await connect(cluster.node(0));
      cluster.node(2).pause();
      const writes = keysOf('').map((_, i) => redis.set(i % 2 === 0 ? own : second, VALUE));
      await Promise.all([...writes, sleep(SLOW_MS).then(() => cluster.node(2).resume())]);
      const copies = await Promise.all(keysOf(`{${second}}`).map((key) => redis.copy(second, key)));
      assert.deepEqual(new Set(copies), new Set([1]));
    },
  },
  {
    name: 'messages to a slow node, to many subscribers and to a monitor',
    async run(box) {
      const cluster = await box.cluster(2);
      const publisher = await connect(cluster.node(0));
      const far = await subscribe(await connect(cluster.node(1)), COUNT);
      const endStutter = await stutter(box.scope, cluster.node(1));
      const publish = async (count: number) => {
        for (let i = 0; i < count; i++) await publisher.publish('news', VALUE);
      };
      const delivered = publish(COUNT).then(() => arrival('all messages at the slow node', far.received));
      await Promise.all([delivered, far.received]).finally(endStutter);

      const monitor = await publisher.monitor();
      const seen = new Promise((resolve) => monitor.on('monitor', (_, [name]) => name === 'publish' && resolve(name)));
      const near = await Promise.all((await connectMany(cluster.node(0))).map((redis) => subscribe(redis, 1)));
      await Promise.all([publish(1), seen, ...near.map(({ received }) => received)]).finally(() =>
        monitor.disconnect(),
      );
    },
  },
];
