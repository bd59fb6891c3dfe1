// @isolation simulated
/**
 * Three nodes that are a cache: keys go while clients write, and while one of the nodes is cut off and comes back. What
 * was just written is there, and in the end all nodes hold the same.
 */
import assert from 'node:assert/strict';
import { type Machine, SimCluster } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { SeededRandom } from '../../world/random.ts';

const LIMIT = 512 * 1024;
const VALUE = 'x'.repeat(500);
const KEYS = 3000;
const WRITERS = 3;
const SECONDS = 8;
/** For so long nothing that has been written can be among the coldest. */
const FRESH_MS = 200;

for (const [cut, size] of cases<[boolean, number]>(
  [],
  [
    [true, 1 / 4],
    [true, 1],
    [false, 1],
  ],
)) {
  const [limit, keys] = [LIMIT * size, KEYS * size];
  scaledTest(`allkeys-lru on three nodes${cut ? ', one of them cut off for a while' : ''}, ${keys} keys`, async () => {
    const settings = [
      ['maxmemory', String(limit)],
      ['maxmemory-policy', 'allkeys-lru'],
    ];
    const cluster = new SimCluster({ seed: 6, nodes: 3, partitions: 64, settings });
    const { time, machines, network } = cluster;
    const random = new SeededRandom(3);
    /** By key: its last acknowledged value, and when it was sent. */
    const written = new Map<string, { value: string; ms: number }>();
    let stopping = false;
    let stopped = 0;
    let checked = 0;
    const wrong: string[] = [];
    const work = async (machine: Machine, n: number) => {
      const client = cluster.client();
      for (let i = 0; !stopping; i++) {
        // each key has one writer
        const key = `k:${WRITERS * Math.floor(random.next() * (keys / WRITERS)) + n}`;
        const value = `${i}:${VALUE}`;
        const ms = time.now();
        const set = await client.call(machine.address, ['SET', key, value], 10_000);
        if (set.kind !== 'ok') {
          written.delete(key);
          continue;
        }
        written.set(key, { value, ms });
        const got = await client.call(machine.address, ['GET', key], 10_000);
        if (got.kind !== 'ok' || time.now() - ms > FRESH_MS) continue;
        if (got.reply !== value) wrong.push(`${key} was ${i}, and is ${String(got.reply).slice(0, 9)}`);
        checked++;
        // a smaller cache is written to more slowly, so that keys stay as long
        if (size < 1) await time.sleep(2 / size);
      }
    };
    let most = 0;
    await cluster.play(async () => {
      const clients = Array.from({ length: WRITERS }, (_, n) => work(machines[n % 3], n));
      const [first, ...others] = machines;
      for (let second = 0; second < SECONDS; second++) {
        if (cut && second === 3)
          for (const m of others) {
            network.cut(first.host, m.host);
            network.cut(m.host, first.host);
          }
        if (cut && second === 5) network.healAll();
        await time.sleep(1000);
        for (const m of machines)
          most = Math.max(most, m.server!.keys.accounts.bytes - m.server!.keys.accounts.goneBytes);
      }
      stopping = true;
      stopped = time.now();
      await Promise.all(clients);
      // a look at everything would push out something
      for (const m of machines) await cluster.ask(m, ['CONFIG', 'SET', 'maxmemory-policy', 'noeviction']);
      await time.sleep(30_000);

      assert.deepEqual([cluster.problems, wrong.slice(0, 5), wrong.length], [[], [], 0]);
      assert.ok(checked > 2000 * size, `${checked} checked`);
      const evicted = machines.map((m) => m.server!.keys.stats.evicted);
      // A node that was cut off has got fewer writes, and may then get more removals from the others than it makes.
      assert.ok(
        evicted.every((n, i) => n > (cut && i === 0 ? 0 : 100 * size)),
        `evicted: ${evicted}`,
      );
      assert.ok(most < 1.5 * limit, `${most} bytes`);

      const copies = await cluster.copies(written.keys());
      const client = cluster.client();
      let left = 0;
      for (const [key, { value, ms }] of written) {
        const states = new Set(copies.get(key)!.map((c) => (c.live ? c.state : 'gone')));
        assert.equal(states.size, 1, `${key} is not the same everywhere`);
        const got = await client.call(machines[0].address, ['GET', key], 10_000);
        assert.ok(got.kind === 'ok');
        if (got.reply === null) assert.ok(ms < stopped - FRESH_MS, `${key} was written last`);
        else {
          assert.ok(got.reply === value, `${key} shows another value`);
          left++;
        }
      }
      // what could not be deleted during the cut is on disk, and goes a partition at a time
      assert.ok(left > 500 * size && left < keys * (cut ? 0.75 : 0.5), `${left} are left`);
    });
  });
}

