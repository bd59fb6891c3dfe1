// @isolation simulated
/**
 * Search in a cluster and in sites: under faults its answer is complete or an error, and definitions reach everybody.
 */
import assert from 'node:assert/strict';
import type { Machine, SimCluster } from '../../sim/cluster.ts';
import { longTest, seeds, test } from '../../sim/effort.ts';
import { playSearch, SearchClient } from '../../sim/scenes/search-client.ts';
import { SiteScene } from '../../sim/site-scene.ts';
import { SeededRandom } from '../../sim/world/random.ts';

const CREATE = 'FT.CREATE i SCHEMA t TAG n NUMERIC';
const READY_MS = 120_000;

function cutOff({ machines, network }: SimCluster, { host }: Machine): void {
  for (const other of machines.filter((m) => m.host !== host)) {
    network.cut(host, other.host);
    network.cut(other.host, host);
  }
}

const FAULTS: Record<string, (cluster: SimCluster, machine: Machine, wait: () => Promise<void>) => Promise<unknown>> = {
  async kill(cluster, machine, wait) {
    cluster.kill(machine);
    await wait();
    await cluster.start(machine);
  },
  async pause(cluster, machine, wait) {
    cluster.pause(machine);
    await wait();
    cluster.resume(machine);
  },
  async cut(cluster, machine, wait) {
    cutOff(cluster, machine);
    await wait();
    cluster.network.healAll();
  },
  async restart(cluster, machine) {
    await cluster.stop(machine);
    await cluster.start(machine);
  },
  join: (cluster) => cluster.join(),
  leave: (cluster, machine) => cluster.leave(machine, READY_MS),
};

for (const seed of seeds(0, 2, 40))
  longTest(`under faults a search has every acknowledged write, or fails (seed ${seed})`, () => {
    const settings = [['write-min-nodes', '2'], ...(seed % 4 < 2 ? [['linearizable-keys', 'g', 'g:']] : [])];
    return playSearch({ seed, nodes: seed % 2 === 1 ? 3 : 5, settings }, async (c, cluster) => {
      const random = new SeededRandom(seed);
      const anyMember = () => cluster.members[random.int(cluster.members.length)];
      const acknowledged = new Map<string, number>();
      let [fault, answered, failed] = ['none', 0, 0];
      const work = async (prefix: string) => {
        while (fault !== 'over') {
          const client = new SearchClient(cluster, anyMember());
          const key = prefix + random.int(10);
          const known = new Map(acknowledged);
          const [n, found] = await client.pipeline(`HINCRBY ${key} n 1`, 'FT.SEARCH i @n:[1,inf] LIMIT 0 99');
          if (typeof n === 'number') for (const map of [known, acknowledged]) map.set(key, (map.get(key) ?? 0) + 1);
          if (Array.isArray(found)) {
            answered++;
            assert.equal(found[0], new Set(found.filter((x) => typeof x === 'string')).size);
            for (const [name, least] of known) {
              const value = Number((found[found.indexOf(name) + 1] as string[])[1]);
              if (!(value >= least)) cluster.problems.push(`${fault}: ${name} is ${value}, below ${least}`);
            }
          } else failed++;
          await cluster.time.sleep(random.int(300));
        }
      };
      await c.run(CREATE);
      const workers = Promise.all(['a:', 'b:', 'c:', 'g:'].map(work));
      for (fault of Object.keys(FAULTS)) {
        await FAULTS[fault](cluster, anyMember(), () => cluster.time.sleep(random.int(4000)));
        assert.ok(await cluster.ready(READY_MS));
        await cluster.time.sleep(1000);
      }
      fault = 'over';
      await workers;
      assert.ok(answered > 3 * failed, `${answered} were answered, and ${failed} failed`);
    });
  });

test('a node that is cut off refuses to search, and afterwards all find what has merged', () =>
  playSearch({ nodes: 3 }, async (c, cluster) => {
    const apart = new SearchClient(cluster, cluster.machines[2]);
    await c.run(CREATE, 'FT.CREATE old SCHEMA t TAG', 'HSET k n 1');
    cutOff(cluster, cluster.machines[2]);
    await apart.fails('FT.SEARCH i *', /^-TRYAGAIN/);
    await apart.run('HINCRBY k n 2', 'HSET k t a');
    await c.finds('@n:[5 5]', 'k', 'HINCRBY k n 4', 'FT.DROPINDEX old', 'FT.CREATE new SCHEMA t TAG');
    cluster.network.healAll();
    await cluster.ready(READY_MS);
    for (const client of [c, apart]) {
      await client.finds('@n:[7 7] @t:{a}', 'k');
      assert.deepEqual(await client.run('FT._LIST'), ['i', 'new']);
    }
  }));

