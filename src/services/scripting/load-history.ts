/**
 * Decides which scripts a `SCRIPT FLUSH` removes, in whatever order loads and flushes reach a node.
 *
 * The scripts form an observed-remove set. Each load gets a *load id*, which names the process that has run it (the
 * *loader*) and a number that grows within that process. A flush raises each loader's *floor* to the latest load id
 * that the flush has seen, and a script stays while one of its load ids is above its floor. A load id is compared only
 * with the floor of its own loader, so a wrong clock can't make a flush remove a later load.
 */
import type { Clock } from '../../ports/clock.ts';

/** A script keeps the latest load ids of this many other loaders. */
export const MAX_LOAD_IDS = 8;
/** A node keeps the latest floors of this many loaders. */
export const MAX_FLOORS = 1024;

export type LoadId = readonly [loader: number, number: number];
export type LoadIds = readonly LoadId[];

/** Returns the highest load id of each loader, from the earliest to the latest. */
export function latestOf(loadIds: LoadIds): LoadIds {
  const byAge = (a: LoadId, b: LoadId) => a[1] - b[1] || a[0] - b[0];
  return [...new Map([...loadIds].sort(byAge))].sort(byAge);
}

export class LoadHistory {
  /** The random id of this process. */
  readonly loader: number;
  private readonly clock: Pick<Clock, 'now'>;
  private lastNumber = 0;
  private floorByLoader = new Map<number, number>();
  /** The highest number that this node has seen of each loader, unless that number is flushed. */
  private readonly seenByLoader = new Map<number, number>();

  constructor(loader: number, clock: Pick<Clock, 'now'>) {
    this.loader = loader;
    this.clock = clock;
  }

  get floors(): LoadIds {
    return [...this.floorByLoader];
  }

  /** The floors that would flush all loads which this node has seen. */
  get seen(): LoadIds {
    return [...this.seenByLoader];
  }

  /** The floor that would flush all loads which this process has run so far. */
  get latest(): LoadId {
    return [this.loader, this.lastNumber];
  }

  /** Returns the load id for a load at this node. The time in it only decides which load ids the limits drop first. */
  next(): LoadId {
    this.lastNumber = Math.max(this.lastNumber + 1, Math.floor(this.clock.now()));
    return [this.loader, this.lastNumber];
  }

  unflushed(loadIds: LoadIds): LoadIds {
    return loadIds.filter(([loader, number]) => number > (this.floorByLoader.get(loader) ?? 0));
  }

  /** Records further loads of a script, and returns the load ids that the script keeps. */
  merge(held: LoadIds, added: LoadIds): LoadIds {
    for (const [loader, number] of added) {
      this.seenByLoader.set(loader, Math.max(number, this.seenByLoader.get(loader) ?? 0));
      this.lastNumber = Math.max(this.lastNumber, number);
    }
    if (held.length === 0) return added;
    const all = latestOf(held.concat(added));
    // The copy has none of the spare room that `filter` allocates.
    return all.filter(([loader], i) => loader === this.loader || i >= all.length - MAX_LOAD_IDS).slice();
  }

  /**
   * Raises the floors, and returns true if those that this node keeps have changed.
   * @param removeFlushed is called while all the given floors apply, even those beyond `MAX_FLOORS`
   */
  raise(floors: LoadIds, removeFlushed: () => void): boolean {
    const higher = this.unflushed(floors);
    if (higher.length === 0) return false;
    const all = latestOf(this.floors.concat(higher));
    this.floorByLoader = new Map(all);
    removeFlushed();
    for (const [loader, floor] of higher)
      if ((this.seenByLoader.get(loader) ?? 0) <= floor) this.seenByLoader.delete(loader);
    this.floorByLoader = new Map(all.slice(-MAX_FLOORS));
    return higher.some(([loader]) => this.floorByLoader.has(loader));
  }
}
