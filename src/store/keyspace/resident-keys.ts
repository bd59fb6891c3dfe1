/**
 * Adds keys to memory, removes them, and converts them between `StoredKey` objects and packed records of bytes.
 *
 * Several structures refer to a key in memory: its shard (one partition of one database), the key counts and memory
 * accounting, the dirty lists, the undo log and the timing wheel for expiry. This file keeps them consistent with each
 * other.
 */

import { secretHash } from '../memory/key-map.ts';
import { canPack } from '../memory/packed-objects.ts';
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
import type { Database } from './database.ts';
import type { Keyspace } from './keyspace.ts';

export class ResidentKeys {
  /** The objects that were created since `store/disk/key-cache` last checked for objects to pack. */
  readonly newObjects: StoredKey[] = [];
  /** Called just before an object leaves memory. `store/disk/key-cache` sets it, for the reads in flight. */
  beforeUnload: (o: StoredKey) => void = () => {};
  private readonly keys: Keyspace;

  constructor(keys: Keyspace) {
    this.keys = keys;
  }

  // ------------------------------------------------------------------ shards

  newShard(db: Database, partition: number, complete: boolean): Shard {
    const place = { db: db.index, partition, plain: db.onlyRecords, lock: this.keys.lock };
    return new Shard(place, complete, this.keys.packed, this.unpack);
  }

