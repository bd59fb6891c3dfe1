// @isolation simulated
/** Random runs whose seeds draw the cluster, the features, the faults and the limits, as `npm run sim` does. */

import assert from 'node:assert/strict';
import { problemsOf } from '../../checkers/verdict.ts';
import { cases, longTest, releaseTest, scaled, scaledTest, seeds } from '../../effort.ts';
import { drawPlan, type Wishes } from '../../runs/plan.ts';
import { runSeed } from '../../runs/run.ts';

async function play(seed: number, wishes: Wishes) {
  const { verdicts } = await runSeed(drawPlan(seed, { seconds: 2, ...wishes }));
  assert.deepEqual(problemsOf(verdicts), [], `seed ${seed}`);
  return (name: string) => verdicts.find(({ checker }) => checker === name)!.judged;
}

longTest('generated commands fit one order, in a group and in a healthy cluster', async () => {
  const judged = await play(1, { nodes: 3, faults: [], features: ['contests', 'group', 'chatter', 'stall', 'hangup'] });
  const commands = judged('one order of all commands');
  assert.ok(commands > 100, `${commands} commands were judged`);
});

for (const nodes of cases([3], [1, 5]))
  scaledTest(
    `${nodes} nodes: generated commands have the keyspace events and invalidations of a single node`,
    async () => {
      const features = ['contests', 'group', 'hangup', 'effects'] as const;
      const judged = await play(1, { nodes, faults: [], limits: {}, features, seconds: scaled(2, 20) });
      for (const name of ['keyspace events', 'invalidations']) assert.ok(judged(name) > 0, `no ${name} were judged`);
    },
  );

for (const seed of seeds(0, 5, 200))
  (seed <= 2 ? longTest : releaseTest)(`the plan of seed ${seed} passes`, async () => void (await play(seed, {})));

longTest('a run goes on when a site is destroyed between two steps of the client that changes site', async () => {
  const { verdicts } = await runSeed(drawPlan(7403020, { faults: ['site-lost'] }));
  assert.deepEqual(problemsOf(verdicts), []);
});
