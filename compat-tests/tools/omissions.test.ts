// @isolation shared
/** Whatever an export or an import leaves out is named and fails the tool, unless an option allows just that kind. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { join } from 'node:path';
import { ALLOWABLE, type Allowable } from '../../src/cli/redis-files/omissions.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { noRedis } from '../harness/releases.ts';
import { startNode, startNodes, startRedis } from '../harness/start.ts';
import { runHere, succeeds } from '../harness/tool-here.ts';
import { follow, interrupt, onDisk, PROMPT, passMarks, say } from './support.ts';

const SIBLINGS = 'DSET cart pen; DSET cart cup';
const TIMED = 'HSET tokens reset x; HEXPIRE tokens 600 FIELDS 1 reset';
const newFile = () => join(freshDirectory(), 'dump.rdb');

const loadLibrary = (node: TestNode, word: string) =>
  node.call('FUNCTION', 'LOAD', `#!lua name=lib\nredis.register_function('word', function() return '${word}' end)`);

async function exits(expected: number, lines: RegExp[], ...args: string[]): Promise<void> {
  const { code, said } = await runHere(...args);
  for (const line of lines) assert.match(said, line);
  assert.equal(code, expected, said);
}

/** Asserts that the command names an omission, and succeeds only if that kind is allowed. */
async function lacks(kind: Allowable, named: RegExp, ...args: string[]): Promise<void> {
  await exits(1, [named, new RegExp(`pass --allow-missing ${kind}$`, 'm')], ...args);
  await exits(1, [named], ...args, '--allow-missing', ALLOWABLE.filter((other) => other !== kind).join());
  await exits(0, [named], ...args, '--allow-missing', kind);
}

test('an export names what it leaves out, and its file is private', async (t) => {
  const [from, file] = [await startNode(t), newFile()];
  fs.writeFileSync(`${file}.part`, '', { mode: 0o644 });
  const cases: [Allowable, string, RegExp, ...string[]][] = [
    ['siblings', SIBLINGS, /"cart": its older siblings are left out/],
    ['ttls', TIMED, /"tokens": the TTLs of its fields are left out/, '--for', '7.0'],
    ['keys', 'BF.ADD seen a', /"seen": it is a Bloom filter/, '--for', 'valkey-9'],
    ['indexes', 'FT.CREATE idx SCHEMA f TAG', /index "idx" is left out/, '--for', '8.8'],
  ];
  for (const [kind, commands, named, ...options] of cases) {
    await say(from, `FLUSHALL; ${commands}`);
    await lacks(kind, named, 'export', file, ...options, ...from.at);
  }
  await say(from, `${TIMED}; BF.ADD seen a`);
  await succeeds('export', file, ...from.at);
  assert.equal(fs.statSync(file).mode & 0o777, 0o600);
  await exits(2, [/The kinds are keys, /], 'export', file, '--allow-missing', 'all', ...from.at);
});

longTest('what the source does not let the tool list may be missing', async (t) => {
  const [from, to] = [await startNode(t), await startNode(t)];
  await say(from, 'SET k v');
  const cases: [Allowable, string, RegExp][] = [
    ['siblings', '-dynamo|siblings', /siblings may be left out.*NOPERM/],
    ['libraries', '-function', /libraries of functions are left out: NOPERM/],
    ['indexes', '-ft._list', /search indexes are left out.*NOPERM/],
  ];
  for (const [kind, rule, named] of cases) {
    await say(from, `ACL SETUSER default +@all ${rule}`);
    await lacks(kind, named, 'export', newFile(), ...from.at);
    await lacks(kind, named, 'import', from.url, '--replace', ...to.at);
  }
});

longTest('siblings are found in every database and on every node', async (t) => {
  const [cluster, to] = [await startNodes(t, { count: 3, directives: { 'cluster-n': 1 } }), await startNode(t)];
  const from = cluster.node(0);
  const redis = await from.connect({ db: 3 });
  for (let i = 0; i < 30; i++) for (const value of ['pen', 'cup']) await redis.call('DSET', `cart ${i}`, value);
  const named = /("cart \d+" of database 3: its older siblings.*\n){30}/;
  await lacks('siblings', named, 'export', newFile(), ...from.at);
  await lacks('siblings', named, 'import', from.url, '--replace', ...to.at);
});

longTest('an import into Redis 7.0 names what that release lacks', { skip: noRedis }, async (t) => {
  const [from, to] = [await startNode(t), await startRedis(t, { directives: { 'proto-max-bulk-len': '1mb' } })];
  const file = newFile();
  const inParts = async () => {
    await say(from, TIMED);
    for (let i = 0; i < 4; i++) await from.call('HSET', 'tokens', i, 'x'.repeat(400_000));
  };
  const cases: [Allowable, () => Promise<void>, RegExp][] = [
    ['ttls', () => say(from, TIMED), /"tokens": the TTLs of its fields/],
    ['ttls', inParts, /"tokens": the TTLs of its fields/],
    ['indexes', () => say(from, 'FT.CREATE idx SCHEMA f TAG'), /"idx" is left out: the target has no search/],
  ];
  for (const [kind, fill, named] of cases) {
    await from.call('FLUSHALL');
    await fill();
    await succeeds('export', file, ...from.at);
    for (const source of [from.url, file]) await lacks(kind, named, 'import', source, '--replace', ...to.at);
  }
});

