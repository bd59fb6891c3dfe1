// @isolation simulated
/**
 * With all keys in one group, a cluster is judged as one Redis is: under every fault, and whatever `appendfsync` says.
 */
import assert from 'node:assert/strict';
import { problemsOf } from '../../checkers/verdict.ts';
import { longTest, seeds } from '../../effort.ts';
import { type Fault, USUAL_FAULTS } from '../../faults/nemesis.ts';
import { type RunOptions, runSeed } from '../../runs/run.ts';

const workload: RunOptions['workload'] = {
  bursts: 0.3,
  classes: { r: 20, c: 20, x: 20, e: 5, j: 10, g: 5, t: 10, m: 5, p: 5 },
};

async function assertPasses(seed: number, seconds: number, faults: readonly Fault[], mixed = false): Promise<void> {
  const nodes = seed % 2 === 1 ? 3 : 5;
  const { verdicts, stats } = await runSeed({ seed, nodes, seconds, faults, mixed, workload, linearizable: true });
  assert.deepEqual(problemsOf(verdicts).slice(0, 5), []);
  assert.ok(stats.episodes > 0 && stats.acknowledged > stats.operations / 2, JSON.stringify(stats));
}

for (const seed of seeds(0, 3, 12))
  longTest(`a group through cuts, pauses, kills and power cuts (seed ${seed})`, () =>
    assertPasses(seed, 8, ['cut', 'pause', 'kill', 'power']),
  );

for (const seed of seeds(0, 2, 8)) {
  longTest(`a group through all faults (seed ${seed})`, () => assertPasses(seed, 10, USUAL_FAULTS));
  longTest(`a group while the ring changes amid faults (seed ${seed})`, () =>
    assertPasses(seed, 10, ['join', 'leave', 'wipe', 'cut', 'kill', 'pause'], true),
  );
}
