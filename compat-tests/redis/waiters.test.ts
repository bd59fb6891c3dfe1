// @isolation shared
/**
 * Clients that wait, on one node: they have their turn before the next command, and operators see them as in Redis.
 * `NEWER_REDIS` names the port of a Redis 7.4 to check the expected values with.
 */
import assert from 'node:assert/strict';
import { afterEach, beforeEach } from 'node:test';
import { longTest, test } from '../../src/sim/effort.ts';
import { embedOn } from '../durability/on-disk.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { encodeCommand, RawConnection } from '../harness/raw-connection.ts';
import { parseReply } from '../harness/reply.ts';
import { shared } from '../harness/scope.ts';
import { plain, REFERENCE } from '../harness/sequences/expected.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { words } from '../harness/words.ts';

const skip = REFERENCE > 0 && 'Redis differs here';

const server = shared((scope) => startNode(scope));
let port: number;
let main: RawConnection;
const open: RawConnection[] = [];

async function connect(): Promise<RawConnection> {
  const connection = await RawConnection.connect('127.0.0.1', port);
  open.push(connection);
  return connection;
}

/** Sends commands in one write. */
function write(to: RawConnection, ...lines: string[]): void {
  to.write(Buffer.concat(lines.map((line) => encodeCommand(words(line)))));
}

const next = async (from: RawConnection) => plain(parseReply(await from.next()));

async function send(...lines: string[]): Promise<unknown[]> {
  write(main, ...lines);
  const replies: unknown[] = [];
  for (const _ of lines) replies.push(await next(main));
  return replies;
}

async function info(...names: string[]): Promise<number[]> {
  const [text] = await send('INFO');
  return names.map((name) => Number(new RegExp(`^${name}:(\\d+)`, 'm').exec(String(text))?.[1]));
}

const untilInfo = (name: string, isReached: (n: number) => boolean) =>
  eventually(async () => {
    const [n] = await info(name);
    assert.ok(isReached(n), `${name} is ${n}`);
  });

/** A new client, once it waits in this command. */
async function waiter(line: string): Promise<RawConnection> {
  const [earlier] = await info('blocked_clients');
  const connection = await connect();
  write(connection, line);
  await untilInfo('blocked_clients', (n) => n > earlier);
  return connection;
}

async function use(other: number): Promise<void> {
  port = other;
  main = await connect();
}

beforeEach(async () => {
  await use(REFERENCE || (await server()).port);
  await untilInfo('connected_clients', (n) => n === 1);
  await send('CLIENT UNPAUSE', 'FLUSHALL', 'CONFIG SET slowlog-log-slower-than 10000');
});
afterEach(() => Promise.all(open.splice(0).map((connection) => connection.close())));

interface Case {
  before?: string;
  /** Commands that wait, in the order of their arrival, with their replies. */
  waits: [string, unknown][];
  /** Another client sends these in one write; and the reply to the last one. */
  lines: string[];
  last: unknown;
}

const entry = (id: string) => [['k', [[id, ['f', 'v']]]]];
const IN_GROUP = (consumer: string) => `XREADGROUP GROUP g ${consumer} COUNT 1 BLOCK 0 STREAMS k >`;
const GROUP = 'XGROUP CREATE k g $ MKSTREAM';

