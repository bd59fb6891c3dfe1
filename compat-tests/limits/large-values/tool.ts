/** The rows about the tool: backup and restore, recovery, import and export. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { temporaryDirectory } from '../../harness/directories.ts';
import type { ProcessNode } from '../../harness/node.ts';
import { startRedis } from '../../harness/start.ts';
import { eventually } from '../../harness/waiting.ts';
import { type Box, COUNT, expectValues, fill, keysOf, type Row, VALUE } from './box.ts';

const KEYS = keysOf('k');
const LONG_MS = 300_000;

async function succeed(box: Box, ...args: string[]): Promise<void> {
  const { code, output } = await box.tool(...args).exited(LONG_MS);
  assert.equal(code, 0, output);
}

/** Asserts that the node has all keys, and then deletes them. */
async function takeKeys(node: ProcessNode): Promise<void> {
  const redis = await node.connect();
  assert.equal(await redis.dbsize(), COUNT);
  await expectValues(
    redis,
    [0, COUNT / 2, COUNT - 1].map((i) => ['GET', KEYS[i]]),
  );
  await redis.flushall();
}

export const TOOL: Row[] = [
  {
    name: 'backup, restore, export and the import of a file',
    async run(box) {
      const node = await box.node();
      const [backup, file] = ['backup', 'dump.rdb'].map((name) => join(temporaryDirectory(box.scope), name));
      await fill(await node.connect(), KEYS);
      await succeed(box, 'backup', '--cluster', backup, ...node.at);
      await succeed(box, 'export', file, ...node.at);
      await takeKeys(node);
      await succeed(box, 'restore', backup, ...node.at);
      await takeKeys(node);
      await succeed(box, 'import', file, ...node.at);
      await takeKeys(node);
    },
  },
  {
    name: 'the recovery of strings from a directory',
    async run(box) {
      const [old, node] = await Promise.all([box.node(), box.node()]);
      const keys = keysOf('{one partition}', COUNT * 0.6);
      await fill(await old.connect(), keys);
      await old.terminate();
      const work = temporaryDirectory(box.scope);
      const to = ['--to', `127.0.0.1:${node.port}`, '--include-deleted', '--yes'];
      await succeed(box, 'recover', old.directory, '--work', work, '--out', join(work, 'lines'), ...to);
      assert.equal(await node.call('DBSIZE'), keys.length);
      await expectValues(await node.connect(), [['GET', keys[0]]]);
    },
  },
  {
    name: 'the export of a list with short and long elements',
    async run(box) {
      const node = await box.node();
      const file = join(temporaryDirectory(box.scope), 'dump.rdb');
      const redis = await node.connect();
      await redis.rpush('jobs', ...keysOf('job', 20_000));
      for (let i = 0; i < 25; i++) await redis.rpush('jobs', VALUE);
      await succeed(box, 'export', file, ...node.at);
      await redis.flushall();
      await succeed(box, 'import', file, ...node.at);
      assert.deepEqual([await redis.llen('jobs'), await redis.lindex('jobs', 19_999)], [20_025, 'job19999']);
      await expectValues(redis, [['LINDEX', 'jobs', '20000']]);
    },
  },
  {
    name: 'the import from a Redis, also one that does not tell sizes',
    program: 'redis-server',
    async run(box) {
      const [node, source] = await Promise.all([box.node(), startRedis(box.scope)]);
      const redis = await source.connect();
      await fill(redis, KEYS.slice(0, 1));
      const follower = box.tool('import', '--follow', source.url, ...node.at);
      await follower.printed('up to date');
      await fill(redis, KEYS);
      await eventually(async () => assert.equal(await node.call('DBSIZE'), COUNT), LONG_MS);
      follower.signal('SIGINT');
      assert.equal((await follower.exited()).code, 0, follower.log);
      await takeKeys(node);
      await redis.call('CONFIG', 'SET', 'rdbcompression', 'no');
      await redis.call('ACL', 'SETUSER', 'default', '-memory');
      await succeed(box, 'import', '--scan', source.url, ...node.at);
      await takeKeys(node);
    },
  },
];
