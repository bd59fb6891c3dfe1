// @isolation simulated
/** WAIT and WAITAOF in a cluster: they count the homes that have a connection's writes, and never more. */
import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';
import type { Reply } from '../../world/client.ts';

/** Sends commands at once over one connection, and gives the last reply. */
type Send = (...commands: (string | string[])[]) => Promise<Reply>;

async function play(nodes: number, steps: (s: Scene, connect: (at: Machine) => Send) => Promise<void>): Promise<void> {
  const s = new Scene({ seed: nodes, nodes, appendfsync: 'no' });
  const connect = (at: Machine): Send => {
    const client = s.cluster.client();
    return async (...commands) => {
      const lists = commands.map((x) => (typeof x === 'string' ? x.split(' ') : x));
      const outcomes = await client.pipeline(at.address, lists, 30_000);
      for (const outcome of outcomes) assert.equal(outcome.kind, 'ok', JSON.stringify(outcome));
      return (outcomes.at(-1) as { reply: Reply }).reply;
    };
  };
  await s.cluster.play(async () => {
    await s.sleep(1000);
    await steps(s, connect);
  });
}

/** The reply, and whether it came within so many ms. */
async function within(s: Scene, ms: number, reply: Promise<Reply>): Promise<[Reply, boolean]> {
  const from = s.time.monotonic();
  return [await reply, s.time.monotonic() - from < ms];
}

const SET_FIRST = "return redis.call('set', KEYS[1], 1)";
const SET_UNNAMED = "redis.call('set', KEYS[1], 1) return redis.call('set', ARGV[1], 1)";

for (const nodes of [3, 5]) {
  (nodes === 3 ? test : longTest)(
    `${nodes} nodes: all homes count, wherever the client is and however it has written`,
    () =>
      play(nodes, async (s, connect) => {
        for (const m of s.cluster.machines) {
          const [a, b, c, list] = ['a', 'b', 'c', 'list'].map((name) => name + m.index);
          assert.equal(await connect(m)('WAIT 2 0'), 2, 'nothing is written');
          for (const commands of [
            [`INCR ${a}`],
            [`MSET ${a} 1 ${b} 2 ${c} 3`],
            ['MULTI', `INCR ${b}`, `INCR ${c}`, 'EXEC'],
            [['EVAL', SET_FIRST, '1', a]],
            [['EVAL', SET_UNNAMED, '1', a, b]],
            ['FLUSHALL'],
            [`RPUSH ${list} 1 2`, `BLMOVE ${list} to${list} LEFT LEFT 0`],
          ]) {
            const send = connect(m);
            assert.deepEqual(await within(s, 100, send(...commands, 'WAIT 2 0')), [2, true], String(commands));
            assert.deepEqual(await send('WAITAOF 1 2 0'), [1, 2]);
            assert.equal(await send('WAIT 0 0'), 2);
          }
          assert.deepEqual(await within(s, 300, connect(m)(`INCR ${a}`, 'WAIT 3 300')), [2, false]);
        }
      }),
  );

  longTest(`${nodes} nodes: a home that is away counts when it has caught up`, () =>
    play(nodes, async (s, connect) => {
      const { cluster } = s;
      const homes = cluster.homes('k');
      const at = cluster.machines.find((m) => !homes.includes(m)) ?? homes[1];
      const send = connect(at);
      const cut = (m: Machine) => cluster.machines.map((other) => other !== m && s.cut(m, other));
      for (const away of [homes[0], homes[2]])
        for (const [begin, end] of [
          [() => cut(away), () => cluster.network.healAll()],
          [() => cluster.pause(away), () => cluster.resume(away)],
          [() => cluster.kill(away), () => cluster.start(away)],
        ]) {
          assert.equal(await send('INCR k', 'WAIT 2 0'), 2);
          begin();
          assert.deepEqual(await within(s, 1500, send('INCR k', 'WAIT 1 0')), [1, true]);
          assert.equal(await send('WAIT 2 500'), 1);
          assert.deepEqual(await send('WAITAOF 0 2 500'), [1, 1]);
          const waiting = send('WAIT 2 0');
          void end();
          assert.equal(await waiting, 2);
          assert.equal(new Set((await cluster.copies(['k'])).get('k')!.map((copy) => copy.state)).size, 1);
          assert.ok(await cluster.ready(10_000));
          await s.sleep(1000);
        }
    }),
  );
}

