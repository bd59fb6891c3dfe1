// @isolation shared
// The counters of INFO commandstats, INFO errorstats and CLIENT INFO. Redis 8.8 gives the same numbers.

import assert from 'node:assert/strict';
import { ToolConnection } from '../../src/cli/client/connection.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { noReference, startReference } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const script = (source: string, name = 'EVAL') => [name, source, '0'];

/** Runs commands on a new connection. A command's counters are given as `calls/rejected/failed`. */
async function countsAfter(scope: Scope, port: number, commands: (string | string[])[]) {
  const open = () => ToolConnection.to({ host: '127.0.0.1', port, isSecure: false }, undefined, 0);
  const [client, observer] = [await open(), await open()];
  scope.after(() => {
    client.close();
    observer.close();
  });
  await observer.call('CONFIG', 'RESETSTAT');
  for (const command of commands)
    await client.call(...(typeof command === 'string' ? command.split(' ') : command)).catch(String);
  const info = String(await observer.call('INFO', 'commandstats', 'stats'));
  const stats = [...info.matchAll(/cmdstat_(\w+):calls=(\d+).*rejected_calls=(\d+),failed_calls=(\d+)/g)];
  return {
    ...Object.fromEntries(stats.map(([, name, ...numbers]) => [name, numbers.join('/')])),
    errors: Number(/total_error_replies:(\d+)/.exec(info)![1]),
    expiredFields: Number(/expired_subkeys:(\d+)/.exec(info)![1]),
    ofClient: Number(/tot-cmds=(\d+)/.exec(String(await client.call('CLIENT', 'INFO')))![1]),
  };
}

test('a command counts as a call if it has run, and as rejected if it has not', async (t) => {
  const { port } = await startNode(t);
  assert.deepEqual(await countsAfter(t, port, ['SET a 1', 'GET', 'LPUSH a x', 'NOSUCH', 'CONFIG NOSUCH']), {
    ...{ set: '1/0/0', get: '0/1/0', lpush: '1/0/1' },
    ...{ errors: 4, expiredFields: 0, ofClient: 2 },
  });
  assert.deepEqual(await countsAfter(t, port, ['MULTI', 'SET a', 'SET a 1', 'EXEC', 'MULTI', 'GET a', 'EXEC']), {
    ...{ multi: '2/0/0', set: '0/1/0', get: '1/0/0', exec: '2/0/1' },
    ...{ errors: 2, expiredFields: 0, ofClient: 5 },
  });
  const scripts = [
    script('redis.pcall("get") return redis.call("get", "a")'),
    script('syntax error'),
    script('return redis.call("set", "a", 1)', 'EVAL_RO'),
    'EVALSHA abc 0',
  ];
  assert.deepEqual(await countsAfter(t, port, scripts), {
    ...{ eval: '2/0/1', eval_ro: '1/0/1', evalsha: '1/0/1', get: '1/1/0', set: '0/1/0' },
    ...{ errors: 4, expiredFields: 0, ofClient: 5 },
  });
  const past = [
    'HSETEX h EXAT 1 FIELDS 1 a 1',
    'HSET h a 1 b 2',
    'HEXPIRE h 0 FIELDS 2 a z',
    'HGETEX h EX 0 FIELDS 1 b',
  ];
  assert.deepEqual(await countsAfter(t, port, past), {
    ...{ hsetex: '1/0/0', hset: '1/0/0', hexpire: '1/0/0', hgetex: '1/0/0' },
    ...{ errors: 0, expiredFields: 3, ofClient: 4 },
  });
});

const WRITING_SCRIPT = 'EVAL redis.call("set","k",1) 0';
const PAUSE = '> CLIENT PAUSE 60000 WRITE';

/**
 * Commands that are refused after they were sent, and the counters afterwards. A step with `>` is the operator's, and
 * `forbid` changes the ACL rules of the client. The client does not wait for the reply to a step with `&`.
 */
