/**
 * Implements the directive `majority-keys`. Keys that match it are read and written only with a majority of their home
 * replicas, while other keys keep the usual minimums. A command that names a matching key uses a second set of routes,
 * with the higher minimums, for all its keys.
 */
import { globMatch } from '../../base/glob.ts';
import { type RouteDeps, Routes } from './routes.ts';

export class MajorityKeys {
  private patterns: readonly string[] = [];
  private readonly usual: Routes;
  private readonly strict: Routes;

  constructor(usual: Routes, deps: RouteDeps) {
    const { options, ring } = deps;
    const majority = (ring.n >> 1) + 1;
    const writeMin = () => Math.max(majority, options.writeMin());
    const readMin = () => Math.max(majority, options.readMin());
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

  routesOf(key: string): Routes {
    return this.patterns.some((pattern) => globMatch(pattern, key)) ? this.strict : this.usual;
  }

  /** Returns the routes for a command whose keys are at these positions of `argv`. */
  routesFor(argv: { str(i: number): string }, positions: number | readonly number[]): Routes {
    if (this.patterns.length === 0) return this.usual;
    return [positions].flat().some((i) => this.routesOf(argv.str(i)) === this.strict) ? this.strict : this.usual;
  }
}
