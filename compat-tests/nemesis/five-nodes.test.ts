// @isolation exclusive
/**
 * A round of the nemesis in which members are also added, emptied and removed. Up to six processes must settle under
 * load, which they may never do while they are starved of processor time.
 */

import { effort, releaseTest } from '../../src/sim/effort.ts';
import { startNodes } from '../harness/start.ts';
import { assertRound, NOTHING_LOST } from './round-test.ts';

releaseTest(`five nodes, everything: ${NOTHING_LOST}`, async (t) => {
  const cluster = await startNodes(t, { count: 5, mode: 'process', directives: { 'cluster-partitions': 64 } });
  await assertRound(t, cluster, { faults: ['kill', 'add', 'isolate', 'wipe', 'leave'], restMs: effort(150, 0) });
});