longTest('an import of files names keys, libraries and indexes that the target does not take', async (t) => {
  const to = await startNode(t);
  const snapshot = join(import.meta.dirname, '..', 'redis', 'recorded', 'bloom.rdb');
  await lacks('keys', /"cuckoo": .*MBbloomCF/, 'import', snapshot, '--replace', ...to.at);
  const cases: [Allowable, string[], RegExp][] = [
    ['keys', ['BF.INSERT', 'seeded', 'SEED', 's', 'ITEMS', 'a'], /"seeded": BF.INSERT is left out/],
    ['libraries', ['FUNCTION', 'LOAD', '#!js name=other\n'], /the library "other" is left out/],
    ['indexes', ['FT.CREATE', 'zones', 'SCHEMA', 'area', 'GEOSHAPE'], /"zones" is left out/],
    ['indexes', ['FT.ALIASADD', 'nick', 'absent'], /the alias "nick" is left out/],
  ];
  const file = join(freshDirectory(), 'appendonly.aof');
  for (const [kind, args, named] of cases) {
    fs.writeFileSync(file, `*${args.length}\r\n${args.map((arg) => `$${arg.length}\r\n${arg}\r\n`).join('')}`);
    await lacks(kind, named, 'import', file, '--replace', ...to.at);
  }
});

longTest('libraries behind a disabled FUNCTION command are missed', { skip: noRedis }, async (t) => {
  const from = await startRedis(t, { directives: { 'rename-command': ['FUNCTION', 'HIDDEN'] } });
  await succeeds('export', newFile(), ...from.at);
  await from.call('HIDDEN', 'LOAD', "#!lua name=lib\nredis.register_function('one', function() return 1 end)");
  await lacks('libraries', /libraries of functions are left out: ERR unknown/, 'export', newFile(), ...from.at);
});

longTest('no option allows a key that the target refuses', async (t) => {
  const [from, to] = [await startNode(t), await startNode(t)];
  await say(from, 'SET k v');
  await say(to, 'ACL SETUSER default resetkeys ~other');
  await exits(1, [/"k": NOPERM/], 'import', from.url, '--allow-missing', ALLOWABLE.join(), ...to.at);
});

longTest('what the target keeps in place of the source is named, and needs --keep', async (t) => {
  const [from, to] = [await startNode(t, { directives: onDisk() }), await startNode(t)];
  const [file, backup] = [newFile(), join(freshDirectory(), 'backup')];
  const equal = 'FT.CREATE same SCHEMA f TAG; FT.ALIASADD equal same';
  await say(from, `SET k theirs; FT.CREATE idx SCHEMA f TAG; FT.ALIASADD nick idx; ${equal}`);
  await say(to, `FT.CREATE idx SCHEMA g TAG; ${equal}; FT.ALIASADD nick same`);
  await succeeds('backup', backup, ...from.at);
  const indexes = [/index "idx" is left out: the target has another/, /alias "nick" is left out/, /left out +2$/m];
  await exits(1, indexes, 'restore', backup, ...to.at);

  await say(to, 'SET k ours');
  await Promise.all([loadLibrary(from, 'theirs'), loadLibrary(to, 'ours')]);
  await succeeds('export', file, ...from.at);
  for (const source of [from.url, file]) {
    await exits(
      1,
      [/"k": the target has it already/, /library "lib" is left out/, ...indexes],
      'import',
      source,
      ...to.at,
    );
    await exits(0, [/left alone, for they were there +1/], 'import', source, '--keep', ...to.at);
  }
  assert.deepEqual([await to.call('GET', 'k'), await to.call('FCALL', 'word', 0)], ['ours', 'ours']);
});

longTest('an import that follows is judged by what is missing at its end', { skip: noRedis }, async (t) => {
  const [from, to] = [await startNode(t), await startRedis(t, { directives: PROMPT })];
  await say(from, `${SIBLINGS}; ${TIMED}`);
  const mended = follow(t, from, to, '--replace');
  await mended.printed('up to date, but 2 keys');
  await say(from, 'SET cart both; HPERSIST tokens FIELDS 1 reset');
  await interrupt(mended);

  const late = follow(t, from, to, '--replace');
  await late.printed('up to date: ');
  await say(from, `${SIBLINGS}; ${TIMED}; FT.CREATE idx SCHEMA f TAG`);
  await passMarks(from, to, 'mark');
  late.signal('SIGINT');
  const { code, output } = await late.exited();
  assert.match(output, /pass --allow-missing siblings,ttls,indexes\nincomplete: 3 /);
  assert.equal(code, 1);

  const allowed = follow(t, from, to, '--replace', '--allow-missing', 'siblings,ttls', '--allow-missing', 'indexes');
  await allowed.printed('up to date: ');
  await interrupt(allowed);
  assert.match(allowed.log, /complete: .* except for the siblings, ttls, indexes named above/);
});
