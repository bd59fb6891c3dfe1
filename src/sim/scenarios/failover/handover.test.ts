// @isolation simulated
/**
 * Nodes restart, join and leave while pipelines contend for a few keys, alone and in pairs
 * (`cluster/readiness/handover`).
 */
import assert from 'node:assert/strict';
import { type Machine, SimCluster } from '../../cluster.ts';
import { longTest, seeds, test } from '../../effort.ts';
import { CALM } from '../../world/network.ts';
import { SeededRandom } from '../../world/random.ts';

const PARTITIONS = 32;
const COUNTERS = 12;
const CLIENTS = 12;
const INCR_BOTH = "return {redis.call('INCR', KEYS[1]), redis.call('INCR', KEYS[2])}";

/** Nodes hear of a change at different times. */
function delayLinks({ machines, network }: SimCluster): void {
  for (const a of machines)
    for (const b of machines)
      network.setFaults(a.host, b.host, { ...CALM, delay: { kind: 'uniform', min: 1, max: 20 } });
}

/** Clients of all nodes but the last count meanwhile. Each number must be given once, and none left out. */
function underLoad(seed: number, nodes: number, change: (cluster: SimCluster, last: Machine) => Promise<void>) {
  const cluster = new SimCluster({ seed, nodes, partitions: PARTITIONS });
  const random = new SeededRandom(seed);
  const someKey = () => `c${Math.floor(random.next() * COUNTERS)}`;
  const given = new Map<string, number[]>();
  const errors: string[] = [];
  let isOver = false;
  const count = async ({ address }: Machine) => {
    for (const client = cluster.client(); !isOver; await cluster.time.sleep(20)) {
      const lists = [[someKey()], [someKey(), someKey()], [someKey()]];
      const commands = lists.map((keys) => (keys.length === 1 ? ['INCR', ...keys] : ['EVAL', INCR_BOTH, '2', ...keys]));
      for (const [i, outcome] of (await client.pipeline(address, commands, 30_000)).entries()) {
        if (outcome.kind !== 'ok') errors.push(outcome.message);
        else
          for (const [k, n] of [outcome.reply].flat().entries())
            given.set(lists[i][k], [...(given.get(lists[i][k]) ?? []), Number(n)]);
      }
    }
  };
  return cluster.play(async () => {
    delayLinks(cluster);
    await cluster.time.sleep(2000);
    const clients = Array.from({ length: CLIENTS }, (_, i) => count(cluster.machines[i % (nodes - 1)]));
    await cluster.time.sleep(300);
    await change(cluster, cluster.machines[nodes - 1]);
    isOver = true;
    await Promise.all(clients);
    assert.deepEqual(errors, []);
    for (const [key, numbers] of given) {
      assert.ok(
        numbers.sort((a, b) => a - b).every((n, i) => n === i + 1),
        `${key}: ${numbers}`,
      );
      const stored = await cluster.ask(cluster.machines[0], ['GET', key]);
      assert.equal(stored.kind === 'ok' && stored.reply, String(numbers.length));
    }
  });
}

async function takesOver(cluster: SimCluster, m: Machine): Promise<void> {
  const hasAll = () => cluster.unready() === null && m.server!.routing!.cluster.takeover.upTo === PARTITIONS;
  await cluster.time.sleep(1000);
  await cluster.time.waitFor('it has taken over', hasAll, 60_000, 100);
}

for (const seed of seeds(0, 2))
  longTest(`seed ${seed}: one of five nodes restarts without an error`, () =>
    underLoad(seed, 5, async (cluster, last) => {
      await cluster.stop(last);
      await cluster.start(last);
      await takesOver(cluster, last);
    }),
  );

longTest('a node joins and one leaves without an error', () =>
  underLoad(1, 4, async (cluster, last) => {
    const newcomer = await cluster.join();
    delayLinks(cluster);
    await takesOver(cluster, newcomer);
    assert.ok(await cluster.leave(last, 30_000));
  }),
);

test('replicas take a command over two keys whose write has reached them in a state before', () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: 1 });
  return cluster.play(async () => {
    await cluster.time.sleep(2000);
    const [first, ...others] = cluster.homes('a');
    for (const { host } of others)
      cluster.network.setFaults(first.host, host, { ...CALM, delay: { kind: 'uniform', min: 50, max: 50 } });
    const outcome = cluster.ask(first, ['EVAL', INCR_BOTH, '2', 'a', 'b']);
    const placeAt = ({ server }: Machine) => server!.store.placeOf(server!.store.keys.databases[0], 'a');
    const { db, key, slot } = placeAt(first);
    const written = () => first.server!.store.keys.peek(db, key, slot);
    await cluster.time.waitFor('it has run', () => written() !== null, 1000, 1);
    for (const m of others) m.server!.routing!.cluster.fetcher.merge(placeAt(m), written()!.copyState());
    assert.deepEqual(await outcome, { kind: 'ok', reply: [1, 1] });
    assert.equal(first.server!.routing!.stats.reruns, 0);
  });
});
