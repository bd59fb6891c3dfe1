/**
 * The search indexes of this node. This class passes each change of a key to the indexes that cover the key, and keeps
 * the indexes within their memory budget.
 */
import { CATCHING_UP } from '../../background/task.ts';
import { ReplyError } from '../../base/errors.ts';
import type { UncommittedWrites } from '../../cluster/replication/uncommitted.ts';
import type { Timers } from '../../ports/clock.ts';
import type { Host } from '../../ports/host.ts';
import type { Log } from '../../ports/log.ts';
import type { LoadVectorLibrary } from '../../ports/vectors.ts';
import { BUILDING, Indexer, type IndexerDeps } from '../../search/index/indexer.ts';
import { KeyReader } from '../../search/index/key-reader.ts';
import { bytesOfSchema, type Definition, parseSchema } from '../../search/index/schema.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { KeyWatcher } from '../../store/keyspace/keyspace-listener.ts';
import type { RecordAddress } from '../../store/memory/slab.ts';
import type { Store } from '../../store/store.ts';
import { databaseOfId, nameOfId, siblingId } from '../metadata/index-definitions.ts';

/** Indexes may fill this share of the heap, and with their vectors this share of the machine's memory. */
const HEAP_SHARE = 1 / 4;
const MEMORY_SHARE = 1 / 4;
/** The names of the keys that wait to be indexed may fill this share of the heap. */
const BACKLOG_HEAP_SHARE = 1 / 16;
/** The limits are checked whenever all indexes together have grown by this many bytes. */
const CHECK_BYTES = 256 * 1024;
/** A query rebuilds an index that did not fit into memory, but only after this long, in ms. */
const REBUILD_MS = 60_000;
/** With this many keys waiting to be indexed, the indexing task reports a full backlog to the scheduler. */
const FULL_BACKLOG_KEYS = 100_000;
const NO_ROOM = new ReplyError('OOM the index does not fit into the memory of a node: index fewer keys or fields');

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
  readonly log: Log;
  readonly vectors: LoadVectorLibrary;
  /** The id of each alias's index, by the id of the alias. The index may have been dropped concurrently. */
  readonly aliases = new Map<string, string>();
  readonly pausedQueries: (() => void)[] = [];
  /** An estimate of what the indexes take without their docs, in bytes. */
  schemaBytes = 0;
  private readonly deps: IndexesDeps;
  private readonly byId = new Map<string, Indexer>();
  private all: Indexer[] = [];
  /** The prefixes of all indexes by their first byte. The empty one is in each list. */
  private prefixes: string[][] = [];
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
    deps.store.scheduler.tasks.search.backlog = () => this.backlog();
    deps.store.keys.wholeDatabases.onFlushed.push((db) => {
      for (const indexer of this.all) if (indexer.db === db) this.onSpoiled(indexer);
    });
  }

  get size(): number {
    return this.byId.size;
  }

  /** An estimate of what the HNSW graphs and their threads take, in bytes. The main thread's V8 knows nothing of it. */
  get nativeBytes(): number {
    return this.sum(({ index }) => index.graphBytes) + this.threadBytes;
  }

  private get threadBytes(): number {
    // Asking for the library would load it.
    return this.all.some(({ index }) => index.graphBytes > 0) ? this.vectors()!.threadBytes() : 0;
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
    return [...this.aliases].flatMap(([alias, target]) => (target === id ? alias : []));
  }

  /**
   * Resolves when all indexes have been built or have failed. It also waits for those that come meanwhile, because a
   * node that has been down learns only now which definitions have changed.
   */
  async whenBuilt(): Promise<void> {
    for (let awaited: Indexer[] = []; awaited !== this.all; ) {
      awaited = this.all;
      await Promise.all(awaited.map((indexer) => indexer.firstPass));
    }
  }

  get(id: string): Indexer | undefined {
    const indexer = this.byId.get(id);
    if (indexer?.stopped === NO_ROOM && this.store.time.monotonic() >= this.rebuildAt) this.onSpoiled(indexer);
    return this.byId.get(id);
  }

  /** Creates, replaces or drops an index or an alias. `value` is what `Definitions` stores; null drops. */
  define(id: string, value: string | null): void {
    const db = this.store.keys.databases[databaseOfId(id)];
    this.aliases.delete(id);
    try {
      const definition: Definition | string | null = JSON.parse(value ?? 'null');
      if (typeof definition === 'string') this.aliases.set(id, siblingId(id, definition));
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
    for (const indexer of this.all) indexer.stop(BUILDING);
  }

  onKey(db: number, key: string, slot: number, type: number): void {
    if (key !== '' && this.prefixes[key.charCodeAt(0)].length === 0) return;
    for (const indexer of this.all) if (indexer.db.index === db && indexer.covers(key)) indexer.note(key, slot, type);
  }

  onMove(db: number, key: string, formerSlot: number): void {
    for (const indexer of this.all)
      if (indexer.db.index === db && indexer.covers(key)) indexer.noteMove(key, formerSlot);
  }

  /** Compares bytes first, so that nothing is allocated for a key without an index. */
  onRecord(address: RecordAddress): void {
    const { packed } = this.store.keys;
    const bytes = packed.bytes(address);
    const start = packed.keyStart(address);
    for (const prefix of this.prefixes[bytes[start] ?? 0]) {
      let same = 0;
      while (same < prefix.length && bytes[start + same] === prefix.charCodeAt(same)) same++;
      if (same < prefix.length) continue;
      this.onKey(packed.db(address), packed.key(address), packed.slot(address), packed.type(address));
      return;
    }
  }

  onSpoiled(indexer: Indexer): void {
    for (const [id, one] of this.byId) if (one === indexer) this.put(id, new Indexer(this, one.db, one.schema));
  }

  /** Keeps the backlogs and the indexes within their memory budgets, at the cost of the largest ones. */
  onGrown(bytes: number): void {
    this.uncheckedBytes += bytes;
    if (this.uncheckedBytes < CHECK_BYTES) return;
    this.uncheckedBytes = 0;
    const { host } = this.deps;
    const heap = host.heapLimitBytes();
    // A new indexer scans all keys, and so needs no backlog.
    while (this.sum(backlogOf) > heap * BACKLOG_HEAP_SHARE) this.onSpoiled(this.largestBy(backlogOf)[1]);
    while (
      this.sum(({ index }) => index.heapBytes) > heap * HEAP_SHARE ||
      this.sum(bytesOf) + this.threadBytes > host.totalMemoryBytes() * MEMORY_SHARE
    )
      this.stopLargest();
  }

  private sum(measure: (indexer: Indexer) => number): number {
    return this.all.reduce((sum, indexer) => sum + measure(indexer), 0);
  }

  private largestBy(measure: (indexer: Indexer) => number): [id: string, indexer: Indexer] {
    return [...this.byId].reduce((a, b) => (measure(b[1]) > measure(a[1]) ? b : a));
  }

  private stopLargest(): void {
    const [id, largest] = this.largestBy(bytesOf);
    this.deps.log.warn(
      { index: nameOfId(id), bytes: this.sum(bytesOf) + this.threadBytes },
      'the indexes do not fit into memory: queries of the largest index fail. Index fewer keys or fields',
    );
    largest.stop(NO_ROOM);
    this.rebuildAt = this.store.time.monotonic() + REBUILD_MS;
  }

  private put(id: string, indexer: Indexer | null): void {
    const old = this.byId.get(id);
    if (old === undefined && indexer === null) return;
    old?.stop(BUILDING);
    this.schemaBytes += (indexer ? bytesOfSchema(indexer.schema) : 0) - (old ? bytesOfSchema(old.schema) : 0);
    if (indexer === null) this.byId.delete(id);
    else this.byId.set(id, indexer);
    if (this.isStopped) indexer?.stop(BUILDING);
    this.all = [...this.byId.values()];
    const prefixes = new Set(this.all.flatMap(({ schema }) => schema.prefixes));
    this.prefixes = Array.from({ length: 256 }, () => (prefixes.has('') ? [''] : []));
    for (const prefix of prefixes) if (prefix !== '') this.prefixes[prefix.charCodeAt(0)].push(prefix);
    this.store.keys.listener.watcher = this.all.length === 0 ? null : this;
  }

  private backlog(): number {
    if (this.all.some(({ waiting }) => waiting > 0)) return 1;
    const keys = this.all.reduce((sum, { backlogKeys }) => sum + backlogKeys, 0);
    return Math.min(1, keys / FULL_BACKLOG_KEYS + (this.all.some(({ isBuilding }) => isBuilding) ? CATCHING_UP : 0));
  }
}
