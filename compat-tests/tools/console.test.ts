// @isolation shared
/** `gramme console`: who is let in, and what the page is told and may do. In a browser: `console-browser.test.ts`. */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import * as http from 'node:http';
import { afterEach, before } from 'node:test';
import { promisify } from 'node:util';
import type { Redis } from 'ioredis';
import type { Ran } from '../../src/cli/console/command-line.ts';
import { type Console, startConsole } from '../../src/cli/console/console.ts';
import type { ShownDocument } from '../../src/cli/console/documents.ts';
import { ANSWER_MS } from '../../src/cli/console/nodes.ts';
import type { Found } from '../../src/cli/console/search.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { findProgram } from '../harness/programs.ts';
import { fileScope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { consoleOf } from './console-page.ts';

const EVIL = '<img src=x onerror=alert(1)>';

const scope = fileScope();
let server: TestNode;
let redis: Redis;
const open: Console[] = [];

async function consoleFor(user = '', password = ''): Promise<Console> {
  const page = await startConsole({ host: '127.0.0.1', port: server.port, user, password, isSecure: false }, 0);
  open.push(page);
  return page;
}

before(async () => {
  server = await startNode(scope);
  redis = await server.connect();
});

afterEach(() => {
  for (const page of open.splice(0)) page.stop();
});

interface Answer {
  status: number;
  body: string;
  headers: http.IncomingHttpHeaders;
}

/** `fetch` would not let us name another host. */
function request(url: URL, path: string, headers: http.OutgoingHttpHeaders = {}, body?: string): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const { hostname, port } = url;
    const asked = http.request(
      { hostname, port, path, headers, method: body === undefined ? 'GET' : 'POST' },
      (got) => {
        let text = '';
        got.setEncoding('utf8').on('data', (part) => (text += part));
        got.on('end', () => resolve({ status: got.statusCode ?? 0, body: text, headers: got.headers }));
      },
    );
    asked.on('error', reject);
    asked.end(body);
  });
}

const web = (name: string) => import(new URL(`../../src/cli/console/page/${name}.js`, import.meta.url).href);

const JSON_TYPE = { 'content-type': 'application/json' };

/** Asks as the page does. */
async function ask<T>(page: Console, question: string, asked: object = {}): Promise<T> {
  const url = new URL(page.url);
  const path = `/${url.searchParams.get('key')}/api/${question}`;
  const { status, body } = await request(url, path, JSON_TYPE, JSON.stringify(asked));
  const said = JSON.parse(body);
  if (status !== 200) throw new Error(said.error);
  return said;
}

