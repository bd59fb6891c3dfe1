/** The order of a connection's commands on a simulated cluster (`lib/simulated-order`). */
import assert from 'node:assert/strict';
import { scaledTest, seeds } from '../src/sim/effort.ts';
import { findDisorder, type Trouble } from './lib/simulated-order.ts';

const SLOW = { pause: true, kill: true, meanMs: 15 };

/** What happens, and the number of seeds in `npm test` and in the long tests. */
const TROUBLES: [string, Trouble, number, number][] = [
  ['nodes die and come back', { pause: false, kill: true, meanMs: 1 }, 0, 2],
  ['slow nodes are paused, die and come back', SLOW, 0, 8],
  [
    "the client's own node is paused together with another",
    { pause: true, kill: false, stutter: true, meanMs: 1 },
    0,
    4,
  ],
  ['transactions, scripts, streams and blocking commands meet faults', { ...SLOW, together: 0.3 }, 1, 4],
  ['they do so on slower nodes', { ...SLOW, meanMs: 30, together: 0.3 }, 0, 3],
];

for (const [what, trouble, usual, long] of TROUBLES)
  for (const seed of seeds(usual, long, 100))
    scaledTest(`commands keep their order when ${what} (seed ${seed})`, async () => {
      assert.equal(await findDisorder(seed, trouble), null);
    });
