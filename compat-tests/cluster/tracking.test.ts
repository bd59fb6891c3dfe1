// @isolation shared
/**
 * Caching clients (`CLIENT TRACKING`) at every node of clusters of three and five. Whichever node takes a write, no
 * client keeps the old value. This also holds while two nodes have no link, and while a node is dead.
 *
 * The simulator checks how soon clients are told, also of keys that expire: see `tracking.test.ts` and
 * `tracking-delays.test.ts` in `src/sim/scenarios/messages`.
 */

import assert from 'node:assert/strict';
import { describe, type TestContext } from 'node:test';
import { createClient } from 'redis';
import { cases, SEED, scaled, scaledTest } from '../../src/sim/effort.ts';
import type { TestCluster } from '../harness/cluster.ts';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { encodeCommand, RawConnection } from '../harness/raw-connection.ts';
import { sharedNodes } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';

const KEYS = 24;
/** How often each key is written while clients read it. */
const WRITES = scaled(2, 6);
/** A client rests for up to this many ms after each turn, so that writes meet reads at different stages. */
const REST_MS = 20;

const random = new Prng(SEED);

async function cachingClient(t: TestContext, { host, port }: TestNode) {
  const client = createClient({
    RESP: 3,
    socket: { host, port, reconnectStrategy: 50, connectTimeout: 0 },
    disableOfflineQueue: true,
    clientSideCache: { ttl: 0, maxEntries: 0 },
  });
  client.on('error', () => {});
  await client.connect();
  t.after(() => client.destroy());
  return client;
}
type Client = Awaited<ReturnType<typeof cachingClient>>;

/** A writer and a caching reader at each of some nodes. Each value of a key is one higher than the last. */
class Traffic {
  private readonly written = new Array<number>(KEYS).fill(0);
  private readonly prefix: string;
  private readonly nodes: readonly TestNode[];
  private readonly readers: readonly Client[];

  private constructor(prefix: string, nodes: readonly TestNode[], readers: readonly Client[]) {
    this.prefix = prefix;
    this.nodes = nodes;
    this.readers = readers;
  }

  static async at(t: TestContext, nodes: readonly TestNode[], prefix: string): Promise<Traffic> {
    return new Traffic(prefix, nodes, await Promise.all(nodes.map((node) => cachingClient(t, node))));
  }

  /** Half of the keys are strings, which any replica may read. The others are hashes, which the coordinator reads. */
  private readAll(reader: Client): Promise<number[]> {
    const read = (i: number) => (i % 2 === 0 ? reader.get(this.prefix + i) : reader.hGet(this.prefix + i, 'f'));
    return Promise.all(this.written.map((_, i) => read(i).then(Number)));
  }

  private async write(i: number): Promise<void> {
    const value = ++this.written[i];
    const node = this.nodes[(i + value) % this.nodes.length];
    await (i % 2 === 0 ? node.call('SET', this.prefix + i, value) : node.call('HSET', this.prefix + i, 'f', value));
  }

  /** Writes every key a few times, at changing nodes, while all readers keep reading. */
  async run(): Promise<void> {
    let isOver = false;
    const writers = this.written.map(async (_, i) => {
      for (let n = 0; n < WRITES; n++) {
        await this.write(i);
        await sleep(random.int(REST_MS));
      }
    });
    const readers = this.readers.map(async (reader) => {
      for (; !isOver; await sleep(random.int(REST_MS))) await this.readAll(reader);
    });
    await Promise.all([Promise.all(writers).finally(() => (isOver = true)), ...readers]);
  }

  /**
   * Waits until all readers have the last value of every key in their caches. A cache drops a value only when the
   * server invalidates it, so a missing invalidation fails this wait.
   */
  async cachesAreFresh(): Promise<void> {
    await eventually(async () => {
      const hits = this.hits;
      for (const [n, reader] of this.readers.entries())
        assert.deepEqual(await this.readAll(reader), this.written, `reader ${n} keeps an old value`);
      assert.equal(this.hits - hits, KEYS * this.readers.length, 'not all values are cached');
    });
  }

  /** The number of reads that the clients have answered from their caches. */
  private get hits(): number {
    return this.readers.reduce((sum, reader) => sum + reader.clientSideCache!.stats().hitCount, 0);
  }
}

const twenty = (name: string) => Array.from({ length: 20 }, (_, i) => `${name}:${i}`).sort();

interface Script {
  /** The options of `CLIENT TRACKING`. */
  tracking: string;
  /** Lines that the tracking client sends at once, with `%` for the key. */
  own?: string[];
  /** A line that a client of another node sends afterwards. */
  other?: string;
}

