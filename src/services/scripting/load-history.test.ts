// @isolation simulated @quick
/** The limits of load ids and floors; `sim/scenarios/scripts/script-cache.test` has the flushes themselves. */
import assert from 'node:assert/strict';
import { test } from '../../sim/effort.ts';
import { LoadHistory, type LoadIds, MAX_FLOORS, MAX_LOAD_IDS } from './load-history.ts';

const loads = (count: number): LoadIds => Array.from({ length: count }, (_, i) => [i + 1, i + 100]);

test("a script keeps its node's own stamp and the latest others, and a flush covers the dropped ones too", () => {
  const history = new LoadHistory(0, { now: () => 1 });
  const [own, others] = [history.next(), loads(2 * MAX_LOAD_IDS)];
  assert.deepEqual(history.merge([own], others), [own, ...others.slice(MAX_LOAD_IDS)]);
  history.raise(history.seen, () => {});
  assert.deepEqual([history.unflushed(others), history.seen], [[], []]);
});

test('floors beyond the limit apply once, and do not count as a change when they come again', () => {
  const history = new LoadHistory(0, { now: () => 1 });
  const floors = loads(MAX_FLOORS + 1);
  const raise = () => history.raise(floors, () => assert.deepEqual(history.unflushed(floors), []));
  assert.deepEqual([raise(), raise(), history.floors], [true, false, floors.slice(1)]);
});
