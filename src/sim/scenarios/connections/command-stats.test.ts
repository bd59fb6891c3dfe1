// @isolation simulated
/** What the operator of a node sees of its clients' commands, when other nodes run them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Machine } from '../../cluster.ts';
import { Scene } from '../../scene.ts';
import type { SimClient } from '../../world/client.ts';

const KEYS = Array.from({ length: 24 }, (_, i) => `r${i}`);
const TIMEOUT_MS = 3000;

/** Plays on three nodes, by way of the first. Of the keys, some are coordinated by each. */
async function play(scene: (s: Scene, at: Machine, others: Machine[], client: SimClient) => Promise<void>) {
  const s = new Scene({ seed: 3, nodes: 3, partitions: 64 });
  await s.play(async () => {
    const [at, ...others] = s.cluster.machines;
    await scene(s, at, others, s.cluster.client());
    assert.ok(Number(at.server!.routing!.stats.forwarded) > 0);
  });
}

function callsOf(machine: Machine, name: string): [calls: number, timed: number, failed: number] {
  const { stat } = machine.server!.dispatch.table.all.find((c) => c.fullName === name)!;
  return [stat.calls, stat.cumulative().at(-1)?.[1] ?? 0, stat.failed];
}

test('the node that is asked counts a command, and no other', async () => {
  await play(async (_, at, others, client) => {
    for (const key of KEYS) await client.call(at.address, ['SET', key, 'x'], TIMEOUT_MS);
    await client.pipeline(
      at.address,
      KEYS.map((key) => ['INCR', key]),
      TIMEOUT_MS,
    );
    await client.call(at.address, ['DEL', ...KEYS], TIMEOUT_MS);
    const transaction = [['MULTI'], ['SET', KEYS[0], 'y'], ['SET', KEYS[0], 'z'], ['EXEC']];
    for (const key of KEYS)
      await client.pipeline(
        at.address,
        transaction.map((args) => args.map((x) => (x === KEYS[0] ? key : x))),
        TIMEOUT_MS,
      );
    const n = KEYS.length;
    assert.deepEqual(callsOf(at, 'set'), [3 * n, 3 * n, 0]);
    assert.deepEqual(callsOf(at, 'incr'), [n, n, n]);
    assert.deepEqual(callsOf(at, 'exec'), [n, n, 0]);
    assert.deepEqual(callsOf(at, 'del'), [1, 1, 0]);
    assert.equal(at.server!.stats.errors.get('ERR'), n);
    for (const other of others) {
      for (const name of ['set', 'incr', 'exec', 'del']) assert.deepEqual(callsOf(other, name), [0, 0, 0], name);
      assert.equal(other.server!.stats.errors.size, 0);
    }
  });
});

test('MONITOR shows what clients ask of the node, and not what others do', async () => {
  await play(async (s, at, others, client) => {
    // the places of replies that do not come are taken by what the monitor is shown
    const places = KEYS.flatMap(() => [['CLIENT', 'REPLY', 'SKIP'], ['PING']]);
    const monitors = [at, ...others].map((m) =>
      s.cluster.client().pipeline(m.address, [['MONITOR'], ...places], TIMEOUT_MS),
    );
    await s.sleep(100);
    for (const key of KEYS) await client.call(at.address, ['SET', key, 'x'], TIMEOUT_MS);
    await client.call(at.address, ['MGET', ...KEYS], TIMEOUT_MS);
    const [shown, ...elsewhere] = (await Promise.all(monitors)).map((outcomes) =>
      outcomes.flatMap((o) => (o.kind === 'ok' ? [String(o.reply).replace(/^.*?\] /, '')] : [])),
    );
    assert.deepEqual(shown, [
      'OK',
      ...KEYS.map((key) => `"SET" "${key}" "x"`),
      `"MGET" ${KEYS.map((key) => `"${key}"`).join(' ')}`,
    ]);
    for (const lines of elsewhere) assert.deepEqual(lines, ['OK']);
  });
});

test('CLIENT REPLY is about what other nodes reply, too', async () => {
  await play(async (_, at, __, client) => {
    const sets = KEYS.map((key) => ['SET', key, 'x']);
    const skipped = KEYS.flatMap((key) => [
      ['CLIENT', 'REPLY', 'SKIP'],
      ['GET', key],
    ]);
    const outcomes = await client.pipeline(
      at.address,
      [['CLIENT', 'REPLY', 'OFF'], ...sets, ['MSET', ...KEYS.flatMap((key) => [key, 'y'])], ['CLIENT', 'REPLY', 'ON']]
        .concat(skipped)
        .concat(KEYS.map((key) => ['GET', key])),
      TIMEOUT_MS,
    );
    const replies = outcomes.flatMap((o) => (o.kind === 'ok' ? [o.reply] : []));
    assert.deepEqual(replies, ['OK', ...KEYS.map(() => 'y')]);
  });
});

test('a command that answers later took until then', async () => {
  const s = new Scene({ seed: 4, nodes: 1, settings: [['latency-monitor-threshold', '100']] });
  await s.play(async () => {
    const [at] = s.cluster.machines;
    const { stats } = at.server!;
    const client = s.cluster.client();
    await client.call(at.address, ['DEBUG', 'SLEEP', '0.2'], TIMEOUT_MS);
    await client.pipeline(at.address, [['MULTI'], ['DEBUG', 'SLEEP', '0.3'], ['EXEC']], TIMEOUT_MS);
    const slow = stats.slowlog.map((e) => [...e.args, Math.floor(e.usec / 100_000)]);
    assert.deepEqual(slow, [
      ['DEBUG', 'SLEEP', '0.2', 2],
      ['DEBUG', 'SLEEP', '0.3', 3],
    ]);
    assert.ok(stats.events.get('command')!.max >= 300);
    assert.deepEqual(callsOf(at, 'debug'), [2, 2, 0]);
  });
});
