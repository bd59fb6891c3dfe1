/** The soak test, for less than a minute. Its deadlines are beyond the 30 seconds for which a server keeps them in memory. */

import assert from 'node:assert/strict';
import { longTest } from '../src/sim/effort.ts';
import { soak } from './soak/main.ts';

longTest('after a while of mixed use all keys with deadlines are gone, and no others', async (t) => {
  const print = (line: string) => t.diagnostic(line);
  const { faults } = await soak({ minutes: 0.7, nodes: [1, 3], rate: 100, redis: false, print });
  assert.deepEqual(faults, []);
});
