/**
 * Applies changes that do not come from this node's own commands: events (single writes) and whole key states, either
 * received from other nodes or replayed from the journal. It also drops keys that this node no longer has to hold.
 *
 * Nothing here creates a new event, and applying a change twice has no further effect. Everything with a timestamp up
 * to the database's flush floor is ignored, because a flush has deleted it.
 */

import { breaks } from '../../base/planted-bugs.ts';
import { type KeyEvent, removalTestOf } from '../../crdt/core/event.ts';
import { NONE, REGISTER, STRING } from '../../crdt/core/kinds.ts';
import type { MissedEvents } from '../../crdt/core/recent-events.ts';
import { dropBelowFloor, eventAboveFloor } from '../../crdt/flush-floor.ts';
import { joinInto } from '../../crdt/state/join.ts';
import { copyEntry, KeyState } from '../../crdt/state/state.ts';
import type { EditableKeyspace } from '../in-place/editable-keyspace.ts';
import type { PackedCounters } from '../in-place/packed-counters.ts';
import { type CompactRecord, recordEvent, recordForget, recordState, recordStateBytes } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { canPack } from '../memory/packed-objects.ts';
import { COLLECTION, HAS_CONTEXT, isPackable } from '../memory/packed-records.ts';
import { expandToState, refreshView, setUnknown } from '../memory/simple-forms.ts';
import { NOT_PACKED } from '../memory/slab.ts';
import { COUNTER, RAW, type StoredKey, TEXT } from '../memory/stored-key.ts';
import type { UndoRecord } from '../memory/undo-log.ts';
import type { EventWriter } from './event-writer.ts';
import { keepsBytes, showInPlace } from './string-edits.ts';
import type { StringWriter } from './strings.ts';

type Keys = EditableKeyspace & {
  readonly writer: EventWriter;
  readonly strings: StringWriter;
  readonly counters: PackedCounters;
};

export class RemoteEvents {
  private readonly keys: Keys;

  constructor(keys: Keys) {
    this.keys = keys;
  }

  /**
   * Applies a compact overwrite record (a plain SET) from the journal or from the key's coordinator. These records are
   * the most frequent, so a packed key or a simple object is changed in place, without building an event.
   *
   * Returns false if the caller must use `replay`: the key has a more complex state, or the overwrite does not directly
   * follow the key's last write.
   * @param record The parsed record, whose offsets refer to `buf`.
   */
  replayOverwrite(db: Database, record: CompactRecord, buf: Buffer, slot: number): boolean {
    const { keys } = this;
    const { keyStart, keyEnd, actor, to, from, deadline, valueStart, end: valueEnd } = record;
    if (to <= db.floor) {
      keys.absences.onFlushedWrite(db, buf.latin1Slice(keyStart, keyEnd));
      return true;
    }
    const start = Math.max(record.start, db.floor);
    if (isPackable(keyEnd - keyStart, valueEnd - valueStart)) {
      const { packed } = keys;
      let address = packed.find(db.index, buf, keyStart, keyEnd);
      if (address !== NOT_PACKED) {
        if (packed.flags(address) & (COLLECTION | COUNTER | HAS_CONTEXT)) return false;
        if (packed.to(address) !== from || packed.actor(address) !== actor || packed.from(address) !== start)
          return false;
        address = keys.residents.setRecordValue(db, address, deadline, buf, valueStart, valueEnd);
        packed.setTo(address, to);
      } else if (!keys.packed.slab.isFull && keys.isUnknownKey(db, buf, keyStart, keyEnd, slot)) {
        address = keys.residents.newRecord(db, slot, buf, keyStart, keyEnd, deadline, buf, valueStart, valueEnd);
        packed.setTimestamps(address, actor, start, to);
      }
      if (address !== NOT_PACKED) {
        keys.clock.observe(to);
        keys.remoteChanges.note(slot);
        keys.afterRecordChange(address, packed.flags(address) & ~(RAW | TEXT));
        return true;
      }
    }
    const o = keys.ensureObject(db, buf.latin1Slice(keyStart, keyEnd), slot);
    if (!o.hasOneInterval || o.flags & COUNTER) return false;
    if (o.to === 0) {
      o.actor = actor;
      o.from = start;
    } else if (o.actor !== actor || o.from !== start || o.to !== from) return false;
    keys.clock.observe(to);
    keys.remoteChanges.note(slot);
    o.to = to;
    o.type = STRING;
    o.value = buf.latin1Slice(valueStart, valueEnd);
    o.deadline = deadline;
    keys.afterChange(db, o);
    return true;
  }

