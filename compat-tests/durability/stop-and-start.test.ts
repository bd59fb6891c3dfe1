// @isolation process
/**
 * SIGTERM under load, a second server on the same directory, and a backup of a running node, all while clients write.
 */

import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after } from 'node:test';
import { Redis } from 'ioredis';
import { cases, longTest, SEED, scaledTest, test } from '../../src/sim/effort.ts';
import { info, Pipeline, sendAll } from '../harness/pipeline.ts';
import { Prng } from '../harness/prng.ts';
import { contentOf, Ledger } from './ledger.ts';
import { freshDirectory, killLeftovers, refused, sleep, start } from './server.ts';

after(killLeftovers);

const CONNECTIONS = 4;

for (const policy of cases(['everysec'], ['always', 'no'])) {
  scaledTest(`SIGTERM under load (${policy}): everything acknowledged is there after the next start`, async () => {
    const directory = freshDirectory();
    const ledger = new Ledger();
    const server = await start(directory, '--appendfsync', policy);
    let running = true;
    const loads = Array.from({ length: CONNECTIONS }, (_, i) => ledger.load(server.port, String(i), () => running));
    await sleep(700);
    assert.equal(await server.stop(), 0, server.output.slice(-2000));
    const died = performance.now();
    running = false;
    await Promise.all(loads);
    assert.ok(ledger.acknowledged > 50, `only ${ledger.acknowledged} acknowledged writes`);
    assert.ok(!existsSync(join(directory, 'gramme.lock')));

    const again = await start(directory, '--appendfsync', policy);
    await ledger.check(again.port, died, died);
    assert.equal(await again.stop(), 0, again.output.slice(-2000));
  });
}

test('a second server on the same directory gets an error that names the first, which continues', async () => {
  const directory = freshDirectory();
  const first = await start(directory);
  const client = await Pipeline.connect(first.port);
  assert.equal(await client.call('SET', 'k', 'v'), '+OK\r\n');
  const { code, output } = await refused(directory);
  assert.equal(code, 1);
  assert.match(output, new RegExp(`gramme-server: ${directory} is in use by another server \\(pid ${first.pid}\\)`));
  assert.equal(readFileSync(join(directory, 'gramme.lock'), 'latin1'), String(first.pid));
  assert.equal(await client.call('SET', 'k2', 'v'), '+OK\r\n');
  client.close();
  assert.equal(await first.stop(), 0, first.output.slice(-2000));
  const next = await start(directory);
  const reader = await Pipeline.connect(next.port);
  assert.equal(await reader.call('DBSIZE'), ':2\r\n');
  reader.close();
  assert.equal(await next.stop(), 0, next.output.slice(-2000));
});

test('a path that is no directory is refused with an error that names it', async () => {
  const file = join(freshDirectory(), 'file');
  writeFileSync(file, '');
  const { code, output } = await refused(file);
  assert.equal(code, 1);
  assert.match(output, /gramme-server: can't use the data directory .*file/);
});

longTest('a backup of a running node has all writes that were acknowledged before it began', async () => {
  const ledger = new Ledger();
  const server = await start(freshDirectory());
  let running = true;
  const loads = Array.from({ length: CONNECTIONS }, (_, i) => ledger.load(server.port, String(i), () => running, 20));
  const admin = await Pipeline.connect(server.port);
  const backups: { copy: string; began: number }[] = [];
  // before the first fold, and during folds
  for (const wait of [200, 2000]) {
    await sleep(wait);
    const copy = join(freshDirectory(), 'copy');
    backups.push({ copy, began: performance.now() });
    assert.equal(await admin.call('DYNAMO', 'BACKUP', copy), '+OK\r\n');
  }
  assert.match(await admin.call('DYNAMO', 'BACKUP', backups[0].copy), /^-ERR .*exists already/);
  running = false;
  await Promise.all(loads);
  admin.close();

  for (const { copy, began } of backups) {
    const restored = await start(copy);
    const client = await Pipeline.connect(restored.port);
    const missing: string[] = [];
    let there = 0;
    await sendAll(
      restored.port,
      [...ledger.keys],
      ([key]) => ['GET', key],
      ([key, acknowledged], value) => {
        if (value !== null) {
          assert.equal(value, contentOf(key));
          there++;
        } else if (acknowledged < began) missing.push(key);
      },
    );
    assert.deepEqual(missing.slice(0, 5), [], `${missing.length} keys are not in the backup`);
    assert.ok(there > 200);
    // the restored node works on its own
    assert.equal(await client.call('SET', 'restored', 'yes'), '+OK\r\n');
    client.close();
    assert.equal(await restored.stop(), 0, restored.output.slice(-2000));
  }
  await ledger.check(server.port, performance.now(), performance.now());
  assert.equal(await server.stop(), 0, server.output.slice(-2000));
});

longTest('jobs that were taken from their queues while a fold ran stay away after the next start', async () => {
  const random = new Prng(SEED);
  const queues = Array.from({ length: 30 }, (): string[] => []);
  const directory = freshDirectory();
  // with little memory the fold begins after a megabyte, however busy the server is
  const server = await start(directory, '--maxmemory', '8mb');
  const client = await Pipeline.connect(server.port);
  let isFolded = false;
  const load = (async () => {
    for (let job = 0; !isFolded; job++) {
      const i = random.int(queues.length);
      const isEmpty = queues[i].length === 0;
      client.send(isEmpty ? ['RPUSH', `queue:${i}`, `${job}`] : ['LPOP', `queue:${i}`], () => {});
      queues[i] = isEmpty ? [`${job}`] : [];
      // these keep the fold busy
      client.send(['SET', `job:${job}`, 'x'], () => {});
      await client.room(500);
    }
  })();
  while (!isFolded) isFolded = Number((await info(client, 'dynamo')).get('folded_rows')) > 0;
  await load;
  await client.drained();
  client.close();
  assert.equal(await server.stop(), 0, server.output.slice(-2000));

  const again = await start(directory);
  const redis = new Redis(again.port);
  const left = Promise.all(queues.map((_, i) => redis.lrange(`queue:${i}`, 0, -1)));
  assert.deepEqual(await left.finally(() => redis.disconnect()), queues);
  assert.equal(await again.stop(), 0, again.output.slice(-2000));
});
