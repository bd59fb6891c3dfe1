/**
 * A generator of random numbers whose whole sequence follows from one seed, so that each run of a script gets the same
 * numbers. It is Chris Doty-Humphrey's SFC32. Its state has 128 bits, and different seeds start from different states.
 */

/** The number of first results that are discarded, so that neighbouring seeds give unrelated numbers. */
const MIXING_ROUNDS = 16;

export class SeededNumbers {
  private a = 0;
  private b = 0;
  private c = 0;
  private counter = 0;

  /**
   * Begins a sequence.
   * @param seed an integer of up to 53 bits
   * @param stream selects one of several unrelated sequences for the same seed
   */
  seed(seed: number, stream = 0): this {
    this.a = stream;
    this.b = seed | 0;
    this.c = (seed / 2 ** 32) | 0;
    this.counter = 0;
    return this;
  }

  /** Returns 32 random bits. */
  word(): number {
    // Most scripts draw no number, so the seed is mixed only now.
    if (this.counter === 0) for (let i = 0; i < MIXING_ROUNDS; i++) this.step();
    return this.step() >>> 0;
  }

  /** Returns a number in [0, 1). */
  next(): number {
    return this.word() / 2 ** 32;
  }

  bytes(n: number): Buffer {
    return Buffer.from(Array.from({ length: n }, () => this.word() & 255));
  }

  private step(): number {
    const { a, b, c } = this;
    const result = (a + b + ++this.counter) | 0;
    this.a = b ^ (b >>> 9);
    this.b = (c + (c << 3)) | 0;
    this.c = (((c << 21) | (c >>> 11)) + result) | 0;
    return result;
  }
}
