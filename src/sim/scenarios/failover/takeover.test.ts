// @isolation simulated
/** Nodes join, restart and stall while clients send at a fixed rate (`cluster/readiness/takeover`). */

import assert from 'node:assert/strict';
import { breaks } from '../../../base/planted-bugs.ts';
import { CallError } from '../../../cluster/bus/rpc.ts';
import { TELL_TAKEOVER } from '../../../cluster/bus/rpc-types.ts';
import { STEPS } from '../../../cluster/readiness/takeover.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { longTest, scaledTest, seeds, test } from '../../effort.ts';
import { planted } from '../../world/planted.ts';

const PARTITIONS = 64;
const COUNTERS = 100;

const parts = (m: Machine) => m.server!.routing!.cluster;

/** How many partitions the first node sends to this one. */
function coordinatedBy({ machines }: SimCluster, m: Machine): number {
  const all = Array.from({ length: PARTITIONS }, (_, p) => parts(machines[0]).routes.of(p).coordinator?.id);
  return all.filter((id) => id !== undefined && id === m.server?.nodeId).length;
}

interface Call {
  key: string;
  /** When the command was sent, and how long it took, in ms. */
  at: number;
  ms: number;
  reply: unknown;
}

/** Increments at the first two nodes, sent when they are due. The result ends them, and returns the calls. */
function uncheckedLoad(cluster: SimCluster, everyMs: number) {
  const idle = [[], []] as ReturnType<SimCluster['client']>[][];
  const calls: Promise<Call>[] = [];
  const call = async (n: number) => {
    const [door, key, at] = [(n % 3) % 2, `c${n % COUNTERS}`, cluster.time.monotonic()];
    const client = idle[door].pop() ?? cluster.client();
    const outcome = await client.call(cluster.machines[door].address, ['INCR', key], 30_000);
    idle[door].push(client);
    return {
      key,
      at,
      ms: cluster.time.monotonic() - at,
      reply: outcome.kind === 'ok' ? outcome.reply : outcome.message,
    };
  };
  const timer = cluster.time.every(everyMs, () => calls.push(call(calls.length)));
  return () => {
    timer.cancel();
    return Promise.all(calls);
  };
}

/** Asserts that no call has failed, and that no two increments of a key have had the same result. */
function assertCounted(calls: readonly Call[]): void {
  assert.deepEqual(
    calls.filter(({ reply }) => typeof reply !== 'number'),
    [],
  );
  assert.equal(new Set(calls.map(({ key, reply }) => `${key} ${reply}`)).size, calls.length);
}

/** Starts an `uncheckedLoad`. The result ends it, and checks every reply. */
function load(cluster: SimCluster, everyMs: number) {
  const end = uncheckedLoad(cluster, everyMs);
  return async () => {
    const calls = await end();
    assertCounted(calls);
    return calls;
  };
}

/** Waits until a node has taken over, and returns how many partitions it has had on the way. */
async function stagesOf(cluster: SimCluster, m: Machine): Promise<number[]> {
  const stages = new Set<number>();
  const hasAll = () => {
    const n = coordinatedBy(cluster, m);
    stages.add(n);
    assert.ok(n === 0 || !parts(m).status.isFetching, 'it coordinates before it has caught up');
    return n > 0 && parts(m).takeover.upTo === PARTITIONS;
  };
  await cluster.time.waitFor('it has taken over', hasAll, 60_000, 50);
  return [...stages];
}

for (const seed of seeds(1, 2))
  scaledTest(`seed ${seed}: a node restarts and one joins, step by step and without an error`, async () => {
    const cluster = new SimCluster({ seed, nodes: 3, partitions: PARTITIONS });
    await cluster.play(async () => {
      const third = cluster.machines[2];
      await cluster.time.sleep(1000);
      const end = load(cluster, 5);
      await cluster.time.sleep(500);
      await cluster.stop(third);
      assert.deepEqual(
        cluster.machines.slice(0, 2).map((m) => m.server!.routing!.stats.retried),
        [0, 0],
      );
      await cluster.time.sleep(500);
      await cluster.start(third);
      for (const stages of [await stagesOf(cluster, third), await stagesOf(cluster, await cluster.join())])
        assert.ok(
          stages.every((n, i) => n - (stages[i - 1] ?? 0) <= PARTITIONS / STEPS),
          stages.join(),
        );
      const longest = Math.max(...(await end()).map(({ ms }) => ms));
      assert.ok(longest < 100, `a command took ${longest} ms`);
    });
  });

test('without clients a node coordinates as soon as it serves', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: PARTITIONS });
  await cluster.play(async () => {
    const third = cluster.machines[2];
    await cluster.stop(third);
    await cluster.start(third);
    assert.equal((await stagesOf(cluster, third)).filter((n) => n > 0).length, 1);
  });
});

