/**
 * Measures this node's keys: the largest, and the sums by prefix (docs/KEYS.md).
 *
 * It only looks. No key is loaded, unpacked or marked as used, and a large one on disk is measured without being read.
 * It works for a millisecond at a time, so a key that moves meanwhile may be missed or met twice.
 */
import { ENTRY_CODEC } from '../../crdt/core/entry.ts';
import { NONE, STRING, typeOfField } from '../../crdt/core/kinds.ts';
import type { Clock, Random, Timers } from '../../ports/clock.ts';
import type { KeyRow } from '../../ports/engine.ts';
import { firstPositionOfSlot } from '../../ring/position.ts';
import { SLOTS } from '../../ring/slots.ts';
import { decodeLeaf } from '../../store/disk/leaf-rows.ts';
import { decodeObject, leafSummaryOfRow } from '../../store/disk/rows.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { Shard } from '../../store/memory/shard.ts';
import { ITEM_BYTES, StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import { NAME_BYTES, Tally } from './tally.ts';

/** It works for this long and then rests as long, in ms. */
const SLICE_MS = 1;
/** The clock is read after so many keys in memory. */
const SLICE_KEYS = 128;
/** Rows that are read at once; each has at most 8 KiB. */
const PAGE_ROWS = 128;
/** Leaves that are read to learn the type of a large collection. */
const TYPE_LEAVES = 4;

export interface SizeOptions {
  readonly timeMs: number;
  /** How many of the largest keys are kept. */
  readonly count: number;
  /** A prefix ends with the last separator, or with this many. */
  readonly separator: string;
  readonly depth: number;
  readonly partitions: readonly number[];
  readonly isWanted: () => boolean;
}

export interface LargeKey {
  /** The client's number. */
  readonly db: number;
  readonly key: string;
  /** NONE if it is not known. */
  readonly type: number;
  readonly bytes: number;
  /** Of these, in memory now. */
  readonly memory: number;
}

export interface KeySizes {
  /** Of the keys that were measured: their number, their bytes, and those in memory. */
  readonly prefixes: Tally;
  readonly largest: LargeKey[];
  /** The time was not enough for about so many more. */
  unmeasured: number;
}

interface Deps {
  readonly store: Store;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
}

function prefixOf(key: string, separator: string, depth: number): string {
  let end = 0;
  for (let n = 0, at = key.indexOf(separator); n < depth && at >= 0; n++, at = key.indexOf(separator, end))
    end = at + separator.length;
  return key.slice(0, end);
}

export class SizeWalk {
  private readonly sizes: KeySizes = { prefixes: new Tally(), largest: [], unmeasured: 0 };
  /** The number of the database that is being walked. */
  private db = 0;
  /** When the time for the present partition ends, and when the next rest is due, in monotonic ms. */
  private until = 0;
  private restAt = 0;
  private readonly deps: Deps;
  private readonly options: SizeOptions;

  constructor(deps: Deps, options: SizeOptions) {
    this.deps = deps;
    this.options = options;
  }

  /** Partitions come in random order, so those for which the time is enough are a sample. */
  async run(): Promise<KeySizes> {
    const { store, clock, random } = this.deps;
    const { partitions, timeMs, isWanted } = this.options;
    const { sizes } = this;
    const end = clock.monotonic() + timeMs;
    const parts = store.keys.databasesByNumber.flatMap((db, number) =>
      partitions.filter((p) => mayHaveKeys(db, p)).map((p) => ({ db, number, p, order: random.next() })),
    );
    this.addKnownLarge();
    this.restAt = clock.monotonic() + SLICE_MS;
    for (const [i, { db, number, p }] of parts.sort((a, b) => a.order - b.order).entries()) {
      const [now, before] = [clock.monotonic(), sizes.prefixes.totals[0]];
      // one that has most keys, as that of a group may, leaves time for the others
      this.until = i === parts.length - 1 ? end : (now + end) / 2;
      this.db = number;
      if (now < end && isWanted() && (await this.walk(db, p))) continue;
      sizes.unmeasured += Math.max(1, db.keysByPartition[p] - (sizes.prefixes.totals[0] - before));
    }
    return sizes;
  }

  /** The store has a list of the large keys in memory, so a sample need not miss these. */
  private addKnownLarge(): void {
    const { keys } = this.deps.store;
    const partitions = new Set(this.options.partitions);
    for (const o of keys.accounts.largeKeys) {
      if (!partitions.has(keys.partitionOf(o.slot)) || !keys.isLive(o)) continue;
      this.db = keys.databasesByNumber.findIndex(({ index }) => index === o.db);
      this.rank(shortened(o.key), o.type, wholeBytes(o), o.cost);
    }
  }

  /** Returns false if the time was not enough. */
  private async walk(db: Database, p: number): Promise<boolean> {
    const { keys } = this.deps.store;
    if (db.shards[p].pendingReplay !== null) await keys.catchUp(db, p);
    const shard = db.shards[p];
    // a flush replaces the shard, and the records of the old one are void
    const goesOn = async () => (await this.rest()) && db.shards[p] === shard;
    let n = 0;
    for (const address of shard.records.values()) {
      const { packed } = keys;
      const bytes = packed.cost(address);
      if (keys.isLiveRecord(address)) this.add(packed.key(address), packed.type(address), bytes, bytes);
      if (++n % SLICE_KEYS === 0 && !(await goesOn())) return false;
    }
    for (const o of shard.objects.values()) {
      if (keys.isLive(o)) this.add(o.key, o.type, wholeBytes(o), o.cost);
      if (++n % SLICE_KEYS === 0 && !(await goesOn())) return false;
    }
    if (!shard.complete) return this.walkRows(db, p, shard);
    await this.rest();
    return true;
  }

  private async walkRows(db: Database, p: number, shard: Shard): Promise<boolean> {
    const { keys, engine, damage } = this.deps.store;
    const [first, end] = [p, p + 1].map((x) => firstPositionOfSlot((x * SLOTS) / keys.partitions));
    for (let at = first; ; ) {
      if (damage.fileError !== null) throw damage.fileError;
      const rows = await engine.range(db.index, at, end, PAGE_ROWS);
      for (const row of damage.withoutDeletedRows(rows)) {
        if (db.shards[p] !== shard) return false;
        if (shard.has(row.key)) continue;
        if (row.spread) await this.addSpread(row);
        else this.addRow(row);
        if (this.deps.clock.monotonic() >= this.restAt && !(await this.rest())) return false;
      }
      if (rows.length < PAGE_ROWS) return true;
      if (!(await this.rest())) return false;
      at = rows[rows.length - 1].pos + 1;
    }
  }

  /** Lets clients have their turn if that is due. Returns false when the time is over. */
  private async rest(): Promise<boolean> {
    const { clock, timers } = this.deps;
    if (clock.monotonic() >= this.restAt) {
      await new Promise<void>((done) => timers.after(SLICE_MS, done));
      this.restAt = clock.monotonic() + SLICE_MS;
    }
    return clock.monotonic() < this.until;
  }

  private addRow(row: KeyRow): void {
    const { keys } = this.deps.store;
    const o = new StoredKey(row.key, 0, row.db);
    try {
      decodeObject(keys, o, row.state, null);
    } catch {
      // the scrub tells of damaged rows
      return;
    }
    if (keys.isLive(o)) this.add(row.key, o.type, row.key.length + row.state.length, 0);
  }

  /** A key whose entries have rows of their own. If it has just expired it still counts. */
  private async addSpread(row: KeyRow): Promise<void> {
    const leaves = leafSummaryOfRow(row);
    const content = leaves === null ? await this.entryBytes(row) : leaves.bytes + leaves.entries * ITEM_BYTES;
    const bytes = row.key.length + row.state.length + content;
    const type = leaves === null ? STRING : this.isAmongLargest(bytes) ? await this.typeOfLeaves(row) : NONE;
    this.add(row.key, type, bytes, 0);
  }

  private async entryBytes({ db, pos, key }: KeyRow): Promise<number> {
    const { engine } = this.deps.store;
    if (engine.entryBytes !== undefined) return engine.entryBytes(db, pos, key);
    return (await engine.entries(db, pos, key)).reduce((sum, { payload }) => sum + payload.length, 0);
  }

  private async typeOfLeaves({ db, pos, key }: KeyRow): Promise<number> {
    for (const row of await this.deps.store.engine.entries(db, pos, key, null, TYPE_LEAVES)) {
      const leaf = decodeLeaf(row);
      if (leaf === null || leaf.isOfOrder) break;
      leaf.readRecord(0);
      const type = typeOfField(ENTRY_CODEC.read(leaf, null).field);
      if (type !== NONE) return type;
    }
    return NONE;
  }

  private isAmongLargest(bytes: number): boolean {
    return bytes > (this.sizes.largest[this.options.count - 1]?.bytes ?? 0);
  }

  private add(name: string, type: number, bytes: number, memory: number): void {
    const key = shortened(name);
    this.sizes.prefixes.add(prefixOf(key, this.options.separator, this.options.depth), 1, bytes, memory);
    this.rank(key, type, bytes, memory);
  }

  private rank(key: string, type: number, bytes: number, memory: number): void {
    const { largest } = this.sizes;
    if (!this.isAmongLargest(bytes) || largest.some((x) => x.key === key && x.db === this.db)) return;
    largest.push({ db: this.db, key, type, bytes, memory });
    largest.sort((a, b) => b.bytes - a.bytes).splice(this.options.count);
  }
}

/** With the leaves that are on disk only. */
function wholeBytes(o: StoredKey): number {
  return o.cost + (o.state?.absent?.savedBytes ?? 0);
}

/** A part of a string keeps all of it alive, so the part is copied. */
function shortened(name: string): string {
  return name.length > NAME_BYTES ? Buffer.from(name.slice(0, NAME_BYTES), 'latin1').latin1Slice() : name;
}

/** The counts by partition may lag after a start, or lack the rows of an older release. */
function mayHaveKeys(db: Database, p: number): boolean {
  return db.keysByPartition[p] > 0 || db.shards[p].pendingReplay !== null || (db.keys > 0 && !db.shards[p].complete);
}
