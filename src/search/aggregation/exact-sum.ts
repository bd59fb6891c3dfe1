/**
 * Adds doubles without rounding them on the way (Shewchuk's expansions). Plain addition depends on the order of the
 * numbers, so a sum would otherwise depend on how the keys are spread over the nodes.
 */
export class ExactSum {
  /** Doubles whose bits do not overlap, from the smallest to the largest. Together they are the sum. */
  private readonly partials: number[] = [];
  /** The sum of all that is infinite or not a number, or 0 if there is none. */
  private overflow = 0;

  /** Numbers that give the same sum when they are added to another `ExactSum`. */
  get parts(): number[] {
    return this.overflow === 0 ? [...this.partials] : [this.overflow];
  }

  /** The double that is nearest to the sum. */
  get value(): number {
    const { parts } = this;
    let sum = parts.pop() ?? 0;
    while (parts.length > 0) {
      const [before, next] = [sum, parts.pop()!];
      sum += next;
      const error = next - (sum - before);
      if (error === 0) continue;
      // At an apparent tie between two doubles, the smaller parts decide.
      const other = sum + 2 * error;
      return Math.sign(parts.at(-1) ?? 0) === Math.sign(error) && other - sum === 2 * error ? other : sum;
    }
    return sum;
  }

  add(n: number): void {
    const { partials } = this;
    let kept = 0;
    for (let i = 0; i < partials.length && Number.isFinite(n); i++) {
      const partial = partials[i];
      const sum = n + partial;
      const error = Math.abs(n) < Math.abs(partial) ? n - (sum - partial) : partial - (sum - n);
      if (error !== 0 && Number.isFinite(sum)) partials[kept++] = error;
      n = sum;
    }
    if (Number.isFinite(n)) partials[kept++] = n;
    else this.overflow += n;
    partials.length = kept;
  }
}
