/**
 * The search indexes of this node. This class passes each change of a key to the indexes that cover the key, and keeps
 * the indexes within their memory budget. There may be very many indexes, so routine work never goes through all.
 */
import { CATCHING_UP } from '../../background/task.ts';
import { Budget } from '../../base/budget.ts';
import { OwnError } from '../../base/errors.ts';
import type { UncommittedWrites } from '../../cluster/replication/uncommitted.ts';
import type { Timers } from '../../ports/clock.ts';
import type { Host } from '../../ports/host.ts';
import type { Log } from '../../ports/log.ts';
import type { LoadVectorLibrary } from '../../ports/vectors.ts';
import { PrefixTree } from '../../search/core/prefix-tree.ts';
import { BUILDING, Indexer, type IndexerDeps, IndexTotals } from '../../search/index/indexer.ts';
import { KeyReader } from '../../search/index/key-reader.ts';
import { KeyWalks } from '../../search/index/key-walks.ts';
import { bytesOfSchema, type Definition, parseSchema } from '../../search/index/schema.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { KeyWatcher } from '../../store/keyspace/keyspace-listener.ts';
import type { RecordAddress } from '../../store/memory/slab.ts';
import type { Store } from '../../store/store.ts';
import { databaseOfId, nameOfId, siblingId } from '../metadata/index-definitions.ts';

/** Indexes may fill this share of the heap, and with their vectors this share of the machine's memory. */
export const HEAP_SHARE = 1 / 4;
export const MEMORY_SHARE = 1 / 4;
/** The definitions, with their indexes but without the docs in them, may fill this share of the heap. */
export const DEFINITIONS_HEAP_SHARE = 1 / 8;
/** The names of the keys that wait to be indexed may fill this share of the heap. */
export const BACKLOG_HEAP_SHARE = 1 / 16;
/** The limits are checked whenever all indexes together have grown by this many bytes. */
const CHECK_BYTES = 256 * 1024;
/** A query rebuilds an index that did not fit into memory, but only after this long, in ms. */
const REBUILD_MS = 60_000;
/** With this many keys waiting to be indexed, the indexing task reports a full backlog to the scheduler. */
const FULL_BACKLOG_KEYS = 100_000;
const NO_ROOM = new OwnError('OOM the index does not fit into the memory of a node: index fewer keys or fields');
const NO_ROOM_FOR_DEFINITIONS = new OwnError(
  'OOM the definitions of indexes and aliases exceed their memory: drop some of them',
);

const bytesOf = ({ index }: Indexer) => index.heapBytes + index.vectorBytes;
const backlogOf = ({ backlogBytes }: Indexer) => backlogBytes;

export interface IndexesDeps {
  readonly store: Store;
  readonly timers: Timers;
  readonly host: Host;
  readonly log: Log;
  readonly vectors: LoadVectorLibrary;
}

export class Indexes implements IndexerDeps, KeyWatcher {
  readonly store: Store;
  readonly timers: Timers;
  readonly reader: KeyReader;
  readonly walks: readonly KeyWalks[];
  readonly totals = new IndexTotals();
  readonly log: Log;
  readonly vectors: LoadVectorLibrary;
  /** The id of each alias's index, by the id of the alias. The index may have been dropped concurrently. */
  readonly aliases = new Map<string, string>();
  readonly pausedQueries: (() => void)[] = [];
  /** The memory of the definitions, and of their indexes without the docs in them. */
  readonly definitionMemory = new Budget(
    () => NO_ROOM_FOR_DEFINITIONS,
    () => this.deps.host.heapLimitBytes() * DEFINITIONS_HEAP_SHARE,
  );
  private readonly deps: IndexesDeps;
  private readonly byId = new Map<string, Indexer>();
  private readonly ids = new Map<Indexer, string>();
  /** The indexes of each database by their prefixes. */
  private readonly byPrefix: PrefixTree<Indexer>[];
  /** The reverse of `aliases`. */
  private readonly aliasesByIndex = new Map<string, Set<string>>();
  /** The earliest time at which an index that did not fit may be rebuilt, in monotonic ms. */
  private rebuildAt = 0;
  private uncheckedBytes = 0;
  private isStopped = false;

