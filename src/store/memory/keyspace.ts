/**
 * The keys in memory of one node: finding, storing, counting and dropping them, and telling others of changes.
 *
 * Changes are made by other files: `store/write/event-writer` (events of commands), `store/write/strings`,
 * `store/write/undo`, `store/write/flush-and-swap`, and `store/write/remote-events` (what other nodes send).
 *
 * If a key is not in memory and its shard is incomplete, a lookup throws MISS. The command stops without a trace,
 * `missing` says what to load, and the command runs again afterwards.
 */
import { textOf } from '../../base/bytes.ts';
import { WRONG_TYPE } from '../../base/errors.ts';
import { LARGE_CONTEXT_INTERVALS, UNNOTICED_MS } from '../../base/limits.ts';
import type { HybridClock } from '../../causality/clock.ts';
import { NONE, REGISTER, STRING } from '../../crdt/core/kinds.ts';
import { alive } from '../../crdt/strings/register.ts';
import { SLOTS, slotOf } from '../../ring/slots.ts';
import type { Journal } from '../journal/journal.ts';
import type { Outbox } from '../journal/outbox.ts';
import { EventWriter } from '../write/event-writer.ts';
import { WholeDatabases } from '../write/flush-and-swap.ts';
import { InPlaceEdits } from '../write/in-place-edits.ts';
import { RemoteEvents } from '../write/remote-events.ts';
import { Strings } from '../write/strings.ts';
import { Undo } from '../write/undo.ts';
import { DirtyLists } from './dirty-lists.ts';
import { KeyListeners } from './key-listeners.ts';
import { secretHash } from './key-map.ts';
import { COLLECTION, canPack, PackedKeys } from './packed-keys.ts';
import { PackedUndo } from './packed-undo.ts';
import { Shard } from './shard.ts';
import { refresh } from './simple-forms.ts';
import {
  COUNTED,
  COUNTED_EXPIRES,
  DIRTY,
  FOLDING,
  RAW,
  ROW_EXISTS,
  ROW_EXPIRES,
  ROW_LIVE,
  STALE,
  StoredKey,
  TEXT,
  USES,
} from './stored-key.ts';
import { TimingWheel } from './timing-wheel.ts';
import { UndoLog } from './undo-log.ts';

/** Thrown when a command needs a key that is not in memory. */
export const MISS = { miss: true };

/** How the flags RAW and TEXT are sent between nodes. */
const LOOKS_RAW = 1;
const LOOKS_TEXT = 2;

/** Reads that found this many siblings, or more, are counted together. */
export const MOST_SIBLINGS = 10;
export interface KeyPlace {
  db: Database;
  key: string;
  slot: number;
  /** The command needs all keys, so no partition may be behind the journal. */
  whole?: boolean;
  /** The key is in memory, and this work must be done before the command continues. */
  ahead?: Ahead;
}

/** Long work that is done in slices while others have their turn. */
export interface Ahead {
  /** Does about this much more of it. Returns false when it is finished. */
  step(most: number): boolean;
  /** Bytes that it will add to the journal. */
  readonly eventBytes: number;
  /** It can be done later. Such tasks run one after the other, because each takes memory. */
  readonly mayWait?: boolean;
  /** Nobody will use the result. */
  drop(): void;
}

export class Database {
  /** Its number in rows and records. Clients' numbers are mapped to it (`SWAPDB`). */
  readonly index: number;
  readonly shards: Shard[] = [];
  /** By partition: 1 if a key that is not packed does not exist. */
  readonly plain: Uint8Array;
  /** The number of live keys, including expired ones that are not removed yet, and of those with a deadline. */
  keys = 0;
  expires = 0;
  /** Everything stamped at or below this is void (`FLUSHDB`). */
  floor = 0;

  constructor(index: number, partitions: number) {
    this.index = index;
    this.plain = new Uint8Array(partitions);
  }
}

