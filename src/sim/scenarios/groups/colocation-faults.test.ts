// @isolation simulated
/** One member fails at each point of a step of the colocated set. The step's keys must be served again within seconds. */

import assert from 'node:assert/strict';
import { STEPS, type Step } from '../../../cluster/list/list-members.ts';
import { problemsOf } from '../../checkers/verdict.ts';
import { bulkSeeds, laterTest, longTest, releaseTest, test, tiers } from '../../effort.ts';
import { drawPlan } from '../../runs/plan.ts';
import { runSeed } from '../../runs/run.ts';
import { drawMovePlan, runSessions } from '../../runs/session-run.ts';
import { WatchedScene } from '../../scenes/watched-scene.ts';

const KEYS = Array.from({ length: 12 }, (_, i) => `q:${i}`);
const DURABLE = [
  ['write-min-nodes', '2'],
  ['read-min-nodes', '2'],
];
const LONGEST_WAIT_MS = 2000;

function failAt(nodes: number, step: Step, fault: 'kill' | 'pause', verb = 'COLOCATE'): Promise<void> {
  const settings = verb === 'SPREAD' ? [...DURABLE, ['colocated-keys', 'q:']] : DURABLE;
  return WatchedScene.play({ nodes, settings }, async (s) => {
    const { cluster } = s;
    const victim = s.homeOfGroup('colocated-keys');
    const asker = s.machines.find((m) => m !== victim)!;
    const countTo = async (n: number) => {
      const began = cluster.time.monotonic();
      const outcomes = await Promise.all(
        KEYS.map((key) => cluster.client().call(asker.address, ['INCR', key], 15_000)),
      );
      assert.deepEqual(
        outcomes.map((x) => (x.kind === 'ok' ? x.reply : x.message)),
        KEYS.map(() => n),
      );
      assert.ok(cluster.time.monotonic() - began < LONGEST_WAIT_MS, `${cluster.time.monotonic() - began} ms`);
    };
    await countTo(1);
    void s.request(asker, [verb, 'q:']);
    await s.whenReports(victim, step);
    cluster[fault](victim);
    await countTo(2);
    if (fault === 'pause') cluster.resume(victim);
    else await cluster.start(victim);
    await s.sleep(500);
    await countTo(3);
  });
}

test('the keys of a step are served while a member that has voted for it is down', () => failAt(3, 'voted', 'kill'));

for (const nodes of [3, 5])
  for (const fault of ['kill', 'pause'] as const)
    (nodes === 3 ? longTest : releaseTest)(
      `on ${nodes} nodes, a ${fault} at any point of a step stops its keys only for a moment`,
      async () => {
        for (const [i, step] of STEPS.entries()) await failAt(nodes, step, fault, i % 2 === 0 ? 'COLOCATE' : 'SPREAD');
      },
    );

laterTest('programs notice no failure of one node while keys enter and leave the set', async () => {
  for (const seed of tiers([], [5], bulkSeeds(0, 30)))
    assert.deepEqual(problemsOf(await runSessions(drawMovePlan(seed))), [], `seed ${seed}`);
});

for (const seed of bulkSeeds(0, 12))
  releaseTest(`seed ${seed}: the colocated set changes beside all faults`, async () => {
    const { verdicts } = await runSeed(drawPlan(seed, { regroup: true, colocates: true, nodes: [3, 4, 5][seed % 3] }));
    assert.deepEqual(problemsOf(verdicts), []);
  });
