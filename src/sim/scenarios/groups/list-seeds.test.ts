// @isolation simulated
/** Random runs in which an operator changes the list of groups, beside faults and beside other actions of operators. */
import assert from 'node:assert/strict';
import { problemsOf } from '../../checkers/verdict.ts';
import { scaledTest, seeds } from '../../effort.ts';
import { runOperators } from '../../faults/operators.ts';
import { drawPlan, type Wishes } from '../../runs/plan.ts';
import { runSeed } from '../../runs/run.ts';

const SHAPES: Record<string, Wishes> = {
  'three nodes': { nodes: 3, faults: ['kill', 'power', 'cut', 'pause', 'full'] },
  'two sites': { nodes: [1, 1], faults: ['site-cut', 'pause'] },
};

for (const [shape, wishes] of Object.entries(SHAPES))
  for (const seed of seeds(0, 1, 50))
    scaledTest(`seed ${seed}: the list of groups changes under faults, on ${shape}`, async () => {
      const features = ['keys', 'cache', 'regroup'] as const;
      const workload = { thinkMs: 250, coldKeys: 12 };
      const { verdicts } = await runSeed(drawPlan(seed, { seconds: 5, features, workload, limits: {}, ...wishes }));
      assert.deepEqual(problemsOf(verdicts), []);
      assert.ok(verdicts.find(({ checker }) => checker === 'changes of the list end')!.judged > 0);
    });

for (const seed of seeds(0, 0, 50))
  scaledTest(`seed ${seed}: the list of groups changes between the other actions of operators`, async () => {
    assert.ok((await runOperators(seed, 2, { regroup: true })) > 16);
  });
