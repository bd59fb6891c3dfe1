// @isolation simulated
/** Commands about all keys return all of them or an error, while nodes pause, die or are suspected. */
import assert from 'node:assert/strict';
import { type Machine, SimCluster } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';

const KEYS = 300;

for (const nodes of [3, 5])
  longTest(`all keys of ${nodes} nodes are there while one pauses, and when it has died`, async () => {
    const s = new Scene({ seed: 3, nodes, partitions: 64, appendfsync: 'everysec' });
    await s.play(async () => {
      const { cluster } = s;
      const [asked, absent] = cluster.machines;
      const call = async (at: Machine, ...args: string[]) => {
        const outcome = await cluster.client().call(at.address, args, 20_000);
        assert.equal(outcome.kind, 'ok', `${args[0]}: ${JSON.stringify(outcome)}`);
        return outcome.kind === 'ok' ? outcome.reply : null;
      };
      for (let i = 0; i < KEYS; i++) await call(asked, 'SET', `k${i}`, 'x');
      await s.sleep(1000);
      const all = async (when: string) => {
        assert.equal(((await call(asked, 'KEYS', '*')) as string[]).length, KEYS, when);
        assert.equal(await call(asked, 'DBSIZE'), KEYS, when);
        const found = new Set<string>();
        let cursor = '0';
        do {
          const [next, keys] = (await call(asked, 'SCAN', cursor, 'COUNT', '50')) as [string, string[]];
          for (const key of keys) found.add(key);
          cursor = next;
        } while (cursor !== '0');
        assert.equal(found.size, KEYS, when);
      };
      await all('calm');
      cluster.pause(absent);
      await all('one has just stalled');
      await s.sleep(3000);
      await all('one stalls');
      cluster.resume(absent);
      await all('it goes on');
      cluster.kill(absent);
      await all('it has died');
    });
  });

test('KEYS shows what a borrower has written and answered, though its coordinator is the last to get it', () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3 });
  return cluster.play(async () => {
    const { machines, network, time } = cluster;
    const [holder, grantor] = machines;
    const keyOf = (m: Machine) => Array.from({ length: 99 }, (_, i) => `k${i}`).find((k) => cluster.homes(k)[0] === m)!;
    await time.sleep(2000);
    network.setFaults(holder.host, grantor.host, { ...network.faults, delay: { kind: 'fixed', ms: 40 } });
    await cluster.ask(holder, ['SET', keyOf(holder), 'v']);
    assert.deepEqual(await cluster.ask(holder, ['RENAME', keyOf(holder), keyOf(grantor)]), {
      kind: 'ok',
      reply: 'OK',
    });
    assert.equal(holder.server!.routing!.stats.leaseHolders, 1);
    assert.deepEqual(await cluster.ask(grantor, ['KEYS', '*']), { kind: 'ok', reply: [keyOf(grantor)] });
  });
});

for (const settings of [[], [['linearizable-keys', 'all', '*']]])
  (settings.length === 0 ? test : longTest)(
    `every node answers for all keys within a transaction or script, ${settings.length} groups`,
    () => {
      const cluster = new SimCluster({ seed: 1, nodes: 3, settings });
      return cluster.play(async () => {
        await cluster.time.sleep(2000);
        for (const [i, { address }] of cluster.machines.entries()) {
          const commands = [
            ['MULTI'],
            ['KEYS', 'other'],
            ['SET', 'k', 'v'],
            ['EXEC'],
            ['SET', `k${i}`, 'v'],
            ['EVAL', "return redis.call('DBSIZE')", '0'],
            ['SCAN', '-1'],
          ];
          const outcomes = await cluster.client().pipeline(address, commands, 5000);
          assert.deepEqual(
            outcomes.slice(3).map((outcome) => (outcome.kind === 'ok' ? outcome.reply : outcome.message)),
            [[[], 'OK'], 'OK', i + 2, ['0', []]],
          );
        }
      });
    },
  );

test('SCAN loads no key from disk to find its type', () => {
  const cluster = new SimCluster({ seed: 1, nodes: 2, partitions: 4 });
  return cluster.play(async () => {
    const [asked] = cluster.machines;
    const stores = cluster.machines.map((m) => m.server!.store);
    const strings = Array.from({ length: 50 }, (_, i) => `k${i}`);
    await cluster.ask(asked, ['MSET', ...strings.flatMap((key) => [key, 'v'])]);
    await cluster.ask(asked, ['SADD', 'set', 'member']);
    for (const store of stores) {
      await store.reload();
      // A node with room would load whole partitions.
      Object.defineProperty(store.keyCache.partitions, 'hasRoom', { value: false });
    }
    const scan = async (...options: string[]) => {
      const found: string[] = [];
      let cursor = '0';
      do {
        const outcome = await cluster.ask(asked, ['SCAN', cursor, ...options]);
        assert.ok(outcome.kind === 'ok');
        const [next, keys] = outcome.reply as [string, string[]];
        found.push(...keys);
        cursor = next;
      } while (cursor !== '0');
      return found.sort();
    };
    const loads = () => stores.map((store) => store.keyCache.loads);
    const before = loads();
    assert.deepEqual(await scan(), [...strings, 'set'].sort());
    assert.deepEqual(await scan('TYPE', 'set'), ['set']);
    assert.deepEqual(loads(), before);
  });
});
