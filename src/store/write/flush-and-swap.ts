/**
 * Operations on whole databases. `FLUSHDB` raises the database's *flush floor*: every write with a timestamp up to the
 * floor counts as deleted, even if it arrives later. `SWAPDB` swaps the numbers by which clients select two databases.
 */

import { assert } from '../../base/assert.ts';
import type { EntryRef } from '../../crdt/core/event.ts';
import { dropBelowFloor } from '../../crdt/flush-floor.ts';
import { recordFlush, recordSwap } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { expandToState, refreshView } from '../memory/simple-forms.ts';
import {
  CHECKPOINTING,
  COUNTED,
  COUNTED_EXPIRES,
  DIRTY,
  ROW_EXISTS,
  ROW_EXPIRES,
  ROW_LIVE,
  type StoredKey,
} from '../memory/stored-key.ts';
import { FlushSurvivor } from './flush-survivors.ts';
import type { KeysWithEvents } from './general-path.ts';

export class WholeDatabases {
  /** Called after each swap, which may unblock clients (`server/execution/blocking`). */
  onSwap: () => void = () => {};
  /** Called after each flush. The checkpointer listens, because it must delete a flushed database's rows. */
  readonly onFlushed: ((db: Database) => void)[] = [];
  /** The number of flushes and swaps that commands have run on this node. The undo log can't roll back either. */
  flushesAndSwaps = 0;
  /** The swaps that no checkpoint has stored yet, oldest first, each with the number of its journal batch. */
  private recentSwaps: { batch: number; a: number; b: number }[] = [];
  private readonly keys: KeysWithEvents;

  constructor(keys: KeysWithEvents) {
    this.keys = keys;
  }

  /** Deletes all keys of a database by raising its flush floor to a new timestamp. */
  flush(db: Database): void {
    const { keys } = this;
    keys.requireAllKeys();
    this.flushesAndSwaps++;
    const floor = keys.clock.next();
    recordFlush(keys.journal.w, db.index, floor);
    // Keys that were written by a node whose clock is far ahead have timestamps above the new floor. They survive the
    // floor, so they are deleted explicitly.
    for (const o of this.partialAbove(db, floor)) o.state!.clear();
    const ahead = this.applyFlush(db, floor).filter((o) => !keys.isLogged(o.slot));
    for (const o of ahead) keys.writer.overwrite(db, o, []);
    if (ahead.length > 0) keys.listener.onBackgroundWrite?.();
  }

  /**
   * Applies a flush from another node. Writes with timestamps above `floor` survive.
   * @param until This node's own writes up to this timestamp are deleted too. They were made before the flush arrived
   *   and may depend on flushed data, as an `APPEND` does, so the flush is ordered after them.
   */
  flushBelow(db: Database, floor: number, until = 0): void {
    const { keys } = this;
    assert(
      this.partialAbove(db, floor).length === 0,
      'keys that survive a flush are entirely in memory, because the flush deletes all rows',
    );
    recordFlush(keys.journal.w, db.index, floor);
    const isVoid = (e: EntryRef) => e.actor === keys.actor && e.hlc <= until;
    const survivors: FlushSurvivor[] = [];
    const look = (o: StoredKey) =>
      keys.writesChanges && !keys.isLogged(o.slot) && survivors.push(new FlushSurvivor(keys, o, floor));
    for (const o of this.applyFlush(db, floor, look)) {
      if (keys.isLogged(o.slot)) continue;
      const removes: EntryRef[] = [];
      for (const e of o.toState().entries())
        if (isVoid(e)) removes.push({ field: e.field, actor: e.actor, hlc: e.hlc });
      // Undoing a later write must not restore one of these deleted writes.
      if (o.changes !== null) keys.undoLog.dropDisplaced(o, keys.actor, isVoid);
      for (let c = o.changes; c !== null; c = c.earlier) c.isFlushed ||= c.to <= until;
      if (removes.length > 0) keys.writer.commit(db, o, { removes });
    }
    for (const survivor of survivors) survivor.writeAgain(db);
    keys.listener.onBackgroundWrite?.();
  }

  /** Returns the keys that are only partly in memory and have writes above `floor`, which may survive the flush. */
  partialAbove(db: Database, floor: number): StoredKey[] {
    return this.keys.partialKeys.list().filter((o) => o.db === db.index && o.highestTimestamp() > floor);
  }

  /**
   * Sets the flush floor and drops everything up to it from memory. Returns the keys that have later writes.
   * @param look Called with each of those keys before the floor is applied to it.
   */
  applyFlush(db: Database, floor: number, look?: (o: StoredKey) => unknown): StoredKey[] {
    const { keys } = this;
    keys.absences.beforeFlush(db);
    db.floor = floor;
    keys.clock.pass(floor);
    const kept: StoredKey[] = [];
    const { packed } = keys;
    // Each shard can be marked as completely in memory, because all rows that are still on disk count as flushed.
    for (let i = 0; i < db.shards.length; i++) {
      const shard = db.shards[i];
      if (shard.complete && shard.size === 0) continue;
      for (const o of shard.objects.values()) if (o.highestTimestamp() > floor) kept.push(o);
      for (const address of shard.records.values()) {
        if (packed.highestTimestamp(address) <= floor) continue;
        const o = packed.toObject(address);
        keys.packedUndo.unpack(address, o);
        kept.push(o);
      }
      keys.residents.clearShard(db, i, true);
    }
    keys.dirtyLists.dirty = keys.dirtyLists.dirty.filter((o) => o.db !== db.index);
    db.keys = 0;
    db.keysByPartition.fill(0);
    db.expires = 0;
    for (const o of kept) {
      look?.(o);
      this.keepSurvivor(db, o);
    }
    for (const hear of this.onFlushed) hear(db);
    return kept;
  }

  /**
   * Puts a key that survives a flush back into the keyspace, without its flushed entries. The checkpointer deletes the
   * key's row with all the others, and then writes it again.
   */
  private keepSurvivor(db: Database, o: StoredKey): void {
    const { keys } = this;
    o.cost = 0;
    o.flags &= ~(COUNTED | COUNTED_EXPIRES | DIRTY | CHECKPOINTING | ROW_EXISTS | ROW_LIVE | ROW_EXPIRES);
    const s = expandToState(o);
    dropBelowFloor(s, db.floor);
    s.rowChanges = null;
    refreshView(o, keys.scope.now);
    keys.residents.addObject(keys.shard(db, o.slot), o);
    keys.afterChange(db, o);
  }

  /** Swaps the numbers by which clients know two databases. */
  swap(a: number, b: number): void {
    const { keys } = this;
    this.flushesAndSwaps++;
    recordSwap(keys.journal.w, a, b);
    this.recentSwaps.push({ batch: keys.journal.latestBatch, a, b });
    this.applySwap(a, b);
  }

  /** Returns the databases' indexes by number at the end of a journal batch, and forgets the swaps up to it. */
  namesAfter(batch: number): number[] {
    const names = this.keys.databasesByNumber.map((db) => db.index);
    this.recentSwaps = this.recentSwaps.filter((swap) => swap.batch > batch);
    for (const { a, b } of this.recentSwaps.toReversed()) [names[a], names[b]] = [names[b], names[a]];
    return names;
  }

  applySwap(a: number, b: number): void {
    const { keys } = this;
    const t = keys.databasesByNumber[a];
    keys.absences.beforeSwap(t, keys.databasesByNumber[b]);
    keys.absences.beforeSwap(keys.databasesByNumber[b], t);
    keys.databasesByNumber[a] = keys.databasesByNumber[b];
    keys.databasesByNumber[b] = t;
    this.onSwap();
  }
}
