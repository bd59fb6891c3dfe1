// @isolation simulated
/** DYNAMO SIBLINGS lists exactly the keys of which DGET gives several values, or gives an error. */
import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';
import type { Reply } from '../../world/client.ts';

const KEYS = 200;
const PARTITIONS = 64;
/** Longer than what a key's own row holds. */
const LONG = 'x'.repeat(20_000);

/** Sends a command over one connection. An error is given as its text. */
type Call = (...args: string[]) => Promise<Reply>;

function connect(s: Scene, at: Machine): Call {
  const client = s.cluster.client();
  return async (...args) => {
    const outcome = await client.call(at.address, args, 20_000);
    return outcome.kind === 'ok' ? outcome.reply : outcome.message;
  };
}

async function walk(call: Call, ...options: string[]): Promise<string[]> {
  const found: string[] = [];
  let cursor = '0';
  do {
    const reply = await call('DYNAMO', 'SIBLINGS', cursor, ...options);
    assert.ok(Array.isArray(reply), String(reply));
    found.push(...(reply[1] as string[]));
    cursor = reply[0] as string;
  } while (cursor !== '0');
  return found.sort();
}

/** Writes keys of many forms, and returns the names of those with siblings. */
async function fill(call: Call): Promise<string[]> {
  const plain = Array.from({ length: KEYS }, (_, i) => `k${i}`);
  const forked = plain.filter((_, i) => i % 10 === 0);
  for (const key of plain) await call('SET', key, 'x');
  for (const key of [...forked, 'settled', 'settled', 'deleted', 'deleted', 'counted', 'counted'])
    await call('DSET', key, '1');
  for (const line of ['SET settled 2', 'DEL deleted', 'INCR counter', 'DSET expired 1', 'DSET expired 2 PX 100'])
    await call(...line.split(' '));
  for (const key of ['long', 'long', 'long-alone']) await call('DSET', key, LONG);
  await call('APPEND', 'long-alone', 'y');
  await call('HSET', 'hash', 'a', LONG, 'b', LONG);
  await call('SADD', 'set', 'a', 'b');
  return [...forked, 'counted', 'long'].sort();
}

for (const [nodes, enabled] of [
  [1, 'no'],
  [3, 'yes'],
  [5, 'no'],
] as const)
  (nodes === 3 ? test : longTest)(
    `each of ${nodes} nodes lists them all, from memory and from disk (cluster-enabled ${enabled})`,
    async () => {
      const s = new Scene({
        seed: nodes,
        nodes,
        partitions: PARTITIONS,
        settings: [
          ['cluster-enabled', enabled],
          ['databases', '2'],
        ],
      });
      await s.play(async () => {
        const { machines } = s.cluster;
        const call = connect(s, machines[0]);
        const forked = await fill(call);
        await s.sleep(1000);
        for (const m of machines) assert.deepEqual(await walk(connect(s, m), 'COUNT', '30'), forked);
        assert.deepEqual(await walk(call, 'MATCH', 'l*', 'COUNT', '1000'), ['long']);
        assert.notEqual(
          ((await call('DYNAMO', 'SIBLINGS', '0', 'COUNT', '25')) as Reply[])[0],
          '0',
          'a step is bounded',
        );

        for (const { server } of machines) {
          await server!.store.reload();
          server!.store.keyCache.limit = -1;
        }
        const loads = () => machines.map(({ server }) => server!.store.keyCache.loads);
        const before = loads();
        for (const m of machines) assert.deepEqual(await walk(connect(s, m)), forked, 'cold');
        assert.deepEqual(loads(), before);
        assert.ok(
          machines.every((m) => !s.has(m, 'long')),
          'they have stayed on disk',
        );
        for (const { server } of machines) server!.store.keyCache.limit = Number.MAX_SAFE_INTEGER;

        // what is in memory counts, and not its older row
        await call('SET', 'long', 'short');
        await call('DSET', 'k1', 'y');
        const now = [...forked.filter((key) => key !== 'long'), 'k1'].sort();
        assert.deepEqual(await walk(call), now);
        if (nodes > 1) s.cluster.kill(machines[1]);
        assert.deepEqual(await walk(call), now);
        assert.equal(await call('SELECT', '1'), 'OK');
        assert.deepEqual(await walk(call), []);
      });
    },
  );

test('it finds what both sides of a cut have written', async () => {
  const s = new Scene({ seed: 1, nodes: 3, partitions: PARTITIONS });
  await s.play(async () => {
    const [a, b, c] = s.cluster.machines;
    const call = connect(s, a);
    for (const other of [a, b]) s.cut(c, other);
    await s.sleep(10_000);
    for (const m of [a, c]) assert.equal(await connect(s, m)('SET', 'x', m.address), 'OK');
    for (const other of [a, b]) s.heal(c, other);
    await s.sleep(15_000);
    assert.deepEqual(await walk(call), ['x']);
    assert.deepEqual(await call('SCAN', '0'), ['0', ['x']]);
  });
});

longTest('it has the errors and the rights of SCAN, and runs in transactions and scripts', async () => {
  const s = new Scene({ seed: 1, nodes: 3, partitions: PARTITIONS });
  await s.play(async () => {
    const call = connect(s, s.cluster.machines[0]);
    const siblings = (...args: string[]) => call('DYNAMO', 'SIBLINGS', ...args);
    for (const value of ['a', 'b']) await call('DSET', 'x', value);
    for (const args of [['x'], ['0', 'COUNT', '0'], ['0', 'COUNT', 'x'], ['0', 'MATCH'], ['18446744073709551615']])
      assert.deepEqual(await siblings(...args), await call('SCAN', ...args));
    assert.equal(await siblings('0', 'TYPE', 'string'), 'ERR syntax error');
    await call('MULTI');
    await siblings('0');
    assert.deepEqual(await call('EXEC'), [['0', ['x']]]);
    assert.deepEqual(await call('EVAL', "return redis.call('DYNAMO', 'SIBLINGS', 0)", '0'), ['0', ['x']]);
    for (const rules of ['+@read', '+@keyspace', '+@write', '+@all -@keyspace', '+@all -@dangerous', '+@all -@slow']) {
      await call('ACL', 'SETUSER', 'u', 'reset', ...rules.split(' '));
      const may = async (...command: string[]) => (await call('ACL', 'DRYRUN', 'u', ...command, '0')) === 'OK';
      assert.equal(await may('DYNAMO', 'SIBLINGS'), await may('SCAN'), rules);
    }
  });
});