export class Keyspace {
  readonly databases: Database[] = [];
  readonly writer = new EventWriter(this);
  readonly strings = new Strings(this);
  readonly undo = new Undo(this);
  readonly whole = new WholeDatabases(this);
  readonly remoteEvents = new RemoteEvents(this);
  /** Finds the keys in memory that fall due. */
  readonly timingWheel = new TimingWheel();
  readonly edits = new InPlaceEdits(this);
  /** The records of packed keys. */
  readonly packed = new PackedKeys((db, slot) => this.databases[db].shards[slot >> this.shift].list);
  readonly dirtyLists = new DirtyLists(this.packed);
  /** Changes of packed keys that may have to be undone. */
  readonly packedUndo: PackedUndo;
  /** Maps clients' database numbers to databases. */
  names: Database[] = [];
  /** What the last MISS needs. */
  missing: KeyPlace | null = null;
  alsoMissing: readonly KeyPlace[] = [];
  /** Wall-clock ms, set at the start of a command or a batch of commands. */
  now = 0;
  /** Seconds, for idle times. */
  seconds = 0;
  /** When a client last used `WATCH`. */
  watchedAt = Number.NEGATIVE_INFINITY;
  /** Under an LFU policy: returns a key's flags after one more use. */
  countUse: ((flags: number, used: number) => number) | null = null;
  /** The estimated size of all objects. */
  objectBytes = 0;
  /**
   * The estimated size of keys that are deleted or never existed. They leave memory with the next fold, whatever else
   * is deleted.
   */
  goneBytes = 0;
  /** Expired objects that must be folded. Nobody writes them again, so they are folded early. */
  expired: StoredKey[] = [];
  /** Objects that were made since `store/disk/key-cache` last looked for ones to pack. */
  readonly newObjects: StoredKey[] = [];
  /** This node's actor. */
  actor: number;
  /**
   * This node is the only member. Nothing concurrent can exist elsewhere, so chains survive restarts, and records can
   * be dropped.
   */
  sole = true;
  /** A member is away, or was a moment ago: it may have given a key a later deadline (`store/write/extended-ttl`). */
  mayMissWrites = false;
  /** This node's own stamps up to this one come from an earlier process. */
  chainStart = 0;
  maxSiblings: number;
  /** In a cluster: records made here that `cluster/replication/replicator` has not sent yet. Null for a single node. */
  outbox: Outbox | null = null;
  /** The reply of the present command depends on the old state, so the contexts of its records are kept too. */
  firm = false;
  /** Counts undone changes per slot, to notice another one. */
  readonly undoneAt = new Uint16Array(SLOTS);
  /** The changes of commands that may have to be undone. */
  readonly undoLog = new UndoLog();
  /** The interval of the last event that was made in the general way. */
  readonly last = { from: 0, to: 0 };
  /** Called after a change that no command has made, or that a repeated command has made. */
  onOwn: (() => void) | null = null;
  /** The object that was found last. For a command with one key it is that key's. */
  lastFound: StoredKey | null = null;
  /** Its record if it is packed, otherwise 0. */
  lastRecord = 0;
  onLoaded: ((o: StoredKey) => void) | null = null;
  onLeave: ((o: StoredKey) => void) | null = null;
  onLeaveRecord: ((a: number) => void) | null = null;
  /** Expired keys are not removed, because writes are paused. */
  keepsExpired = false;
  /** In a cluster: may this node remove expired and cold keys of this slot by itself? */
  mayRemove: ((slot: number) => boolean) | null = null;
  readonly listeners = new KeyListeners();
  /** The present change happens because a deadline has passed, and not through a command. */
  isExpiring = false;
  /** Called for each change of a key, with its name in keyspace notifications. */
  notify: ((db: Database, event: string, key: string, kind: string) => void) | null = null;
  /** The number of partitions that are behind the journal. It is above 0 from a start until the replay has ended. */
  behind = 0;
  /** Set by the replay: applies what a partition has missed, or all partitions. */
  catchUp: (db: Database, partition: number) => Promise<void> = () => Promise.resolve();
  catchUpAll: () => Promise<void> = () => Promise.resolve();
  stats = {
    hits: 0,
    misses: 0,
    expired: 0,
    /** Fields of hashes. */
    expiredFields: 0,
    evicted: 0,
    events: 0,
    /** The number of events when everything was last in rows, or when a client last saved. */
    saved: 0,
    largeContexts: 0,
    siblings: new Array<number>(MOST_SIBLINGS + 1).fill(0),
  };

