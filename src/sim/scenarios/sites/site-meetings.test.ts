// @isolation simulated
/** Linking sites destroys nothing: a first meeting that could is refused, and says why. */

import assert from 'node:assert/strict';
import type { SimCluster } from '../../cluster.ts';
import { bulkSeeds, cases, scaledTest, test, tieredTest } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';

const library = (n: number) => `#!lua name=lib\nredis.register_function('f', function() return ${n} end)`;

/** Two sites that run by themselves, and a key in the first. */
function story(
  name: string,
  tell: (s: SiteScene, production: SimCluster, other: SimCluster) => Promise<void>,
  sizes = cases([1], [3]),
): void {
  for (const size of sizes)
    scaledTest(`sites of ${size}: ${name}`, () => {
      const s = new SiteScene({ seed: 2, sizes: [size, size] });
      return s.play(async () => {
        for (const site of s.sites) {
          s.setSeeds(site, []);
          assert.ok(await site.startAll());
        }
        await s.call(s.sites[0], 'SET', 'precious', 'x');
        await s.time.sleep(100);
        await tell(s, s.sites[0], s.sites[1]);
        assert.equal(await s.call(s.sites[0], 'GET', 'precious'), 'x');
      });
    });
}

async function link(s: SiteScene, ...sites: SimCluster[]): Promise<void> {
  for (const site of sites) {
    s.setSeeds(site, sites);
    await s.restart(site);
  }
}

async function tryAndFlush(s: SiteScene, site: SimCluster): Promise<void> {
  await s.call(site, 'SET', 'trial', 'x');
  assert.equal(await s.call(site, 'FLUSHALL'), 'OK');
}

async function isRefused(s: SiteScene, at: SimCluster, why: RegExp): Promise<void> {
  await s.until(String(why), async () => why.test(String(await s.call(at, 'DYNAMO', 'SITES'))));
  assert.ok(at.machines[0].log!.last.some((line) => why.test(line)));
  await s.time.sleep(5000);
}

/** The same for a story that only `npm run test:long` plays. */
const longStory: typeof story = (name, tell) => story(name, tell, cases([], [1, 3]));

story('the keys of both are merged', async (s, a, b) => {
  for (const site of [a, b]) await s.call(site, 'INCR', 'count');
  await link(s, a, b);
  await s.ready();
  await s.expectEverywhere(['x', '2'], 'MGET', 'precious', 'count');
});

story('a trial site that was flushed is refused', async (s, production, trial) => {
  await tryAndFlush(s, trial);
  await link(s, production, trial);
  for (const site of s.sites) await isRefused(s, site, /site b has flushed database 0/);
  assert.equal(await s.call(trial, 'DBSIZE'), 0);
});

longStory('a flush that voids nothing of the other site is no obstacle', async (s, a, b) => {
  await s.call(a, 'FLUSHALL');
  await s.call(a, 'SET', 'precious', 'x');
  await s.call(b, 'SET', 'later', 'y');
  await link(s, a, b);
  await s.ready();
  await s.expectEverywhere(['x', 'y'], 'MGET', 'precious', 'later');
});

longStory('an empty site carries no floor from one site to another', async (s, production, trial) => {
  await tryAndFlush(s, trial);
  const empty = s.addSite(3);
  for (const site of [production, trial]) {
    s.setSeeds(site, [empty]);
    await s.restart(site);
  }
  s.setSeeds(empty, s.sites);
  assert.ok(await empty.startAll());
  await isRefused(s, empty, /has flushed database 0/);
  assert.equal(empty.machines[0].server!.sites!.status().length, 1);
});

longStory(
  'a site that has deleted a library of the other is refused until it has the same',
  async (s, production, trial) => {
    await s.call(production, 'FUNCTION', 'LOAD', library(1));
    await s.call(trial, 'FUNCTION', 'LOAD', library(2));
    await s.call(trial, 'FUNCTION', 'FLUSH');
    await link(s, production, trial);
    await isRefused(s, production, /library of functions lib/);
    await s.call(trial, 'FUNCTION', 'LOAD', library(1));
    await s.ready();
    await s.expectEverywhere(1, 'FCALL', 'f', 0);
  },
);

const INDEX = ['FT.CREATE', 'products', 'SCHEMA', 'name', 'TEXT'] as const;

story('a site that would drop or replace an index of the other is refused until it has the same', async (s, a, b) => {
  await s.call(a, ...INDEX);
  await s.call(b, 'FT.CREATE', 'products', 'SCHEMA', 'x', 'TAG');
  await link(s, a, b);
  await isRefused(s, a, /site b has deleted or changed the search index or alias products/);
  await s.call(b, 'FT.DROPINDEX', 'products');
  await s.time.sleep(5000);
  assert.deepEqual(await s.call(a, 'FT._LIST'), ['products']);
  await s.call(b, ...INDEX);
  await s.ready();
  await s.expectEverywhere(['products'], 'FT._LIST');
});

