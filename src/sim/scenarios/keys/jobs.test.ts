// @isolation simulated
/** Queues of jobs and groups of streams in whole runs: with one link down, and across cuts. */
import assert from 'node:assert/strict';
import { longTest } from '../../effort.ts';
import type { Fault } from '../../faults/nemesis.ts';
import { type RunResult, runSeed } from '../../runs/run.ts';

function run(seed: number, nodes: number, faults: Fault[], thinkMs = 60): Promise<RunResult> {
  return runSeed({ seed, nodes, seconds: 5, faults, workload: { thinkMs, classes: { j: 5, g: 3, c: 2 } } });
}

const problemsOf = ({ verdicts }: RunResult) => verdicts.flatMap((v) => v.problems);

for (const fault of ['cut', 'link'] as const)
  longTest(`3 nodes, ${fault}: work is handed out as promised`, async () => {
    const result = await run(1, 3, [fault]);
    assert.deepEqual(problemsOf(result), []);
    assert.ok(result.stats.episodes > 0);
    for (const name of ['jobs', 'groups'])
      assert.ok(result.verdicts.find((v) => v.checker === name)!.judged > 30, name);
    if (fault === 'link') assert.equal(result.stats.acknowledged, result.stats.operations);
  });
