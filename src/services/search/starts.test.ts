// @isolation simulated
/** While a restarted node builds its index, the other replicas answer searches in its place. */
import assert from 'node:assert/strict';
import { CLOCK_LEASE_MS } from '../../base/limits.ts';
import type { Machine, SimCluster } from '../../sim/cluster.ts';
import { cases, longTest, scaledTest } from '../../sim/effort.ts';
import { playSearch, SearchClient } from '../../sim/scenes/search-client.ts';

const KEYS = Array.from({ length: 40 }, (_, i) => `${i % 4 === 0 ? 'g' : 'k'}:${i}`);
const GROUP = [['linearizable-keys', 'g', 'g:']];
/** A search may be retried once or twice while the routes change, but must not wait for the build. */
const PROMPT_MS = 300;
const READY_MS = 60_000;

const clusterOf = ({ server }: Machine) => server!.routing!.cluster;
const leads = (machine: Machine) => clusterOf(machine).groups.all[0].isServing;
const fill = (c: SearchClient) => c.run('FT.CREATE i SCHEMA n NUMERIC', ...KEYS.map((key) => `HSET ${key} n 1`));

/** Starts a node whose index is not built until the returned function is called. */
async function startSlowly(cluster: SimCluster, machine: Machine): Promise<() => void> {
  await cluster.start(machine);
  const task = machine.server!.store.scheduler.tasks.search;
  const turn = task.turn.bind(task);
  assert.ok(machine.server!.searches.indexes.get('0 i')!.isBuilding);
  let finish!: () => void;
  const finished = new Promise<void>((resolve) => {
    finish = resolve;
  });
  task.turn = () => finished.then(turn);
  return finish;
}

/** Checks at each of the machines that every key counts once, and that the answer comes promptly. */
async function searchAt(cluster: SimCluster, machines: readonly Machine[]): Promise<void> {
  for (const machine of machines) {
    const [c, began] = [new SearchClient(cluster, machine), cluster.time.monotonic()];
    assert.deepEqual(await c.pipeline('FT.SEARCH i * LIMIT 0 0', 'FT.AGGREGATE i * GROUPBY 0 REDUCE SUM 1 n AS n'), [
      [KEYS.length],
      [1, ['n', String(KEYS.length)]],
    ]);
    const ms = cluster.time.monotonic() - began;
    assert.ok(ms < PROMPT_MS, `the search at ${machine.name} took ${ms} ms`);
  }
}

async function takesBack(cluster: SimCluster, machine: Machine): Promise<void> {
  const { takeover, routes, ring } = clusterOf(machine);
  await cluster.time.waitFor('the takeover', () => takeover.upTo === ring.partitions, READY_MS, 100);
  assert.ok(Array.from({ length: ring.partitions }, (_, p) => routes.coordinates(p)).includes(true));
}

const SHAPES = [
  { nodes: 3, isLoaded: false, isKilled: false },
  { nodes: 3, isLoaded: true, isKilled: true },
  { nodes: 5, isLoaded: false, isKilled: true },
  { nodes: 5, isLoaded: true, isKilled: false },
];

for (const { nodes, isLoaded, isKilled } of cases(SHAPES.slice(0, 1), SHAPES.slice(1)))
  scaledTest(`no search waits for a ${isKilled ? 'killed' : 'stopped'} node of ${nodes}, load: ${isLoaded}`, () =>
    playSearch({ nodes, appendfsync: 'always' }, async (c, cluster) => {
      const { machines, time } = cluster;
      const [, restarted] = machines;
      await fill(c);
      let isOver = !isLoaded;
      const load = (async () => {
        for (let i = 0; !isOver; i++) await c.pipeline(`HSET ${KEYS[i % KEYS.length]} n 1`).then(() => time.sleep(50));
      })();
      if (isKilled) cluster.kill(restarted);
      else await cluster.stop(restarted);
      const finish = await startSlowly(cluster, restarted);
      assert.ok(await cluster.ready(READY_MS));
      // After a crash, only the node's own clients wait for the end of its clock's lease.
      await searchAt(cluster, machines.toSpliced(1, 1));
      await time.waitFor(
        'the end of the lease',
        () => restarted.server!.store.timestamping.hasBegun,
        CLOCK_LEASE_MS,
        10,
      );
      await searchAt(cluster, machines);
      // A node that is merely slow takes over after 20 s at the latest, but one that builds must not.
      if (isLoaded) await time.sleep(25_000);
      await searchAt(cluster, machines);
      finish();
      await searchAt(cluster, machines);
      await takesBack(cluster, restarted);
      await searchAt(cluster, machines);
      isOver = true;
      await load;
    }),
  );

longTest('a node also builds an index that was altered while it was down, before it takes over', () =>
  playSearch({ nodes: 3 }, async (c, cluster) => {
    const [, restarted] = cluster.machines;
    await fill(c);
    await cluster.stop(restarted);
    await c.run('FT.ALTER i SCHEMA ADD t TAG');
    const finish = await startSlowly(cluster, restarted);
    await cluster.time.sleep(5000);
    await searchAt(cluster, cluster.machines);
    finish();
    await takesBack(cluster, restarted);
  }),
);

for (const nodes of [3, 5])
  longTest(`${nodes} nodes that start together serve keys at once, and searches when enough have built`, () =>
    playSearch({ nodes, settings: GROUP }, async (c, cluster) => {
      const { machines, time } = cluster;
      await fill(c);
      for (const machine of machines) await cluster.stop(machine);
      const finishes = await Promise.all(machines.map((machine) => startSlowly(cluster, machine)));
      assert.ok(await cluster.ready(READY_MS));
      const again = new SearchClient(cluster);
      await again.run(...KEYS.map((key) => `HSET ${key} n 1`));
      const waiting = again.run('FT.SEARCH i * LIMIT 0 0');
      await time.sleep(5000);
      // Nodes that all build must not pass the group around.
      assert.ok(machines.reduce((sum, machine) => sum + clusterOf(machine).groups.all[0].ballots, 0) <= 2);
      // The group's leader is among the last two nodes to finish, which leaves each key one replica that is ready.
      const order = [...machines.keys()].sort((a, b) => Number(leads(machines[a])) - Number(leads(machines[b])));
      for (const i of order.slice(0, -2)) finishes[i]();
      assert.deepEqual(await waiting, [KEYS.length]);
      for (const finish of finishes) finish();
      for (const machine of machines) await takesBack(cluster, machine);
      await searchAt(cluster, machines);
    }),
  );

longTest('no search waits for the leader of a key group that has restarted', () =>
  playSearch({ nodes: 3, settings: GROUP, appendfsync: 'always' }, async (c, cluster) => {
    await fill(c);
    const leader = cluster.machines.find(leads)!;
    cluster.kill(leader);
    const finish = await startSlowly(cluster, leader);
    await cluster.time.sleep(5000);
    await searchAt(cluster, cluster.machines);
    finish();
    await takesBack(cluster, leader);
  }),
);
