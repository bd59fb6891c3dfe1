// @isolation simulated
/** A healthy cluster keeps its commands isolated and in order when it has too many leases or unacknowledged writes. */
import assert from 'node:assert/strict';
import { TUNABLES } from '../../../base/tunable.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { type Limits, withLimits } from '../../faults/limits.ts';
import { GroupScene } from '../../scenes/group-scene.ts';
import { CALM } from '../../world/network.ts';

const KEYS = Array.from({ length: 200 }, (_, i) => `k${i}`);
const FEW_LEASES = { 'granted-leases': 2 };
const FEW_BYTES = { 'unacked-healthy-bytes': 256 };
const BOTH = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";

function play(nodes: number, limits: Limits, story: (scene: GroupScene) => Promise<void>) {
  return withLimits(limits, async () => {
    const scene = new GroupScene(nodes, { settings: [['cluster-coordinators', 'each']] });
    const limit = TUNABLES.get(Object.keys(limits)[0])!;
    const before = limit.timesReached;
    await scene.play(async () => {
      // During the handovers after a start, a command waits for its leases anyway.
      const isSettled = () => scene.machines.every((machine) => !clusterAt(machine).readiness.expectsHandover);
      await scene.time.waitFor('the end of the handovers', isSettled, 30_000, 100);
      await story(scene);
    });
    assert.ok(limit.timesReached > before, `${limit.name} was reached`);
  });
}

const keysOf = (scene: GroupScene, machine: Machine) => KEYS.filter((key) => scene.homes(key)[0] === machine);
const clusterAt = (machine: Machine) => machine.server!.routing!.cluster;

function slowDown(scene: GroupScene, from: Machine, others: readonly Machine[]): void {
  for (const { host } of others)
    scene.network.setFaults(from.host, host, { ...CALM, delay: { kind: 'fixed', ms: 60 } });
}

test('no client sees half of a script whose grantor has too many leases', () =>
  play(5, FEW_LEASES, async (scene) => {
    const [holder, reader] = scene.homes(KEYS[0]);
    const far = KEYS.find((key) => !scene.homes(key).some((home) => home === holder || home === reader))!;
    const [grantor] = scene.homes(far);
    // The reader gets the scripts' writes long before the replicas of their second keys.
    slowDown(scene, holder, scene.homes(far));
    const like = (model: string) => KEYS.filter((key) => scene.homes(key).every((m, i) => m === scene.homes(model)[i]));
    const pairs = [0, 1, 2, 3].map((i) => [like(KEYS[0])[i], like(far)[i]]);
    const write = async (pair: string[]) => assert.equal(await scene.call(holder, 'EVAL', BOTH, 2, ...pair), 1);
    const watch = async ([first, second]: string[]) => {
      while ((await scene.call(reader, 'GET', first)) === null) await scene.time.sleep(10);
      assert.equal(await scene.call(grantor, 'GET', second), '1', `${first} is written, and ${second} is not`);
    };
    await Promise.all([...pairs.map(write), ...pairs.map(watch)]);
  }));

test('scripts stay isolated, and reads see all writes, while a node has too many unacknowledged writes', () =>
  play(3, FEW_BYTES, async (scene) => {
    const [slow, ...others] = scene.machines;
    const [own, filler] = keysOf(scene, slow);
    const [leased] = keysOf(scene, others[0]);
    slowDown(scene, slow, others);
    for (let count = 1; count <= 3; count++) {
      // The large write leaves while the script waits for its lease.
      const scripted = scene.call(slow, 'EVAL', BOTH, 2, own, leased);
      await scene.time.sleep(40);
      const filled = scene.call(slow, 'SET', filler, 'x'.repeat(300));
      assert.equal(await scripted, count);
      assert.equal(await scene.call(others[0], 'GET', leased), String(count));
      assert.equal(await filled, 'OK');
    }
    const filled = scene.call(slow, 'SET', filler, 'x'.repeat(300));
    await scene.time.sleep(5);
    assert.equal(await scene.call(slow, 'SET', own, 'new'), 'OK');
    assert.equal(await scene.call(others[1], 'GET', own), 'new');
    assert.equal(await filled, 'OK');
  }));

for (const [name, limit] of Object.entries({ ...FEW_LEASES, ...FEW_BYTES }))
  longTest(`a command that never gets below ${name} gets TRYAGAIN, and keeps neither a write nor a lease`, () =>
    play(3, { [name]: limit }, async (scene) => {
      const [holder, grantor] = scene.machines;
      const keys = [keysOf(scene, holder)[0], keysOf(scene, grantor)[0]];
      // With a limit of 0 the node is overloaded for as long as the test wishes.
      TUNABLES.get(name)!.value = 0;
      await scene.call(holder, 'GET', keys[0]);
      assert.match(String(await scene.call(holder, 'EVAL', BOTH, 2, ...keys)), /^-TRYAGAIN .*nothing was changed$/);
      TUNABLES.get(name)!.value = limit;
      for (const machine of scene.machines) assert.equal(clusterAt(machine).leases.outstanding, 0);
      assert.equal(await scene.call(holder, 'EXISTS', ...keys), 0);
      assert.equal(await scene.call(holder, 'EVAL', BOTH, 2, ...keys), 1);
    }),
  );
