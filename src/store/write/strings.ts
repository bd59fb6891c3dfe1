/**
 * Changes of strings and counters by commands. Nearly all are made in place, to a packed record or to the fields of a
 * simple object (`store/memory/stored-key`), and write a compact record. The others are general events
 * (`event-writer`).
 */

import { ByteWriter } from '../../base/bytes.ts';
import { TOO_MANY_SIBLINGS, WRONG_TYPE } from '../../base/errors.ts';
import { parseInteger } from '../../base/integer.ts';
import { CHUNK_BYTES, MAX_RAISED } from '../../base/limits.ts';
import type { Context } from '../../causality/context.ts';
import { addDecimals, basisOf, runField, runStart, sumPayload, sumText } from '../../crdt/core/counter.ts';
import { INCREMENT, NONE, RAISED, RECORD, REGISTER, STRING } from '../../crdt/core/kinds.ts';
import type { Addition, Entry, EntryRef, KeyEvent, KeyState } from '../../crdt/core/state.ts';
import { chunkField, hasChunks } from '../../crdt/strings/chunks.ts';
import { liveSiblings } from '../../crdt/strings/register.ts';
import { recordEvent, recordOverwrite, recordOverwriteBytes, recordStep, recordStepBytes } from '../journal/records.ts';
import type { Database, Keyspace } from '../memory/keyspace.ts';
import { COLLECTION, isPackable } from '../memory/packed-keys.ts';
import { expand } from '../memory/simple-forms.ts';
import { COUNTER, RAW, type StoredKey, TEXT } from '../memory/stored-key.ts';
import { REGISTER_ONLY, type Removed } from '../memory/undo-log.ts';

const NOTHING: Entry[] = [];
/** The most digits of an integer. */
const DIGITS_BYTES = 24;
/** A key and its new value. */
const scratch = new ByteWriter(4096);

/** What a client's token has seen of a key. */
export interface Seen {
  context: Context;
  gone: EntryRef[];
  /** Run → [hlc, sum]. */
  sums: Map<string, { hlc: number; sum: string }>;
}

export class Strings {
  private readonly keys: Keyspace;

  constructor(keys: Keyspace) {
    this.keys = keys;
  }

  /**
   * Like `set`, for key and value as bytes: buf[keyStart, keyEnd) and buf[valueStart, valueEnd). Returns false, with
   * nothing changed, if that needs an object.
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
  ): boolean {
    const { keys } = this;
    if (!isPackable(keyEnd - keyStart, valueEnd - valueStart)) return false;
    const { packed, undoLog } = keys;
    const me = keys.actor;
    let a = packed.find(db.index, buf, keyStart, keyEnd);
    let displaced: Entry[] | Removed = NOTHING;
    let from: number;
    let start: number;
    let to: number;
    if (a !== 0) {
      from = packed.to(a);
      const flags = packed.flags(a);
      if (flags & COLLECTION || packed.actor(a) !== me || !(keys.sole || from > keys.chainStart)) return false;
      // in a cluster the event must say what it has seen of the run
      if (flags & COUNTER && !keys.sole) return false;
      if (undoLog.isOn) displaced = packed.entries(a);
      start = packed.from(a);
      to = keys.clock.next();
      a = keys.setRecordValue(db, a, deadline, buf, valueStart, valueEnd);
      packed.setTo(a, to);
      keys.useRecord(a);
    } else {
      if (packed.slab.isFull || !keys.isNew(db, buf, keyStart, keyEnd, slot)) return false;
      to = keys.clock.next();
      from = start = to - 1;
      a = keys.newRecord(db, slot, buf, keyStart, keyEnd, deadline, valueEnd - valueStart);
      packed.setStamps(a, me, start, to);
      packed.setValue(a, deadline, buf, valueStart, valueEnd);
      packed.setUsed(a, keys.seconds);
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
    keys.lastRecord = a;
    keys.changedRecord(a, packed.flags(a) & ~(RAW | TEXT | COUNTER));
    if (undoLog.isOn) {
      const change = keys.packedUndo.note(a, to);
      change.whole = true;
      change.fields = REGISTER_ONLY;
      change.displaced = displaced;
    } else keys.packedUndo.overwritten(a);
    return true;
  }

  /**
   * The same for a value that was made from the present one. The key keeps its deadline.
   * @param a the key's record, from `Keyspace.editableString`
   */
  remakeBytes(
    db: Database,
    buf: Buffer,
    keyStart: number,
    keyEnd: number,
    slot: number,
    a: number,
    value: Uint8Array,
  ): boolean {
    const { keys } = this;
    const { packed } = keys;
    if (a < 0 || value.length > CHUNK_BYTES) return false;
    scratch.reset();
    scratch.copy(buf, keyStart, keyEnd);
    const start = scratch.pos;
    scratch.bytes(value);
    const deadline = a === 0 ? 0 : packed.deadline(a);
    if (!this.setBytes(db, scratch.buf, 0, start, slot, start, scratch.pos, deadline)) return false;
    packed.setFlags(keys.lastRecord, packed.flags(keys.lastRecord) | RAW);
    return true;
  }

