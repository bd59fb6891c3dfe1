// @isolation simulated
/** By default the slot map names one master, so that a cluster client which adds up its masters counts right. */
import assert from 'node:assert/strict';
import { CUT_OFF_MS } from '../../../services/failover/referral.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { DURABLE, FailoverScene } from '../../scenes/failover-scene.ts';

type Range = [first: number, last: number, ...nodes: [host: string][]];

/** Returns the hosts that a node names as masters, after checking that all three forms of the map name the same. */
async function mastersAt(s: FailoverScene, at: Machine): Promise<string[]> {
  const slots = (await s.call(at, 'CLUSTER', 'SLOTS')) as Range[];
  const masters = [...new Set(slots.map(([, , [host]]) => host))].sort();
  const lines = String(await s.call(at, 'CLUSTER', 'NODES')).split('\n');
  const inNodes = lines.filter((line) => line.includes('master')).map((line) => line.split(/[ :]/)[1]);
  const shards = JSON.stringify(await s.call(at, 'CLUSTER', 'SHARDS'));
  const inShards = new Set([...shards.matchAll(/"endpoint","([\d.]+)","role","master"/g)].map(([, host]) => host));
  assert.deepEqual([inNodes.sort(), [...inShards].sort()], [masters, masters]);
  return masters;
}

for (const [nodes, coordinators] of [
  [5, 'auto'],
  [3, 'auto'],
  [3, 'each'],
] as const)
  (nodes === 5 ? test : longTest)(
    `all of ${nodes} nodes name one master under ${coordinators}, also after its crash`,
    () => {
      const s = new FailoverScene(nodes, [['cluster-coordinators', coordinators]]);
      return s.play(async () => {
        await s.time.sleep(5000);
        let living = s.machines;
        for (const step of ['calm', 'after the crash']) {
          const named = (await Promise.all(living.map((at) => mastersAt(s, at)))).flat();
          const master = living.find(({ host }) => host === named[0])!;
          assert.deepEqual(named, Array(living.length).fill(master.host), step);
          assert.deepEqual(await s.hostsInMap(master), living.map(({ host }) => host).sort(), step);
          s.kill(master);
          living = living.filter((machine) => machine !== master);
          await s.time.sleep(3000);
        }
        await s.heal();
      });
    },
  );

longTest('a node that is cut off names one master beyond the cut', () => {
  const s = new FailoverScene(3, DURABLE);
  return s.play(async () => {
    const [node] = s.machines;
    s.isolate(node);
    await s.time.sleep(2 * CUT_OFF_MS);
    const masters = await mastersAt(s, node);
    assert.deepEqual([masters.length, masters.includes(node.host)], [1, false]);
    await s.heal();
  });
});

longTest('a client that adds up the master and its replicas counts each subscriber once', () => {
  const s = new FailoverScene(3);
  return s.play(async () => {
    for (const at of s.machines) await (await s.session(at, 'SUBSCRIBE', 'news')).send('PSUBSCRIBE', 'n*');
    const counts: unknown[] = [];
    for (const at of s.machines) {
      const { send } = await s.session(at, 'READONLY');
      counts.push([await send('PUBSUB', 'NUMSUB', 'news'), await send('PUBSUB', 'NUMPAT')].join());
      assert.deepEqual(await s.call(at, 'PUBSUB', 'NUMSUB', 'news'), ['news', 3]);
    }
    assert.deepEqual(counts.sort(), ['news,0,0', 'news,0,0', 'news,3,1']);
  });
});

for (const directive of ['cluster-enabled', 'cluster-redirects'])
  longTest(`with ${directive}, every coordinator is a master`, () => {
    const s = new FailoverScene(5, [[directive, 'yes']]);
    return s.play(async () => {
      await s.time.sleep(5000);
      assert.deepEqual(await mastersAt(s, s.machines[0]), s.machines.map(({ host }) => host).sort());
    });
  });
