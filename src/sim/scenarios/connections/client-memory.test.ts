// @isolation simulated
/** What clients leave behind on a node stays bounded and is counted, and no limit takes a waiting command's script. */

import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { MAX_EVAL_SCRIPTS } from '../../../base/limits.ts';
import { type ClusterOptions, SimCluster } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { withLimits } from '../../faults/limits.ts';
import type { Manners, Words } from '../../world/strict-client.ts';

const MB = 2 ** 20;
const range = (n: number) => Array.from({ length: n }, (_, i) => i);
const evals = (n: number, from = 0) => range(n).map((i) => ['EVAL', `return ${from + i}`, '1', `key${i}`]);
const words = (...lines: string[]) => lines.map((line) => line.split(' '));

type Send = (commands: readonly Words[], manners?: Manners) => Promise<unknown[]>;

/** Plays a story on nodes with 256 MB. `connect` opens a connection to the node with this index. */
function play(
  options: Omit<ClusterOptions, 'seed'>,
  story: (connect: (node?: number) => Promise<Send>, cluster: SimCluster) => Promise<void>,
): Promise<void> {
  const tamper: ClusterOptions['tamper'] = ({ host }) => void Object.assign(host, { totalMemoryBytes: () => 256 * MB });
  const cluster = new SimCluster({ seed: 1, partitions: 4, appendfsync: 'no', tamper, ...options });
  const connect = async (node = 0): Promise<Send> => {
    const client = cluster.strictClient();
    assert.ok(await client.connect(cluster.machines[node].address));
    return async (commands, manners) => (await client.send(commands, manners)).map(({ reply }) => reply);
  };
  return cluster.play(() => story(connect, cluster));
}

async function field(send: Send, name: string): Promise<number> {
  const [info] = await send([['INFO']]);
  return Number(RegExp(`\\n${name}:(\\d+)`).exec(String(info))![1]);
}

test('loaded scripts leave room for those of EVAL, and EVALSHA keeps a script from being evicted', () =>
  play({ nodes: 1 }, async (connect) => {
    const send = await connect();
    await send(range(MAX_EVAL_SCRIPTS).map((i) => ['SCRIPT', 'LOAD', `return 'loaded ${i}'`]));
    const [used, unused] = ['return -1', 'return -2'];
    const bySha = (source: string) => ['EVALSHA', hash('sha1', source), '0'];
    assert.deepEqual(await send([used, unused].map((source) => ['EVAL', source, '0'])), [-1, -2]);
    for (const from of [0, 1000]) assert.equal((await send([...evals(300, from), bySha(used)])).at(-1), -1);
    assert.match(JSON.stringify(await send([bySha(unused)])), /NOSCRIPT/);
    assert.equal(await field(send, 'number_of_cached_scripts'), 2 * MAX_EVAL_SCRIPTS);
  }));

for (const nodes of cases([1], [3]))
  scaledTest(`an EVAL never gets NOSCRIPT, with ${nodes} nodes`, () =>
    play({ nodes }, async (connect, { time }) => {
      const [send, other] = [await connect(), await connect()];
      const count = MAX_EVAL_SCRIPTS + 100;
      assert.deepEqual(await send(evals(3 * count)), range(3 * count), 'in a pipeline');
      await send([['MULTI'], ...evals(count)]);
      await other(words('SCRIPT FLUSH'));
      await time.sleep(60_000);
      assert.deepEqual(await send([['EXEC']]), [range(count)], 'in a transaction');
      await other(words('CLIENT PAUSE 40000 WRITE'));
      const paused = send(evals(1, 5000));
      await time.sleep(100);
      await other(words('SCRIPT FLUSH'));
      assert.deepEqual(await paused, [5000], 'during a pause');
      await other(words('SCRIPT FLUSH'));
      await time.sleep(30_000);
      assert.equal(await field(send, 'used_memory_scripts'), 0);
    }),
  );

test('the counts of INFO follow clients that come and go, and their memory is given back', () =>
  play({ nodes: 2 }, async (connect, { time, machines }) => {
    const ask = await connect();
    const hangUp = { hangUpMs: 2000, isListening: true };
    const sessions: [node: number, commands: Words[]][] = [
      [0, words('SUBSCRIBE a b', 'PSUBSCRIBE p*')],
      [1, words('SUBSCRIBE b c', 'PSUBSCRIBE p* q*', 'SUBSCRIBE d', 'UNSUBSCRIBE d')],
      [0, words('CLIENT SETNAME watcher', 'WATCH x y x', 'WATCH x', 'MULTI', 'PING')],
      [0, words('WATCH y z', 'CLIENT TRACKING ON BCAST PREFIX a PREFIX b')],
      [0, words('BLPOP j k 0')],
      [0, words('BLPOP k 100')],
    ];
    for (const [node, commands] of sessions) void (await connect(node))(commands, hangUp);
    const expected = {
      pubsub_channels: 3,
      pubsub_patterns: 2,
      pubsub_clients: 1,
      watching_clients: 2,
      total_watched_keys: 3,
      tracking_total_prefixes: 2,
      blocked_clients: 2,
      clients_in_timeout_table: 1,
      total_blocking_keys: 2,
    };
    await time.sleep(1000);
    for (const [name, count] of Object.entries(expected)) assert.equal(await field(ask, name), count, name);
    assert.deepEqual(await ask(words('PUBSUB NUMSUB a b d')), [['a', 1, 'b', 2, 'd', 0]]);
    await time.sleep(2000);
    for (const name of Object.keys(expected)) assert.equal(await field(ask, name), 0, name);
    for (const { server } of machines) assert.equal(server!.connectionMemory.budget.usedBytes, 0);
  }));