test('only who has the key is let in, from the page itself and by this machine’s name', async () => {
  const page = await consoleFor();
  const url = new URL(page.url);
  const key = url.searchParams.get('key');
  const status = async (...asked: Parameters<typeof request> extends [URL, ...infer R] ? R : never) =>
    (await request(url, ...asked)).status;
  assert.equal(url.hostname, '127.0.0.1');
  assert.notEqual(key, new URL((await consoleFor()).url).searchParams.get('key'), 'a new one at each start');

  const entrance = await request(url, `${url.pathname}${url.search}`);
  assert.deepEqual([entrance.status, entrance.headers.location], [302, `/${key}/`]);
  const html = await request(url, `/${key}/`);
  assert.equal(html.status, 200);
  assert.match(String(html.headers['content-security-policy']), /^default-src 'none'; script-src 'self';/);
  for (const file of ['main.js', 'style.css', 'ring.css', 'uPlot.js', 'uPlot.css', 'icon.svg'])
    assert.equal(await status(`/${key}/${file}`), 200, file);

  const ticket = page.ticket().replace(url.origin, '');
  assert.deepEqual([await status(ticket), await status(ticket)], [302, 403], 'it opens the page once');
  for (const path of [
    '/',
    '/?ticket=',
    '/?key=',
    '/?key=x',
    '/main.js',
    '/api/overview',
    `/${key}x/main.js`,
    `/x${key}/`,
  ])
    assert.equal(await status(path), 403, path);
  for (const path of [
    '../package.json',
    '..%2fpackage.json',
    'tsconfig.json',
    'nothing.js',
    '__proto__',
    'constructor',
  ])
    assert.equal(await status(`/${key}/${path}`), path.startsWith('../') ? 403 : 404, path);
  for (const headers of [
    { host: 'example.org' },
    { host: `127.0.0.1.example.org:${url.port}` },
    { origin: 'http://example.org' },
    { origin: 'null' },
    { origin: `http://127.0.0.1:${Number(url.port) + 1}` },
    { 'sec-fetch-site': 'cross-site', 'sec-fetch-mode': 'no-cors' },
  ]) {
    assert.equal(await status(`/${key}/`, headers), 403, JSON.stringify(headers));
    assert.equal(await status(`/${key}/api/about`, { ...JSON_TYPE, ...headers }, '{}'), 403, JSON.stringify(headers));
  }
  assert.equal(await status(`/${key}/api/about`, { ...JSON_TYPE, origin: url.origin }, '{}'), 200);

  const api = `/${key}/api`;
  assert.equal(await status(`${api}/about`), 405);
  assert.equal(await status(`${api}/about`, { 'content-type': 'text/plain' }, '{}'), 415, 'what a form could send');
  assert.equal(await status(`${api}/about`, JSON_TYPE, '{'), 400);
  assert.equal(await status(`${api}/read`, JSON_TYPE, '{"db":-1,"key":5}'), 400);
  assert.equal(await status(`${api}/constructor`, JSON_TYPE, '{}'), 404);
  assert.equal(await status(`${api}/read`, JSON_TYPE, ' '.repeat(17 * 1024 * 1024)), 413);
  assert.equal(await status(`${api}/about`, JSON_TYPE, '{}'), 200, 'and it goes on');
});

interface ShownKey {
  type: string;
  size: number;
  context: string;
  versions: { value: string; digest: string; at: number; node: string; deadline: number }[];
}

test('versions are settled with the context that was shown, and who was faster loses nothing', async () => {
  const page = await consoleFor();
  const key = { db: 0, key: EVIL };
  for (const value of ['[book, pen]', '[book, cup]']) await redis.call('DSET', EVIL, value);
  const read = () => ask<ShownKey>(page, 'read', key);
  const found = await read();
  assert.deepEqual(
    found.versions.map((v) => [v.value, v.node]),
    ['[book, cup]', '[book, pen]'].map((value) => [value, `127.0.0.1:${server.port}`]),
  );
  assert.ok(Math.abs(found.versions[0].at - Date.now()) < 600_000);

  await redis.call('DSET', EVIL, '[hat]');
  const settle = (value: string, { context, versions }: ShownKey) =>
    ask<ShownKey>(page, 'settle', { ...key, chosen: { value }, context, digests: versions.map((v) => v.digest) });
  const both = await settle('[book, cup, pen]', found);
  assert.deepEqual(both.versions.map((v) => v.value).sort(), ['[book, cup, pen]', '[hat]']);
  await redis.pexpire(EVIL, 1_000_000);
  assert.ok((await read()).versions[0].deadline > Date.now() + 900_000, 'a version shows the TTL that EXPIRE gave it');
  const one = await settle('all', both);
  assert.deepEqual(
    one.versions.map((v) => v.value),
    ['all'],
  );
  assert.ok((await redis.pttl(EVIL)) > 900_000, 'its deadline stays');
  const where = await ask<{ agree: boolean; holders: { node: string }[] }>(page, 'where', key);
  assert.deepEqual([where.agree, where.holders.length], [true, 1]);
});

interface Page {
  items: { name: string; value: string | null }[];
  next: string;
}

