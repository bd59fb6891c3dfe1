/**
 * Reads rows from the disk, and puts their keys into memory for `key-cache` and `partition-loader`.
 *
 * A read takes time. Meanwhile another read may load the same key, and the key may then be written, checkpointed and
 * unloaded again. The first read would bring back an outdated row. So each read has a sequence number, and does not
 * install a key that has left memory since the read began.
 */

import { minOf } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import { msOfHlc } from '../../causality/clock.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import type { SpreadState } from '../../crdt/state/encoding.ts';
import { type Engine, type KeyRow, TooManyBytes } from '../../ports/engine.ts';
import { slotOfPosition } from '../../ring/position.ts';
import type { Database, KeyPlace } from '../keyspace/database.ts';
import type { RecordAddress } from '../memory/slab.ts';
import { COUNTED, COUNTED_EXPIRES, ROW_EXISTS, ROW_EXPIRES, ROW_LIVE, StoredKey } from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import { type Damage, isMisplaced } from './damage.ts';
import type { Eviction } from './eviction.ts';
import type { LeafCache } from './leaf-cache.ts';
import { readPage } from './pages.ts';
import { decodeRow, readEntries, readWithoutLeaves } from './rows.ts';

/** When `unloadedDuringReads` has more entries than this, the entries that no running read needs are removed. */
const MAX_DROPPED = tunable('unloaded-during-reads', 100_000, 1);

export class RowReads {
  /**
   * The keys that left memory while reads were running, each with the number of the newest read at that time. That read
   * and older ones may return an outdated row of the key.
   */
  private readonly unloadedDuringReads = new Map<string, number>();
  /** The sequence numbers of the disk reads in flight. */
  private readonly reads = new Set<number>();
  private lastRead = 0;
  private readonly engine: Engine;
  private readonly keys: WritableKeyspace;
  private readonly damage: Damage;
  private readonly eviction: Eviction;
  private readonly leafCache: LeafCache;

  constructor(engine: Engine, keys: WritableKeyspace, damage: Damage, eviction: Eviction, leafCache: LeafCache) {
    this.engine = engine;
    this.keys = keys;
    this.damage = damage;
    this.eviction = eviction;
    this.leafCache = leafCache;
  }

  onUnloadObject(o: StoredKey): void {
    if (this.reads.size > 0) this.unloadedDuringReads.set(`${o.db}:${o.key}`, this.lastRead);
  }

  onUnloadRecord(db: Database, address: RecordAddress): void {
    if (this.reads.size > 0)
      this.unloadedDuringReads.set(`${db.index}:${this.keys.packed.key(address)}`, this.lastRead);
  }

  /** Returns the keys of a database that have left memory since this read began. */
  *unloadedSince(db: Database, read: number): IterableIterator<string> {
    const prefix = `${db.index}:`;
    for (const [name, at] of this.unloadedDuringReads)
      if (at >= read && name.startsWith(prefix)) yield name.slice(prefix.length);
  }

  /**
   * Reads the rows at the first `count` of these positions: at as many as fit into a page. If the file is damaged, it
   * returns the rows that are still readable.
   * @param places a flat list of pairs: database, ring position
   */
  pageAt(places: number[]): Promise<{ rows: KeyRow[]; count: number }> {
    return readPage(places.length / 2, (count, maxBytes) => this.rowsAt(places.slice(0, 2 * count), maxBytes));
  }

  private async rowsAt(places: number[], maxBytes?: number): Promise<KeyRow[]> {
    try {
      return await this.engine.load(places, maxBytes);
    } catch (error) {
      if (this.damage.fileDamage === null || error instanceof TooManyBytes) throw error;
      if (places.length === 2) return [];
      const half = 2 * (places.length >> 2);
      return [...(await this.rowsAt(places.slice(0, half))), ...(await this.rowsAt(places.slice(half)))];
    }
  }

  /** Runs a disk read under a sequence number, so that `isStale` can tell which keys left memory during the read. */
  async trackRead<T>(work: (read: number) => Promise<T>): Promise<T> {
    const read = ++this.lastRead;
    this.reads.add(read);
    try {
      return await work(read);
    } finally {
      this.reads.delete(read);
      if (this.reads.size === 0) this.unloadedDuringReads.clear();
      else if (MAX_DROPPED.isExceededBy(this.unloadedDuringReads.size)) this.forgetUnloaded();
    }
  }

