/**
 * Seeded randomness (splitmix-like, 32 bits of state): the same seed, the same numbers.
 *
 * All chance in the simulator comes from this generator. The generator therefore applies `TEST_SEED`, so that a search
 * varies every seed, including those that a test states as a literal.
 */
import type { Random } from '../../ports/clock.ts';

/** The number that is added to every seed. The factor keeps neighbouring values of `TEST_SEED` far apart. */
const SEED_SHIFT = Math.imul(Number(process.env['TEST_SEED'] ?? 0), 0x9e3779b1);

/** Returns the seed that takes the place of `seed` under `TEST_SEED`. Without that variable, it is `seed` itself. */
export const varied = (seed: number) => (seed + SEED_SHIFT) | 0;

export class SeededRandom implements Random {
  private state: number;

  constructor(seed: number) {
    this.state = varied(seed);
  }

  next(): number {
    this.state = (this.state + 0x6d2b79f5) | 0;
    let t = Math.imul(this.state ^ (this.state >>> 15), 1 | this.state);
    t = (t + Math.imul(t ^ (t >>> 7), 61 | t)) ^ t;
    return ((t ^ (t >>> 14)) >>> 0) / 4294967296;
  }

  int(n: number): number {
    return Math.floor(this.next() * n);
  }

  pick<T>(list: readonly T[]): T {
    return list[this.int(list.length)];
  }

  /** Returns the items in their order, each with the given probability. */
  subset<T>(list: readonly T[], share: number): T[] {
    return list.filter(() => this.next() < share);
  }

  shuffled<T>(list: readonly T[]): T[] {
    const copy = [...list];
    for (let i = copy.length - 1; i > 0; i--) {
      const j = this.int(i + 1);
      [copy[i], copy[j]] = [copy[j], copy[i]];
    }
    return copy;
  }

  bytes(n: number): Buffer {
    const b = Buffer.alloc(n);
    for (let i = 0; i < n; i++) b[i] = this.int(256);
    return b;
  }
}
