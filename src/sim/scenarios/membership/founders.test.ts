// @isolation simulated
/** A node with an empty disk neither founds a second cluster beside its own, nor joins beside a member at its address. */
import assert from 'node:assert/strict';
import { longTest, test } from '../../effort.ts';
import { type Pod, Pods } from '../../pods.ts';

const LOCKS = ['linearizable-keys', 'locks', 'lock:'];
/** Longer than any node waits before it founds a cluster, or replaces a member. */
const LONG_MS = 15_000;

async function startWhole(world: Pods, pods: readonly Pod[], key = 'lock:a'): Promise<void> {
  for (const pod of pods) await world.start(pod);
  await world.whole(pods);
  assert.equal(await world.ask(pods[0], 'SET', key, 'first', 'NX'), 'OK');
}

/**
 * The first `lost` of `size` nodes get new disks, and start while the others are down.
 * @param added the number of further nodes that start meanwhile, and are no seeds of the others
 */
function loseDisks(size: number, lost: number, added: number): Promise<void> {
  const world = new Pods(size + added);
  const names = Array.from({ length: size }, (_, i) => `live-${i}.live`);
  const directives = [LOCKS, ['cluster-seeds', ...names.map((name) => `${name}:16379`)], ['cluster-n', String(size)]];
  // A key group that has lost a majority of its voters needs an operator, so an ordinary key is used then.
  const key = 2 * lost > size ? 'mutex' : 'lock:a';
  return world.play(async () => {
    const old = names.map((_, i) => world.pod('live', i, ...directives));
    await startWhole(world, old, key);
    for (const pod of old) await world.stop(pod);
    const empty = names.slice(0, lost).map((_, i) => world.pod('live', i, ...directives));
    for (let i = size; i < size + added; i++) empty.push(world.pod('live', i, ...directives));
    for (const pod of empty) await world.start(pod);
    await world.sleep(LONG_MS);
    for (const pod of empty) assert.match(String(await world.ask(pod, 'SET', key, 'second', 'NX')), /^-LOADING/);

    const all = [...empty, ...old.slice(lost)];
    for (const pod of old.slice(lost)) await world.start(pod);
    await world.whole(all);
    for (const pod of all) assert.equal(await world.ask(pod, 'GET', key), 'first');
  });
}

test('two nodes of three wait for their cluster after the loss of their disks', () => loseDisks(3, 2, 0));
longTest('the first seed waits for its cluster after the loss of its disk', () => loseDisks(3, 1, 0));
longTest('nodes that are being added do not found a cluster with a seed that has lost its disk', () =>
  loseDisks(3, 1, 2),
);
longTest('two nodes of five wait for their cluster after the loss of their disks', () => loseDisks(5, 2, 0));
longTest('three nodes of five wait for their cluster after the loss of their disks', () => loseDisks(5, 3, 0));

/** Each case has the seeds as numbers of pods, the pods that start, further directives, and whether a cluster results. */
const FOUNDINGS: [what: string, seeds: (number | string)[], started: number[], more: string[][], founds: boolean][] = [
  ['a node whose only seed is itself', [0], [0], [], true],
  ['two of three seeds', [0, 1, 2], [1, 2], [], false],
  ['three of four seeds', [0, 1, 2, 3], [0, 1, 2], [], false],
  ['all seeds', [0, 1, 2], [0, 1, 2], [], true],
  ['two of three seeds with cluster-founders 2', [0, 1, 2], [1, 2], [['cluster-founders', '2']], true],
  ['two nodes behind one name with cluster-founders 3', ['running'], [0, 1], [['cluster-founders', '3']], false],
  ['three nodes behind one name with cluster-founders 3', ['running'], [0, 1, 2], [['cluster-founders', '3']], true],
  ['one of two seeds', [0, 1], [0], [], false],
  ['two of four seeds', [0, 1, 2, 3], [0, 1], [], false],
  ['a node that misses its only seed', [0], [1], [], false],
  ['one node behind a name for all', ['all'], [0], [], false],
  ['one node behind a name for those that run', ['running'], [0], [], false],
  ['two nodes behind a name for those that run', ['running'], [0, 1], [], true],
  ['two nodes whose seed is a second name of one of them', ['alias'], [0, 1], [], true],
  ['two nodes behind a name for all', ['all'], [0, 1], [], true],
  ['the first seed with cluster-founders 1', [0, 1, 2], [0], [['cluster-founders', '1']], true],
  ['two seeds with cluster-founders 3', [0, 1, 2], [0, 1], [['cluster-founders', '3']], false],
];

for (const [what, seeds, started, more, founds] of FOUNDINGS)
  longTest(`${what}: ${founds ? 'a' : 'no'} cluster is founded`, () => {
    const world = new Pods(1);
    return world.play(async () => {
      const addresses = [0, 1, 2, 3].map(() => world.newAddress());
      world.cluster.network.names.set('live-all.live', addresses.slice(0, 3));
      world.cluster.network.names.set('live-running.live', addresses.slice(0, started.length));
      world.cluster.network.names.set('live-alias.live', addresses.slice(0, 1));
      const list = ['cluster-seeds', ...seeds.map((i) => `live-${i}.live:16379`)];
      const pods = started.map((i) => world.pod('live', i, list, ...more));
      for (const [k, pod] of pods.entries()) await world.start(pod, addresses[started[k]]);
      await world.sleep(LONG_MS);
      for (const pod of pods) assert.match(String(await world.ask(pod, 'SET', 'k', 'v')), founds ? /^OK/ : /^-LOADING/);
    });
  });

for (const i of [0, 1, 2])
  longTest(`a node with the configuration of running member ${i} stays out, also while that member restarts`, () => {
    const world = new Pods(1);
    return world.play(async () => {
      const pods = [0, 1, 2].map((n) => world.pod('live', n, LOCKS));
      await startWhole(world, pods);
      const twin = world.pod('live', i, LOCKS, ['cluster-announce-ip', pods[i].host]);
      await world.start(Object.assign(twin, { dnsName: 'elsewhere' }));
      await world.sleep(LONG_MS);
      assert.ok(
        world.said.some((line) => line.includes('stays out of its cluster, because a running member announces')),
      );
      await world.stop(pods[i]);
      await world.sleep(LONG_MS);
      await world.start(pods[i], pods[i].host);
      await world.whole(pods);
    });
  });
