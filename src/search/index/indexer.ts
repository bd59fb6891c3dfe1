/**
 * Keeps one search index up to date with the keys of this node.
 *
 * A write only records its key's name. A background *pass* then indexes the current state of the recorded keys, so it
 * does not matter what changed them, or how often. A new index is *built* by a walk that records the existing keys
 * (`key-walks.ts`). Passes run one at a time. A query waits for the walk, and for a pass that begins after the query
 * has arrived, and so sees all earlier writes.
 */
import { type ReplyError, RetryableError } from '../../base/errors.ts';
import type { Work } from '../../base/time-slices.ts';
import type { Timer, Timers } from '../../ports/clock.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import { docOf } from './doc.ts';
import { InvertedIndex, isIn, type Snapshot } from './inverted-index.ts';
import type { KeyReader } from './key-reader.ts';
import type { KeyWalks } from './key-walks.ts';
import type { Schema } from './schema.ts';
import type { VectorDeps } from './vector-store.ts';

/** The delay of a pass after a write, which may be followed by more writes to the key, and after a failed pass. */
const PASS_DELAY_MS = 50;
const RETRY_MS = 5000;
/** Keys that are read in one step. */
const STEP_KEYS = 512;
/** An estimate of what a key that waits to be indexed takes beside its name, in bytes. */
const NOTED_BYTES = 64;
/** If more keys than this are waiting to be indexed, the indexer discards them and the index is rebuilt. */
const MAX_NOTED_KEYS = 2_000_000;
/** A clock that goes back further than this shows keys again that were left out as expired. */
const CLOCK_SLACK_MS = 1000;

/** A query that gets this error retries, and then uses the indexer that has replaced this one. */
export const BUILDING = new RetryableError('TRYAGAIN the index is being built');

/** The sums over all indexers of a node. Each indexer keeps its own part of them up to date. */
export class IndexTotals {
  heapBytes = 0;
  /** The memory of vectors and graphs, and the part of it that the graphs take. */
  vectorBytes = 0;
  graphBytes = 0;
  backlogKeys = 0;
  backlogBytes = 0;
  /** The indexers that are being built. */
  building = 0;
  /** The queries that wait for a pass. */
  waiting = 0;
}

export interface IndexerDeps extends VectorDeps {
  readonly store: Store;
  readonly timers: Timers;
  readonly reader: KeyReader;
  readonly totals: IndexTotals;
  /** The walks of each database, by its index. */
  readonly walks: readonly KeyWalks[];
  /** The functions that resume the queries that wait for their next slice, with the oldest first. */
  readonly pausedQueries: (() => void)[];
  /** An index or its backlog has grown by this many bytes. The call may stop any indexer. */
  onGrown(bytes: number): void;
  /** This indexer can't go on, and a new one must take its place. */
  onSpoiled(indexer: Indexer): void;
}

export class Indexer {
  readonly db: Database;
  readonly schema: Schema;
  index: InvertedIndex;
  /** Why it has stopped for good; null while it runs. */
  stopped: ReplyError | null = null;
  /** Resolves when the first try to build the index has ended in any way, or the indexer has stopped. */
  readonly firstPass: Promise<void>;
  private endFirstPass!: () => void;
  private readonly deps: IndexerDeps;
  private noted = new Set<string>();
  /** The noted keys that the present pass has taken and not indexed yet. */
  private taken = new Set<string>();
  private isBuilt = false;
  private walk: Promise<void> | null = null;
  private lastPass: Promise<unknown> = Promise.resolve();
  private nextPass: Promise<void> | null = null;
  private timer: Timer | null = null;
  private latestNow = 0;
  /** What the keys take that writes have added to `noted` and to `taken`, in bytes. */
  private notedBytes = 0;
  private takenBytes = 0;
  /** What this indexer has added to the totals. */
  private readonly reported = new IndexTotals();

  constructor(deps: IndexerDeps, db: Database, schema: Schema) {
    this.deps = deps;
    this.db = db;
    this.schema = schema;
    this.index = new InvertedIndex(schema, deps);
    this.firstPass = new Promise((resolve) => {
      this.endFirstPass = resolve;
    });
    void this.firstPass.then(() => deps.store.scheduler.tasks.search.runInSlices(this.sortTerms()));
    this.planPass(PASS_DELAY_MS);
    this.reportBacklog();
  }

  get isBuilding(): boolean {
    return !this.isBuilt && this.stopped === null;
  }

  get backlogBytes(): number {
    return this.stopped === null ? this.notedBytes + this.takenBytes : 0;
  }

  /** A key that it covers has changed, and has this type now. */
  note(key: string, slot: number, type: number): void {
    if (this.stopped !== null) return;
    if (type !== this.schema.keyType && !this.taken.has(key) && this.index.get(key, slot) === undefined) return;
    this.planPass(PASS_DELAY_MS);
    const { size } = this.noted;
    const bytes = this.noted.add(key).size > size ? NOTED_BYTES + key.length : 0;
    this.notedBytes += bytes;
    this.reportBacklog();
    if (this.noted.size > MAX_NOTED_KEYS) this.deps.onSpoiled(this);
    else this.deps.onGrown(bytes);
  }

  /** Removes a key that it covers from its former slot. A pass indexes the key again when it has its new slot. */
  noteMove(key: string, formerSlot: number): void {
    if (this.stopped !== null) return;
    this.index.put(key, formerSlot, null);
    this.note(key, formerSlot, this.schema.keyType);
  }

  /** Returns true if the key has not changed since the snapshot. */
  isUnchanged(key: string, slot: number, snapshot: Snapshot): boolean {
    const doc = this.index.get(key, slot);
    if (doc === undefined || !isIn(snapshot, doc) || this.noted.has(key) || this.taken.has(key)) return false;
    return doc.due === 0 || doc.due > this.deps.store.keys.scope.now;
  }

