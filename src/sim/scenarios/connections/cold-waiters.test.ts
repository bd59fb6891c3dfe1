// @isolation simulated
/** A blocked client is served although its key has left memory since the write, and waiting alone loads no key. */
import assert from 'node:assert/strict';
import { RENEW_MS } from '../../../server/execution/waiters.ts';
import { cases, scaledTest, test } from '../../effort.ts';
import { FailoverScene } from '../../scenes/failover-scene.ts';

const KEYS = Array.from({ length: 6 }, (_, i) => `k${i}`);
const words = (line: string, key: string) => line.replace('KEY', key).split(' ');

const WAITS: [wait: string, write: string, before?: string][] = [
  ['BLPOP KEY 0', 'RPUSH KEY x'],
  ['BZPOPMIN KEY 0', 'ZADD KEY 1 x'],
  ['XREAD BLOCK 0 STREAMS KEY $', 'XADD KEY * f v'],
  ['XREADGROUP GROUP g c BLOCK 0 STREAMS KEY >', 'XADD KEY * f v', 'XGROUP CREATE KEY g $ MKSTREAM'],
];

for (const [wait, write, before] of cases([WAITS[0], WAITS[2]], [WAITS[1], WAITS[3]]))
  scaledTest(`${wait} finds what was written and unloaded while its node was paused`, () => {
    const s = new FailoverScene(5);
    return s.play(async () => {
      const [node, ...others] = s.machines;
      const waiting = new Set(KEYS);
      for (const key of KEYS) {
        if (before !== undefined) await s.call(node, ...words(before, key));
        void (await s.session(node, 'PING')).send(...words(wait, key)).then((reply) => {
          if (Array.isArray(reply)) waiting.delete(key);
        });
      }
      await s.time.sleep(200);
      s.pause(node);
      await s.time.sleep(3000);
      for (const key of KEYS) await s.call(others[0], ...words(write, key));
      await s.time.sleep(500);
      for (const { server } of others) await server!.store.reload();
      s.resume(node);
      await s.time.sleep(2 * RENEW_MS);
      assert.deepEqual([...waiting], []);
    });
  });

for (const [wait, write] of [WAITS[0], WAITS[2]])
  test(`${wait} finds an unloaded key when a renewal registers it again`, () => {
    const s = new FailoverScene(3);
    return s.play(async () => {
      const replies: unknown[] = [];
      for (const at of s.machines)
        void (await s.session(at, 'PING')).send(...words(wait, 'k')).then((r) => replies.push(r));
      await s.time.sleep(200);
      for (const { server } of s.machines) server!.dispatch.blocking.waiters.dropAbandoned(Number.POSITIVE_INFINITY);
      for (const _ of s.machines) await s.call(s.machines[0], ...words(write, 'k'));
      await s.time.sleep(500);
      for (const { server } of s.machines) await server!.store.reload();
      await s.time.sleep(RENEW_MS);
      assert.equal(replies.filter(Array.isArray).length, s.machines.length);
    });
  });

test('renewals do not load a key that has nothing for its waiters', () => {
  const s = new FailoverScene(3);
  return s.play(async () => {
    const [node] = s.machines;
    await s.call(node, 'XADD', 'k', '*', 'f', 'v');
    void (await s.session(node, 'PING')).send(...words(WAITS[2][0], 'k'));
    await s.time.sleep(RENEW_MS);
    for (const { server } of s.machines) await server!.store.reload();
    await s.time.sleep(2 * RENEW_MS);
    for (const { server } of s.machines)
      assert.ok(!server!.keys.isKnown(server!.keys.databases[0], 'k', server!.keys.groups.slotOf('k')));
  });
});
