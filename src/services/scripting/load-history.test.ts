// @isolation simulated @quick
/** The limits of stamps and floors; `sim/scenarios/scripts/script-cache.test` has the flushes themselves. */
import assert from 'node:assert/strict';
import { test } from '../../sim/effort.ts';
import { LoadHistory, MAX_FLOORS, MAX_STAMPS, type Stamps } from './load-history.ts';

const loads = (count: number): Stamps => Array.from({ length: count }, (_, i) => [i + 1, i + 100]);

test("a script keeps its node's own stamp and the latest others, and a flush covers the dropped ones too", () => {
  const history = new LoadHistory(0, { now: () => 1 });
  const [own, others] = [history.next(), loads(2 * MAX_STAMPS)];
  assert.deepEqual(history.merge([own], others), [own, ...others.slice(MAX_STAMPS)]);
  history.raise(history.seen, () => {});
  assert.deepEqual([history.unflushed(others), history.seen], [[], []]);
});

test('floors beyond the limit apply once, and do not count as a change when they come again', () => {
  const history = new LoadHistory(0, { now: () => 1 });
  const floors = loads(MAX_FLOORS + 1);
  const raise = () => history.raise(floors, () => assert.deepEqual(history.unflushed(floors), []));
  assert.deepEqual([raise(), raise(), history.floors], [true, false, floors.slice(1)]);
});