  readonly clock: HybridClock;
  readonly journal: Journal;
  private readonly shift: number;
  readonly partitions: number;

  constructor(options: {
    actor: number;
    clock: HybridClock;
    journal: Journal;
    databases: number;
    partitions: number;
    maxSiblings: number;
    complete: boolean;
  }) {
    this.actor = options.actor;
    this.clock = options.clock;
    this.journal = options.journal;
    this.maxSiblings = options.maxSiblings;
    this.partitions = options.partitions;
    this.shift = Math.log2(SLOTS / options.partitions);
    for (let i = 0; i < options.databases; i++) {
      const db = new Database(i, options.partitions);
      for (let p = 0; p < options.partitions; p++) db.shards.push(this.newShard(db, p, options.complete));
      this.databases.push(db);
    }
    this.names = [...this.databases];
    this.packedUndo = new PackedUndo(this.packed, this.undoLog, (o) => this.writer.forgetDeleted(o));
  }

  // ------------------------------------------------------------------ finding

  private newShard(db: Database, partition: number, complete: boolean): Shard {
    const place = { db: db.index, partition, plain: db.plain };
    return new Shard(place, complete, this.packed, this.unpack);
  }

  /** Drops a partition from memory, as if it had never been loaded. Returns its new shard. */
  clearShard(db: Database, partition: number, complete: boolean): Shard {
    const shard = db.shards[partition];
    const uncount = (flags: number) => {
      db.keys -= (flags & COUNTED ? 1 : 0) - (flags & ROW_LIVE ? 1 : 0);
      db.expires -= (flags & COUNTED_EXPIRES ? 1 : 0) - (flags & ROW_EXPIRES ? 1 : 0);
    };
    for (const o of shard.objects.values()) {
      this.objectBytes -= o.cost;
      if ((o.flags & COUNTED) === 0) this.goneBytes -= o.cost;
      uncount(o.flags);
      // lists may still name it
      o.flags &= ~(DIRTY | STALE);
    }
    for (const a of [...shard.records.values()]) {
      uncount(this.packed.flags(a));
      this.dropRecord(a);
    }
    db.shards[partition] = this.newShard(db, partition, complete);
    return db.shards[partition];
  }

  /** Sets a partition's keys aside, where nobody finds them. Returns its new, unknown shard. */
  hideShard(db: Database, partition: number): Shard {
    const shard = db.shards[partition];
    // packed keys would be found by everybody
    for (const a of [...shard.records.values()]) this.unpack(shard, a);
    // they are not found when they fall due
    for (const o of shard.objects.values()) o.mark = 0;
    db.shards[partition] = this.newShard(db, partition, false);
    return db.shards[partition];
  }

  shard(db: Database, slot: number): Shard {
    return db.shards[slot >> this.shift];
  }

  partitionOf(slot: number): number {
    return slot >> this.shift;
  }

  /** The estimated size of everything in memory. */
  get bytes(): number {
    return this.objectBytes + this.packed.keyBytes;
  }

  /** The object of a key in whatever state; null if the key does not exist. Throws MISS. */
  object(db: Database, key: string, slot: number): StoredKey | null {
    if (this.hasOnlyRecords(db, slot) && this.packed.findKey(db.index, key) === 0) {
      this.foundNothing();
      return null;
    }
    const shard = db.shards[slot >> this.shift];
    const o = shard.get(key);
    if (o !== undefined) {
      this.use(o);
      this.lastFound = o;
      this.lastRecord = 0;
      return o;
    }
    this.absent(shard, db, key, slot);
    return null;
  }

  /** It is only written when it changes, so that a read does not touch the object's memory. */
  private use(o: StoredKey): void {
    if (this.countUse !== null) o.flags = this.countUse(o.flags, o.used);
    if (o.used !== this.seconds) o.used = this.seconds;
  }

