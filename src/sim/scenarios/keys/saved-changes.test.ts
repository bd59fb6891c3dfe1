// @isolation simulated
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimCluster } from '../../cluster.ts';

test('a checkpoint that ends after SAVE does not make saved changes count as unsaved', () => {
  const cluster = new SimCluster({ seed: 1, nodes: 1, appendfsync: 'everysec' });
  return cluster.play(async () => {
    const [node] = cluster.machines;
    const { checkpointer } = node.server!.store;
    node.disk.hang = { parts: ['rows'], onlySyncs: true };
    await cluster.ask(node, ['SET', 'a', '1']);
    await cluster.time.waitFor('a checkpoint', () => checkpointer.running, 200_000, 10);
    await cluster.ask(node, ['INCR', 'a']);
    assert.equal((await cluster.ask(node, ['SAVE'])).kind, 'ok');
    node.disk.endHang();
    await cluster.time.waitFor('its end', () => !checkpointer.running, 10_000, 1);
    assert.match(JSON.stringify(await cluster.ask(node, ['INFO', 'persistence'])), /rdb_changes_since_last_save:0/);
  });
});
