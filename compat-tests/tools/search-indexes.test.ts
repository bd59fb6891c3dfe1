// @isolation shared
/** Search indexes and their aliases through every tool: they arrive as they were, or the tool names them. */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as net from 'node:net';
import { join } from 'node:path';
import RedisParser from 'redis-parser';
import { type Reply, ToolConnection } from '../../src/cli/client/connection.ts';
import type { Directives } from '../../src/index.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { encodeCommand } from '../harness/raw-connection.ts';
import { noRedis } from '../harness/releases.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { runHere, succeeds } from '../harness/tool-here.ts';
import { FEW_PARTITIONS, follow, interrupt, onDisk } from './support.ts';

const commandsIn = (script: string) => script.split(/[;\n] */).map((line) => line.split(' '));

async function connected<Server extends TestNode>(scope: Scope, server: Server) {
  const connection = await ToolConnection.to(
    { host: server.host, port: server.port, isSecure: false },
    undefined,
    0,
    true,
  );
  atEnd(scope, () => connection.close());
  /** Runs commands, and returns the last reply. */
  const ask = async (script: string) => {
    let reply: Reply = null;
    for (const args of commandsIn(script)) reply = await connection.call(...args);
    return reply;
  };
  return { server, ask, at: server.at, url: server.url };
}

const node = async (scope: Scope, directives: Directives = FEW_PARTITIONS) =>
  connected(scope, await startNode(scope, { directives }));
type Node = Pick<Awaited<ReturnType<typeof node>>, 'ask'>;

const ALLOWED = ['--allow-missing', 'indexes'];

/** Runs the tool, which must succeed, and returns what it has printed. */
async function outputOf(...args: string[]): Promise<string> {
  const { code, said } = await runHere(...args);
  assert.equal(code, 0, said);
  return said;
}

/** Imports a source of which some indexes can't be copied, and returns what the tool has printed. */
const partialImport = (...args: string[]) => outputOf('import', ...args, ...ALLOWED);

const EVERY_KIND = [
  [
    'FT.CREATE b\xfccher PREFIX 2 book: b\xff: FILTER @year>1900 LANGUAGE german SCORE 0.5 NOFREQS STOPWORDS 2 der the',
    'SCHEMA title AS name TEXT WEIGHT 2.5 WITHSUFFIXTRIE SORTABLE UNF isbn TEXT NOSTEM INDEXEMPTY INDEXMISSING',
    'tags TAG SEPARATOR | CASESENSITIVE year NUMERIC SORTABLE NOINDEX place GEO',
    'near VECTOR HNSW 14 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 M 8 EF_CONSTRUCTION 50 EF_RUNTIME 20 EPSILON 0.5 text TEXT',
  ].join(' '),
  'FT.ALTER b\xfccher SCHEMA ADD weight NUMERIC; FT.ALTER b\xfccher SCHEMA ADD sortable TAG',
  'FT.ALIASADD books b\xfccher; FT.ALIASADD shelf b\xfccher',
  'HSET book:1 title H\xc3\xa4user year 1950 tags A|b weight 3 sortable yes place 8,50 near AAAA',
  'HSET book:2 title Haus isbn the year 2001 tags a weight 9 near BBBB; HSET book:3 title Haus year 1800',
  'SELECT 2; JSON.SET doc $ {"tags":["a,b"],"v":[1,2]}',
  'FT.CREATE docs ON JSON STOPWORDS 0 SCHEMA $.tags[*] AS tags TAG $.v VECTOR FLAT 6 TYPE FLOAT64 DIM 2 DISTANCE_METRIC IP',
  'FT.ALIASADD books docs; SELECT 3; FT.CREATE keyless SCHEMA f TAG; SELECT 0',
].join('\n');

const DEFINING = ['index_name', 'index_options', 'index_definition', 'attributes', 'stopwords_list', 'num_docs'];

async function indexesOf({ ask }: Node): Promise<Reply[]> {
  const all: Reply[] = [];
  for (const db of [3, 2, 1, 0])
    for (const name of (await ask(`SELECT ${db}; FT._LIST`)) as string[]) {
      const info = (await ask(`FT.INFO ${name}`)) as Reply[];
      const defining = info.filter((_, i) => DEFINING.includes(String(info[i - (i % 2)])));
      all.push([db, defining, await ask(`FT.ALIASLIST ${name}`)]);
    }
  return all;
}

async function contents(server: Node): Promise<Reply[]> {
  const all = await indexesOf(server);
  for (const query of ['haus WITHSCORES', '@tags:{A}', '@weight:[5,9]|@sortable:{yes}', '* SORTBY year DESC'])
    all.push(await server.ask(`FT.SEARCH books ${query} NOCONTENT`));
  all.push(await server.ask('SELECT 2; FT.SEARCH books @tags:{a\\,b}'));
  await server.ask('SELECT 0');
  return all;
}

