/**
 * How much the tests try. `npm test`: what finds nearly everything in a few minutes. `npm run test:long`: all seeds,
 * rounds and sizes.
 */
import { test } from 'node:test';

const isLong = process.env['TEST_EFFORT'] === 'long';

export function effort<T>(usual: T, long: T): T {
  return isLong ? long : usual;
}

/** A test that only `npm run test:long` runs: others find the same, or it takes very long. */
export const longTest = effort(test.skip, test);

/** The number of cases that a property test tries. */
export function runs(long: number): number {
  return effort(Math.ceil(long / 3), long);
}
