// @isolation shared
/**
 * Data of Redis 8.10, and of releases that Gramme does not know yet, moves in. No package of these releases is at hand,
 * so the tests encode their files and payloads themselves.
 */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import * as fs from 'node:fs';
import * as net from 'node:net';
import * as path from 'node:path';
import RedisParser from 'redis-parser';
import { ByteReader } from '../../src/base/bytes.ts';
import { ByteStream } from '../../src/cli/client/byte-stream.ts';
import { HashTemplates } from '../../src/cli/redis-files/hash-templates.ts';
import { readSnapshot } from '../../src/cli/redis-files/rdb-reader.ts';
import { crc64 } from '../../src/rdb/encoding.ts';
import { listpackOf } from '../../src/rdb/listpack.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { contents } from '../harness/contents.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { runHere, succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { follow, onDisk } from './support.ts';

const bytes = (...numbers: number[]) => String.fromCharCode(...numbers);
const text = (s: string) => (s.length < 64 ? bytes(s.length) : bytes(64 | (s.length >> 8), s.length & 255)) + s;
const texts = (...all: string[]) => all.map(text).join('');
const packed = (...all: string[]) => text(listpackOf(all));
const buffer = (s: string) => Buffer.from(s, 'latin1');
const NO_CHECKSUM = '\0'.repeat(8);

function withChecksum(body: string): string {
  const [high, low] = crc64(buffer(body));
  return body + Buffer.from(Uint32Array.of(low, high).buffer).latin1Slice();
}

const snapshot = (head: string, ...parts: string[]) => withChecksum(`${head}${parts.join('')}\xff`);
const payload = (value: string, version = 15) => withChecksum(value + bytes(version, 0));
const key = (name: string, value: string) => value[0] + text(name) + value.slice(1);
const template = (id: number, ...names: string[]) => bytes(242, id, names.length) + texts(...names);
const resp = (...words: string[]) => `*${words.length}\r\n${words.map((w) => `$${w.length}\r\n${w}\r\n`).join('')}`;

function fileWith(name: string, content: string): string {
  const file = path.join(freshDirectory(), name);
  fs.writeFileSync(file, content, 'latin1');
  return file;
}

const NAMES = ['7', 'size', 'colour'];
const VALUES = ['', '-42', 'teal'.repeat(30)];
const FIELDS = Object.fromEntries(NAMES.map((name, i) => [name, VALUES[i]]));
const TEMPLATES = template(0, 'other') + template(9, ...NAMES);
/** The forms that a payload may have, and those that refer to the template 9. */
const WITH_NAMES = [bytes(0) + packed(...NAMES), bytes(1, 3) + texts(...NAMES)].flatMap((names) => [
  bytes(29) + names + packed('5', ...VALUES),
  bytes(31) + names + texts(...VALUES),
]);
const WITH_ID = [bytes(30) + packed('9', ...VALUES), bytes(32, 9) + texts(...VALUES)];
const FORMS = [...WITH_NAMES, ...WITH_ID];
const PLAIN = key('plain', bytes(0) + text('v'));
const SNAPSHOT = snapshot('REDIS0015', TEMPLATES, ...FORMS.map((form, i) => key(`h${i}`, form)), PLAIN);

test('compact hashes arrive from a snapshot, from an append-only file and through RESTORE', async (t) => {
  const restores = WITH_NAMES.map((form, i) => resp('RESTORE', `r${i}`, '0', form + bytes(15, 0) + NO_CHECKSUM));
  const file = fileWith('appendonly.aof', SNAPSHOT + restores.join(''));
  const server = await startNode(t, { directives: { ...onDisk(), 'preload-file': `aof:${file}` } });
  const redis = await server.connect();
  const expectHashes = async (count: number) => {
    const names = await redis.keys('[hr]?');
    assert.equal(names.length, count);
    for (const name of names) assert.deepEqual(await redis.hgetall(name), FIELDS, name);
    await redis.flushall();
  };
  await expectHashes(10);
  await succeeds('import', fileWith('dump.rdb', SNAPSHOT), ...server.at);
  assert.equal(await redis.get('plain'), 'v');
  await expectHashes(6);
  for (const [i, form] of WITH_NAMES.entries()) {
    await redis.restore(`h${i}`, 0, buffer(payload(form)));
    await redis.restore(`r${i}`, 0, buffer(form + bytes(15, 0) + NO_CHECKSUM));
  }
  await expectHashes(8);

  const library = "#!lua name=seven\nredis.register_function('seven', function() return 7 end)";
  await redis.call('FUNCTION', 'RESTORE', buffer(payload(bytes(245) + text(library))));
  assert.equal(await redis.call('FCALL', 'seven', 0), 7);

  const damaged = [
    ...WITH_ID,
    ...WITH_NAMES.flatMap((form) => [form.slice(0, -1), `${form}\0`]),
    bytes(29, 0) + packed('a', 'b') + packed('0', '1'),
    bytes(29, 0) + packed('a') + packed('0', '1', '2'),
    bytes(29, 0) + packed() + packed('0'),
    bytes(31, 1, 2) + texts('a', 'a', '1', '2'),
    bytes(31, 2, 1) + texts('a', '1'),
    bytes(31, 1, 0x80, 255, 255, 255, 255),
  ];
  for (const form of damaged) await assert.rejects(redis.restore('bad', 0, buffer(payload(form))), /Bad data format/);
  await assert.rejects(redis.restore('bad', 0, buffer(payload(WITH_NAMES[0], 16))), /version or checksum/);
});

/** Returns the keys of a snapshot that arrives a byte at a time. */
async function keysIn(content: string, triesLater = true): Promise<string[]> {
  async function* chunks() {
    for (const byte of content) yield buffer(byte);
  }
  const keys: string[] = [];
  for await (const part of readSnapshot(new ByteStream(chunks()), triesLater)) if ('key' in part) keys.push(part.key);
  return keys;
}

test('a damaged template or compact hash is named', async () => {
  assert.equal((await keysIn(SNAPSHOT)).length, 7);
  const cases: [string, RegExp][] = [
    ...WITH_ID.map((form): [string, RegExp] => [key('h', form), /"h" refers to the template 9, which is missing/]),
    [template(1, 'a') + template(1, 'b'), /template 1 is in it twice/],
    [template(1), /template 1 has no fields/],
    [template(1, 'a', 'a'), /template 1 has a field twice/],
    [template(1, 'a') + key('h', bytes(30) + packed('1', 'x', 'y')), /"h" can't be decoded/],
    [template(1, 'a') + key('h', bytes(30) + packed('one', 'x')), /"h" can't be decoded/],
    [template(1, 'a') + key('h', bytes(30) + text('no listpack')), /"h" can't be decoded/],
    [key('h', bytes(29, 0) + text('no listpack') + packed('1')), /"h" can't be decoded/],
  ];
  for (const [parts, why] of cases) await assert.rejects(keysIn(snapshot('REDIS0015', parts)), why);
  const few = new HashTemplates(300);
  const read = (id: number) => few.read(ByteReader.latin1(template(id, ...NAMES).slice(1)));
  few.add(read(1));
  assert.throws(() => few.add(read(2)), /hash templates exceed .* --scan/);
});

test('a file of an unknown version is imported only if all of it is known and its checksum holds', async (t) => {
  const server = await startNode(t);
  const take = async (content: string) => {
    await server.call('FLUSHALL');
    const { code, said } = await runHere('import', fileWith('dump.rdb', content), ...server.at);
    return { code, said, keys: await server.call('DBSIZE') };
  };
  for (const good of [snapshot('REDIS0016', TEMPLATES, key('h', WITH_ID[0])), snapshot('VALKEY082', PLAIN)]) {
    const { code, said, keys } = await take(good);
    assert.deepEqual([code, keys], [0, 1], said);
    assert.match(said, /unknown version \d+. It can be read safely/);
  }
  const whole = snapshot('REDIS0016', PLAIN);
  const cases: [string, RegExp][] = [
    [whole.slice(0, -8) + NO_CHECKSUM, /it has no checksum/],
    [`${whole.slice(0, -8)}12345678`, /checksum is wrong/],
    [whole.slice(0, -12), /ends in the middle/],
    [snapshot('REDIS0016', PLAIN, key('new', bytes(33, 0))), /"new" has the unknown type 33/],
    [snapshot('REDIS0015', PLAIN, key('new', bytes(33, 0))), /"new" has the unknown type 33/],
    [snapshot('REDIS0016', PLAIN, bytes(241, 0)), /unknown opcode 241/],
    [snapshot('REDIS0016', PLAIN, key('new', bytes(16) + text('another layout'))), /"new" can't be decoded/],
    [snapshot('VALKEY082', PLAIN, key('new', WITH_NAMES[0])), /"new" has the unknown type 29/],
    [snapshot('VALKEY082', PLAIN, TEMPLATES), /unknown opcode 242/],
  ];
  for (const [content, why] of cases) {
    const { code, said, keys } = await take(content);
    assert.deepEqual([code, keys], [1, 0], said);
    assert.match(said, why);
    assert.match(said, /Nothing has been imported.*gramme import .* --scan/);
  }
  await assert.rejects(keysIn(whole, false), /the format REDIS0016 is unknown/);
});

longTest('LMOVEM in an append-only file moves the elements as Redis does', async (t) => {
  const server = await startNode(t);
  /** The arguments behind the source, and both lists afterwards. */
  const cases = [
    ['to LEFT LEFT', '234', '1x'],
    ['to LEFT LEFT COUNT 2 OBO', '34', '21x'],
    ['to left left count 2 bulk', '34', '12x'],
    ['to LEFT RIGHT EXACTLY 2 BULK', '34', 'x12'],
    ['to RIGHT RIGHT EXACTLY 3 OBO', '1', 'x432'],
    ['to RIGHT RIGHT EXACTLY 3 BULK', '1', 'x234'],
    ['to RIGHT LEFT COUNT 9 BULK', '', '1234x'],
    ['to RIGHT LEFT EXACTLY 9 BULK', '1234', 'x'],
    ['from LEFT LEFT COUNT 4 OBO', '4321', 'x'],
  ];
  const LATER = '7000000000001';
  const lines = cases.flatMap(([args], i) => [
    `RPUSH from${i} 1 2 3 4`,
    `PEXPIREAT from${i} ${LATER}`,
    `RPUSH to${i} x`,
    `LMOVEM from${i} ${args.replace(' ', `${i} `)}`,
  ]);
  await succeeds('import', fileWith('a.aof', lines.map((line) => resp(...line.split(' '))).join('')), ...server.at);
  const list = async (name: string) => ((await server.call('LRANGE', name, 0, -1)) as string[]).join('');
  for (const [i, [args, ...lists]] of cases.entries())
    assert.deepEqual([await list(`from${i}`), await list(`to${i}`)], lists, args);
  assert.equal(String(await server.call('PEXPIRETIME', `from${cases.length - 1}`)), LATER);
});

/** Gives a payload the version 16 and an unknown type, or for some keys a known type with another layout. */
const LATER_DUMP = `local dump = redis.call('DUMP', KEYS[1])
return dump and (#KEYS[1] % 2 == 0 and '\\40' or '\\16') .. dump:sub(2, -11) .. '\\16\\0' .. dump:sub(-8)`;

/** Starts a proxy that makes a server look like one of a later release, with unknown snapshots and payloads. */
async function laterRelease(scope: Scope, server: TestNode): Promise<{ url: string }> {
  const proxy = net.createServer((client) => {
    const upstream = net.connect(server.port, server.host);
    upstream.pipe(client);
    for (const socket of [client, upstream])
      socket.on('error', () => {}).on('close', () => [client, upstream].map((one) => one.destroy()));
    const returnReply = (words: Buffer[]) => {
      const [name, ...args] = words.map((word) => word.latin1Slice());
      if (name === 'REPLCONF') client.write('+OK\r\n');
      else if (name === 'PSYNC') client.write(`+FULLRESYNC id 0\r\n$99\r\n${snapshot('REDIS0016', PLAIN)}`, 'latin1');
      else if (name === 'DYNAMO') upstream.write(resp('UNKNOWN'));
      else if (name === 'DUMP') upstream.write(resp('EVAL', LATER_DUMP, '1', ...args), 'latin1');
      else if (name === 'TYPE' && args[0] === 'novelty') upstream.write(resp('ECHO', 'bitmap'));
      else upstream.write(resp(name, ...args), 'latin1');
    };
    const parser = new RedisParser({ returnBuffers: true, returnReply, returnError: () => {} });
    client.on('data', (chunk: Buffer) => parser.execute(chunk));
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  scope.after(() => void proxy.close());
  return { url: `redis://127.0.0.1:${(proxy.address() as net.AddressInfo).port}` };
}

longTest('a running server of a later release is read with the commands of each type', async (t) => {
  const [source, target] = [await startNode(t), await startNode(t)];
  const [from, to] = [await source.connect(), await target.connect()];
  const lines = [
    ...['SET text \xe4 PXAT 7000000000000', 'PFADD visitors a', 'RPUSH list a 1 a', 'SADD set 1 b', 'HSET hash a 1'],
    ...['ZADD scores -inf a 0.1 b', 'HSET timed a 1 b 2', 'HPEXPIREAT timed 7000000000000 FIELDS 1 b'],
    ...['XADD stream 1-1 a 1', 'XGROUP CREATE stream g 0', 'XREADGROUP GROUP g ann STREAMS stream >'],
    ...['XGROUP CREATE empty g 0 MKSTREAM', 'JSON.SET document $ {"a":[1.0,"\xe4"]}', 'BF.ADD filter a'],
    'SET novelty 1',
  ];
  for (const line of lines) await from.call(...(line.split(' ') as [string]));
  const { code, said } = await runHere('import', (await laterRelease(t, source)).url, ...target.at);
  assert.match(said, /REDIS0016 is unknown.*read one by one/);
  assert.match(said, /"novelty": its DUMP has an unknown form, and this bitmap can't be read/);
  assert.equal(code, 1);
  assert.equal(await to.call('JSON.GET', 'document'), '{"a":[1.0,"\xe4"]}');
  assert.equal(await to.call('BF.EXISTS', 'filter', 'a'), 1);
  assert.equal(await from.del('document', 'filter', 'novelty'), 3);
  assert.equal(await to.del('document', 'filter', 'novelty'), 2);
  assert.deepEqual(await contents(to), await contents(from));
});

longTest('a later release is followed, and a key that can not be read is not taken for a deleted one', async (t) => {
  const [source, target] = [await startNode(t), await startNode(t)];
  await source.call('MSET', 'gone', '1', 'novelty', 'new');
  await target.call('SET', 'novelty', 'old');
  const tool = follow(t, await laterRelease(t, source), target, '--replace');
  await eventually(async () => assert.equal(await target.call('GET', 'gone'), '1'));
  await source.call('SET', 'novelty', 'newer');
  await source.call('RPUSH', 'list', 'a');
  await source.call('DEL', 'gone');
  await eventually(async () =>
    assert.deepEqual(((await target.call('KEYS', '*')) as string[]).sort(), ['list', 'novelty']),
  );
  tool.signal('SIGKILL');
  assert.equal(await target.call('GET', 'novelty'), 'old');
});
