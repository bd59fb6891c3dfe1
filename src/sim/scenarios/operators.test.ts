/**
 * Whatever operators do in whatever order (`sim/operators`), no acknowledged write is lost while a copy of it exists.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { effort } from '../effort.ts';
import { runOperators } from '../operators.ts';

const ACTIONS = 6;

for (let seed = 1; seed <= effort(3, 100); seed++)
  test(`seed ${seed}: restarts at other addresses, empty volumes, copies and strangers lose nothing`, async () => {
    assert.ok((await runOperators(seed, ACTIONS)) > 8 * ACTIONS);
  });