  /**
   * Adds to the integer of a packed key, or creates a counter. Returns the sum. Returns NaN, with nothing changed, if
   * that needs an object.
   */
  incrementBytes(db: Database, buf: Buffer, keyStart: number, keyEnd: number, slot: number, delta: number): number {
    const { keys } = this;
    const { packed } = keys;
    const me = keys.actor;
    if (!isPackable(keyEnd - keyStart, DIGITS_BYTES)) return Number.NaN;
    let a = packed.find(db.index, buf, keyStart, keyEnd);
    let result = delta + 0;
    let from = 0;
    if (a === 0) {
      if (packed.slab.isFull || !keys.isNew(db, buf, keyStart, keyEnd, slot)) return Number.NaN;
    } else {
      const flags = packed.flags(a);
      from = packed.to(a);
      if (flags & COLLECTION || packed.actor(a) !== me || !(keys.sole || from > keys.chainStart)) return Number.NaN;
      if (!keys.isLiveRecord(a)) return Number.NaN;
      const at = packed.valueStart(a);
      result += parseInteger(packed.bytes(a), at, at + packed.valueBytes(a));
      if (!Number.isSafeInteger(result)) return Number.NaN;
      if ((flags & COUNTER) === 0) {
        // on a single node nobody else can have added to it, so it can be written like a new value
        const isWritten = keys.sole && this.rewriteBytes(db, a, packed.deadline(a), String(result));
        return isWritten ? result : Number.NaN;
      }
    }
    const to = keys.clock.next();
    if (a === 0) from = to - 1;
    keys.outbox?.add(slot, -1, null, keys.journal);
    const start = a === 0 ? to : packed.from(a) + 1;
    recordStepBytes(keys.journal.w, db.index, buf, keyStart, keyEnd, me, to, from, start, result);
    a = this.putCount(db, a, buf, keyStart, keyEnd, slot, me, start, to, result);
    keys.lastRecord = a;
    if (keys.undoLog.isOn) {
      const change = keys.packedUndo.note(a, to);
      change.by = delta;
      change.run = start;
      change.before = start === to ? 0 : from;
    } else keys.undoLog.goesOn(keys.packedUndo.of(a)?.changes ?? null, start);
    return result;
  }

  /**
   * Writes the sum of a packed counter, or creates it, with its journal record. @param start the first stamp of its run
   */
  putCount(
    db: Database,
    a: number,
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
    const end = scratch.pos;
    let b = a;
    if (a === 0) {
      b = keys.newRecord(db, slot, buf, keyStart, keyEnd, 0, end);
      packed.setValue(b, 0, scratch.buf, 0, end);
    } else b = keys.setRecordValue(db, a, 0, scratch.buf, 0, end);
    packed.setStamps(b, actor, start - 1, to);
    // a new key has not been used yet
    if (a === 0) packed.setUsed(b, keys.seconds);
    else keys.useRecord(b);
    keys.changedRecord(b, (packed.flags(b) & ~(RAW | TEXT)) | COUNTER);
    return b;
  }

  /**
   * Sets the deadline of a packed string; 0 removes it. Returns false, with nothing changed, if that needs an object.
   */
  expireBytes(db: Database, a: number, deadline: number): boolean {
    const { keys } = this;
    const { packed } = keys;
    const looks = packed.flags(a) & (RAW | TEXT);
    if (!this.rewriteBytes(db, a, deadline, null)) return false;
    packed.setFlags(keys.lastRecord, packed.flags(keys.lastRecord) | looks);
    return true;
  }

