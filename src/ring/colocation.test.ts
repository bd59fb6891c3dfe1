// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { COMMON_SLOT, Colocation, hashedPartOf, MAX_COLOCATED_PREFIXES } from './colocation.ts';
import { KeyGroups, NO_GROUPS } from './key-groups.ts';
import { listAtEnd, nextMove, unfinishedGoal } from './key-move.ts';
import { positionOf } from './position.ts';
import { slotOf } from './slots.ts';

const listOf = (prefixes: string[], groups = '') => new KeyGroups(groups).withColocation(new Colocation(prefixes));

test('a tag goes before the name, and a group before the set', () => {
  const list = listOf(['bull:', 'user:', 'ü'], 'mail bull:mail:');
  for (const key of ['bull:a:1', 'user:', '{user:1}:cart', 'bull:{}x', Buffer.from('über').latin1Slice()])
    assert.equal(list.slotOf(key), COMMON_SLOT, key);
  for (const key of ['bull:{a}:1', 'user', '', 'x:user:1']) assert.equal(list.slotOf(key), slotOf(key), key);
  assert.equal(list.slotOf('bull:mail:1'), slotOf('mail'));
  assert.equal(list.at(COMMON_SLOT), null);
});

test('the set gives way to a group that has its slot', () => {
  const list = listOf(['a'], 'colocated-keys b');
  assert.deepEqual(
    [list.slotOf('a'), list.commonSlot, list.slotOf('b')],
    [COMMON_SLOT ^ 1, COMMON_SLOT ^ 1, COMMON_SLOT],
  );
});

test('the groups keep their text and hash beside a set, and their changes keep the set', () => {
  const [groups, list] = [new KeyGroups('g a'), listOf(['y', 'x'], 'g a')];
  assert.deepEqual([list.text, list.groupsText, list.groupsHash], ['g a ; @colocated x y', 'g a', groups.hash]);
  assert.equal(list.with('h', ['b']).without('g', []).text, 'h b ; @colocated x y');
  assert.equal(listOf([], 'g a').hash, groups.hash);
  assert.throws(() => NO_GROUPS.with('@colocated', ['x']), /expected a name/);
});

test('a prefix that the list could not hold is refused', () => {
  for (const prefix of ['', ';', '*', 'a b', 'a\n']) assert.throws(() => new Colocation([prefix]), /must not be empty/);
  assert.throws(() => new Colocation(['a:*']), /write a:$/);
  assert.throws(() => new Colocation(Array.from({ length: MAX_COLOCATED_PREFIXES + 1 }, (_, i) => `${i}:`)), /at most/);
  assert.throws(() => new Colocation(['a']).without(['b']), /b is not in the list/);
});

const keys = fc.array(fc.string({ unit: fc.constantFrom(...'abc{}:1'), maxLength: 7 }), { minLength: 40 });
const prefixes = fc.uniqueArray(fc.constantFrom('a', 'ab', 'b', 'c:', '1'));

test('a key is in the set if its hashed part has one of the prefixes', () =>
  fc.assert(
    fc.property(keys, prefixes, (names, some) => {
      const list = listOf(some);
      for (const key of names)
        assert.equal(list.slotOf(key), some.some((x) => hashedPartOf(key).startsWith(x)) ? COMMON_SLOT : slotOf(key));
    }),
  ));

test('the steps of a change move each key at most once, and from the range that they name', () =>
  fc.assert(
    fc.property(
      keys,
      prefixes,
      prefixes,
      fc.integer({ min: 1, max: 9 }),
      fc.boolean(),
      (names, few, more, steps, adds) => {
        const [small, large] = [listOf(few, 'g b:'), listOf([...few, ...more], 'g b:')];
        fc.pre(small.text !== large.text);
        const [first, last] = adds ? [small, large] : [large, small];
        const goal = first.withColocation(first.colocation.changeTo(last.colocation, steps)).text;
        const moved = new Set<string>();
        let [list, done] = [first, 0];
        for (let move = nextMove(list, goal); move !== null; move = nextMove(list, goal), done++) {
          assert.ok(move.isStep);
          assert.equal(unfinishedGoal(list), done === 0 ? null : goal);
          const [[from, end]] = move.sources;
          for (const key of new Set(names.filter((name) => move.moves(name)))) {
            const at = positionOf(list.slotOf(key), key);
            assert.ok(from <= at && at < end && !moved.has(key), key);
            moved.add(key);
          }
          list = KeyGroups.ofStored(move.to.stored);
        }
        assert.deepEqual([list.text, listAtEnd(goal), done], [last.text, last.text, steps]);
      },
    ),
    { numRuns: 40 },
  ));
