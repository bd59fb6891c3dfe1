/**
 * Runs a property test that must also reach some path often enough to prove anything. A few random cases may miss that
 * path by chance, so the test goes on with new ones. The caller still asserts its count afterwards.
 */
import * as fc from 'fast-check';
import { SEED } from './effort.ts';

/** A property is checked in at most this many rounds. */
const MAX_ROUNDS = 10;

/** Checks the property with `parameters`, and again with other seeds until `isEnough` returns true. */
export async function assertUntil<T>(
  isEnough: () => boolean,
  property: Parameters<typeof fc.assert<T>>[0],
  parameters: fc.Parameters<T>,
): Promise<void> {
  await fc.assert(property, parameters);
  for (let round = 1; round < MAX_ROUNDS && !isEnough(); round++)
    await fc.assert(property, { ...parameters, seed: SEED + round });
}
