// @isolation simulated
/** Cluster clients follow the ring (`server/routing/redirects`). */
import assert from 'node:assert/strict';
import { slotOf } from '../../../ring/slots.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { test } from '../../effort.ts';

const KEYS = Array.from({ length: 40 }, (_, i) => `key${i}`);

test('a node says MOVED for what the ring has taken from it, to those who can follow', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: 32, n: 4, settings: [['databases', '2']] });
  /** The replies on a new connection. */
  const ask = async ({ address }: Machine, ...lines: string[]) => {
    const outcomes = await cluster.client().pipeline(
      address,
      lines.map((line) => line.split(' ')),
      5000,
    );
    return outcomes.map((x) => (x.kind === 'ok' ? x.reply : x.message));
  };
  const moved = (key: string) => `MOVED ${slotOf(key)} ${cluster.homes(key)[0].address}`;
  await cluster.play(async () => {
    const before = new Map(KEYS.map((key) => [key, cluster.homes(key)[0]]));
    const newcomer = await cluster.join();
    assert.ok(await cluster.ready(60_000));
    await cluster.time.sleep(1000);
    const key = KEYS.find((k) => cluster.homes(k)[0] === newcomer)!;
    const former = before.get(key)!;
    const kept = KEYS.find((k) => cluster.homes(k)[0] === former)!;
    const [incr, get] = [`INCR ${key}`, `GET ${key}`];
    assert.deepEqual(await ask(former, incr), [1]);

    for (const m of cluster.machines) await ask(m, 'CONFIG SET cluster-redirects yes');
    for (const line of [incr, get, `MGET ${key} ${kept}`, `BLPOP ${key} 0`, `EVAL return 1 ${key}`])
      assert.deepEqual(await ask(former, line), [moved(key)], line);
    assert.match((await ask(former, 'MULTI', incr, 'EXEC')).join(), /^OK,MOVED .*,EXECABORT/);
    assert.deepEqual(await ask(former, 'READONLY', get, incr, 'READWRITE', get), [
      'OK',
      '1',
      moved(key),
      'OK',
      moved(key),
    ]);
    assert.deepEqual(await ask(newcomer, incr, `INCR ${kept}`), [2, 1]);
    assert.deepEqual((await ask(former, 'MULTI', `INCR ${kept}`, incr, 'EXEC')).at(-1), [2, 3]);
    assert.deepEqual((await ask(former, `WATCH ${kept}`, 'MULTI', incr, 'EXEC')).at(-1), [4]);
    assert.deepEqual(await ask(former, 'DYNAMO ALLKEYS', incr), ['OK', 5]);
    assert.deepEqual(await ask(former, 'SELECT 1', incr), ['OK', 1]);

    await cluster.stop(newcomer);
    assert.deepEqual(await ask(former, incr), [6]);
  });
});
