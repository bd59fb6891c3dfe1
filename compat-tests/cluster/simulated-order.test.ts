// @isolation simulated
/** The order of a connection's commands on a simulated cluster (`simulated-order.ts`). */

import assert from 'node:assert/strict';
import { bulkSeeds, releaseTest, seeds, tieredTest } from '../../src/sim/effort.ts';
import { findDisorder, IN_DOUBT, type Trouble } from './simulated-order.ts';

const SLOW = { pause: true, kill: true, meanMs: 15 };

/** What happens, and the number of seeds. */
const TROUBLES: [string, Trouble, number][] = [
  ['nodes die and come back', { pause: false, kill: true, meanMs: 1 }, 2],
  ['slow nodes are paused, die and come back', SLOW, 8],
  ['transactions, scripts, streams and blocking commands meet faults', { ...SLOW, together: 0.3 }, 4],
  ['they do so on slower nodes', { ...SLOW, meanMs: 30, together: 0.3 }, 3],
];

for (const [what, trouble, count] of TROUBLES)
  for (const seed of bulkSeeds(0, count, 100))
    tieredTest(`commands keep their order when ${what} (seed ${seed})`, async () => {
      assert.equal(await findDisorder(seed, trouble), null);
    });

releaseTest(
  "so they do when the client's own node is paused together with another, and few runs end in doubt",
  async () => {
    const found: (string | null)[] = [];
    const trouble = { pause: true, kill: false, stutter: true, meanMs: 1 };
    // About a quarter of the runs end in doubt, so a handful of them says little about that share.
    for (const seed of seeds(0, 30, 100)) found.push(await findDisorder(seed, trouble));
    assert.deepEqual(
      found.filter((x) => x !== null && x !== IN_DOUBT),
      [],
    );
    assert.ok(found.filter((x) => x === IN_DOUBT).length <= found.length / 3);
  },
);