  /** The same for a packed key. */
  useRecord(a: number): void {
    const { packed } = this;
    if (this.countUse !== null) packed.setFlags(a, this.countUse(packed.flags(a), packed.used(a)));
    packed.setUsed(a, this.seconds);
  }

  /**
   * Stops the present command, because it needs this key from disk. @param others further keys that it needs and does
   * not name
   */
  miss(place: KeyPlace, others: readonly KeyPlace[] = []): never {
    this.missing = place;
    this.alsoMissing = others;
    throw MISS;
  }

  /** Called for a key that is not in memory. Throws MISS, unless the key is known not to exist. */
  private absent(shard: Shard, db: Database, key: string, slot: number): void {
    if (!shard.lacks(key)) this.miss({ db, key, slot });
    this.foundNothing();
  }

  private foundNothing(): void {
    this.lastFound = null;
    this.lastRecord = 0;
  }

  /** A key of this slot that is not packed does not exist. Asking the shard instead would mean waiting for memory. */
  private hasOnlyRecords(db: Database, slot: number): boolean {
    return db.plain[slot >> this.shift] === 1;
  }

  /**
   * The record of the key buf[start, end) if it is a live string; 0 if the key is not packed, and its object must be
   * looked up. Counts a hit and a use of the key.
   */
  findRecord(db: Database, buf: Uint8Array, start: number, end: number): number {
    const a = this.peekRecord(db, buf, start, end);
    if (a === 0 || this.packed.flags(a) & COLLECTION) return 0;
    this.stats.hits++;
    this.useRecord(a);
    this.stats.siblings[1]++;
    return a;
  }

  /** The same for any live key whose value is not read. It does not count as a use (`OBJECT IDLETIME`). */
  seeRecord(db: Database, buf: Uint8Array, start: number, end: number): number {
    const a = this.peekRecord(db, buf, start, end);
    if (a !== 0) this.stats.hits++;
    return a;
  }

  /** Like `seeRecord`, and leaves no trace. */
  peekRecord(db: Database, buf: Uint8Array, start: number, end: number): number {
    const a = this.packed.find(db.index, buf, start, end);
    if (a === 0 || !this.isLiveRecord(a)) return 0;
    this.lastRecord = a;
    return a;
  }

  /** The hash of the context of the key that was found last. */
  lastHash(): number {
    return this.lastRecord !== 0 ? this.packed.contextHash(this.lastRecord) : (this.lastFound?.contextHash() ?? 0);
  }

  /** The hash of the context of the key buf[start, end). Throws MISS. @param uses it counts as a use of the key */
  hashOf(db: Database, buf: Buffer, start: number, end: number, slot: number, uses: boolean): number {
    const a = this.packed.find(db.index, buf, start, end);
    if (a !== 0) {
      if (uses) this.useRecord(a);
      return this.packed.contextHash(a);
    }
    const key = buf.latin1Slice(start, end);
    const shard = db.shards[slot >> this.shift];
    const o = shard.objects.get(key);
    if (o === undefined) this.absent(shard, db, key, slot);
    else if (uses) this.use(o);
    return o?.contextHash() ?? 0;
  }

  /** Called by commands that need all keys or their number. Throws MISS until the journal has been replayed. */
  needsAll(): void {
    if (this.behind === 0) return;
    this.miss({ db: this.databases[0], key: '', slot: 0, whole: true });
  }

  /** True when `object` would not throw. */
  isResident(db: Database, key: string, slot: number): boolean {
    const shard = db.shards[slot >> this.shift];
    return shard.has(key) || shard.lacks(key);
  }

  /** A live key, or null. Counts a hit or a miss. Throws MISS. */
  find(db: Database, key: string, slot: number): StoredKey | null {
    const o = this.object(db, key, slot);
    if (o !== null && o.type !== NONE && (o.deadline === 0 || o.deadline > this.now || this.outlives(o))) {
      this.stats.hits++;
      return o;
    }
    if (o !== null && o.type !== NONE) this.removeOnSight(db, o);
    this.stats.misses++;
    return null;
  }