const CASES: Case[] = [
  { waits: [['BLPOP k 0', ['k', 'a']]], lines: ['LPUSH k a', 'LPOP k'], last: null },
  { waits: [['BRPOP k 0', ['k', 'a']]], lines: ['RPUSH k a', 'RPUSH k b'], last: 1 },
  { waits: [['BLPOP k 0', ['k', 'b']]], lines: ['MULTI', 'LPUSH k a', 'LPUSH k b', 'EXEC', 'LPOP k'], last: 'a' },
  { waits: [['BLPOP k 0', ['k', 'a']]], lines: [`EVAL "redis.call('LPUSH', 'k', 'a')" 0`, 'DEL k'], last: 0 },
  { waits: [['BLPOP k 0', ['k', 'a']]], lines: ['LPUSH l a', 'RENAME l k', 'DEL k'], last: 0 },
  { waits: [['BLPOP k 0', ['k', 'a']]], lines: ['SELECT 1', 'LPUSH k a', 'SWAPDB 0 1', 'FLUSHALL'], last: 'OK' },
  { waits: [['BLPOP k 0', ['k', 'a']]], lines: ['LPUSH k a', 'BLPOP k 0.01'], last: null },
  { waits: [['BLMPOP 0 1 k LEFT COUNT 2', ['k', ['a']]]], lines: ['RPUSH k a', 'RPUSH k b'], last: 1 },
  { waits: [['BZPOPMIN k 0', ['k', 'a', '5']]], lines: ['ZADD k 5 a', 'ZADD k 1 b', 'ZCARD k'], last: 1 },
  { waits: [['BZMPOP 0 1 k MAX', ['k', [['a', '5']]]]], lines: ['ZADD k 5 a', 'DEL k'], last: 0 },
  {
    waits: [
      ['BLPOP k l 0', ['k', 'a']],
      ['BLPOP l 0', ['l', 'b']],
      ['BLPOP l 0', ['l', 'c']],
    ],
    lines: ['LPUSH k a', 'LPUSH l b', 'LPUSH l c', 'DEL k l'],
    last: 0,
  },
  {
    waits: [
      ['BLPOP m 0', ['m', 'a']],
      ['BRPOPLPUSH l m 0', 'a'],
      ['BLMOVE k l LEFT LEFT 0', 'a'],
    ],
    lines: ['LPUSH k a', 'DEL k l m'],
    last: 0,
  },
  {
    before: 'SET l text',
    waits: [
      ['BLMOVE k l LEFT LEFT 0', '-WRONGTYPE Operation against a key holding the wrong kind of value'],
      ['BLPOP k 0', ['k', 'a']],
    ],
    lines: ['LPUSH k a', 'LPOP k'],
    last: null,
  },
  {
    waits: [['XREAD BLOCK 0 STREAMS k $', entry('1-0')]],
    lines: ['XADD k MAXLEN 1 1-0 f v', 'XADD k MAXLEN 1 2-0 f v'],
    last: '2-0',
  },
  {
    waits: [['XREAD BLOCK 0 STREAMS k 1', entry('2-0')]],
    lines: ['XADD k 1-0 f v', 'SET k text', 'DEL k', 'XADD k 2-0 f v', 'DEL k'],
    last: 1,
  },
  {
    before: GROUP,
    waits: [
      [IN_GROUP('a'), entry('1-0')],
      [IN_GROUP('b'), entry('2-0')],
    ],
    lines: ['XADD k 1-0 f v', 'XADD k 2-0 f v', 'XREADGROUP GROUP g c STREAMS k >'],
    last: null,
  },
];

for (const { before, waits, lines, last } of CASES)
  test(`${waits[0][0]} comes first: ${lines.join('; ')}`, async () => {
    if (before !== undefined) await send(before);
    const clients: RawConnection[] = [];
    for (const [line] of waits) clients.push(await waiter(line));
    assert.deepEqual((await send(...lines)).at(-1), last);
    for (const [i, client] of clients.entries()) assert.deepEqual(await next(client), waits[i][1]);
  });

test('a consumer is told that its stream was deleted, though it is made again at once', { skip }, async () => {
  await send(GROUP);
  const consumer = await waiter(IN_GROUP('a'));
  await send('DEL k', GROUP);
  assert.equal(await next(consumer), "-NOGROUP No such key 'k' or consumer group 'g' in XREADGROUP with GROUP option");
});

test('no waiter is served in the middle of a transaction', async () => {
  const [, second] = [await waiter('BLPOP k 0'), await waiter('BLPOP k 0')];
  const [list] = await send('CLIENT LIST');
  const first = Math.min(...[...String(list).matchAll(/^id=(\d+) .*cmd=blpop/gm)].map((found) => Number(found[1])));
  assert.deepEqual((await send('MULTI', 'LPUSH k a', `CLIENT UNBLOCK ${first}`, 'LLEN k', 'EXEC')).at(-1), [1, 1, 1]);
  assert.deepEqual(await next(second), ['k', 'a']);
});