story('a site whose flush would drop only an index of the other is refused', async (s, a, b) => {
  await s.call(a, ...INDEX);
  await s.time.sleep(100);
  await tryAndFlush(s, b);
  await s.time.sleep(100);
  await s.call(a, 'SET', 'precious', 'x');
  await link(s, a, b);
  await isRefused(s, a, /site b has flushed database 0/);
  assert.deepEqual(await s.call(a, 'FT._LIST'), ['products']);
});

longStory('sites with other partitions are refused', async (s, a, b) => {
  for (const machine of b.machines) b.wipe(machine);
  s.setSeeds(b, [a]);
  for (const machine of b.machines) machine.directives = [...machine.directives, ['cluster-partitions', '32']];
  assert.ok(await b.startAll());
  s.setSeeds(a, [b]);
  await s.restart(a);
  await isRefused(s, a, /cluster-partitions differs/);
});

story('a third site needs one seed, and gets all keys', async (s, a, b) => {
  await link(s, a, b);
  await s.ready();
  const c = s.addSite(1);
  s.setSeeds(c, [b]);
  assert.ok(await c.startAll());
  assert.equal(await s.call(c, 'DYNAMO', 'SITES', 'SYNC', 0), 2);
  assert.equal(await s.call(c, 'GET', 'precious'), 'x');
  await s.ready();
  await s.expectEverywhere('x', 'GET', 'precious');
});

longStory('a restored copy of a site reaches neither it nor the others', async (s, production, other) => {
  await link(s, production, other);
  await s.ready();
  const copy = s.addSite(1);
  const { disk } = copy.machines[0];
  disk.copy(other.machines[0].disk);
  disk.values.set('restored', Buffer.from('yes'));
  s.setSeeds(copy, s.sites);
  await copy.start(copy.machines[0]);
  await s.time.sleep(5000);
  await s.call(copy, 'DEL', 'precious');
  await s.call(copy, 'FLUSHALL');
  await s.time.sleep(10_000);
  await s.ready(30_000, [production, other]);
  assert.equal(production.machines[0].server!.sites!.status().length, 1);
  assert.equal(await s.call(other, 'GET', 'precious'), 'x');
});

longStory('a restored copy does not get in through a new site', async (s, production, other) => {
  await link(s, production, other);
  await s.ready();
  const copy = s.addSite(other.machines.length);
  for (const [i, { disk }] of copy.machines.entries()) {
    disk.copy(other.machines[i].disk);
    disk.values.set('restored', Buffer.from('yes'));
  }
  const newcomer = s.addSite(1);
  for (const site of [copy, newcomer]) s.setSeeds(site, s.sites);
  // A site meets one other site at a time, so attempts at the originals could keep the copy from the newcomer.
  for (const site of [copy, newcomer]) s.cut(site, [production, other]);
  for (const site of [copy, newcomer]) assert.ok(await site.startAll());
  await s.time.sleep(10_000);
  assert.equal(await s.call(copy, 'DEL', 'precious'), 1);
  s.network.healAll();
  await s.time.sleep(20_000);
  assert.equal(await s.call(other, 'GET', 'precious'), 'x');
  assert.match(String(await s.call(newcomer, 'DYNAMO', 'SITES')), /linked with site \w+, a restored copy/);
});

longStory(
  'a member without site-seeds holds the tombstones back, and a node alone does not start without',
  async (s, a, b) => {
    await link(s, a, b);
    await s.call(a, 'SET', 'k', 'v');
    await s.ready();
    s.setSeeds(a, []);
    if (a.machines.length === 1) {
      a.machines[0].directives = [];
      await a.stop(a.machines[0]);
      await a.start(a.machines[0]);
      assert.match(a.problems.splice(0).join(), /linked with site b/);
    } else {
      await s.restart(a);
      await s.call(a, 'DEL', 'k');
      await s.time.sleep(100_000);
    }
    await link(s, a, b);
    await s.ready();
    await s.expectEverywhere(a.machines.length === 1 ? 'v' : null, 'GET', 'k');
  },
);

test('a server that has run without any cluster directive leaves its flushes behind, and is linked', () => {
  const s = new SiteScene({ seed: 2, sizes: [1, 1] });
  const [production, trial] = s.sites;
  return s.play(async () => {
    for (const machine of s.machines) machine.directives = [];
    for (const site of s.sites) assert.ok(await site.startAll());
    await s.call(production, 'SET', 'precious', 'x');
    await tryAndFlush(s, trial);
    await link(s, production, trial);
    await s.ready();
    await s.expectEverywhere('x', 'GET', 'precious');
  });
});

tieredTest('three new sites that start at one moment are linked, whom each of them consents to first', async () => {
  for (const seed of bulkSeeds(2, 58)) {
    const s = new SiteScene({ seed, sizes: [1, 1, 1] });
    await s.play(() => s.startAll());
  }
});