longTest('a full table of tracked keys drops its oldest, by number and by memory', () =>
  play({ nodes: 1 }, async (connect, { time }) => {
    const [send, ask] = [await connect(), await connect()];
    await send([...words('CLIENT TRACKING ON'), ['MGET', ...range(10_000).map(String)]]);
    await ask(words('CONFIG SET tracking-table-max-keys 100'));
    await time.sleep(100);
    assert.equal(await field(ask, 'tracking_total_keys'), 100);
    await send(range(20).map((i) => ['EXISTS', String(i).padEnd(MB)]));
    assert.equal(await field(ask, 'tracking_total_keys'), 15);
  }),
);

longTest('a monitor gets every byte of a long line, and is closed if one script has too many lines', () =>
  play({ nodes: 1 }, async (connect, { time, machines }) => {
    const [send, monitor] = [await connect(), await connect()];
    const lines = monitor(words('MONITOR'), { isListening: true, hangUpMs: 60_000 });
    await time.sleep(100);
    const script = (calls: number) => `local s = ('x'):rep(2^20) for i = 1, ${calls} do redis.call('EXISTS', s) end`;
    await send([['EVAL', script(3), '0']]);
    await time.sleep(1000);
    const { monitors } = machines[0].server!;
    assert.ok([...monitors][0].netOut > 3 * MB);
    assert.deepEqual(await send([['EVAL', script(40), '0']]), [null]);
    assert.equal(monitors.size, 0);
    await lines;
  }),
);

test('replies that wait for the disk stop further commands, and close nobody', () =>
  withLimits({ 'output-held-bytes': MB }, () =>
    play({ nodes: 1, appendfsync: 'always' }, async (connect, { time, machines: [{ disk, server }] }) => {
      const send = await connect();
      const page = 'x'.repeat(50_000);
      await send([['SET', 'page', page]]);
      disk.hang = { parts: ['journal'], onlySyncs: false };
      const before = server!.stats.commands;
      const replies = send([['SET', 'k', '1'], ...range(100).map(() => ['GET', 'page'])]);
      await time.sleep(1000);
      assert.ok(server!.stats.commands - before < 30);
      disk.endHang();
      assert.deepEqual(await replies, ['OK', ...range(100).map(() => page)]);
    }),
  ));

test('forwarded commands wait for a client that reads nothing beyond their timeout, and hold up nobody else', () =>
  withLimits({ 'output-pause-bytes': 20_000, 'socket-buffer-bytes': 4096, 'intake-commands': 64 }, () =>
    play({ nodes: 2 }, async (connect, { time, machines: [{ server }] }) => {
      const [send, ask] = [await connect(), await connect()];
      const page = 'x'.repeat(10_000);
      let key = 0;
      while (server!.routing!.stats.forwarded === 0) await send([['SET', `k${++key}`, page]]);
      const reads = range(200).map(() => ['GETEX', `k${key}`]);
      const replies = send(reads, { stallMs: 35_000 });
      await time.sleep(1000);
      assert.deepEqual(await ask(words('PING', 'PING')), ['PONG', 'PONG']);
      assert.ok(server!.stats.netOut < 100_000, `${server!.stats.netOut} bytes of replies`);
      assert.deepEqual(await replies, Array(200).fill(page));
    }),
  ));

test('the input behind a large command does not keep its buffer', () =>
  play({ nodes: 1 }, async (connect, { time }) => {
    const [send, other] = [await connect(), await connect()];
    // The first wait makes the other commands share one buffer.
    const replies = send(words('BLPOP list 1', `SET large ${'x'.repeat(3 * MB)}`, 'BLPOP list 0', 'STRLEN large'));
    await time.sleep(2000);
    const [, unread, all] = /qbuf=(\d+) .* tot-mem=(\d+).* cmd=blpop/.exec(String(await other(words('CLIENT LIST'))))!;
    assert.ok(Number(unread) > 0 && Number(all) < MB / 4, `${unread} unread bytes take ${all}`);
    await other(words('RPUSH list job'));
    assert.deepEqual(await replies, [null, 'OK', ['list', 'job'], 3 * MB]);
  }));

test('a large command keeps the next one out for as long as the node does not read', () =>
  play({ nodes: 1 }, async (connect, { time, machines: [{ server, transport }] }) => {
    // No real socket delivers such a command in one piece, after which it would need no room.
    transport!.splitShare = 1;
    const [slow, next] = [await connect(), await connect()];
    const command = ['SET', 'large', 'x'.repeat(9 * MB)];
    void slow([command], { unsentBytes: 9 * MB - 1000, hangUpMs: 20_000 });
    await time.sleep(100);
    const replies = next([command]);
    await time.sleep(100);
    server!.store.isOverloaded = () => true;
    await time.sleep(5000);
    server!.store.isOverloaded = () => false;
    assert.equal(await Promise.race([replies, time.sleep(500)]), undefined);
    assert.deepEqual(await Promise.race([replies, time.sleep(2000)]), ['OK']);
  }));
