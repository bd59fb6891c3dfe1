/** Loads the optional package `usearch`, and converts between its terms and those of `ports/vectors`. */
import { createRequire } from 'node:module';
import type { Metric, Neighbours, Vector } from '../../ports/vectors.ts';

interface Matches {
  keys: BigUint64Array;
  distances: Float32Array;
}

/** The part of the package that Gramme uses. It is declared here so that the source compiles without the package. */
export interface Usearch {
  exactSearch(all: Vector, query: Vector, dimensions: number, count: number, metric: string, threads: number): Matches;
  Index: new (
    options: Record<string, string | number>,
  ) => {
    add(keys: BigUint64Array, vectors: Float32Array, threads: number): void;
    remove(keys: BigUint64Array): unknown;
    search(query: Float32Array, count: number, threads: number): Matches;
  };
}

export const METRIC_NAMES: Record<Metric, string> = { L2: 'l2sq', IP: 'ip', COSINE: 'cos' };
/** Without this argument, the package would start a thread for each core in every call. */
export const ONE_THREAD = 1;

export const requireUsearch = (): Usearch => createRequire(import.meta.url)('usearch');

/** Returns the warning for an error of `requireUsearch`. Installing the package helps only if it is missing. */
export function warningAbout(error: unknown): string {
  const advice = String(error).includes("Cannot find module 'usearch'")
    ? 'Install it for speed'
    : 'It is installed, but does not run on this machine; docs/INSTALLING.md#supported-platforms says what it needs';
  return `the optional package usearch cannot be loaded, so searches of vectors are exact and slower. ${advice}`;
}

export function neighboursOf({ keys, distances }: Matches): Neighbours {
  const ids = new Array<number>(keys.length);
  for (let i = 0; i < ids.length; i++) ids[i] = Number(keys[i]);
  return { ids, distances };
}