  /** The record of a live packed collection, for reading; 0 for any other key. Counts a hit. */
  findCollection(db: Database, key: string): number {
    const { packed } = this;
    const a = packed.findKey(db.index, key);
    if (a === 0 || (packed.flags(a) & COLLECTION) === 0 || !this.isLiveRecord(a)) return 0;
    this.useRecord(a);
    this.stats.hits++;
    this.lastRecord = a;
    return a;
  }

  /** Like `find`, for reading only. For a packed collection it returns a copy. */
  findToRead(db: Database, key: string, slot: number): StoredKey | null {
    const a = this.findCollection(db, key);
    return a === 0 ? this.find(db, key, slot) : this.packed.copy(a);
  }

  /**
   * The record of a small collection that can be changed as bytes (`store/write/in-place-edits`). Returns 0 for an
   * unknown key, and -1 for one that needs an object. Throws MISS.
   * @param a the key's record; 0 if it is not packed
   */
  editable(place: KeyPlace, a: number): number {
    if (a === 0) {
      const { db, slot } = place;
      if (this.hasOnlyRecords(db, slot)) {
        this.foundNothing();
        return 0;
      }
      const shard = db.shards[slot >> this.shift];
      const { key } = place;
      const o = shard.objects.size > 0 ? shard.objects.get(key) : undefined;
      if (o === undefined) {
        this.absent(shard, db, key, slot);
        return 0;
      }
      // the general path has left it as an object
      if (o.isBetterPacked) a = this.repack(shard, o);
      if (a === 0) return -1;
    }
    if (!this.isEditable(a)) return -1;
    this.useRecord(a);
    this.lastRecord = a;
    return a;
  }

  /** The record of the key buf[start, end), after packing it if it is a small collection. 0 if it has none. */
  packedForm(db: Database, buf: Buffer, start: number, end: number, slot: number): number {
    const a = this.packed.find(db.index, buf, start, end);
    if (a !== 0 || this.hasOnlyRecords(db, slot)) return a;
    const shard = this.shard(db, slot);
    const o = shard.objects.get(textOf(buf, start, end));
    return o?.isBetterPacked ? this.repack(shard, o) : 0;
  }

  /** Like `editable`, for a string that can be changed as bytes (`strings`). Its key is buf[start, end). */
  editableString(db: Database, buf: Buffer, start: number, end: number, slot: number): number {
    const a = this.packed.find(db.index, buf, start, end);
    if (a === 0) return this.isNew(db, buf, start, end, slot) ? 0 : -1;
    if (this.packed.flags(a) & COLLECTION || !this.isLiveRecord(a)) return -1;
    this.useRecord(a);
    this.lastRecord = a;
    return a;
  }

  /** Can the packed collection be changed as bytes? Its latest interval must be one that this node continues. */
  isEditable(a: number): boolean {
    const { packed } = this;
    if (!packed.isCollection(a) || packed.actor(a) !== this.actor || !this.isLiveRecord(a)) return false;
    return this.sole || packed.to(a) > this.chainStart;
  }

  /** May another node have written something until this time that has not arrived? A cut is not noticed at once. */
  mayHaveMissed(untilMs: number): boolean {
    return this.mayMissWrites || (!this.sole && this.now < untilMs + UNNOTICED_MS);
  }

  isLiveRecord(a: number, now = this.now): boolean {
    return (this.packed.flags(a) & COUNTED_EXPIRES) === 0 || this.packed.deadline(a) > now;
  }

  /** Like `find`, for a command that does not read the value. It does not count as a use (`OBJECT IDLETIME`). */
  see(db: Database, key: string, slot: number): StoredKey | null {
    const before = db.shards[slot >> this.shift].peek(key);
    const { used, flags } = before ?? { used: this.seconds, flags: 0 };
    const o = this.find(db, key, slot);
    if (o === null) return null;
    o.used = used;
    o.flags = (o.flags & ~USES) | (flags & USES);
    return o;
  }

