// @isolation process
/** The soak test, for less than a minute. */

import assert from 'node:assert/strict';
import { cases, scaledTest } from '../../src/sim/effort.ts';
import { SESSION_SECONDS } from './load.ts';
import { type SoakOptions, soak } from './main.ts';

const RUNS = cases<Omit<SoakOptions, 'redis' | 'print'>>(
  // this rate makes more sessions than there can be keys without a deadline, so those that stay are noticed
  [{ minutes: 0.05, nodes: [1], rate: 300, sessionSeconds: [1, 2] }],
  [{ minutes: 0.7, nodes: [1, 3], rate: 100, sessionSeconds: SESSION_SECONDS }],
);

for (const run of RUNS)
  scaledTest(`after ${run.minutes} minutes of mixed use all keys with deadlines are gone, and no others`, async (t) => {
    const { faults } = await soak({ ...run, redis: false, print: (line) => t.diagnostic(line) });
    assert.deepEqual(faults, []);
  });
