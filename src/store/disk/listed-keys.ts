/**
 * Follows the keys on a checkpoint's list (`checkpointer`) from dirty, through being written, to clean. If the
 * checkpoint fails, they become dirty again.
 *
 * Commands run between the slices of a checkpoint. A listed key may therefore be written again, flushed, or converted
 * between an object and a packed record at any time, and each step first finds the key's *current form*.
 */

import type { Task } from '../../background/task.ts';
import { tunable } from '../../base/tunable.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import type { RowBatch } from '../../ports/engine.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Database } from '../keyspace/database.ts';
import { DEAD, LISTED_CHECKPOINT, LISTED_DIRTY } from '../memory/packed-records.ts';
import { NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { CHECKPOINTING, DIRTY, ROW_EXISTS, ROW_EXPIRES, ROW_LIVE, type StoredKey } from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import { NO_ROW, type RowEncoder } from './row-encoder.ts';
import type { RowsMeta } from './rows.ts';
import { unwrittenBytesOf } from './spread-rows.ts';

/** The flags that describe a key's row on disk. */
const ROW_FLAGS = ROW_EXISTS | ROW_LIVE | ROW_EXPIRES;
/** The number of keys that the sort handles before it checks whether clients should get a turn. */
const CHECKPOINT_SORT_OBJECTS = tunable('checkpoint-sort-keys', 1024, 1);

/** A key on a checkpoint's list: an object, or the address of a packed record. */
export type ListedKey = StoredKey | RecordAddress;
/** Replaces a key on the list that turned out to need no write. No record has this address. */
const SKIPPED = 0;
/** The result of encoding a key that needs no write. Every other result is the `ROW_` flags of the key's new row. */
export const NOTHING_TO_WRITE = -1;

export class ListedKeys {
  private readonly keys: WritableKeyspace;
  private readonly encoder: RowEncoder;
  private readonly task: Task;
  /** The databases that have been flushed since the running checkpoint began. */
  private readonly flushedDatabases: ReadonlySet<Database>;

  constructor(keys: WritableKeyspace, encoder: RowEncoder, task: Task, flushedDatabases: ReadonlySet<Database>) {
    this.keys = keys;
    this.encoder = encoder;
    this.task = task;
    this.flushedDatabases = flushedDatabases;
  }

  /** Sorts keys by slot with a counting sort. With a long list, clients get a turn between the steps. */
  async inSlotOrder(list: readonly ListedKey[]): Promise<ListedKey[]> {
    const { packed } = this.keys;
    const slotOf = (listed: ListedKey) => (typeof listed === 'number' ? packed.slot(listed) : listed.slot);
    const starts = new Int32Array(SLOTS + 1);
    const sorted = new Array<ListedKey>(list.length);
    const inSteps = async (step: (listed: ListedKey) => void): Promise<void> => {
      for (let at = 0; at < list.length;) {
        const end = at + CHECKPOINT_SORT_OBJECTS.cap(list.length - at);
        for (; at < end; at++) step(list[at]);
        if (this.task.mustYield()) await this.task.turn();
      }
    };
    await inSteps((listed) => {
      starts[slotOf(listed) + 1]++;
    });
    for (let i = 0; i < SLOTS; i++) starts[i + 1] += starts[i];
    await inSteps((listed) => {
      sorted[starts[slotOf(listed)]++] = listed;
    });
    return sorted;
  }

  /** Reorders the list from `from` on so that deleted keys come first. Returns it, and the index at which they end. */
  withDeletedFirst(list: readonly ListedKey[], from: number): [ListedKey[], number] {
    const [first, rest] = [list.slice(0, from), [] as ListedKey[]];
    for (const listed of list.slice(from)) {
      const current = this.currentFormOf(listed);
      (current === null || (typeof current !== 'number' && current.type === NONE) ? first : rest).push(listed);
    }
    return [first.concat(rest), first.length];
  }

  /** Returns the listed keys that have changed and have entry rows, each of them once. */
  spreadKeys(list: readonly ListedKey[]): StoredKey[] {
    const found = new Set<StoredKey>();
    for (const listed of list)
      if (typeof listed !== 'number' && listed.state?.rowChanges && listed.flags & DIRTY && listed.flags & ROW_EXISTS)
        found.add(listed);
    return [...found];
  }

  /** Estimates the bytes that a checkpoint writes for a listed key. */
  bytesToWrite(listed: ListedKey): number {
    const current = this.currentFormOf(listed);
    if (current === null) return 0;
    const object = typeof current === 'number' ? this.keys.packed.toObject(current) : current;
    return object.key.length + unwrittenBytesOf(object.state ?? object.toState());
  }

  /**
   * Returns the record or object that now holds a listed key, which may have been packed, unpacked or moved since it
   * was listed. Returns null if the key has been flushed or is no longer in memory.
   */
  private currentFormOf(listed: ListedKey): ListedKey | null {
    const { keys } = this;
    const { packed } = keys;
    const isRecord = typeof listed === 'number';
    // When an object is packed, its DIRTY and CHECKPOINTING flags move to the new record.
    const isUnchanged = isRecord ? (packed.flags(listed) & DEAD) === 0 : (listed.flags & (DIRTY | CHECKPOINTING)) !== 0;
    if (isUnchanged) return listed;
    const db = keys.databases[isRecord ? packed.db(listed) : listed.db];
    if (this.flushedDatabases.has(db)) return null;
    const key = isRecord ? packed.key(listed) : listed.key;
    const shard = keys.shard(db, isRecord ? packed.slot(listed) : listed.slot);
    const address = shard.recordOf(key);
    return address !== NOT_PACKED ? address : (shard.objects.get(key) ?? null);
  }

  /** Returns the current form of a record that has been encoded, or null if a flush has deleted that key since. */
  private currentFormOfRecord(address: RecordAddress): ListedKey | null {
    const current = this.currentFormOf(address);
    if (current === null) return null;
    const flags = typeof current === 'number' ? this.keys.packed.flags(current) : current.flags;
    return flags & CHECKPOINTING ? current : null;
  }

  /** Returns false if the object's database was flushed after this checkpoint began, which makes its row obsolete. */
  private isCurrent(object: StoredKey): boolean {
    return !this.flushedDatabases.has(this.keys.databases[object.db]);
  }

  /**
   * Encodes the key at list[at] in its current form. The key must not be left out because it has changed form, since
   * this checkpoint deletes the journal batches with its writes. Returns the row's `ROW_` flags, or `NOTHING_TO_WRITE`,
   * in which case list[at] becomes `SKIPPED`.
   */
  encodeNext(list: ListedKey[], at: number, batch: RowBatch): number {
    const { packed } = this.keys;
    const listed = list[at];
    const current = this.currentFormOf(listed);
    if (typeof listed === 'number') packed.unlist(listed, LISTED_DIRTY);
    let flags = NOTHING_TO_WRITE;
    list[at] = current ?? SKIPPED;
    if (typeof current === 'number') flags = this.encodeRecord(current, batch);
    else if (current !== null) flags = this.encode(current, batch);
    if (flags === NOTHING_TO_WRITE) list[at] = SKIPPED;
    return flags;
  }

  /** Encodes a packed record, unless the record is clean or this transaction has already encoded it. */
  private encodeRecord(address: RecordAddress, batch: RowBatch): number {
    const { packed } = this.keys;
    const { dirtyRecords } = this.keys.dirtyLists;
    const flags = packed.flags(address);
    if ((flags & DIRTY) === 0) return NOTHING_TO_WRITE;
    if (flags & CHECKPOINTING) {
      // The key was written again after this transaction encoded it, so it is left to the next checkpoint.
      if ((flags & LISTED_DIRTY) === 0) dirtyRecords.push(address);
      packed.setFlags(address, flags | LISTED_DIRTY);
      return NOTHING_TO_WRITE;
    }
    packed.setFlags(address, (flags & ~DIRTY) | CHECKPOINTING | LISTED_CHECKPOINT);
    return this.encoder.encodeRow(packed.toObject(address), batch);
  }

  /** Encodes an object, unless the object is clean, is already encoded, or belongs to a flushed database. */
  private encode(object: StoredKey, batch: RowBatch): number {
    if ((object.flags & (DIRTY | CHECKPOINTING)) !== DIRTY || !this.isCurrent(object)) return NOTHING_TO_WRITE;
    object.flags = (object.flags & ~DIRTY) | CHECKPOINTING;
    return this.encoder.encodeRow(object, batch);
  }

  /** Adds to the key counts in `meta` what a key's new row changes. `flags` is the result of `encodeNext`. */
  updateRowCounts(meta: RowsMeta, listed: ListedKey, flags: number): void {
    if (listed === SKIPPED) return;
    if (typeof listed !== 'number' && !this.isCurrent(listed)) return;
    const current = typeof listed === 'number' ? this.currentFormOfRecord(listed) : listed;
    if (current === null) return;
    const { packed } = this.keys;
    const isRecord = typeof current === 'number';
    const before = isRecord ? packed.flags(current) : current.flags;
    const db = isRecord ? packed.db(current) : current.db;
    const slot = isRecord ? packed.slot(current) : current.slot;
    const addedKeys = changeOfFlag(ROW_LIVE, before, flags);
    meta.keys[db] += addedKeys;
    meta.byPartition[db] ??= new Array<number>(this.keys.partitions).fill(0);
    meta.byPartition[db][this.keys.partitionOf(slot)] += addedKeys;
    meta.expires[db] += changeOfFlag(ROW_EXPIRES, before, flags);
  }

  /** Updates a key's flags after the commit, so that it may leave memory. A key without a row is unloaded at once. */
  afterCommit(listed: ListedKey, flags: number): void {
    if (listed === SKIPPED) return;
    if (typeof listed === 'number') {
      this.afterRecordCommit(listed, flags);
      return;
    }
    listed.flags &= ~CHECKPOINTING;
    if (!this.isCurrent(listed)) return;
    listed.flags = (listed.flags & ~ROW_FLAGS) | flags;
    if (flags === NO_ROW && (listed.flags & DIRTY) === 0)
      this.keys.residents.unload(this.keys.databases[listed.db], listed);
  }

  private afterRecordCommit(address: RecordAddress, flags: number): void {
    const { packed } = this.keys;
    const current = this.currentFormOfRecord(address);
    if (typeof current === 'number')
      packed.setFlags(current, (packed.flags(current) & ~(ROW_FLAGS | CHECKPOINTING)) | flags);
    else if (current !== null) current.flags = (current.flags & ~(ROW_FLAGS | CHECKPOINTING)) | flags;
    packed.unlist(address, LISTED_CHECKPOINT);
  }

  /** Puts a key back on the list of dirty keys after its checkpoint has failed. */
  relist(listed: ListedKey): void {
    if (listed === SKIPPED) return;
    const { keys } = this;
    const { packed } = keys;
    if (typeof listed !== 'number') {
      // The object may have been checkpointed and unloaded since it was listed. It then needs no further checkpoint.
      if (listed.flags & (DIRTY | CHECKPOINTING) && this.isCurrent(listed)) this.relistObject(listed);
      return;
    }
    if ((packed.flags(listed) & LISTED_CHECKPOINT) === 0) {
      // The record has not been encoded yet, so its flags need no change.
      keys.dirtyLists.dirtyRecords.push(listed);
      return;
    }
    const current = this.currentFormOfRecord(listed);
    if (typeof current === 'number') {
      const flags = packed.flags(current);
      if ((flags & LISTED_DIRTY) === 0) keys.dirtyLists.dirtyRecords.push(current);
      packed.setFlags(current, (flags & ~CHECKPOINTING) | DIRTY | LISTED_DIRTY);
    } else if (current !== null) this.relistObject(current);
    packed.unlist(listed, LISTED_CHECKPOINT);
  }

  private relistObject(object: StoredKey): void {
    object.flags = (object.flags & ~CHECKPOINTING) | DIRTY;
    // A key that was written again meanwhile is now on the list twice, but it will be encoded only once.
    this.keys.dirtyLists.dirty.push(object);
  }
}

/** Returns 1 if the flag was set, -1 if it was cleared, and 0 if it has not changed. */
function changeOfFlag(flag: number, before: number, after: number): number {
  return (after & flag ? 1 : 0) - (before & flag ? 1 : 0);
}
