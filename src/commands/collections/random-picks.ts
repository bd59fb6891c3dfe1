/** Picks random items from a collection, for HRANDFIELD and similar commands. */

import { OUT_OF_RANGE, OwnError, SYNTAX_ERROR } from '../../base/errors.ts';
import { INT64_MAX } from '../../base/integer.ts';
import { MAX_RANDOM_PICKS } from '../../base/limits.ts';
import type { Random } from '../../ports/clock.ts';
import type { Argv } from '../../resp/argv.ts';
import { signedCount } from '../core/args.ts';

const TOO_MANY_PICKS = new OwnError('ERR value is out of range');

/**
 * Returns `count` distinct random ranks below `size`, or all ranks if there are not more. For a negative count, returns
 * `-count` ranks that may repeat.
 */
export function pickRanks(random: Random, size: number, count: number): number[] {
  if (count < 0) {
    if (-count > MAX_RANDOM_PICKS) throw TOO_MANY_PICKS;
    return Array.from({ length: -count }, () => Math.floor(random.next() * size));
  }
  if (count >= size) return Array.from({ length: size }, (_, i) => i);
  // Floyd's algorithm needs one random number for each pick, however many items there are.
  const picked = new Set<number>();
  for (let last = size - count; last < size; last++) {
    const rank = Math.floor(random.next() * (last + 1));
    picked.add(picked.has(rank) ? last : rank);
  }
  return [...picked];
}

/** Reads the arguments of HRANDFIELD or ZRANDMEMBER: the count, and whether `option`, which asks for pairs, follows. */
export function readPicks(argv: Argv, option: string): [count: bigint, isPaired: boolean] {
  const count = signedCount(argv, 2);
  const isPaired = argv.argc === 4 && argv.is(3, option);
  if (argv.argc > 3 && !isPaired) throw SYNTAX_ERROR;
  if (isPaired && (count > INT64_MAX / 2n || count < -INT64_MAX / 2n)) throw OUT_OF_RANGE;
  return [count, isPaired];
}
