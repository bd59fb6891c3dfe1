/**
 * Decides when large collections are checkpointed ahead of the other keys. Their journal records take nearly as long to
 * replay as they took to execute, and the replay must first read all their leaves. Their changed leaves also can't
 * leave memory before a checkpoint.
 */

import { tunable } from '../../base/tunable.ts';
import type { Journal } from '../journal/journal.ts';
import { LARGE_KEY_BYTES } from '../keyspace/key-accounts.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { CHECKPOINTING, contentBytes, DIRTY, type StoredKey } from '../memory/stored-key.ts';

/** The journal must have grown by at least this many bytes since large collections were last checkpointed. */
const DUE_BYTES = tunable('large-checkpoint-bytes', 8 * 1024 * 1024, 256);
/** The journal must also have grown by this share of the collections' size, since all of it may be written again. */
const DUE_SHARE = 1 / 4;
/** If at most this many keys are dirty, a full checkpoint runs instead, since only that can truncate the journal. */
const FEW_KEYS = tunable('large-checkpoint-few-keys', 20_000, 1);

export class LargeCheckpoints {
  /** The journal's backlog in bytes after the last checkpoint of large collections. */
  private backlogBytes = 0;
  private readonly keys: Keyspace;
  private readonly journal: Pick<Journal, 'backlogBytes'>;
  /** Returns true if memory is so short that a checkpoint must make room. */
  private readonly isMemoryShort: () => boolean;

  constructor(keys: Keyspace, journal: Pick<Journal, 'backlogBytes'>, isMemoryShort: () => boolean) {
    this.keys = keys;
    this.journal = journal;
    this.isMemoryShort = isMemoryShort;
  }

  /**
   * Returns the large collections with changes that are not in rows yet. A partly loaded key always counts as large.
   */
  unwritten(): StoredKey[] {
    const { accounts, partialKeys } = this.keys;
    if (accounts.largeKeys.size === 0 && partialKeys.isEmpty) return [];
    const all = new Set([...accounts.largeKeys, ...partialKeys.list()]);
    return [...all].filter((o) => o.flags & (DIRTY | CHECKPOINTING) && o.state?.hasItems);
  }

  get isDue(): boolean {
    const states = this.unwritten().map((o) => o.state!);
    if (states.length === 0) return false;
    // A key with a damaged leaf can't be healed until it has been checkpointed (`KeyCache.giveUp`).
    if (this.isMemoryShort() || states.some((s) => s.absent?.isDamaged)) return true;
    const bytes = states.reduce((sum, s) => sum + contentBytes(s), 0);
    const grown = this.journal.backlogBytes - this.backlogBytes;
    return LARGE_KEY_BYTES.isReachedBy(bytes) && grown >= bytes * DUE_SHARE && DUE_BYTES.isReachedBy(grown);
  }

  /** True if so few keys are dirty that a full checkpoint takes hardly longer. */
  get takesOthersAlong(): boolean {
    const { dirty, dirtyRecords } = this.keys.dirtyLists;
    return !FEW_KEYS.isExceededBy(dirty.length + dirtyRecords.length);
  }

  /**
   * Records that the large collections have been checkpointed.
   * @param droppedJournal true after a full checkpoint, when all of the remaining backlog counts as new growth
   */
  noteCheckpointed(droppedJournal: boolean): void {
    this.backlogBytes = droppedJournal ? 0 : this.journal.backlogBytes;
  }
}
