/**
 * Keeps the names of a shard's keys sorted by place, for SCAN and for the ranges that anti-entropy compares. A key's
 * *place* is its position on the hash ring, and a *shard* is one partition of one database.
 *
 * One shard can hold millions of keys, because a key group or a hash tag puts all its keys into one slot. Sorting them
 * again after every write would make a scan under load quadratic. So there are two sorted runs, as in an LSM tree: new
 * names go into a short run, which is merged into the long run when it has grown. The names of removed keys stay until
 * the shard discards the whole order.
 *
 * Sorting a million names takes about a second, so it is a merge sort in steps, between which the shard may change.
 */
import { tunable } from '../../base/tunable.ts';
import { positionOf } from '../../ring/position.ts';

/**
 * The short sorted run is merged into the long run once its length reaches this factor times the square root of the
 * long run's length.
 */
const SHORT_RUN_FACTOR = 8;
/** The most names that one step sorts. */
const STEP_NAMES = tunable('key-order-step-names', 1024, 1);

/** Key names and their positions on the ring, sorted by position. A run is immutable. */
interface Run {
  readonly names: readonly string[];
  readonly places: Float64Array;
}

const EMPTY: Run = { names: [], places: new Float64Array(0) };

/** Returns the index of the first element of the sorted array `places` that is not below `place`. */
export function firstAt(places: ArrayLike<number>, place: number): number {
  let lo = 0;
  let hi = places.length;
  while (lo < hi) {
    const mid = (lo + hi) >>> 1;
    if (places[mid] < place) lo = mid + 1;
    else hi = mid;
  }
  return lo;
}

/** An immutable snapshot of a shard's key names in ring order. It may name keys that the shard no longer has. */
export class SortedKeys {
  readonly long: Run;
  readonly short: Run;

  constructor(long: Run, short: Run) {
    this.long = long;
    this.short = short;
  }

  get size(): number {
    return this.long.names.length + this.short.names.length;
  }

  /** Visits the key names in ring order, starting at position `first`, until `visit` returns false. */
  walk(first: number, visit: (name: string, place: number) => boolean): void {
    const { long, short } = this;
    let i = firstAt(long.places, first);
    let k = firstAt(short.places, first);
    while (i < long.names.length || k < short.names.length) {
      const isLong = k === short.names.length || (i < long.names.length && long.places[i] <= short.places[k]);
      if (!(isLong ? visit(long.names[i], long.places[i++]) : visit(short.names[k], short.places[k++]))) return;
    }
  }

  /** Returns the names of the keys whose position on the ring is in [first, end). */
  between(first: number, end: number): string[] {
    const names: string[] = [];
    this.walk(first, (name, place) => place < end && names.push(name) > 0);
    return names;
  }

  /** Returns the end of a range from `first` on that has about `most` names, or `end` if that comes earlier. */
  endAfter(first: number, end: number, most: number): number {
    const endIn = ({ places }: Run) => (places[firstAt(places, first) + most - 1] ?? end) + 1;
    return Math.min(end, endIn(this.long), endIn(this.short));
  }
}

/** A key's name and its slot. */
export type NameAndSlot = readonly [name: string, slot: number];

export class KeyOrder {
  private sorted = new SortedKeys(EMPTY, EMPTY);
  /** The shard's keys that have not been taken yet, or null when all have been. */
  private unlisted: Iterator<NameAndSlot> | null;
  /** The keys that were added and have not been taken yet, and the slot of each. */
  private readonly added = new Map<string, number>();
  /** The runs of a merge sort of the names that were taken since the last snapshot. The longest is first. */
  private readonly runs: Run[] = [];

  /** @param keys all keys of a shard, which are read only as the sort proceeds. A key may recur in a later step. */
  constructor(keys: Iterator<NameAndSlot>) {
    this.unlisted = keys;
  }

  /** Records that a key has entered the shard. Adding a name that the order already contains is harmless. */
  add(name: string, slot: number): void {
    this.added.set(name, slot);
  }

  /** Takes one step of the sort, and returns true. Returns false if so little is left that a snapshot is cheap. */
  step(): boolean {
    const { runs } = this;
    const hasMany = this.unlisted !== null || STEP_NAMES.isReachedBy(this.added.size);
    if (runs.length > 1 && (!hasMany || 2 * runs.at(-1)!.names.length > runs.at(-2)!.names.length))
      runs.push(merged(runs.pop()!, runs.pop()!));
    else if (hasMany) runs.push(this.takeRun());
    else return false;
    return true;
  }

  snapshot(): SortedKeys {
    while (this.step());
    if (this.added.size === 0 && this.runs.length === 0) return this.sorted;
    const { long, short } = this.sorted;
    const longer = merged(this.runs.pop() ?? EMPTY, merged(short, this.takeRun()));
    const isShort = longer.names.length < SHORT_RUN_FACTOR * Math.sqrt(long.names.length);
    this.sorted = isShort ? new SortedKeys(long, longer) : new SortedKeys(merged(long, longer), EMPTY);
    return this.sorted;
  }

  /** Takes up to `STEP_NAMES` of the unsorted names, and returns those that the long run lacks as a run. */
  private takeRun(): Run {
    const names: string[] = [];
    const places: number[] = [];
    const isListing = this.unlisted !== null;
    const keys = this.unlisted ?? this.added.entries();
    for (let n = 0; n < STEP_NAMES.value; n++) {
      const { done, value } = keys.next();
      if (done) {
        this.unlisted = null;
        break;
      }
      const [name, slot] = value;
      if (!isListing) this.added.delete(name);
      const place = positionOf(slot, name);
      if (has(this.sorted.long, name, place)) continue;
      names.push(name);
      places.push(place);
    }
    return sortedRun(names, Float64Array.from(places));
  }
}

function has({ names, places }: Run, name: string, place: number): boolean {
  for (let i = firstAt(places, place); i < names.length && places[i] === place; i++) if (names[i] === name) return true;
  return false;
}

/**
 * Returns the names sorted by ring position. Sorting plain numbers is far faster than sorting pairs, so the positions
 * are sorted alone, and each name then finds its index by binary search.
 */
function sortedRun(found: readonly string[], placeOf: Float64Array): Run {
  const places = placeOf.slice().sort();
  const names = new Array<string>(found.length).fill('');
  const taken = new Uint8Array(found.length);
  for (let i = 0; i < found.length; i++) {
    let k = firstAt(places, placeOf[i]);
    while (taken[k] === 1) k++;
    taken[k] = 1;
    names[k] = found[i];
  }
  return { names, places };
}

/** Merges two runs. A name that both have is kept once. */
function merged(a: Run, b: Run): Run {
  if (a.names.length === 0) return b;
  if (b.names.length === 0) return a;
  const names = new Array<string>(a.names.length + b.names.length).fill('');
  const places = new Float64Array(names.length);
  let n = 0;
  for (let i = 0, k = 0; i < a.names.length || k < b.names.length;) {
    if (k === b.names.length || (i < a.names.length && a.places[i] <= b.places[k])) {
      names[n] = a.names[i];
      places[n++] = a.places[i++];
    } else if (i > 0 && a.places[i - 1] === b.places[k] && has(a, b.names[k], b.places[k])) k++;
    else {
      names[n] = b.names[k];
      places[n++] = b.places[k++];
    }
  }
  names.length = n;
  return { names, places: places.subarray(0, n) };
}
