// @isolation simulated
/** Expired keys disappear from all nodes soon, whichever node coordinates them, and leave nothing behind. */

import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';

const KEYS = 1800;
const CLIENTS = 20;
/** `expire-settle`, by default, and what it may take beyond that. */
const SETTLE_MS = 5000;
const SOON_MS = 3000;
/** A node that is lost is missed, and others have read what it coordinated. */
const TAKEN_OVER_MS = 5000;
/** Tombstones go when they are old enough and all nodes agree on that. */
const REAPED_MS = 90_000;

async function write(s: Scene, keys = KEYS): Promise<void> {
  const { machines } = s.cluster;
  const writeSome = async (c: number) => {
    const client = s.cluster.client();
    const call = async (...args: string[]) => {
      const outcome = await client.call(machines[c % 3].address, args, 8000);
      assert.equal(outcome.kind, 'ok', `${args}: ${JSON.stringify(outcome)}`);
    };
    for (let i = c; i < keys; i += CLIENTS) {
      const ms = String(34_000 + i);
      if (i % 3 === 0) {
        await call('HSET', `hash:${i}`, 'a', '1', 'b', '2');
        await call('HPEXPIRE', `hash:${i}`, ms, 'FIELDS', '2', 'a', 'b');
      } else await call('SET', `key:${i}`, 'value', 'PX', ms);
    }
    if (c === 0) await call('SET', 'stays', 'value');
  };
  await Promise.all(Array.from({ length: CLIENTS }, (_, c) => writeSome(c)));
}

function held(m: Machine): { keys: number; expires: number; inMemory: number } {
  const db = m.server!.store.keys.databasesByNumber[0];
  return { keys: db.keys, expires: db.expires, inMemory: db.shards.reduce((n, shard) => n + shard.size, 0) };
}

longTest('three nodes: keys and fields that live for more than half a minute', async () => {
  const s = new Scene({ seed: 5, nodes: 3, partitions: 16, appendfsync: 'everysec' });
  await s.play(async () => {
    await write(s);
    await s.sleep(30_000);
    for (const m of s.cluster.machines) assert.equal(held(m).keys, KEYS + 1);
    await s.sleep(7000);
    for (const m of s.cluster.machines) {
      const outcome = await s.cluster.client().call(m.address, ['DBSIZE'], 8000);
      assert.deepEqual(outcome, { kind: 'ok', reply: 1 }, 'all hide them');
    }
    await s.sleep(SETTLE_MS + SOON_MS);
    for (const m of s.cluster.machines) assert.deepEqual([held(m).keys, held(m).expires], [1, 0]);
    await s.sleep(REAPED_MS);
    for (const m of s.cluster.machines) assert.equal(held(m).inMemory, 1);
  });
});

for (const keys of [90, KEYS])
  longTest(`three nodes: the coordinator of some of ${keys} keys is lost when they fall due`, async () => {
    const s = new Scene({ seed: 6, nodes: 3, partitions: 16, appendfsync: 'everysec' });
    await s.play(async () => {
      await write(s, keys);
      await s.sleep(30_000);
      const [lost, ...others] = s.cluster.machines;
      s.cluster.kill(lost);
      await s.sleep(7000 + SETTLE_MS + SOON_MS + TAKEN_OVER_MS);
      for (const m of others) {
        assert.equal(held(m).keys, keys + 1, 'it may have prolonged them');
        assert.deepEqual(await s.cluster.ask(m, ['DBSIZE']), { kind: 'ok', reply: 1 });
        await s.cluster.ask(m, ['CONFIG', 'SET', 'expire-wait', '20']);
      }
      await s.sleep(10_000);
      for (const m of others) assert.deepEqual([held(m).keys, held(m).expires], [1, 0]);
    });
  });

test('the smaller side of a cut removes nothing, however long it waits', async () => {
  const s = new Scene({ seed: 7, nodes: 3, partitions: 4, settings: [['expire-wait', '5']] });
  await s.play(async () => {
    const [alone, ...others] = s.cluster.machines;
    await s.cluster.ask(alone, ['SET', 'session', 'ada', 'EX', '3']);
    await s.sleep(100);
    for (const m of others) s.cut(alone, m);
    await s.sleep(20_000);
    assert.deepEqual(
      s.cluster.machines.map((m) => held(m).keys),
      [1, 0, 0],
    );
  });
});

test('listeners hear once of each expiry, and do not wait for a member that is away', async () => {
  const s = new Scene({ seed: 8, nodes: 3, partitions: 16, settings: [['notify-keyspace-events', 'Ex']] });
  await s.play(async () => {
    const [first, second, away] = s.cluster.machines;
    const keys = Array.from({ length: 20 }, (_, i) => `timer:${i}`).sort();
    const heard: string[] = [];
    const listener = s.cluster.client();
    listener.onMessage = (message) => heard.push(String((message as string[]).at(-1)));
    await listener.call(first.address, ['SUBSCRIBE', '__keyevent@0__:expired'], 4000);
    for (const [i, key] of keys.entries()) {
      await s.cluster.ask(second, i % 2 === 0 ? ['SET', key, 'v'] : ['SADD', key, 'v']);
      await s.cluster.ask(second, ['EXPIRE', key, '2']);
    }
    s.cluster.kill(away);
    await s.sleep(2000 + SETTLE_MS + SOON_MS);
    assert.deepEqual(heard.toSorted(), keys);
    await s.cluster.start(away);
    await s.until('they are removed', () => s.cluster.machines.every((m) => held(m).keys === 0), 30_000);
    await s.sleep(1000);
    assert.deepEqual(heard.toSorted(), keys);
  });
});
