/**
 * Writes strings and counters for this node's commands. This is the hot path of SET and INCR.
 *
 * Nearly all writes change a *packed* key (a record of bytes outside of the JavaScript heap) in place, and append a
 * compact record to the journal. The others are general events (`event-writer.ts`), some of which are also applied to
 * packed keys (`shared-strings.ts`, `packed-counters.ts`). Only `set` also changes a `StoredKey` object without
 * building an event.
 *
 * A *register* is the entry that holds a string's value, and a *deadline* is an expiry time. A counter consists of
 * *runs*: each is a series of one actor's increments, stored as one *step* entry with their sum
 * (docs/internals/CAUSALITY.md).
 */

import { ByteWriter } from '../../base/bytes.ts';
import { parseInteger } from '../../base/integer.ts';
import { CHUNK_BYTES, MAX_RAISED } from '../../base/limits.ts';
import { addDecimals } from '../../crdt/core/decimals.ts';
import { registerName } from '../../crdt/core/dot-names.ts';
import type { Entry } from '../../crdt/core/entry.ts';
import type { Addition, EntryRef } from '../../crdt/core/event.ts';
import { INCREMENT, NONE, RAISED, RECORD, REGISTER, STRING } from '../../crdt/core/kinds.ts';
import { basisOf, runField, runStart, sumPayload, sumText } from '../../crdt/state/counter.ts';
import { foundDeadline } from '../../crdt/state/key-deadline.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import { chunkField, hasChunks } from '../../crdt/strings/chunks.ts';
import { isEdited } from '../../crdt/strings/edit-log.ts';
import type { Edit } from '../../crdt/strings/edits.ts';
import type { EditableKeyspace } from '../in-place/editable-keyspace.ts';
import type { PackedCounters } from '../in-place/packed-counters.ts';
import type { SharedStrings } from '../in-place/shared-strings.ts';
import { recordEvent, recordOverwrite, recordOverwriteBytes, recordStep } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { COLLECTION, HAS_CONTEXT, HAS_ENTRIES, isPackable } from '../memory/packed-records.ts';
import { expandToState, setUnknown } from '../memory/simple-forms.ts';
import { NEEDS_OBJECT, NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { COUNTER, RAW, type StoredKey, TEXT } from '../memory/stored-key.ts';
import { type LazyEntries, REGISTER_ONLY } from '../memory/undo-log.ts';
import { deadlineOf, refOf } from './collections.ts';
import type { EventWriter } from './event-writer.ts';
import type { StringEdits } from './string-edits.ts';

type Keys = EditableKeyspace & {
  readonly writer: EventWriter;
  readonly counters: PackedCounters;
  readonly sharedStrings: SharedStrings;
  readonly stringEdits: StringEdits;
};

const NO_ENTRIES: Entry[] = [];
/** An upper bound on the length of an integer as decimal text, in bytes. */
const DIGITS_BYTES = 24;
/** A reusable buffer in which a key and its new value are assembled. */
const scratch = ByteWriter.scratch(4096);

export class StringWriter {
  private readonly keys: Keys;

  constructor(keys: Keys) {
    this.keys = keys;
  }

  /**
   * Sets a packed string in place, as a fast path of `set`. The key is buf[keyStart, keyEnd), and the value is
   * buf[valueStart, valueEnd). Returns false, with nothing changed, if the caller must use `set`.
   * @param looks The flags RAW and TEXT of the new value, which decide what `OBJECT ENCODING` shows.
   */
  setBytes(
    db: Database,
    buf: Buffer,
    keyStart: number,
    keyEnd: number,
    slot: number,
    valueStart: number,
    valueEnd: number,
    deadline: number,
    looks = 0,
  ): boolean {
    const { keys } = this;
    if (!isPackable(keyEnd - keyStart, valueEnd - valueStart)) return false;
    const { packed, undoLog } = keys;
    const me = keys.actor;
    let address = packed.find(db.index, buf, keyStart, keyEnd);
    let displaced: Entry[] | LazyEntries = NO_ENTRIES;
    let from: number;
    let start: number;
    let to: number;
    if (address !== NOT_PACKED) {
      from = packed.to(address);
      const flags = packed.flags(address);
      // Only the general path reports the expiry of the key that a write replaces.
      if (!keys.isLiveRecord(address)) return false;
      // Only the general path tells the undo records of earlier writes about a write that has none.
      if (!undoLog.isRecording && keys.packedUndo.proxyOf(address) !== null) return false;
      if (flags & HAS_CONTEXT) {
        if (!keys.sharedStrings.canSet(address, valueEnd - valueStart)) return false;
        to = this.keys.clock.next();
        address = keys.sharedStrings.set(db, address, to, deadline, buf, valueStart, valueEnd);
        packed.setFlags(address, packed.flags(address) | looks);
        return true;
      }
      if (flags & COLLECTION || !keys.canFollow(packed.actor(address), from)) return false;
      // In a cluster, overwriting a counter must record which increments it has seen, and a compact record can't.
      if (flags & COUNTER && !keys.isSoleMember) return false;
      if (undoLog.isRecording) displaced = packed.entries(address);
      start = packed.from(address);
      to = this.keys.clock.next();
      address = keys.residents.setRecordValue(db, address, deadline, buf, valueStart, valueEnd);
      packed.setTo(address, to);
    } else {
      if (packed.slab.isFull || !keys.isUnknownKey(db, buf, keyStart, keyEnd, slot)) return false;
      to = this.keys.clock.next();
      from = start = to - 1;
      address = keys.residents.newRecord(db, slot, buf, keyStart, keyEnd, deadline, buf, valueStart, valueEnd);
      packed.setTimestamps(address, me, start, to);
    }
    keys.outbox?.add(slot, -1, null, keys.journal);
    recordOverwriteBytes(
      keys.journal.w,
      db.index,
      buf,
      keyStart,
      keyEnd,
      me,
      to,
      from,
      start,
      deadline,
      valueStart,
      valueEnd,
    );
    keys.afterRecordChange(address, (packed.flags(address) & ~(RAW | TEXT | COUNTER)) | looks);
    if (undoLog.isRecording) keys.packedUndo.noteEvent(address, from, to).noteOverwrite(displaced, REGISTER_ONLY);
    return true;
  }

  /**
   * Stores a value that was computed from the key's present value, like `setBytes`. The key keeps its deadline. Returns
   * false, with nothing changed, if the key can't be written in packed form.
   * @param address The key's packed record, from `Keyspace.editableString`.
   */
  setDerivedBytes(
    db: Database,
    buf: Buffer,
    keyStart: number,
    keyEnd: number,
    slot: number,
    address: RecordAddress,
    value: Uint8Array,
  ): boolean {
    const { keys } = this;
    const { packed } = keys;
    if (address === NEEDS_OBJECT || value.length > CHUNK_BYTES) return false;
    scratch.reset();
    scratch.copy(buf, keyStart, keyEnd);
    const start = scratch.pos;
    scratch.bytes(value);
    const deadline = address === NOT_PACKED ? 0 : packed.deadline(address);
    return this.setBytes(db, scratch.buf, 0, start, slot, start, scratch.pos, deadline, RAW);
  }

  /**
   * Adds `delta` to a packed integer, or creates a packed counter, and returns the new value. Returns NaN, with nothing
   * changed, if the caller must use `increment` on the key's object.
   */
  incrementBytes(db: Database, buf: Buffer, keyStart: number, keyEnd: number, slot: number, delta: number): number {
    const { keys } = this;
    const { packed } = keys;
    const me = keys.actor;
    if (!isPackable(keyEnd - keyStart, DIGITS_BYTES)) return Number.NaN;
    let address = keys.packedForm(db, buf, keyStart, keyEnd, slot);
    let result = delta + 0;
    let from = 0;
    if (address === NOT_PACKED) {
      if (packed.slab.isFull || !keys.isUnknownKey(db, buf, keyStart, keyEnd, slot)) return Number.NaN;
    } else {
      const flags = packed.flags(address);
      from = packed.to(address);
      if (flags & COLLECTION || !keys.isLiveRecord(address)) return Number.NaN;
      const at = packed.valueStart(address);
      result += parseInteger(packed.bytes(address), at, at + packed.valueBytes(address));
      if (!Number.isSafeInteger(result)) return Number.NaN;
      const isChained = keys.canFollow(packed.actor(address), from);
      if (!isChained || (flags & COUNTER) === 0 || packed.from(address) < keys.runsSince) {
        // A single node has no concurrent increments, so it can write the result as a plain new value.
        const isOwn = isChained && keys.isSoleMember && (flags & COUNTER) === 0;
        if (isOwn && this.rewriteBytes(db, address, packed.deadline(address), String(result))) return result;
        if (!keys.counters.canIncrement(address, delta)) return Number.NaN;
        keys.counters.increment(db, address, this.keys.clock.next(), delta, result);
        return result;
      }
    }
    const to = this.keys.clock.next();
    if (address === NOT_PACKED) from = to - 1;
    keys.outbox?.add(slot, -1, null, keys.journal);
    const start = address === NOT_PACKED ? to : packed.from(address) + 1;
    recordStep(keys.journal.w, db.index, buf, keyStart, keyEnd, me, to, from, start, result);
    address = this.putCounter(db, address, buf, keyStart, keyEnd, slot, me, start, to, result);
    if (keys.undoLog.isRecording)
      keys.packedUndo.noteEvent(address, from, to).noteIncrement(delta, start, start === to ? 0 : from);
    else keys.undoLog.continueRun(keys.packedUndo.proxyOf(address)?.changes ?? null, start);
    return result;
  }

  /**
   * Stores `sum` in a packed counter, creating the counter if necessary, and returns its address. The caller writes the
   * journal record.
   * @param start The timestamp of the first increment in the counter's run.
   */
  putCounter(
    db: Database,
    address: RecordAddress,
    buf: Buffer,
    keyStart: number,
    keyEnd: number,
    slot: number,
    actor: number,
    start: number,
    to: number,
    sum: number,
  ): number {
    const { keys } = this;
    const { packed } = keys;
    scratch.reset();
    scratch.rawStr(String(sum));
    const b =
      address === NOT_PACKED
        ? keys.residents.newRecord(db, slot, buf, keyStart, keyEnd, 0, scratch.buf, 0, scratch.pos)
        : keys.residents.setRecordValue(db, address, 0, scratch.buf, 0, scratch.pos);
    packed.setTimestamps(b, actor, start - 1, to);
    keys.afterRecordChange(b, (packed.flags(b) & ~(RAW | TEXT)) | COUNTER);
    return b;
  }

  /**
   * Sets the expiry time of a packed string. A `deadline` of 0 removes it. Returns false, with nothing changed, if the
   * key must be unpacked first.
   */
  setRecordDeadline(db: Database, address: RecordAddress, deadline: number): boolean {
    const { keys } = this;
    const { packed } = keys;
    const mayRewrite = keys.isSoleMember && (packed.flags(address) & HAS_ENTRIES) === 0;
    return (
      (mayRewrite && this.rewriteBytes(db, address, deadline, null)) || keys.counters.setDeadline(db, address, deadline)
    );
  }

  /** Overwrites a packed string with `value` and `deadline` through `setBytes`. A null `value` keeps the old value. */
  private rewriteBytes(db: Database, address: RecordAddress, deadline: number, value: string | null): boolean {
    const { packed } = this.keys;
    scratch.reset();
    scratch.rawStr(packed.key(address));
    const keyEnd = scratch.pos;
    if (value !== null) scratch.rawStr(value);
    else scratch.copy(packed.bytes(address), packed.valueStart(address), packed.valueEnd(address));
    const looks = value === null ? packed.flags(address) & (RAW | TEXT) : 0;
    return this.setBytes(db, scratch.buf, 0, keyEnd, packed.slot(address), keyEnd, scratch.pos, deadline, looks);
  }

  /**
   * Replaces whatever the key holds with a string value, and returns the key's object.
   *
   * An object without a full `KeyState` is changed directly, because building an event takes several times as long.
   * This case is common: a tombstone can't be packed, so a key that is deleted and set again, such as a lock, comes
   * here. So does every value above a megabyte.
   * @param o The result of `objectOf` for the key.
   * @param deadline The expiry time in wall-clock ms, or 0 for none.
   */
  set(db: Database, o: StoredKey | null, key: string, slot: number, value: string, deadline: number): StoredKey {
    const { keys } = this;
    const to = this.keys.clock.next();
    keys.writer.noteReplaced(db, o);
    if (o === null) o = keys.createObject(db, key, slot);
    o.flags &= ~(RAW | TEXT);
    const simple = o.state === null && (o.flags & COUNTER) === 0;
    if (simple || (keys.isSoleMember && (o.state === null || this.isOnlyOwn(o.state)))) {
      const me = keys.actor;
      const displaced = keys.undoLog.isRecording || o.changes !== null ? keys.ownEvents.displacedBy(o) : null;
      if (o.state !== null) {
        const c = o.state.context;
        o.actor = me;
        o.from = c.froms[0];
        o.to = c.highestOf(me);
        o.olderContext = null;
        o.state = null;
        o.bytes = null;
      }
      if (o.to === 0 || keys.canFollow(o.actor, o.to)) {
        const fresh = o.to === 0;
        const from = fresh ? to - 1 : o.to;
        if (fresh) {
          o.actor = me;
          o.from = from;
        }
        o.flags &= ~COUNTER;
        if (o.olderContext === null) {
          keys.outbox?.add(slot, -1, null, keys.journal);
          recordOverwrite(keys.journal.w, db.index, key, me, to, from, o.from, deadline, value);
        } else {
          keys.ownEvents.noteBasis(slot, o);
          const covers = o.context();
          recordEvent(keys.journal.w, db.index, key, {
            actor: me,
            from,
            to,
            covers,
            coversGone: [],
            removes: [],
            adds: [{ field: REGISTER, data: value, num: deadline, aux: '' }],
          });
        }
        const change =
          displaced === null ? null : keys.undoLog.noteEvent(o, from, to).noteOverwrite(displaced, REGISTER_ONLY);
        if (keys.isSoleMember && o.olderContext !== null) {
          if (change !== null) change.before = { context: o.context(), rememberedRemovals: null };
          o.olderContext = null;
        }
        o.to = to;
        o.type = STRING;
        o.value = value;
        o.deadline = deadline;
        keys.afterChange(db, o);
        return o;
      }
    }
    keys.writer.overwrite(db, o, [{ field: REGISTER, data: value, num: deadline, aux: '' }], to);
    return o;
  }

  /**
   * Replaces the value like `set`, for a command that does not specify an expiry time. An existing key keeps its expiry
   * time, and a new key has none. An expiry time that another node sets concurrently also applies to the new value.
   */
  setKeepingDeadline(db: Database, key: string, slot: number, value: string): StoredKey {
    const { keys } = this;
    const found = keys.objectOf(db, key, slot);
    const deadline = found !== null && keys.isLive(found) ? deadlineOf(found) : 0;
    if (!keys.writesChanges) return this.set(db, found, key, slot, value, deadline);
    const to = this.keys.clock.next();
    keys.writer.noteReplaced(db, found);
    const o = found ?? keys.createObject(db, key, slot);
    o.flags &= ~(RAW | TEXT);
    const register = { field: REGISTER, data: value, num: deadline, aux: '' };
    keys.writer.overwrite(db, o, [register, foundDeadline(deadline, registerName({ actor: keys.actor, hlc: to }))], to);
    return o;
  }

  /**
   * Returns true if only this node's actor has written the state, and the state is stored in a single row. `set` can
   * replace such a state without building an event.
   */
  private isOnlyOwn(s: KeyState): boolean {
    return (
      s.rememberedRemovals === null &&
      s.rowChanges === null &&
      s.context.size === 1 &&
      s.context.actors[0] === this.keys.actor
    );
  }

  /**
   * Changes an integer counter from `value` to `result`. The caller has checked the key's type and the numbers.
   * @param o The result of `objectOf` for the key.
   */
  increment(db: Database, o: StoredKey | null, key: string, slot: number, value: number, result: number): void {
    const { keys } = this;
    // A single node discards a deleted key's context now, as its next checkpoint would. With the old context the new
    // counter would need a full `KeyState` and could not use compact records.
    const isTombstone = o?.type === NONE && o.hasOneInterval && o.changes === null;
    const discards = isTombstone && keys.isSoleMember && keys.outbox === null && o.actor === keys.actor;
    const context = discards && keys.undoLog.isRecording ? o.context() : null;
    if (discards) setUnknown(o);
    this.incrementBy(db, o, key, slot, String(result - value), String(result));
    if (context !== null) keys.undoLog.latest!.before = { context, rememberedRemovals: null };
  }

  /**
   * Adds the decimal number `delta` to a counter by an event. The event continues this node's run (its series of
   * increments to the key), or starts a new run.
   */
  incrementBy(
    db: Database,
    o: StoredKey | null,
    key: string,
    slot: number,
    delta: string,
    result: string,
    float = false,
  ): void {
    const { keys } = this;
    const { undoLog } = keys;
    if (o === null) o = keys.ensureObject(db, key, slot);
    keys.writer.prepareAddition(db, o);
    const to = this.keys.clock.next();
    o.flags = (o.flags & ~(RAW | TEXT)) | (float ? TEXT : 0);
    const isOnlyRun = o.hasOneInterval && (o.to === 0 || ((o.flags & COUNTER) !== 0 && keys.canFollow(o.actor, o.to)));
    const s = expandToState(o);
    const run = this.ownRun(s);
    const field = run?.field ?? runField(keys.actor, to);
    const sum = run === null ? delta : addDecimals(sumText(run), delta);
    const basis = basisOf(s, field);
    const aux = basis === '' && result === sum ? '' : `${basis}:${result}`;
    const removes = run === null ? [] : [{ field, actor: run.actor, hlc: run.hlc }];
    const step = { field, ...sumPayload(sum), aux };
    const { isRecording } = undoLog;
    undoLog.isRecording = false;
    keys.writer.commit(db, o, { removes, adds: [step], isStep: isOnlyRun && step.data === '' && aux === '' }, to);
    undoLog.isRecording = isRecording;
    if (isRecording)
      undoLog.noteEvent(o, keys.scope.lastInterval.from, to).noteIncrement(delta, runStart(field), run ?? 0);
    else undoLog.continueRun(o.changes, runStart(field));
  }

  /**
   * Returns the entry of the run (series of increments) that this node can continue, or null if there is none. The run
   * must be live and recent, no restart may have interrupted it, and no overwrite may have recorded its sum.
   */
  ownRun(s: KeyState): Entry | null {
    for (const e of s.nonItemEntries()) if (e.field.charAt(0) === INCREMENT && this.canContinueRun(s, e)) return e;
    return null;
  }

  canContinueRun(s: KeyState, run: Entry): boolean {
    const { keys } = this;
    const start = runStart(run.field);
    // An undo restores another actor's step under a dot of this node, but the run still belongs to that actor.
    if (start <= keys.runsSince || run.field !== runField(keys.actor, start)) return false;
    return keys.canFollow(run.actor, run.hlc) && s.get(RECORD + run.field.slice(1)) === null;
  }

  /**
   * Writes `patch` at `offset` of a string and fills any gap with zeros, for SETRANGE, APPEND, SETBIT and BITFIELD. The
   * key keeps its expiry time.
   *
   * A cluster normally stores the operation itself (`string-edits.ts`). Otherwise the result is stored: as a whole if
   * it fits into one chunk, and else only the chunks that have changed.
   * @param edits The operations that produce this patch on the local value.
   */
  patch(
    db: Database,
    key: string,
    slot: number,
    offset: number,
    patch: string,
    edits: readonly Edit[] = [{ kind: 'put', offset, data: patch }],
  ): void {
    const { keys } = this;
    if (keys.stringEdits.write(db, key, slot, edits) !== null) return;
    let o = keys.objectOf(db, key, slot);
    keys.writer.clearHidden(db, o);
    if (o === null || o.type === NONE) {
      if (offset + patch.length <= CHUNK_BYTES) {
        this.set(db, o, key, slot, '\0'.repeat(offset) + patch, 0).flags |= RAW;
        return;
      }
      o = o ?? keys.ensureObject(db, key, slot);
      keys.writer.prepareAddition(db, o);
    }
    const size = o.type === NONE ? 0 : o.size();
    const end = Math.max(size, offset + patch.length);
    if ((end <= CHUNK_BYTES && o.bytes === null) || isEdited(o.state)) {
      const old = o.text();
      const head = offset <= old.length ? old.slice(0, offset) : old + '\0'.repeat(offset - old.length);
      this.setKeepingDeadline(db, o.key, o.slot, head + patch + old.slice(offset + patch.length)).flags |= RAW;
      return;
    }
    const timestamp = this.keys.clock.next();
    const bytes = this.growBytes(o, end);
    bytes.latin1Write(patch, offset);
    // If the patch begins past the old end, the zeros before it are written too.
    this.writeChunks(db, o, bytes, Math.min(offset, size), offset + patch.length, end, timestamp);
  }

  /**
   * Increases some registers of a HyperLogLog without rewriting the whole string. Returns false, with nothing changed,
   * if the key would have too many separately stored registers, or if it consists of chunks or edits.
   * @param raised The new value of each register, by its index.
   * @param shown The whole string with the new registers.
   */
  raiseRegisters(db: Database, o: StoredKey, raised: ReadonlyMap<number, number>, shown: string): boolean {
    const { keys } = this;
    const s = expandToState(o);
    if (MAX_RAISED.isExceededBy(s.fields.size + raised.size) || hasChunks(s) || isEdited(s)) return false;
    const removes: EntryRef[] = [];
    const adds: Addition[] = [];
    for (const [i, num] of raised) {
      const field = RAISED + i;
      for (let e = s.get(field); e !== null; e = e.next) removes.push(refOf(e));
      adds.push({ field, data: '', num, aux: '' });
    }
    keys.writer.commit(db, o, { removes, adds }, this.keys.clock.next(), shown);
    return true;
  }

  /** Returns a buffer of at least `end` bytes that holds the string's value, followed by zeros. */
  private growBytes(o: StoredKey, end: number): Buffer {
    const size = o.type === NONE ? 0 : o.size();
    let bytes = o.bytes;
    if (bytes === null || bytes.length < end) {
      const next = Buffer.alloc(Math.max(end, bytes === null ? end : Math.min(end * 2, end + 16 * 1024 * 1024)));
      if (bytes !== null) bytes.copy(next, 0, 0, size);
      else if (size > 0) next.latin1Write(o.text(), 0);
      bytes = next;
    }
    return bytes;
  }

  private writeChunks(
    db: Database,
    o: StoredKey,
    bytes: Buffer,
    from: number,
    to: number,
    length: number,
    timestamp: number,
  ): void {
    const s = expandToState(o);
    const adds: Addition[] = [];
    const removes: EntryRef[] = [];
    for (let i = Math.floor(from / CHUNK_BYTES); i * CHUNK_BYTES < to; i++) {
      const field = chunkField(i);
      for (let e = s.get(field); e !== null; e = e.next) removes.push(refOf(e));
      const data = bytes.latin1Slice(i * CHUNK_BYTES, Math.min(length, (i + 1) * CHUNK_BYTES));
      adds.push({ field, data, num: 0, aux: '' });
    }
    // Update the cached value directly. Rebuilding it from the chunks would copy the whole string on every write.
    o.type = STRING;
    o.bytes = bytes;
    o.length = length;
    o.value = null;
    this.keys.writer.commit(db, o, { removes, adds, shows: true }, timestamp);
  }
}