  /** @param value null to keep the present one */
  private rewriteBytes(db: Database, a: number, deadline: number, value: string | null): boolean {
    const { packed } = this.keys;
    scratch.reset();
    scratch.rawStr(packed.key(a));
    const keyEnd = scratch.pos;
    if (value !== null) scratch.rawStr(value);
    else scratch.copy(packed.bytes(a), packed.valueStart(a), packed.valueStart(a) + packed.valueBytes(a));
    return this.setBytes(db, scratch.buf, 0, keyEnd, packed.slot(a), keyEnd, scratch.pos, deadline);
  }

  /**
   * Replaces whatever the key holds by a register. `o` is the result of `object` for it.
   * @param deadline wall-clock ms, 0 for never
   */
  set(db: Database, o: StoredKey | null, key: string, slot: number, value: string, deadline: number): StoredKey {
    const { keys } = this;
    if (o === null) o = keys.create(db, key, slot);
    o.flags &= ~(RAW | TEXT);
    const simple = o.state === null && (o.flags & COUNTER) === 0;
    if (simple || (keys.sole && (o.state === null || this.onlyOwn(o.state)))) {
      const me = keys.actor;
      const displaced = keys.undoLog.isOn || o.changes !== null ? this.displacedBy(o) : null;
      if (o.state !== null) {
        const c = o.state.context;
        o.actor = me;
        o.from = c.froms[0];
        o.to = c.max(me);
        o.rest = null;
        o.state = null;
        o.run = null;
        o.bytes = null;
      }
      if (o.to === 0 || (o.actor === me && (keys.sole || o.to > keys.chainStart))) {
        const to = keys.clock.next();
        const fresh = o.to === 0;
        const from = fresh ? to - 1 : o.to;
        if (fresh) {
          o.actor = me;
          o.from = from;
        }
        o.flags &= ~COUNTER;
        if (keys.outbox !== null) {
          if (o.rest === null) keys.outbox.add(slot, -1, null, keys.journal);
          else keys.writer.noteAfter(slot, o.contextHash(), o);
        }
        if (o.rest === null)
          recordOverwrite(keys.journal.w, db.index, key, me, to, from, fresh ? from : o.from, deadline, value);
        else {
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
          if (keys.sole) o.rest = null;
        }
        o.to = to;
        o.type = STRING;
        o.value = value;
        o.deadline = deadline;
        this.noteOverwrite(o, displaced, REGISTER_ONLY);
        keys.changed(db, o);
        return o;
      }
    }
    keys.writer.overwrite(db, o, [{ field: REGISTER, data: value, num: deadline, aux: '' }]);
    return o;
  }

  /** True for a state that only this actor has made and that is in one row. `set` can then replace it directly. */
  private onlyOwn(s: KeyState): boolean {
    return s.gone === null && s.rows === null && s.context.size === 1 && s.context.actors[0] === this.keys.actor;
  }

  /** Returns what a simple overwrite removes, if that may have to be undone. */
  displacedBy(o: StoredKey): Entry[] | null {
    const { keys } = this;
    if (keys.undoLog.isOn) return o.state === null && o.type === NONE ? NOTHING : [...o.toState().entries()];
    if (o.changes !== null) keys.undoLog.overwritten(o);
    return null;
  }

  noteOverwrite(o: StoredKey, displaced: Entry[] | Removed | null, fields: readonly string[]): void {
    if (displaced === null) return;
    const change = this.keys.undoLog.note(o, o.to);
    change.whole = true;
    change.fields = fields;
    change.displaced = displaced;
  }

  /** @param by what was added, @param run the first stamp of its run, @param before see `UndoRecord` */
  private noteIncrement(o: StoredKey, to: number, by: number | string, run: number, before: Entry | number): void {
    const { keys } = this;
    if (!keys.undoLog.isOn) {
      keys.undoLog.goesOn(o.changes, run);
      return;
    }
    const change = keys.undoLog.note(o, to);
    change.by = by;
    change.run = run;
    change.before = before;
  }

