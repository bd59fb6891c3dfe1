/**
 * Implements the directive `majority-keys`. Keys that match it are read and written only with a majority of their home
 * replicas, while other keys keep the usual minimums. A command that names a matching key uses a second set of routes,
 * with the higher minimums, for all its keys.
 */
import { globMatch } from '../../base/glob.ts';
import type { Ring } from '../membership/ring-state.ts';
import { type RouteDeps, Routes } from './routes.ts';

/**
 * Returns the majority of a partition's replicas, or without a partition the largest such majority. While N changes, a
 * moving partition still has its former number of replicas.
 */
function majorityOf(ring: Ring, partition?: number): number {
  if (partition === undefined) return (ring.mostHomes >> 1) + 1;
  // A minimum of 1 would let a fallback node stand in for a single replica, which only N = 1 allows.
  const replicas = ring.isMoving(partition) ? Math.max(ring.homes(partition).length, Math.min(2, ring.n)) : ring.n;
  return (replicas >> 1) + 1;
}

export class MajorityKeys {
  private patterns: readonly string[] = [];
  private readonly usual: Routes;
  readonly strict: Routes;

  constructor(usual: Routes, deps: RouteDeps) {
    const { options, ring } = deps;
    const writeMin = (partition?: number) => Math.max(majorityOf(ring, partition), options.writeMin());
    const readMin = (partition?: number) => Math.max(majorityOf(ring, partition), options.readMin());
    this.usual = usual;
    this.strict = new Routes({ ...deps, options: { ...options, writeMin, readMin } });
  }

  setPatterns(patterns: readonly string[]): void {
    this.patterns = patterns;
  }

  /** The routes with the lowest minimums that any key has. */
  get leastStrictRoutes(): Routes {
    return this.patterns.includes('*') ? this.strict : this.usual;
  }

  isStrict(routes: Routes): boolean {
    return routes === this.strict;
  }

  routesOf(key: string): Routes {
    return this.patterns.some((pattern) => globMatch(pattern, key)) ? this.strict : this.usual;
  }

  /** Returns the routes for a command whose keys are at these positions of `argv`. */
  routesFor(argv: { str(i: number): string }, positions: number | readonly number[]): Routes {
    if (this.patterns.length === 0) return this.usual;
    return [positions].flat().some((i) => this.routesOf(argv.str(i)) === this.strict) ? this.strict : this.usual;
  }
}
