/**
 * Caches the key names that a script or transaction needs for `SCAN`, `KEYS`, `RANDOMKEY` and `DBSIZE`. A script can't
 * wait while it runs, so the names are fetched from other nodes or from the disk between two of its runs
 * (`commands/keys/listed-keys`).
 *
 * The fetched names do not reflect the script's own writes. So the script's *own keys*, which it names or has written,
 * are checked against their current state at each call. Other keys appear as they were when the scan passed them: a
 * listing is not a snapshot.
 */
import { globMatch } from '../base/glob.ts';
import { TYPE_NAMES } from '../crdt/core/kinds.ts';
import { POSITIONS, positionOf } from '../ring/position.ts';
import type { Database } from '../store/keyspace/database.ts';
import type { Keyspace } from '../store/keyspace/keyspace.ts';
import { firstAt } from '../store/memory/key-order.ts';
import type { UndoRecord } from '../store/memory/undo-log.ts';
import type { ScanStep } from '../store/scan.ts';

/** The filter of a listing. A null `pattern` matches any name, and a null `type` any type. */
export interface Search {
  readonly db: Database;
  readonly pattern: string | null;
  readonly type: string | null;
}

export function matches({ pattern }: Search, key: string): boolean {
  return pattern === null || globMatch(pattern, key);
}

/** Returns true if a key that is in memory is live and has the requested type. */
export function isFound(keys: Keyspace, { db, type }: Search, key: string): boolean {
  const shard = keys.shard(db, keys.groups.slotOf(key));
  return keys.isLiveIn(shard, key) && (type === null || TYPE_NAMES[shard.peek(key)!.type] === type);
}

interface Listed {
  readonly key: string;
  /** Number of keys that the scan passed before this key, matching or not. `COUNT` refers to that number. */
  readonly rank: number;
  /** True if the scan found the key; false for an own key of the script, which the script may have created. */
  readonly wasFound: boolean;
}

/** The keys that a search has found between two positions of the ring, in ring order. */
export class Stretch {
  readonly search: Search;
  readonly from: number;
  upTo = POSITIONS;
  readonly listed: Listed[] = [];
  readonly positions: number[] = [];
  /** Number of the current run's own keys that have already been considered for this stretch. */
  ownSeen = 0;

  constructor(search: Search, from: number) {
    this.search = search;
    this.from = from;
  }

  has(position: number): boolean {
    return position >= this.from && position < this.upTo;
  }

  /**
   * Inserts a key unless it is already listed.
   * @param rank null for a key that the scan has not found
   */
  add(key: string, position: number, rank: number | null): void {
    const { listed, positions } = this;
    const at = firstAt(positions, position);
    for (let i = at; positions[i] === position; i++) if (listed[i].key === key) return;
    listed.splice(at, 0, { key, rank: rank ?? listed[at - 1]?.rank ?? 0, wasFound: rank !== null });
    positions.splice(at, 0, position);
  }
}

/** A database's size and flush floor at the start of the current run, and the run's own keys in that database. */
interface OwnView {
  readonly size: number;
  readonly floor: number;
  readonly names: Set<string>;
  readonly inOrder: string[];
}

export class KeyListing {
  /** The list of key groups under which the names were fetched. */
  readonly groups: Keyspace['groups'];
  readonly stretches: Stretch[] = [];
  /** The number of keys, by database. */
  readonly sizes = new Map<Database, number>();
  /** Number of times that the command has waited for names, and the memory that the names take. */
  fetches = 0;
  bytes = 0;
  /** The error that prevents further fetches; null if there is none. */
  failure: unknown = null;
  /** RANDOMKEY chooses among the keys from this position on. */
  sampleFrom: number | null = null;
  private readonly keys: Keyspace;
  /** The current run's view of each database, by the database's index. */
  private own: OwnView[] = [];
  private lastChange: UndoRecord | null = null;

  constructor(keys: Keyspace) {
    this.keys = keys;
    this.groups = keys.groups;
    this.beginRun();
  }

  /** Resets the view of own keys when the command restarts, since its earlier writes have been rolled back. */
  beginRun(): void {
    this.own = this.keys.databases.map((db) => ({ size: db.keys, floor: db.floor, names: new Set(), inOrder: [] }));
    this.lastChange = null;
    for (const stretch of this.stretches) stretch.ownSeen = 0;
  }

  addOwn(dbIndex: number, key: string): void {
    const { names, inOrder } = this.own[dbIndex];
    if (names.size < names.add(key).size) inOrder.push(key);
  }

  /** Returns true if the current run has flushed the database. All its remaining keys are then on this node. */
  isFlushed(db: Database): boolean {
    return db.floor !== this.own[db.index].floor;
  }

  sizeOf(db: Database): number | undefined {
    const size = this.sizes.get(db);
    return size === undefined ? undefined : Math.max(0, size + db.keys - this.own[db.index].size);
  }

  stretchesOf({ db, pattern, type }: Search): Stretch[] {
    return this.stretches.filter(
      ({ search }) => search.db === db && search.pattern === pattern && search.type === type,
    );
  }

  /** Performs one step of `SCAN` over about `count` keys, from a cursor within the stretch. */
  step(stretch: Stretch, cursor: number, count: number): ScanStep {
    this.addOwnTo(stretch);
    const { listed, positions, search } = stretch;
    const found: string[] = [];
    let endRank = Number.POSITIVE_INFINITY;
    for (let i = firstAt(positions, cursor); i < listed.length; i++) {
      const isFull = found.length >= count || listed[i].rank >= endRank;
      if (isFull && positions[i] !== positions[i - 1]) return { keys: found, cursor: positions[i] };
      if (!this.isThere(search, listed[i])) continue;
      if (found.length === 0) endRank = listed[i].rank + count;
      found.push(listed[i].key);
    }
    return { keys: found, cursor: stretch.upTo % POSITIONS };
  }

  private isThere(search: Search, { key, wasFound }: Listed): boolean {
    const { keys } = this;
    const isOwn = keys.isSoleMember || this.own[search.db.index].names.has(key);
    return isOwn && keys.isKnown(search.db, key, keys.groups.slotOf(key)) ? isFound(keys, search, key) : wasFound;
  }

  private addOwnTo(stretch: Stretch): void {
    const { undoLog, groups } = this.keys;
    for (let c = undoLog.latest; c !== null && c !== this.lastChange; c = c.next) this.addOwn(c.o.db, c.o.key);
    this.lastChange = undoLog.latest;
    const { inOrder } = this.own[stretch.search.db.index];
    while (stretch.ownSeen < inOrder.length) {
      const key = inOrder[stretch.ownSeen++];
      const position = positionOf(groups.slotOf(key), key);
      if (stretch.has(position) && matches(stretch.search, key)) stretch.add(key, position, null);
    }
  }
}
