// @isolation simulated
/** Tests that huge values leave room for their copies, and that the clients go on meanwhile. */

import assert from 'node:assert/strict';
import { type Machine, SimCluster } from '../../sim/cluster.ts';
import { longTest, test } from '../../sim/effort.ts';
import { GroupScene } from '../../sim/scenes/group-scene.ts';

const VALUE_BYTES = 1_100_000;
const LIMIT_BYTES = 10 * VALUE_BYTES;
const KEYS = Array.from({ length: 8 }, (_, i) => `k${i}`);
const textOf = (key: string) => key.padEnd(VALUE_BYTES, '.');

for (const [kind, write, read, ...field] of [
  ['strings', 'SET', 'GET'],
  ['fields', 'HSET', 'HGET', 'f'],
])
  test(`huge ${kind} that fit the budget only without their copies stay on disk`, async () => {
    const cluster = new SimCluster({ seed: 1, nodes: 1 });
    const [machine] = cluster.machines;
    const ask = async (...words: string[]) => {
      const outcome = await cluster.ask(machine, words, 20_000);
      return outcome.kind === 'ok' ? outcome.reply : outcome.message;
    };
    const scene = async () => {
      assert.ok(await cluster.startAll());
      const { store } = machine.server!;
      const { accounts } = store.keys;
      store.setMemoryLimit(LIMIT_BYTES, LIMIT_BYTES);
      accounts.hugeBytes = VALUE_BYTES / 2;
      for (const key of KEYS) assert.equal(await ask(write, key, ...field, textOf(key)), write === 'SET' ? 'OK' : 1);
      for (const key of KEYS) {
        assert.equal(await ask(read, key, ...field), textOf(key));
        assert.ok(accounts.bytes < LIMIT_BYTES / 2, `${accounts.bytes} bytes`);
      }
      assert.ok(accounts.reservedBytes > 0);
      assert.equal(await ask('FLUSHALL'), 'OK');
      assert.equal(accounts.reservedBytes, 0);
      assert.equal(await ask('CONFIG', 'SET', 'maxmemory', '1gb', 'maxmemory-policy', 'allkeys-lru'), 'OK');
      assert.ok(Number.isFinite(accounts.hugeBytes), 'the huge writes of a cache wait for room too');
      accounts.hugeBytes = VALUE_BYTES / 2;
      await ask(write, KEYS[0], ...field, textOf(KEYS[0]));
      assert.ok(accounts.bytes > VALUE_BYTES);
      assert.equal(accounts.reservedBytes, 0);
    };
    await cluster.time.until(scene(), 600_000);
    assert.deepEqual(cluster.problems, []);
  });

for (const [where, prefix] of [
  ['ordinary keys', 'plain:'],
  ['a group', 'balance:'],
])
  test(`huge writes to ${where} that other nodes forward wait while their coordinator's checkpoints hang`, () => {
    const s = new GroupScene(3);
    return s.play(async () => {
      const keys = KEYS.map((key) => `${prefix}{tag}${key}`);
      await s.msUntilWritable(s.machines[0]);
      const coordinates = ({ server }: Machine) =>
        server!.routing!.cluster.routeOf(server!.store.keys.groups.slotOf(keys[0])).coordinator === null;
      const coordinator = s.machines.find(coordinates)!;
      const origin = s.machines.find((machine) => machine !== coordinator)!;
      const { store } = coordinator.server!;
      store.setMemoryLimit(LIMIT_BYTES, LIMIT_BYTES);
      store.keys.accounts.hugeBytes = VALUE_BYTES / 2;
      coordinator.disk.hang = { parts: ['rows'], onlySyncs: false };
      const writes = (async () => {
        for (const key of keys) assert.equal(await s.call(origin, 'SET', key, textOf(key)), 'OK');
      })();
      await s.time.sleep(1500);
      // Each value counts four times, so the fourth takes the keys beyond 1.25 times their limit.
      assert.equal(Math.floor(store.keys.accounts.bytes / VALUE_BYTES), 4);
      coordinator.disk.endHang();
      await writes;
      for (const key of keys) assert.equal(await s.call(origin, 'STRLEN', key), VALUE_BYTES);
    });
  });

