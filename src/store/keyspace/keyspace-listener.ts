/**
 * All that the keyspace tells the layers above it, which it can't import. A callback is null while nobody listens, so
 * that a change costs only one comparison then.
 */

import { NONE } from '../../crdt/core/kinds.ts';
import type { RecordAddress } from '../memory/slab.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import type { Database } from './database.ts';

export type ChangeCallback = (db: number, key: string) => void;

/** Hears of every change of what this node holds of a key, also of one that is none for clients. */
export interface KeyWatcher {
  onKey(db: number, key: string, slot: number, type: number): void;
  onRecord(address: RecordAddress): void;
}

export class KeyspaceListener {
  /** Set while there are indexes. */
  watcher: KeyWatcher | null = null;
  /**
   * A key has changed, whether through a command, its deadline or another node. Clients that wait for keys listen, and
   * clients that cache them. Set it with `listenToChanges`.
   */
  onKeyChanged: ChangeCallback | null = null;
  /** Called for each change of a key, with its name and class in keyspace notifications, and a hash's changed fields. */
  notify: ((db: Database, event: string, key: string, kind: string, fields?: readonly string[]) => void) | null = null;
  /** Are the names of changed fields worth collecting? */
  wantsFields = false;
  /** Called after a change that no command has made, or that a repeated command has made. */
  onBackgroundWrite: (() => void) | null = null;
  /** A lookup has found an expired key, which must be removed now. */
  onExpiredKeyFound: ((db: Database, o: StoredKey) => void) | null = null;
  /** None of a key's changes can be undone any more. */
  onChangesFinal: ((o: StoredKey) => void) | null = null;
  /** A key has come from disk. */
  onLoaded: ((o: StoredKey) => void) | null = null;
  /** A key is about to leave memory. */
  onUnload: ((o: StoredKey) => void) | null = null;
  onUnloadRecord: ((address: RecordAddress) => void) | null = null;
  private readonly changeCallbacks = new Set<ChangeCallback>();

  /** A command has replaced a key as a whole. @param oldType `NONE` if there was no such key */
  notifyOverwrite(db: Database, key: string, oldType: number, newType: number): void {
    if (this.notify === null || oldType === NONE) return;
    this.notify(db, 'overwritten', key, 'o');
    if (oldType !== newType) this.notify(db, 'type_changed', key, 'c');
  }

  /** Adds a callback to those that `onKeyChanged` calls, or removes it. */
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

  /** Runs something that looks like a change of keys but changes none for clients. */
  muteChanges(run: () => void): void {
    const { onKeyChanged } = this;
    this.onKeyChanged = null;
    run();
    this.onKeyChanged = onKeyChanged;
  }
}
