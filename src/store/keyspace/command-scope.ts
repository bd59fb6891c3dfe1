/**
 * The state of the running command: its time, the key that it found last, and the keys that it needs from disk.
 * Commands run one at a time, so they all share one object, and nothing is passed down or allocated per command.
 *
 * A command that needs a key from disk throws MISS before it has changed anything. `missing` says what to load, and the
 * command runs again from its start afterwards.
 *
 * A large collection is a B-tree, some of whose leaves may be only on disk (`partial-keys`). `leafUse` says how the
 * running code handles such a collection.
 */

import { NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import type { KeyPlace } from './database.ts';

/** The value that a lookup throws when a key must be loaded from disk. The command runs again after the load. */
export const MISS = { miss: true };

/** A mode of `leafUse`: the running code needs whole collections. A lookup throws MISS if any leaf is only on disk. */
export const WHOLE_KEYS = 0;
/**
 * A mode of `leafUse`: the running code throws MISS when it reaches a leaf that is only on disk, and runs again once
 * that leaf is loaded.
 */
export const LEAVES_ON_DEMAND = 1;
/** A mode of `leafUse`: the running code cannot be restarted, and has already loaded the leaves that it needs. */
export const LEAVES_AT_HAND = 2;

export class CommandScope {
  leafUse = WHOLE_KEYS;
  /** The current time in ms since 1970, set at the start of a command or a batch of commands. */
  now = 0;
  /** The current time in seconds, which is stored as a key's last access time. */
  seconds = 0;
  /**
   * True if the current command is a conditional write: its reply depends on the key's old state. The key's causal
   * context before each write is then kept, so that replicas can check it against their own.
   */
  isConditional = false;
  /** True if the current command never writes. */
  isReadOnly = false;
  /** True if the current change is caused by an expiry rather than by a command. */
  isExpiring = false;
  /** The key that the latest MISS needs loaded. `alsoMissing` lists further keys to load with it. */
  missing: KeyPlace | null = null;
  alsoMissing: readonly KeyPlace[] = [];
  /** The object that the latest lookup found, or null. For a single-key command this is the command's key. */
  lastFound: StoredKey | null = null;
  /** The packed record that was last found or written, or NOT_PACKED. If set, it takes precedence over `lastFound`. */
  lastRecord: RecordAddress = NOT_PACKED;
  /**
   * The timestamp interval (from, to] of the latest write that `EventWriter` applied to a key's full state. The fast
   * paths for packed keys do not update it.
   */
  readonly lastInterval = { from: 0, to: 0 };

  /**
   * Aborts the current command by throwing MISS, because the command needs `place` loaded from disk.
   * @param others further keys to load, which the command needs but does not name in its arguments
   */
  miss(place: KeyPlace, others: readonly KeyPlace[] = []): never {
    this.missing = place;
    this.alsoMissing = others;
    throw MISS;
  }

  /** Calls `run` in the mode LEAVES_AT_HAND. All B-tree leaves that `run` needs must already be in memory. */
  withLeavesAtHand<T>(run: () => T): T {
    const { leafUse } = this;
    this.leafUse = LEAVES_AT_HAND;
    try {
      return run();
    } finally {
      this.leafUse = leafUse;
    }
  }

  clearLastFound(): void {
    this.lastFound = null;
    this.lastRecord = NOT_PACKED;
  }
}