  /** Resolves when the index has all that has happened to its keys until now. */
  async catchUp(): Promise<void> {
    const { totals, store } = this.deps;
    totals.waiting++;
    store.scheduler.tasks.search.endRest();
    try {
      if (!this.isBuilt) await this.build();
      await this.requestPass();
    } finally {
      totals.waiting--;
    }
  }

  /** Indexes keys that a walk has found. The walk waits for that, and goes on without an indexer that fails. */
  async takeFound(keys: readonly string[]): Promise<void> {
    const { groups } = this.deps.store.keys;
    // A write or the replay of the journal may have brought a key already.
    for (const key of keys) if (this.index.get(key, groups.slotOf(key)) === undefined) this.noted.add(key);
    await this.requestPass();
  }

  stop(why: ReplyError): void {
    this.stopped = why;
    this.endFirstPass();
    this.timer?.cancel();
    this.index.close();
    this.index = new InvertedIndex(this.schema, this.deps);
    this.noted.clear();
    this.taken.clear();
    this.notedBytes = this.takenBytes = 0;
    this.deps.walks[this.db.index].leave(this, why);
    this.report();
  }

  mustRun(): void {
    if (this.stopped !== null) throw this.stopped;
  }

  private planPass(ms: number): void {
    if (this.timer !== null || this.stopped !== null) return;
    this.timer = this.deps.timers.after(ms, () => {
      this.timer = null;
      if (!this.isBuilt) this.build().catch(() => this.planPass(RETRY_MS));
      if (this.noted.size + this.taken.size > 0 || this.isBuilt) void this.requestPass();
    });
  }

  private build(): Promise<void> {
    if (this.stopped !== null) return Promise.reject(this.stopped);
    this.walk ??= this.deps.walks[this.db.index]
      .join(this)
      .then(() => {
        this.isBuilt = true;
        this.reportBacklog();
      })
      .finally(() => {
        this.walk = null;
        this.endFirstPass();
      });
    return this.walk;
  }

  private requestPass(): Promise<void> {
    if (this.nextPass !== null) return this.nextPass;
    this.nextPass = this.lastPass.then(() => {
      this.nextPass = null;
      return this.pass();
    });
    // queries get the error, and the store logs what is wrong with its disk
    this.lastPass = this.nextPass.catch(() => this.planPass(RETRY_MS));
    return this.nextPass;
  }

  private async pass(): Promise<void> {
    const { keys, scheduler, time } = this.deps.store;
    const task = scheduler.tasks.search;
    this.mustRun();
    // a query of another node comes without a command, which would have set it
    keys.scope.now = time.now();
    if (keys.scope.now < this.latestNow - CLOCK_SLACK_MS) this.deps.onSpoiled(this);
    for (const key of this.index.dueKeys(keys.scope.now)) {
      this.noted.add(key);
      if (task.mustYield()) await task.turn();
    }
    await this.indexNoted();
    await task.runInSlices(this.index.sweep());
    this.report();
    this.mustRun();
  }

  private async indexNoted(): Promise<void> {
    const { db, schema } = this;
    const { store, reader } = this.deps;
    // what a failed pass has left
    for (const key of this.taken) this.noted.add(key);
    [this.taken, this.noted] = [this.noted, new Set()];
    [this.takenBytes, this.notedBytes] = [this.takenBytes + this.notedBytes, 0];
    this.reportBacklog();
    const names = [...this.taken];
    for (let at = 0; at < names.length; at += STEP_KEYS)
      await reader.read(names.slice(at, at + STEP_KEYS), {
        db,
        keyType: schema.keyType,
        pace: store.scheduler.tasks.search,
        look: (live) => docOf(schema, live),
        use: ({ key, slot }, doc) => {
          this.mustRun();
          // The key may have begun to move since it was read.
          if (store.keys.lock.has(key) || store.keys.currentSlot(key, slot) !== slot) this.noteMove(key, slot);
          else this.index.put(key, slot, doc);
          this.taken.delete(key);
          this.report();
        },
      });
    this.takenBytes = 0;
    this.reportBacklog();
    this.latestNow = Math.max(this.latestNow, store.keys.scope.now);
  }

  private *sortTerms(): Work<void> {
    for (const _ of this.index.sortTerms()) {
      if (this.stopped !== null) return;
      yield;
    }
  }

  /** Brings this indexer's part of the totals up to date. */
  report(): void {
    const { totals } = this.deps;
    const { reported } = this;
    const { heapBytes, vectorBytes, graphBytes } = this.index;
    const growth = heapBytes + vectorBytes - reported.heapBytes - reported.vectorBytes;
    totals.heapBytes += heapBytes - reported.heapBytes;
    totals.vectorBytes += vectorBytes - reported.vectorBytes;
    totals.graphBytes += graphBytes - reported.graphBytes;
    reported.heapBytes = heapBytes;
    reported.vectorBytes = vectorBytes;
    reported.graphBytes = graphBytes;
    this.reportBacklog();
    if (growth > 0) this.deps.onGrown(growth);
  }

  private reportBacklog(): void {
    const { totals } = this.deps;
    const { reported, backlogBytes } = this;
    const keys = this.stopped === null ? this.noted.size + this.taken.size : 0;
    const building = Number(this.isBuilding);
    totals.backlogKeys += keys - reported.backlogKeys;
    totals.backlogBytes += backlogBytes - reported.backlogBytes;
    totals.building += building - reported.building;
    reported.backlogKeys = keys;
    reported.backlogBytes = backlogBytes;
    reported.building = building;
  }
}