const REFUSALS = [
  ['& BZPOPMIN k 0; forbid resetkeys; > ZADD k 1 m', 'NOPERM=1 bzpopmin=0/1/0 zadd=1/0/0'],
  ['& XREAD BLOCK 0 STREAMS k $; forbid -xread; > XADD k * a 1', 'NOPERM=1 xadd=1/0/0 xread=0/1/0'],
  ['& BLMOVE k text LEFT LEFT 0; > SET text 1; > RPUSH k 1', 'WRONGTYPE=1 blmove=1/0/1 rpush=1/0/0 set=1/0/0'],
  ['& BLPOP k 0; > RPUSH k 1', 'blpop=1/0/0 rpush=1/0/0'],
  ['MULTI; SET k 1; GET k; forbid -set; EXEC', 'NOPERM=1 exec=1/0/0 get=1/0/0'],
  ['MULTI; PUBLISH c 1; forbid resetchannels; EXEC', 'NOPERM=1 exec=1/0/1'],
  ['MULTI; GET k; forbid -exec; EXEC', 'EXECABORT=1 exec=0/1/0'],
  ['MULTI; SAVE; EXEC', 'ERR=1 EXECABORT=1 exec=1/0/1 save=0/1/0'],
  ['forbid resetkeys ~k; MULTI; SORT k BY w*; EXEC', 'ERR=1 exec=1/0/0 sort=1/0/1'],
  ['forbid resetkeys ~k; EVAL redis.call("sort","k","by","w*") 0', 'ERR=1 eval=1/0/1 sort=1/0/1'],
  [`MULTI; ${WRITING_SCRIPT}; forbid -set; EXEC`, 'ERR=1 eval=1/0/1 exec=1/0/0 set=0/1/0'],
  ['EVAL redis.call("time")redis.call("select",99) 0', 'ERR=1 eval=1/0/1 select=1/0/1 time=1/0/0'],
  [`${PAUSE}; & BLPOP k 0; forbid -blpop; > CLIENT UNPAUSE`, 'NOPERM=1 blpop=0/1/0'],
  [`${PAUSE}; & ${WRITING_SCRIPT}; forbid -eval; > CLIENT UNPAUSE`, 'NOPERM=1 eval=0/1/0'],
  [`MULTI; SET k 1; ${PAUSE}; & EXEC; forbid -set; > CLIENT UNPAUSE`, 'NOPERM=1 exec=1/0/1'],
  [`MULTI; SET k 1; ${PAUSE}; & EXEC; > CLIENT UNPAUSE`, 'exec=1/0/0 set=1/0/0'],
];

async function checkRefusals(scope: Scope, port: number): Promise<void> {
  const open = () => ToolConnection.to({ host: '127.0.0.1', port, isSecure: false }, undefined, 0);
  const [client, operator] = [await open(), await open()];
  scope.after(() => {
    client.close();
    operator.close();
  });
  const run = (who: ToolConnection, line: string) => who.call(line.split(' '));
  const counters = async () => {
    const info = String(await run(operator, 'INFO commandstats errorstats'));
    const pattern = /^\w+?_(\w+):(?:count=(\d+)|calls=(\d+).*rejected_calls=(\d+),failed_calls=(\d+))/gm;
    const all = [...info.matchAll(pattern)].map(([, name, errors, ...calls]) => `${name}=${errors ?? calls.join('/')}`);
    return all
      .filter((one) => !/^(info|multi)=/.test(one))
      .sort()
      .join(' ');
  };
  await run(operator, 'ACL SETUSER worker on nopass');
  await run(client, 'AUTH worker any');
  for (const [steps, expected] of REFUSALS) {
    for (const line of ['ACL SETUSER worker allkeys allchannels +@all', 'FLUSHALL', 'CONFIG RESETSTAT'])
      await run(operator, line);
    let waiting: Promise<unknown> | null = null;
    for (const step of steps.replace('forbid', '> ACL SETUSER worker').split('; ')) {
      if (step.startsWith('>')) await run(operator, step.slice(2));
      else if (!step.startsWith('&')) await run(client, step).catch(String);
      else {
        const name = step.split(' ')[1].toLowerCase();
        waiting = run(client, step.slice(2)).catch(String);
        await eventually(async () =>
          assert.match(String(await run(operator, 'CLIENT LIST')), RegExp(`flags=\\w*b.*cmd=${name} `)),
        );
      }
    }
    await waiting;
    assert.equal(await counters(), expected, steps);
  }
  await run(operator, 'CONFIG SET busy-reply-threshold 1');
  const endless = client.call('EVAL', 'while true do end', '0').catch(String);
  await eventually(() => assert.rejects(run(operator, 'GET k'), /BUSY/));
  await assert.rejects(run(operator, 'BLPOP k 0'), /BUSY/);
  await run(operator, 'SCRIPT KILL');
  await endless;
  assert.match(await counters(), /blpop=0\/1\/0/);
}

test('a command that is refused after it has waited, or inside another, is counted as in Redis', async (t) =>
  checkRefusals(t, (await startNode(t)).port));

longTest('Redis counts these refusals in the same way', { skip: noReference }, async (t) =>
  checkRefusals(t, (await startReference(t)).port),
);

longTest("a forwarded command counts once, at its client's node", async (t) => {
  const cluster = await startNodes(t, { count: 3 });
  await cluster.settled();
  for (const { port } of cluster.nodes)
    assert.deepEqual(await countsAfter(t, port, ['SET a 1', 'MULTI', 'SET a 2', 'GET a', 'EXEC']), {
      ...{ set: '2/0/0', get: '1/0/0', multi: '1/0/0', exec: '1/0/0' },
      ...{ errors: 0, expiredFields: 0, ofClient: 5 },
    });
});
