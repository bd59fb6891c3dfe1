// @isolation shared
/** The operator's tool on a cluster of processes that has groups of keys. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { longTest } from '../../src/sim/effort.ts';
import { connected, connectTo } from '../harness/clients.ts';
import { freshDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { atEnd } from '../harness/scope.ts';
import { launchTool } from '../harness/tool.ts';
import { runHere, succeeds } from '../harness/tool-here.ts';

/** As Redis writes a script's effects: the database is selected within the transaction. */
const AOF = ['MULTI', 'SELECT 0', 'SET balance:a 5', 'RPUSH ledger:a 5', 'EXEC', 'SET other 1']
  .map((line) => line.split(' '))
  .map((args) => `*${args.length}\r\n${args.map((arg) => `$${arg.length}\r\n${arg}\r\n`).join('')}`)
  .join('');

longTest('local, status, import, backup and restore work with groups', async (t) => {
  const [port, dir] = [await freePort(3), freshDirectory()];
  const at = ['--port', String(port)];
  const group = ['--linearizable-keys', 'money', 'balance:', 'ledger:'];
  const local = launchTool(t, [
    'local',
    '3',
    ...at,
    '--dir',
    join(dir, 'cluster'),
    '--partitions',
    '32',
    '--',
    ...group,
  ]);
  // After SIGTERM the tool waits until its servers have ended.
  atEnd(t, () => local.terminate());
  await local.printed('cluster ready');
  const redis = await connected(connectTo(port));
  atEnd(t, () => redis.disconnect());
  assert.match(await redis.info('dynamo'), /groups_serving:1\r\ngroups_moving:0/);
  const printed = (await runHere('status', ...at)).out;
  assert.match(printed, /^money +serving +yes +127\.0\.0\.1:\d+ .* balance: ledger:$/m);
  assert.doesNotMatch(printed, /the change to/, 'the list of groups has never changed');
  assert.match((await runHere('explain', 'ledger:a', ...at)).out, /^group +money$/m);

  writeFileSync(join(dir, 'a.aof'), AOF);
  await succeeds('import', join(dir, 'a.aof'), ...at);
  await succeeds('backup', join(dir, 'backup'), '--cluster', ...at);
  await redis.flushall();
  await succeeds('restore', join(dir, 'backup'), ...at);
  assert.deepEqual(await redis.mget('balance:a', 'other'), ['5', '1']);
  assert.deepEqual(await redis.lrange('ledger:a', 0, -1), ['5']);
});
