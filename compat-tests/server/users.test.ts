// @isolation shared
/** Programs log in as users, on one node and on three. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { test } from 'node:test';
import { createClient } from 'redis';
import { IOREDIS } from '../clients/programs/clients.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { shared } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { arrival } from '../harness/waiting.ts';

const RULES = 'on >secret ~app:* &app:* +@all -@dangerous +info'.split(' ');

test('ioredis and node-redis log in by options and by URL', async (t) => {
  const { port } = await startNode(t, { directives: { user: ['app', ...RULES] } });
  const url = `redis://app:secret@127.0.0.1:${port}`;
  for (const [name, AnyRedis] of IOREDIS) {
    for (const redis of [new AnyRedis({ port, username: 'app', password: 'secret' }), new AnyRedis(url)]) {
      t.after(() => redis.disconnect());
      assert.equal(await redis.acl('WHOAMI'), 'app', name);
      assert.equal(await redis.set('app:1', 'v'), 'OK');
      await assert.rejects(redis.get('other'), /^ReplyError: NOPERM No permissions to access a key/);
      await assert.rejects(redis.flushall(), /NOPERM .* run the 'flushall' command/);
    }
  }
  const client = await createClient({ url }).connect();
  t.after(() => client.destroy());
  assert.equal(await client.aclWhoAmI(), 'app');
  assert.equal(await client.get('app:1'), 'v');
  await assert.rejects(client.get('other'), /NOPERM/);
  const stranger = createClient({ url: url.replace('secret', 'wrong'), socket: { reconnectStrategy: false } });
  stranger.on('error', () => {});
  await assert.rejects(stranger.connect(), /WRONGPASS/);
});

test('a file of users is read at the start, written by ACL SAVE, and read again by ACL LOAD', async (t) => {
  const dir = temporaryDirectory(t);
  const file = path.join(dir, 'users.acl');
  fs.writeFileSync(file, `user app ${RULES.join(' ')}\nuser j\xfc on nopass +ping\n`, 'latin1');
  const { port } = await startNode(t, { directives: { dir, aclfile: 'users.acl' } });
  const [, AnyRedis] = IOREDIS[0];
  const connect = (username?: string) => {
    const redis = new AnyRedis({ port, username, password: username && 'secret', retryStrategy: () => null });
    redis.on('error', () => {});
    t.after(() => redis.disconnect());
    return redis;
  };
  const [admin, app] = [connect(), connect('app')];
  assert.equal(await app.acl('WHOAMI'), 'app');
  await admin.acl('SETUSER', 'later', 'on', '>p', '+get', '~*');
  assert.equal(await admin.acl('SAVE'), 'OK');
  const written = fs.readFileSync(file, 'latin1');
  assert.match(
    written,
    /^user app on sanitize-payload #\w{64} .*\nuser default on nopass .*\nuser j\xfc on nopass .*\nuser later on sanitize-payload #/,
  );
  fs.appendFileSync(file, 'user later off\n');
  await assert.rejects(admin.acl('LOAD'), /Duplicate user 'later' found on line 5/);
  assert.equal(await app.acl('WHOAMI'), 'app');
  fs.writeFileSync(file, written, 'latin1');
  assert.equal(await admin.acl('LOAD'), 'OK');
  assert.equal(await app.get('app:1'), null);
  fs.writeFileSync(file, written.replace(/^user app.*/m, '$& -get'), 'latin1');
  assert.equal(await admin.acl('LOAD'), 'OK');
  await assert.rejects(app.get('app:1'), /NOPERM/);
  fs.writeFileSync(file, written.replace(/^user app.*\n/m, ''), 'latin1');
  const closed = new Promise((resolve) => app.once('end', resolve));
  assert.equal(await admin.acl('LOAD'), 'OK');
  await arrival('the end of the connection', closed);
  assert.equal((await admin.acl('USERS')).length, 3);
});

// ---------------------------------------------------------------------- three nodes

const KEYS = Array.from({ length: 30 }, (_, i) => i);

/** A connection of the user `app` to one node of a cluster that also has keys of others. */
const appOfCluster = shared(async (scope) => {
  const node = (await startNodes(scope, { count: 3 })).node(0);
  await node.call('ACL', 'SETUSER', 'app', ...RULES, '-incr');
  await Promise.all(KEYS.map((i) => node.call('SET', `other:${i}`, 'theirs')));
  return node.connect({ username: 'app', password: 'secret' });
});

test('a user of one node may use the keys of all nodes', async () => {
  const app = await appOfCluster();
  await Promise.all(KEYS.map((i) => app.set(`app:${i}`, i)));
  assert.deepEqual(await app.mget(KEYS.map((i) => `app:${i}`)), KEYS.map(String));
  for (const i of KEYS) await assert.rejects(app.get(`other:${i}`), /NOPERM/);
});

test('scripts have only the rights of their user, on whatever node they run', async () => {
  const app = await appOfCluster();
  for (const i of KEYS) {
    // the script runs at its first key's coordinator, and uses another key that it does not declare
    const use = (script: string, ...args: string[]) => app.eval(script, 1, `app:${i}`, ...args);
    assert.equal(await use("return redis.call('get', ARGV[1])", `app:${(i + 1) % 30}`), String((i + 1) % 30));
    await assert.rejects(use("return redis.call('get', ARGV[1])", `other:${i}`), /No permissions to access a key/);
    await assert.rejects(use("return redis.call('incr', KEYS[1])"), /no permissions to run the 'incr' command/);
    assert.deepEqual(
      await use("return {redis.acl_check_cmd('get', KEYS[1]), redis.acl_check_cmd('get', ARGV[1])}", `other:${i}`),
      [1, null],
    );
    const reply = await app.multi().eval("return redis.pcall('set', ARGV[1], 1)", 1, `app:${i}`, `other:${i}`).exec();
    assert.match(String(reply?.[0]), /No permissions to access a key/);
  }
});

test('within MULTI, rights are checked at the node of the connection', async () => {
  const app = await appOfCluster();
  for (const i of KEYS.slice(0, 10))
    assert.deepEqual((await app.multi().set(`app:${i}`, 'v').acl('WHOAMI').exec())?.[1], [null, 'app']);
});
