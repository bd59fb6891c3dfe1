/**
 * Rolls back this node's latest writes to a key by restoring the original entries, with their original dots.
 *
 * The alternative is a compensating write (`undo.ts`), which restores removed entries under new dots. If another
 * coordinator is replacing the original at that moment, the restored entry would survive that write or hide it. Here
 * the original itself returns, so other nodes' writes to it keep their effect.
 *
 * There are three ways, which differ in what happens to the dots of the rolled-back writes:
 * - `erase` is for writes that no other node has accepted. Their dots stay in the context, as writes without effect.
 * - `drop` is for writes that another node may have. Their dots leave the context, as if a crash had lost them, so that
 *   the writes can still be merged in from such a node.
 * - `rewind` is for the writes of a command that is still running, which neither another node nor the disk has got. The
 *   key gets exactly its former state, and later writes continue as if these had never happened.
 *
 * In every way, the entries that the writes added are gone, and the rollback itself adds no dot to the context.
 */
import { assert } from '../../base/assert.ts';
import { Context } from '../../causality/context.ts';
import { subtractDecimals } from '../../crdt/core/decimals.ts';
import { Entry } from '../../crdt/core/entry.ts';
import { LARGE_BYTES } from '../../crdt/core/recent-events.ts';
import { dropBelowFloor, isVoid } from '../../crdt/flush-floor.ts';
import { runField, sumPayload, sumText } from '../../crdt/state/counter.ts';
import { copyEntry, type Erasure, KeyState } from '../../crdt/state/state.ts';
import type { EditableKeyspace } from '../in-place/editable-keyspace.ts';
import { recordErasure, recordForget, recordState } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { expandToState, refreshView } from '../memory/simple-forms.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import type { UndoRecord } from '../memory/undo-log.ts';

/** What happens to the dots of rolled-back writes. The header of this file describes both modes. */
type RollbackMode = 'erase' | 'drop';

/** The value of `UndoRecord.run` for a write that is not an increment of a string counter. */
const NO_RUN = 0;
/** The value of `UndoRecord.previousStep` for an increment that has no earlier sum to restore. */
const NO_PREVIOUS_STEP = 0;

/**
 * Rolls back the latest writes to one key, and journals the rollback. Returns false, with nothing changed, if the
 * caller must use a compensating write instead. The key must not be sent to another node until the journal has the
 * rollback on disk, because a crash before that would revive the writes.
 * @param writes The undo records of the writes, the latest first. Their key must be entirely in memory.
 */
export function erase(keys: EditableKeyspace, writes: readonly UndoRecord[], mode: RollbackMode = 'erase'): boolean {
  const { key, slot } = writes[0].o;
  const db = keys.databases[writes[0].o.db];
  // A flush has left nothing of the writes up to its floor, not even their dots.
  const changes = writes.filter((change) => change.to > db.floor);
  if (changes.length === 0) return true;
  assert(
    changes.every((change) => change.o.key === key && change.o.db === db.index),
    'writes that are rolled back together belong to one key',
  );
  assert(
    changes.every((change, index) => index === 0 || change.to < changes[index - 1].to),
    'writes that are rolled back together are ordered with the latest first',
  );
  assert(keys.isResident(db, key, slot), 'a key is entirely in memory when its writes are rolled back');

  const storedKey = keys.ensureObject(db, key, slot);
  if (!areLatestChanges(storedKey, changes) || !changes.every(isExact)) return false;
  const state = expandToState(storedKey);
  // Try increments on a copy first, because only the rollback itself shows whether a later increment has replaced one.
  if (changes.some(isIncrement) && !restoreEntries(state.clone(), changes, keys.actor, db.floor)) return false;

  const contextBefore = state.context;
  const contextHashBefore = contextBefore.hash();
  const dropsDots = mode === 'drop';
  const timestamps = changes.map((change) => change.to);
  restoreEntries(state, changes, keys.actor, db.floor);
  state.forgetEvents(keys.actor, timestamps, dropsDots);
  assert(
    changes.every((change) => entriesAddedBy(state, change, keys.actor).length === 0),
    'no entry of a rolled-back write remains in the key',
  );
  if (dropsDots) {
    state.context = contextWithout(contextBefore, changes, keys.actor);
    assert(
      timestamps.every((timestamp) => !state.context.has(keys.actor, timestamp)),
      'the dot of a dropped write leaves the context, so that the write can be merged in from another node',
    );
  } else {
    assert(state.context.hash() === contextHashBefore, 'erasing a write leaves the context of its key unchanged');
  }
  // As after a restart, later writes must not claim to follow the dropped ones, and counters start new sums.
  if (dropsDots) keys.chainStart = keys.clock.current();

  if (state.bytes >= LARGE_BYTES && listsEveryRemovedEntry(keys, changes, dropsDots)) {
    recordErasure(keys.journal.w, db.index, key, describeErasure(state, contextBefore, changes, keys.actor));
  } else {
    // Replaying a state merges it, which can't restore removed entries. So the replay must forget the key first.
    recordForget(keys.journal.w, db.index, key);
    recordState(keys.journal.w, db.index, key, state);
  }
  refreshView(storedKey, keys.scope.now);
  keys.afterChange(db, storedKey);
  return true;
}

