// @isolation simulated
/** A whole site that is put back to snapshots brings no deleted key back into the other sites. */

import assert from 'node:assert/strict';
import type { ClusterOptions, SimCluster } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';
import type { SimDisk } from '../../world/disk.ts';

class Rollback extends SiteScene {
  constructor(sizes: number[], options: Partial<ClusterOptions> = {}) {
    super({ seed: 1, sizes, ...options });
  }

  async begin(): Promise<void> {
    await this.startAll();
    await this.call(this.sites[0], 'MSET', 'gone', 'v', 'kept', 'v');
    await this.ready();
    await this.time.sleep(2000);
  }

  async deleteAndCollect(pauseMs = 1000): Promise<void> {
    assert.equal(await this.call(this.sites[0], 'DEL', 'gone'), 1);
    const isCollected = () =>
      this.machines.every(({ server }) => {
        const { db, slot } = server!.store.placeOf(server!.keys.databases[0], 'gone');
        return !server!.keys.shard(db, slot).peek('gone')?.contextHash();
      });
    await this.until('the tombstone is collected', isCollected, 90_000);
    await this.time.sleep(pauseMs);
  }

  snapshot(site: SimCluster): SimDisk[] {
    return site.machines.map((m) => m.disk.snapshot());
  }

  putBack(site: SimCluster, files: SimDisk[]): void {
    for (const [i, m] of site.machines.entries()) {
      site.kill(m);
      m.disk.copy(files[i]);
    }
  }

  async startAndWait(site: SimCluster): Promise<void> {
    await Promise.all(site.machines.map((m) => site.start(m)));
    await this.time.sleep(15_000);
  }

  async expectOut(outdated: SimCluster): Promise<void> {
    for (const m of this.machines)
      if (!outdated.machines.includes(m)) assert.deepEqual(await this.call(m, 'MGET', 'gone', 'kept'), [null, 'v']);
    for (const m of outdated.machines) assert.match(String(await this.call(m, 'GET', 'gone')), /outdated copy/);
  }
}

for (const sizes of [
  [1, 1],
  [3, 3],
  [1, 2, 1],
])
  for (const which of [0, 1])
    (sizes.join() === '1,1' && which === 1 ? test : longTest)(
      `site ${which} of ${sizes} stays out on snapshots`,
      () => {
        const s = new Rollback(sizes);
        const site = s.sites[which];
        return s.play(async () => {
          await s.begin();
          const old = s.snapshot(site);
          await s.deleteAndCollect();
          const latest = s.snapshot(site);
          s.putBack(site, old);
          await s.startAndWait(site);
          await s.expectOut(site);
          s.putBack(site, latest);
          await s.startAndWait(site);
          await s.ready();
          await s.expectEverywhere([null, 'v'], 'MGET', 'gone', 'kept');
        });
      },
    );

longTest('a site that has restarted since the collection still refuses the snapshots of another', () => {
  const s = new Rollback([1, 1]);
  const [a, b] = s.sites;
  return s.play(async () => {
    await s.begin();
    const old = s.snapshot(b);
    await s.deleteAndCollect();
    await s.restart(a);
    await s.ready();
    s.putBack(b, old);
    await s.startAndWait(b);
    await s.expectOut(b);
  });
});

for (const sizes of [
  [1, 2],
  [3, 3],
])
  for (const which of [0, 1])
    longTest(`site ${which} of ${sizes} stays out on snapshots if both sites crash at the collection`, () => {
      const s = new Rollback(sizes);
      const [a, b] = [s.sites[1 - which], s.sites[which]];
      return s.play(async () => {
        await s.begin();
        const old = s.snapshot(b);
        await s.deleteAndCollect(0);
        s.putBack(b, old);
        for (const m of a.machines) a.kill(m);
        for (const site of [b, a]) await s.startAndWait(site);
        await s.expectOut(b);
      });
    });

