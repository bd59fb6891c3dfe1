// @isolation shared
/** A consumer group that is set beyond its stream's last id skips the entries up to there, and so does each copy. */
import assert from 'node:assert/strict';
import { test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { noRedis } from '../harness/releases.ts';
import { startNode, startRedis } from '../harness/start.ts';

async function play(node: TestNode): Promise<unknown[]> {
  const redis = await node.connect({ protocol: 2 });
  const run = (line: string) => redis.call(...(line.split(' ') as [string]));
  await run('XGROUP CREATE k created 100 MKSTREAM');
  for (const group of ['set', 'claimed']) await run(`XGROUP CREATE k ${group} 0`);
  for (const line of ['XGROUP SETID k set 100', 'XCLAIM k claimed c 0 1 LASTID 100', 'XADD k 5 f v', 'COPY k copied'])
    await run(line);
  await redis.restore('restored', 0, await redis.dumpBuffer('k'));
  const replies: unknown[] = [];
  for (const key of ['k', 'copied', 'restored'])
    for (const id of [6, 100, 101]) {
      await run(`XADD ${key} ${id} f v`);
      for (const group of ['created', 'set', 'claimed'])
        replies.push(await run(`XREADGROUP GROUP ${group} c STREAMS ${key} >`));
    }
  return replies;
}

test('a group with a future position gets the same entries as in Redis', { skip: noRedis }, async (t) => {
  const [ours, theirs] = await Promise.all([startNode(t).then(play), startRedis(t).then(play)]);
  assert.deepEqual(ours, theirs);
});
