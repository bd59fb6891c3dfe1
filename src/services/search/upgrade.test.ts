// @isolation simulated
/** Search during a rolling upgrade: what 0.5.0 offers keeps working, and anything newer is refused until the end. */
import assert from 'node:assert/strict';
import { MIN_BUS_VERSION, SEARCH_TASKS_VERSION } from '../../cluster/bus/handshake.ts';
import type { ClusterOptions } from '../../sim/cluster.ts';
import { longTest } from '../../sim/effort.ts';
import { playSearch } from '../../sim/scenarios/search-client.ts';

const NEWER = [
  'FT.AGGREGATE i *',
  'FT.TAGVALS i t',
  'FT.ALTER i SCHEMA ADD n NUMERIC',
  'FT.ALIASADD a i',
  'FT.CREATE f FILTER @n>1 SCHEMA t TAG',
];

longTest('beside a node of 0.5.0, searches neither stem nor rank, and new commands name the release they need', () => {
  let isOld = true;
  const tamper: ClusterOptions['tamper'] = (ports, { index }) => {
    if (index === 2 && isOld) ports.busVersions = [MIN_BUS_VERSION, SEARCH_TASKS_VERSION - 1];
  };
  return playSearch({ nodes: 3, tamper }, async (c, cluster) => {
    await c.run('FT.CREATE i SCHEMA w TEXT t TAG', ['HSET', 'a', 'w', 'paint a big wall'], 'HSET b w paint');
    await c.finds('paint', 'a b', 'HSET c w painting');
    assert.match(String(await c.run('FT.INFO i')), /num_docs,3/);
    // A node of 0.5.0 keeps the backslashes of a parameter, so the others must keep them too.
    await c.run('HSET e1 t a\\-b', 'HSET e2 t a-b');
    assert.deepEqual(await c.run('FT.SEARCH i @t:{$p} NOCONTENT PARAMS 2 p a\\-b DIALECT 2'), [1, 'e1']);
    for (const line of NEWER) await c.fails(line, /needs every node to run release 0\.6\.0/);
    await c.run('FT.CREATE d PREFIX 1 d SCHEMA t TAG', 'HSET d1 t x', 'FT.DROPINDEX d DD');
    isOld = false;
    await cluster.stop(cluster.machines[2]);
    await cluster.start(cluster.machines[2]);
    assert.ok(await cluster.ready(60_000));
    assert.deepEqual(await c.run(...NEWER, 'FT.SEARCH a paint LIMIT 0 0'), [3]);
  });
});
