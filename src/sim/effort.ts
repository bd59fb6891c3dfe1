/**
 * Assigns tests to the four suites, and scales their seeds and sizes. `npm test` has a test of every feature, and `npm
 * run test:long` has one case of each kind that `npm test` leaves out. The release tier, `npm run test:release`, has the
 * bulk: further seeds, the rest of each matrix, and measurements. These three use fixed seeds, and run no case twice.
 * `npm run test:search` tries new seeds, more rounds and larger sizes. `TEST_SEED` also varies the seeds that tests
 * state as literals (`world/random.ts`).
 *
 * A file that uses another kind of test from here must import `test` from here too, so that no test runs in two suites.
 */
import assert from 'node:assert/strict';
import { test as define, type TestContext, type TestOptions } from 'node:test';

const EFFORT = process.env['TEST_EFFORT'] ?? 'usual';
const isSearch = EFFORT === 'search';

/** The seed of property tests, and the first of a search's `seeds`. */
export const SEED = Number(process.env['TEST_SEED'] ?? (EFFORT === 'long' || EFFORT === 'release' ? 2 : 1));

/** `npm run test:long` tries at most this many seeds of one test. */
const MAX_LONG_SEEDS = 5;

type Body = (t: TestContext) => unknown;
type Define = (name: string, ...rest: [Body] | [TestOptions, Body]) => void;

function definedIn(...efforts: string[]): Define {
  return isSearch || efforts.includes(EFFORT) ? (define as Define) : () => {};
}

/** A test of `npm test`. */
export const test = definedIn('usual');

/** A test of `npm run test:long`: another one covers its feature, and it takes long. */
export const longTest = definedIn('long');

/** A test of the release tier: it measures, or every run of CI has another case of its kind. */
export const releaseTest = definedIn('release');

/** A test of `npm test` and `npm run test:long`, which gives each its own `cases` or `seeds`. */
export const scaledTest = definedIn('usual', 'long');

/** A test of those two and of the release tier, which gives each its own `tiers` or `bulkSeeds`. */
export const tieredTest = definedIn('usual', 'long', 'release');

/** Such a test that `npm test` leaves out. */
export const laterTest = definedIn('long', 'release');

/** Returns what a `tieredTest` tries in the current suite. */
export function tiers<T>(usual: readonly T[], long: readonly T[], release: readonly T[]): T[] {
  if (isSearch) return [...usual, ...long, ...release];
  return [...(EFFORT === 'release' ? release : EFFORT === 'long' ? long : usual)];
}

/** What a test tries in `npm test`, and what else in `npm run test:long`. The release tier uses `long`. */
export function cases<T>(usual: readonly T[], long: readonly T[]): T[] {
  return isSearch ? [...usual, ...long] : [...(EFFORT === 'usual' ? usual : long)];
}

const range = (first: number, length: number) => Array.from({ length }, (_, i) => first + i);

/**
 * Returns the seeds of a test. Those of `npm test` begin at 1, the long ones follow, and a search has new ones. The
 * release tier uses the long ones.
 */
export function seeds(usual: number, long: number, search = 2 * (usual + long)): number[] {
  assert.ok(EFFORT !== 'long' || long <= MAX_LONG_SEEDS, 'so many seeds need bulkSeeds and a tieredTest');
  return isSearch ? range(SEED, search) : cases(range(1, usual), range(usual + 1, long));
}

/** Returns the seeds of a `tieredTest`. The long tests have the first few `later` ones, and the release tier the rest. */
export function bulkSeeds(usual: number, later: number, search = 2 * (usual + later)): number[] {
  const others = range(usual + 1, later);
  if (isSearch) return range(SEED, search);
  return tiers(range(1, usual), others.slice(0, MAX_LONG_SEEDS), others.slice(MAX_LONG_SEEDS));
}

/** Returns the number of rounds, or the size, that a test uses in the current suite. The release tier uses `long`. */
export function scaled(usual: number, long: number, search = long): number {
  return isSearch ? search : EFFORT === 'usual' ? usual : long;
}

/** A number of rounds or a size, and a larger one for searches. */
export function effort(usual: number, search: number): number {
  return isSearch ? search : usual;
}

/** The number of cases that a property tries in a `scaledTest`: a tenth of `all`, then a third with another seed. */
export function runs(all: number, search = all): number {
  return effort(Math.ceil(all / (EFFORT === 'usual' ? 10 : 3)), search);
}
