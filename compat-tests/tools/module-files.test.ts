// @isolation shared
/** JSON, Bloom filters and the producers of streams through every tool: they arrive, or the tool names them. */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { join } from 'node:path';
import { ToolConnection } from '../../src/cli/client/connection.ts';
import { KeyReader } from '../../src/cli/copy/key-reader.ts';
import { NO_LIMITS } from '../../src/cli/copy/target-limits.ts';
import { TargetWriter } from '../../src/cli/copy/target-writer.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { encodeCommand } from '../harness/raw-connection.ts';
import { noReference, REFERENCE_RELEASE, startReference } from '../harness/releases.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { runHere, succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { FEW_PARTITIONS, follow, interrupt, onDisk, PROMPT } from './support.ts';

const FAR = Date.now() + 3_600_000;
const numbers = (n: number) => Array.from({ length: n }, (_, i) => i);

async function connected<Server extends TestNode>(scope: Scope, server: Server) {
  const connection = await ToolConnection.to(
    { host: server.host, port: server.port, isSecure: false },
    undefined,
    0,
    true,
  );
  atEnd(scope, () => connection.close());
  const ask = (line: string) => connection.call(...line.split(' '));
  return { server, connection, ask, at: server.at, url: server.url };
}

const node = async (scope: Scope, directives = FEW_PARTITIONS) =>
  connected(scope, await startNode(scope, { directives }));
type Node = Awaited<ReturnType<typeof node>>;

async function fill({ ask }: Node): Promise<void> {
  const rows = numbers(600).map((id) => ({ id, text: 'x'.repeat(20) }));
  const odd = Object.fromEntries(['', '*', '0', 'a.b', '"]\\\n\0', "'", '\xc3\xa9'].map((name) => [name, name]));
  await ask(`JSON.SET doc $ ${JSON.stringify({ n: 1, ...odd, 'in"': [1, rows, { rows }] })}`);
  await ask('JSON.NUMINCRBY doc n 9007199254740992');
  await ask('JSON.SET doc late 1.0');
  await ask('JSON.SET scalar $ 7');
  await ask(`BF.MADD filter ${numbers(300).join(' ')}`);
  await ask('BF.INSERT sparse CAPACITY 200000 NONSCALING ITEMS a b');
  for (const key of ['doc', 'sparse']) await ask(`PEXPIREAT ${key} ${FAR}`);
}

const contents = ({ ask }: Node) =>
  Promise.all([
    ask('JSON.GET doc'),
    ask(`BF.MEXISTS filter ${numbers(600).join(' ')}`),
    ...['doc', 'scalar', 'filter', 'sparse'].flatMap((key) => [ask(`DUMP ${key}`), ask(`PEXPIRETIME ${key}`)]),
  ]);

longTest('export, import, takeover, backup, restore and recover', async (t) => {
  const [dir, exported, backup] = [freshDirectory(), freshDirectory(), join(freshDirectory(), 'backup')];
  const [from, to] = [await node(t, onDisk(dir)), await node(t)];
  await fill(from);
  const expected = await contents(from);
  const arrives = async (...args: string[]) => {
    await to.ask('FLUSHALL');
    await succeeds(...args);
    assert.deepEqual(await contents(to), expected, args.join(' '));
  };
  const file = join(exported, 'dump.rdb');
  const forValkey = await runHere('export', file, '--for', 'valkey-9', ...from.at);
  assert.ok(forValkey.code === 1 && /"filter": .*Valkey/.test(forValkey.said), forValkey.said);
  await succeeds('export', file, ...from.at);
  await succeeds('backup', backup, ...from.at);
  await arrives('import', file, ...to.at);
  await arrives('import', from.url, ...to.at);
  await arrives('restore', backup, ...to.at);
  await arrives('restore', backup, '--match', '[dsf]*', ...to.at);
  assert.deepEqual(await contents(await node(t, onDisk(exported))), expected);
  await from.server.terminate();
  await arrives('recover', dir, '--to', to.url, '--yes', '--include-deleted');
  await to.ask('JSON.SET doc n 0');
  await to.ask('BF.ADD filter new');
  assert.match((await runHere('recover', dir, '--to', to.url, '--yes')).err, /has +2\nby hand +2\n0 of 0 written/);
});

