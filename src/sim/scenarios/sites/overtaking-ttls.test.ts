// @isolation simulated
/** A small `EXPIRE` reaches another site before the large write that has created its key. */
import assert from 'node:assert/strict';
import { cases, scaledTest } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';

/** The feed between sites leaves a write of this size to resynchronisation, which is slower. */
const LARGE = 'x'.repeat(200_000);
const WRITES = [
  [
    ['SET', 'string', LARGE],
    ['SETNX', 'string', 'small'],
  ],
  [
    ['APPEND', 'edited', LARGE],
    ['APPEND', 'edited', 'small'],
  ],
  [
    ['RPUSH', 'list', LARGE],
    ['RPUSH', 'list', 'small'],
  ],
  [
    ['HSET', 'hash', 'f', LARGE],
    ['HINCRBY', 'hash', 'n', '1'],
  ],
];

for (const sizes of cases([[1, 1]], [[3, 3]]))
  scaledTest(`${sizes.join('+')} nodes: a key that both sites create keeps a TTL that has overtaken its value`, () => {
    const s = new SiteScene({ seed: 1, sizes });
    return s.play(async () => {
      await s.startAll();
      const [a, b] = s.sites;
      const hasEntries = (key: string) =>
        b
          .residentCopies([key])
          .get(key)!
          .some(({ context }) => context);
      for (const [large, small] of WRITES) {
        const key = large[1];
        const deadline = s.time.now() + 3_600_000;
        await a.client().pipeline(a.machines[0].address, [large, ['PEXPIREAT', key, String(deadline)]], 10_000);
        await s.time.waitFor('the TTL arrives', () => hasEntries(key), 10_000, 1);
        assert.equal(await s.call(b, 'EXISTS', key), 0, 'the TTL has overtaken the value');
        await s.call(b, ...small);
        await s.ready();
        await s.expectEverywhere(deadline, 'PEXPIRETIME', key);
      }
    });
  });
