// @isolation simulated
/** In a healthy cluster, commands that treat their keys one by one are atomic, as they are in Redis. */
import assert from 'node:assert/strict';
import { sumOf } from '../../../base/lists.ts';
import { MAX_SMALL_LEASE_BYTES } from '../../../cluster/leases/protocol.ts';
import { MAX_LEASED_KEYS } from '../../../server/routing/scatter.ts';
import { longTest, test } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';

const ROUNDS = 40;
/** A read of several keys takes less than this many ms. */
const READ_MS = 15;

for (const [nodes, coordinators] of [
  [4, 'auto'],
  [3, 'auto'],
  [3, 'each'],
  [7, 'auto'],
] as const)
  (nodes === 4 ? test : longTest)(`no command sees or does half a write: ${nodes} nodes, ${coordinators}`, () => {
    const s = new GroupScene(nodes, { settings: [['cluster-coordinators', coordinators]] });
    return s.play(async () => {
      const seen = new Set<string>();
      for (let round = 0; round < ROUNDS; round++) {
        const keys = ['x', 'y', 'z'].map((name) => `${name}:${round}`);
        const at = (i: number) => s.machines[(round + i) % nodes];
        let isOver = false;
        const watch = async (name: string, i: number) => {
          while (!isOver) seen.add(`${name} ${JSON.stringify(await s.call(at(i), name, ...keys))}`);
        };
        const watchers = ['MGET', 'EXISTS', 'TOUCH'].map(watch);
        assert.equal(await s.call(at(0), 'MSET', ...keys.flatMap((key) => [key, 1])), 'OK');
        // A read that the write has held up needs another round, and would never see the keys before their removal.
        if (round % 2 === 1) await s.time.sleep(READ_MS);
        const removed = await Promise.all([s.call(at(1), 'DEL', ...keys), s.call(at(2), 'UNLINK', ...keys)]);
        isOver = true;
        await Promise.all(watchers);
        assert.deepEqual(removed.sort(), [0, 3]);
      }
      const whole = ['EXISTS 0', 'EXISTS 3', 'MGET ["1","1","1"]', 'MGET [null,null,null]', 'TOUCH 0', 'TOUCH 3'];
      assert.deepEqual([...seen].sort(), whole);
    });
  });

longTest('keys that are too many or too large to lease stay where they are, and the replies are right', () => {
  const s = new GroupScene(7, { settings: [], partitions: 64 });
  const leasesGiven = () => sumOf(s.machines, ({ server }) => server!.routing!.cluster.leases.stats.given);
  return s.play(async () => {
    const large = 'x'.repeat(MAX_SMALL_LEASE_BYTES.value + 1);
    const names = Array.from({ length: MAX_LEASED_KEYS.value + 1 }, (_, i) => `k${i}`);
    // Whichever of the two coordinators runs the command lacks the key of the other.
    const isAway = (key: string, other: string) => !s.homes(key).includes(s.homes(other)[0]);
    const pair = names
      .slice(0, 50)
      .flatMap((a) => names.slice(0, 50).map((b) => [a, b]))
      .find(([a, b]) => isAway(a, b) && isAway(b, a))!;
    const bystander = s.machines.find((m) => pair.every((key) => s.homes(key)[0] !== m))!;
    for (const at of [s.homes(pair[0])[0], bystander]) {
      for (const key of pair) await s.call(at, 'SET', key, large);
      assert.equal(await s.call(at, 'EXISTS', ...pair), 2);
      assert.deepEqual(await s.call(at, 'MGET', ...pair), [large, large]);
      assert.equal(await s.call(at, 'DEL', ...pair), 2);
      for (const key of pair) await s.call(at, 'SET', key, 1);
      assert.equal(await s.call(at, 'UNLINK', ...names), 2);
      assert.equal(await s.call(at, 'EXISTS', ...names), 0);
    }
    assert.equal(leasesGiven(), 0);
  });
});

longTest('a node owes nothing for the copies of leases, but does for the keys that it has taken as a fallback', () => {
  const s = new GroupScene(4, { settings: [], partitions: 64 });
  const repairs = () => s.machines.flatMap(({ server }) => server?.routing?.cluster.repair ?? []);
  const [strays, owed] = [
    () => sumOf(repairs(), (x) => x.strayPartitions),
    () => sumOf(repairs(), (x) => x.owedPartitions),
  ];
  return s.play(async () => {
    const keys = Array.from({ length: 40 }, (_, i) => `k${i}`);
    for (const key of keys) await s.call(s.machines[0], 'SET', key, 1);
    await s.time.sleep(3000);
    await s.call(s.machines[0], 'EVAL_RO', "return redis.call('MGET', unpack(KEYS))", keys.length, ...keys);
    await s.time.waitFor('a node has taken copies', () => strays() > 0, 1000, 5);
    assert.equal(owed(), 0);
    await s.stop(s.machines[3]);
    for (const key of keys) await s.call(s.machines[0], 'SET', key, 2);
    await s.time.sleep(5000);
    assert.ok(owed() > 0);
    assert.equal(owed(), strays());
  });
});