longTest('a node that has missed a flush does not bring an index back', () =>
  playSearch({ nodes: 3 }, async (c, cluster) => {
    await c.run(CREATE, 'FT.CREATE old SCHEMA t TAG', 'HSET gone u a');
    await cluster.stop(cluster.machines[2]);
    await c.run('FLUSHALL', 'FT.CREATE i SCHEMA u TAG', 'HSET k u a');
    await cluster.start(cluster.machines[2]);
    const back = new SearchClient(cluster, cluster.machines[2]);
    await back.finds('@u:{a}', 'k');
    for (const client of [c, back]) assert.deepEqual(await client.run('FT._LIST'), ['i']);
  }),
);

longTest('a write that is taken back is never found', () =>
  playSearch({ nodes: 3, settings: [['linearizable-keys', 'g', 'g:']] }, async (c, cluster) => {
    await c.finds('@t:{a}', 'g:1', CREATE, 'HSET g:1 t a');
    const holder = cluster.machines.find((m) => m.server!.routing!.cluster.groups.all[0].isServing)!;
    const other = new SearchClient(
      cluster,
      cluster.machines.find((m) => m !== holder),
    );
    cutOff(cluster, holder);
    await new SearchClient(cluster, holder).fails('HSET g:1 t b', /^-/);
    await other.finds('@t:{a}', 'g:1 g:2', 'HSET g:2 t a');
    cluster.network.healAll();
    await cluster.ready(READY_MS);
    await cluster.time.sleep(10_000);
    await c.finds('@t:{a}', 'g:1 g:2');
  }),
);

test('a search is answered although only one node wants a single coordinator', () => {
  const cluster = { nodes: 3, settings: [['cluster-coordinators', 'each']] };
  return playSearch(cluster, async (c, { machines }) => {
    await c.run(CREATE, 'HSET k t a');
    // This does not reach the other nodes, like a value in the node's own file.
    machines[1].server!.config.set([['cluster-coordinators', 'one']]);
    await c.finds('*', 'k');
  });
});

test('sites share definitions, and DD leaves the keys of another site', () => {
  const scene = new SiteScene({ seed: 1, sizes: [1, 2], partitions: 16, settings: [['site-owner', 'own*', 'a']] });
  return scene.play(async () => {
    await scene.startAll();
    const [a, b] = scene.sites.map((site) => new SearchClient(site));
    scene.cut(scene.sites[0]);
    await a.finds('*', 'k own', CREATE, 'HSET k t a', 'HSET own t b');
    await b.run('HSET k n 1');
    await scene.heal();
    await scene.time.sleep(3000);
    await scene.expectEverywhere([1, 'k'], 'FT.SEARCH', 'i', '@t:{a} @n:[1 1]', 'NOCONTENT');
    await b.fails('FT.DROPINDEX i DD', /^-ERR this key is written in site a only .* some of its keys may be deleted$/);
    await b.run('FT.DROPINDEX i');
    await scene.time.sleep(1000);
    await scene.expectEverywhere([], 'FT._LIST');
    await scene.expectEverywhere(1, 'EXISTS', 'own');
  });
});

longTest('a node that joins neither drops nor replaces an index of the cluster', () =>
  playSearch({ nodes: 2 }, async (c, cluster) => {
    await c.run(CREATE, 'FT.CREATE j SCHEMA t TAG', 'HSET k t a');
    const machine = cluster.addMachine();
    cutOff(cluster, machine);
    await cluster.start(machine);
    const { definitions } = machine.server!.searches;
    await definitions.change('0 i', '["SCHEMA","u","TAG"]', 'its past');
    await definitions.change('0 j', null, 'its past');
    await cluster.stop(machine);
    await cluster.start(machine);
    cluster.network.healAll();
    assert.ok(await cluster.ready(READY_MS));
    await new SearchClient(cluster, machine).finds('@t:{a}', 'k');
    assert.deepEqual(await c.run('FT._LIST'), ['i', 'j']);
  }),
);
