/**
 * `majority-keys`: keys that are only read and written with a majority of their homes, while all others stay always
 * writable. A command that names one of them takes all its routes from a second set, with higher minimums.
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

  routesOf(key: string): Routes {
    return this.patterns.some((pattern) => globMatch(pattern, key)) ? this.strict : this.usual;
  }

  /** The routes for a command whose keys are these of its arguments. */
  routesFor(argv: { str(i: number): string }, positions: number | readonly number[]): Routes {
    if (this.patterns.length === 0) return this.usual;
    return [positions].flat().some((i) => this.routesOf(argv.str(i)) === this.strict) ? this.strict : this.usual;
  }
}
