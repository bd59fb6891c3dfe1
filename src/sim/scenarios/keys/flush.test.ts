// @isolation simulated
/** A flush while the cluster is written to: nothing of what was there before is seen again, and all replicas agree. */
import assert from 'node:assert/strict';
import { COUNTS_PER_MS } from '../../../causality/clock.ts';
import { longTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';

const ROUNDS = 8;
const KEYS = 12;
const CLIENTS = 9;
/** More than can be counted while a flush is under way. */
const OLD = 1_000_000;

longTest('nothing survives a flush in what is written at the same time', async () => {
  const s = new Scene({ seed: 11, nodes: 3, partitions: 16, appendfsync: 'everysec' });
  const survived: string[] = [];
  await s.play(async () => {
    const { machines } = s.cluster;
    const numbers = Array.from({ length: KEYS }, (_, i) => `x${i}`);
    const texts = Array.from({ length: KEYS }, (_, i) => `y${i}`);
    const long = `z0`;
    const filler = 'o'.repeat(10_000);
    for (let round = 0; round < ROUNDS; round++) {
      const client = s.cluster.client();
      const call = async (...args: string[]) => {
        const outcome = await client.call(machines[round % 3].address, args, 8000);
        assert.equal(outcome.kind, 'ok', `${args[0]}: ${JSON.stringify(outcome).slice(0, 200)}`);
        return outcome.kind === 'ok' ? String(outcome.reply) : '';
      };
      for (const key of numbers) await call('INCRBY', key, String(OLD));
      for (const key of texts) await call('SET', key, 'oooooooo');
      await call('SET', long, filler);
      let isOver = false;
      const write = async (c: number) => {
        const own = s.cluster.client();
        const { address } = machines[c % 3];
        for (let n = c; !isOver; n++) {
          const i = n % KEYS;
          await own.call(address, ['INCR', numbers[i]], 8000);
          await own.call(address, ['SETRANGE', texts[i], String(n % 8), 'n'], 8000);
          await own.call(address, ['APPEND', texts[(i + 5) % KEYS], 'n'], 8000);
          await own.call(address, ['SETRANGE', long, String((n * 997) % 10_000), 'n'], 8000);
          await own.call(address, ['EXPIRE', texts[(i + 3) % KEYS], '1000'], 8000);
        }
      };
      const writers = Array.from({ length: CLIENTS }, (_, c) => write(c));
      await s.sleep(20 + 3 * round);
      assert.equal(await call('FLUSHALL'), 'OK');
      await s.sleep(20);
      isOver = true;
      await Promise.all(writers);
      for (const m of machines)
        for (const key of [...numbers, ...texts, long]) {
          const value = (await s.ask(m, 'get', ['GET', key])).reply ?? '';
          if (value.includes('o') || Number(value) >= OLD)
            survived.push(`round ${round}: ${key} ${value.slice(0, 40)}`);
        }
    }
  });
  assert.deepEqual(survived.slice(0, 3), []);
});

test('a flush reaches what a node has written whose clock is ahead after a crash', async () => {
  const s = new Scene({ seed: 12, nodes: 4, partitions: 16, appendfsync: 'everysec' });
  const left: string[] = [];
  await s.play(async () => {
    const { cluster } = s;
    // the one that is asked to flush has no part in these keys, and so has not heard of that clock
    const [crashed, ...others] = cluster.homes('k0');
    const asked = cluster.machines.find((m) => m !== crashed && !others.includes(m))!;
    const keys = Array.from({ length: 200 }, (_, i) => `k${i}`).filter((key) => {
      const homes = cluster.homes(key);
      return homes[0] === crashed && !homes.includes(asked);
    });
    cluster.kill(crashed);
    await s.sleep(100);
    await cluster.start(crashed);
    assert.ok(await cluster.ready(60_000));
    const client = cluster.client();
    const call = (...args: string[]) => client.call(asked.address, args, 8000);
    for (const key of keys) assert.deepEqual(await call('SET', key, 'old'), { kind: 'ok', reply: 'OK' });
    assert.deepEqual(await call('FLUSHALL'), { kind: 'ok', reply: 'OK' });
    for (const key of keys) {
      const outcome = await call('GET', key);
      if (outcome.kind !== 'ok' || outcome.reply !== null) left.push(`${key}: ${JSON.stringify(outcome)}`);
    }
  });
  assert.deepEqual(left, []);
});

test('what is written behind a flush stays, though that has to wait for rows and is ahead of the time', async () => {
  const s = new Scene({ seed: 13, nodes: 3, partitions: 16, appendfsync: 'everysec' });
  let value: unknown = null;
  await s.play(async () => {
    const { store, flushes } = s.cluster.machines[0].server!;
    const { keys } = store;
    const floor = keys.clock.next() + 5000 * COUNTS_PER_MS;
    const taken = flushes.onFloors('another', { databases: [{ index: 0, floor }], by: '' });
    const { db, key, slot } = store.placeOf(keys.databases[0], 'r1');
    keys.strings.set(db, keys.objectOf(db, key, slot), key, slot, 'new', 0);
    await taken;
    value = keys.objectOf(db, key, slot)?.text() ?? null;
  });
  assert.equal(value, 'new');
});