  /**
   * Applies a compact record of an increment to a packed counter, without building an event. Returns false if the
   * caller must use `replay`.
   * @param step The parsed record, whose offsets refer to `buf`.
   * @param before The hash of the context that the write was based on, or null to skip that check. It is checked only
   *   if the key has seen writes other than this series of increments.
   */
  replayStep(db: Database, step: CompactRecord, buf: Buffer, slot: number, before: number | null): boolean {
    const { keys } = this;
    const { keyStart, keyEnd, actor, to, from, start: runStart, sum } = step;
    if (to <= db.floor) {
      keys.absences.onFlushedWrite(db, buf.latin1Slice(keyStart, keyEnd));
      return true;
    }
    if (runStart <= db.floor) return false;
    const { packed } = keys;
    const address = keys.packedForm(db, buf, keyStart, keyEnd, slot);
    const isNext =
      address === NOT_PACKED
        ? from < runStart &&
          !packed.slab.isFull &&
          isPackable(keyEnd - keyStart, 0) &&
          keys.isUnknownKey(db, buf, keyStart, keyEnd, slot)
        : (packed.flags(address) & COUNTER) !== 0 && packed.actor(address) === actor && packed.to(address) === from;
    if (isNext && (address === NOT_PACKED || packed.from(address) === runStart - 1)) {
      keys.clock.observe(to);
      keys.remoteChanges.note(slot);
      keys.strings.putCounter(db, address, buf, keyStart, keyEnd, slot, actor, runStart, to, sum);
      return true;
    }
    return address !== NOT_PACKED && keys.counters.applyStep(db, address, step, before);
  }

  /**
   * Applies an event from another node or from the journal. Applying an event twice has no further effect.
   * @param again If true, the event's removals are applied even if the key has already seen the event.
   * @param isOriginal False if the event lacks the removals of the write that it stands for, and so must not be passed
   *   on.
   */
  replay(db: Database, key: string, whole: KeyEvent, again = false, isOriginal = true): void {
    const { keys } = this;
    if (whole.to <= db.floor) {
      keys.absences.onFlushedWrite(db, key);
      return;
    }
    const event = eventAboveFloor(whole, db.floor);
    keys.clock.observe(event.to);
    const slot = this.keys.groups.slotOf(key);
    const o = keys.ensureObject(db, key, slot);
    if (event.actor === o.actor && o.hasOneInterval && event.to <= o.to && event.to > o.from) return;
    const s = expandToState(o);
    if (!again && s.context.has(event.actor, event.to)) {
      refreshView(o, keys.scope.now);
      return;
    }
    // An event that replaces the whole key needs no leaves, unless an earlier write may still be undone.
    if (s.absent !== null && (o.changes !== null || !event.covers?.covers(s.context)))
      keys.partialKeys.requireLeaves(o, event);
    keys.remoteChanges.note(slot);
    if (o.changes !== null) {
      const takes = removalTestOf(event);
      const hasMet = ({ fields, to: hlc }: UndoRecord) =>
        event.covers?.has(keys.actor, hlc) || fields.some((field) => takes({ field, actor: keys.actor, hlc }));
      keys.undoLog.noteKnownElsewhere(o, hasMet);
    }
    // An undo must not restore entries that this event removes as well. The key may have thousands of undo records, so
    // they are searched only if the event may remove an entry that is already gone.
    if (o.changes !== null && removesMissingEntries(s, event))
      keys.undoLog.dropDisplaced(o, keys.actor, removalTestOf(event));
    const isShown = showInPlace(o, s, event);
    const hasSameBytes = keepsBytes(o, s, event);
    const isWhole = s.apply(event, isOriginal && keys.outbox !== null);
    if (event.covers !== null) keys.writer.compactSoleContext(o, isWhole && event.actor === keys.actor);
    if (!isShown) refreshView(o, keys.scope.now, hasSameBytes);
    keys.afterChange(db, o);
  }