test('every kind of field and option arrives through a file, and from a running server', async (t) => {
  const [from, to] = [await node(t), await node(t)];
  await from.ask(EVERY_KIND);
  const expected = await contents(from);
  assert.deepEqual(expected.slice(-4, -1), [
    [1, 'book:1'],
    [2, 'book:1', 'book:2'],
    [2, 'book:2', 'book:1'],
  ]);
  const file = join(freshDirectory(), 'dump.rdb');
  assert.match(await outputOf('export', file, ...from.at), /without its 3 search indexes.*gramme import/);
  for (const source of [file, from.url]) {
    await to.ask('FLUSHALL');
    assert.match(await outputOf('import', source, ...to.at), /^indexes +3$/m);
    assert.deepEqual(await contents(to), expected, source);
  }
});

longTest('altered indexes and aliases survive a takeover and a restore, and do not disturb a recovery', async (t) => {
  const [dir, exported, backup] = [freshDirectory(), freshDirectory(), join(freshDirectory(), 'backup')];
  const [from, to] = [await node(t, onDisk(dir)), await node(t)];
  await from.ask(`${EVERY_KIND}; FT.ALIASADD gone b\xfccher; FT.ALIASDEL gone`);
  const expected = await contents(from);
  await succeeds('export', join(exported, 'dump.rdb'), ...from.at);
  assert.deepEqual(await contents(await node(t, onDisk(exported))), expected);
  await succeeds('backup', backup, ...from.at);
  await succeeds('restore', backup, '--match', 'book:*', ...to.at);
  assert.deepEqual(await indexesOf(to), []);
  await to.ask('FT.CREATE b\xfccher SCHEMA other TAG');
  assert.match(await outputOf('restore', backup, '--keep', ...to.at), /index "b.cher" is left alone/);
  await succeeds('restore', backup, '--replace', ...to.at);
  assert.deepEqual(await contents(to), expected);
  await from.server.terminate();
  await to.ask('DEL book:1');
  await succeeds('recover', dir, '--to', to.url, '--yes', '--include-deleted');
  assert.deepEqual(await contents(to), expected);
});

function appendOnlyFile(script: string, directory = freshDirectory()): string {
  const file = join(directory, 'appendonly.aof');
  fs.writeFileSync(file, Buffer.concat(commandsIn(script).map(encodeCommand)));
  return file;
}

const HISTORY = `HSET k f a; FT._CREATEIFNX idx SCHEMA f TAG; FT._ALTERIFNX idx SCHEMA ADD sortable TEXT
  FT._ALTERIFNX idx SCHEMA ADD sortable TEXT; FT._ALIASADDIFNX one idx; FT.ALIASADD two idx; FT._ALIASDELIFX two
  FT.CREATE a SCHEMA f TAG; FT.ALIASADD moved a; FT.ALIASUPDATE moved idx; FT._DROPINDEXIFX a DD
  FT.CREATE b SCHEMA f TAG; FT.ALIASADD bee b; FT.DROP bee; _FT.CREATE c SCHEMA f TAG; FT._DROPIFX c KEEPDOCS
  FT.CREATE zones SCHEMA area GEOSHAPE; FT.SYNUPDATE idx 1 a b
  MULTI; SELECT 1; FT.CREATE flushed SCHEMA f TAG; FLUSHDB; FT.CREATE late SCHEMA f TAG; SELECT 0; HSET l f b; EXEC`.trim();
const OUTCOME = `HSET k f a; HSET l f b; FT.CREATE idx SCHEMA f TAG; FT.ALTER idx SCHEMA ADD sortable TEXT
  FT.ALIASADD one idx; FT.ALIASADD moved idx; SELECT 1; FT.CREATE late SCHEMA f TAG`;

test('the commands of an append-only file are replayed, and a drop deletes no key', async (t) => {
  const to = await node(t);
  const expected = await to.ask(OUTCOME).then(() => indexesOf(to));
  await to.ask('FLUSHALL');
  const said = await partialImport(appendOnlyFile(HISTORY), ...to.at);
  assert.deepEqual(await indexesOf(to), expected);
  for (const line of [/"zones" is left out: .*GEOSHAPE/, /FT.SYNUPDATE "idx" is left out/, /"a" was dropped with its/])
    assert.match(said, line);
  assert.match(said, /changes left out +2$/m);
});

longTest('a takeover replays the commands too', async (t) => {
  const [model, directory] = [await node(t), freshDirectory()];
  await model.ask(OUTCOME);
  appendOnlyFile(HISTORY, directory);
  assert.deepEqual(await indexesOf(await node(t, onDisk(directory))), await indexesOf(model));
});