  /** Drops a partition's keys from memory, as if they had never been loaded. Returns the new, empty shard. */
  clearShard(db: Database, partition: number, complete: boolean): Shard {
    const shard = db.shards[partition];
    for (const o of shard.objects.values()) {
      this.keys.accounts.releaseBytes(o);
      this.keys.accounts.revertToRow(db, o.slot, o.flags);
      // The dirty lists may still hold the object, and skip it once these flags are cleared.
      o.flags &= ~(DIRTY | STALE);
    }
    for (const address of [...shard.records.values()]) {
      this.keys.accounts.revertToRow(db, this.keys.packed.slot(address), this.keys.packed.flags(address));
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
    for (const o of shard.objects.values()) o.bucketId = 0;
    db.shards[partition] = this.newShard(db, partition, false);
    return db.shards[partition];
  }

  /** Restores a shard that `hideShard` replaced, and schedules the expiry of its keys again. */
  showShard(db: Database, partition: number, shard: Shard): void {
    db.shards[partition] = shard;
    for (const o of shard.objects.values()) {
      this.noteDeadline(o);
      // `PartialKeys.list` forgets a key while it is hidden.
      if (o.state?.absent) this.keys.partialKeys.add(o, o.state.absent);
    }
  }

  // ------------------------------------------------------------------ adding and removing keys

  /** Adds an object to its shard and to the memory accounting. */
  addObject(shard: Shard, o: StoredKey): void {
    shard.put(o);
    this.newObjects.push(o);
    this.keys.accounts.updateBytes(o);
  }

  /** Adds a newly built object, such as a key decoded from disk, to memory. The key is stored packed if possible. */
  addPackedIfPossible(shard: Shard, o: StoredKey): void {
    this.noteDeadline(o);
    if (canPack(o) && o.flags & COUNTED && !this.keys.packed.slab.isFull) {
      this.packInto(o);
    } else this.addObject(shard, o);
  }

  /**
   * Creates, indexes and counts a packed record that holds value[start, end), for a key that does not exist yet.
   * Creating a key does not count as a use of it.
   */
  newRecord(
    db: Database,
    slot: number,
    buf: Uint8Array,
    keyStart: number,
    keyEnd: number,
    deadline: number,
    value: Uint8Array,
    start: number,
    end: number,
  ): RecordAddress {
    const { packed, listener, scope } = this.keys;
    const address = packed.createRecord(db.index, slot, buf, keyStart, keyEnd, deadline, end - start);
    packed.add(address);
    listener.notify?.(db, 'new', packed.key(address), 'n');
    db.countKeys(slot, 1);
    if (deadline !== 0) db.expires++;
    packed.setValue(address, deadline, value, start, end);
    packed.setUsed(address, scope.seconds);
    return address;
  }

  /**
   * Sets a packed key's expiry time and value, counts a use of the key, and returns the address of its record. The
   * address changes if the old record is too small or far too large.
   */
  setRecordValue(
    db: Database,
    address: RecordAddress,
    deadline: number,
    buf: Uint8Array,
    start: number,
    end: number,
  ): RecordAddress {
    const { packed } = this.keys;
    db.expires += (deadline === 0 ? 0 : 1) - (packed.flags(address) & COUNTED_EXPIRES ? 1 : 0);
    let b = address;
    if (!packed.fits(address, deadline, end - start)) {
      b = packed.copyResized(address, deadline, end - start);
      packed.replace(address, b);
      this.keys.dirtyLists.retireRecord(address);
      // The dirty lists hold the old record, which is now DEAD, so the new record must be listed too.
      this.keys.dirtyLists.listRecord(b);
    }
    packed.setValue(b, deadline, buf, start, end);
    this.keys.countRecordUse(b);
    return b;
  }

  /** Removes an object from memory. The key's row on disk, if it has one, is not affected. */
  unload(db: Database, o: StoredKey): void {
    const { partialKeys, listener, absences, accounts } = this.keys;
    this.beforeUnload(o);
    partialKeys.delete(o);
    listener.onUnload?.(o);
    const shard = this.keys.shard(db, o.slot);
    shard.drop(o);
    // Only a key with a row goes into the Bloom filter of keys on disk. A key without a row no longer exists.
    if (o.flags & ROW_EXISTS) shard.filter?.add(o.key);
    else if (!absences.isEmpty) absences.onHashChanged(db, o.key, o.contextHash(), 0);
    accounts.releaseBytes(o);
    o.cost = 0;
  }

  /** Removes a packed key from memory. The key's row on disk, if it has one, is not affected. */
  unloadRecord(shard: Shard, address: RecordAddress): void {
    this.keys.listener.onUnloadRecord?.(address);
    if (this.keys.packed.flags(address) & ROW_EXISTS) shard.filter?.add(this.keys.packed.key(address));
    this.dropRecord(address);
  }

  /** Removes a packed key from memory and from its database's key counts, without leaving a tombstone. */
  forgetRecord(db: Database, address: RecordAddress): void {
    const { packed, absences } = this.keys;
    if (!absences.isEmpty) absences.onHashChanged(db, packed.key(address), packed.contextHash(address), 0);
    db.countKeys(packed.slot(address), -1);
    if (packed.flags(address) & COUNTED_EXPIRES) db.expires--;
    this.dropRecord(address);
  }

  private dropRecord(address: RecordAddress): void {
    this.keys.packed.remove(address);
    this.keys.dirtyLists.retireRecord(address);
  }

  // ------------------------------------------------------------------ objects and records

  /** Creates and indexes a packed record for an object that is not in a shard, and returns the record's address. */
  packInto(o: StoredKey): RecordAddress {
    const address = this.keys.packed.pack(o);
    this.keys.packed.add(address);
    return address;
  }

  /**
   * Replaces an object in a shard by a packed record. Returns the record's address, or NOT_PACKED if the object cannot
   * be packed now.
   */
  repack(shard: Shard, o: StoredKey): RecordAddress {
    if (o.flags & CHECKPOINTING || !(o.flags & COUNTED)) return NOT_PACKED;
    if (!canPack(o) || this.keys.packed.slab.isFull) return NOT_PACKED;
    const address = this.packInto(o);
    this.handOver(shard, o, address);
    return address;
  }

  /**
   * Packs unpacked keys again, oldest first, until the live keys take at most `limit` bytes. A key that a checkpoint is
   * writing can't be packed yet, and counts with the size of its record. Returns the bytes that were left out thus.
   */
  repackDownTo(limit: number): number {
    const { accounts, databases } = this.keys;
    const { unpacked } = accounts;
    if (unpacked === null) return 0;
    let pendingBytes = 0;
    for (const [o, recordBytes] of unpacked) {
      if (accounts.bytes - accounts.goneBytes - pendingBytes <= limit) break;
      if (o.flags & CHECKPOINTING && o.flags & COUNTED) {
        pendingBytes += Math.max(0, o.cost - recordBytes);
        continue;
      }
      unpacked.delete(o);
      const shard = this.keys.shard(databases[o.db], o.slot);
      if (shard.objects.get(o.key) === o) this.repack(shard, o);
    }
    return pendingBytes;
  }

  /**
   * Lets a record from `newRecord` take the place of its key's tombstone. The record inherits what the tombstone knows
   * about the key's row, its Merkle hash and its undo records. No checkpoint may be writing the tombstone.
   */
  replaceTombstone(db: Database, o: StoredKey, address: RecordAddress): void {
    const { packed } = this.keys;
    packed.setFlags(address, packed.flags(address) | o.flags);
    packed.setTerm(address, o.term);
    packed.setBucketId(address, o.bucketId);
    this.handOver(this.keys.shard(db, o.slot), o, address);
  }

  /** Removes an object from memory, and passes its undo records and pending work to the key's new record. */
  private handOver(shard: Shard, o: StoredKey, address: RecordAddress): void {
    shard.drop(o);
    this.keys.accounts.releaseBytes(o);
    o.cost = 0;
    this.keys.packedUndo.pack(o, address);
    this.keys.dirtyLists.listRecord(address);
    const isListed = (o.flags & (DIRTY | STALE)) !== 0;
    // The new record has taken over the pending work, so the dirty lists must skip the old object.
    o.flags &= ~(DIRTY | STALE);
    if (!isListed) return;
    // The dirty lists keep the old object from being garbage collected, so release its content.
    o.state = null;
    o.value = o.bytes = null;
    this.keys.dirtyLists.countEmptied(1);
  }

  /** Replaces a packed record by an object. */
  private readonly unpack = (shard: Shard, address: RecordAddress): StoredKey => {
    const { packed, lock, databases } = this.keys;
    const o = packed.toObject(address);
    this.keys.accounts.unpacked?.set(o, packed.cost(address));
    // Records are found by name alone, so after a move the caller may have come through the key's former shard.
    return this.replaceRecord(lock.recent === null ? shard : this.keys.shard(databases[o.db], o.slot), address, o);
  };

  /**
   * Replaces a packed key by an object with the same metadata and an empty value. This saves decoding the value of a
   * key that is about to be removed.
   */
  replaceByEmptyObject(db: Database, address: RecordAddress): StoredKey {
    const o = this.keys.packed.toEmptyObject(address);
    return this.replaceRecord(this.keys.shard(db, o.slot), address, o);
  }

  /** Lets `o` take the place of a record. Dirty lists that hold the record will find it DEAD, so `o` is listed too. */
  private replaceRecord(shard: Shard, address: RecordAddress, o: StoredKey): StoredKey {
    this.keys.packedUndo.unpack(address, o);
    this.dropRecord(address);
    this.addObject(shard, o);
    this.keys.dirtyLists.listObject(o);
    return o;
  }

  // ------------------------------------------------------------------ expiry

  /** Ensures that `store/expiry` checks a key, given as an object or a record address, at time `at` or earlier. */
  scheduleExpiryCheck(x: StoredKey | number, at: number): void {
    const { timingWheel, packed } = this.keys;
    if (typeof x === 'number') {
      if (!timingWheel.reachesBucketBy(at, packed.bucketId(x)))
        packed.setBucketId(x, timingWheel.schedule(at, packed.hash(x), packed.db(x), packed.slot(x)));
    } else if (!timingWheel.reachesBucketBy(at, x.bucketId))
      x.bucketId = timingWheel.schedule(at, secretHash(x.key), x.db, x.slot);
  }

  /**
   * Returns the key in memory to which an entry of the timing wheel refers. Returns null if the key has left memory, or
   * has been rescheduled to a bucket other than `bucketId`.
   */
  findScheduled(hash: number, db: number, slot: number, bucketId: number): StoredKey | RecordAddress | null {
    const { keys } = this;
    const address = keys.packed.findScheduled(hash, db, slot, bucketId);
    if (address !== NOT_PACKED) return address;
    return keys.shard(keys.databases[db], slot).objects.find(hash, (o) => o.bucketId === bucketId) ?? null;
  }

  noteDeadline(o: StoredKey): void {
    this.keys.accounts.updateExpiringHashes(o);
    if (o.deadline === 0 && o.state === null) return;
    const due = o.dueAfter(0);
    if (due !== 0) this.scheduleExpiryCheck(o, due);
  }
}