longTest('peers that have missed the last step are told again', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: PARTITIONS });
  const { time } = cluster;
  await cluster.play(async () => {
    const third = cluster.machines[2];
    await cluster.stop(third);
    const end = load(cluster, 5);
    await time.sleep(300);
    await cluster.start(third);
    const { rpc, takeover } = parts(third);
    await time.waitFor('it learns', () => takeover.upTo < PARTITIONS, 5000, 1);
    const call = rpc.call.bind(rpc);
    rpc.call = (...args) => (args[1] === TELL_TAKEOVER ? Promise.reject(new CallError('lost', false)) : call(...args));
    await end();
    await time.waitFor('it has taken over', () => takeover.upTo === PARTITIONS, 10_000, 50);
    assert.ok(coordinatedBy(cluster, third) < 5);
    rpc.call = call;
    await time.sleep(200);
    assert.ok(coordinatedBy(cluster, third) >= 21);
  });
});

/** What a node's work takes, in ms: a command that it runs, one that must read first, a write as a replica. */
const COSTS = { local: 2, freshened: 6, replica: 0.5 };

/** From now on the node stalls for as long as its work has taken. */
function chargeWork(cluster: SimCluster, m: Machine, slowness: () => number): void {
  let paid = 0;
  const pay = () => {
    if (m.server === null) return;
    const { local, freshened } = m.server.routing!.stats;
    const total = local * COSTS.local + freshened * COSTS.freshened + parts(m).receiver.stats.writes * COSTS.replica;
    const ms = m.state === 'up' ? (total - paid) * slowness() : 0;
    paid = total;
    if (ms > 0) cluster.pause(m);
    cluster.time.after(ms, () => {
      if (ms > 0) cluster.resume(m);
      cluster.time.after(1, pay);
    });
  };
  pay();
}

/** After its stall, a node works `SLOWNESS` times as slowly for `SLOW_MS`, as with cold code. */
const SLOWNESS = 6;
const SLOW_MS = 4000;

/** Plays a stall until the node has all its partitions again. The calls' times count from the end of the stall. */
async function callsAroundStall(seed: number): Promise<Call[]> {
  const cluster = new SimCluster({ seed, nodes: 3, partitions: PARTITIONS });
  const { time } = cluster;
  let calls: Call[] = [];
  await cluster.play(async () => {
    const third = cluster.machines[2];
    let backAt = Number.NEGATIVE_INFINITY;
    await time.sleep(1000);
    for (const m of cluster.machines)
      chargeWork(cluster, m, () => (m === third && time.monotonic() < backAt + SLOW_MS ? SLOWNESS : 1));
    const end = uncheckedLoad(cluster, 5);
    await time.sleep(1000);
    await time.waitFor('it is between two commands', () => third.state === 'up', 1000, 1);
    cluster.pause(third);
    await time.sleep(700);
    backAt = time.monotonic();
    cluster.resume(third);
    await time.sleep(SLOW_MS + 2000);
    if (!breaks.takesOverAtOnce)
      await time.waitFor('it has taken over', () => coordinatedBy(cluster, third) >= 21, 5000, 50);
    calls = (await end()).map((call) => ({ ...call, at: call.at - backAt }));
  });
  return calls;
}

/** Returns the share of the commands that took more than 150 ms, of those that were sent while the node was slow. */
function delayedShare(runs: readonly Call[][]): number {
  const calls = runs.flat().filter(({ at }) => at > 0 && at < SLOW_MS);
  return calls.filter(({ ms }) => ms > 150).length / calls.length;
}

/**
 * Warming can't prevent every long wait, for two reasons. The other two nodes must first read each key that they have
 * taken over from a quorum, which can overload them for a moment. And a slow node answers almost as fast as the others
 * until it is close to saturation, so it takes a step too many before its peers find it slow. One run delays up to a
 * tenth of the commands, and 2 % on average. The share is therefore judged over several runs.
 */
longTest('the load that a stall causes delays few commands, and dies down', async () => {
  const play = async () => [await callsAroundStall(1), await callsAroundStall(2), await callsAroundStall(3)];
  const [gradual, atOnce] = [await play(), await planted('takesOverAtOnce', play)];
  for (const calls of gradual) {
    assertCounted(calls);
    const longest = Math.max(...calls.filter(({ at }) => at > SLOW_MS + 1500).map(({ ms }) => ms));
    assert.ok(longest < 100, `a command took ${longest} ms, 1.5 s after the node was fast again`);
  }
  assert.ok(delayedShare(gradual) < 0.1, `${delayedShare(gradual)} of the commands were delayed`);
  assert.ok(delayedShare(atOnce) > 0.1, `only ${delayedShare(atOnce)} were delayed without warming`);
});