  /**
   * Applies and journals up to `most` events that another replica has and this replica lacks. Returns false once
   * `missed` is exhausted. The key must be in memory.
   */
  catchUp(db: Database, key: string, slot: number, missed: MissedEvents, most = Number.POSITIVE_INFINITY): boolean {
    const { keys } = this;
    for (let n = 0; n < most; n++) {
      const event = missed.next();
      if (event === null) return false;
      const o = keys.objectOf(db, key, slot);
      const seen = o?.state?.context ?? o?.context();
      if (event.to <= db.floor) keys.absences.onFlushedWrite(db, key);
      if (event.to <= db.floor || seen?.has(event.actor, event.to)) continue;
      missed.hasNewerState = true;
      this.replay(db, key, event);
      keys.remoteChanges.noteMerge(slot);
      recordEvent(keys.journal.w, db.index, key, event);
    }
    return true;
  }

  /**
   * Merges another replica's state of a key into the local state. Returns true if that state had writes that this node
   * had not seen.
   * @param record How to journal the state: its encoded bytes if the caller has them, true to encode it here, or false
   *   if it is being replayed from the journal.
   */
  joinState(db: Database, key: string, slot: number, state: KeyState, record: boolean | Buffer): boolean {
    const { keys } = this;
    const highest = state.context.highest();
    if (highest > 0 && highest <= db.floor) keys.absences.onFlushedWrite(db, key);
    dropBelowFloor(state, db.floor);
    if (state.context.highest() <= db.floor) return false;
    const o = keys.ensureObject(db, key, slot);
    const s = expandToState(o);
    const before = s.context.hash();
    const gone = s.rememberedRemovals?.size ?? 0;
    // Equal contexts mean that there is nothing to merge. If one copy has lost an entry through damage, a merge would
    // spread the loss as a deletion.
    if (before === state.context.hash() && (state.rememberedRemovals?.size ?? 0) === 0 && !breaks.joinsLosses) {
      // In a replay, a state with the same context and another checksum is a repair that replaced a damaged copy.
      const isRepair = !record && s.checksum() !== state.checksum();
      if (isRepair) o.state = state.clone();
      refreshView(o, keys.scope.now);
      if (isRepair) keys.afterChange(db, o);
      return false;
    }
    keys.clock.observe(state.context.highest());
    const sum = breaks.joinsLosses ? s.checksum() : 0;
    // An undo must not restore entries that the sender has removed too. If the sender has our write, that write may be
    // the only reason why the entry is missing there, so the entry stays restorable.
    if (o.changes !== null)
      keys.undoLog.dropDisplaced(
        o,
        keys.actor,
        (e, by) =>
          (state.context.has(e.actor, e.hlc) || state.remembersRemoval(e)) &&
          !state.context.has(keys.actor, by.to) &&
          state.find(e.field, e.actor, e.hlc) === null,
      );
    keys.undoLog.noteKnownElsewhere(o, (c) => state.context.has(keys.actor, c.to));
    joinInto(s, state);
    if (breaks.joinsByTimestamp) keepLatest(s);
    const newerState = s.context.hash() !== before || (breaks.joinsLosses && s.checksum() !== sum);
    if (newerState) {
      keys.remoteChanges.note(slot);
      keys.remoteChanges.noteMerge(slot);
    }
    if (newerState || (s.rememberedRemovals?.size ?? 0) !== gone) {
      if (record === true) recordState(keys.journal.w, db.index, key, state);
      else if (record !== false) recordStateBytes(keys.journal.w, db.index, key, record, 0, record.length);
      refreshView(o, keys.scope.now);
      keys.afterChange(db, o);
    } else refreshView(o, keys.scope.now);
    return newerState;
  }

