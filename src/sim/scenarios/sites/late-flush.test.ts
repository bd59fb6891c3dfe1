// @isolation simulated
/** A flush that reaches a site late: what that site has written since stays, and nothing that the flush has seen. */
import assert from 'node:assert/strict';
import type { SimCluster } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';

async function count(s: SiteScene, at: SimCluster, by: number): Promise<void> {
  await s.call(at, 'INCRBY', 'string', by);
  await s.call(at, 'HINCRBY', 'hash', 'f', by);
  await s.call(at, 'ZINCRBY', 'zset', by, 'm');
}

async function expectCounts(s: SiteScene, sum: string): Promise<void> {
  await s.expectEverywhere(sum, 'GET', 'string');
  await s.expectEverywhere(sum, 'HGET', 'hash', 'f');
  await s.expectEverywhere(sum, 'ZSCORE', 'zset', 'm');
}

for (const [when, unseen] of [
  ['as the link breaks', 0],
  ['long after the link broke', 7],
] as const)
  test(`5,000, a flush ${when}, and 100 increments`, () => {
    const s = new SiteScene({ seed: 1, sizes: [1, 1] });
    return s.play(async () => {
      await s.startAll();
      const [a, b] = s.sites;
      await count(s, b, 5000);
      await s.call(b, 'SADD', 'session', 'old');
      await s.call(b, 'EXPIRE', 'session', 600);
      const deadline = await s.call(b, 'PEXPIRETIME', 'session');
      await s.time.sleep(2000);
      s.cut(b);
      if (unseen > 0) {
        await s.time.sleep(10_000);
        await count(s, b, unseen);
        await s.time.sleep(100);
      }
      await s.call(a, 'FLUSHALL');
      await s.time.sleep(5000);
      for (let i = 0; i < 4; i++) await count(s, b, 25);
      await s.call(b, 'SADD', 'session', 'new');
      await s.heal();
      await expectCounts(s, String(100 + unseen));
      await s.expectEverywhere(['new'], 'SMEMBERS', 'session');
      await s.expectEverywhere(deadline, 'PEXPIRETIME', 'session');
    });
  });

longTest('a site that counts all the time brings nothing back that a flush has seen, while a third one is away', () => {
  const s = new SiteScene({ seed: 2, sizes: [1, 1, 1] });
  return s.play(async () => {
    await s.startAll();
    const [a, b, c] = s.sites;
    s.cut(c);
    await s.time.sleep(10_000);
    await count(s, b, 5000);
    await s.time.sleep(1000);
    await Promise.all([s.call(a, 'FLUSHALL'), count(s, b, 0)]);
    await s.time.sleep(1000);
    await count(s, b, 3);
    await s.heal();
    await expectCounts(s, '3');
    assert.equal(await s.call(c, 'DBSIZE'), 3);
  });
});