for (const nodes of [1, 3])
  test(`a transaction or script whose short commands make too many large values is undone on ${nodes} nodes`, () => {
    const s = new GroupScene(nodes, { settings: [] });
    return s.play(async () => {
      const [machine] = s.machines;
      for (const { server } of s.machines) server!.memory = { ...server!.memory, command: 1e6, objects: 4e6 };
      const keys = Array.from({ length: 20 }, (_, i) => `{day}${i}`);
      const client = s.client();
      const call = (...words: string[]) => client.call(machine.address, words, 10_000);
      await call('MULTI');
      for (const key of keys) await call('SETBIT', key, '4000000', '1');
      const script = "for _, key in ipairs(KEYS) do redis.call('SETBIT', key, 4000000, 1) end";
      for (const outcome of [await call('EXEC'), await call('EVAL', script, '20', ...keys)])
        assert.match(JSON.stringify(outcome), /the script or transaction writes more/);
      assert.equal(await s.call(machine, 'EXISTS', ...keys), 0);
    });
  });

longTest('every node reserves memory while it prepares a huge copy of small items, and then releases it', () => {
  const s = new GroupScene(3, { settings: [] });
  return s.play(async () => {
    const items = Array.from({ length: 20_000 }, (_, i) => String(i).padEnd(VALUE_BYTES / 20_000));
    await s.call(s.machines[0], 'RPUSH', '{tag}list', ...items);
    await s.time.sleep(1000);
    const stores = s.machines.map(({ server }) => server!.store);
    const reserving = new Set();
    for (const { keys, slicer } of stores) {
      keys.accounts.hugeBytes = VALUE_BYTES / 2;
      slicer['pause'] = () => {
        if (keys.accounts.reservedBytes > VALUE_BYTES) reserving.add(keys);
        return s.time.sleep(1);
      };
    }
    assert.equal(await s.call(s.machines[0], 'COPY', '{tag}list', '{tag}copy'), 1);
    await s.time.sleep(1000);
    assert.equal(reserving.size, 3);
    for (const { keys } of stores) assert.equal(keys.accounts.reservedBytes, 0);
  });
});

longTest('a replica that has missed huge copies applies one at a time, whichever nodes send them', (t) => {
  const s = new GroupScene(3, { settings: [] });
  return s.play(async () => {
    const [first, , late] = s.machines;
    const items = Array.from({ length: 20_000 }, (_, i) => String(i).padEnd(VALUE_BYTES / 20_000));
    await s.call(first, 'RPUSH', 'list', ...items);
    await s.time.sleep(1000);
    const { store, routing } = late.server!;
    store.keys.accounts.hugeBytes = VALUE_BYTES / 2;
    store.slicer['pause'] = () => s.time.sleep(20);
    const { receiver } = routing!.cluster.stateTransfer;
    const applyFrame = receiver['applyFrame'].bind(receiver);
    const huge = { senders: new Set(), running: 0, most: 0 };
    t.mock.method(receiver, 'applyFrame' as never, async (...frame: Parameters<typeof applyFrame>) => {
      const [peer, , start, end] = frame;
      if (end - start < VALUE_BYTES) return applyFrame(...frame);
      huge.senders.add(peer);
      huge.most = Math.max(huge.most, ++huge.running);
      await applyFrame(...frame).finally(() => huge.running--);
    });
    s.isolate(late);
    await s.time.sleep(5000);
    for (const key of KEYS.slice(0, 4)) assert.equal(await s.call(first, 'COPY', 'list', key), 1);
    await s.heal();
    await s.time.sleep(20_000);
    assert.deepEqual([huge.senders.size, huge.most], [2, 1]);
    assert.equal(await s.call(late, 'DEBUG', 'DIGEST'), await s.call(first, 'DEBUG', 'DIGEST'));
  });
});
