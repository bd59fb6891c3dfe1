// @isolation simulated @quick
/**
 * Tests the position identifiers (places) of list elements. A new position must sort between its neighbours, whichever
 * actor creates it, and repeated insertions at one point must not make positions too long.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { actorNumber } from '../../causality/actors.ts';
import { Entry } from '../core/entry.ts';
import type { Items } from '../core/items.ts';
import { LIST } from '../core/kinds.ts';
import { timestampAt, timestampIn } from '../core/list-position.ts';
import { KeyState } from '../state/state.ts';
import { isTooDeep, placeBetween, placesAtEnd } from './list.ts';

const outermost = (items: Items | null, left: boolean) => items?.leaves.leafAtRank(left ? 0 : items.size - 1) ?? null;
const ACTORS = ['one.....', 'two.....', 'three...'].map(actorNumber);

test('a place is where it was asked for', async () => {
  const op = fc.record({ how: fc.constantFrom('left', 'right', 'in', 'in', 'in'), who: fc.nat(2), where: fc.nat(999) });
  await fc.assert(
    fc.property(fc.array(op, { maxLength: 60, size: 'max' }), fc.boolean(), (ops, fast) => {
      const state = new KeyState();
      const list: string[] = [];
      let timestamp = 5;
      const put = (i: number, places: string[]) => {
        list.splice(i, 0, ...places);
        for (const p of places) state.insert(new Entry(p, 1, timestamp, ''));
      };
      for (const { how, who, where } of ops) {
        timestamp += fast ? 1 : 3_000_000;
        const actor = ACTORS[who];
        if (how === 'in' && list.length > 1) {
          const i = 1 + (where % (list.length - 1));
          put(i, [placeBetween(list[i - 1], list[i], actor)]);
        } else {
          const left = how === 'left';
          put(
            left ? 0 : list.length,
            placesAtEnd(outermost(state.itemsOf(LIST), left), left, 1 + (where % 3), actor, timestamp),
          );
        }
        assert.deepEqual(list, [...new Set(list)].sort());
      }
    }),
    { numRuns: 500 },
  );
});

test('elements that are put in before the same one, or after, again and again do not make paths longer', () => {
  for (const after of [true, false]) {
    let [low, high] = placesAtEnd(null, false, 2, ACTORS[0], 1000);
    for (let i = 0; i < 20_000; i++) {
      const place = placeBetween(low, high, ACTORS[i % 3]);
      assert.ok(low < place && place < high && !isTooDeep(place));
      if (after) high = place;
      else low = place;
    }
  }
});

test('numbers below zero, and of many digits, sort as numbers', () => {
  const state = new KeyState();
  let timestamp = 1;
  for (const next of [1, 255, 256, 65_536, 2 ** 31, 2 ** 32, 2 ** 40, 2 ** 52, 2 ** 53 - 2]) {
    timestamp = next;
    const items = state.itemsOf(LIST);
    for (const left of [true, false]) {
      const [place] = placesAtEnd(outermost(items, left), left, 1, ACTORS[0], timestamp);
      const all = Array.from(items?.all() ?? [], (e) => e.field);
      assert.ok(all.every((p) => (left ? place < p : place > p)));
      state.insert(new Entry(place, 1, timestamp, ''));
    }
  }
});

test('the stamp of a push is in its places, read as bytes or as a string', async () => {
  await fc.assert(
    fc.property(fc.maxSafeNat(), fc.boolean(), (timestamp, left) => {
      const [place] = placesAtEnd(null, left, 1, ACTORS[0], timestamp);
      assert.equal(timestampIn(place), timestamp);
      assert.equal(timestampAt(Buffer.from(`..${place}`, 'latin1'), 2), timestamp);
    }),
  );
});
