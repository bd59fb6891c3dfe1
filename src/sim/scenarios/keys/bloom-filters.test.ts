// @isolation simulated
/** Bloom filters in clusters: how exact they are after a cut, that no item is missed, and what is read from disk. */
import assert from 'node:assert/strict';
import { isLeafRow } from '../../../store/disk/leaf-rows.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';

const names = (prefix: string, n: number) => Array.from({ length: n }, (_, i) => `${prefix}:${i}`);

type Call = (at: Machine, ...words: string[]) => Promise<unknown>;

const callOf =
  (cluster: SimCluster): Call =>
  async (at, ...words) => {
    const outcome = await cluster.ask(at, words, 60_000);
    assert.equal(outcome.kind, 'ok', JSON.stringify(outcome));
    return outcome.reply;
  };

async function countFound(call: Call, at: Machine, items: string[]): Promise<number> {
  return ((await call(at, 'BF.MEXISTS', 'k', ...items)) as number[]).filter(Boolean).length;
}

async function fillApart(call: Call, sides: Machine[], cut: () => Promise<void>, heal: () => Promise<void>) {
  const all = names('before', 50);
  await call(sides[0], 'BF.MADD', 'k', ...all);
  await cut();
  for (const [i, side] of sides.entries())
    for (let batch = 0; batch < 40; batch++) {
      all.push(...names(`${i}:${batch}`, 100));
      await call(side, 'BF.MADD', 'k', ...all.slice(-100));
    }
  assert.ok((await countFound(call, sides[0], all.slice(-100))) < 10, 'the sides are apart');
  await heal();
  for (const side of sides) assert.equal(await countFound(call, side, all), all.length);
  const percent = (await countFound(call, sides[0], names('never', 5000))) / 50;
  assert.ok(percent < 1 + sides.length / 2, `${percent} % false positives`);
}

longTest('4,000 items on each side of a cut: none is missed, and less than 2 % are false', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3 });
  const { machines, network, time } = cluster;
  const cut = () => {
    const [first, ...others] = machines.map(({ host }) => host);
    network.partition([first], others);
    return time.sleep(5000);
  };
  const heal = () => {
    network.healAll();
    return time.sleep(20_000);
  };
  await cluster.play(() => time.sleep(15_000).then(() => fillApart(callOf(cluster), machines.slice(0, 2), cut, heal)));
});

function inSites(
  sites: number[],
  story: (scene: SiteScene, cut: () => Promise<void>, heal: () => Promise<void>) => Promise<void>,
): Promise<void> {
  const scene = new SiteScene({ seed: 1, sizes: sites });
  const cut = async () => {
    await scene.time.sleep(1000);
    for (const site of scene.sites) scene.cut(site);
    await scene.time.sleep(4000);
  };
  return scene.play(async () => {
    await scene.startAll();
    await scene.time.sleep(15_000);
    await story(scene, cut, () => scene.heal().then(() => scene.time.sleep(10_000)));
  });
}

const fillSites = (...sites: number[]) =>
  inSites(sites, (scene, cut, heal) =>
    fillApart(
      scene.call.bind(scene),
      scene.sites.map(({ machines }) => machines[0]),
      cut,
      heal,
    ),
  );

longTest('the same in two sites', () => fillSites(1, 1));
longTest('the same before the sites notice the cut', () =>
  inSites([1, 1], (scene, _, heal) =>
    fillApart(scene.call.bind(scene), scene.machines, async () => scene.cut(scene.sites[0]), heal),
  ),
);
longTest('three sites take a third each', () => fillSites(3, 1, 1));

for (const [removal, kept] of [
  ['FLUSHALL', 'PING'],
  ['DEL k', 'PING'],
  ['PEXPIRE k 1', 'PEXPIRE k 9999999'],
])
  (removal === 'DEL k' ? test : longTest)(`an addition outlives ${removal} in another site, and a restart`, () =>
    inSites([1, 1], async (scene, cut, heal) => {
      const [a, b] = scene.sites;
      await scene.call(b, 'BF.INSERT', 'k', 'CAPACITY', 4000, 'ITEMS', ...names('old', 1900));
      assert.deepEqual(await scene.call(b, 'BF.INFO', 'k', 'FILTERS'), [1]);
      await cut();
      await scene.call(a, ...removal.split(' '));
      await scene.time.sleep(3000);
      await scene.call(b, ...kept.split(' '));
      assert.deepEqual(await scene.call(b, 'BF.MADD', 'k', 'x', 'y'), [1, 1]);
      await heal();
      await scene.restart(a);
      await scene.expectEverywhere([1, 1], 'BF.MEXISTS', 'k', 'x', 'y');
    }),
  );

longTest('a command reads only its leaves of a large filter', async () => {
  const read = [0, 0, 0];
  const cluster = new SimCluster({
    seed: 1,
    nodes: 3,
    tamper: ({ engine }, { index }) => {
      const entries = engine.entries.bind(engine);
      engine.entries = async (...args) => {
        const rows = await entries(...args);
        read[index] += rows.filter(isLeafRow).length;
        return rows;
      };
    },
  });
  const [call, [first]] = [callOf(cluster), cluster.machines];
  await cluster.play(async () => {
    await call(first, 'BF.INSERT', 'k', 'CAPACITY', '1000000', 'ITEMS', ...names('old', 1000));
    await cluster.time.sleep(5000);
    for (const [line, most] of [
      ['BF.EXISTS k old:7', 9],
      ['BF.ADD k new', 9],
      ['BF.CARD k', 1],
      ['BF.SCANDUMP k 1', 30],
    ] as const) {
      for (const { server } of cluster.machines) await server!.store.reload();
      read.fill(0);
      assert.ok(await call(first, ...line.split(' ')));
      await cluster.time.sleep(20);
      assert.ok(Math.max(...read) > 0 && Math.max(...read) <= most, `${line}: ${read}`);
    }
    assert.equal(await countFound(call, first, ['new', ...names('old', 1000)]), 1001);
    assert.ok(Math.max(...read) > 60, `${read}`);
  });
});
