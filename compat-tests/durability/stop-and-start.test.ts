// @isolation shared
/**
 * SIGTERM under load, a second server on the same directory, and a backup of a running node, all while clients write.
 */

import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { cases, longTest, SEED, scaled, scaledTest } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { info, sendAll } from '../harness/pipeline.ts';
import { Prng } from '../harness/prng.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { contentOf, Ledger } from './ledger.ts';
import { embedOn, pipelineTo, refusalOn, startOn, stopCleanly } from './on-disk.ts';

for (const appendfsync of cases(['everysec'], ['always', 'no'])) {
  scaledTest(
    `SIGTERM under load (${appendfsync}): everything acknowledged is there after the next start`,
    async (t) => {
      const directory = temporaryDirectory(t);
      const ledger = new Ledger();
      const server = await startOn(t, directory, { appendfsync });
      const stopLoad = await ledger.begin(server.port);
      await sleep(scaled(0, 300));
      await stopCleanly(server);
      await stopLoad();
      assert.ok(!existsSync(join(directory, 'gramme.lock')));

      const again = await embedOn(t, directory, { appendfsync });
      await ledger.check(again.port, performance.now());
    },
  );
}

longTest('a second server on the same directory gets an error that names the first, which continues', async (t) => {
  const directory = temporaryDirectory(t);
  const first = await embedOn(t, directory);
  assert.equal(await first.call('SET', 'k', 'v'), 'OK');
  const output = await refusalOn(t, directory);
  assert.match(output, new RegExp(`gramme-server: ${directory} is in use by another server \\(pid ${process.pid}\\)`));
  assert.equal(readFileSync(join(directory, 'gramme.lock'), 'latin1'), String(process.pid));
  assert.equal(await first.call('SET', 'k2', 'v'), 'OK');
  await first.terminate();
  assert.equal(await (await embedOn(t, directory)).call('DBSIZE'), 2);
});

longTest('a path that is no directory is refused with an error that names it', async (t) => {
  const file = join(temporaryDirectory(t), 'file');
  writeFileSync(file, '');
  assert.match(await refusalOn(t, file), /gramme-server: can't use the data directory .*file/);
});

longTest('a backup of a running node has all writes that were acknowledged before it began', async (t) => {
  const ledger = new Ledger();
  // With little memory a fold begins after a megabyte, however busy the server is.
  const server = await embedOn(t, temporaryDirectory(t), { maxmemory: '8mb' });
  const stopLoad = await ledger.begin(server.port, 20);
  const admin = await pipelineTo(t, server);
  const backups: { copy: string; began: number }[] = [];
  const firstCheckpoint = () =>
    eventually(async () => assert.ok(Number((await info(admin, 'dynamo')).get('folded_rows')) > 0));
  // One backup is made before the first fold, and one during folds.
  for (const moment of [() => {}, firstCheckpoint]) {
    await moment();
    const copy = join(temporaryDirectory(t), 'copy');
    backups.push({ copy, began: performance.now() });
    assert.equal(await admin.call('DYNAMO', 'BACKUP', copy), '+OK\r\n');
  }
  assert.match(await admin.call('DYNAMO', 'BACKUP', backups[0].copy), /^-ERR .*exists already/);
  await stopLoad();

  for (const { copy, began } of backups) {
    const restored = await embedOn(t, copy);
    const client = await pipelineTo(t, restored);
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
    assert.ok(there >= 200);
    // the restored node works on its own
    assert.equal(await client.call('SET', 'restored', 'yes'), '+OK\r\n');
    await restored.terminate();
  }
  await ledger.check(server.port, performance.now());
  await server.terminate();
});

longTest('jobs that were taken from their queues while a fold ran stay away after the next start', async (t) => {
  const random = new Prng(SEED);
  const queues = Array.from({ length: 30 }, (): string[] => []);
  const directory = temporaryDirectory(t);
  // with little memory the fold begins after a megabyte, however busy the server is
  const server = await embedOn(t, directory, { maxmemory: '8mb' });
  const client = await pipelineTo(t, server);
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
  await server.terminate();

  const redis = await (await embedOn(t, directory)).connect();
  assert.deepEqual(await Promise.all(queues.map((_, i) => redis.lrange(`queue:${i}`, 0, -1))), queues);
});
