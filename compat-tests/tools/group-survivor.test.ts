// @isolation shared
/** `gramme backup` and `gramme recover` on the last voter of a group, whose latest writes are only in its log. */

import assert from 'node:assert/strict';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { longTest } from '../../src/sim/effort.ts';
import { embedOn } from '../durability/on-disk.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { fails, runHere, succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';

const GROUP = { 'linearizable-keys': 'money balance:' };

longTest('a backup is refused until the log is in the store, and recover reads the log', async (t) => {
  const cluster = await startNodes(t, { count: 2, mode: 'process', directives: GROUP });
  const work = temporaryDirectory(t);
  const [row] = (await eventually(async () => {
    const rows = (await cluster.nodes[0].call('DYNAMO', 'GROUPS')) as unknown[][];
    assert.equal(rows[0][rows[0].indexOf('state') + 1], 'serving');
    return rows;
  })) as unknown[][];
  const ids = await cluster.callAll('CLUSTER', 'MYID');
  const survivor = cluster.nodes[ids.indexOf(row[row.indexOf('coordinator') + 1])];
  const lost = cluster.nodes.find((node) => node !== survivor)!;
  await survivor.call('SET', 'balance:old', '1');

  // The write reaches the survivor's log, and nobody tells it whether the entry was decided.
  lost.pause();
  await assert.rejects(survivor.call('SET', 'balance:new', '2'), /it may have run/);
  await lost.kill();
  await fails(
    /group money has no majority.* DYNAMO GROUPS FORCE money/,
    'backup',
    join(work, 'early'),
    '--node',
    ...survivor.at,
  );

  await survivor.kill();
  const lines = join(work, 'keys.jsonl');
  const { code, err } = await runHere('recover', survivor.directory, '--out', lines);
  assert.deepEqual([code, /keys are in doubt/.test(err)], [0, true], err);
  const keys = readFileSync(lines, 'utf8')
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line));
  const found = keys.find(({ key }) => key === 'balance:new');
  assert.deepEqual([keys.length, found.doubt, found.siblings[0].value], [2, true, '2']);

  const target = await startNode(t);
  const recover = ['recover', survivor.directory, '--out', lines, '--to', `${target.host}:${target.port}`, '--yes'];
  await succeeds(...recover, '--since', '2020-01-01T00:00:00Z');
  assert.equal(await target.call('GET', 'balance:new'), null);
  await succeeds(...recover, '--include-deleted');
  assert.deepEqual(await target.call('MGET', 'balance:old', 'balance:new'), ['1', '2']);

  cpSync(survivor.directory, join(work, 'alone'), { recursive: true });
  const alone = embedOn(t, join(work, 'alone'), { ...GROUP, 'cluster-partitions': 32 });
  await assert.rejects(alone, /belongs to a member of a cluster.*gramme recover/);

  await survivor.restart();
  await survivor.call('DYNAMO', 'GROUPS', 'FORCE', 'money');
  await eventually(async () => assert.equal(await survivor.call('GET', 'balance:new'), '2'));
  await succeeds('backup', join(work, 'whole'), '--node', ...survivor.at);
  await target.call('FLUSHALL');
  await succeeds('restore', join(work, 'whole'), '--partial', ...target.at);
  assert.deepEqual(await target.call('MGET', 'balance:old', 'balance:new'), ['1', '2']);
});