longTest('the least over all keys counts, and only their homes matter', () =>
  play(5, async (s, connect) => {
    const whole = 'whole';
    const [at, dead] = s.cluster.machines.filter((m) => !s.cluster.homes(whole).includes(m));
    const short = Array.from({ length: 100 }, (_, i) => `k${i}`).find((key) => s.cluster.homes(key).includes(dead))!;
    const before = connect(at);
    assert.equal(await before(`SET ${short} 1`, `RPUSH {${short}}l 1`, 'WAIT 2 0'), 2);
    s.cluster.kill(dead);
    await s.sleep(1000);
    const count = (...commands: (string | string[])[]) => connect(at)(...commands, 'WAIT 2 300');
    assert.equal(await before('WAIT 2 300'), 1);
    assert.equal(await count(`GET ${short}`, `SET ${whole} 1`), 2);
    assert.equal(await count(['EVAL', SET_FIRST, '1', whole]), 2);
    assert.equal(await count('MULTI', `INCR ${whole}`, 'EXEC'), 2);
    assert.equal(await count(`SET ${short} 1`, `SET ${whole} 1`), 1);
    assert.equal(await count(`MSET ${whole} 1 ${short} 1`), 1);
    assert.equal(await count(`BLPOP {${short}}l 0`), 1);
    assert.equal(await count(['EVAL', SET_UNNAMED, '1', whole, short]), 1);
  }),
);

longTest('homes that agree do not count while those that have the write are away', () =>
  play(5, async (s, connect) => {
    const { cluster } = s;
    const [first, ...rest] = cluster.homes('k');
    const [at, fallback] = cluster.machines.filter((m) => !cluster.homes('k').includes(m));
    for (const m of rest) cluster.kill(m);
    await s.sleep(1000);
    const send = connect(at);
    assert.equal(await send('SET k 1', 'WAIT 1 200'), 0, 'stand-ins do not count');
    for (const m of [first, fallback]) cluster.pause(m);
    // as when a node's own copy has gone with its hint
    const { keys } = at.server!;
    const own = await cluster.object(at, 'k');
    if (own !== null) keys.remoteEvents.forgetKey(keys.databasesByNumber[0], own);
    await Promise.all(rest.map((m) => cluster.start(m)));
    assert.equal(await send('WAIT 1 3000'), 0);
    for (const m of [first, fallback]) cluster.resume(m);
    assert.equal(await send('WAIT 2 0'), 2);
  }),
);

test('what WAITAOF has counted outlasts a power cut of all nodes, and a full disk does not count', () =>
  play(3, async (s, connect) => {
    const { cluster } = s;
    const [a, b, c] = cluster.machines;
    assert.deepEqual(await connect(a)('MSET x 1 y 2 z 3', 'WAITAOF 0 2 0'), [1, 2]);
    for (const m of cluster.machines) cluster.powerCut(m);
    // each by itself, so that it can get nothing from another
    for (const m of cluster.machines) {
      await cluster.start(m);
      for (const key of 'xyz') assert.ok((await cluster.object(m, key))?.toState().count, `${key} at ${m.name}`);
      cluster.kill(m);
    }
    assert.ok(await cluster.startAll());
    c.disk.failing = 'SQLITE_FULL: database or disk is full';
    assert.deepEqual(await connect(b)('SET x 2', 'WAITAOF 1 2 2000'), [1, 1]);
  }));

test('it does not wait within MULTI, or for a client that has gone', () =>
  play(3, async (s, connect) => {
    const [a] = s.cluster.machines;
    const replies = (await connect(a)('MULTI', 'SET k 1', 'WAIT 3 0', 'WAITAOF 0 3 0', 'EXEC')) as Reply[][];
    assert.deepEqual([replies[1], replies[2][1]], [0, 0]);
    const leaver = s.cluster.client();
    const { clients } = a.server!;
    const before = clients.size;
    assert.equal((await leaver.call(a.address, ['WAIT', '3', '0'], 5000)).kind, 'unknown');
    await s.until('the client is gone', () => clients.size === before, 500);
  }));

test('CLIENT UNBLOCK ends it with the count so far, or with an error', () =>
  play(3, async (s, connect) => {
    const [a] = s.cluster.machines;
    const [client, other] = [s.cluster.client(), connect(a)];
    const call = (text: string) => client.call(a.address, text.split(' '), 30_000);
    const { reply: id } = (await call('CLIENT ID')) as { reply: number };
    for (const [command, count] of [
      ['WAIT 3 0', 2],
      ['WAITAOF 1 3 0', [1, 2]],
    ] as const)
      for (const how of ['', ' TIMEOUT', ' ERROR']) {
        await call('INCR k');
        const waiting = call(command);
        await s.sleep(500);
        assert.equal(await other(`CLIENT UNBLOCK ${id}${how}`), 1);
        const outcome = await waiting;
        if (how === ' ERROR') assert.match(JSON.stringify(outcome), /UNBLOCKED client unblocked via CLIENT UNBLOCK/);
        else assert.deepEqual((outcome as { reply: Reply }).reply, count);
        assert.equal(await other(`CLIENT UNBLOCK ${id}`), 0);
      }
  }));
