// @isolation simulated
/** A node that acknowledges a write alone has handed it to the operating system, whatever `appendfsync` says. */
import assert from 'node:assert/strict';
import { type Machine, SimCluster } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { restart } from '../../processes.ts';
import { planted } from '../../world/planted.ts';

/** Each has the number of nodes, the directives, and whether the other nodes are down. */
const SETUPS: Record<string, [nodes: number, settings: string[][], isIsolated?: boolean]> = {
  'a single server': [1, []],
  'a sole member': [1, [['cluster-enabled', 'yes']]],
  'a sole member with a group': [
    1,
    [
      ['cluster-enabled', 'yes'],
      ['linearizable-keys', 'g', 'g:'],
    ],
  ],
  'a member under cluster-w 1': [3, [['cluster-w', '1']]],
  'a member under cluster-n 1': [
    3,
    [
      ['cluster-n', '1'],
      ['cluster-w', '1'],
      ['cluster-r', '1'],
    ],
  ],
  'the last member': [3, [], true],
};

/** Each is a pipeline that leaves the list `k` with one item, where it has had two. */
const WRITES = [
  ['LPOP k'],
  ['BLPOP k 0'],
  ['MULTI', 'LPOP k', 'EXEC'],
  ["EVAL return(redis.call('LPOP',KEYS[1])) 1 k"],
  ['SORT k LIMIT 0 1 STORE k'],
  ['FLUSHALL', 'RPUSH k 1'],
];

async function connect(s: SimCluster, machine: Machine) {
  const client = s.strictClient();
  await client.connect(machine.address);
  return async (...lines: string[]) =>
    (await client.send(lines.map((line) => line.split(' ')))).map(({ reply }) => reply);
}

function killsAfterReplies(setup: string, appendfsync: 'everysec' | 'no'): Promise<void> {
  const [nodes, settings, isIsolated] = SETUPS[setup];
  const s = new SimCluster({ seed: 1, nodes, partitions: 8, appendfsync, settings });
  s.network.faults = { delay: { kind: 'fixed', ms: 0.01 }, loss: 0, breakage: 0 };
  return s.play(async () => {
    for (const [lines, length] of [...WRITES.map((lines) => [lines, 1] as const), [['FLUSHALL'], 0] as const]) {
      const [home] = s.homes('k');
      await s.ask(home, ['DEL', 'k']);
      await s.ask(home, ['RPUSH', 'k', '1', '2']);
      await s.time.sleep(1500);
      for (const other of s.machines) if (isIsolated && other !== home) s.kill(other);
      await s.time.sleep(3000);
      await (await connect(s, home))(...lines);
      for (const machine of s.machines) s.kill(machine);
      for (const machine of s.machines) await restart(s, machine);
      assert.ok(await s.ready(60_000));
      await s.time.sleep(3000);
      assert.deepEqual(await (await connect(s, home))('LLEN k'), [length], `${lines} is lost`);
    }
  });
}

const [FIRST, ...OTHERS] = Object.keys(SETUPS);
for (const setup of cases([FIRST], OTHERS))
  scaledTest(`a kill right after the reply loses no write of ${setup}`, () =>
    killsAfterReplies(setup, setup === FIRST ? 'everysec' : 'no'),
  );

longTest('the planted bug repliesBeforeWrite loses a write', () =>
  assert.rejects(
    planted('repliesBeforeWrite', () => killsAfterReplies(FIRST, 'no')),
    /is lost/,
  ),
);

test('while the disk of a single server hangs, only its writers wait', () => {
  const s = new SimCluster({ seed: 1, nodes: 1, partitions: 8, appendfsync: 'everysec' });
  return s.play(async () => {
    const [server] = s.machines;
    const reader = await connect(s, server);
    await reader('SET old 1');
    const answered: string[] = [];
    const send = async (...lines: string[]) => {
      const replies = (await connect(s, server))(...lines);
      void replies.then(() => answered.push(lines[0]));
      await s.time.sleep(50);
      return { replies };
    };
    const popper = await send('BLPOP jobs 0');
    server.disk.hang = { parts: ['journal'], onlySyncs: false };
    const writers = [popper, await send('RPUSH jobs x', 'GET old'), await send('MULTI', 'INCR n', 'EXEC')];
    await s.time.sleep(5000);
    assert.deepEqual([await reader('GET old', 'PING'), answered], [['1', 'PONG'], []]);
    server.disk.endHang();
    const replies = await Promise.all(writers.map(({ replies }) => replies));
    assert.deepEqual(replies, [[['jobs', 'x']], [1, '1'], ['OK', 'QUEUED', [1]]]);
    s.kill(server);
    await restart(s, server);
    assert.deepEqual(await (await connect(s, server))('GET n', 'LLEN jobs'), ['1', 0]);
  });
});

test('a write that the disk refuses gets no OK', () => {
  const s = new SimCluster({ seed: 1, nodes: 1, partitions: 8, appendfsync: 'everysec' });
  return s.play(async () => {
    const [server] = s.machines;
    await s.ask(server, ['SET', 'old', '1']);
    server.disk.failing = 'EIO';
    assert.notEqual((await s.ask(server, ['SET', 'new', '1'])).kind, 'ok');
    assert.deepEqual(await s.ask(server, ['GET', 'old']), { kind: 'ok', reply: '1' });
    server.disk.failing = null;
    await s.time.sleep(2000);
    assert.deepEqual(await s.ask(server, ['SET', 'new', '2']), { kind: 'ok', reply: 'OK' });
  });
});
