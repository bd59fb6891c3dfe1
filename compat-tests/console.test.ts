/** `gramme console`: who is let in, and what the page is told and may do. In a browser: `console-browser.test.ts`. */
import assert from 'node:assert/strict';
import * as http from 'node:http';
import { after, before, test } from 'node:test';
import { Redis } from 'ioredis';
import { type Console, startConsole } from '../src/cli/console/console.ts';
import { freshDirectory, killLeftovers, type Server, start } from './durability/server.ts';

const EVIL = '<img src=x onerror=alert(1)>';

let server: Server;
let redis: Redis;
const open: Console[] = [];

async function consoleFor(user = '', password = ''): Promise<Console> {
  const page = await startConsole({ host: '127.0.0.1', port: server.port, user, password, isSecure: false }, 0);
  open.push(page);
  return page;
}

before(async () => {
  server = await start(freshDirectory());
  redis = new Redis(server.port, '127.0.0.1');
});

after(async () => {
  for (const page of open) page.stop();
  redis.disconnect();
  await server.stop();
  await killLeftovers();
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
  versions: { value: string; at: number; node: string; deadline: number }[];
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
  assert.ok(Math.abs(found.versions[0].at - Date.now()) < 60_000);

  await redis.call('DSET', EVIL, '[hat]');
  const settle = (value: string, { context }: ShownKey, deadline = 0) =>
    ask<ShownKey>(page, 'settle', { ...key, value, context, deadline });
  const both = await settle('[book, cup, pen]', found);
  assert.deepEqual(both.versions.map((v) => v.value).sort(), ['[book, cup, pen]', '[hat]']);
  const one = await settle('all', both, Date.now() + 60_000);
  assert.deepEqual(
    one.versions.map((v) => v.value),
    ['all'],
  );
  assert.ok((await redis.pttl(EVIL)) > 50_000, 'its deadline stays');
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
  await change('h', { do: 'set-field', name: 'f1', value: 'new', old: 'v1' });
  await assert.rejects(change('h', { do: 'set-field', name: 'f1', value: 'late', old: 'v1' }), /somebody else/);
  assert.equal(await redis.hget('h', 'f1'), 'new');
  await change('l', { do: 'set-element', name: '1', value: '\xff', old: binary.toString('latin1') });
  assert.deepEqual(await redis.lindexBuffer('l', 1), Buffer.from([255]));
  await change('h', { do: 'remove' });
  assert.equal(await redis.exists('h'), 0);
  const found = await ask<{ keys: { key: string }[]; cursor: string }>(page, 'search', {
    db: 0,
    text: 'l',
    cursor: '0',
  });
  assert.ok(found.keys.some((k) => k.key === 'l') && found.cursor === '0');
});

test('users have the buttons for what they may do, and the server checks all the same', async () => {
  await redis.call('ACL', 'SETUSER', 'reader', 'on', '>secret', '~*', '+@read', '+info');
  await redis.set('k', 'v');
  const page = await consoleFor('reader', 'secret');
  const { rights } = await ask<{ rights: object }>(page, 'about');
  assert.deepEqual(rights, { user: 'reader', write: false, remove: false, settle: false, members: false });
  assert.equal((await ask<ShownKey>(page, 'read', { db: 0, key: 'k' })).versions[0].value, 'v');
  await assert.rejects(ask(page, 'change', { db: 0, key: 'k', change: { do: 'remove' } }), /NOPERM/);
  const { refused } = await ask<{ refused: string[] }>(page, 'activity');
  assert.match(refused.join(), /NOPERM.*slowlog/);
  const sentence = await ask<{ allWell: { sentence: string } }>(page, 'overview', { after: 0 });
  assert.equal(sentence.allWell.sentence, 'The only node is up and has every key');
  await assert.rejects(consoleFor('reader', 'wrong'), /WRONGPASS/);
});

test('the page shows bytes as people read them, and what only one of two versions has', async () => {
  const web = (name: string) => import(new URL(`../src/cli/console/page/${name}.js`, import.meta.url).href);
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
