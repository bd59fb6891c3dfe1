/**
 * Limits that the simulator can lower, like the knobs of FoundationDB. A real server's queues, windows and tables are
 * so large that a short run never fills them, and the code that handles a full one would go untested.
 *
 * A server never changes a limit's value, so V8 compiles it into the code like a constant. Code compares through the
 * methods of `Tunable`, which count how often the limit was reached. `npm run sim:coverage` lists the limits that no
 * run has reached.
 */

/** Every limit of the modules that are loaded, by name. */
export const TUNABLES = new Map<string, Tunable>();

export class Tunable {
  readonly name: string;
  /** The value on a real server. */
  readonly usual: number;
  /** The smallest value with which a cluster still keeps all its promises, although more slowly. */
  readonly least: number;
  /** The present value. Only the simulator and tests change it, and only while no node runs. */
  value: number;
  timesReached = 0;

  constructor(name: string, usual: number, least: number) {
    this.name = name;
    this.usual = usual;
    this.least = least;
    this.value = usual;
  }

  /** Returns true if `n` is above the limit. */
  isExceededBy(n: number): boolean {
    return n > this.value && this.count();
  }

  /** Returns true if `n` is at the limit or above it. */
  isReachedBy(n: number): boolean {
    return n >= this.value && this.count();
  }

  /** Returns `n`, or the limit if that is smaller. */
  cap(n: number): number {
    return this.isReachedBy(n) ? this.value : n;
  }

  /** Returns `isReached`, which the caller has computed with a bound that it has derived from the limit. */
  countIf(isReached: boolean): boolean {
    return isReached && this.count();
  }

  private count(): true {
    this.timesReached++;
    return true;
  }
}

/**
 * Declares a limit that the simulator can lower.
 * @param name says what is limited, and in which unit, as in `link-queue-bytes`
 */
export function tunable(name: string, usual: number, least: number): Tunable {
  if (TUNABLES.has(name)) throw new Error(`two limits have the name ${name}`);
  const limit = new Tunable(name, usual, least);
  TUNABLES.set(name, limit);
  return limit;
}
