// @isolation simulated
/** Keys that two sites write stay small, however long that goes on. */
import assert from 'node:assert/strict';
import { slotOf } from '../../../ring/slots.ts';
import { effort, longTest } from '../../effort.ts';
import { SiteScene } from '../../site-scene.ts';

const WINDOWS = effort(90, 3000);
const WINDOW_MS = 300;

/** What each site does in a window, and how the count is read. */
const LIMITERS: Record<string, { reset: string[]; step: string; read: string }> = {
  SET: { reset: ['SET k 0'], step: 'INCR k', read: 'GET k' },
  DEL: { reset: ['DEL k'], step: 'INCR k', read: 'GET k' },
  expiry: { reset: ['INCR k', 'PEXPIRE k 250'], step: 'INCR k', read: 'GET k' },
  HSET: { reset: ['HSET k f 0'], step: 'HINCRBY k f 1', read: 'HGET k f' },
  HDEL: { reset: ['HDEL k f'], step: 'HINCRBY k f 1', read: 'HGET k f' },
  'expiry of a hash': { reset: ['HINCRBY k f 1', 'PEXPIRE k 250'], step: 'HINCRBY k f 1', read: 'HGET k f' },
  ZADD: { reset: ['ZADD k 0 m'], step: 'ZINCRBY k 1 m', read: 'ZSCORE k m' },
};

/** The largest copy of the key, in bytes of entries and intervals. */
function sizeOf(s: SiteScene): number {
  const sizes = s.machines.map(({ server }) => {
    const { keys } = server!.store;
    const state = keys.shard(keys.databases[0], slotOf('k')).peek('k')?.toState();
    return state === undefined ? 0 : state.bytes + 20 * state.context.size;
  });
  return Math.max(...sizes);
}

for (const [name, { reset, step, read }] of Object.entries(LIMITERS))
  for (const lateMs of [0, 30, 60, 140])
    longTest(`a limiter that two sites reset by ${name}, ${lateMs} ms apart, does not grow and counts right`, () => {
      const s = new SiteScene({ seed: 1, sizes: [1, 1] });
      const inBoth = (lines: string[]) =>
        Promise.all(
          s.sites.map(async (site, i) => {
            await s.time.sleep(i * lateMs);
            for (const line of lines) assert.doesNotMatch(String(await s.call(site, ...line.split(' '))), /^-/);
          }),
        );
      const pass = async (windows: number) => {
        for (let i = 0; i < windows; i++) await Promise.all([inBoth([...reset, step]), s.time.sleep(WINDOW_MS)]);
        const size = sizeOf(s);
        assert.ok(size < 1500, `${size} bytes`);
      };
      return s.play(async () => {
        await s.startAll();
        await pass(WINDOWS);
        s.cut(s.sites[1]);
        await pass(WINDOWS / 3);
        await s.heal();
        await pass(10);
        await s.ready();
        await s.call(s.sites[0], 'DEL', 'k');
        await s.ready();
        await inBoth([step, step]);
        await s.ready();
        await s.expectEverywhere('4', ...read.split(' '));
      });
    });
