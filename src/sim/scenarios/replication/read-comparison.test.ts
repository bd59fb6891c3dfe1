// @isolation simulated
/**
 * A replica that lacks a write answers all the same, and the others compare what they have.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Scene } from '../../scene.ts';

test('an error that an old copy is the reason of is no reply', async () => {
  const s = new Scene({ seed: 1, nodes: 3, partitions: 1 });
  await s.play(async () => {
    const { machines } = s.cluster;
    const coordinator = machines.find((m) => s.parts(m).routes.of(0).coordinator === null)!;
    const behind = machines.find((m) => m !== coordinator)!;
    const client = s.cluster.client();
    await client.call(coordinator.address, ['RPUSH', 'key', 'element'], 1000);
    await s.sleep(1000);
    s.cut(coordinator, behind);
    assert.deepEqual(await client.call(coordinator.address, ['DEL', 'key'], 1000), { kind: 'ok', reply: 1 });
    assert.deepEqual(await client.call(behind.address, ['GET', 'key'], 5000), { kind: 'ok', reply: null });
  });
});