  /**
   * Adds to a counter whose value is the integer that `o` shows. `o` is the result of `object`; the caller has checked
   * type and number.
   * @param value the value before, @param result the value after
   */
  increment(db: Database, o: StoredKey | null, key: string, slot: number, value: number, result: number): void {
    const { keys } = this;
    if (o === null) o = keys.create(db, key, slot);
    o.flags &= ~(RAW | TEXT);
    const me = keys.actor;
    if (o.state === null && o.rest === null) {
      const chained = o.actor === me && (keys.sole || o.to > keys.chainStart);
      if (o.flags & COUNTER && chained) {
        const to = keys.clock.next();
        if (keys.outbox !== null) keys.outbox.add(slot, -1, null, keys.journal);
        recordStep(keys.journal.w, db.index, key, me, to, o.to, o.from + 1, result);
        if (keys.undoLog.isOn || o.changes !== null) this.noteIncrement(o, to, result - value, o.from + 1, o.to);
        o.to = to;
        o.value = result;
        keys.changed(db, o);
        return;
      }
      // a single node forgets a deleted key's context, as its next fold would: with it the run has no simple form
      if (o.to === 0 || (o.type === NONE && o.changes === null && chained && keys.sole && keys.outbox === null)) {
        const to = keys.clock.next();
        if (keys.outbox !== null) keys.outbox.add(slot, -1, null, keys.journal);
        recordStep(keys.journal.w, db.index, key, me, to, to - 1, to, result);
        if (keys.undoLog.isOn) this.noteIncrement(o, to, result, to, 0);
        o.actor = me;
        o.from = to - 1;
        o.to = to;
        o.type = STRING;
        o.value = result;
        o.deadline = 0;
        o.flags |= COUNTER;
        keys.changed(db, o);
        return;
      }
    }
    this.incrementBy(db, o, key, slot, String(result - value), String(result));
  }

