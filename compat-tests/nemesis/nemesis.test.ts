// @isolation shared
/**
 * Clusters of real processes under a nemesis that kills, pauses, cuts off, empties, adds and removes nodes. Afterwards
 * the data is compared with the replies that clients got. `npm run nemesis` runs longer, and prints the seed that
 * repeats a round (`NEMESIS_SEED` does the same here). The other test files of this folder have the rounds that need
 * the machine for themselves.
 */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { effort, longTest } from '../../src/sim/effort.ts';
import { sharedNodes, startNodes } from '../harness/start.ts';
import { assertRound, NOTHING_LOST } from './round-test.ts';

const threeNodes = sharedNodes({ count: 3, mode: 'process' });

longTest(`three nodes, killed, paused and cut apart: ${NOTHING_LOST}`, async (t) =>
  assertRound(t, await threeNodes(), {
    faults: ['kill', 'isolate', 'pause', 'half-cut'],
    restMs: 300,
    longestMs: 700,
  }),
);

longTest(`three nodes, cut apart: ${NOTHING_LOST}`, async (t) => {
  const cluster = await startNodes(t, { count: 3, mode: 'process' });
  await assertRound(t, cluster, { faults: ['cut', 'isolate', 'half-cut', 'swizzle'], restMs: effort(50, 0) });
});

longTest(
  'a node that is cut off takes writes and answers reads, and its writes are everywhere after healing',
  async (t) => {
    const cluster = await startNodes(t, { count: 3 });
    const [alone, outside] = cluster.nodes;
    const keys = Array.from({ length: 500 }, (_, i) => `key:${i}`);
    await Promise.all(keys.map((key) => outside.call('SET', key, 'before')));
    await cluster.converged();
    // The first commands are sent before any node has noticed the cut.
    await cluster.cut([alone]);
    for (const key of keys) {
      assert.equal(await alone.call('GET', key), 'before', `${key}, read alone`);
      await alone.call('SET', `alone:${key}`, 'written alone');
      await alone.call('INCR', 'count');
      await outside.call('SET', `others:${key}`, 'written by the others');
      await outside.call('INCR', 'count');
    }
    assert.equal(await alone.call('GET', `others:${keys[0]}`), null, 'the node is not alone');
    await cluster.heal();
    await cluster.converged();
    for (const node of cluster.nodes) {
      const values = async (side: string) =>
        new Set(await Promise.all(keys.map((key) => node.call('GET', `${side}:${key}`))));
      assert.deepEqual(await values('alone'), new Set(['written alone']), node.name);
      assert.deepEqual(await values('others'), new Set(['written by the others']), node.name);
      assert.equal(await node.call('GET', 'count'), String(2 * keys.length));
    }
  },
);

longTest('a node with a damaged data file names it, and gets its data from the others at the next start', async () => {
  const cluster = await threeNodes();
  const [first, , victim] = cluster.nodes;
  const keys = Array.from({ length: effort(100, 500) }, (_, i) => `key:${i}`);
  await Promise.all(keys.map((key) => first.call('SET', key, 'v')));
  await first.call('DEL', keys[0]);
  await cluster.converged();
  // After a clean stop there is no write-ahead log that still holds the pages.
  await victim.terminate();
  const file = join(victim.directory, 'data.db');
  const bytes = readFileSync(file);
  bytes.fill(0x55, 0, 64);
  writeFileSync(file, bytes);
  await assert.rejects(victim.restart(), /data\.db is damaged .* set aside as data\.db\.damaged-/);
  await cluster.settled();
  await Promise.all(keys.map((key) => first.call('INCR', `meanwhile:${key}`)));
  await victim.restart();
  await cluster.converged();
  const values = (prefix: string) => Promise.all(keys.map((key) => victim.call('GET', prefix + key)));
  assert.deepEqual(
    await values(''),
    keys.map((key) => (key === keys[0] ? null : 'v')),
  );
  assert.deepEqual(
    await values('meanwhile:'),
    keys.map(() => '1'),
  );
  assert.ok(readdirSync(victim.directory).some((x) => x.startsWith('data.db.damaged-')));
});