test('collections are read a page at a time and changed item by item, and bytes stay what they are', async () => {
  const page = await consoleFor();
  const binary = Buffer.from([0, 255, 10, 195]);
  const fields = Object.fromEntries(Array.from({ length: 5000 }, (_, i) => [`f${i}`, `v${i}`]));
  await redis.hset('h', fields);
  await redis.rpush('l', 'a', binary);
  await redis.zadd('z', 1.5, 'one');
  await redis.xadd('x', '1-1', 'name', 'Ada');
  const pageOf = (key: string, match = '', from = '') => ask<Page>(page, 'page', { db: 0, key, match, from });
  const seen = new Set<string>();
  for (let from = '', pages = 0; from !== '' || pages === 0; pages++) {
    const { items, next } = await pageOf('h', '', from);
    assert.ok(items.length < 2500, 'never all at once');
    for (const { name } of items) seen.add(name);
    from = next;
  }
  assert.equal(seen.size, 5000);
  assert.deepEqual((await pageOf('h', 'f4999')).items, [{ name: 'f4999', value: 'v4999', cut: 0 }]);
  assert.deepEqual(
    [(await pageOf('l')).items[1].value, (await pageOf('z')).items[0].value, (await pageOf('x')).items[0].value],
    [binary.toString('latin1'), '1.5', 'name: Ada'],
  );

  const change = (key: string, what: object) => ask(page, 'change', { db: 0, key, change: what });
  await redis.call('HEXPIREAT', 'h', 4_000_000_000, 'FIELDS', 1, 'f1');
  await change('h', { do: 'set-field', name: 'f1', value: 'new', old: 'v1' });
  await assert.rejects(change('h', { do: 'set-field', name: 'f1', value: 'late', old: 'v1' }), /somebody else/);
  assert.equal(await redis.hget('h', 'f1'), 'new');
  assert.deepEqual(await redis.call('HEXPIRETIME', 'h', 'FIELDS', 1, 'f1'), [4_000_000_000]);
  await change('l', { do: 'set-element', name: '1', value: '\xff', old: binary.toString('latin1') });
  assert.deepEqual(await redis.lindexBuffer('l', 1), Buffer.from([255]));
  await change('h', { do: 'remove' });
  assert.equal(await redis.exists('h'), 0);
});

longTest('a command on a key may take long, but not at a frozen node', async (t) => {
  const node = await startNode(t, { mode: 'process' });
  const page = await consoleOf(t, node);
  await node.call('ZADD', 'z', 1, 'one');
  const pageOf = () => ask<Page>(page, 'page', { db: 0, key: 'z', match: '', from: '' });
  await node.call('CLIENT', 'PAUSE', 2 * ANSWER_MS, 'WRITE');
  const changed = ask(page, 'change', { db: 0, key: 'z', change: { do: 'expire', seconds: 1000 } });
  await eventually(async () => assert.equal((await node.info('clients')).get('blocked_clients'), '1'));
  // The read waits behind the paused write, because both use one connection.
  const [, { items }] = await Promise.all([changed, pageOf()]);
  assert.deepEqual(items, [{ name: 'one', value: '1', cut: 0 }]);
  assert.ok(Number(await node.call('TTL', 'z')) > 0);
  node.pause();
  await assert.rejects(pageOf(), /does not respond/);
  node.resume();
});

