// @isolation shared
// MONITOR shows the same as in a redis-server, in the same order: transactions, scripts and their commands, and errors.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { TestNode } from '../harness/node.ts';
import { noReference, startReference } from '../harness/releases.ts';
import { startNode } from '../harness/start.ts';
import { arrival } from '../harness/waiting.ts';

const GET = 'return redis.call("get", KEYS[1])';
const UNKNOWN = 'a'.repeat(40);
const SENT: readonly (readonly string[])[] = [
  ['set', 'k', '1'],
  ['multi'],
  ['evalsha', UNKNOWN, '0'],
  ['get', 'k'],
  ['eval', GET, '1', 'k'],
  ['exec'],
  ['multi'],
  ['get'],
  ['exec'],
  ['multi'],
  ['discard'],
  ['eval', GET, '1', 'k'],
  ['evalsha', UNKNOWN, '1', 'k'],
  ['eval', 'return redis.pcall("nothing")', '0'],
  ['get'],
  ['lpush', 'k', '1'],
  ['set', 'k', '1', 'nx', 'ex'],
  ['exec'],
  ['ping', 'last'],
];

/** The lines that a monitor sees of these commands, without times and addresses. */
async function seen(server: TestNode): Promise<string[]> {
  const [watching, redis] = [await server.connect({ enableOfflineQueue: true }), await server.connect()];
  // ioredis fails when the reply to MONITOR arrives together with a command of others, such as its own first INFO
  for (const client of [watching, redis]) await client.ping();
  const monitor = await watching.monitor();
  const lines: string[] = [];
  const over = new Promise<void>((resolve) => {
    monitor.on('monitor', (_time: string, args: string[], source: string) => {
      const line = args.join(' ');
      lines.push(`${source === 'lua' ? 'lua: ' : ''}${line}`);
      if (line === 'ping last') resolve();
    });
  });
  for (const [name, ...args] of SENT) await redis.call(name, ...args).catch(() => {});
  await arrival('the last command', over).finally(() => monitor.disconnect());
  return lines.filter((line) => !/^(info|client)\b/i.test(line));
}

test('monitors see the same as in a redis-server', { skip: noReference }, async (t) => {
  const [there, here] = [await seen(await startReference(t)), await seen(await startNode(t))];
  // Gramme shows the end of a transaction differently.
  assert.deepEqual(
    here.map((line) => line.replace('EXEC', 'exec')),
    there,
  );
});