  /**
   * A fast path of `joinState` for a plain string that this node does not have yet. A new home replica receives
   * thousands of these. The decoded object is adopted as it is, and its bytes are copied into the journal.
   * @param fresh The decoded key, which is not in the keyspace yet. Its encoded state is buf[start, end).
   * @returns True if the key was stored, and false if a flush has deleted it. Null if this node already has a state for
   *   the key, in which case the caller must use `joinState`.
   */
  joinSimple(db: Database, fresh: StoredKey, buf: Uint8Array, start: number, end: number): boolean | null {
    const { keys } = this;
    if (fresh.to <= db.floor) {
      keys.absences.onFlushedWrite(db, fresh.key);
      return false;
    }
    if (keys.currentSlot(fresh.key, fresh.slot) !== fresh.slot) return null;
    if (fresh.from < db.floor) fresh.from = db.floor;
    const known = keys.objectOf(db, fresh.key, fresh.slot);
    const o = known ?? fresh;
    if (known === null) fresh.used = keys.scope.seconds;
    else {
      if (!o.hasOneInterval || o.to !== 0) return null;
      o.actor = fresh.actor;
      o.from = fresh.from;
      o.to = fresh.to;
      o.type = fresh.type;
      o.value = fresh.value;
      o.deadline = fresh.deadline;
    }
    keys.clock.observe(o.to);
    keys.remoteChanges.note(o.slot);
    keys.remoteChanges.noteMerge(o.slot);
    recordStateBytes(keys.journal.w, db.index, o.key, buf, start, end);
    if (known === null && canPack(o) && !keys.packed.slab.isFull) {
      keys.accounts.updateCounts(db, o);
      const address = keys.residents.packInto(o);
      keys.afterRecordChange(address, keys.packed.flags(address));
      return true;
    }
    if (known === null) keys.residents.addObject(keys.shard(db, o.slot), o);
    keys.afterChange(db, o);
    return true;
  }

  /**
   * Replaces a damaged copy of a key with another replica's state, which has the same context but different entries.
   * The states are not merged, because a merge would treat a lost entry as deleted.
   */
  replaceState(db: Database, key: string, slot: number, state: KeyState): void {
    const { keys } = this;
    dropBelowFloor(state, db.floor);
    const o = keys.ensureObject(db, key, slot);
    keys.remoteChanges.note(slot);
    keys.remoteChanges.noteMerge(slot);
    o.state = state.clone();
    o.olderContext = null;
    o.flags &= ~COUNTER;
    recordState(keys.journal.w, db.index, key, state);
    refreshView(o, keys.scope.now);
    keys.afterChange(db, o);
  }

  /**
   * Drops this node's copy of a key, such as a stray key that its home replicas now have, or a collected tombstone.
   * This is not a deletion: it creates no event, and nothing is sent to other nodes.
   * @param isJournaled True if the journal already has this change, as in a replay. A second record would follow the
   *   key's later writes in the journal, and would wipe them out at the next replay.
   */
  forgetKey(db: Database, o: StoredKey, isJournaled = false): void {
    const { keys } = this;
    if (!keys.absences.isEmpty) keys.absences.onHashChanged(db, o.key, o.contextHash(), 0);
    setUnknown(o);
    o.type = NONE;
    o.value = null;
    o.deadline = 0;
    o.flags &= ~(COUNTER | RAW | TEXT);
    if (!isJournaled) recordForget(keys.journal.w, db.index, o.key);
    keys.listener.muteChanges(() => keys.afterChange(db, o));
  }
}

/** Returns true if the event may remove an entry that the state `s` no longer has. */
function removesMissingEntries(s: KeyState, { covers, removes, removals }: KeyEvent): boolean {
  if (covers !== null || removals !== undefined) return true;
  return removes.some((e) => s.find(e.field, e.actor, e.hlc) === null);
}

/**
 * Removes all siblings except the latest (last write wins). This is a deliberate bug that only the test switch
 * `breaks.joinsByTimestamp` enables.
 */
function keepLatest(s: KeyState): void {
  let latest = s.get(REGISTER);
  for (let e = latest; e !== null; e = e.next) if (e.hlc > latest!.hlc) latest = e;
  const kept = new KeyState(s.context.clone());
  for (const e of s.entries()) if (e.field !== REGISTER || e.hlc === latest!.hlc) kept.insert(copyEntry(e));
  joinInto(s, kept);
}