  /** Forgets the keys that left memory before the oldest running read began. */
  private forgetUnloaded(): void {
    const oldest = minOf(this.reads);
    for (const [name, at] of this.unloadedDuringReads) if (at < oldest) this.unloadedDuringReads.delete(name);
  }

  /** Returns true if the key left memory after this read began, so that the read's row may be outdated. */
  private isStale(name: string, read: number): boolean {
    const at = this.unloadedDuringReads.get(name);
    return at !== undefined && at >= read;
  }

  /**
   * Puts the key of a row into memory, unless it is there already or the row is outdated. Returns false if the row is
   * damaged.
   * @param isWhole true to read a large collection with all its leaves
   * @param unasked true if no command has requested the key. Its last write then counts as its last use, so that
   *   eviction does not take it for a hot key
   */
  async install(row: KeyRow, read: number, isWhole: boolean, unasked = false): Promise<boolean> {
    const db = this.keys.databases[row.db];
    const slot = slotOfPosition(row.pos);
    const { floor } = db;
    // The key is read whole if eviction must know its size, or if it may be damaged and would look sound without its
    // leaves.
    const mayBePartial =
      !isWhole && row.spread && !this.eviction.appliesToAllKeys && !this.damage.mayHideKey({ db, key: row.key, slot });
    const bare = mayBePartial ? await readWithoutLeaves(this.engine, row) : null;
    const entries = bare !== null && db.floor === floor ? bare : await readEntries(this.engine, row);
    const shard = this.keys.shard(db, slot);
    if (this.keys.lock.hidesRow(row)) return true;
    if (isMisplaced(row, this.keys.groups)) {
      this.damage.noteDamagedRow(row);
      return false;
    }
    if (shard.has(row.key) || this.isStale(`${row.db}:${row.key}`, read)) return true;
    const o = this.objectOf(row, entries);
    if (o === null) {
      // This need not be damage: a checkpoint or a flush may have changed the rows between two reads. So the row is
      // read again.
      const rows = await this.engine.load([row.db, row.pos]);
      if (!rows.some((x) => x.key === row.key && x.state.equals(row.state)) || db.floor !== floor) return true;
      if (this.keys.lock.hidesRow(row)) return true;
      if (!shard.has(row.key) && !this.isStale(`${row.db}:${row.key}`, read)) this.damage.noteDamagedRow(row);
      return false;
    }
    if ((o.flags & ROW_EXISTS) === 0) {
      this.installAbsent({ db, key: row.key, slot }, read);
      return true;
    }
    if (unasked) o.used = Math.floor(msOfHlc(o.highestTimestamp()) / 1000);
    if (o.state?.absent) this.leafCache.adopt(o);
    this.keys.listener.onLoaded?.(o);
    this.keys.residents.addPackedIfPossible(shard, o);
    return true;
  }

  /** Decodes a row into an object. Returns an empty object if a flush has deleted the key, and null for damage. */
  objectOf(row: KeyRow, entries: SpreadState | null): StoredKey | null {
    const o = decodeRow(this.keys, row, entries);
    if (o === null) return null;
    if (o.highestTimestamp() <= this.keys.databases[row.db].floor) {
      // The key is not newer than the flush floor, and the next checkpoint will delete its row.
      return this.absent(row.key, o.slot, row.db);
    }
    o.used = this.keys.scope.seconds;
    o.flags |= ROW_EXISTS;
    if (o.type !== NONE) {
      o.flags |= ROW_LIVE | COUNTED;
      if (o.deadline !== 0) o.flags |= ROW_EXPIRES | COUNTED_EXPIRES;
    }
    return o;
  }

  private absent(key: string, slot: number, db: number): StoredKey {
    const o = new StoredKey(key, slot, db);
    o.used = this.keys.scope.seconds;
    return o;
  }

  /** Caches the fact that a key has no row, as an empty object that is unloaded like any other key. */
  installAbsent(p: KeyPlace, read: number): void {
    const shard = this.keys.shard(p.db, p.slot);
    if (this.keys.lock.has(p.key) || this.keys.currentSlot(p.key, p.slot) !== p.slot) return;
    if (shard.complete || shard.has(p.key) || this.isStale(`${p.db.index}:${p.key}`, read)) return;
    this.keys.residents.addObject(shard, this.absent(p.key, p.slot, p.db.index));
  }
}