  /**
   * Called when a read finds an expired key. A single node removes it at once; in a cluster the coordinator does that.
   */
  private removeOnSight(db: Database, o: StoredKey): void {
    if (this.sole && !this.keepsExpired && this.journal.takesRemovals) this.writer.expire(db, o);
  }

  /** Like `find`, without counting. */
  peek(db: Database, key: string, slot = slotOf(key)): StoredKey | null {
    const o = this.object(db, key, slot);
    if (o === null || o.type === NONE) return null;
    if (this.isLive(o)) return o;
    this.removeOnSight(db, o);
    return null;
  }

  isLive(o: StoredKey, now = this.now): boolean {
    return o.type !== NONE && (o.deadline === 0 || o.deadline > now || this.outlives(o, now));
  }

  /** The visible sibling has expired. Is there another that has not? */
  private outlives(o: StoredKey, now = this.now): boolean {
    if (o.state === null) return false;
    refresh(o, this.now);
    return o.isLive(now);
  }

  /** Like `find`. Throws WRONGTYPE for a key of another type. */
  findString(db: Database, key: string, slot: number): StoredKey | null {
    const o = this.find(db, key, slot);
    if (o !== null && o.type !== STRING) throw WRONG_TYPE;
    if (o !== null) this.countSiblings(o);
    return o;
  }

  /**
   * Counts a read of a string by the number of versions that the reader could see, without expired ones (paper 6.3).
   */
  countSiblings(o: StoredKey): void {
    let n = 0;
    if (o.state !== null)
      for (let e = o.state.get(REGISTER); e !== null; e = e.next) if (alive(o.state, e, this.now)) n++;
    this.stats.siblings[Math.min(Math.max(1, n), MOST_SIBLINGS)]++;
  }

  /** Like `peek`, for a command that will write. It removes an expired key first. */
  peekForWrite(db: Database, key: string, slot: number): StoredKey | null {
    const o = this.object(db, key, slot);
    if (o === null || o.type === NONE) return null;
    if (!this.isLive(o)) {
      this.writer.expire(db, o);
      return null;
    }
    return o;
  }

  /** Like `peekForWrite`. Throws WRONGTYPE for a key of another type. */
  findStringForWrite(db: Database, key: string, slot: number): StoredKey | null {
    const o = this.peekForWrite(db, key, slot);
    if (o !== null && o.type !== STRING) throw WRONG_TYPE;
    return o;
  }

  /** The key's object. It is created if there is none. */
  ensure(db: Database, key: string, slot: number): StoredKey {
    return this.object(db, key, slot) ?? this.create(db, key, slot);
  }

  /** Creates the object of a key that `object` has just found to have none. */
  create(db: Database, key: string, slot: number): StoredKey {
    const o = new StoredKey(key, slot, db.index);
    o.used = this.seconds;
    this.adopt(db.shards[slot >> this.shift], o);
    return o;
  }

  /** Puts an object into its shard. */
  adopt(shard: Shard, o: StoredKey): void {
    shard.put(o);
    this.newObjects.push(o);
    this.account(o);
  }

  /** Adds an object that was just created from something else. It is packed if possible. */
  admit(shard: Shard, o: StoredKey): void {
    this.noteDeadline(o);
    if (canPack(o) && o.flags & COUNTED && !this.packed.slab.isFull) {
      this.packInto(o);
    } else this.adopt(shard, o);
  }

  /** Makes keys visible again that were set aside. */
  showShard(db: Database, partition: number, shard: Shard): void {
    db.shards[partition] = shard;
    for (const o of shard.objects.values()) this.noteDeadline(o);
  }

  /** Replaces an object by a record, and returns the record. */
  packInto(o: StoredKey): number {
    const a = this.packed.pack(o);
    this.packed.add(a);
    return a;
  }

  /** Turns a packed key into an object. Lists that name the record will find it DEAD, and use the object instead. */
  private readonly unpack = (shard: Shard, a: number): StoredKey => {
    const o = this.packed.copy(a);
    this.packedUndo.unpack(a, o);
    this.dropRecord(a);
    this.adopt(shard, o);
    this.dirtyLists.list(o);
    return o;
  };

