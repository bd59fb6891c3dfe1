// @isolation simulated
/**
 * Whatever operators do in whatever order (`sim/faults/operators`), no acknowledged write is lost while a copy of it
 * exists.
 */

import assert from 'node:assert/strict';
import { bulkSeeds, tieredTest } from '../../effort.ts';
import { runOperators } from '../../faults/operators.ts';

const ACTIONS = 6;

for (const seed of bulkSeeds(0, 11, 100))
  tieredTest(
    `seed ${seed}: restarts at other addresses, empty volumes, copies and strangers lose nothing`,
    async () => {
      assert.ok((await runOperators(seed, ACTIONS)) > 8 * ACTIONS);
    },
  );
