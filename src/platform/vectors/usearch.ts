/** Loads the optional package `usearch`, and converts between its terms and those of `ports/vectors`. */
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import * as path from 'node:path';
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

/** Returns the folder of the package, or null if it is not installed. Its `package.json` is not exported. */
function folderOf(from: string): string | null {
  const folders = createRequire(from).resolve.paths('usearch') ?? [];
  return folders.map((modules) => path.join(modules, 'usearch')).find((folder) => existsSync(folder)) ?? null;
}

/**
 * Returns the warning for an error of `requireUsearch`. The package's install script compiles it if its binary does
 * not load. The advice runs that script directly, because `npm rebuild` skips it where a project does not allow it.
 * @param from the module that needs the package
 */
export function warningAbout(error: unknown, from = import.meta.url): string {
  const isMissing = String(error).includes("Cannot find module 'usearch'");
  const folder = isMissing ? undefined : folderOf(from)?.replace(/["$`\\]/g, '\\$&');
  const advice =
    folder === undefined
      ? "Install it with 'npm install --include=optional'"
      : `It is installed, but does not run on this machine. Compile it with 'npm run install --prefix "${folder}"'`;
  return `the optional package usearch cannot be loaded, so searches of vectors are exact and slower. ${advice}. docs/INSTALLING.md#what-is-compiled says what that needs`;
}

export function neighboursOf({ keys, distances }: Matches): Neighbours {
  const ids = new Array<number>(keys.length);
  for (let i = 0; i < ids.length; i++) ids[i] = Number(keys[i]);
  return { ids, distances };
}
