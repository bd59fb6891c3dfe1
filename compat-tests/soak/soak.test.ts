// @isolation shared
/** The soak test, for less than a minute. */

import assert from 'node:assert/strict';
import { tieredTest, tiers } from '../../src/sim/effort.ts';
import { type SoakOptions, soak } from './main.ts';

const RUNS = tiers<Omit<SoakOptions, 'redis' | 'print'>>(
  [],
  [{ minutes: 0.025, nodes: [1], rate: 150, sessionSeconds: [1, 1] }],
  // These sessions live just longer than the 30 s for which a server keeps expiry times in memory.
  [{ minutes: 0.7, nodes: [1, 3], rate: 100, sessionSeconds: [32, 34] }],
);

for (const run of RUNS)
  tieredTest(`after ${run.minutes} minutes of mixed use all keys with deadlines are gone, and no others`, async (t) => {
    const { faults } = await soak(t, { ...run, redis: false, print: (line) => t.diagnostic(line) });
    assert.deepEqual(faults, []);
  });
