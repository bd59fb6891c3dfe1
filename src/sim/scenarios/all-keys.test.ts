/** Commands about all keys return all of them or an error, while nodes pause, die or are suspected. */
import assert from 'node:assert/strict';
import { type Machine, SimCluster } from '../cluster.ts';
import { cases, scaledTest, test } from '../effort.ts';
import { Scene } from '../scene.ts';

const KEYS = 300;

for (const nodes of cases([3], [5]))
  scaledTest(`all keys of ${nodes} nodes are there while one pauses, and when it has died`, async () => {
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
      await all('one has just stood still');
      await s.sleep(3000);
      await all('one stands still');
      // with more nodes than N it is an estimate
      const count = Number(await call(asked, 'DBSIZE'));
      assert.ok(nodes === 3 ? count === KEYS : Math.abs(count - KEYS) < KEYS / 10, `DBSIZE ${count}`);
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
    const [borrower, lender] = machines;
    const keyOf = (m: Machine) => Array.from({ length: 99 }, (_, i) => `k${i}`).find((k) => cluster.homes(k)[0] === m)!;
    await time.sleep(2000);
    network.setFaults(borrower.host, lender.host, { ...network.faults, delay: { kind: 'fixed', ms: 40 } });
    await cluster.ask(borrower, ['SET', keyOf(borrower), 'v']);
    assert.deepEqual(await cluster.ask(borrower, ['RENAME', keyOf(borrower), keyOf(lender)]), {
      kind: 'ok',
      reply: 'OK',
    });
    assert.equal(borrower.server!.routing!.stats.borrowers, 1);
    assert.deepEqual(await cluster.ask(lender, ['KEYS', '*']), { kind: 'ok', reply: [keyOf(lender)] });
  });
});
