// @isolation shared
// A single server shows the commands that cross a group's border, as docs/GROUPS.md says.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startNode } from '../harness/start.ts';

test("a single server counts each command, script and transaction that crosses a group's border", async (t) => {
  const node = await startNode(t, { directives: { 'linearizable-keys': ['locks', 'lock:'] } });
  const redis = await node.connect();
  const crossings: [code: string, cross: () => Promise<unknown>][] = [
    ['CROSSSLOT', () => redis.rename('lock:a', 'plain')],
    ['CROSSSLOT', () => redis.eval('return 1', 2, 'lock:a', 'plain')],
    ['CROSSSLOT', () => redis.eval("redis.call('incr', KEYS[1]) return redis.call('incr', 'plain')", 1, 'lock:a')],
    ['EXECABORT', () => redis.multi().incr('lock:a').incr('plain').exec()],
  ];
  for (const [code, cross] of crossings) {
    await redis.config('RESETSTAT');
    await assert.rejects(cross, /'lock:a' is in the group locks/);
    assert.match(await redis.info('errorstats'), new RegExp(`errorstat_${code}:`), String(cross));
    assert.match(await redis.info('commandstats'), /(rejected|failed)_calls=1/, String(cross));
  }
});
