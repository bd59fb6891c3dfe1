// @isolation simulated
/** Several sites under random faults. */

import assert from 'node:assert/strict';
import { op } from '../../checkers/history.ts';
import { checkConfirmed, checkInStep, checkLocal, checkStored } from '../../checkers/sites.ts';
import { problemsOf } from '../../checkers/verdict.ts';
import { longTest, releaseTest, seeds, test } from '../../effort.ts';
import { FAULTS, type Fault, SITE_FAULTS } from '../../faults/nemesis.ts';
import { runSeed } from '../../runs/run.ts';

/** Few commands on few keys of many kinds: the time goes to faults. */
const SPARSE = {
  clients: 4,
  thinkMs: 60,
  hotShare: 0.4,
  coldKeys: 12,
  classes: { r: 30, c: 15, x: 10, d: 20, e: 8, h: 5, f: 5, l: 4, s: 3, o: 3, z: 3, m: 6, t: 4, j: 3, g: 2 },
  bursts: 0.2,
};

function holds(seed: number, nodes: number[], seconds: number, faults: readonly Fault[], judges: string[]): void {
  // The large sites under all faults take the longest.
  (seconds < 40 ? longTest : releaseTest)(
    `sites of ${nodes.join('+')} nodes, seed ${seed}, ${faults.length} kinds of faults`,
    async () => {
      const { verdicts } = await runSeed({ seed, nodes, seconds, faults, workload: SPARSE });
      assert.deepEqual(problemsOf(verdicts).slice(0, 3), []);
      for (const name of judges) assert.ok(verdicts.find((v) => v.checker === name)!.judged > 0, name);
    },
  );
}

for (const seed of seeds(0, 2, 8))
  holds(seed, [3, 1], 10, ['site-cut', 'thin'], ['in step', 'confirmed', 'local', 'isolation when calm']);

for (const seed of seeds(0, 3, 8)) {
  holds(seed, [1, 1, 1], 15, ['site-cut', 'site-lost', 'kill', 'address'], ['in step', 'nothing lost']);
}

for (const seed of seeds(0, 2, 30)) holds(seed, [1, 1], 20, ['full'], ['stored']);

for (const seed of seeds(0, 1, 8))
  for (const nodes of [
    [3, 3],
    [5, 1, 1],
  ])
    holds(seed, nodes, 40, [...FAULTS, ...SITE_FAULTS], ['convergence']);

test('the checkers of sites complain', () => {
  const site = (...states: string[]) =>
    new Map([['k', states.map((state, node) => ({ node, context: state, state, live: true }))]]);
  assert.equal(checkInStep([site('x', 'x'), site('y')]).problems.length, 1);
  assert.equal(checkInStep([site('x', 'y'), site('y')]).judged, 0);
  const journey = { key: 'w0', how: 'WAIT', node: 0, fromMs: 0, toMs: 1, isFound: false, mayBeStored: false } as const;
  assert.equal(checkConfirmed([journey], () => false).problems.length, 1);
  assert.equal(checkStored([journey], () => false).problems.length, 1);
  const history = [{}, { respondMs: 80 }, { result: 'error' as const }].map((x, id) => op({ id, name: 'get', ...x }));
  assert.equal(checkLocal(history, 1000, 80).problems.length, 2);
});
