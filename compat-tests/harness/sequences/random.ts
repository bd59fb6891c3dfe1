// Random sequences: they are drawn from a seed and played against both servers. If the replies differ, the sequence is
// reduced to the few steps that are needed to see the difference.

import { Prng } from '../prng.ts';
import { count, type Difference, differencesOf, emptyResult, type FamilyResult, type KeptList } from './compare.ts';
import { type Protocol, play, type Target } from './play.ts';
import { printable } from './pretty.ts';
import { drawCommand, normaliserFor } from './random-commands.ts';
import { type Sequence, type Step, scanned, step } from './sequence.ts';

export const RANDOM_FAMILY = 'random';
const STEPS = 80;
// Reducing a sequence takes quadratic time at worst, so it stops after this many tries.
const MAX_TRIES = 150;

export function drawSequence(seed: number): Buffer[][] {
  const random = new Prng(seed);
  return Array.from({ length: STEPS }, () => drawCommand(random));
}

// The pages of a scan may differ between servers, so only all of its elements together are compared.
function asStep(command: Buffer[]): Step {
  const isScan = command[0].toString('latin1') === 'SCAN';
  return isScan ? scanned(['SCAN', '{cursor}', ...command.slice(2)]) : step(command, normaliserFor(command));
}

function asSequence(seed: number, commands: readonly Buffer[][]): Sequence {
  return { name: `seed ${seed}`, steps: commands.map(asStep) };
}

interface Pair {
  server: Target;
  reference: Target;
  protocol: Protocol;
}

async function playBoth(pair: Pair, sequence: Sequence): Promise<Difference[]> {
  const [expected, actual] = await Promise.all([
    play(pair.reference, sequence, pair.protocol),
    play(pair.server, sequence, pair.protocol),
  ]);
  return differencesOf({ family: RANDOM_FAMILY, sequence, protocol: pair.protocol }, expected, actual);
}

/** Drops steps, large runs first, as long as a difference remains that is not a kept one. */
async function shrunk(pair: Pair, seed: number, commands: Buffer[][], kept: KeptList): Promise<Difference | undefined> {
  let smallest = commands;
  let found: Difference | undefined;
  let tries = 0;
  const differs = async (candidate: Buffer[][]): Promise<boolean> => {
    tries++;
    const differences = await playBoth(pair, asSequence(seed, candidate));
    const first = differences.find((difference) => kept.reasonFor(difference) === undefined);
    if (!first) return false;
    found = first;
    // Steps after the first difference are not needed.
    smallest = candidate.slice(0, first.step);
    return true;
  };
  if (!(await differs(commands))) return undefined;
  for (let run = Math.max(1, smallest.length >> 1); run >= 1; run >>= 1) {
    for (let at = 0; at < smallest.length - 1 && tries < MAX_TRIES;) {
      const candidate = [...smallest.slice(0, at), ...smallest.slice(at + run)];
      if (candidate.length === 0 || !(await differs(candidate))) at += run;
    }
  }
  if (found) found.note = `the steps that are needed:\n${smallest.map((args) => `  ${printable(args)}`).join('\n')}`;
  return found;
}

export async function compareRandom(
  seeds: readonly number[],
  pair: Pair,
  kept: KeptList,
  options: { shrink: boolean },
): Promise<FamilyResult> {
  const result = emptyResult(RANDOM_FAMILY, pair.protocol);
  for (const seed of seeds) {
    const commands = drawSequence(seed);
    const differences = await playBoth(pair, asSequence(seed, commands));
    const unexpected = differences.find((difference) => kept.reasonFor(difference) === undefined);
    count(result, commands.length, differences, kept);
    if (!unexpected) continue;
    // Later differences are mostly consequences of the first, so only that one is reported.
    const first = (options.shrink ? await shrunk(pair, seed, commands, kept) : undefined) ?? unexpected;
    const again = `again: npm run compat -- --family random --seed ${seed} --random 1`;
    first.note = first.note === undefined ? again : `${again}\n${first.note}`;
    const at = result.differences.indexOf(unexpected);
    result.differences = [
      ...result.differences.slice(0, at).filter((difference) => difference.kept !== undefined || difference.note),
      first,
      ...result.differences.slice(at + 1).filter((difference) => difference.kept !== undefined),
    ];
  }
  return result;
}
