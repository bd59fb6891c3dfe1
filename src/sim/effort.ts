/**
 * Assigns tests to the three suites, and scales their seeds and sizes. `npm test` has a test of every feature, and `npm
 * run test:long` has only what `npm test` leaves out; both use fixed seeds. `npm run test:search` tries new seeds, more
 * rounds and larger sizes. `TEST_SEED` also varies the seeds that tests state as literals (`world/random.ts`).
 *
 * A file that uses `longTest` or `scaledTest` must import `test` from here too, so that no test runs in two suites.
 */
import { test as define, type TestContext, type TestOptions } from 'node:test';

const EFFORT = process.env['TEST_EFFORT'] ?? 'usual';
const isSearch = EFFORT === 'search';

/** The seed of property tests, and the first of a search's `seeds`. */
export const SEED = Number(process.env['TEST_SEED'] ?? (EFFORT === 'long' ? 2 : 1));

type Body = (t: TestContext) => unknown;
type Define = (name: string, ...rest: [Body] | [TestOptions, Body]) => void;

function definedIn(...efforts: string[]): Define {
  return isSearch || efforts.includes(EFFORT) ? (define as Define) : () => {};
}

/** A test of `npm test`. */
export const test = definedIn('usual');

/** A test of `npm run test:long`: another one covers its feature, and it takes long. */
export const longTest = definedIn('long');

/** A test of both, which gives each its own `cases` or `seeds`. */
export const scaledTest = definedIn('usual', 'long');

/** What a `scaledTest` tries in `npm test`, and what else in `npm run test:long`. */
export function cases<T>(usual: readonly T[], long: readonly T[]): T[] {
  return isSearch ? [...usual, ...long] : [...(EFFORT === 'long' ? long : usual)];
}

/**
 * Returns the seeds of a `scaledTest`. Those of `npm test` begin at 1, the long ones follow, and a search has new ones.
 */
export function seeds(usual: number, long: number, search = 2 * (usual + long)): number[] {
  const [first, length] = isSearch ? [SEED, search] : EFFORT === 'long' ? [usual + 1, long] : [1, usual];
  return Array.from({ length }, (_, i) => first + i);
}

/** Returns the number of rounds, or the size, that a `scaledTest` uses in the current suite. */
export function scaled(usual: number, long: number, search = long): number {
  return isSearch ? search : EFFORT === 'long' ? long : usual;
}

/** A number of rounds or a size, and a larger one for searches. */
export function effort(usual: number, search: number): number {
  return isSearch ? search : usual;
}

/** The number of cases that a property tries in a `scaledTest`: a tenth of `all`, then a third with another seed. */
export function runs(all: number, search = all): number {
  return effort(Math.ceil(all / (EFFORT === 'long' ? 3 : 10)), search);
}
