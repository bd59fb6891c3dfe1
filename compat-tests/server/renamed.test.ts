// @isolation shared
/** `rename-command` holds wherever a command can be named, also in a cluster whose nodes differ in it. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Redis } from 'ioredis';
import { start as embed } from '../../src/index.ts';
import { freePort } from '../harness/ports.ts';
import { noReference, startReference } from '../harness/reference.ts';
import { eventually } from '../nemesis/cluster.ts';

/** INCR and DECR change places. */
const RENAMES = [
  ['FLUSHALL', ''],
  ['DEL', ''],
  ['SYNC', ''],
  ['CONFIG', 'cfg'],
  ['GET', 'Fetch'],
  ['INCR', 'spare'],
  ['DECR', 'incr'],
  ['spare', 'decr'],
];
const FLAGS = RENAMES.flatMap((pair) => ['--rename-command', ...pair]);
const calling = (name: string) => `return redis.call('${name}', KEYS[1])`;

function ask(redis: Redis, ...[name, ...args]: string[]): Promise<unknown> {
  return redis.call(name, args).catch((error: Error) => error.message);
}

test('replies are those of Redis', { skip: noReference }, async (t) => {
  const servers = [await startReference({ args: FLAGS }), await embed({ 'rename-command': RENAMES.flat() })];
  const [theirs, ours] = servers.map(({ port }) => new Redis({ port, protocol: 2 }));
  t.after(() => Promise.all([theirs.disconnect(), ours.disconnect(), ...servers.map((server) => server.stop())]));
  // without the PING Redis 8.8 would take DECR for the command before it, whose usual name that is
  const lines = `SET a 1; GET a; FETCH a; fetch; flushall; spare a; INCR a; PING; DECR a; DECR a; CONFIG GET databases
    cfg GET databases; MULTI; fetch a; decr a; EXEC; MULTI; DEL a; EXEC; COMMAND INFO get flushall config|get
    COMMAND DOCS get del; COMMAND INFO fetch; COMMAND GETKEYS fetch a; COMMAND GETKEYS get a
    COMMAND LIST FILTERBY PATTERN flush*; COMMAND LIST FILTERBY PATTERN get; ACL SETUSER u +fetch
    ACL SETUSER u on nopass ~* +@all -get -flushall; ACL DRYRUN u fetch a; ACL DRYRUN u get a; ACL DRYRUN u decr a`;
  const scripts = [...['get', 'fetch', 'del', 'decr'].map(calling), "return redis.acl_check_cmd('fetch', 'a')"];
  const evals = scripts.map((script) => ['EVAL', script, '1', 'a']);
  const commands = [...lines.split(/\s*[;\n]\s*/).map((line) => line.split(' ')), ...evals, ['AUTH', 'u', 'x']];
  for (const words of [...commands, ['fetch', 'a'], ...evals])
    assert.deepEqual(await ask(ours, ...words), await ask(theirs, ...words), words.join(' '));
});

test('a name that does not exist, or is taken, stops the start', async () => {
  await assert.rejects(embed({ 'rename-command': ['FLUSHAL', ''] }), /No such command in rename-command/);
  await assert.rejects(embed({ 'rename-command': ['GET', 'set'] }), /Target command name already exists/);
  await assert.rejects(embed({ 'rename-command': ['GET', 'x', 'SET', 'X'] }), /Target command name already exists/);
  await assert.rejects(embed({ 'rename-command': ['GET'] }), /wrong number of arguments/);
});

test('a client has the names of its own node, wherever its commands run', async (t) => {
  const buses = [await freePort(), await freePort(), await freePort()];
  const common = {
    'cluster-auto-join': true,
    'cluster-coordinators': 'each',
    'min-replicas-to-write': 1,
    'cluster-seeds': buses.map((bus) => `127.0.0.1:${bus}`),
  };
  const servers = await Promise.all(
    [{ 'rename-command': RENAMES.flat() }, {}, {}].map((own, i) =>
      embed({ ...common, 'cluster-port': buses[i], ...own }),
    ),
  );
  const [renamed, plain] = servers.slice(0, 2).map(({ port }) => new Redis({ port, protocol: 2 }));
  t.after(() => Promise.all([renamed.disconnect(), plain.disconnect(), ...servers.map((server) => server.stop())]));
  const isWhole = async () => /cluster_size:3/.test(await plain.cluster('INFO'));
  assert.ok(await eventually(20_000, isWhole));
  for (let i = 0; i < 20; i++) {
    const key = `k${i}`;
    assert.equal(await ask(renamed, 'decr', key), 1);
    assert.equal(await ask(plain, 'incr', key), 2);
    assert.equal(await ask(renamed, 'EVAL', calling('decr'), '1', key), 3);
    assert.match(String(await ask(renamed, 'EVAL', calling('del'), '1', key)), /Unknown Redis command/);
    const both = renamed.multi().call('decr', key).eval(calling('fetch'), 1, key);
    assert.deepEqual((await both.exec())?.flat(), [null, 4, null, '4']);
    assert.equal(await ask(plain, 'EVAL', calling('del'), '1', key), 1);
  }
  for (const redis of [renamed, plain]) assert.match(await redis.info(), /commands_served_for_others:[1-9]/);
  assert.match(String(await ask(renamed, 'FLUSHALL')), /unknown command/);
  assert.equal(await ask(plain, 'FLUSHALL'), 'OK');
  // min-replicas-to-write 1 asks for two copies
  plain.disconnect();
  await Promise.all(servers.slice(1).map((server) => server.stop()));
  assert.match(String(await ask(renamed, 'SET', 'alone', '1')), /^NOREPLICAS/);
});