longTest(
  'allkeys-lrm on three nodes: a write through any node refreshes a key of any type, and a read does not',
  async () => {
    const cluster = new SimCluster({ seed: 6, nodes: 3, partitions: 4 });
    const { time, machines } = cluster;
    let asked = 0;
    const ask = async (line: string) => {
      const result = await cluster.client().call(machines[asked++ % 3].address, line.split(' '), 10_000);
      assert.ok(result.kind === 'ok', line);
      return result.reply;
    };
    /** A write and a read of the key K. */
    const types = [
      ['SET K x', 'GET K'],
      ['INCR K', 'TOUCH K'],
      ['APPEND K x', 'STRLEN K'],
      ['HINCRBY K f 1', 'HGETALL K'],
      ['RPUSH K x', 'LRANGE K 0 -1'],
      ['ZINCRBY K 1 m', 'ZCARD K'],
      ['XADD K * f x', 'XLEN K'],
      ['JSON.SET K $ []', 'JSON.GET K'],
    ];
    const each = (line: (pair: string[]) => string, prefix: string) =>
      Promise.all(types.map((pair, i) => ask(line(pair).replace(' K', ` ${prefix}${i}`))));
    const use = async () => {
      await each(([, read]) => read, 'read');
      await each(([write]) => write, 'written');
    };
    await cluster.play(async () => {
      await ask('CONFIG SET maxmemory-policy allkeys-lrm');
      for (const prefix of ['read', 'written']) await each(([write]) => write, prefix);
      await time.sleep(3000);
      await use();
      for (const idle of await each(() => 'OBJECT IDLETIME K', 'read'))
        assert.ok([3, 4].includes(Number(idle)), `${idle}`);
      for (const idle of await each(() => 'OBJECT IDLETIME K', 'written')) assert.ok(Number(idle) <= 1, `${idle}`);

      for (const machine of machines) await cluster.ask(machine, ['CONFIG', 'SET', 'maxmemory', String(LIMIT / 16)]);
      for (let i = 0; i < 160; i++) {
        await ask(`SET filler${i} ${VALUE}`);
        await time.sleep(20);
        if (i % 20 === 0) await use();
      }
      assert.deepEqual(new Set(await each(() => 'EXISTS K', 'read')), new Set([0]));
      assert.equal(await ask('GET written1'), String(2 + 160 / 20));
      assert.deepEqual(cluster.problems, []);
    });
  },
);

test('a sliding expiry time makes a string in a cluster at most one size class larger', async () => {
  const cluster = new SimCluster({ seed: 6, nodes: 3, partitions: 1 });
  await cluster.play(async () => {
    const client = cluster.client();
    const ask = async (...args: string[]) => {
      const outcome = await client.call(cluster.machines[0].address, args, 10_000);
      assert.ok(outcome.kind === 'ok', args.join(' '));
      return outcome.reply;
    };
    const rooms = () =>
      cluster.machines.map(({ server }) => server!.keys.packed.cost(server!.keys.packed.findKey(0, 'k')));
    for (const value of ['short', 'x'.repeat(100)]) {
      await ask('SET', 'k', value, 'EX', '100');
      await cluster.time.sleep(500);
      const before = rooms();
      for (const [ttl, ...command] of [
        ['200', 'GETEX', 'k', 'EX', '200'],
        ['300', 'EXPIRE', 'k', '300'],
        ['-1', 'PERSIST', 'k'],
      ]) {
        await ask(...command);
        assert.deepEqual([await ask('GET', 'k'), await ask('TTL', 'k')], [value, Number(ttl)]);
        await cluster.time.sleep(500);
        for (const [i, room] of rooms().entries()) assert.ok(room <= before[i] + 16, `${command}: ${room} bytes`);
      }
    }
  });
});

for (const [policy, write, isOneDown] of cases<[string, string, boolean]>(
  [['allkeys-lru', 'SET % V PX 300', false]],
  [
    ['allkeys-lru', 'SET % V PX 300', true],
    ['volatile-lfu', 'SET % VVVVVVVV PX 50', false],
    ['allkeys-random', 'HSET % f V; PEXPIRE % 300', true],
  ],
))
  scaledTest(`${policy}: ${write} evicts no live key${isOneDown ? ' while a member is down' : ''}`, async () => {
    const settings = [
      ['maxmemory', '128kb'],
      ['maxmemory-policy', policy],
    ];
    const cluster = new SimCluster({ seed: 6, nodes: 3, partitions: 16, settings });
    const { machines, time } = cluster;
    await cluster.play(async () => {
      const client = cluster.client();
      const ask = (...args: string[]) => client.call(machines[0].address, args, 10_000);
      const sessions = Array.from({ length: 200 }, (_, i) => `session:${i}`);
      for (const key of sessions) await ask('SET', key, 'x', 'EX', '3600');
      if (isOneDown) cluster.kill(machines[2]);
      for (let i = 0; i < 300; i++, await time.sleep(write.includes('VV') ? 100 : 20))
        for (const line of write.split('; '))
          await ask(
            ...line
              .split(' ')
              .map((word) => word.replace('%', `page:${i}`).replace(/^V+$/, (v) => 'x'.repeat(1000 * v.length))),
          );
      assert.deepEqual(await ask('EXISTS', ...sessions).then((x) => x.kind === 'ok' && x.reply), sessions.length);
      const { accounts } = machines[0].server!.keys;
      assert.ok(accounts.bytes - accounts.goneBytes < 1.25 * 128 * 1024, `${accounts.bytes} bytes`);
    });
  });

for (const policy of cases(['lru'], ['lfu', 'lrm', 'ttl', 'random']))
  scaledTest(`volatile-${policy} spares a hash whose fields all have TTLs, since the key has none`, async () => {
    const settings = [
      ['maxmemory', '32kb'],
      ['maxmemory-policy', `volatile-${policy}`],
    ];
    const cluster = new SimCluster({ seed: 6, nodes: 1, partitions: 4, settings });
    await cluster.play(async () => {
      const client = cluster.client();
      const ask = (...args: string[]) => client.call(cluster.machines[0].address, args, 10_000);
      const hashes = Array.from({ length: 10 }, (_, i) => `hash:${i}`);
      for (const key of hashes) await ask('HSETEX', key, 'EX', '600', 'FIELDS', '1', 'f', 'v');
      for (let i = 0; i < 200; i++, await cluster.time.sleep(10)) await ask('SET', `page:${i}`, VALUE, 'EX', '3600');
      assert.ok(cluster.machines[0].server!.keys.stats.evicted > 100);
      assert.deepEqual(await ask('EXISTS', ...hashes).then((x) => x.kind === 'ok' && x.reply), hashes.length);
    });
  });