  /** Replaces a packed key that is about to be removed by an object without its content. */
  strip(db: Database, a: number): StoredKey {
    const o = this.packed.bare(a);
    this.packedUndo.unpack(a, o);
    this.dropRecord(a);
    this.adopt(this.shard(db, o.slot), o);
    this.dirtyLists.list(o);
    return o;
  }

  private dropRecord(a: number): void {
    this.packed.remove(a);
    this.dirtyLists.leave(a);
  }

  /** Drops a packed key without leaving anything behind. */
  forgetRecord(db: Database, a: number): void {
    db.keys--;
    if (this.packed.flags(a) & COUNTED_EXPIRES) db.expires--;
    this.dropRecord(a);
  }

  /** Packs an object, if possible. Returns its record, or 0. */
  repack(shard: Shard, o: StoredKey): number {
    if (o.flags & FOLDING || !(o.flags & COUNTED)) return 0;
    if (!canPack(o) || this.packed.slab.isFull) return 0;
    shard.drop(o);
    this.objectBytes -= o.cost;
    o.cost = 0;
    const a = this.packInto(o);
    this.packedUndo.pack(o, a);
    this.dirtyLists.listRecord(a);
    const isListed = (o.flags & (DIRTY | STALE)) !== 0;
    // lists that still name it find nothing to do
    o.flags &= ~(DIRTY | STALE);
    if (!isListed) return a;
    // lists keep it in memory, so it should be small
    o.state = null;
    o.value = null;
    this.dirtyLists.countEmptied(1);
    return a;
  }

  /**
   * The encoding that Redis would use, as far as the value does not tell (`OBJECT ENCODING`). Only the node that has
   * written the key knows it, and tells it with lent keys.
   */
  encodingFlags({ db, key, slot }: KeyPlace): number {
    const shard = this.shard(db, slot);
    const a = shard.record(key);
    const flags = a !== 0 ? this.packed.flags(a) : (shard.objects.get(key)?.flags ?? 0);
    return (flags & RAW ? LOOKS_RAW : 0) | (flags & TEXT ? LOOKS_TEXT : 0);
  }

  setEncodingFlags({ db, key, slot }: KeyPlace, looks: number): void {
    const shard = this.shard(db, slot);
    const a = shard.record(key);
    const o = a !== 0 ? undefined : shard.objects.get(key);
    const set = (flags: number) =>
      (flags & ~(RAW | TEXT)) | (looks & LOOKS_RAW ? RAW : 0) | (looks & LOOKS_TEXT ? TEXT : 0);
    if (a !== 0) this.packed.setFlags(a, set(this.packed.flags(a)));
    else if (o !== undefined) o.flags = set(o.flags);
  }

  /** Is this key of a shard live? */
  livesIn(shard: Shard, name: string): boolean {
    const a = shard.record(name);
    if (a !== 0) return this.isLiveRecord(a);
    const o = shard.objects.get(name);
    return o !== undefined && this.isLive(o);
  }

  /** Takes an object out of memory. */
  evict(db: Database, o: StoredKey): void {
    this.onLeave?.(o);
    const shard = db.shards[o.slot >> this.shift];
    shard.drop(o);
    // a key without a row is gone completely
    if (o.flags & ROW_EXISTS) shard.filter?.add(o.key);
    this.objectBytes -= o.cost;
    if ((o.flags & COUNTED) === 0) this.goneBytes -= o.cost;
    o.cost = 0;
  }

  /** The same for a packed key. */
  evictRecord(shard: Shard, a: number): void {
    this.onLeaveRecord?.(a);
    if (this.packed.flags(a) & ROW_EXISTS) shard.filter?.add(this.packed.key(a));
    this.dropRecord(a);
  }

  private account(o: StoredKey): void {
    const cost = o.reckon();
    this.objectBytes += cost - o.cost;
    if ((o.flags & COUNTED) === 0) this.goneBytes += cost - o.cost;
    o.cost = cost;
  }

  // ------------------------------------------------------------------ after a change