test('keys are found a bounded part at a time: all, by name, and those with siblings', async () => {
  const page = await consoleFor();
  const other = await server.connect({ db: 2 });
  await other.mset(Object.fromEntries(Array.from({ length: 25_000 }, (_, i) => [`user:${i}`, 'x'])));
  await other.call('DSET', 'user:7', 'y');
  await other.call('DSET', Buffer.from([255]), 'a');
  await other.call('DSET', Buffer.from([255]), 'b');
  const all = async (text: string, siblings: boolean) => {
    const names = new Set<string>();
    let cursor = '0';
    do {
      const found: Found = await ask(page, 'search', { db: 2, text, siblings, cursor });
      assert.ok(found.keys.length < 12_000);
      for (const key of found.keys) names.add(key);
      cursor = found.cursor;
    } while (cursor !== '0');
    return [...names].sort();
  };
  assert.equal((await all('', false)).length, 25_001);
  assert.deepEqual(await all('24999', false), ['user:24999']);
  assert.deepEqual(await all('', true), ['user:7', '\xff']);
  assert.deepEqual([await all('user:*', true), await all('user:8', true)], [['user:7'], []]);
  const facts = await ask<{ type: string }[]>(page, 'facts', { db: 2, keys: ['\xff', 'nothing'] });
  assert.deepEqual([facts[0].type, facts[1].type], ['string', 'none']);
});

test('a key of each type is made, and never in place of another', async () => {
  const page = await consoleFor();
  const create = (key: string, type: string, seconds = 0, name = '1') =>
    ask(page, 'create', { db: 0, key, type, name, value: 'v', seconds });
  const types = ['string', 'hash', 'list', 'set', 'zset', 'stream'];
  for (const type of types) {
    const key = `new:${type}`;
    await create(key, type, 1000);
    await create(`${key}:lasting`, type);
    assert.deepEqual([await redis.type(key), await redis.ttl(`${key}:lasting`)], [type, -1]);
    for (const again of types) await assert.rejects(create(key, again, 5), /there is a key of that name/);
    assert.ok((await redis.ttl(key)) > 500);
  }
  await assert.rejects(create('new:bad', 'zset', 5, 'high'), /not a valid float/);
  assert.equal(await redis.exists('new:bad'), 0);
  const racing = await Promise.allSettled(Array.from({ length: 8 }, () => create('new:raced', 'list')));
  assert.deepEqual([racing.filter((r) => r.status === 'fulfilled').length, await redis.llen('new:raced')], [1, 1]);
});

const run = (page: Console, line: string, db = 0) =>
  ask<Ran>(page, 'run', { node: `127.0.0.1:${server.port}`, db, line });

test('a document is read and changed as text, and a large one by its parts', async () => {
  const page = await consoleFor();
  const place = { db: 0, key: 'document' };
  const read = (path = '$') => ask<ShownDocument>(page, 'document', { ...place, path });
  const set = (value: string, old: string) =>
    ask(page, 'change', { ...place, change: { do: 'set-document', value, old } });
  const text = '{"b":9223372036854775807,"1":"\xc3\xbc"}';
  await ask(page, 'create', { ...place, type: 'json', name: '', value: text, seconds: 1000 });
  await assert.rejects(set('{"b":', text));
  await assert.rejects(set('1', '{}'), /somebody else has changed it/);
  await assert.rejects(read('$['));
  assert.deepEqual(await read(), { text, isCut: false });
  await set('{\n  "b": 2\n}', text);
  assert.ok((await redis.ttl('document')) > 0);

  await redis.call('JSON.SET', 'document', '$.long', `"${'x'.repeat(5_000_000)}"`);
  assert.deepEqual((await read()).outline, { type: 'object', names: ['b', 'long'] });
  assert.equal((await read('$.b')).text, '[2]');
  const long = await read('$.long');
  assert.ok(long.isCut && long.text!.startsWith('["xx') && long.text!.length < 300_000);
  assert.equal((await web('words')).indented('["a ]], b'), '[\n  "a ]], b');
  await redis.del('document');
  await assert.rejects(read(), /the key is gone/);
});

