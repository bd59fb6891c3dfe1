/** A round of the nemesis as the body of a test. `NEMESIS_SEED` repeats the faults of a round that has failed. */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { effort, SEED } from '../../src/sim/effort.ts';
import type { ProcessCluster } from '../harness/cluster.ts';
import { type RoundOptions, round } from './round.ts';

const seed = Number(process.env['NEMESIS_SEED'] ?? SEED);
/** Each fault of a round comes once. A search adds random ones for this many seconds. */
const seconds = effort(0, 20);
/** How many violations a failure shows. */
const SHOWN = 20;

export const NOTHING_LOST = 'no acknowledged write is lost, and no other value appears';

export async function assertRound(
  t: TestContext,
  cluster: ProcessCluster,
  options: Pick<RoundOptions, 'faults' | 'restMs' | 'longestMs'>,
): Promise<void> {
  const story = [`seed ${seed}`];
  const result = await round(cluster, { ...options, seed, seconds, say: (text) => story.push(text) });
  const { violations, faults, acks, unknown, convergedMs } = result;
  t.diagnostic(`${faults} faults, ${acks} answers, ${unknown} without; agreed after ${convergedMs} ms`);
  assert.ok(
    violations.length === 0,
    [...story, ...violations.slice(0, SHOWN), `${violations.length} in all`].join('\n'),
  );
}