longTest(
  "the target's indexes and aliases change only with --replace, and only for a definition that it takes",
  async (t) => {
    const to = await node(t);
    await to.ask(
      'FT.CREATE idx SCHEMA old TAG; FT.CREATE other SCHEMA f TAG; FT.ALIASADD mine idx; FT.ALIASADD both other',
    );
    const before = await indexesOf(to);
    const file = appendOnlyFile(
      'FT.CREATE idx SCHEMA f TAG; FT.ALTER idx SCHEMA ADD g TAG; FT.ALIASADD both idx; FT.DROPINDEX other',
    );
    assert.match(
      await outputOf('import', file, '--keep', ...to.at),
      /index "idx" is left alone.*alias "both" is left alone/s,
    );
    assert.deepEqual(await indexesOf(to), before);
    const refused = appendOnlyFile('FT.CREATE idx SCHEMA area GEOSHAPE');
    assert.match(await partialImport(refused, '--replace', ...to.at), /"idx" is left out: .*GEOSHAPE/);
    assert.deepEqual(await indexesOf(to), before);
    await succeeds('import', file, '--replace', ...to.at);
    const replaced = await indexesOf(to);
    await to.ask('FLUSHALL; FT.CREATE idx SCHEMA f TAG g TAG; FT.ALIASADD mine idx; FT.ALIASADD both idx');
    assert.deepEqual(replaced, await indexesOf(to));
  },
);

longTest('an index in a database that the target lacks does not stop the keys', async (t) => {
  const [from, to] = [await node(t), await node(t, { ...FEW_PARTITIONS, databases: 2 })];
  await from.ask('SET k v; SELECT 3; FT.CREATE far SCHEMA f TAG');
  assert.match(await partialImport(from.url, ...to.at), /"far" of database 3 is left out: .*no database 3/);
  assert.equal(await to.ask('GET k'), 'v');
});

longTest('a copy of Gramme follows the changes of its indexes', async (t) => {
  const [from, to] = [await node(t), await node(t)];
  await from.ask(EVERY_KIND);
  const tool = follow(t, from, to.server);
  await tool.printed('up to date');
  assert.deepEqual(await contents(to), await contents(from));
  await from.ask('FT.ALTER books SCHEMA ADD more TAG; FT.ALIASDEL shelf; FT.CREATE new SCHEMA f TAG');
  await from.ask('SELECT 3; FT.DROPINDEX keyless');
  await interrupt(tool);
  assert.deepEqual(await contents(to), await contents(from));
});

longTest('a Redis without search loads the file, and an import names what it lacks', { skip: noRedis }, async (t) => {
  const [from, directory] = [await node(t), freshDirectory()];
  await from.ask('HSET k f a; FT.CREATE idx SCHEMA f TAG');
  await succeeds('export', join(directory, 'dump.rdb'), '--for', '7.0', ...ALLOWED, ...from.at);
  const redis = await connected(t, await startRedis(t, { directory }));
  assert.equal(await redis.ask('HGET k f'), 'a');
  assert.match(await partialImport(from.url, '--keep', ...redis.at), /"idx" is left out: the target has no search/);
});

// ---------------------------------------------------------------------- the replies of other servers

function encodeReply(reply: Reply): string {
  if (Array.isArray(reply)) return `*${reply.length}\r\n${reply.map(encodeReply).join('')}`;
  return typeof reply === 'number' ? `:${reply}\r\n` : `$${String(reply).length}\r\n${reply}\r\n`;
}

/** A snapshot with the key `k`, and with a search module's private data. */
const SNAPSHOT = [
  `REDIS0011\xf7\x81${Buffer.from('ft_index0AA', 'base64url').latin1Slice(0, 7)}\x19\x02\x01\x02\x01\x05\x03idx\0`,
  `\0\x01k\x01v\xff${'\0'.repeat(8)}`,
].join('');