test('a typed line is read and answered as in redis-cli', async () => {
  const page = await consoleFor();
  const replies = [
    [String.raw`SET "a b" "\xff\x00\n<b>\""`, 'OK'],
    ["get 'a b'", String.raw`"\xff\x00\n<b>\""`],
    ['INCRBY big 9007199254740993', '(integer) 9007199254740993'],
    ['MGET big nothing', '1) "9007199254740993"\n2) (nil)'],
    ['LRANGE nothing 0 -1', '(empty array)'],
    ['XREAD STREAMS block 0', '(nil)'],
    ['GET', "(error) ERR wrong number of arguments for 'get' command"],
    [String.raw`EVAL "return {ok=ARGV[1]}" 0 "\x1b[2J"`, String.raw`\x1b[2J`],
  ];
  for (const [line, text] of replies) assert.equal((await run(page, line)).text, text, line);
  assert.match((await run(page, 'INFO server')).text, /^# Server\nredis_version/);
  const script = "return {1,'a',{2,{},{'b',false}},4,5,6,7,8,9,{ok='fine'},{{err='ERR no'},3}}";
  if (findProgram('redis-cli') !== null) {
    const real = await promisify(execFile)('redis-cli', ['-p', String(server.port), '--no-raw', 'EVAL', script, '0']);
    assert.equal((await run(page, `EVAL "${script}" 0`)).text, real.stdout.trimEnd());
  }

  assert.deepEqual([(await run(page, 'SELECT 3')).db, (await run(page, 'SELECT 99999', 3)).db], [3, 3]);
  assert.equal((await run(page, 'EXISTS big', 3)).text, '(integer) 0');
});

longTest('a long reply is cut, and a line that needs a connection of its own is refused', async () => {
  const page = await consoleFor();
  await redis.set('long', 'x'.repeat(5_000_000));
  await redis.rpush('many', ...Array.from({ length: 20_000 }, (_, i) => i));
  const deep = 'EVAL "local t = {} for i = 1, 100 do t = {t} end return t" 0';
  for (const line of ['GET long', 'LRANGE many 0 -1', deep]) {
    const { text, isCut } = await run(page, line);
    assert.ok(isCut && text.length < 300_000, line);
  }
  const refusals: [string, RegExp][] = [
    ['blpop many 0', /BLPOP waits for data/],
    ['XREADGROUP GROUP streams c BLOCK 0 STREAMS s >', /with BLOCK waits/],
    ['SUBSCRIBE news', /keeps listening/],
    ['"\\x4dONITOR"', /keeps listening/],
    ['AUTH default x', /change the user/],
    ['HELLO 3', /the protocol/],
    ['MULTI', /several lines/],
    ['CLIENT REPLY OFF', /changes its connection/],
    ['GET "open', /Invalid argument/],
    ['DEL many\0more', /zero byte/],
    [' ', /no command/],
    [`ECHO ${'x'.repeat(2_000_000)}`, /a line may have/],
  ];
  for (const [line, reason] of refusals) await assert.rejects(run(page, line), reason);
  assert.equal(await redis.llen('many'), 20_000);
  // the same server, under a name that the console was not given
  await assert.rejects(ask(page, 'run', { node: `localhost:${server.port}`, db: 0, line: 'PING' }), /not a node of/);
});

test('users have the buttons for what they may do, and the server checks all the same', async () => {
  await redis.call('ACL', 'SETUSER', 'reader', 'on', '>secret', '~*', '+@read', '+info');
  await redis.set('k', 'v');
  const page = await consoleFor('reader', 'secret');
  const { rights } = await ask<{ rights: object }>(page, 'about');
  assert.deepEqual(rights, {
    user: 'reader',
    write: false,
    documents: false,
    remove: false,
    settle: false,
    members: false,
    select: false,
  });
  assert.equal((await ask<ShownKey>(page, 'read', { db: 0, key: 'k' })).versions[0].value, 'v');
  await assert.rejects(ask(page, 'change', { db: 0, key: 'k', change: { do: 'remove' } }), /NOPERM/);
  const { refused } = await ask<{ refused: { why: string }[] }>(page, 'activity');
  assert.match(refused.map(({ why }) => why).join(), /NOPERM.*slowlog/);
  const sentence = await ask<{ allWell: { sentence: string } }>(page, 'overview', { after: 0 });
  assert.equal(sentence.allWell.sentence, 'The only node is up and has every key');
  await assert.rejects(consoleFor('reader', 'wrong'), /WRONGPASS/);
  assert.match((await run(page, 'DEL k')).text, /^\(error\) NOPERM/);
  await assert.rejects(
    ask(page, 'create', { db: 0, key: 'n', type: 'set', name: '', value: '', seconds: 0 }),
    /NOPERM/,
  );
  await ask(page, 'search', { db: 0, text: '', siblings: true, cursor: '0' });
});

test('a user without a password, or with one beyond ASCII, has their own rights', async () => {
  await redis.call('ACL', 'SETUSER', 'guest', 'on', 'nopass', '~*', '+@read', '+info');
  await redis.call('ACL', 'SETUSER', 'cook', 'on', '>käse', '~*', '+@read', '+info');
  for (const page of [await consoleFor('guest'), await consoleFor('cook', 'käse')])
    assert.match((await run(page, 'SET k other')).text, /NOPERM/);
});

test('names are shown in one short line, and in folders', async () => {
  const { bytesOf, shortName } = await web('words');
  const { contentOf } = await web('tree');
  assert.deepEqual(['', 'a\nb', '\xff', bytesOf('ä\u202e')].map(shortName), [
    '""',
    'a\\x0ab',
    '\\xff',
    'ä\\xe2\\x80\\xae',
  ]);
  assert.match(shortName(bytesOf(`a${'€'.repeat(1000)}`)), /^a€{99}… \(2.9 KB\)$/);
  const keys = ['u:10', 'u:9', 'u:', 'a:b:c:1', 'a:b:c:2', 'only:one', 'u', 'p/1', 'p/2'];
  const shown = (prefix: string, separators: string) =>
    contentOf({ prefix, keys: keys.filter((key) => key.startsWith(prefix)) }, separators).map(
      (x: string | { prefix: string; keys: string[] }) => (typeof x === 'string' ? x : [x.prefix, x.keys.length]),
    );
  assert.deepEqual(shown('', ':'), [['a:b:c:', 2], ['u:', 3], 'only:one', 'p/1', 'p/2', 'u']);
  assert.deepEqual(shown('u:', ':'), ['u:', 'u:9', 'u:10']);
  assert.deepEqual([shown('', ':/')[1], shown('', '').length], [['p/', 2], keys.length]);
});

test('the page shows bytes as people read them, and what only one of two versions has', async () => {
  const { formattedJson, fromHex, hexOf, nameOf, bytesOf, textOf } = await web('words');
  const { compared } = await web('diff');
  // a number that a program would round, and punctuation within a string
  assert.equal(
    formattedJson('{"id":12345678901234567890,"a":["x,{y","\\"}"],"e":[]}'),
    '{\n  "id": 12345678901234567890,\n  "a": [\n    "x,{y",\n    "\\"}"\n  ],\n  "e": []\n}',
  );
  assert.deepEqual(
    [formattedJson('12'), formattedJson('[1,'), textOf('\xff'), textOf('a\0')],
    [null, null, null, null],
  );
  assert.deepEqual([nameOf(bytesOf('käse')), nameOf('\xff\\a')], ['käse', '\\xff\\\\a']);
  assert.deepEqual([fromHex(hexOf('\0\xffa')), fromHex('0g')], ['\0\xffa', null]);
  const own = (text: string, other: string) =>
    compared(text, other)
      .filter((piece: { isOwn: boolean }) => piece.isOwn)
      .map((piece: { text: string }) => piece.text);
  assert.deepEqual([own('[book, pen]', '[book, cup]'), own('a b c', 'a c'), own('a', 'a')], [['pen'], ['b'], []]);
  assert.deepEqual(own('x\n'.repeat(5000), 'y\n'.repeat(5000)), [], 'too long to be compared');
});
