// @isolation simulated
/** Random runs whose seeds draw the cluster, the features, the faults and the limits, as `npm run sim` does. */
import assert from 'node:assert/strict';
import { problemsOf } from '../checkers/verdict.ts';
import { longTest, scaledTest, seeds, test } from '../effort.ts';
import { drawPlan, type Wishes } from '../runs/plan.ts';
import { runSeed } from '../runs/run.ts';

async function play(seed: number, wishes: Wishes) {
  const { verdicts } = await runSeed(drawPlan(seed, { seconds: 2, ...wishes }));
  assert.deepEqual(problemsOf(verdicts), [], `seed ${seed}`);
  return verdicts.find(({ checker }) => checker === 'one order of all commands')!;
}

test('generated commands fit one order, in a group and in a healthy cluster', async () => {
  const order = await play(1, { nodes: 3, faults: [], features: ['contests', 'group', 'chatter', 'stall', 'hangup'] });
  assert.ok(order.judged > 100, `${order.judged} commands were judged`);
});

for (const seed of seeds(0, 5, 200))
  scaledTest(`the plan of seed ${seed} passes`, async () => void (await play(seed, {})));

longTest('a run goes on when a site is destroyed between two steps of the client that changes site', async () => {
  const { verdicts } = await runSeed(drawPlan(7403020, {}));
  assert.deepEqual(problemsOf(verdicts), []);
});
