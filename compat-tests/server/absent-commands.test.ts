// @isolation shared
/** The error for a command that Gramme lacks says what to use instead. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startNode } from '../harness/start.ts';

test('the commands of redis-cli --rdb are told of gramme export', async (t) => {
  const node = await startNode(t);
  await assert.rejects(node.call('REPLCONF', 'rdb-only', '1'), /ERR unknown command 'REPLCONF': use 'gramme export'/);
  await assert.rejects(node.call('SYNC'), /ERR unknown command 'SYNC': use 'gramme export'/);
});
