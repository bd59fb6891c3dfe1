// @isolation shared
// The code of docs/CLIENTS.md does what the page says.

import assert from 'node:assert/strict';
import { connect } from '../../src/client.ts';
import { longTest } from '../../src/sim/effort.ts';
import { HOST } from '../harness/clients.ts';
import { atEnd } from '../harness/scope.ts';
import { startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { blocksOf } from './pages.ts';

const AsyncFunction = (async () => {}).constructor as FunctionConstructor;

longTest('the example of client-side caching hears of a change, also after a move', async (t) => {
  const { nodes } = await startNodes(t, { count: 3 });
  const redis = connect(nodes.map(({ port }) => `${HOST}:${port}`)).on('error', () => {});
  const forgotten: string[] = [];
  const code = blocksOf('docs/CLIENTS.md', 'js').find((block) => block.includes('REDIRECT'))!;
  const listener = await new AsyncFunction('redis', 'forget', `${code}return listener;`)(redis, (keys: unknown) =>
    forgotten.push(String(keys)),
  );
  for (const client of [redis, listener.on('error', () => {})]) atEnd(t, () => client.disconnect());
  const first = nodes.find(({ port }) => port === redis.stream.remotePort)!;
  // For a second after a failure, a node invalidates all keys at once, and so names none of those that were read before.
  const hears = (key: string) =>
    eventually(async () => {
      await redis.get(key);
      await nodes.find((node) => node !== first)!.call('INCR', key);
      assert.ok(forgotten.includes(key), String(forgotten));
    });
  await hears('before');
  await first.kill();
  await hears('after');
  assert.ok(forgotten.includes('null'), 'the move has invalidated all keys');
});
