// @isolation simulated
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Scene } from '../../scene.ts';

test('a client that waits for entries of a stream hears that it is gone, however soon it goes', async () => {
  const s = new Scene({ seed: 9, nodes: 3, partitions: 16, appendfsync: 'everysec' });
  const waiting: string[] = [];
  await s.play(async () => {
    const { cluster } = s;
    const [a, b, c] = cluster.machines;
    for (let i = 0; i < 60; i++) {
      const key = `st${i}`;
      const created = await cluster.client().call(a.address, ['XGROUP', 'CREATE', key, 'g', '0', 'MKSTREAM'], 8000);
      assert.equal(created.kind, 'ok');
      const read = ['XREADGROUP', 'GROUP', 'g', 'c', 'BLOCK', '0', 'STREAMS', key, '>'];
      const answer = cluster.client().call([a, b, c][i % 3].address, read, 5000);
      await s.sleep(i / 10);
      await cluster.client().call([b, c, a][i % 3].address, ['FLUSHALL'], 8000);
      const outcome = JSON.stringify(await answer);
      if (!/UNBLOCKED|NOGROUP/.test(outcome)) waiting.push(`${key} ${outcome}`);
    }
  });
  assert.deepEqual(waiting, []);
});