/**
 * Gives a key the state that it had before the running command's writes. Nothing is journaled, so the caller must take
 * the records of these writes out of the journal and the outbox.
 * @param writes The undo records of the writes, the latest first. The leaves that they have used must be in memory.
 */
export function rewind(keys: EditableKeyspace, writes: readonly UndoRecord[]): void {
  const { key, slot } = writes[0].o;
  const db = keys.databases[writes[0].o.db];
  const changes = writes.filter((change) => change.to > db.floor);
  if (changes.length === 0) return;
  const storedKey = keys.ensureObject(db, key, slot);
  const state = expandToState(storedKey);
  const isRestored = restoreEntries(state, changes, keys.actor, db.floor);
  assert(isRestored, 'no other write has come between the writes of a running command');
  const timestamps = changes.map((change) => change.to);
  state.forgetEvents(keys.actor, timestamps, true);
  const { context, rememberedRemovals } = changes.findLast((change) => change.before !== null)?.before ?? state;
  state.context = context.without(dotsSince(changes, keys.actor));
  state.rememberedRemovals = rememberedRemovals;
  refreshView(storedKey, keys.scope.now);
  keys.afterChange(db, storedKey);
}

/**
 * Groups undo records by key. Each resulting list has the latest write first.
 * @param commands The latest undo record of each command, with the latest command first.
 */
export function changesByKey(commands: readonly (UndoRecord | null)[]): UndoRecord[][] {
  const changes: UndoRecord[] = [];
  for (const latest of commands) for (let change = latest; change !== null; change = change.next) changes.push(change);
  return [...Map.groupBy(changes, ({ o }) => `${o.db}:${o.key}`).values()];
}

/** Repeats a rollback from its journal record, unless a flush has since deleted all the writes that it concerns. */
export function replayErasure(keys: EditableKeyspace, db: Database, key: string, erasure: Erasure): void {
  dropBelowFloor(erasure.remainder, db.floor);
  if (erasure.seen.highest() <= db.floor) return;
  const storedKey = keys.ensureObject(db, key, keys.groups.slotOf(key));
  expandToState(storedKey).rewind(erasure);
  refreshView(storedKey, keys.scope.now);
  keys.afterChange(db, storedKey);
}

/** Returns true if `changes` are the key's most recent undo records, with none left out. */
function areLatestChanges(storedKey: StoredKey, changes: readonly UndoRecord[]): boolean {
  let expected = storedKey.changes;
  for (const change of changes) {
    if (change !== expected) return false;
    expected = change.earlier;
  }
  return true;
}

/** Returns true if the undo record still describes exactly what its write added and removed. */
function isExact(change: UndoRecord): boolean {
  return change.restoredAs === null && !change.isRewritten;
}

