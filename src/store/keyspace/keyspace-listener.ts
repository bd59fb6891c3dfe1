/**
 * The callbacks through which the keyspace notifies the layers above it, which it cannot import. A callback is null
 * while nothing listens, so that an unused callback costs only one comparison per change.
 */

import { NONE } from '../../crdt/core/kinds.ts';
import type { RecordAddress } from '../memory/slab.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import type { Database } from './database.ts';

export type ChangeCallback = (db: number, key: string) => void;

/** Observes every change to this node's copy of a key, including internal changes that clients cannot see. */
export interface KeyWatcher {
  onKey(db: number, key: string, slot: number, type: number): void;
  onRecord(address: RecordAddress): void;
  /** Called when a key is about to get another slot than `formerSlot`. The key can be loaded once it has. */
  onMove(db: number, key: string, formerSlot: number): void;
}

export class KeyspaceListener {
  /** The observer that keeps search indexes up to date. Null while there are no indexes. */
  watcher: KeyWatcher | null = null;
  /**
   * Called when a command, an expiry or a write from another node has changed a key. Blocked clients and client-side
   * caching depend on this callback. Set it with `listenToChanges`.
   */
  onKeyChanged: ChangeCallback | null = null;
  /**
   * Called to publish a keyspace notification. `event` is the event's name, `kind` is its class letter in
   * `notify-keyspace-events`, and `fields` lists the changed fields of a hash.
   */
  notify: ((db: Database, event: string, key: string, kind: string, fields?: readonly string[]) => void) | null = null;
  /**
   * Null unless an expired key of a key group is being removed. That removal is a log entry of its own, even if a
   * command has found the key. So the functions that publish its notifications wait here for that entry's commit.
   */
  removalEffects: (() => void)[] | null = null;
  /** True if keyspace notifications include the names of changed hash fields, so that writers must collect them. */
  wantsFields = false;
  /**
   * Called after a write outside of the normal command path, such as an expiry, an eviction, or a suspended command
   * that has run again. The cluster uses it to replicate the write.
   */
  onBackgroundWrite: (() => void) | null = null;
  /** Called when a lookup has found an expired key. The callback must remove the key at once. */
  onExpiredKeyFound: ((db: Database, o: StoredKey) => void) | null = null;
  /** Called when none of a key's changes can be undone any more. */
  onChangesFinal: ((o: StoredKey) => void) | null = null;
  /** Called when a key has been loaded from disk. */
  onLoaded: ((o: StoredKey) => void) | null = null;
  /** Called just before an object (`onUnload`) or a packed key (`onUnloadRecord`) is removed from memory. */
  onUnload: ((o: StoredKey) => void) | null = null;
  onUnloadRecord: ((address: RecordAddress) => void) | null = null;
  private readonly changeCallbacks = new Set<ChangeCallback>();

  /**
   * Publishes the `overwritten` notification, and `type_changed` if it applies, after a command has replaced a whole
   * key.
   * @param oldType `NONE` if the key did not exist, in which case nothing is published
   */
  notifyOverwrite(db: Database, key: string, oldType: number, newType: number): void {
    if (this.notify === null || oldType === NONE) return;
    this.notify(db, 'overwritten', key, 'o');
    if (oldType !== newType) this.notify(db, 'type_changed', key, 'c');
  }

  /** Subscribes `callback` to `onKeyChanged` if `isWanted` is true, and unsubscribes it otherwise. */
  listenToChanges(callback: ChangeCallback, isWanted: boolean): void {
    if (this.changeCallbacks.has(callback) === isWanted) return;
    if (isWanted) this.changeCallbacks.add(callback);
    else this.changeCallbacks.delete(callback);
    const all = [...this.changeCallbacks];
    if (all.length < 2) this.onKeyChanged = all[0] ?? null;
    else
      this.onKeyChanged = (db, key) => {
        for (const one of all) one(db, key);
      };
  }

  /** Calls `run` with `onKeyChanged` disabled. Use this for internal changes to keys that clients cannot observe. */
  muteChanges(run: () => void): void {
    const { onKeyChanged } = this;
    this.onKeyChanged = null;
    run();
    this.onKeyChanged = onKeyChanged;
  }
}
