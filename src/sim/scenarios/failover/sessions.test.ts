// @isolation simulated
/**
 * Programs on the real client core run each write once, and the checkers notice each rule of sessions that is left out.
 */
import assert from 'node:assert/strict';
import type { Break } from '../../../base/planted-bugs.ts';
import { problemsOf } from '../../checkers/verdict.ts';
import { GROUP, ORDINARY } from '../../clients/session-workload.ts';
import { bulkSeeds, laterTest, tieredTest, tiers } from '../../effort.ts';
import type { SessionFault } from '../../faults/session-faults.ts';
import { drawCutPlan, drawSessionPlan, runSessions, type SessionPlan } from '../../runs/session-run.ts';
import { planted } from '../../world/planted.ts';

const problemsIn = async (plan: SessionPlan) => problemsOf(await runSessions(plan));

tieredTest('random runs with sessions pass', async () => {
  for (const seed of bulkSeeds(2, 60)) assert.deepEqual(await problemsIn(drawSessionPlan(seed)), [], `seed ${seed}`);
});

tieredTest('random runs in which the links of one node fail pass', async () => {
  for (const seed of tiers([4], [1, 2], bulkSeeds(1, 24)))
    assert.deepEqual(await problemsIn(drawCutPlan(seed)), [], `seed ${seed}`);
});

/** A bug must show within this many seeds of its fault. */
const MAX_SEEDS = 10;
const BUGS: [Break, SessionFault, string, RegExp, Partial<SessionPlan>?][] = [
  ['skipsValidation', 'late-requests', GROUP, /each write runs once|twice/],
  ['ignoresReach', 'forgetful', ORDINARY, /each write runs once|twice/],
  ['trustsOneReplica', 'lone-copy', ORDINARY, /two increments|twice/],
  ['ignoresLaterWrite', 'lone-copy', ORDINARY, /two increments|twice/],
  ['decidesAlone', 'isolate', ORDINARY, /each write runs once|twice/, { trouble: 'single', isCache: true }],
  ['replaysTooFew', 'vanish', ORDINARY, /the message \S+ is lost/, { trouble: 'single' }],
  ['confirmsLoneMessage', 'links', ORDINARY, /the message \S+ is lost/, { trouble: 'single', nodes: 5, episodes: 1 }],
];

for (const [bug, only, prefix, complaint, more] of tiers([], BUGS.slice(0, 2), BUGS.slice(2)))
  laterTest(`planted: ${bug} is found under the fault ${only}`, async (t) => {
    for (let seed = 1; seed <= MAX_SEEDS; seed++) {
      const plan = {
        seed,
        nodes: 3,
        trouble: 'aimed',
        prefixes: [prefix],
        coordinators: 'one',
        isCache: false,
        limits: {},
        only,
        ...more,
      } as const;
      const problems = await planted(bug, () => problemsIn(plan));
      if (problems.length === 0) continue;
      t.diagnostic(`seed ${seed}: ${problems[0]}`);
      assert.match(problems.join('\n'), complaint);
      return assert.deepEqual(await problemsIn(plan), []);
    }
    assert.fail('no checker has complained');
  });