  constructor(deps: IndexesDeps, uncommitted: UncommittedWrites | null) {
    this.deps = deps;
    this.store = deps.store;
    this.timers = deps.timers;
    this.log = deps.log;
    this.vectors = deps.vectors;
    this.reader = new KeyReader(deps.store, uncommitted);
    this.walks = deps.store.keys.databases.map((db) => new KeyWalks(deps.store, db));
    this.byPrefix = deps.store.keys.databases.map(() => new PrefixTree());
    deps.store.scheduler.tasks.search.backlog = () => this.backlog();
    deps.store.keys.wholeDatabases.onFlushed.push((db) => {
      for (const indexer of [...this.ids.keys()]) if (indexer.db === db) this.onSpoiled(indexer);
    });
  }

  get size(): number {
    return this.byId.size;
  }

  /** An estimate of what the HNSW graphs and their threads take, in bytes. The main thread's V8 knows nothing of it. */
  get nativeBytes(): number {
    return this.totals.graphBytes + this.threadBytes;
  }

  private get threadBytes(): number {
    // Asking for the library would load it.
    return this.totals.graphBytes > 0 ? this.vectors()!.threadBytes() : 0;
  }

  namesIn({ index }: Database): string[] {
    return [...this.byId.keys()].filter((id) => databaseOfId(id) === index).map(nameOfId);
  }

  /** Returns the id of the index that has this id or alias, or null if there is none. */
  resolve(named: string): string | null {
    const id = this.aliases.get(named) ?? named;
    return this.byId.has(id) ? id : null;
  }

  aliasesOf(id: string): string[] {
    return [...(this.aliasesByIndex.get(id) ?? [])];
  }

  /**
   * Resolves when all indexes have been built or have failed. It also waits for those that come meanwhile, because a
   * node that has been down learns only now which definitions have changed.
   */
  async whenBuilt(): Promise<void> {
    // The iterator of a map also visits the entries that are added later.
    for (const indexer of this.ids.keys()) await indexer.firstPass;
  }

  get(id: string): Indexer | undefined {
    const indexer = this.byId.get(id);
    if (indexer?.stopped === NO_ROOM && this.store.time.monotonic() >= this.rebuildAt) this.onSpoiled(indexer);
    return this.byId.get(id);
  }

  /** Creates, replaces or drops an index or an alias. `value` is what `Definitions` stores; null drops. */
  define(id: string, value: string | null): void {
    const db = this.store.keys.databases[databaseOfId(id)];
    this.deleteAlias(id);
    try {
      const definition: Definition | string | null = JSON.parse(value ?? 'null');
      if (typeof definition === 'string') this.addAlias(id, siblingId(id, definition));
      this.put(id, Array.isArray(definition) ? new Indexer(this, db, parseSchema(definition)) : null);
    } catch (error) {
      this.put(id, null);
      this.deps.log.error(
        { index: nameOfId(id), error: (error as Error).message },
        'an index cannot be built from its definition on this node. Drop it and create it again',
      );
    }
  }

  stop(): void {
    this.isStopped = true;
    for (const indexer of this.ids.keys()) indexer.stop(BUILDING);
  }

  onKey(db: number, key: string, slot: number, type: number): void {
    this.byPrefix[db].forEachMatch(key, (indexer) => indexer.note(key, slot, type));
  }

  onMove(db: number, key: string, formerSlot: number): void {
    this.byPrefix[db].forEachMatch(key, (indexer) => indexer.noteMove(key, formerSlot));
  }

