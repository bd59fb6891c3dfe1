// @isolation shared
// MONITOR shows the same as in a redis-server, in the same order: transactions, scripts and their commands, and errors.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Redis } from 'ioredis';
import { type RunningServer, start } from '../../src/index.ts';
import { noReference, startReference } from '../harness/reference.ts';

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
async function seen({ port }: { port: number }): Promise<string[]> {
  const clients = [0, 1].map(() => new Redis({ port }));
  try {
    return await seenBy(clients[0], clients[1]);
  } finally {
    for (const client of clients) client.disconnect();
  }
}

async function seenBy(watching: Redis, redis: Redis): Promise<string[]> {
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
  await over;
  monitor.disconnect();
  return lines.filter((line) => !/^(info|client)\b/i.test(line));
}

let ours: RunningServer;
before(async () => {
  ours = await start();
});
after(() => ours.stop());

test('monitors see the same as in a redis-server', { skip: noReference }, async () => {
  const redis = await startReference();
  try {
    const [there, here] = [await seen(redis), await seen(ours)];
    // Gramme shows the end of a transaction differently
    assert.deepEqual(
      here.map((line) => line.replace('EXEC', 'exec')),
      there,
    );
  } finally {
    await redis.stop();
  }
});
