// @isolation simulated
/** A script or transaction that does what can't be undone does it once, and its client gets the replies of that run. */
import assert from 'node:assert/strict';
import { MAX_FORWARDED_KEYS } from '../../../server/forwarding/forward-frame.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import type { Reply } from '../../world/client.ts';

type Line = string | string[];

/** Sends commands over one connection, and gives the last reply. There must be one reply for each. */
async function send(cluster: SimCluster, { address }: Machine, ...lines: Line[]): Promise<Reply> {
  const commands = [...lines, 'ECHO end'].map((x) => (typeof x === 'string' ? x.split(' ') : x));
  const outcomes = await cluster.client().pipeline(address, commands, 10_000);
  const replies = outcomes.map((x) => (x.kind === 'ok' ? x.reply : assert.fail(`${lines}: ${JSON.stringify(x)}`)));
  assert.equal(replies.pop(), 'end');
  return replies.at(-1)!;
}

function play(nodes: number, steps: (cluster: SimCluster) => Promise<void>): Promise<void> {
  const cluster = new SimCluster({ seed: nodes, nodes, settings: [['databases', '2']] });
  return cluster.play(() => cluster.time.sleep(1000).then(() => steps(cluster)));
}

const script = (source: string) => ['EVAL', source.replaceAll('R(', 'redis.call('), '0'];
const DATA = ['FLUSHALL', 'MSET a 5 b 6 c 7', 'SELECT 1', 'MSET p q q deep w1 2 w2 1 n 0', 'RPUSH l 1 2'];
const FOLLOW = "R('SELECT', 1) R('INCR', 'n') return R('GET', R('GET', 'p'))";

/** What follows INCR a, its replies, and then a, b, c and the other database's n. */
type Case = [parts: Line[], replies: Reply[], after: (string | null)[]];
const ANYWHERE: Case[] = [
  [
    ['FLUSHDB', 'INCR a', 'INCR b'],
    ['OK', 1, 1],
    ['1', '1', null, '0'],
  ],
  [
    ['FLUSHALL', script("return {R('INCR', 'b'), R('INCR', 'c')}")],
    ['OK', [1, 1]],
    [null, '1', '1', null],
  ],
  [
    ['FLUSHDB', script("if not R('GET', 'a') then return R('INCR', 'b') + R('INCR', 'c') end")],
    ['OK', 2],
    [null, '1', '1', '0'],
  ],
  [
    ['FLUSHDB', script(FOLLOW)],
    ['OK', 'deep'],
    [null, null, null, '1'],
  ],
  [
    ['FLUSHDB', 'SELECT 1', 'SORT l BY w*'],
    ['OK', 'OK', ['2', '1']],
    [null, null, null, '0'],
  ],
  [
    ['FLUSHDB', 'SET n 9', 'MOVE n 1'],
    ['OK', 'OK', 0],
    [null, null, null, '0'],
  ],
];
const ALONE: Case[] = [
  [[script(`R('FLUSHDB') ${FOLLOW}`)], ['deep'], [null, null, null, '1']],
  [[script("R('FLUSHDB') R('SELECT', 1) return R('SORT', 'l', 'BY', 'w*')")], [['2', '1']], [null, null, null, '0']],
  [
    ['FLUSHDB', 'SWAPDB 0 1', 'GET q'],
    ['OK', 'OK', 'deep'],
    [null, null, null, null],
  ],
  [
    ['SWAPDB 0 1', 'INCR n', 'SWAPDB 0 1'],
    ['OK', 1, 'OK'],
    ['6', '6', '7', '1'],
  ],
];

for (const nodes of cases([1, 3], [5]))
  scaledTest(`${nodes} nodes: commands before a flush see the data, wherever the keys behind it are`, () =>
    play(nodes, async (cluster) => {
      for (const machine of cluster.machines)
        for (const [parts, replies, after] of nodes === 1 ? [...ANYWHERE, ...ALONE] : ANYWHERE) {
          const ask = (...lines: Line[]) => send(cluster, machine, ...lines);
          await ask(...DATA, nodes === 1 ? 'DEBUG RELOAD' : 'PING');
          assert.deepEqual(await ask('WATCH a', 'MULTI', 'INCR a', ...parts, 'EXEC'), [6, ...replies], String(parts));
          await ask('SET later 1');
          await cluster.time.sleep(50);
          const left = [await ask('MGET later a b c'), await ask('SELECT 1', 'GET n')].flat();
          assert.deepEqual(left, ['1', ...after], String(parts));
        }
    }),
  );

test('a key on disk that only the flush leads to is an error of that call', () =>
  play(1, async (cluster) => {
    const source = `local a = R('GET', 'a') R('FLUSHDB')
      if not R('GET', 'a') then R('SELECT', 1) return {a, redis.pcall('GET', 'q').err} end`;
    const reply = await send(cluster, cluster.machines[0], ...DATA, 'SELECT 0', 'DEBUG RELOAD', script(source));
    assert.match(String(reply), /^5,ERR .* call it before a flush/);
  }));

test('a transaction with a late reply that replicas refuse is answered by its second run', () =>
  play(3, async (cluster) => {
    for (const turn of [0, 1]) {
      const key = `n${turn}`;
      const homes = cluster.homes(key);
      await send(cluster, homes[0], `SET ${key} 5`);
      await cluster.time.sleep(100);
      // the coordinator has missed the write, and does not know
      const { store } = homes[0].server!;
      const { db, slot } = store.placeOf(store.keys.databases[0], key);
      store.keys.residents.clearShard(db, store.keys.partitionOf(slot), true);
      const late = `SCRIPT EXISTS ${'0'.repeat(40)}`;
      assert.deepEqual(await send(cluster, homes[turn], 'MULTI', `INCR ${key}`, late, 'EXEC'), [6, [0]]);
      assert.equal(await send(cluster, homes[2], `GET ${key}`), '6');
    }
  }));

longTest('WATCH sees no conflict in a transaction whose script finds very many keys', () =>
  play(3, async (cluster) => {
    const wide = script(`for i = 0, ${MAX_FORWARDED_KEYS.value} do R('GET', 'k' .. i) end return 7`);
    assert.deepEqual(
      await send(cluster, cluster.homes('a')[1], 'SET a 1', 'WATCH a', 'MULTI', 'INCR a', wide, 'EXEC'),
      [2, 7],
    );
  }),
);
