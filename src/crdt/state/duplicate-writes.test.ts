// @isolation simulated @quick
/** Tests that overwriting one execution of a duplicated write also removes the others, in any order of delivery. */

import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import type { Dot } from '../../causality/dot.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { runs, scaledTest } from '../../sim/effort.ts';
import { registerName } from '../core/dot-names.ts';
import type { Addition, KeyEvent } from '../core/event.ts';
import { REGISTER, TWIN } from '../core/kinds.ts';
import { joinInto } from './join.ts';
import { KeyState } from './state.ts';

function twinEntry(undone: Dot, counts: Dot): Addition {
  return { field: TWIN + registerName(undone), data: '', num: 0, aux: registerName(counts) };
}

const [a, b, c, d] = ['aaaaaaaa', 'bbbbbbbb', 'cccccccc', 'dddddddd'].map(actorNumber);

const register = (actor: number, hlc: number) => ({ field: REGISTER, actor, hlc });

/** Builds an event that writes a version, or that undoes a version and adds a `TWIN` entry for it. */
function event(actor: number, to: number, parts: Partial<KeyEvent>): KeyEvent {
  return { actor, from: to - 1, to, covers: null, coversGone: [], removes: [], adds: [], ...parts };
}

const version = (data: string) => [{ field: REGISTER, data, num: 0, aux: '' }];

/**
 * The events of a write that was executed three times. The first execution was undone in favour of the second, and the
 * second in favour of the third.
 */
const RUNS = [
  event(a, 1, { adds: version('v') }),
  event(b, 2, { adds: version('v') }),
  event(c, 3, { adds: version('v') }),
  event(a, 5, { removes: [register(a, 1)], adds: [twinEntry({ actor: a, hlc: 1 }, { actor: b, hlc: 2 })] }),
  event(b, 6, { removes: [register(b, 2)], adds: [twinEntry({ actor: b, hlc: 2 }, { actor: c, hlc: 3 })] }),
];

const valuesOf = (s: KeyState) => [...s.entries()].filter((e) => e.field === REGISTER).map((e) => e.data);

/**
 * Delivers the events to three replicas in the given order, with merges of their states in between. Asserts that the
 * replicas converge, and returns the final state.
 */
function heard(events: readonly KeyEvent[], order: readonly number[], joins: readonly number[]): KeyState {
  const replicas = [new KeyState(), new KeyState(), new KeyState()];
  for (const [i, n] of order.entries()) {
    replicas[n % 3].apply(events[Math.floor(n / 3)]);
    if (joins[i] < 9) joinInto(replicas[joins[i] % 3], replicas[Math.floor(joins[i] / 3)].clone());
  }
  const shown = replicas.map(fingerprint);
  assert.deepEqual(shown, [shown[0], shown[0], shown[0]]);
  return replicas[0];
}

const anyOrder = (events: readonly KeyEvent[]) => {
  const all = Array.from({ length: 3 * events.length }, (_, n) => n);
  return fc.tuple(
    fc.shuffledSubarray(all, { minLength: all.length }),
    fc.array(fc.nat(20), { minLength: all.length, maxLength: all.length }),
  );
};

for (const [name, covers] of [
  ['the first', Context.of(a, 0, 1)],
  ['the second', Context.of(b, 1, 2)],
  ['the last', Context.of(c, 2, 3)],
] as const)
  scaledTest(`a writer that has read ${name} of three runs, and replaces it, replaces all`, async () => {
    const events = [...RUNS, event(d, 7, { covers, adds: version('w') })];
    await fc.assert(
      fc.property(anyOrder(events), ([order, joins]) => {
        assert.deepEqual(valuesOf(heard(events, order, joins)), ['w']);
      }),
      { numRuns: runs(2000) },
    );
  });

scaledTest('a writer that has replaced none of them replaces none', async () => {
  const events = [...RUNS, event(d, 7, { covers: Context.of(d, 3, 4), adds: version('w') })];
  await fc.assert(
    fc.property(anyOrder(events), ([order, joins]) => {
      assert.deepEqual(valuesOf(heard(events, order, joins)).sort(), ['v', 'w']);
    }),
    { numRuns: runs(2000) },
  );
});

scaledTest('an undo that the writer has seen takes nothing with it that the writer has not seen', async () => {
  const covers = Context.of(a, 0, 1);
  covers.add(a, 4, 5);
  const events = [RUNS[0], RUNS[1], RUNS[3], event(d, 7, { covers, adds: version('w') })];
  await fc.assert(
    fc.property(anyOrder(events), ([order, joins]) => {
      assert.deepEqual(valuesOf(heard(events, order, joins)).sort(), ['v', 'w']);
    }),
    { numRuns: runs(2000) },
  );
});
