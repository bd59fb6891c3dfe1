// @isolation simulated
/** Deleted keys leave nothing behind in a cluster: whatever their type, however busy it is, and from disk too. */

import assert from 'node:assert/strict';
import { REAP_AGE_MS } from '../../../cluster/repair/deps.ts';
import { cases, longTest, scaledTest, seeds, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';
import { CALM } from '../../world/network.ts';

const REAPED_MS = 30_000;
/** What makes a key of each kind; % is its name. */
const MAKERS = ['SET % v', 'INCR %', 'INCRBYFLOAT % 0.5', 'HINCRBY % f 1', 'SADD % m', 'ZINCRBY % 1 m', 'RPUSH % e'];
MAKERS.push('XADD % * f v', 'PFADD % e', 'SETBIT % 100000 1');

async function play(scene: (s: Scene, call: (line: string) => Promise<unknown>) => Promise<void>): Promise<void> {
  const s = new Scene({ seed: 3, nodes: 3, partitions: 1, appendfsync: 'everysec' });
  await s.play(() => {
    const client = s.cluster.client();
    return scene(s, async (line) => {
      const outcome = await client.call(s.cluster.machines[0].address, line.split(' '), 8000);
      assert.ok(outcome.kind === 'ok', `${line}: ${JSON.stringify(outcome)}`);
      return outcome.reply;
    });
  });
}

async function makeAndDelete(call: (line: string) => Promise<unknown>, count: number): Promise<void> {
  for (let i = 0; i < count; i++)
    for (const line of [MAKERS[i % MAKERS.length], 'EXPIRE % 100', 'DEL %']) await call(line.replace('%', `gone:${i}`));
}

/** The keys that have rows at each node after a fold. */
function rows(s: Scene): Promise<string[][]> {
  return Promise.all(
    s.cluster.machines.map(async ({ server }) => {
      await server!.store.checkpointer.drain();
      return server!.store.engine.keyNames(0, 0, 2 ** 53);
    }),
  );
}

test('tombstones of all types go while another key of their partition is written without a pause', () =>
  play(async (s, call) => {
    await makeAndDelete(call, MAKERS.length);
    await s.sleep(19_000);
    for (const until = s.time.monotonic() + 4000; s.time.monotonic() < until;) await call('INCR hot');
    for (const m of s.cluster.machines) assert.equal(s.parts(m).repair.stats.reaped, MAKERS.length);
    assert.deepEqual(await rows(s), [['hot'], ['hot'], ['hot']]);
  }));

test('collected tombstones leave memory at once, although a busy node postpones its checkpoints', () =>
  play(async (s, call) => {
    const stores = s.cluster.machines.map((m) => m.server!.store);
    for (const { scheduler } of stores) scheduler.foreground = { ...scheduler.foreground, idleShare: () => 0 };
    await makeAndDelete(call, MAKERS.length);
    const inMemory = () => stores.flatMap(({ keys }) => [...keys.databases[0].shards[0].objects.keys()]);
    for (let ms = 0; ms < REAP_AGE_MS + 5000; ms += 1000) {
      await call('SET hot v');
      await s.sleep(1000);
    }
    for (const { engine } of stores) assert.deepEqual(await engine.keyNames(0, 0, 2 ** 53), []);
    assert.deepEqual(
      inMemory().filter((key) => key !== 'hot'),
      [],
    );
  }));

longTest(
  'keys that expire at once are removed no faster than the slowest replica follows, and without it if it is lost',
  () =>
    play(async (s, call) => {
      const { machines, network } = s.cluster;
      await call("EVAL for\ti=1,6000\tdo\tredis.call('SET',i,'v','EX',2)end 0");
      const coordinator = machines.find((m) => s.parts(m).routes.coordinates(0))!;
      const slow = machines.find((m) => m !== coordinator)!;
      const [own, theirs] = [coordinator, slow].map((m) => m.server!.store.keys.databases[0]);
      await s.until('the replica has all keys', () => theirs.keys === 6000);
      network.setFaults(coordinator.host, slow.host, { ...CALM, delay: { kind: 'uniform', min: 20, max: 21 } });
      await s.until('half of them are gone', () => {
        assert.ok(theirs.keys - own.keys <= 1000, `the replica is ${theirs.keys - own.keys} removals behind`);
        return own.keys <= 3000;
      });
      s.cut(coordinator, slow);
      await s.until('all are gone', () => own.keys === 0, 10_000);
    }),
);

longTest('tombstones that have left memory go too', () =>
  play(async (s, call) => {
    await makeAndDelete(call, 150);
    await s.sleep(1000);
    assert.equal((await rows(s)).flat().length, 450);
    for (const { server } of s.cluster.machines) {
      const { keys } = server!.store;
      const [shard] = keys.databases[0].shards;
      shard.complete = false;
      for (const o of [...shard.objects.values()]) keys.residents.unload(keys.databases[0], o);
    }
    await s.sleep(REAPED_MS);
    assert.deepEqual(await rows(s), [[], [], []]);
  }),
);

for (const reset of ['DEL n', 'SET n 0', 'PEXPIRE n 1'])
  (reset === 'DEL n' ? test : longTest)(`a counter does not grow with each ${reset}`, () =>
    play(async (s, call) => {
      const sizes: number[][] = [];
      for (let i = 0; i < 40; i++) {
        assert.deepEqual([await call('INCR n'), await call('INCR n')], [1, 2]);
        await call(reset);
        await s.sleep(100);
        sizes.push(s.cluster.machines.map((m) => m.server!.keys.databases[0].shards[0].peek('n')!.toState().count));
      }
      assert.deepEqual(sizes[39], sizes[9]);
    }),
  );

for (const seed of seeds(0, 4, 20))
  scaledTest(`seed ${seed}: counters begin again at 0 while they are being reaped`, async () => {
    const s = new Scene({ seed, nodes: seed % 2 === 0 ? 3 : 5, partitions: 1, appendfsync: 'everysec' });
    await s.play(async () => {
      const { machines } = s.cluster;
      const count = async (i: number) => {
        const client = s.cluster.client();
        const expect = async (name: string, reply: unknown) =>
          assert.deepEqual(await client.call(machines[i % 3].address, [name, `n${i}`], 8000), { kind: 'ok', reply });
        for (let life = 0; life < 3; life++) {
          // each key at another moment of a round
          if (life > 0) await s.sleep(REAP_AGE_MS + 2 * i);
          await expect('INCR', 1);
          await expect('INCR', 2);
          await expect('GET', '2');
          await expect('DEL', 1);
        }
      };
      await Promise.all(Array.from({ length: 350 }, (_, i) => count(i)));
      assert.ok(machines.some((m) => s.parts(m).repair.stats.reaped > 0));
      await s.sleep(REAPED_MS);
      assert.deepEqual((await rows(s)).flat(), []);
      for (const m of machines) assert.equal(s.parts(m).repair.stats.damaged, 0);
    });
  });

for (const [nodes, partitions, count] of cases(
  [],
  [
    [3, 1, 600],
    [5, 4, 3000],
  ],
))
  scaledTest(
    `a full cache of ${nodes} nodes collects tombstones that are on disk, while writes wait for it`,
    async () => {
      const settings = [
        ['maxmemory', '32kb'],
        ['maxmemory-policy', 'allkeys-lru'],
      ];
      const s = new Scene({ seed: 3, nodes, partitions, settings, appendfsync: 'everysec' });
      await s.play(async () => {
        const { machines } = s.cluster;
        const client = s.cluster.client();
        const call = (...args: string[]) => client.call(machines[0].address, args, 8000);
        for (let i = 0; i < count; i += 100)
          await Promise.all(Array.from({ length: 100 }, (_, n) => call('SET', `old:${i + n}`, 'x'.repeat(500))));
        for (let i = 0; i < count; i += 100)
          await call('DEL', ...Array.from({ length: 100 }, (_, n) => `old:${i + n}`));
        // The disks become slow only now. A replica with a backlog of seconds would rightly stop the collection.
        for (const { server } of machines) {
          // On a slow disk some replicated write is always waiting for its key, and loaded tombstones do not stay.
          const { keyCache } = server!.store;
          const [load, sync] = [keyCache.load.bind(keyCache), server!.store.syncJournal.bind(server!.store)];
          keyCache.load = (...args) => s.sleep(40).then(() => load(...args));
          server!.store.syncJournal = () => sync().then(() => keyCache.clear());
        }
        for (
          let i = 0, until = s.time.monotonic() + REAP_AGE_MS + 10_000;
          s.time.monotonic() < until;
          i++, await s.sleep(50)
        )
          await call('SET', `new:${i}`, 'x'.repeat(500));
        for (const names of await rows(s))
          assert.deepEqual(
            names.filter((name) => name.startsWith('old:')),
            [],
          );
      });
    },
  );