  /** Adds to a counter in decimal, for floats and for integers that a double can't hold. */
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
    if (o === null) o = keys.ensure(db, key, slot);
    o.flags = (o.flags & ~(RAW | TEXT)) | (float ? TEXT : 0);
    const s = expand(o);
    const run = o.run !== null && s.find(o.run.field, o.run.actor, o.run.hlc) === o.run ? o.run : this.ownRun(s);
    const to = keys.clock.next();
    const field = run?.field ?? runField(keys.actor, to);
    const sum = run === null ? delta : addDecimals(sumText(run), delta);
    const basis = basisOf(s, field);
    const aux = basis === '' && result === sum ? '' : `${basis}:${result}`;
    const removes = run === null ? [] : [{ field, actor: run.actor, hlc: run.hlc }];
    const { isOn } = keys.undoLog;
    keys.undoLog.isOn = false;
    keys.writer.commit(db, o, { removes, adds: [{ field, ...sumPayload(sum), aux }] }, to);
    keys.undoLog.isOn = isOn;
    if (isOn || o.changes !== null) this.noteIncrement(o, to, delta, runStart(field), run ?? 0);
    if (o.state !== null) o.run = this.ownRun(o.state);
  }

  /** The run of this actor that can continue: it is live, its chain has no gap, and no overwrite has recorded it. */
  ownRun(s: KeyState): Entry | null {
    for (const e of s.entries()) if (e.field.charAt(0) === INCREMENT && this.canGoOn(s, e)) return e;
    return null;
  }

  canGoOn(s: KeyState, run: Entry): boolean {
    const { keys } = this;
    if (run.actor !== keys.actor || (!keys.sole && run.hlc <= keys.chainStart)) return false;
    return s.get(RECORD + run.field.slice(1)) === null;
  }

  /**
   * Writes `patch` at `offset` of a string and fills a gap with zeros, for SETRANGE, APPEND, SETBIT and BITFIELD. Keeps
   * the deadline. Strings of up to one chunk are written as a whole, longer ones chunk by chunk.
   */
  patch(db: Database, o: StoredKey | null, key: string, slot: number, offset: number, patch: string): void {
    const { keys } = this;
    if (o === null || o.type === NONE) {
      if (offset + patch.length <= CHUNK_BYTES) {
        this.set(db, o ?? keys.object(db, key, slot), key, slot, '\0'.repeat(offset) + patch, 0).flags |= RAW;
        return;
      }
      o = o ?? keys.ensure(db, key, slot);
    }
    const size = o.type === NONE ? 0 : o.size();
    const end = Math.max(size, offset + patch.length);
    if (end <= CHUNK_BYTES && o.bytes === null) {
      const old = o.text();
      const head = offset <= old.length ? old.slice(0, offset) : old + '\0'.repeat(offset - old.length);
      this.rewrite(db, o, head + patch + old.slice(offset + patch.length));
      return;
    }
    const bytes = this.growBytes(o, end);
    bytes.latin1Write(patch, offset);
    // a gap before the patch is written too
    this.writeChunks(db, o, bytes, Math.min(offset, size), offset + patch.length, end);
  }

  /**
   * Raises registers of a HyperLogLog without writing all of it again. Returns false, with nothing changed, if there
   * are too many of them.
   * @param shown the string with the new registers
   */
  raise(db: Database, o: StoredKey, raised: ReadonlyMap<number, number>, shown: string): boolean {
    const { keys } = this;
    const s = expand(o);
    if (s.fields.size + raised.size > MAX_RAISED || hasChunks(s)) return false;
    const removes: EntryRef[] = [];
    const adds: Addition[] = [];
    for (const [i, num] of raised) {
      const field = RAISED + i;
      for (let e = s.get(field); e !== null; e = e.next) removes.push({ field, actor: e.actor, hlc: e.hlc });
      adds.push({ field, data: '', num, aux: '' });
    }
    keys.writer.commit(db, o, { removes, adds }, keys.clock.next(), shown);
    return true;
  }

  /** Replaces the value by a register, and keeps the key's deadline. */
  private rewrite(db: Database, o: StoredKey, value: string): void {
    this.set(db, o, o.key, o.slot, value, o.deadline);
    o.flags |= RAW;
  }

  /** The object's bytes with room up to `end`, filled with zeros. */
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

  private writeChunks(db: Database, o: StoredKey, bytes: Buffer, from: number, to: number, length: number): void {
    const { keys } = this;
    const s = expand(o);
    const adds: Addition[] = [];
    const removes: EntryRef[] = [];
    for (let i = Math.floor(from / CHUNK_BYTES); i * CHUNK_BYTES < to; i++) {
      const field = chunkField(i);
      for (let e = s.get(field); e !== null; e = e.next) removes.push({ field, actor: e.actor, hlc: e.hlc });
      const data = bytes.latin1Slice(i * CHUNK_BYTES, Math.min(length, (i + 1) * CHUNK_BYTES));
      adds.push({ field, data, num: 0, aux: '' });
    }
    const to2 = keys.clock.next();
    if (keys.outbox !== null) keys.writer.noteAfter(o.slot, s.context.hash(), s.context);
    const event: KeyEvent = {
      actor: keys.actor,
      from: keys.writer.chainFrom(s.context.max(keys.actor), to2),
      to: to2,
      covers: null,
      coversGone: [],
      removes,
      adds,
    };
    keys.writer.applyOwn(o, s, event);
    recordEvent(keys.journal.w, db.index, o.key, event);
    // the cached value is changed in place, as building it again would cost its whole length for each write
    o.type = STRING;
    o.bytes = bytes;
    o.length = length;
    o.value = null;
    o.run = null;
    keys.changed(db, o);
  }

  /** Adds a sibling that replaces exactly what `seen` covers. */
  putSibling(db: Database, key: string, slot: number, value: string, deadline: number, seen: Seen | null): StoredKey {
    const { keys } = this;
    const found = keys.object(db, key, slot);
    if (found !== null && keys.isLive(found) && found.type !== STRING) throw WRONG_TYPE;
    const before = found?.toState();
    const covered = coverage(seen);
    if (before !== undefined) {
      const kept = liveSiblings(before, keys.now).filter((e) => !covered.covers?.has(e.actor, e.hlc));
      if (kept.length >= keys.maxSiblings) throw TOO_MANY_SIBLINGS;
    }
    const o = found ?? keys.ensure(db, key, slot);
    const adds: Addition[] = [{ field: REGISTER, data: value, num: deadline, aux: '' }];
    keys.writer.commit(db, o, { ...covered, adds: [...adds, ...seenRecords(seen)] });
    return o;
  }

  /** Removes exactly what `seen` covers. */
  removeSeen(db: Database, key: string, slot: number, seen: Seen): StoredKey {
    const { keys } = this;
    const o = keys.object(db, key, slot) ?? keys.ensure(db, key, slot);
    keys.writer.commit(db, o, { ...coverage(seen), adds: seenRecords(seen) });
    return o;
  }
}

/** What an event with this token covers. */
function coverage(seen: Seen | null): { covers: Context | null; gone: EntryRef[] } {
  if (seen === null || seen.context.size === 0) return { covers: null, gone: [] };
  return { covers: seen.context.clone(), gone: seen.gone };
}

/** The sums that the token's reader saw, in the form that overwrites record. */
function seenRecords(seen: Seen | null): Addition[] {
  const adds: Addition[] = [];
  if (seen !== null)
    for (const [run, { hlc, sum }] of seen.sums) adds.push({ field: RECORD + run, data: sum, num: hlc, aux: '' });
  return adds;
}