test('a waiter comes first also when its command needs the disk', { skip }, async (t) => {
  const small = await embedOn(t, temporaryDirectory(t), { appendfsync: 'always', maxmemory: '1mb' });
  await use(small.port);
  await send('RPUSH cold old');
  const [mover, popper] = [await waiter('BLMOVE k cold LEFT RIGHT 0'), await waiter('BLPOP k 0')];
  // larger than the memory for keys, so it can't stay there
  await send(`RPUSH cold ${'x'.repeat(2 ** 21)}`);
  await untilInfo('leaves_unloaded', (n) => n > 0);
  const [loaded] = await info('leaves_loaded');
  assert.deepEqual(await send('RPUSH k a b c', 'LPOP k', 'LINDEX cold -1'), [3, 'c', 'a']);
  assert.deepEqual([await next(mover), await next(popper)], ['a', ['k', 'b']]);
  assert.ok((await info('leaves_loaded'))[0] > loaded);
});

test('INFO counts clients that wait, and their keys', async () => {
  await send(GROUP);
  for (const line of ['BLPOP a b 0', 'BLPOP b 100', IN_GROUP('c')]) await waiter(line);
  const names = ['blocked_clients', 'clients_in_timeout_table', 'total_blocking_keys', 'total_blocking_keys_on_nokey'];
  assert.deepEqual(await info(...names), [3, 1, 3, 1]);
  await send('RPUSH b 1 2', 'XADD k * f v');
  assert.deepEqual(await info(...names), [0, 0, 0, 0]);
});

test('a command that has waited is counted once, and is once in the slow log', async () => {
  await send('CONFIG SET slowlog-log-slower-than 0');
  const reader = await waiter('XREAD BLOCK 0 STREAMS k $');
  const [counted] = await send('INFO stats', 'SLOWLOG RESET', 'XADD k 1-0 f v');
  await next(reader);
  const [log, stats] = (await send('SLOWLOG GET', 'INFO stats')) as [unknown[][], string];
  const reads = log.filter((slow) => /^X(READ|INFO)/.test(String(slow[3])));
  assert.deepEqual(
    reads.map((slow) => slow[4]),
    [`127.0.0.1:${reader.localPort}`],
  );
  const commands = (text: unknown) => Number(/total_commands_processed:(\d+)/.exec(String(text))![1]);
  // Redis counts XREAD when it ends, and Gramme when it begins
  assert.equal(commands(stats) - commands(counted), REFERENCE > 0 ? 5 : 4);
});

longTest('the time that WAIT waits does not make it slow', { skip }, async (t) => {
  const cluster = await startNodes(t, { count: 2 });
  await use(cluster.nodes[0].port);
  const [, , , log] = await send('CONFIG SET slowlog-log-slower-than 250000', 'SET k v', 'WAIT 5 300', 'SLOWLOG GET');
  assert.doesNotMatch(String(log), /WAIT/);
});

test('paused clients count as blocked, and the commands of those that leave do not run', async () => {
  await send('RPUSH k a', 'CLIENT PAUSE 100000 WRITE');
  const leaving = [await waiter('BLMOVE k l LEFT LEFT 0'), await waiter('SET s v')];
  const staying = await waiter('BLPOP k 0');
  for (const client of leaving) await client.close();
  await untilInfo('blocked_clients', (n) => n === 1);
  await send('CLIENT UNPAUSE');
  assert.deepEqual(await next(staying), ['k', 'a']);
  assert.deepEqual(await send('EXISTS l s'), [0]);
});

longTest('of two pauses the longer and the stricter one hold', async () => {
  await send('CLIENT PAUSE 100000 WRITE', 'CLIENT PAUSE 1 WRITE');
  await waiter('SET k v');
  await send('CLIENT UNPAUSE');
  for (const pauses of [
    ['CLIENT PAUSE 200 ALL', 'CLIENT PAUSE 1 WRITE'],
    ['MULTI', 'CLIENT PAUSE 200 ALL', 'CLIENT PAUSE 1 WRITE', 'EXEC'],
    ['CLIENT PAUSE 200 WRITE', 'CLIENT PAUSE 1 ALL'],
    // the second one begins when the first is over, so reads are not held for as long as writes
    ['CLIENT PAUSE 200 ALL', 'CLIENT PAUSE 100000 WRITE'],
  ]) {
    const began = Date.now();
    await send(...pauses, 'GET k');
    assert.ok(Date.now() - began >= 199, pauses.join('; '));
  }
  await waiter('SET k v');
});
