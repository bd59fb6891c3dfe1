/**
 * Counts how often each name is in use, so that the number of distinct names is known without a walk over all users.
 */
export class NameTally<Name = string> {
  private readonly counts = new Map<Name, number>();

  /** The number of distinct names. */
  get size(): number {
    return this.counts.size;
  }

  get(name: Name): number {
    return this.counts.get(name) ?? 0;
  }

  names(): Iterable<Name> {
    return this.counts.keys();
  }

  /** Changes a name's count, and forgets the name when its count reaches 0. */
  add(name: Name, by: number): void {
    const count = this.get(name) + by;
    if (count === 0) this.counts.delete(name);
    else this.counts.set(name, count);
  }
}
