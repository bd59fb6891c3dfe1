// @isolation simulated
/** Tests the score index of sorted sets against a reference model: a plain array that is sorted after each change. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { actorNumber } from '../../causality/actors.ts';
import { scaled, scaledTest, test } from '../../sim/effort.ts';
import { MemberCursor, membersInRange } from '../batch/set-algebra.ts';
import type { Entry } from '../core/entry.ts';
import { nameIn } from '../core/hashed-fields.ts';
import type { Item } from '../core/items.ts';
import './index.ts';
import { ZSET } from '../core/kinds.ts';
import { KeyState } from '../state/state.ts';
import { ScoreOrder, ScoreOrderBuilder, scoredField, scoreOrderOf } from './zset.ts';

const ACTOR = actorNumber('one.....');
const SCORES = [0, -0, 1, -1, 2, 0.5, -0.5, 1e300, -1e300, 5e-324, Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY];

scaledTest('members are in the order of their scores, then of their names, with siblings too', async () => {
  const op = fc.record({
    name: fc.constantFrom('', 'a', 'a\0', 'ab', 'b', '\xff'),
    score: fc.constantFrom(...SCORES),
    how: fc.constantFrom('set' as const, 'set' as const, 'beside' as const, 'remove' as const),
  });
  await fc.assert(
    fc.property(fc.array(op, { maxLength: 40, size: 'max' }), fc.nat(20), (ops, asked) => {
      const state = new KeyState();
      const expected = new Map<string, number>();
      let hlc = 0;
      for (const { name, score, how } of ops) {
        const field = scoredField(name);
        const removes: Entry[] = [];
        if (how !== 'beside') for (let e = state.get(field); e !== null; e = e.next) removes.push(e);
        const adds = how === 'remove' ? [] : [{ field, data: '', num: score, aux: '' }];
        state.apply({ actor: ACTOR, from: hlc, to: ++hlc, covers: null, coversGone: [], removes, adds });
        if (how === 'remove') expected.delete(name);
        else expected.set(name, score);
        const items = state.itemsOf(ZSET);
        // Build the index only from step `asked` on, to test both the initial build and the incremental updates.
        if (items === null || hlc < asked) continue;
        const order = scoreOrderOf(items);
        const list = [...expected].sort(([a, x], [b, y]) => (x === y ? (a < b ? -1 : 1) : x - y));
        assert.deepEqual(
          order.slice(0, order.size).map((item) => [nameIn(item.field), item.num]),
          list,
        );
        for (const [i, [member]] of list.entries()) assert.equal(order.rank(items.get(scoredField(member))!), i);
        for (const s of SCORES) {
          assert.equal(order.countBelow(s, false), list.filter(([, x]) => x < s).length);
          assert.equal(order.countBelow(s, true), list.filter(([, x]) => x <= s).length);
        }
      }
    }),
    { numRuns: scaled(50, 250, 3000) },
  );
});

test('a range is visited in the order of its fields, be it most of a set or little', async () => {
  const size = fc.integer({ min: 1, max: 900 });
  await fc.assert(
    fc.property(size, fc.constantFrom(1, 3, 1000), fc.nat(900), fc.nat(900), (n, scores, a, b) => {
      const state = new KeyState();
      const adds = Array.from({ length: n }, (_, i) => {
        return { field: scoredField(`${i}`), data: '', num: ((i * 7) % scores) - 1, aux: '' };
      });
      state.apply({ actor: ACTOR, from: 1, to: 2, covers: null, coversGone: [], removes: [], adds });
      const items = state.itemsOf(ZSET)!;
      const [from, to] = [Math.min(a, b) % n, 1 + (Math.max(a, b) % n)];
      if (from >= to) return;
      const expected = scoreOrderOf(items).slice(from, to);
      const found: Item[] = [];
      const run = membersInRange(new MemberCursor(items), from, to);
      // Stop after every 100 members, to check that each call resumes where the previous call stopped.
      for (let before = -1; found.length > before;) {
        before = found.length;
        run(({ buffer, fieldAt, fieldEnd }, num) => {
          found.push({ field: buffer.latin1Slice(fieldAt, fieldEnd), data: '', num });
          return found.length % 100 !== 0;
        });
      }
      expected.sort((x, y) => (x.field < y.field ? -1 : 1));
      assert.deepEqual(found, expected);
    }),
  );
});

test('an order that is made in slices is the one that is made at once, whatever changes meanwhile', async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 1, max: 900 }), fc.nat(9), fc.boolean(), (n, changeAt, changes) => {
      const state = new KeyState();
      const member = (i: number) => ({ field: scoredField(`${i}`), data: '', num: ((i * 7) % 100) - 1, aux: '' });
      const add = (from: number, to: number) => {
        const adds = Array.from({ length: to - from }, (_, i) => member(from + i));
        state.apply({ actor: ACTOR, from, to, covers: null, coversGone: [], removes: [], adds });
      };
      add(0, n);
      const items = state.itemsOf(ZSET)!;
      const ordering = new ScoreOrderBuilder(items);
      for (let slices = 0; ordering.step(100); slices++) if (changes && slices === changeAt) add(n, n + 5);
      assert.notEqual(items.order, null, 'the builder must attach the score index to the set');
      const expected = state.clone().itemsOf(ZSET)!;
      const plain = new ScoreOrder();
      expected.walk(0, 1, (item) => plain.change(null, item));
      assert.deepEqual(scoreOrderOf(items).slice(0, items.size), plain.slice(0, items.size));
    }),
  );
});
