// @isolation shared
/** A consumer group keeps its progress on every way through Redis's format, or the tool names the group. */
import assert from 'node:assert/strict';
import { test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { startNode } from '../harness/start.ts';
import { say } from './support.ts';

/** Returns the ids of the entries that a group has yet to get, and delivers them. */
async function newIds(node: TestNode, key: string, group: string): Promise<string> {
  const redis = await node.connect({ protocol: 2 });
  const reply = await redis.call('XREADGROUP', 'GROUP', group, 'me', 'STREAMS', key, '>');
  return ((reply as [string, string[][]][] | null)?.[0][1] ?? []).map(([id]) => id).join();
}

const dumpOf = async (node: TestNode, key: string) => (await node.connect()).dumpBuffer(key);

test('a stream that is restored in time slices delivers no entry again', async (t) => {
  const node = await startNode(t);
  await say(node, `XADD k 1 f ${'v'.repeat(200_000)}; XGROUP CREATE k g $; XADD k 2 f v`);
  await node.call('RESTORE', 'copy', 0, await dumpOf(node, 'k'));
  assert.equal(await newIds(node, 'copy', 'g'), '2-0');
});
