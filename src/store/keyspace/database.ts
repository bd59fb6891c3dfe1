/**
 * One of a node's numbered databases, and the place of a key in it. Most users of the store need no more than these.
 */

import type { Leaf } from '../../crdt/btree/leaf.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Shard } from '../memory/shard.ts';

export interface KeyPlace {
  db: Database;
  key: string;
  slot: number;
  /** The command needs all keys, so no partition may be behind the journal. */
  needsAllKeys?: boolean;
  /** Of a large collection only these leaves are needed, beside what the key's row says. Otherwise all of it is. */
  leaves?: readonly Leaf[];
  /** The key is in memory, and this work must be done before the command continues. */
  preparation?: Preparation;
}

/** For a place of which no leaf is needed, or none is known yet. */
export const NO_LEAVES: readonly Leaf[] = [];

/** Long work that is done in slices while others have their turn. */
export interface Preparation {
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
  readonly onlyRecords: Uint8Array;
  /** The number of live keys, including expired ones that are not removed yet, and of those with a deadline. */
  keys = 0;
  expires = 0;
  /** `keys` by partition. It lacks the rows of an older release until they are counted (`store/upgrade/recount`). */
  readonly keysByPartition: Int32Array;
  /** Everything stamped at or below this is void (`FLUSHDB`). */
  floor = 0;
  private readonly slotsPerPartition: number;

  constructor(index: number, partitions: number) {
    this.index = index;
    this.onlyRecords = new Uint8Array(partitions);
    this.keysByPartition = new Int32Array(partitions);
    this.slotsPerPartition = SLOTS / partitions;
  }

  /** There are so many more live keys in the slot. */
  countKeys(slot: number, more: number): void {
    this.keys += more;
    this.keysByPartition[(slot / this.slotsPerPartition) | 0] += more;
  }

  get isCountedByPartition(): boolean {
    return this.keysByPartition.reduce((sum, n) => sum + n, 0) === this.keys;
  }
}