/** Returns true if the write incremented a string counter. Increments of a collection's items do not count. */
function isIncrement(change: UndoRecord): boolean {
  return change.run !== NO_RUN;
}

/** Returns the entries that the write added and that the state still has. */
function entriesAddedBy(state: KeyState, change: UndoRecord, actor: number): Entry[] {
  const fields = isIncrement(change) ? [runField(actor, change.run)] : change.fields;
  return fields.flatMap((field) => state.find(field, actor, change.to) ?? []);
}

/**
 * Removes the entries that the writes added, and restores the entries that they removed, unless a flush has deleted
 * those. Returns false, leaving the state partly changed, if a write has replaced the entry of an increment since.
 */
function restoreEntries(state: KeyState, changes: readonly UndoRecord[], actor: number, flushFloor: number): boolean {
  for (const change of changes) {
    const added = entriesAddedBy(state, change, actor);
    if (isIncrement(change) && added.length === 0) {
      // A flush deletes a run of increments as a whole if the run began before the flush.
      if (change.run <= flushFloor || change.isFlushed) continue;
      return false;
    }
    for (const entry of added) state.removeOne(entry.field, entry.actor, entry.hlc);
    const removed = isIncrement(change) ? stepBefore(added[0], change) : change.displaced;
    for (const entry of removed) {
      if (!isVoid(entry, entry.hlc, flushFloor)) state.insert(copyEntry(entry));
    }
  }
  return true;
}

/**
 * Returns the counter entry that an increment replaced with `step`, as a list of at most one entry. If the undo record
 * has only that entry's timestamp, its sum is computed by subtracting the increment from `step`.
 */
function stepBefore(step: Entry, { previousStep, incrementBy }: UndoRecord): Entry[] {
  if (typeof previousStep !== 'number') return [previousStep];
  if (previousStep === NO_PREVIOUS_STEP) return [];
  const { data, num } = sumPayload(subtractDecimals(sumText(step), String(incrementBy)));
  return [new Entry(step.field, step.actor, previousStep, data, num)];
}

/**
 * Returns `context` without the actor's dots from the earliest of the writes onwards. It also removes the dots that
 * this node counted as seen only because one of the writes replaced them.
 */
function contextWithout(context: Context, changes: readonly UndoRecord[], actor: number): Context {
  let remaining = context.without(dotsSince(changes, actor));
  for (const { unseen } of changes) {
    if (unseen !== null) remaining = remaining.without(unseen);
  }
  return remaining;
}

/** Returns the actor's dots from the interval of the earliest of the writes onwards. */
function dotsSince(changes: readonly UndoRecord[], actor: number): Context {
  return Context.of(actor, changes[changes.length - 1].from, Number.MAX_SAFE_INTEGER);
}

/**
 * Returns true if the undo records list every entry that the rollback removes. Only then can the journal store the
 * rollback as a short erasure record in place of the key's whole state.
 */
function listsEveryRemovedEntry(keys: EditableKeyspace, changes: readonly UndoRecord[], dropsDots: boolean): boolean {
  if (changes.some((change) => change.covers !== null || isIncrement(change))) return false;
  // A later write without an undo record, such as an expiry, would lose its dot together with the dropped writes.
  const mayDropUnrecordedWrite = dropsDots && keys.ownEvents.lastUnrecordedTimestamp > changes.at(-1)!.to;
  return !mayDropUnrecordedWrite;
}

/** Returns the journal's description of a finished rollback: the entries that it removed, and those it restored. */
function describeErasure(
  state: KeyState,
  contextBefore: Context,
  changes: readonly UndoRecord[],
  actor: number,
): Erasure {
  const added = changes.flatMap((change) => change.fields.map((field) => ({ field, actor, hlc: change.to })));
  const remainder = new KeyState(state.context);
  remainder.rememberedRemovals = state.rememberedRemovals;
  for (const entry of changes.flatMap((change) => change.displaced)) {
    if (state.find(entry.field, entry.actor, entry.hlc) !== null) remainder.insert(copyEntry(entry));
  }
  return { seen: contextBefore, added, remainder };
}
