// @isolation simulated
/** Producers that send again whenever they have no reply, while the stream's coordinator fails; and idle consumers. */
import assert from 'node:assert/strict';
import { SimCluster } from '../../cluster.ts';
import { scaledTest, seeds, test } from '../../effort.ts';

for (const [nodes, fault] of [
  [3, 'kill'],
  [5, 'pause'],
] as const)
  for (const seed of fault === 'kill' ? seeds(1, 3) : seeds(0, 4))
    scaledTest(`seed ${seed}: each message is there once after a ${fault}, on ${nodes} nodes`, async () => {
      const cluster = new SimCluster({ seed, nodes });
      const { time, machines } = cluster;
      await cluster.play(async () => {
        const told = new Map<string, string>();
        let repeats = 0;
        const produce = async (producer: number) => {
          const client = cluster.client();
          for (let n = 0, at = producer; n < 40;) {
            const words = ['XADD', 'k', 'IDMP', `p${producer}`, `${n}`, '*', 'f', `${producer}:${n}`];
            const outcome = await client.call(machines[at % nodes].address, words, 300);
            if (outcome.kind === 'ok') told.set(`${producer}:${n++}`, String(outcome.reply));
            else [at, repeats] = [at + 1, repeats + 1];
          }
        };
        const producing = Promise.all(machines.map((_, i) => produce(i)));
        await time.waitFor('some are added', () => told.size > 20 + (seed % 20), 20_000, 1);
        const [coordinator] = cluster.homes('k');
        cluster[fault](coordinator);
        await time.sleep(3000);
        if (fault === 'kill') await cluster.start(coordinator);
        else cluster.resume(coordinator);
        await producing;
        await time.sleep(10_000);
        assert.ok(repeats > 0);
        const all = await cluster.ask(coordinator, ['XRANGE', 'k', '-', '+']);
        assert.equal(all.kind, 'ok');
        const found = (all.reply as [string, string[]][]).map(([id, [, message]]) => [message, id]);
        assert.deepEqual(found.sort(), [...told].sort());
      });
    });

test('a consumer that finds nothing does not wake those that wait', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3 });
  const { time, machines } = cluster;
  await cluster.play(async () => {
    const read = (name: string, ...more: string[]) => ['XREADGROUP', 'GROUP', 'g', name, ...more, 'STREAMS', 'k', '>'];
    await cluster.ask(machines[0], ['XGROUP', 'CREATE', 'k', 'g', '0', 'MKSTREAM']);
    const waiting = cluster.client().call(machines[1].address, read('waiter', 'BLOCK', '0'), 60_000);
    for (let i = 0; i < 10; i++) {
      await time.sleep(500);
      await cluster.ask(machines[0], read('poller'));
    }
    const info = await cluster.ask(machines[0], ['XINFO', 'CONSUMERS', 'k', 'g']);
    assert.equal(info.kind, 'ok');
    const [poller, waiter] = (info.reply as string[][]).map((fields) => Number(fields[fields.indexOf('idle') + 1]));
    assert.ok(poller < 400 && waiter > 4000, `idle for ${poller} and ${waiter} ms`);
    await cluster.ask(machines[0], ['XADD', 'k', '1-1', 'f', 'v']);
    const woken = await waiting;
    assert.deepEqual(woken.kind === 'ok' && woken.reply, [['k', [['1-1', ['f', 'v']]]]]);
  });
});
