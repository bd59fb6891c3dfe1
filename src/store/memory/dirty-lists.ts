/**
 * Tracks the changed keys that background work must still process. A *dirty* key needs its row written by a checkpoint
 * (`store/disk/checkpointer`). A *stale* key needs its hash in the Merkle tree, its *term*, recomputed
 * (`cluster/repair/merkle-trees`).
 *
 * A key in memory is either a `StoredKey` object or a packed record (bytes in a slab), and each form has its own lists.
 * When a key is replaced by a new object or record, the new one is listed too. The replaced one stays in its list and
 * is skipped: a replaced object has its `DIRTY` and `STALE` flags cleared, and a replaced record is marked `DEAD`.
 */

import { tunable } from '../../base/tunable.ts';
import type { PackedKeys } from './packed-keys.ts';
import { DEAD, LISTED, LISTED_DIRTY, LISTED_STALE } from './packed-records.ts';
import type { RecordAddress } from './slab.ts';
import { DIRTY, STALE, type StoredKey } from './stored-key.ts';

/**
 * Objects with no work left are filtered out of the lists once there are this many, provided that they also make up
 * half of the dirty list.
 */
const MANY_HUSKS = tunable('dirty-list-husks', 16_384, 1);

/**
 * How many live records `freeDeadRecords` passes for each listed record that has become DEAD. At this rate less than
 * half of the listed records are dead in the steady state.
 */
const LOOKS_FOR_DEAD = 2;
/** The maximum number of entries of each list that one call of `freeDeadRecords` checks. */
const MAX_LOOKS_FOR_DEAD = tunable('dirty-list-looks', 20_000, 1);

export class DirtyLists {
  /** The objects and the packed records that the next checkpoint must write to disk. */
  dirty: StoredKey[] = [];
  dirtyRecords: number[] = [];
  /** The objects and the packed records whose Merkle hashes must be recomputed. `stale` is null on a single node. */
  stale: StoredKey[] | null = null;
  staleRecords: number[] = [];
  /** The estimated number of listed objects with no work left, because they were packed or checkpointed early. */
  private emptiedObjects = 0;
  /** The number of listed records that have become DEAD and that `freeDeadRecords` has not searched for yet. */
  private deadRecords = 0;
  /** The positions in `dirtyRecords` and `staleRecords` at which `freeDeadRecords` continues its search. */
  private dirtyHand = 0;
  private staleHand = 0;
  private readonly packed: PackedKeys;

  constructor(packed: PackedKeys) {
    this.packed = packed;
  }

  /** Flags a changed object as DIRTY and, in a cluster, as STALE, and adds it to the lists that it is not on yet. */
  markObject(o: StoredKey): void {
    if (this.stale !== null && (o.flags & STALE) === 0) {
      o.flags |= STALE;
      this.stale.push(o);
    }
    if ((o.flags & DIRTY) === 0) {
      o.flags |= DIRTY;
      this.dirty.push(o);
    }
  }

  /**
   * Flags a changed packed record as DIRTY and, in a cluster, as STALE, and adds it to the lists that it is not on yet.
   * @param flags the record's other flags, which are stored too
   */
  markRecord(address: RecordAddress, flags: number): void {
    if (this.stale !== null && (flags & STALE) === 0) {
      flags |= STALE;
      if ((flags & LISTED_STALE) === 0) {
        flags |= LISTED_STALE;
        this.staleRecords.push(address);
      }
    }
    if ((flags & DIRTY) === 0) {
      flags |= DIRTY;
      if ((flags & LISTED_DIRTY) === 0) {
        flags |= LISTED_DIRTY;
        this.dirtyRecords.push(address);
      }
    }
    this.packed.setFlags(address, flags);
  }

  /** Adds an object to the dirty and stale lists, according to its DIRTY and STALE flags. */
  listObject(o: StoredKey): void {
    if (o.flags & DIRTY) this.dirty.push(o);
    if (o.flags & STALE) this.stale?.push(o);
  }

  /** Frees a record that no longer represents its key. A listed record is only flagged DEAD, and is freed later. */
  retireRecord(address: RecordAddress): void {
    if (this.packed.flags(address) & LISTED) this.deadRecords++;
    this.packed.retire(address);
  }

  /**
   * Removes some DEAD records from the lists and frees them. No work is lost, because each key's new record or object
   * is listed too. Without this, dead records would pile up: a small collection can get a new record with each write,
   * and a busy server checkpoints only every few minutes. Called every few milliseconds.
   */
  freeDeadRecords(): void {
    // One call passes half of its quota at most, which leaves the other half for the dead records that it meets.
    const passes = Math.min(LOOKS_FOR_DEAD * this.deadRecords, Math.ceil(MAX_LOOKS_FOR_DEAD.value / 2));
    if (passes === 0) return;
    this.deadRecords -= passes / LOOKS_FOR_DEAD;
    this.dirtyHand = this.freeDeadIn(this.dirtyRecords, LISTED_DIRTY, this.dirtyHand, passes);
    this.staleHand = this.freeDeadIn(this.staleRecords, LISTED_STALE, this.staleHand, passes);
  }

  /** Frees dead records from list[hand] on, until it has passed `passes` live ones. Returns the next position. */
  private freeDeadIn(list: number[], by: number, hand: number, passes: number): number {
    let i = hand;
    let left = passes;
    for (let n = MAX_LOOKS_FOR_DEAD.cap(list.length); n > 0 && left > 0; n--) {
      if (i >= list.length) i = 0;
      const address = list[i];
      if ((this.packed.flags(address) & DEAD) === 0) {
        i++;
        left--;
        continue;
      }
      // Fill the gap with the last element, because the order of the list does not matter.
      const last = list.pop()!;
      if (i < list.length) list[i] = last;
      this.packed.unlist(address, by);
    }
    return i;
  }

  /** Records that `n` more listed objects have no work left, and filters the lists once there are many such objects. */
  countEmptied(n: number): void {
    this.emptiedObjects += n;
    if (!MANY_HUSKS.isReachedBy(this.emptiedObjects) || this.emptiedObjects < this.dirty.length >> 1) return;
    this.emptiedObjects = 0;
    this.dirty = this.dirty.filter((x) => x.flags & DIRTY);
    if (this.stale !== null) this.stale = this.stale.filter((x) => x.flags & STALE);
  }

  /**
   * Adds a new record to the dirty and stale lists, according to the DIRTY and STALE flags that it inherited from the
   * key's previous record or object.
   */
  listRecord(address: RecordAddress): void {
    const flags = this.packed.flags(address);
    let listed = 0;
    if (flags & DIRTY) {
      listed |= LISTED_DIRTY;
      this.dirtyRecords.push(address);
    }
    if (flags & STALE) {
      listed |= LISTED_STALE;
      this.staleRecords.push(address);
    }
    this.packed.setFlags(address, flags | listed);
  }
}
