import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Scene } from '../scene.ts';

test('what has to be the same at all nodes is set at all, or the reply names the others', async () => {
  const s = new Scene({ seed: 5, nodes: 3, partitions: 16, appendfsync: 'everysec' });
  await s.play(async () => {
    const { machines } = s.cluster;
    const set = (value: string) =>
      s.cluster.client().call(machines[0].address, ['CONFIG', 'SET', 'notify-keyspace-events', value], 8000);
    assert.deepEqual(await set('KEA'), { kind: 'ok', reply: 'OK' });
    for (const m of machines) assert.equal(m.server!.config.get('notify-keyspace-events'), 'AKE');
    const alias = ['CONFIG', 'SET', 'zset-max-ziplist-entries', '7'];
    assert.deepEqual(await s.cluster.client().call(machines[1].address, alias, 8000), { kind: 'ok', reply: 'OK' });
    for (const m of machines) assert.equal(m.server!.config.get('zset-max-listpack-entries'), '7');
    s.cluster.pause(machines[2]);
    assert.match(JSON.stringify(await set('')), /set, but not at /);
    assert.equal(machines[1].server!.config.get('notify-keyspace-events'), '');
    s.cluster.resume(machines[2]);
  });
});
