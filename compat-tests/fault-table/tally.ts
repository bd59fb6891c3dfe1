/**
 * What clients were told about one set of keys, and how much of it one Redis would not have said. Pure: replies and the
 * final values go in, counts come out. A command without an answer may have run, so it is never held against the
 * server.
 */

/** What is there when the faults are over and the replicas agree. */
export interface Remains {
  counter: number;
  /** Those of both lists. */
  jobs: readonly string[];
  /** Of all accounts, which began with 0. */
  sum: number;
}

export class Tally {
  operations = 0;
  /** Errors which say that nothing was changed; writes whose outcome is unknown. */
  refused = 0;
  inDoubt = 0;
  /** Reads that showed less than was acknowledged before they began. */
  stale = 0;
  /** The highest number that `INCR` has given. */
  highest = 0;

  private readonly numbers: number[] = [];
  private incrementsInDoubt = 0;
  private readonly pushed: string[] = [];
  private readonly taken: string[] = [];
  private readonly locks: string[] = [];

  /** @param reply null if it is in doubt */
  onIncrement(reply: number | null): void {
    if (reply === null) this.incrementsInDoubt++;
    else this.numbers.push(reply);
    this.highest = Math.max(this.highest, reply ?? 0);
  }

  /** @param atLeast `highest` when the read was sent */
  onRead(reply: number, atLeast: number): void {
    if (reply < atLeast) this.stale++;
  }

  onPushed(job: string): void {
    this.pushed.push(job);
  }

  onTaken(job: string): void {
    this.taken.push(job);
  }

  onLocked(name: string): void {
    this.locks.push(name);
  }

  /** Acknowledged increments and jobs that are missing, increments that nobody sent, and 1 for a wrong sum. */
  lostOrFalse({ counter, jobs, sum }: Remains): number {
    const fewest = this.numbers.length;
    const offBy = Math.max(0, fewest - counter, counter - fewest - this.incrementsInDoubt);
    const there = new Set(jobs);
    const missing = [...new Set([...this.pushed, ...this.taken])].filter((job) => !there.has(job));
    return offBy + missing.length + (sum === 0 ? 0 : 1);
  }

  /** Numbers, locks and jobs that were given out again. A job counts also if only the lists show it. */
  givenTwice({ jobs }: Remains): number {
    return repeatsIn(this.numbers) + repeatsIn(this.locks) + Math.max(repeatsIn(this.taken), repeatsIn(jobs));
  }
}

function repeatsIn(list: readonly unknown[]): number {
  return list.length - new Set(list).size;
}