test('large keys are read in pages and written in parts', async (t) => {
  const [from, to] = [await node(t), await node(t)];
  await fill(from);
  await from.ask('XADD stream IDMP p m * f v');
  await from.ask('XCFGSET stream IDMP-DURATION 900');
  await from.ask('XADD stream IDMP p m * f v');
  const said: string[] = [];
  const writer = new TargetWriter(to.connection, false, null, (line) => said.push(line));
  writer.pipeline.limits = { ...NO_LIMITS, argument: { bytes: 500, name: 'the limit' } };
  await writer.writeAll(new KeyReader(from.connection, 0).readAll());
  await writer.pipeline.idle();
  assert.match(said.join('\n'), /^"stream" may not recognize .* pages.*$/);
  assert.deepEqual(writer.summary(), { keys: 5, 'streams without their idempotent producers': 1, failed: 0 });
  assert.doesNotMatch(String(await from.ask('INFO commandstats')), /cmdstat_dump:calls=[^2]/);
  assert.deepEqual(await contents(to), await contents(from));
  assert.match(String(await to.ask('XINFO STREAM stream')), /idmp-duration,900/);
});

test("a snapshot of Redis 8.8 gives its filters, and another module's key is named", async (t) => {
  const to = await node(t);
  const { code, said } = await runHere(
    'import',
    join(import.meta.dirname, '..', 'redis', 'recorded', 'bloom.rdb'),
    ...to.at,
  );
  assert.ok(code === 1 && /"cuckoo": .*MBbloomCF/.test(said), said);
  assert.deepEqual(await to.ask(`BF.MEXISTS filter ${numbers(300).join(' ')}`), Array(300).fill(1));
  assert.deepEqual(await to.ask('BF.MEXISTS sparse a b'), [1, 0]);
});

test("an append-only file: Valkey's filters and a snapshot's indexes are named, and producers arrive", async (t) => {
  const type = (name: string, version: number) =>
    `\x81${Buffer.from(`${name}AA`, 'base64url').latin1Slice(0, 7)}${String.fromCharCode(version)}`;
  const snapshot = [
    `REDIS0014\xf7${type('ft_index0', 25)}\x02\x01\x02\x01\x05\x03idx\0`,
    `\x07\x03doc${type('ReJSON-RL', 4)}\x05\x04\xa1\x61n\x01\0`,
    `\x07\x06theirs${type('bloomfltr', 1)}\x02\x01\0`,
    `\xff${'\0'.repeat(8)}`,
  ];
  const commands =
    `JSON.NUMINCRBY doc n 2; BF.ADD theirs a; BF.INSERT seeded SEED s ITEMS a; BF.ADD seeded b; BF.INSERT ours ITEMS seed
    FT._CREATEIFNX later SCHEMA f TAG; XADD s IDMP p m ${FAR}-1 f v; MULTI; XADD s IDMPAUTO p ${FAR}-2 f w; EXEC`.split(
      /[;\n] */,
    );
  const file = join(freshDirectory(), 'appendonly.aof');
  fs.writeFileSync(file, [...snapshot, ...commands.map((line) => encodeCommand(line.split(' ')))].join(''), 'latin1');
  const to = await node(t);
  const { code, said } = await runHere('import', file, ...to.at);
  assert.equal(code, 1);
  for (const line of [/search indexes are left out.*private format/, /"theirs": .*Valkey/, /"seeded"/])
    assert.match(said, line);
  assert.deepEqual(((await to.ask('KEYS *')) as string[]).sort(), ['doc', 'ours', 's']);
  assert.equal(await to.ask('JSON.GET doc'), '{"n":3}');
  assert.deepEqual(await to.ask('FT._LIST'), ['later']);

  await to.ask('DEL doc ours');
  assert.match((await runHere('export', file, '--for', '7.0', ...to.at)).said, /"s" may not recognize/);
  await succeeds('export', file, ...to.at);
  await succeeds('import', file, '--replace', ...to.at);
  assert.equal(await to.ask('XADD s IDMP p m * f v'), `${FAR}-1`);
  assert.equal(await to.ask('XADD s IDMPAUTO p * f w'), `${FAR}-2`);
});

longTest('producers are followed from Redis, and go back', { skip: noReference }, async (t) => {
  const theirs = await connected(t, await startReference(t, { directives: PROMPT }));
  const ours = await node(t);
  const tool = follow(t, theirs, ours.server);
  await tool.printed('up to date');
  const adds = ['XADD s IDMP p m * f v', 'XADD s MAXLEN ~ 9 IDMPAUTO p * f w'];
  const ids = await Promise.all([...adds, ...adds].map(theirs.ask));
  await theirs.ask('RPUSH done 1');
  await eventually(async () => assert.equal(await ours.ask('LPOP done'), '1'));
  await interrupt(tool);
  assert.deepEqual(await Promise.all([...adds, ...adds].map(ours.ask)), ids);
  await succeeds('import', ours.url, '--replace', ...theirs.at);
  assert.equal(await theirs.ask(adds[0]), ids[0]);
  for (const format of [[], ['--for', `redis ${REFERENCE_RELEASE}`]]) {
    const directory = freshDirectory();
    await succeeds('export', join(directory, 'dump.rdb'), ...format, ...ours.at);
    assert.equal(await (await connected(t, await startReference(t, { directory }))).ask(adds[0]), ids[0]);
  }
});