  /** Makes `expiry` check a key at this time or earlier. */
  lookAt(x: StoredKey | number, at: number): void {
    const { timingWheel, packed } = this;
    if (typeof x === 'number') {
      if (!timingWheel.comesBy(at, packed.mark(x)))
        packed.setMark(x, timingWheel.put(at, packed.hash(x), packed.db(x), packed.slot(x)));
    } else if (!timingWheel.comesBy(at, x.mark)) x.mark = timingWheel.put(at, secretHash(x.key), x.db, x.slot);
  }

  changed(db: Database, o: StoredKey): void {
    this.count(db, o);
    this.account(o);
    this.stats.events++;
    this.countIntervals(o.state?.context.size ?? 0);
    this.noteDeadline(o);
    if (this.listeners.tell !== null) this.listeners.tell(o.db, o.key);
    this.dirtyLists.mark(o);
  }

  /** Called with the size of a context that has changed. */
  countIntervals(intervals: number): void {
    if (intervals > LARGE_CONTEXT_INTERVALS) this.stats.largeContexts++;
  }

  private noteDeadline(o: StoredKey): void {
    if (o.deadline === 0 && o.state === null) return;
    const due = o.dueAfter(0);
    if (due !== 0) this.lookAt(o, due);
  }

  /** The same for a packed key. */
  changedRecord(a: number, flags: number): void {
    this.stats.events++;
    if (flags & COUNTED_EXPIRES) this.lookAt(a, this.packed.deadline(a));
    if (this.listeners.tell !== null) this.listeners.tell(this.packed.db(a), this.packed.key(a));
    this.dirtyLists.markRecord(a, flags);
  }

  /** Sets deadline and value of a record, or of a larger one that replaces it. Returns the record. */
  setRecordValue(db: Database, a: number, deadline: number, buf: Uint8Array, start: number, end: number): number {
    const { packed } = this;
    db.expires += (deadline === 0 ? 0 : 1) - (packed.flags(a) & COUNTED_EXPIRES ? 1 : 0);
    let b = a;
    if (!packed.fits(a, deadline, end - start)) {
      b = packed.move(a, deadline, end - start);
      packed.replace(a, b);
      this.dirtyLists.leave(a);
      // lists name the old record, and will find it dead
      this.dirtyLists.listRecord(b);
    }
    packed.setValue(b, deadline, buf, start, end);
    return b;
  }

  /** Is nothing known of this key, neither as an object nor on disk? Throws MISS if that can't be told. */
  isNew(db: Database, buf: Buffer, start: number, end: number, slot: number): boolean {
    if (this.hasOnlyRecords(db, slot)) return true;
    const shard = db.shards[slot >> this.shift];
    const key = buf.latin1Slice(start, end);
    if (shard.objects.has(key)) return false;
    this.absent(shard, db, key, slot);
    return true;
  }

  /** Creates a record for a key that was just found to have none. */
  newRecord(
    db: Database,
    slot: number,
    buf: Uint8Array,
    keyStart: number,
    keyEnd: number,
    deadline: number,
    valueBytes: number,
  ): number {
    const a = this.packed.make(db.index, slot, buf, keyStart, keyEnd, deadline, valueBytes);
    this.packed.add(a);
    this.notify?.(db, 'new', this.packed.key(a), 'n');
    db.keys++;
    if (deadline !== 0) db.expires++;
    return a;
  }

  /** Updates the database's counts for one object. */
  count(db: Database, o: StoredKey): void {
    const live = o.type !== NONE;
    if (live !== ((o.flags & COUNTED) !== 0)) {
      o.flags ^= COUNTED;
      this.goneBytes += live ? -o.cost : o.cost;
      db.keys += live ? 1 : -1;
      if (live) this.notify?.(db, 'new', o.key, 'n');
    }
    const expires = live && o.deadline !== 0;
    if (expires !== ((o.flags & COUNTED_EXPIRES) !== 0)) {
      o.flags ^= COUNTED_EXPIRES;
      db.expires += expires ? 1 : -1;
    }
  }
}
