// @isolation simulated
/**
 * Tests that building a set in time slices gives the same result as building it in one go, and that the result is
 * discarded if a source set changes in between.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { AHEAD_ITEMS } from '../../base/limits.ts';
import { actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { scaled, scaledTest, test } from '../../sim/effort.ts';
import { SlicedWork } from '../../store/keyspace/sliced-work.ts';
import { BulkItems, dotOf } from '../core/bulk-items.ts';
import type { Addition, KeyEvent } from '../core/event.ts';
import { namedField } from '../core/hashed-fields.ts';
import { SET, ZSET } from '../core/kinds.ts';
import { KeyState } from '../state/state.ts';
import { buildLeaves, loadLeaves } from './build.ts';
import { difference, intersection, MemberCursor, type MemberSource, MemberWriter, union } from './set-algebra.ts';

const ME = actorNumber('actor--a');

function event(to: number, adds: Addition[]): KeyEvent {
  return { actor: ME, from: to - 1, to, covers: null, coversGone: [], removes: [], adds };
}

const member = (i: number) => ({ field: namedField('S', `n${i}`), data: '', num: 0, aux: '' });

function make(from: number, count: number): KeyState {
  const s = new KeyState();
  s.apply({ ...event(5, []), bulk: BulkItems.of(Array.from({ length: count }, (_, i) => member(from + i)))! });
  return s;
}

function holds(bulk: BulkItems): KeyState {
  const s = new KeyState();
  s.apply({ ...event(100, []), covers: new Context(), bulk });
  return s;
}

scaledTest('what is made in slices is what is made at once, and nothing when its sources change', async () => {
  const size = fc.constantFrom(130, 5000, 12_000);
  const operation = fc.constantFrom(union, intersection, difference);
  // Some of these operand lists contain the same set twice.
  const named = fc.constantFrom([0, 1], [0, 0], [1, 0, 1], [0, 1, 1]);
  await fc.assert(
    fc.property(size, size, operation, named, fc.nat(8), fc.boolean(), (a, b, operate, which, changeAt, changes) => {
      const both = [make(0, a), make(100, b)];
      const states = which.map((i) => both[i]);
      const gather = () => new MemberWriter('Z', null);
      const begin = (): [MemberCursor[], MemberSource] => {
        const sets = states.map((s) => new MemberCursor(s.itemsOf(SET)));
        return [sets, (add) => operate(sets, (having) => add(having[0].leaf!, having.length))];
      };
      const [sets, run] = begin();
      const ahead = new SlicedWork(
        sets.map((set) => set.items),
        buildLeaves(sets, run, gather, dotOf(ME, 0)),
        1,
      );
      let slices = 1;
      let hasChanged = false;
      while (ahead.step()) {
        // Simulate other commands that read the source sets between slices.
        for (const s of states) s.get(member(110 + slices).field);
        if (slices++ !== changeAt || !changes) continue;
        hasChanged = true;
        states[1].apply(event(50, [member(1_000_000)]));
      }
      const items = states.map((s) => s.itemsOf(SET));
      assert.equal(ahead.isValidFor(items), !hasChanged);
      assert.equal(ahead.isValidFor(items.slice(1)), false);
      if (hasChanged) return;
      const members = gather();
      begin()[1]((leaf, score) => {
        members.add(leaf, score);
        return true;
      });
      const expected = members.toBulk();
      if (expected.count === 0) return;
      assert.ok(slices >= expected.count / AHEAD_ITEMS.value);
      const [made, plain] = [ahead.takeResult(), expected].map(holds);
      assert.equal(fingerprint(made), fingerprint(plain));
      assert.deepEqual([made.bytes, made.itemsOf(ZSET)!.size], [plain.bytes, expected.count]);
    }),
    { numRuns: scaled(3, 32, 80) },
  );
});

test('so are the leaves of items that are bytes', () => {
  for (const count of [130, 3000, 30_000]) {
    const bulk = BulkItems.of(Array.from({ length: count }, (_, i) => member(i)))!;
    const work = loadLeaves(bulk, dotOf(ME, 0));
    let slices = 1;
    let step = work.next();
    for (; !step.done; step = work.next()) slices++;
    assert.ok(slices >= count / (AHEAD_ITEMS.value + 200));
    const [loaded, plain] = [step.value, bulk].map(holds);
    assert.equal(fingerprint(loaded), fingerprint(plain));
    assert.deepEqual([loaded.bytes, loaded.itemsOf(SET)!.size], [plain.bytes, count]);
    for (const leaf of loaded.itemsOf(SET)!.leaves.leaves()) assert.equal(leaf.isTooLarge, false);
  }
});
