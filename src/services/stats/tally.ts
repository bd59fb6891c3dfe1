/**
 * Finds the names with the largest sums in bounded memory, using the weighted Misra-Gries heavy-hitters algorithm.
 *
 * Each name has three sums. When the tally is full, it drops the names that are not among the largest in any sum. A
 * name with more than 1/`KEPT` of a total is never dropped permanently. A sum omits what was added before its name was
 * last dropped, so it may be too low but never too high.
 */

/** The most names that a tally holds. When it is full, up to `KEPT` names are kept for each of the three sums. */
export const MAX_NAMES = 4096;
const KEPT = 512;
/** Longer names of keys are cut, in bytes. */
export const NAME_BYTES = 1024;

export type Sums = [number, number, number];
const COLUMNS = [0, 1, 2];

interface Entry {
  readonly sums: Sums;
  /** The Misra-Gries counters: the sums, minus the amounts that were subtracted from all names to make room. */
  readonly leads: Sums;
}

export class Tally {
  readonly totals: Sums = [0, 0, 0];
  private readonly entries = new Map<string, Entry>();

  add(name: string, a: number, b: number, c: number): void {
    let entry = this.entries.get(name);
    if (entry === undefined) {
      if (this.entries.size >= MAX_NAMES) this.makeRoom();
      entry = { sums: [0, 0, 0], leads: [0, 0, 0] };
      this.entries.set(name, entry);
    }
    addTo(entry.sums, a, b, c);
    addTo(entry.leads, a, b, c);
    addTo(this.totals, a, b, c);
  }

  /** The names with the largest sums of one kind, the largest first. */
  top(column: number, count: number): [name: string, sums: Sums][] {
    return [...this.entries]
      .filter(([, { sums }]) => sums[column] > 0)
      .sort(([, x], [, y]) => y.sums[column] - x.sums[column])
      .slice(0, count)
      .map(([name, { sums }]) => [name, sums]);
  }

  /** The names that are among the largest in any kind of sum. */
  leaders(count: number): [name: string, sums: Sums][] {
    return [...new Map(COLUMNS.flatMap((column) => this.top(column, count)))];
  }

  private makeRoom(): void {
    const all = [...this.entries.values()];
    const cuts = COLUMNS.map((i) => new Float64Array(all.map(({ leads }) => leads[i])).sort()[all.length - KEPT]);
    for (const [name, { leads }] of this.entries) {
      for (const i of COLUMNS) leads[i] = Math.max(0, leads[i] - cuts[i]);
      if (leads[0] + leads[1] + leads[2] === 0) this.entries.delete(name);
    }
  }
}

function addTo(sums: Sums, a: number, b: number, c: number): void {
  sums[0] += a;
  sums[1] += b;
  sums[2] += c;
}