/**
 * Plays a script for each of the keys `twenty(name)`, and returns the keys that the tracking client is told of.
 * @param expected keys whose invalidation it waits for
 */
async function told(cluster: TestCluster, name: string, script: Script, expected = twenty(name)): Promise<string[]> {
  const { tracking, own = [], other } = script;
  const client = await RawConnection.connect(cluster.node(0).host, cluster.node(0).port);
  const keysTold = () => client.pushes.flatMap((push) => push.match(/\w+:\d+/g) ?? []).sort();
  try {
    await client.send(['HELLO', '3']);
    assert.equal(await client.send(`CLIENT TRACKING ${tracking}`.split(' ')), '+OK\r\n');
    for (const key of twenty(name)) {
      const wordsOf = (line: string) => line.replace('%', key).split(' ') as [string, ...string[]];
      client.write(Buffer.concat(own.map((line) => encodeCommand(wordsOf(line)))));
      for (const _ of own) assert.doesNotMatch(await client.next(), /^[-<]/m);
      if (other !== undefined) await cluster.node(1).call(...wordsOf(other));
    }
    await eventually(() =>
      assert.deepEqual(
        expected.filter((key) => !keysTold().includes(key)),
        [],
      ),
    );
    // Once all replicas have all writes, a surplus invalidation would come before that of one more key.
    await cluster.converged();
    const last = `${name}:last`;
    await client.send(['GET', last]);
    await cluster.node(1).call('SET', last, 1);
    await eventually(() => assert.ok(client.pushes.some((push) => push.includes(last))));
    return keysTold();
  } finally {
    await client.close();
  }
}

for (const count of cases([3], [5]))
  describe(`${count} nodes`, () => {
    const started = sharedNodes({ count });

    scaledTest('values are cached, and old ones are dropped', async (t) => {
      const traffic = await Traffic.at(t, (await started()).nodes, 'calm');
      await traffic.cachesAreFresh();
      await traffic.run();
      await traffic.cachesAreFresh();
    });

    scaledTest('each change is announced once', async () => {
      const script = { tracking: 'ON BCAST PREFIX once:', other: 'SET % 1' };
      assert.deepEqual(await told(await started(), 'once', script), twenty('once'));
    });

    scaledTest('a client is told of its own writes once, and with NOLOOP of those of others', async () => {
      const cluster = await started();
      const again = await told(cluster, 'again', {
        tracking: 'ON NOLOOP',
        own: ['GET %', 'INCR %', 'GET %'],
        other: 'INCR %',
      });
      assert.deepEqual([...new Set(again)], twenty('again'));
      assert.deepEqual(await told(cluster, 'own', { tracking: 'ON', own: ['GET %', 'INCR %'] }), twenty('own'));
      assert.deepEqual(await told(cluster, 'read', { tracking: 'ON', own: ['MULTI', 'GET %', 'EXEC'] }, []), []);
      // A node that is no replica of a key does not learn who has changed it.
      if (count > 3) return;
      assert.deepEqual(
        await told(cluster, 'all', { tracking: 'ON BCAST PREFIX all:', own: ['INCR %'] }),
        twenty('all'),
      );
      assert.deepEqual(await told(cluster, 'quiet', { tracking: 'ON NOLOOP', own: ['GET %', 'INCR %'] }, []), []);
    });

    scaledTest('what a script reads within a transaction is tracked', async () => {
      const own = ['MULTI', "EVAL return(redis.call('get',KEYS[1])) 1 %", 'EXEC'];
      assert.deepEqual(
        await told(await started(), 'script', { tracking: 'ON', own, other: 'SET % 1' }),
        twenty('script'),
      );
    });

    scaledTest('PFCOUNT is tracked, although it may write', async () => {
      const scene = { tracking: 'ON', own: ['PFCOUNT %'], other: 'PFADD % a' };
      assert.deepEqual(await told(await started(), 'count', scene), twenty('count'));
    });

    scaledTest(count === 3 ? 'two nodes lose their link' : 'a node dies', async (t) => {
      const cluster = await started();
      const traffic = await Traffic.at(t, cluster.nodes.slice(0, 4), 'fault');
      await traffic.cachesAreFresh();
      if (count === 3) await cluster.cut([cluster.node(0)], [cluster.node(1)]);
      else await cluster.node(4).kill();
      await cluster.settled();
      await traffic.run();
      await traffic.cachesAreFresh();
      await cluster.recover();
      await traffic.run();
      await traffic.cachesAreFresh();
    });
  });
