// @isolation simulated
/** A cache levels off in what `maxmemory` does not bound: its keys on the heap, and its filters of the keys on disk. */

import assert from 'node:assert/strict';
import { SimCluster } from '../../cluster.ts';
import { laterTest, longTest, test, tiers } from '../../effort.ts';

const MB = 1024 * 1024;
const TEXT = 'x'.repeat(1000);
/** The fields of a hash of 10 KB, which is too large to be packed. */
const LARGE = Array.from({ length: 10 }, (_, i) => [`f${i}`, TEXT]).flat();

type Ask = (...args: (string | number)[]) => Promise<unknown>;

/** Plays a scene on nodes with this `maxmemory`, whose objects may take `heapBytes`. */
function onCache(
  { nodes = 1, policy = 'allkeys-lru', limit = 64 * MB, heapBytes = limit }: CacheOptions,
  play: (cluster: SimCluster, ask: Ask) => Promise<void>,
): Promise<void> {
  const settings = [
    ['maxmemory', String(limit)],
    ['maxmemory-policy', policy],
  ];
  const cluster = new SimCluster({ seed: 6, nodes, partitions: 4, settings });
  return cluster.play(async () => {
    for (const { server } of cluster.machines) server!.store.setMemoryLimit(limit, heapBytes);
    await play(cluster, async (...args) => {
      const outcome = await cluster.ask(cluster.machines[0], args.map(String), 10_000);
      assert.ok(outcome.kind === 'ok', `${args[0]}: ${JSON.stringify(outcome)}`);
      return outcome.reply;
    });
    assert.deepEqual(cluster.problems, []);
  });
}

interface CacheOptions {
  nodes?: number;
  policy?: string;
  limit?: number;
  heapBytes?: number;
}

const names = (prefix: string, count: number) => Array.from({ length: count }, (_, i) => `${prefix}:${i}`);

/** The kinds of keys that stay on the heap, each with the command that writes about 10 KB. */
const ON_THE_HEAP: Record<string, (key: string) => (string | number)[]> = {
  'large hashes': (key) => ['HSET', key, ...LARGE],
  'large lists': (key) => ['RPUSH', key, ...LARGE],
  'hashes with TTLs of fields': (key) => ['HSETEX', key, 'EX', 9000, 'FIELDS', 10, ...LARGE],
};

for (const [nodes, policy, kind] of tiers<[number, string, string]>(
  [],
  [
    [1, 'allkeys-lru', 'large hashes'],
    [1, 'volatile-lru', 'large lists'],
    [3, 'allkeys-lfu', 'hashes with TTLs of fields'],
  ],
  [[3, 'allkeys-lru', 'large hashes']],
))
  laterTest(`${policy} on ${nodes}: ${kind} that fill the heap are evicted, and no other key is`, () =>
    onCache({ nodes, policy, heapBytes: 2 * MB }, async ({ time }, ask) => {
      const write = async (key: string) => {
        await ask(...ON_THE_HEAP[kind](key));
        await ask('EXPIRE', key, 9000);
      };
      const [hot, small] = [names('{hot}', 20), names('small', 50)];
      for (const key of small) await ask('SET', key, 'v', 'EX', 9000);
      for (const key of hot) await write(key);
      for (const [i, key] of names('cold', 1500).entries()) {
        await write(key);
        await time.sleep(20);
        if (i % 20 === 0) for (const one of hot) await ask('TOUCH', one);
      }
      await time.sleep(5000);
      assert.deepEqual([await ask('EXISTS', ...hot), await ask('EXISTS', ...small)], [hot.length, small.length]);
      const kept = Number(await ask('DBSIZE')) - hot.length - small.length;
      assert.ok(kept > 50 && kept < 300, `${kept} of 1500 are kept`);
    }),
  );

longTest('neither one huge collection nor a burst of small ones evicts a key below maxmemory', () =>
  onCache({ heapBytes: 2 * MB }, async ({ time }, ask) => {
    for (const key of names('large', 20)) await ask('HSET', key, ...LARGE);
    for (const key of names('small', 3000)) await ask('HSET', key, 'f', TEXT, 'g', 1);
    for (let i = 0; i < 400; i++) await ask('RPUSH', 'huge', ...LARGE).then(() => time.sleep(20));
    await time.sleep(15_000);
    assert.deepEqual([await ask('DBSIZE'), await ask('LLEN', 'huge')], [3021, 400 * LARGE.length]);
  }),
);

for (const [count, pushes, most] of [
  [30, 30, 10],
  [1, 400, 1],
])
  longTest(
    `${count} of a cache's lists with ${pushes * 10} KB each come to rest, and are not read again and again`,
    () =>
      onCache({ heapBytes: 2 * MB }, async ({ time, machines }, ask) => {
        const { keyCache } = machines[0].server!.store;
        for (const key of names('list', count))
          for (let i = 0; i < pushes; i++) await ask('RPUSH', key, ...LARGE).then(() => time.sleep(20));
        await time.sleep(15_000);
        const unloaded = keyCache.evictions;
        await time.sleep(30_000);
        assert.equal(keyCache.evictions, unloaded);
        const kept = Number(await ask('DBSIZE'));
        assert.ok(kept >= 1 && kept <= most, `${kept} are kept`);
      }),
  );

longTest('the filters forget deleted keys, and never a key that is on disk', () =>
  onCache({ policy: 'noeviction', limit: MB / 16 }, async ({ time, machines }, ask) => {
    const { keys, keyCache } = machines[0].server!.store;
    const mset = (all: string[]) => ask('MSET', ...all.flatMap((key) => [key, TEXT.slice(800)]));
    // One partition has more rows than a page of names.
    const lasting = names('{lasting}', 1500);
    await mset(lasting);
    for (let round = 0; round < 30; round++) {
      const passing = names(`round${round}`, 1000);
      await mset([...passing, `{lasting}new${round}`]);
      lasting.push(`{lasting}new${round}`);
      await time.sleep(3000);
      while (passing.length > 0) assert.equal(await ask('DEL', ...passing.splice(0, 50)), 50);
    }
    assert.ok(keyCache.evictions > 20_000, `only ${keyCache.evictions} keys have left memory`);
    const remembered = keys.databases[0].shards.reduce((sum, { filter }) => sum + (filter?.size ?? 0), 0);
    assert.ok(remembered > 1000 && remembered < 2 * (lasting.length + 1000) + 1024, `${remembered} names`);
    while (lasting.length > 0) assert.equal(await ask('EXISTS', ...lasting.splice(0, 30)), 30);
  }),
);

test('a command that leaves a TTL as it is counts as a use of the key', () =>
  onCache({}, async ({ time }, ask) => {
    await ask('SET', 'packed', 'v');
    await ask('HSET', 'object', ...LARGE);
    for (const key of ['packed', 'object'])
      for (const [name, ...rest] of [['PERSIST'], ['EXPIRE', 100, 'XX'], ['PEXPIREAT', 100, 'GT']]) {
        await time.sleep(5000);
        assert.equal(await ask(name, key, ...rest), 0);
        assert.ok(Number(await ask('OBJECT', 'IDLETIME', key)) <= 1, `${name} ${key}`);
      }
  }));