  /** Compares bytes first, so that nothing is allocated for a key without an index. */
  onRecord(address: RecordAddress): void {
    const { packed } = this.store.keys;
    const db = packed.db(address);
    if (this.byPrefix[db].matchesBytes(packed.bytes(address), packed.keyStart(address)))
      this.onKey(db, packed.key(address), packed.slot(address), packed.type(address));
  }

  onSpoiled(indexer: Indexer): void {
    const id = this.ids.get(indexer);
    if (id !== undefined) this.put(id, new Indexer(this, indexer.db, indexer.schema));
  }

  /** Keeps the backlogs and the indexes within their memory budgets, at the cost of the largest ones. */
  onGrown(bytes: number): void {
    this.uncheckedBytes += bytes;
    if (this.uncheckedBytes < CHECK_BYTES) return;
    this.uncheckedBytes = 0;
    const { host } = this.deps;
    const { totals } = this;
    const heap = host.heapLimitBytes();
    // A new indexer scans all keys, and so needs no backlog.
    while (totals.backlogBytes > heap * BACKLOG_HEAP_SHARE) this.onSpoiled(this.largestBy(backlogOf)[1]);
    while (totals.heapBytes > heap * HEAP_SHARE || this.bytes > host.totalMemoryBytes() * MEMORY_SHARE)
      this.stopLargest();
  }

  private get bytes(): number {
    return this.totals.heapBytes + this.totals.vectorBytes + this.threadBytes;
  }

  private addAlias(alias: string, id: string): void {
    this.aliases.set(alias, id);
    this.aliasesByIndex.getOrInsertComputed(id, () => new Set<string>()).add(alias);
  }

  private deleteAlias(alias: string): void {
    const id = this.aliases.get(alias);
    if (id === undefined) return;
    this.aliases.delete(alias);
    const others = this.aliasesByIndex.get(id)!;
    others.delete(alias);
    if (others.size === 0) this.aliasesByIndex.delete(id);
  }

  private largestBy(measure: (indexer: Indexer) => number): [id: string, indexer: Indexer] {
    return [...this.byId].reduce((a, b) => (measure(b[1]) > measure(a[1]) ? b : a));
  }

  private stopLargest(): void {
    const [id, largest] = this.largestBy(bytesOf);
    this.deps.log.warn(
      { index: nameOfId(id), bytes: this.bytes },
      'the indexes do not fit into memory: queries of the largest index fail. Index fewer keys or fields',
    );
    largest.stop(NO_ROOM);
    this.rebuildAt = this.store.time.monotonic() + REBUILD_MS;
  }

  private put(id: string, indexer: Indexer | null): void {
    const old = this.byId.get(id);
    if (old === undefined && indexer === null) return;
    // The new indexer is added first, so that a lookup that is under way never sees its prefixes vanish.
    if (indexer === null) this.byId.delete(id);
    else this.add(id, indexer);
    if (old !== undefined) this.remove(old);
    this.store.keys.listener.watcher = this.byId.size === 0 ? null : this;
  }

  private add(id: string, indexer: Indexer): void {
    this.byId.set(id, indexer);
    this.ids.set(indexer, id);
    this.definitionMemory.add(bytesOfSchema(indexer.schema));
    for (const prefix of indexer.schema.prefixes) this.byPrefix[indexer.db.index].add(prefix, indexer);
    if (this.isStopped) indexer.stop(BUILDING);
  }

  private remove(indexer: Indexer): void {
    indexer.stop(BUILDING);
    this.ids.delete(indexer);
    this.definitionMemory.add(-bytesOfSchema(indexer.schema));
    for (const prefix of indexer.schema.prefixes) this.byPrefix[indexer.db.index].delete(prefix, indexer);
  }

  private backlog(): number {
    const { waiting, backlogKeys, building } = this.totals;
    return waiting > 0 ? 1 : Math.min(1, backlogKeys / FULL_BACKLOG_KEYS + (building > 0 ? CATCHING_UP : 0));
  }
}
