/**
 * Adds keys to memory, removes them, and converts them between `StoredKey` objects and packed records of bytes.
 *
 * Several structures refer to a key in memory: its shard (one partition of one database), the key counts and memory
 * accounting, the dirty lists, the undo log and the timing wheel for expiry. This file keeps them consistent with each
 * other.
 */

import type { DirtyLists } from '../memory/dirty-lists.ts';
import { secretHash } from '../memory/key-map.ts';
import type { MoveLock } from '../memory/move-lock.ts';
import type { PackedKeys } from '../memory/packed-keys.ts';
import { canPack } from '../memory/packed-records.ts';
import type { PackedUndo } from '../memory/packed-undo.ts';
import { Shard } from '../memory/shard.ts';
import { NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import {
  CHECKPOINTING,
  COUNTED,
  COUNTED_EXPIRES,
  DIRTY,
  ROW_EXISTS,
  STALE,
  type StoredKey,
} from '../memory/stored-key.ts';
import type { TimingWheel } from '../memory/timing-wheel.ts';
import type { Absences } from './absences.ts';
import type { Database } from './database.ts';
import type { KeyAccounts } from './key-accounts.ts';
import type { KeyspaceListener } from './keyspace-listener.ts';

interface Deps {
  readonly packed: PackedKeys;
  readonly packedUndo: PackedUndo;
  readonly dirtyLists: DirtyLists;
  readonly timingWheel: TimingWheel;
  readonly accounts: KeyAccounts;
  readonly listener: KeyspaceListener;
  readonly absences: Absences;
  readonly lock: MoveLock;
  readonly databases: readonly Database[];
}

export class ResidentKeys {
  /** The objects that were created since `store/disk/key-cache` last checked for objects to pack. */
  readonly newObjects: StoredKey[] = [];
  private readonly packed: PackedKeys;
  private readonly packedUndo: PackedUndo;
  private readonly dirtyLists: DirtyLists;
  private readonly timingWheel: TimingWheel;
  private readonly accounts: KeyAccounts;
  private readonly listener: KeyspaceListener;
  private readonly absences: Absences;
  private readonly lock: MoveLock;
  private readonly databases: readonly Database[];
  /** The number of bits by which a slot is shifted right to get its partition. */
  private readonly shift: number;

  constructor(deps: Deps, shift: number) {
    this.packed = deps.packed;
    this.packedUndo = deps.packedUndo;
    this.dirtyLists = deps.dirtyLists;
    this.timingWheel = deps.timingWheel;
    this.accounts = deps.accounts;
    this.listener = deps.listener;
    this.absences = deps.absences;
    this.lock = deps.lock;
    this.databases = deps.databases;
    this.shift = shift;
  }

  // ------------------------------------------------------------------ shards

  newShard(db: Database, partition: number, complete: boolean): Shard {
    const place = { db: db.index, partition, plain: db.onlyRecords, lock: this.lock };
    return new Shard(place, complete, this.packed, this.unpack);
  }

  /** Drops a partition's keys from memory, as if they had never been loaded. Returns the new, empty shard. */
  clearShard(db: Database, partition: number, complete: boolean): Shard {
    const shard = db.shards[partition];
    for (const o of shard.objects.values()) {
      this.accounts.releaseBytes(o);
      this.accounts.revertToRow(db, o.slot, o.flags);
      // The dirty lists may still hold the object, and skip it once these flags are cleared.
      o.flags &= ~(DIRTY | STALE);
    }
    for (const address of [...shard.records.values()]) {
      this.accounts.revertToRow(db, this.packed.slot(address), this.packed.flags(address));
      this.dropRecord(address);
    }
    db.shards[partition] = this.newShard(db, partition, complete);
    return db.shards[partition];
  }

  /**
   * Hides a partition's keys from lookups by replacing its shard with an empty, incomplete shard, which is returned.
   * The caller can keep the old shard and restore it with `showShard`.
   */
  hideShard(db: Database, partition: number): Shard {
    const shard = db.shards[partition];
    // Unpack all keys, because packed keys are in node-wide hash tables, where lookups would still find them.
    for (const address of [...shard.records.values()]) this.unpack(shard, address);
    // The timing wheel cannot find hidden keys, so mark them as unscheduled. `showShard` schedules them again.
    for (const o of shard.objects.values()) o.wheelMark = 0;
    db.shards[partition] = this.newShard(db, partition, false);
    return db.shards[partition];
  }

  /** Restores a shard that `hideShard` replaced, and schedules the expiry of its keys again. */
  showShard(db: Database, partition: number, shard: Shard): void {
    db.shards[partition] = shard;
    for (const o of shard.objects.values()) this.noteDeadline(o);
  }

  // ------------------------------------------------------------------ adding and removing keys

  /** Adds an object to its shard and to the memory accounting. */
  addObject(shard: Shard, o: StoredKey): void {
    shard.put(o);
    this.newObjects.push(o);
    this.accounts.updateBytes(o);
  }

  /** Adds a newly built object, such as a key decoded from disk, to memory. The key is stored packed if possible. */
  addPackedIfPossible(shard: Shard, o: StoredKey): void {
    this.noteDeadline(o);
    if (canPack(o) && o.flags & COUNTED && !this.packed.slab.isFull) {
      this.packInto(o);
    } else this.addObject(shard, o);
  }

  /**
   * Creates, indexes and counts a packed record for a key that does not exist yet. The caller must set the value next.
   */
  newRecord(
    db: Database,
    slot: number,
    buf: Uint8Array,
    keyStart: number,
    keyEnd: number,
    deadline: number,
    valueBytes: number,
  ): RecordAddress {
    const address = this.packed.createRecord(db.index, slot, buf, keyStart, keyEnd, deadline, valueBytes);
    this.packed.add(address);
    this.listener.notify?.(db, 'new', this.packed.key(address), 'n');
    db.countKeys(slot, 1);
    if (deadline !== 0) db.expires++;
    return address;
  }

  /**
   * Sets a packed key's expiry time and value, and returns the address of its record. The address changes if the old
   * record is too small or far too large.
   */
  setRecordValue(
    db: Database,
    address: RecordAddress,
    deadline: number,
    buf: Uint8Array,
    start: number,
    end: number,
  ): RecordAddress {
    const { packed } = this;
    db.expires += (deadline === 0 ? 0 : 1) - (packed.flags(address) & COUNTED_EXPIRES ? 1 : 0);
    let b = address;
    if (!packed.fits(address, deadline, end - start)) {
      b = packed.copyResized(address, deadline, end - start);
      packed.replace(address, b);
      this.dirtyLists.retireRecord(address);
      // The dirty lists hold the old record, which is now DEAD, so the new record must be listed too.
      this.dirtyLists.listRecord(b);
    }
    packed.setValue(b, deadline, buf, start, end);
    return b;
  }

  /** Removes an object from memory. The key's row on disk, if it has one, is not affected. */
  unload(db: Database, o: StoredKey): void {
    this.listener.onUnload?.(o);
    const shard = db.shards[o.slot >> this.shift];
    shard.drop(o);
    // Only a key with a row goes into the Bloom filter of keys on disk. A key without a row no longer exists.
    if (o.flags & ROW_EXISTS) shard.filter?.add(o.key);
    else if (!this.absences.isEmpty) this.absences.onHashChanged(db, o.key, o.contextHash(), 0);
    this.accounts.releaseBytes(o);
    o.cost = 0;
  }

  /** Removes a packed key from memory. The key's row on disk, if it has one, is not affected. */
  unloadRecord(shard: Shard, address: RecordAddress): void {
    this.listener.onUnloadRecord?.(address);
    if (this.packed.flags(address) & ROW_EXISTS) shard.filter?.add(this.packed.key(address));
    this.dropRecord(address);
  }

  /** Removes a packed key from memory and from its database's key counts, without leaving a tombstone. */
  forgetRecord(db: Database, address: RecordAddress): void {
    if (!this.absences.isEmpty)
      this.absences.onHashChanged(db, this.packed.key(address), this.packed.contextHash(address), 0);
    db.countKeys(this.packed.slot(address), -1);
    if (this.packed.flags(address) & COUNTED_EXPIRES) db.expires--;
    this.dropRecord(address);
  }

  private dropRecord(address: RecordAddress): void {
    this.packed.remove(address);
    this.dirtyLists.retireRecord(address);
  }

  // ------------------------------------------------------------------ objects and records

  /** Creates and indexes a packed record for an object that is not in a shard, and returns the record's address. */
  packInto(o: StoredKey): RecordAddress {
    const address = this.packed.pack(o);
    this.packed.add(address);
    return address;
  }

  /**
   * Replaces an object in a shard by a packed record. Returns the record's address, or NOT_PACKED if the object cannot
   * be packed now.
   */
  repack(shard: Shard, o: StoredKey): RecordAddress {
    if (o.flags & CHECKPOINTING || !(o.flags & COUNTED)) return NOT_PACKED;
    if (!canPack(o) || this.packed.slab.isFull) return NOT_PACKED;
    const address = this.packInto(o);
    this.handOver(shard, o, address);
    return address;
  }

  /**
   * Lets a record from `newRecord` take the place of its key's tombstone. The record inherits what the tombstone knows
   * about the key's row, its Merkle hash and its undo records. No checkpoint may be writing the tombstone.
   */
  replaceTombstone(db: Database, o: StoredKey, address: RecordAddress): void {
    const { packed } = this;
    packed.setFlags(address, packed.flags(address) | o.flags);
    packed.setTerm(address, o.term);
    packed.setMark(address, o.wheelMark);
    this.handOver(db.shards[o.slot >> this.shift], o, address);
  }

  /** Removes an object from memory, and passes its undo records and pending work to the key's new record. */
  private handOver(shard: Shard, o: StoredKey, address: RecordAddress): void {
    shard.drop(o);
    this.accounts.releaseBytes(o);
    o.cost = 0;
    this.packedUndo.pack(o, address);
    this.dirtyLists.listRecord(address);
    const isListed = (o.flags & (DIRTY | STALE)) !== 0;
    // The new record has taken over the pending work, so the dirty lists must skip the old object.
    o.flags &= ~(DIRTY | STALE);
    if (!isListed) return;
    // The dirty lists keep the old object from being garbage collected, so release its content.
    o.state = null;
    o.value = o.bytes = null;
    this.dirtyLists.countEmptied(1);
  }

  /**
   * Replaces a packed record by an object. Dirty lists that hold the record will find it DEAD, so the object is listed
   * in its place.
   */
  private readonly unpack = (shard: Shard, address: RecordAddress): StoredKey => {
    const o = this.packed.toObject(address);
    this.packedUndo.unpack(address, o);
    this.dropRecord(address);
    // Records are found by name alone, so after a move the caller may have come through the key's former shard.
    this.addObject(this.lock.recent === null ? shard : this.databases[o.db].shards[o.slot >> this.shift], o);
    this.dirtyLists.listObject(o);
    return o;
  };

  /**
   * Replaces a packed key by an object with the same metadata and an empty value. This saves decoding the value of a
   * key that is about to be removed.
   */
  replaceByEmptyObject(db: Database, address: RecordAddress): StoredKey {
    const o = this.packed.toEmptyObject(address);
    this.packedUndo.unpack(address, o);
    this.dropRecord(address);
    this.addObject(db.shards[o.slot >> this.shift], o);
    this.dirtyLists.listObject(o);
    return o;
  }

  // ------------------------------------------------------------------ expiry

  /** Ensures that `store/expiry` checks a key, given as an object or a record address, at time `at` or earlier. */
  scheduleExpiryCheck(x: StoredKey | number, at: number): void {
    const { timingWheel, packed } = this;
    if (typeof x === 'number') {
      if (!timingWheel.passesMarkBy(at, packed.mark(x)))
        packed.setMark(x, timingWheel.schedule(at, packed.hash(x), packed.db(x), packed.slot(x)));
    } else if (!timingWheel.passesMarkBy(at, x.wheelMark))
      x.wheelMark = timingWheel.schedule(at, secretHash(x.key), x.db, x.slot);
  }

  noteDeadline(o: StoredKey): void {
    this.accounts.updateExpiringHashes(o);
    if (o.deadline === 0 && o.state === null) return;
    const due = o.dueAfter(0);
    if (due !== 0) this.scheduleExpiryCheck(o, due);
  }
}