/** Starts a server that sends SNAPSHOT and then `changes` to a replica. Returns its URL. */
async function startSource(scope: Scope, infos: Record<string, Reply>, changes: string[][] = []): Promise<string> {
  const stream = Buffer.concat(changes.map(encodeCommand)).latin1Slice();
  const answer = ([command, name]: string[]): string => {
    if (command === 'PSYNC') return `+FULLRESYNC id 0\r\n$${SNAPSHOT.length}\r\n${SNAPSHOT}${stream}`;
    if (command === 'REPLCONF' || command === 'SELECT') return name === 'ACK' ? '' : '+OK\r\n';
    if (command === 'INFO') return encodeReply(`redis_version:8.0.0\r\nmaster_repl_offset:${stream.length}\r\n`);
    if (command === 'FT._LIST') return encodeReply(Object.keys(infos));
    return command === 'FT.INFO' ? encodeReply(infos[name]) : `-ERR unknown command '${command}'\r\n`;
  };
  const server = net.createServer((socket) => {
    const returnReply = (args: string[]) => socket.write(answer(args), 'latin1');
    const parser = new RedisParser({ returnBuffers: false, returnReply, returnError: () => {} });
    socket.on('data', (bytes: Buffer) => parser.execute(bytes)).on('error', () => {});
  });
  await new Promise<void>((listening) => server.listen(0, '127.0.0.1', listening));
  atEnd(scope, () => void server.close());
  return `redis://127.0.0.1:${(server.address() as net.AddressInfo).port}`;
}

const words = (text: string) => text.split(' ').map((word) => (/^\d+$/.test(word) ? Number(word) : word));
const field = (name: string, rest: string, ...more: Reply[]) => [
  ...words(`identifier ${name} attribute ${name.replace('$.', '')} type ${rest}`),
  ...more,
];
const infoOf = (type: string, prefix: string, ...attributes: Reply[]): Reply => [
  ...['index_name', 'any', 'index_options', []],
  ...['index_definition', ['key_type', type, 'prefixes', [prefix], 'default_score', '1', 'indexes_all', 'false']],
  ...['attributes', attributes, 'num_docs', '0', 'gc_stats', ['bytes_collected', '0']],
];

test('indexes are rebuilt from the replies of Redis and Valkey, or named with the reason', async (t) => {
  const source = await startSource(t, {
    redis: infoOf(
      'JSON',
      'item:',
      field('$.title', 'TEXT WEIGHT 1 SORTABLE NOSTEM'),
      field('$.tags', 'TAG SEPARATOR', ''),
      field('$.v', 'VECTOR algorithm HNSW data_type FLOAT32 dim 4 distance_metric COSINE M 8 ef_construction 200'),
    ),
    valkey: infoOf(
      'HASH',
      '',
      field('a', 'TAG SEPARATOR @ CASESENSITIVE 1 size 0'),
      field('b', 'TAG SEPARATOR , CASESENSITIVE 0 size 0'),
      field('v', 'VECTOR index', [
        ...words('capacity 10240 dimensions 3 distance_metric L2 size 0 data_type FLOAT32 algorithm'),
        words('name HNSW m 4 ef_construction 100 ef_runtime 10'),
      ]),
    ),
    zones: infoOf('HASH', '', field('area', 'GEOSHAPE coord_system SPHERICAL')),
    half: infoOf('HASH', '', field('f', 'TEXT WEIGHT 1'), field('weight', 'GEOSHAPE coord_system FLAT')),
    old: infoOf('HASH', '', field('v', 'VECTOR')),
  });
  const to = await node(t);
  const said = await partialImport(source, ...to.at);
  for (const line of [/"zones" is left out: .*GEOSHAPE/, /"half" is left out/, /"old" .*its algorithm/, /FT.ALIASADD/])
    assert.match(said, line);
  assert.doesNotMatch(said, /private format/);
  assert.equal(await to.ask('GET k'), 'v');
  const imported = await indexesOf(to);
  await to.ask(`FLUSHALL
    FT.CREATE redis ON JSON PREFIX 1 item: SCHEMA $.title AS title TEXT NOSTEM SORTABLE $.tags AS tags TAG $.v AS v VECTOR HNSW 8 TYPE FLOAT32 DIM 4 DISTANCE_METRIC COSINE M 8
    FT.CREATE valkey SCHEMA a TAG SEPARATOR @ CASESENSITIVE b TAG v VECTOR HNSW 12 TYPE FLOAT32 DIM 3 DISTANCE_METRIC L2 M 4 EF_CONSTRUCTION 100 EF_RUNTIME 10`);
  assert.deepEqual(imported, await indexesOf(to));
});

longTest('a replica replays the changes of indexes, also those that FT.INFO has already shown', async (t) => {
  const idx = infoOf('HASH', '', field('f', 'TAG SEPARATOR ,'), field('sortable', 'TEXT WEIGHT 1'));
  const source = await startSource(t, { idx }, commandsIn(`DEL k; ${HISTORY}; FT.SYNUPDATE last 1 a b`));
  const [model, to] = [await node(t), await node(t)];
  await model.ask(OUTCOME);
  const tool = follow(t, { url: source }, to.server, ...ALLOWED);
  await tool.printed('FT.SYNUPDATE "last"');
  await interrupt(tool);
  assert.deepEqual(await indexesOf(to), await indexesOf(model));
});
