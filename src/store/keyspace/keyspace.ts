/**
 * The in-memory keyspace of one node. It looks keys up, and after each change of a key it updates the key counts, the
 * expiry schedule, the dirty lists and the listeners. It does not write keys itself: `WritableKeyspace` in
 * `store/write` adds the writers.
 *
 * A key in memory is either a *packed record* of bytes (`store/memory/packed-records`) or a `StoredKey` object. It is
 * *live* if it has a value and its expiry time (`deadline`) has not passed.
 *
 * Lookups are synchronous. If a key is not in memory and may be on disk, a lookup throws MISS, and the command runs
 * again once the key is loaded (`command-scope`). The same happens for a large collection that is only partly in memory
 * (`partial-keys`).
 */

import { compareBytes, textOf } from '../../base/bytes.ts';
import { WRONG_TYPE } from '../../base/errors.ts';
import { type HybridClock, msOfHlc } from '../../causality/clock.ts';
import type { NodeTime } from '../../causality/node-time.ts';
import { NONE, REGISTER, STRING } from '../../crdt/core/kinds.ts';
import { isSiblingLive } from '../../crdt/strings/register.ts';
import type { KeyGroups } from '../../ring/key-groups.ts';
import type { KeyMove } from '../../ring/key-move.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Journal } from '../journal/journal.ts';
import type { Outbox } from '../journal/outbox.ts';
import { DirtyLists } from '../memory/dirty-lists.ts';
import { MoveLock } from '../memory/move-lock.ts';
import { PackedKeys } from '../memory/packed-keys.ts';
import { COLLECTION } from '../memory/packed-records.ts';
import { PackedUndo } from '../memory/packed-undo.ts';
import type { Shard } from '../memory/shard.ts';
import { refreshView } from '../memory/simple-forms.ts';
import { NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { COUNTED_EXPIRES, RAW, StoredKey, TEXT, USES } from '../memory/stored-key.ts';
import { TimingWheel } from '../memory/timing-wheel.ts';
import { UndoLog } from '../memory/undo-log.ts';
import { Absences } from './absences.ts';
import type { ChangeNumbers } from './change-numbers.ts';
import { CommandScope, LEAVES_ON_DEMAND } from './command-scope.ts';
import { Database, type KeyPlace, NO_LEAVES } from './database.ts';
import { KeyAccounts } from './key-accounts.ts';
import { KeyStats, MAX_SIBLINGS } from './key-stats.ts';
import { KeyspaceListener } from './keyspace-listener.ts';
import { PartialKeys } from './partial-keys.ts';
import { RemoteChanges } from './remote-changes.ts';
import { REMOVES_NOTHING, type RemovalRules } from './removal-rules.ts';
import { Removals } from './removals.ts';
import { ResidentKeys } from './resident-keys.ts';

/** The bits that represent the encoding flags RAW and TEXT in messages between nodes. */
const SENT_RAW = 1;
const SENT_TEXT = 2;

export interface KeyspaceOptions {
  actor: number;
  clock: HybridClock;
  time: NodeTime;
  journal: Journal;
  databases: number;
  partitions: number;
  groups: KeyGroups;
  maxSiblings: number;
  complete: boolean;
  /** Replays the pending journal records of one partition (`store/disk/replay`). */
  catchUp: (db: Database, partition: number) => Promise<void>;
  /** Replays the pending journal records of all partitions. */
  catchUpAll: () => Promise<void>;
}

export class Keyspace {
  readonly scope = new CommandScope();
  readonly listener = new KeyspaceListener();
  readonly databases: Database[] = [];
  /** The schedule of expiry checks for the keys in memory. */
  readonly timingWheel = new TimingWheel();
  /** The packed keys of all databases, which are stored as records of bytes outside the JavaScript heap. */
  readonly packed = new PackedKeys((db, slot) => this.databases[db].shards[slot >> this.shift].list);
  readonly dirtyLists = new DirtyLists(this.packed);
  readonly accounts = new KeyAccounts(this.packed, this.listener);
  readonly residents: ResidentKeys;
  readonly partialKeys: PartialKeys = new PartialKeys(this);
  /** The undo records of packed keys. */
  readonly packedUndo: PackedUndo;
  /** The databases, indexed by the numbers that clients use. `SWAPDB` reorders this array but not `databases`. */
  databasesByNumber: Database[] = [];
  /** The records of the watched keys that are missing or expired. */
  readonly absences: Absences = new Absences(this);
  /** The time at which a client last ran `WATCH`, in the seconds of `CommandScope.seconds`. */
  watchedAt = Number.NEGATIVE_INFINITY;
  /**
   * Returns a key's flags with its LFU counter updated for one more access. Null unless an LFU eviction policy is set.
   */
  countUse: ((flags: number, used: number) => number) | null = null;
  /**
   * The objects of expired keys and of collected tombstones that are waiting for a checkpoint. They are checkpointed
   * early, because they are unlikely to be written again.
   */
  expiredToCheckpoint: StoredKey[] = [];
  /** The actor (writer id) that this node puts into the dots of its writes. */
  actor: number;
  /**
   * True if this node is the only member. No concurrent write can then exist elsewhere, so the node may extend its
   * context intervals across restarts, and drop causal metadata that only other replicas would need.
   */
  isSoleMember = true;
  /**
   * This node's own timestamps up to this value belong to an earlier chain of writes, such as that of the process
   * before a restart. In a cluster, new writes do not extend their context intervals (see `canFollow`).
   */
  chainStart = 0;
  /**
   * A counter's run (a series of this node's increments) that began at or before this timestamp is not continued. The
   * next increment starts a new run (see `store/write/flush-survivors`).
   */
  runsSince = 0;
  maxSiblings: number;
  /**
   * The memory in bytes for a key that can't be used by parts. `store/write/key-size-limit` derives its limits from it.
   */
  wholeKeyBytes = Number.MAX_SAFE_INTEGER;
  /** The memory in bytes beyond what the program itself needs. It limits copies and stored results (`checkResult`). */
  spareBytes = Number.MAX_SAFE_INTEGER;
  /**
   * The journal records of local writes that `cluster/replication/replicator` has not sent yet. Null on a single node.
   */
  outbox: Outbox | null = null;
  /**
   * The number of rollbacks in each slot. A reader compares the count before and after waiting, to detect that what it
   * read may have been undone.
   */
  readonly undoCounts = new Uint16Array(SLOTS);
  /** The undo records of commands that may still have to be rolled back. */
  readonly undoLog: UndoLog = new UndoLog(this);
  /** True while `CLIENT PAUSE` is in effect, during which expired keys must not be removed. */
  keepsExpired = false;
  /** The rules for when this node may remove expired or evicted keys. It removes none until `Store.start` sets them. */
  removalRules: RemovalRules = REMOVES_NOTHING;
  readonly removals: Removals = new Removals(this);
  /**
   * The number of partitions whose journal records have not been replayed since the start. 0 once the replay has ended.
   */
  partitionsToReplay = 0;
  readonly catchUp: KeyspaceOptions['catchUp'];
  readonly catchUpAll: KeyspaceOptions['catchUpAll'];
  readonly stats = new KeyStats();
  readonly remoteChanges = new RemoteChanges();
  /** Null unless this node answers the parts of split reads (`commands/keys/read-parts`). */
  changeNumbers: ChangeNumbers | null = null;

  readonly clock: HybridClock;
  readonly time: NodeTime;
  readonly journal: Journal;
  private readonly shift: number;
  readonly partitions: number;
  /** The key groups, which are needed to compute a key's slot. The list can change, so do not keep it. */
  groups: KeyGroups;
  /** The lock on the keys whose rows are moving to other slots. */
  readonly lock = new MoveLock();
  /** The move whose keys no node may write now, not even to expire or evict them. Null if there is none. */
  frozen: KeyMove | null = null;

  constructor(options: KeyspaceOptions) {
    this.actor = options.actor;
    this.clock = options.clock;
    this.time = options.time;
    this.journal = options.journal;
    this.catchUp = options.catchUp;
    this.catchUpAll = options.catchUpAll;
    this.maxSiblings = options.maxSiblings;
    this.partitions = options.partitions;
    this.groups = options.groups;
    this.shift = Math.log2(SLOTS / options.partitions);
    this.packedUndo = new PackedUndo(this.packed, this.undoLog, (o) => this.listener.onChangesFinal?.(o));
    this.residents = new ResidentKeys(this);
    for (let i = 0; i < options.databases; i++) {
      const db = new Database(i, options.partitions);
      for (let p = 0; p < options.partitions; p++) db.shards.push(this.residents.newShard(db, p, options.complete));
      this.databases.push(db);
    }
    this.databasesByNumber = [...this.databases];
  }

  // ------------------------------------------------------------------ changing the key groups

  lockKeys(move: KeyMove): void {
    this.lock.move = move;
    for (const db of this.databases) db.onlyRecords.fill(0);
  }

  /** Switches to the new list of the move, none of whose keys may be in memory, and unlocks these keys. */
  switchGroups(move: KeyMove): void {
    this.groups = move.to;
    this.lock.release();
    for (const db of this.databases) for (const shard of db.shards) shard.updateOnlyRecords();
  }

  /** Returns a key's slot, given the one that the caller has computed, which a move may have outdated since. */
  currentSlot(key: string, slot: number): number {
    return this.lock.recent === null ? slot : this.groups.slotOf(key);
  }

  // ------------------------------------------------------------------ lookups

  shard(db: Database, slot: number): Shard {
    return db.shards[slot >> this.shift];
  }

  partitionOf(slot: number): number {
    return slot >> this.shift;
  }

  /**
   * Returns true if the slot's writes go through a key group's replicated log (`cluster/consensus`). Only the group's
   * coordinator may write to such a slot.
   */
  isLogged(slot: number): boolean {
    return this.groups.at(slot) !== null && this.outbox !== null;
  }

  /**
   * Returns a key's object, even if the key is expired or a tombstone, or null if nothing is stored for the key.
   * Unpacks a packed key, and counts an access. Throws MISS if the key must be loaded from disk.
   */
  objectOf(db: Database, key: string, slot: number): StoredKey | null {
    slot = this.currentSlot(key, slot);
    if (this.hasOnlyRecords(db, slot) && this.packed.findKey(db.index, key) === NOT_PACKED) {
      this.scope.clearLastFound();
      return null;
    }
    const shard = db.shards[slot >> this.shift];
    const o = shard.get(key);
    if (o !== undefined) {
      if (o.state !== null && o.state.absent !== null) this.partialKeys.admit(o);
      this.countObjectUse(o);
      this.scope.lastFound = o;
      this.scope.lastRecord = NOT_PACKED;
      return o;
    }
    this.expectAbsent(shard, db, key, slot);
    return null;
  }

  /**
   * Updates an object's LFU counter and last access time. An unchanged time is not written, so that reads do not dirty
   * the CPU cache line.
   */
  countObjectUse(o: StoredKey): void {
    if (this.countUse !== null) o.flags = this.countUse(o.flags, o.used);
    if (o.used !== this.scope.seconds) o.used = this.scope.seconds;
  }

  /** Updates a packed key's LFU counter and last access time. */
  countRecordUse(address: RecordAddress): void {
    const { packed } = this;
    if (this.countUse !== null) packed.setFlags(address, this.countUse(packed.flags(address), packed.used(address)));
    packed.setUsed(address, this.scope.seconds);
  }

  /**
   * Handles the lookup of a key that is not in memory. Throws MISS, unless the key is known not to be on disk either.
   */
  protected expectAbsent(shard: Shard, db: Database, key: string, slot: number): void {
    if (!shard.isKnownAbsent(key))
      this.scope.miss(
        this.scope.leafUse === LEAVES_ON_DEMAND ? { db, key, slot, leaves: NO_LEAVES } : { db, key, slot },
      );
    this.scope.clearLastFound();
  }

  /**
   * Returns true if all keys of the slot's shard are in memory and packed, so that a key without a record does not
   * exist. Reading this from a compact array avoids a CPU cache miss on the shard object.
   */
  protected hasOnlyRecords(db: Database, slot: number): boolean {
    return db.onlyRecords[slot >> this.shift] === 1;
  }

  /**
   * Returns the record of the key buf[start, end) if the key is a live, packed string, and counts a hit and an access.
   * Otherwise returns NOT_PACKED, and the caller must look up the key's object.
   */
  findRecord(db: Database, buf: Uint8Array, start: number, end: number): RecordAddress {
    const address = this.peekRecord(db, buf, start, end);
    if (address === NOT_PACKED || this.packed.flags(address) & COLLECTION) return NOT_PACKED;
    this.stats.hits++;
    this.countRecordUse(address);
    this.stats.siblings[Math.min(this.packed.siblingCount(address), MAX_SIBLINGS)]++;
    return address;
  }

  /**
   * Returns the record of a live, packed key of any type, or NOT_PACKED. Counts a hit but not an access, so `OBJECT
   * IDLETIME` is unaffected. Intended for commands that do not read the value.
   */
  findRecordWithoutUse(db: Database, buf: Uint8Array, start: number, end: number): RecordAddress {
    const address = this.peekRecord(db, buf, start, end);
    if (address !== NOT_PACKED) this.stats.hits++;
    return address;
  }

  /** Returns the record of a live, packed key of any type, or NOT_PACKED. Counts neither a hit nor an access. */
  peekRecord(db: Database, buf: Uint8Array, start: number, end: number): RecordAddress {
    const address = this.packed.find(db.index, buf, start, end);
    if (address === NOT_PACKED || !this.isLiveRecord(address)) return NOT_PACKED;
    this.scope.lastRecord = address;
    return address;
  }

  /** Returns the hash of the causal context of the key that the latest lookup found, or 0 if it found none. */
  lastContextHash(): number {
    return this.scope.lastRecord !== NOT_PACKED
      ? this.packed.contextHash(this.scope.lastRecord)
      : (this.scope.lastFound?.contextHash() ?? 0);
  }

  /** Returns true if the latest lookup has found another key than buf[start, end). */
  hasFoundOtherThan(db: Database, buf: Buffer, start: number, end: number): boolean {
    const { packed } = this;
    const { lastRecord: record, lastFound: o } = this.scope;
    if (record !== NOT_PACKED)
      return (
        packed.db(record) !== db.index ||
        compareBytes(packed.bytes(record), packed.keyStart(record), packed.keyEnd(record), buf, start, end) !== 0
      );
    return o !== null && (o.db !== db.index || o.key !== textOf(buf, start, end));
  }

  /**
   * Returns the hash of the causal context of the key buf[start, end), or 0 if nothing is stored for the key. Throws
   * MISS if the key must be loaded from disk.
   * @param uses true to count this as an access to the key
   */
  contextHashOf(db: Database, buf: Buffer, start: number, end: number, slot: number, uses: boolean): number {
    const address = this.packed.find(db.index, buf, start, end);
    if (address !== NOT_PACKED) {
      if (uses) this.countRecordUse(address);
      return this.packed.contextHash(address);
    }
    const key = buf.latin1Slice(start, end);
    const shard = db.shards[slot >> this.shift];
    const o = shard.objects.get(key);
    if (o === undefined) this.expectAbsent(shard, db, key, slot);
    else if (uses) this.countObjectUse(o);
    return o?.contextHash() ?? 0;
  }

  /**
   * Returns the record or the object of the key buf[start, end), even if the key is expired or a tombstone, or null if
   * nothing is stored for it. Counts neither a hit nor an access. Throws MISS if the key must be loaded from disk.
   */
  inspect(db: Database, buf: Buffer, start: number, end: number, slot: number): RecordAddress | StoredKey | null {
    const address = this.packed.find(db.index, buf, start, end);
    if (address !== NOT_PACKED) return address;
    if (this.isUnknownKey(db, buf, start, end, slot)) return null;
    return this.shard(db, slot).objects.get(buf.latin1Slice(start, end))!;
  }

  /**
   * Throws MISS until the whole journal has been replayed. Commands that need all keys or their number call this first.
   */
  requireAllKeys(): void {
    if (this.partitionsToReplay === 0) return;
    this.scope.miss({ db: this.databases[0], key: '', slot: 0, needsAllKeys: true });
  }

  /**
   * Returns true if a key has neither an object nor a row on disk. The caller must have checked that the key is not
   * packed. Throws MISS if only the disk can tell.
   */
  isUnknownKey(db: Database, buf: Buffer, start: number, end: number, slot: number): boolean {
    if (this.hasOnlyRecords(db, slot)) return true;
    const shard = db.shards[slot >> this.shift];
    const key = buf.latin1Slice(start, end);
    if (shard.objects.has(key)) return false;
    this.expectAbsent(shard, db, key, slot);
    return true;
  }

  /** Returns true if a key can be looked up without a MISS: it is entirely in memory, or is known not to exist. */
  isResident(db: Database, key: string, slot: number): boolean {
    slot = this.currentSlot(key, slot);
    return this.isKnown(db, key, slot) && (this.partialKeys.isEmpty || this.partialKeys.at({ db, key, slot }) === null);
  }

  /**
   * Returns true if no disk read is needed for `place`: neither for the key, nor for the B-tree leaves that it
   * requests.
   */
  isAtHand(place: KeyPlace): boolean {
    return this.isKnown(place.db, place.key, place.slot) && !this.partialKeys.lacks(place);
  }

  /**
   * Returns true if a key's type, expiry time and causal context are known without a disk read. Parts of a large
   * collection may still be only on disk.
   */
  isKnown(db: Database, key: string, slot: number): boolean {
    const shard = db.shards[this.currentSlot(key, slot) >> this.shift];
    // A complete shard needs no lookup of the key.
    return (shard.complete && shard.isKnownAbsent(key)) || shard.has(key) || shard.isKnownAbsent(key);
  }

  /**
   * Returns the object of a live key, or null if the key is missing or expired. Counts a keyspace hit or miss. Throws
   * MISS if the key must be loaded from disk.
   */
  find(db: Database, key: string, slot: number): StoredKey | null {
    const o = this.peek(db, key, slot);
    if (o === null) this.stats.misses++;
    else this.stats.hits++;
    return o;
  }

  /** Like `objectOf`, but a command that only reads does not load the leaves of a collection that has expired. */
  private objectToRead(db: Database, key: string, slot: number): StoredKey | null {
    const { partialKeys, scope } = this;
    const isHidden = !partialKeys.isEmpty && scope.isReadOnly && partialKeys.isHiddenFromReads({ db, key, slot });
    return isHidden ? scope.withLeavesAtHand(() => this.objectOf(db, key, slot)) : this.objectOf(db, key, slot);
  }

  /**
   * Returns the record of a live, packed collection for reading, and counts a hit and an access. Returns NOT_PACKED for
   * any other key.
   */
  findCollection(db: Database, key: string): RecordAddress {
    const { packed } = this;
    const address = packed.findKey(db.index, key);
    if (address === NOT_PACKED || (packed.flags(address) & COLLECTION) === 0 || !this.isLiveRecord(address))
      return NOT_PACKED;
    this.countRecordUse(address);
    this.stats.hits++;
    this.scope.lastRecord = address;
    return address;
  }

  /** Looks up a live key like `find`, for reading only. A packed collection stays packed, and a copy is returned. */
  findToRead(db: Database, key: string, slot: number): StoredKey | null {
    const address = this.findCollection(db, key);
    return address === NOT_PACKED ? this.find(db, key, slot) : this.packed.toObject(address);
  }

  /**
   * Returns true if this node's next write may extend the context interval that ends at the dot (actor, timestamp). In
   * a cluster an interval is never extended across a restart, because it would then cover writes that a crash may have
   * lost.
   */
  canFollow(actor: number, timestamp: number): boolean {
    return actor === this.actor && (this.isSoleMember || timestamp > this.chainStart);
  }

  /**
   * True if commands write only their change, such as an increment, so that it merges with concurrent writes. False if
   * they write the resulting value, as on a single node.
   */
  get writesChanges(): boolean {
    return !this.isSoleMember;
  }

  /**
   * Returns true if a write with this timestamp is causally stable: every node has long since received the write and
   * all writes concurrent with it.
   */
  isBehindHorizon(timestamp: number): boolean {
    return msOfHlc(timestamp) < this.removalRules.horizon();
  }

  isLiveRecord(address: RecordAddress, now = this.scope.now): boolean {
    return (this.packed.flags(address) & COUNTED_EXPIRES) === 0 || this.packed.deadline(address) > now;
  }

  /**
   * Looks up a live key like `find`, but does not count an access, so `OBJECT IDLETIME` is unaffected. Intended for
   * commands that do not read the value.
   */
  findWithoutUse(db: Database, key: string, slot: number): StoredKey | null {
    return this.withoutUse({ db, key, slot }, () => this.find(db, key, slot));
  }

  /** Runs a lookup of the key, and then restores the key's last access time and LFU counter. */
  withoutUse({ db, key, slot }: KeyPlace, lookUp: () => StoredKey | null): StoredKey | null {
    const before = db.shards[slot >> this.shift].peek(key);
    const { used, flags } = before ?? { used: this.scope.seconds, flags: 0 };
    const o = lookUp();
    if (o === null) return null;
    o.used = used;
    o.flags = (o.flags & ~USES) | (flags & USES);
    return o;
  }

  /**
   * Removes an expired key that a read has found, if this node is the only member and removals are allowed. In a
   * cluster the key's coordinator removes it in the background.
   */
  private removeOnSight(db: Database, o: StoredKey): void {
    if (this.isSoleMember && this.removals.mayRemove(o.slot) && o.deadline <= this.removals.removableUpTo(o.slot))
      this.listener.onExpiredKeyFound?.(db, o);
  }

  /** Returns true if the key has expired, but has not been removed yet. */
  isHidden(x: StoredKey | RecordAddress, now = this.scope.now): boolean {
    return typeof x === 'number' ? !this.isLiveRecord(x, now) : x.type !== NONE && !this.isLive(x, now);
  }

  /** Looks up a live key like `find`, but does not count a keyspace hit or miss. */
  peek(db: Database, key: string, slot = this.groups.slotOf(key)): StoredKey | null {
    const o = this.objectToRead(db, key, slot);
    if (o === null || o.type === NONE) return null;
    if (this.isLive(o)) return o;
    this.removeOnSight(db, o);
    return null;
  }

  isLive(o: StoredKey, now = this.scope.now): boolean {
    return o.type !== NONE && (o.deadline === 0 || o.deadline > now || this.hasLiveSibling(o, now));
  }

  /**
   * Recomputes the visible value of a key whose visible sibling has expired. Returns true if another sibling is live.
   */
  private hasLiveSibling(o: StoredKey, now: number): boolean {
    if (o.state === null) return false;
    refreshView(o, this.scope.now);
    return o.isLive(now);
  }

  /** Looks up a live string like `find`. Throws WRONGTYPE if the key has another type. */
  findString(db: Database, key: string, slot: number): StoredKey | null {
    const o = this.find(db, key, slot);
    if (o !== null && o.type !== STRING) throw WRONG_TYPE;
    if (o !== null) this.countSiblings(o);
    return o;
  }

  /**
   * Records in the statistics how many unexpired siblings a read of a string found, as in section 6.3 of the Dynamo
   * paper.
   */
  countSiblings(o: StoredKey): void {
    let n = 0;
    if (o.state !== null)
      for (let e = o.state.get(REGISTER); e !== null; e = e.next) if (isSiblingLive(o.state, e, this.scope.now)) n++;
    this.stats.siblings[Math.min(Math.max(1, n), MAX_SIBLINGS)]++;
  }

  /**
   * Returns the object of a live key, or null, for a command that may write. Counts no hit or miss. If the key has
   * expired and this node is the only member, the key is removed first.
   */
  peekForWrite(db: Database, key: string, slot: number): StoredKey | null {
    const o = this.objectOf(db, key, slot);
    if (o === null || o.type === NONE) return null;
    if (!this.isLive(o)) {
      // In a cluster another node may have extended the TTL, so the expired value is removed only if the command really
      // writes (`EventWriter.clearHidden`).
      if (this.isSoleMember) this.listener.onExpiredKeyFound?.(db, o);
      return null;
    }
    return o;
  }

  /** Looks up a live string like `peekForWrite`. Throws WRONGTYPE if the key has another type. */
  findStringForWrite(db: Database, key: string, slot: number): StoredKey | null {
    const o = this.peekForWrite(db, key, slot);
    if (o !== null && o.type !== STRING) throw WRONG_TYPE;
    return o;
  }

  /** Returns the key's object, and creates an empty object if nothing is stored for the key. May throw MISS. */
  ensureObject(db: Database, key: string, slot: number): StoredKey {
    return this.objectOf(db, key, slot) ?? this.createObject(db, key, slot);
  }

  /** Creates an empty object for a key for which `objectOf` has just returned null. */
  createObject(db: Database, key: string, slot: number): StoredKey {
    slot = this.currentSlot(key, slot);
    const o = new StoredKey(key, slot, db.index);
    o.used = this.scope.seconds;
    this.residents.addObject(db.shards[slot >> this.shift], o);
    return o;
  }

  /**
   * Returns the flags that `OBJECT ENCODING` needs in addition to the value, as SENT_RAW and SENT_TEXT bits. The flags
   * are not replicated, so only the node that wrote the key has them. That node sends them along when it grants a lease
   * on the key.
   */
  encodingFlags({ db, key, slot }: KeyPlace): number {
    const shard = this.shard(db, slot);
    const address = shard.recordOf(key);
    const flags = address !== NOT_PACKED ? this.packed.flags(address) : (shard.objects.get(key)?.flags ?? 0);
    return (flags & RAW ? SENT_RAW : 0) | (flags & TEXT ? SENT_TEXT : 0);
  }

  setEncodingFlags({ db, key, slot }: KeyPlace, looks: number): void {
    const shard = this.shard(db, slot);
    const address = shard.recordOf(key);
    const o = address !== NOT_PACKED ? undefined : shard.objects.get(key);
    const set = (flags: number) =>
      (flags & ~(RAW | TEXT)) | (looks & SENT_RAW ? RAW : 0) | (looks & SENT_TEXT ? TEXT : 0);
    if (address !== NOT_PACKED) this.packed.setFlags(address, set(this.packed.flags(address)));
    else if (o !== undefined) o.flags = set(o.flags);
  }

  /** Returns true if the shard has the key in memory, with a value that has not expired. */
  isLiveIn(shard: Shard, name: string): boolean {
    const address = shard.recordOf(name);
    if (address !== NOT_PACKED) return this.isLiveRecord(address);
    const o = shard.objects.get(name);
    return o !== undefined && this.isLive(o);
  }

  // ------------------------------------------------------------------ after a change

  /** Updates the key counts, the expiry schedule, the dirty lists and the listeners after an object has changed. */
  afterChange(db: Database, o: StoredKey): void {
    this.accounts.updateCounts(db, o);
    this.accounts.updateBytes(o);
    this.stats.events++;
    this.stats.countIntervals(o.state?.context.size ?? 1 + (o.olderContext?.size ?? 0));
    this.residents.noteDeadline(o);
    this.changeNumbers?.note(o.key);
    this.listener.onKeyChanged?.(o.db, o.key);
    this.dirtyLists.markObject(o);
    this.listener.watcher?.onKey(o.db, o.key, o.slot, o.type);
  }

  /**
   * Updates the statistics, the expiry schedule, the dirty lists and the listeners after a packed key has changed.
   * @param flags the flags to store in the record
   */
  afterRecordChange(address: RecordAddress, flags: number): void {
    this.scope.lastRecord = address;
    this.stats.events++;
    if (flags & COUNTED_EXPIRES) this.residents.scheduleExpiryCheck(address, this.packed.deadline(address));
    this.changeNumbers?.noteBytes(
      this.packed.bytes(address),
      this.packed.keyStart(address),
      this.packed.keyEnd(address),
    );
    this.listener.onKeyChanged?.(this.packed.db(address), this.packed.key(address));
    this.dirtyLists.markRecord(address, flags);
    this.listener.watcher?.onRecord(address);
  }
}
