// @isolation simulated
/** The planted bugs of sites (`planted-bugs.test.ts`): each story holds with its rule, and fails without. */
import assert from 'node:assert/strict';
import { type Break, breaks } from '../../../base/planted-bugs.ts';
import { slotOf } from '../../../ring/slots.ts';
import type { SimCluster } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';

/** A story returns what it has found: `right` with the rule in place, `wrong` without. */
function finds(
  name: Break,
  what: string,
  { sizes, right, wrong }: { sizes: number[]; right: unknown; wrong: unknown },
  story: (s: SiteScene, a: SimCluster, b: SimCluster) => Promise<unknown>,
): void {
  (name === 'keepsFeedToItself' ? test : longTest)(what, async () => {
    for (const isPlanted of [false, true]) {
      const s = new SiteScene({ seed: 1, sizes });
      breaks[name] = isPlanted;
      await s
        .play(async () => assert.deepEqual(await story(s, s.sites[0], s.sites[1]), isPlanted ? wrong : right))
        .finally(() => {
          breaks[name] = false;
        });
    }
  });
}

const KEYS = Array.from({ length: 8 }, (_, i) => `k${i}`);

finds(
  'feedsUndecided',
  'a write leaves its site before it stands: an increment counts twice',
  { sizes: [3, 1], right: '2', wrong: '3' },
  async (s, a, b) => {
    await s.startAll();
    const [first, second, third] = a.homes('k');
    await s.call(third, 'INCR', 'k');
    await s.time.sleep(1000);
    // the coordinator runs the command and is heard by no member, so another one runs it too
    for (const { host } of [second, third]) s.network.cut(first.host, host);
    assert.equal(await s.call(third, 'INCR', 'k'), 2);
    await s.time.sleep(8000);
    await s.heal();
    return s.call(b, 'GET', 'k');
  },
);

finds(
  'keepsFeedToItself',
  'a record of another site stays with the coordinator: it is confirmed, and lost with one node',
  { sizes: [1, 3], right: 'v', wrong: null },
  async (s, a, b) => {
    await s.startAll();
    await s.time.sleep(1000);
    const [coordinator, replica] = b.homes('k');
    await s.call(a, 'SET', 'k', 'v');
    assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', 1, 0), 1);
    a.kill(a.machines[0]);
    b.kill(coordinator);
    return s.call(replica, 'GET', 'k');
  },
);

finds(
  'feedsReplica',
  'a record goes to a replica: it has seen more than its coordinator',
  { sizes: [1, 3], right: [true, true], wrong: [false, true] },
  async (s, a, b) => {
    await s.startAll();
    await s.time.sleep(1000);
    const [coordinator, ...replicas] = b.homes('k');
    for (const { host } of replicas) s.network.clog(host, coordinator.host);
    await s.call(a, 'SET', 'k', 'v');
    await s.time.sleep(100);
    const copies = (await b.copies(['k'])).get('k')!;
    s.network.healAll();
    return copies.slice(0, 2).map((copy) => copy.live);
  },
);

finds(
  'losesDirtyFlags',
  "a borrower's mark is lost: WAIT confirms a write that has not been sent",
  { sizes: [3, 1], right: 2, wrong: 1 },
  async (s, a, b) => {
    await s.startAll();
    const [own] = a.homes('k0');
    const grantedKeys = KEYS.find((key) => a.homes(key)[0] !== own)!;
    await s.time.sleep(1000);
    // too long for the feed
    const value = 'x'.repeat(200_000);
    assert.equal(await s.call(own, 'MSETNX', 'k0', value, grantedKeys, value), 1);
    assert.equal(await s.call(a, 'DYNAMO', 'SITES', 'WAIT', 1, 0), 1);
    return s.call(b, 'EXISTS', 'k0', grantedKeys);
  },
);

finds(
  'expiresWithoutSites',
  'a site that is cut off removes sessions that another keeps alive',
  { sizes: [1, 1], right: false, wrong: true },
  async (s, a, b) => {
    await s.startAll();
    for (const key of KEYS) {
      await s.call(a, 'HSET', key, ...Array.from({ length: 600 }, (_, i) => `item ${i}`));
      await s.call(a, 'EXPIRE', key, 5);
    }
    await s.ready();
    s.cut(b);
    for (const key of KEYS) assert.equal(await s.call(b, 'EXPIRE', key, 3600), 1);
    await s.time.sleep(40_000);
    await s.heal();
    return (await s.call(b, 'EXISTS', ...KEYS)) !== KEYS.length;
  },
);

finds(
  'reapsWithoutSites',
  'tombstones go while a site is away: it brings the keys back',
  { sizes: [1, 1], right: false, wrong: true },
  async (s, a, b) => {
    await s.startAll();
    // Each site collects the tombstones of half of the partitions, so these keys must be in both halves.
    const keys = Array.from({ length: 64 }, (_, i) => `k${i}`);
    const { keys: store, routing } = a.machines[0].server!;
    for (const key of keys) await s.call(a, 'SET', key, 'x');
    await s.ready();
    assert.equal(new Set(keys.map((key) => routing!.cluster.otherSites.leads(store.partitionOf(slotOf(key))))).size, 2);
    s.cut(b);
    await s.call(a, 'DEL', ...keys);
    await s.time.sleep(120_000);
    await s.heal();
    return (await s.call(a, 'EXISTS', ...keys)) !== 0;
  },
);

finds(
  'takesStrangersFloors',
  'a trial site that was flushed empties production',
  { sizes: [1, 1], right: 'x', wrong: null },
  async (s, production, trial) => {
    for (const site of s.sites) {
      s.setSeeds(site, []);
      assert.ok(await site.startAll());
      await s.call(site, 'SET', 'k', 'x');
    }
    await s.time.sleep(100);
    await s.call(trial, 'FLUSHALL');
    for (const site of s.sites) {
      s.setSeeds(site, s.sites);
      await s.restart(site);
    }
    await s.time.sleep(10_000);
    return s.call(production, 'GET', 'k');
  },
);
