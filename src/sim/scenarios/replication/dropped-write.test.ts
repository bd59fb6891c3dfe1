// @isolation simulated
/** A dropped write is lost as in a crash. If it was the first of its key, nothing is left of that key. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { POSITIONS } from '../../../ring/position.ts';
import { Scene } from '../../scene.ts';

const FIRST_WRITES = [
  ['SETNX', 'string', 'v'],
  ['INCR', 'counter'],
  ['HSET', 'hash', 'f', 'v'],
  ['RPUSH', 'long-list', ...Array.from({ length: 300 }, (_, i) => String(i).padEnd(100))],
];

test('a first write that is dropped leaves no object and no row', async () => {
  const s = new Scene({ seed: 1, nodes: 3, partitions: 1, settings: [['write-min-nodes', '2']] });
  await s.play(async () => {
    const [first, ...others] = s.cluster.homes('string');
    await s.until('it has tenure', () => s.parts(first).readiness.isInSync(0));
    for (const other of others) s.cut(first, other);
    const outcomes = await Promise.all(
      FIRST_WRITES.map((words) => s.cluster.client().call(first.address, words, 8000)),
    );
    for (const outcome of outcomes) assert.match(JSON.stringify(outcome), /INDOUBT .*may have run/);
    // the frames go with their links
    await s.until('the links are gone', () => [...s.parts(first).bus.links()].length === 0, 60_000);
    const { store } = first.server!;
    await store.checkpointer.drain();
    assert.deepEqual(await store.engine.range(0, 0, POSITIONS, 10), []);
    for (const [, key] of FIRST_WRITES) assert.equal(await s.cluster.object(first, key), null, key);
  });
});
