// @isolation shared
/** `rename-command` holds wherever a command can be named, also in a cluster whose nodes differ in it. */

import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import { longTest, test } from '../../src/sim/effort.ts';
import { freePort } from '../harness/ports.ts';
import { noReference, startReference } from '../harness/releases.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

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
  const servers = [
    await startReference(t, { args: FLAGS }),
    await startNode(t, { directives: { 'rename-command': RENAMES.flat() } }),
  ];
  const [theirs, ours] = await Promise.all(servers.map((server) => server.connect({ protocol: 2 })));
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

test('a name that does not exist, or is taken, stops the start', async (t) => {
  const renaming = (...words: string[]) => startNode(t, { directives: { 'rename-command': words } });
  await assert.rejects(renaming('FLUSHAL', ''), /No such command in rename-command/);
  await assert.rejects(renaming('GET', 'set'), /Target command name already exists/);
  await assert.rejects(renaming('GET', 'x', 'SET', 'X'), /Target command name already exists/);
  await assert.rejects(renaming('GET'), /wrong number of arguments/);
});

longTest('a client has the names of its own node, wherever its commands run', async (t) => {
  const buses = [await freePort(), await freePort(), await freePort()];
  const common = {
    'cluster-auto-join': true,
    'cluster-partitions': 32,
    'cluster-coordinators': 'each',
    'min-replicas-to-write': 1,
    'cluster-seeds': buses.map((bus) => `127.0.0.1:${bus}`),
  };
  const servers = await Promise.all(
    [{ 'rename-command': RENAMES.flat() }, {}, {}].map((own, i) =>
      startNode(t, { directives: { ...common, 'cluster-port': buses[i], ...own } }),
    ),
  );
  const [renamed, plain] = await Promise.all(servers.slice(0, 2).map((server) => server.connect({ protocol: 2 })));
  await eventually(async () => {
    for (const server of servers) {
      const fields = await server.info('cluster', 'dynamo');
      assert.deepEqual(
        ['cluster_size', 'peers_alive', 'partitions_moving', 'takeover_percent'].map((name) => fields.get(name)),
        ['3', '2', '0', '100'],
      );
    }
  });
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
  await Promise.all(servers.slice(1).map((server) => server.terminate()));
  await eventually(async () => assert.equal((await servers[0].info('cluster')).get('peers_alive'), '0'));
  assert.match(String(await ask(renamed, 'SET', 'alone', '1')), /^NOREPLICAS/);
});
