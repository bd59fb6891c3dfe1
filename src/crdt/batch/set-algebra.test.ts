// @isolation simulated
/** Tests union, intersection and difference over B+ tree leaves against the same operations on plain sets of names. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { actorNumber } from '../../causality/actors.ts';
import { scaled, scaledTest } from '../../sim/effort.ts';
import { BulkItems } from '../core/bulk-items.ts';
import { namedField, nameIn } from '../core/hashed-fields.ts';
import type { Items } from '../core/items.ts';
import { SET, ZSET } from '../core/kinds.ts';
import { KeyState } from '../state/state.ts';
import { difference, intersection, MemberCursor, type SetOperation, union } from './set-algebra.ts';

const [A, B] = ['actor--a', 'actor--b'].map(actorNumber);
const MOST = 3000;

interface Made {
  items: Items | null;
  scores: Map<string, number>;
}

/** Builds a set of `count` numeric names, from `from` on and `step` apart. Some sorted set members get siblings. */
function make(type: number, from: number, count: number, step: number): Made {
  const state = new KeyState();
  const scores = new Map<string, number>();
  const kind = type === ZSET ? 'Z' : 'S';
  const adds = Array.from({ length: count }, (_, i) => {
    const name = `${from + i * step}`;
    const num = type === ZSET ? i % 7 : 0;
    scores.set(name, num);
    return { field: namedField(kind, name), data: '', num, aux: '' };
  });
  const event = { from: 1, to: 2, covers: null, coversGone: [], removes: [] };
  const bulk = BulkItems.of(adds);
  state.apply(bulk === null ? { ...event, actor: A, adds } : { ...event, actor: A, adds: [], bulk });
  const siblings = type === ZSET ? adds.filter((_, i) => i % 50 === 3).map((a) => ({ ...a, num: 9 })) : [];
  state.apply({ ...event, to: 3, actor: B, adds: siblings });
  for (const { field, num } of siblings) scores.set(nameIn(field), num);
  return { items: state.itemsOf(type), scores };
}

const set = fc
  .tuple(fc.constantFrom(SET, ZSET), fc.nat(MOST), fc.constantFrom(0, 1, 10, 150, MOST), fc.constantFrom(1, 2, 97))
  .map((x) => make(...x));

const OPERATIONS: [SetOperation, (name: string, sets: Made[]) => boolean][] = [
  [union, (name, sets) => sets.some(({ scores }) => scores.has(name))],
  [intersection, (name, sets) => sets.every(({ scores }) => scores.has(name))],
  [difference, (name, [first, ...others]) => first.scores.has(name) && !others.some(({ scores }) => scores.has(name))],
];

scaledTest('a walk over several sets finds what they have together', async () => {
  await fc.assert(
    fc.property(fc.array(set, { minLength: 1, maxLength: 4 }), fc.boolean(), (list, twice) => {
      const sets = twice ? [...list, list[0]] : list;
      const names = new Set(sets.flatMap(({ scores }) => [...scores.keys()]));
      for (const [operation, isIn] of OPERATIONS) {
        const members = sets.map(({ items }) => new MemberCursor(items));
        const found: string[] = [];
        operation(members, (having) => {
          const name = nameIn(having[0].field);
          found.push(name);
          const made = having.map((one) => sets[members.indexOf(one)]);
          if (operation === union) assert.equal(made.length, sets.filter(({ scores }) => scores.has(name)).length);
          for (const [i, { scores }] of made.entries()) assert.equal(having[i].score, scores.get(name));
        });
        const fields = found.map((name) => namedField('S', name));
        assert.deepEqual(fields, [...fields].sort(), 'members must be visited in field order');
        assert.deepEqual(found.sort(), [...names].filter((name) => isIn(name, sets)).sort());
      }
    }),
    { numRuns: scaled(15, 85, 1000) },
  );
});
