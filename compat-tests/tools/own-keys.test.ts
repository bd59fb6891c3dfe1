// @isolation shared
/** Without `--replace`, an import changes nothing that the target had before. It never writes to its own source. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { withNode } from '../../src/cli/client/node-options.ts';
import { KeyReader } from '../../src/cli/copy/key-reader.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { freshDirectory } from '../harness/directories.ts';
import { noRedis as skip } from '../harness/releases.ts';
import { startNode, startNodes, startRedis } from '../harness/start.ts';
import { fails, succeeds } from '../harness/tool-here.ts';
import { linesOf } from './random-writes.ts';
import { follow, interrupt, PROMPT } from './support.ts';

const library = (result: number) => `#!lua name=app\nredis.register_function('f', function() return ${result} end)`;

function fileOf(lines: string): string {
  const file = join(freshDirectory(), 'appendonly.aof');
  const encode = (words: string[]) => `*${words.length}\r\n${words.map((w) => `$${w.length}\r\n${w}\r\n`).join('')}`;
  writeFileSync(
    file,
    linesOf(lines)
      .map((line) => encode(line.split(' ')))
      .join(''),
  );
  return file;
}

test("an append-only file is refused if one of its commands uses the target's keys", async (t) => {
  const node = await startNode(t);
  await node.call('SET', 'own', 'mine');
  const refused = ['SET own 1', 'RENAME new own', 'MULTI; DEL x own; EXEC', 'SELECT 1; SET own 1; MOVE own 0'];
  for (const lines of [...refused, 'FLUSHALL', 'FLUSHDB', 'SWAPDB 1 0'])
    await fails(/had before.*Nothing has been imported/, 'import', fileOf(`SET new 1; ${lines}`), ...node.at);
  assert.deepEqual(await node.call('MGET', 'own', 'new'), ['mine', null]);
  await succeeds('import', fileOf('SET new own; SELECT 1; SET own 1; FLUSHDB'), ...node.at);
  assert.deepEqual(await node.call('MGET', 'own', 'new'), ['mine', 'own']);
  await succeeds('import', fileOf('SET own theirs'), '--replace', ...node.at);
  assert.equal(await node.call('GET', 'own'), 'theirs');
  const counts = fileOf('INCRBY n 5; MULTI; SELECT 1; INCR n; SELECT 0; APPEND own x; EXEC; INCR n');
  for (let run = 0; run < 2; run++) await succeeds('import', counts, '--replace', ...node.at);
  assert.deepEqual(await node.call('MGET', 'n', 'own', 'new'), ['6', 'x', 'own']);
  assert.equal(await (await node.connect({ db: 1 })).get('n'), '1');
  await fails(/names database 3/, 'import', counts, '--replace', '-u', `${node.url}/3`);
});

test("--replace builds on no old key that a swap has moved, and removes none of the source's", async (t) => {
  const node = await startNode(t);
  const databases = await Promise.all([0, 1, 2].map((db) => node.connect({ db })));
  const counts = 'SELECT 0; INCR n; SELECT 1; INCR n; SELECT 2; INCR n';
  const cases = { 'SWAPDB 0 1': '6,1,1', 'SWAPDB 0 1; SWAPDB 1 2': '6,1,1', 'SWAPDB 1 2; SWAPDB 0 1': '1,1,6' };
  for (const [swaps, expected] of Object.entries(cases))
    for (const lines of [
      `${swaps}; ${counts}`,
      `MULTI; ${swaps}; ${counts}; EXEC`,
      `MULTI; ${swaps}; EXEC; ${counts}`,
    ]) {
      await node.call('FLUSHALL');
      await node.call('SET', 'n', 100);
      await succeeds('import', fileOf(`SELECT 1; SET n 5; ${lines}`), '--replace', ...node.at);
      assert.equal(String(await Promise.all(databases.map((one) => one.get('n')))), expected, lines);
    }
});

longTest("a following import stops if the source has or changes the target's keys", { skip }, async (t) => {
  const [redis, node] = [await startRedis(t, { directives: PROMPT }), await startNode(t)];
  await node.call('SET', 'own', 'mine');
  const first = follow(t, redis, node);
  await first.printed('up to date');
  await redis.call('SET', 'own', 'theirs');
  for (const run of [async () => first, async () => follow(t, redis, node)]) {
    const { code, output } = await (await run()).exited();
    assert.match(output, /before.*: empty the target, or pass --replace\nincomplete/);
    assert.deepEqual([code, await node.call('GET', 'own')], [1, 'mine']);
  }
});

longTest(
  'a following import with --replace builds on no old key, and an exact copy has no old library',
  { skip },
  async (t) => {
    const [redis, node] = [await startRedis(t, { directives: PROMPT }), await startNode(t)];
    await node.call('FUNCTION', 'LOAD', library(1));
    for (const way of [[], ['--scan']]) {
      await Promise.all([node.call('SET', 'n', 100), redis.call('DEL', 'n')]);
      const tool = follow(t, redis, node, '--replace', ...way);
      await tool.printed('up to date');
      await redis.call('INCR', 'n');
      await interrupt(tool);
      assert.equal(await node.call('GET', 'n'), '1');
    }
    assert.deepEqual(await node.call('FUNCTION', 'LIST'), []);
  },
);

test("the target's library is kept, and that is a failure unless it is the same", async (t) => {
  const [source, node] = [await startNode(t), await startNode(t)];
  for (const server of [source, node]) await server.call('FUNCTION', 'LOAD', library(1));
  await succeeds('import', source.url, ...node.at);
  await source.call('FUNCTION', 'LOAD', 'REPLACE', library(2));
  await fails(/already exists/, 'import', source.url, ...node.at);
  assert.equal(await node.call('FCALL', 'f', 0), 1);
});

longTest('the source, its primary and another node of its cluster are refused as the target', { skip }, async (t) => {
  const primary = await startRedis(t, { directives: PROMPT });
  const replica = await startRedis(t, { directives: { replicaof: [primary.host, String(primary.port)] } });
  await replica.child.printed('Finished with success');
  const { nodes } = await startNodes(t, { count: 2 });
  for (const [source, target] of [[primary, primary], [replica, primary], nodes])
    await fails(/itself, or shares its data/, 'import', source.url, '--follow', '--replace', ...target.at);
});

test('a key that SCAN lists twice is read once', async (t) => {
  const node = await startNode(t);
  await node.call('SET', 'k', 1);
  await withNode({ host: node.host, port: String(node.port) }, async (server) => {
    const reader = new KeyReader({
      call: (...args) => (args[0] === 'SCAN' ? Promise.resolve(['0', ['k', 'k']]) : server.call(...args)),
    });
    const keys: string[] = [];
    for await (const part of reader.readAll()) if ('key' in part) keys.push(part.key);
    assert.deepEqual(keys, ['k']);
  });
});