for (const isRestored of [true, false])
  longTest(
    `a node that joins a site during a cut is ${isRestored ? 'refused if the site is on snapshots' : 'linked'}`,
    () => {
      const s = new Rollback([1, 2]);
      const [a, b] = s.sites;
      return s.play(async () => {
        await s.begin();
        const old = s.snapshot(b);
        await s.deleteAndCollect();
        const files = isRestored ? old : s.snapshot(b);
        s.putBack(b, files);
        await a.stop(a.machines[0]);
        await s.startAndWait(b);
        const node = await b.join();
        await s.time.sleep(20_000);
        assert.deepEqual(await s.call(node, 'DYNAMO', 'PEEK', 'kept').then((reply) => (reply as unknown[]).at(-1)), [
          'v',
        ]);
        await s.call(node, 'SET', 'new', 'v');
        await s.startAndWait(a);
        await s.time.sleep(60_000);
        assert.deepEqual(await s.call(a, 'MGET', 'gone', 'kept', 'new'), [null, 'v', isRestored ? null : 'v']);
        if (!isRestored) await s.ready();
      });
    },
  );

longTest('a node that has joined a site on snapshots is refused after all earlier members have left too', () => {
  const s = new Rollback([1, 2]);
  const [a, b] = s.sites;
  return s.play(async () => {
    await s.begin();
    const old = s.snapshot(b);
    await s.deleteAndCollect();
    s.putBack(b, old);
    await a.stop(a.machines[0]);
    await s.startAndWait(b);
    const earlier = [...b.machines];
    const node = await b.join();
    await s.time.sleep(20_000);
    for (const m of earlier) assert.ok(await b.leave(m, 120_000));
    assert.equal(await s.call(node, 'GET', 'gone'), 'v');
    await s.startAndWait(a);
    await s.time.sleep(60_000);
    assert.deepEqual(await s.call(a, 'MGET', 'gone', 'kept'), [null, 'v']);
  });
});

longTest('the only replica of its keys stays out on a snapshot if another site has them too', () => {
  const s = new Rollback([2, 1], { n: 1, r: 1, w: 1 });
  const [a, b] = s.sites;
  return s.play(async () => {
    await s.begin();
    const [node] = a.homes('gone');
    const old = node.disk.snapshot();
    await s.deleteAndCollect();
    a.kill(node);
    node.disk.copy(old);
    s.network.partition([node.host], [b.machines[0].host]);
    await a.start(node);
    await s.time.sleep(15_000);
    assert.match(String(await s.call(node, 'GET', 'gone')), /outdated copy/);
    assert.equal(await s.call(b, 'GET', 'gone'), null);
  });
});

longTest('a site catches up from snapshots if no tombstone was collected since', () => {
  const s = new Rollback([1, 2]);
  const [a, b] = s.sites;
  return s.play(async () => {
    await s.begin();
    await s.deleteAndCollect();
    const old = s.snapshot(b);
    await s.call(a, 'SET', 'kept', 'new');
    await s.time.sleep(60_000);
    s.putBack(b, old);
    await s.startAndWait(b);
    await s.expectEverywhere([null, 'new'], 'MGET', 'gone', 'kept');
  });
});

longTest('all sites may be put back to snapshots together', () => {
  const s = new Rollback([1, 2]);
  return s.play(async () => {
    await s.begin();
    const old = s.sites.map((site) => s.snapshot(site));
    await s.deleteAndCollect();
    for (const [i, site] of s.sites.entries()) s.putBack(site, old[i]);
    for (const site of s.sites) await s.startAndWait(site);
    await s.ready();
    await s.expectEverywhere(['v', 'v'], 'MGET', 'gone', 'kept');
  });
});

longTest('a leaving node that still serves is linked again after a restart of the other site, and after a cut', () => {
  const s = new Rollback([4, 1]);
  const [a, b] = s.sites;
  return s.play(async () => {
    await s.begin();
    await s.deleteAndCollect();
    const [first, , down, leaver] = a.machines;
    await a.stop(down);
    for (const step of ['LEAVE', 'PLAN', 'COMMIT']) await s.call(leaver, 'DYNAMO', step);
    await s.time.sleep(3000);
    for (const fault of ['restart', 'cut']) {
      if (fault === 'restart') await s.restart(b);
      else s.cut(b);
      await s.time.sleep(20_000);
      s.network.healAll();
      const keys = Array.from({ length: 64 }, (_, i) => `${fault}${i}`);
      for (const key of keys) await s.call(first, 'SET', key, 'v');
      await s.until(
        'all writes have crossed',
        async () => (await s.call(b, 'EXISTS', ...keys)) === keys.length,
        30_000,
      );
      const { ring, self } = leaver.server!.routing!.cluster;
      assert.ok(ring.isOwner(self) && !ring.isMember(self));
    }
  });
});
