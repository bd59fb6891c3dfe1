/**
 * Stores the CRDT entries of a packed string that is more than a single value (see the simple forms in `stored-key`).
 * Examples are a string with siblings or edits, and a counter with several writers or a separate expiry time.
 *
 * The entries are of these kinds (docs/internals/CAUSALITY.md):
 * - A *register* holds a value written by `SET`. It is also the base value of a counter.
 * - A *step* holds the sum of a *run*, which is a series of increments by one actor.
 * - A *record* holds the sum that a run had reached when an overwrite reset the counter.
 * - A *deadline* holds an expiry time.
 * - An *edit* holds a partial update, a *folded chunk* holds the result of older edits, and an *anchor* marks a string
 *   that has either (`crdt/strings/edit-log`). Such a string has no steps and no siblings.
 *
 * The key's packed record stores the value and expiry time that clients see, so reads do not need the entries. These
 * two must not depend on the current time, because they are not recomputed until the next write. The value is followed
 * by the causal context (`packed-context`), the length of the entries, the number of registers, and the entries in
 * their canonical encoding and in the state's order. Edits are in the order of their timestamps.
 *
 * A long value is not stored twice. If a string has one register and neither steps nor edits, the register is stored
 * without its data, which is the key's value.
 */

import { ByteReader, ByteWriter, compareBytes, f64At, u53At } from '../../base/bytes.ts';
import { addHash, hash32OfBytes } from '../../base/hash.ts';
import { parseInteger } from '../../base/integer.ts';
import { tunable } from '../../base/tunable.ts';
import { ACTOR_BYTES } from '../../causality/actors.ts';
import { msOfHlc } from '../../causality/clock.ts';
import type { Context } from '../../causality/context.ts';
import {
  DOT_BYTES,
  decodeEntry,
  Entry,
  encodeEntry,
  HAS_AUX,
  HAS_NUM,
  HLC_BYTES,
  hashEncoded,
} from '../../crdt/core/entry.ts';
import { ANCHOR, DEADLINE, EDITS, EXPIRED, FOLDED, INCREMENT, RECORD, REGISTER } from '../../crdt/core/kinds.ts';
import { awaitedValue, laterDeadline } from '../../crdt/state/key-deadline.ts';
import { ENTRY_ROOM, KeyState } from '../../crdt/state/state.ts';
import { anchorOf, editsOf } from '../../crdt/strings/edit-log.ts';
import { putU16, u16At } from './packed-collection.ts';
import { isActorAt, MAX_STRING_INTERVALS } from './packed-context.ts';

/**
 * The limits on the number and total size of a packed string's entries. A string beyond them is not packed, because
 * each write copies all of its entries.
 */
export const MAX_ENTRIES = tunable('packed-string-entries', 64, 1);
export const MAX_ENTRIES_BYTES = tunable('packed-string-entry-bytes', 4096, 128);
/** The maximum length of an entry's field or note (`aux`), chosen so that the length fits a one-byte varint. */
export const MAX_SHORT_BYTES = 127;
const REGISTERS_AT = 2;
const FIRST_ENTRY_AT = 3;
/**
 * A flag in the byte that counts the registers: the only register is stored without data, because its data is the key's
 * value.
 */
export const HAS_THE_VALUE = 128;
/** The maximum length in bytes of a packed counter's value as text. */
export const MAX_VALUE_BYTES = 24;

export const REGISTER_CODE = REGISTER.charCodeAt(0);
export const INCREMENT_CODE = INCREMENT.charCodeAt(0);
export const RECORD_CODE = RECORD.charCodeAt(0);
export const DEADLINE_CODE = DEADLINE.charCodeAt(0);
export const EDITS_CODE = EDITS.charCodeAt(0);
const ANCHOR_CODE = ANCHOR.charCodeAt(0);
/** The kinds of entries that a packed string may have without an anchor, and with one. */
const PACKED_KINDS = REGISTER + INCREMENT + RECORD + DEADLINE + EXPIRED;
const EDITED_KINDS = REGISTER + ANCHOR + EDITS + FOLDED + DEADLINE + EXPIRED;
export const COLON = 58;
const COMMA = 44;
const MINUS = 45;

/**
 * Returns the register whose data need not be stored, because it is long and equals the key's value. Returns null if
 * there is no such register.
 */
function registerWithValue(entries: readonly Entry[]): Entry | null {
  const values = entries.filter(({ field }) => (REGISTER + INCREMENT + ANCHOR).includes(field.charAt(0)));
  return values.length === 1 && values[0].field === REGISTER && values[0].data.length > MAX_VALUE_BYTES
    ? values[0]
    : null;
}

/**
 * Returns true if a string's state can be packed together with its entries. Returns false for a lone register, which is
 * packed as a plain value instead.
 */
export function canPackEntries(s: KeyState): boolean {
  if (s.absent !== null || s.rememberedRemovals !== null || s.rowChanges !== null) return false;
  if (MAX_ENTRIES.isExceededBy(s.count)) return false;
  const bytes = s.bytes - (registerWithValue([...s.nonItemEntries()])?.data.length ?? 0);
  if (MAX_ENTRIES_BYTES.isExceededBy(bytes + s.count * ENTRY_ROOM)) return false;
  if (MAX_STRING_INTERVALS.isReachedBy(s.context.size)) return false;
  const register = s.get(REGISTER);
  if (register !== null && s.count === 1) return false;
  const isEdited = anchorOf(s) !== null;
  if (isEdited ? register?.next : s.hasItems) return false;
  const kinds = isEdited ? EDITED_KINDS : PACKED_KINDS;
  let edits = 0;
  for (const e of s.entries()) {
    const { field, actor, hlc, num, aux } = e;
    if (field.charAt(0) === EDITS) edits++;
    // Rolling back a write may have removed this entry's dot from the context. A removal of the entry would then have
    // to be remembered separately, which the packed form cannot do.
    if (!s.context.has(actor, hlc)) return false;
    // Only the general path keeps an expiry time that has arrived before its value (`store/write/early-deadlines`).
    if (awaitedValue(s, e) !== null) return false;
    if (!kinds.includes(field.charAt(0)) || Math.max(field.length, aux.length) > MAX_SHORT_BYTES) return false;
    // Siblings with their own expiry times expire one by one, so the visible value would depend on the time.
    if (field === REGISTER && num !== 0 && register!.next !== null) return false;
  }
  // An edit that two undos have restored has two entries.
  return edits === (editsOf(s)?.size ?? 0);
}

export function packEntries(w: ByteWriter, entries: readonly Entry[]): void {
  const at = beginEntries(w);
  const shown = registerWithValue(entries);
  let registers = shown === null ? 0 : HAS_THE_VALUE;
  for (const e of entries) {
    encodeEntry(w, e === shown ? withData(e, '') : e);
    if (e.field === REGISTER) registers++;
  }
  finishEntries(w, at, registers);
}

function withData({ field, actor, hlc, num, aux }: Entry, data: string): Entry {
  return new Entry(field, actor, hlc, data, num, aux);
}

export function beginEntries(w: ByteWriter): number {
  w.ensure(FIRST_ENTRY_AT);
  w.pos += FIRST_ENTRY_AT;
  return w.pos - FIRST_ENTRY_AT;
}

export function finishEntries(w: ByteWriter, at: number, registers: number): void {
  putU16(w.buf, at, w.pos - at);
  w.buf[at + REGISTERS_AT] = registers;
}

/** Returns the length in bytes of the packed entries at offset `at`. */
export function packedEntriesBytes(buf: Buffer, at: number): number {
  return u16At(buf, at);
}

export function countRegisters(buf: Buffer, at: number): number {
  return buf[at + REGISTERS_AT] & ~HAS_THE_VALUE;
}

/** Returns true if the packed entries at offset `at` omit a register's data, because it is the key's value. */
export function omitsValue(buf: Buffer, at: number): boolean {
  return (buf[at + REGISTERS_AT] & HAS_THE_VALUE) !== 0;
}

/**
 * Decodes the packed entries at offset `at` into a full state. The entries keep their order, because it determines the
 * order of the parts of later events.
 */
export function unpackEntries(buf: Buffer, at: number, context: Context, value: string): KeyState {
  const s = new KeyState(context);
  const siblings: Entry[] = [];
  for (const r = new ByteReader(buf, at + FIRST_ENTRY_AT, at + packedEntriesBytes(buf, at)); !r.done;) {
    let e = decodeEntry(r);
    if (e.field === REGISTER && omitsValue(buf, at)) e = withData(e, value);
    // `insert` puts an entry before its siblings, so the siblings of each field are inserted in reverse order.
    while (siblings.length > 0 && siblings[0].field !== e.field) s.insert(siblings.pop()!);
    siblings.push(e);
  }
  while (siblings.length > 0) s.insert(siblings.pop()!);
  return s;
}

const MAX_DIGITS = 16;
const digits = new Uint8Array(MAX_DIGITS);

/** Writes a safe integer as `toString` does, without making a string. */
export function writeDigits(w: ByteWriter, n: number, radix: 10 | 36): void {
  if (n < 0) w.u8(MINUS);
  let count = 0;
  let rest = Math.abs(n);
  do {
    const high = Math.floor(rest / radix);
    digits[count++] = rest - high * radix;
    rest = high;
  } while (rest > 0);
  w.ensure(count);
  const { buf } = w;
  while (count > 0) buf[w.pos++] = digits[--count] + (digits[count] < 10 ? 48 : 87);
}

/**
 * Returns the first timestamp of a counter's run, parsed from the run's encoded field like `runStart`.
 * @param at the offset of the field's length byte
 */
export function runStartAt(buf: Buffer, at: number): number {
  return timestampAt(buf, at + 2 + ACTOR_BYTES, at + 1 + buf[at]);
}

/** Returns the timestamp that buf[start, end) holds in base 36. */
export function timestampAt(buf: Buffer, start: number, end: number): number {
  let n = 0;
  for (let p = start; p < end; p++) n = 36 * n + buf[p] - (buf[p] < 97 ? 48 : 87);
  return n;
}

/** Scratch space for `writeBasis`: one name per entry, the names' offsets in sorted order, and the joined names. */
const names = ByteWriter.scratch();
const nameStarts = new Int32Array(MAX_ENTRIES.usual);
const nameEnds = new Int32Array(MAX_ENTRIES.usual);
const joined = ByteWriter.scratch();
/** Scratch space for the bytes that an entry's note (`aux`) is expected to contain. */
const expected = ByteWriter.scratch();

/**
 * A reusable view that reads a string's packed entries in place, by index. It computes from bytes the same results that
 * `crdt/state/counter` and `crdt/view` compute from a `KeyState`, and a test compares the two.
 */
export class PackedEntries {
  buf: Buffer = Buffer.alloc(0);
  count = 0;
  /** True if the string has an anchor, and so may have edits. */
  hasAnchor = false;
  /** The number of edits, and the index of the last one. */
  editCount = 0;
  private lastEdit = 0;
  /** The offset of each entry in `buf`, followed by the offset at which the last entry ends. */
  readonly starts = new Int32Array(MAX_ENTRIES.usual + 1);
  private readonly dataStarts = new Int32Array(MAX_ENTRIES.usual);

  read(buf: Buffer, at: number): void {
    const end = at + packedEntriesBytes(buf, at);
    let n = 0;
    this.hasAnchor = false;
    this.editCount = 0;
    for (let p = at + FIRST_ENTRY_AT; p < end; n++) {
      this.starts[n] = p;
      if (buf[p + 1] === ANCHOR_CODE) this.hasAnchor = true;
      else if (buf[p + 1] === EDITS_CODE) {
        this.editCount++;
        this.lastEdit = n;
      }
      p += 1 + buf[p] + DOT_BYTES;
      const flags = buf[p++];
      if (flags & HAS_NUM) p += 8;
      if (flags & HAS_AUX) p += 1 + buf[p];
      // The data is at most MAX_ENTRIES_BYTES long, so its length is a varint of one or two bytes.
      const length = buf[p] < 128 ? buf[p++] : (buf[p++] & 127) | (buf[p++] << 7);
      this.dataStarts[n] = p;
      p += length;
    }
    this.starts[n] = end;
    this.buf = buf;
    this.count = n;
  }

  get bytes(): number {
    return this.starts[this.count] - this.starts[0];
  }

  kind(i: number): number {
    return this.buf[this.starts[i] + 1];
  }

  /** Returns the offset of the dot (actor and timestamp) of entry `i`, which follows the entry's field. */
  dotAt(i: number): number {
    return this.starts[i] + 1 + this.buf[this.starts[i]];
  }

  hlc(i: number): number {
    return u53At(this.buf, this.dotAt(i) + ACTOR_BYTES);
  }

  num(i: number): number {
    const at = this.dotAt(i) + DOT_BYTES;
    return this.buf[at] & HAS_NUM ? f64At(this.buf, at + 1) : 0;
  }

  /** Returns the sum of increments that entry `i` holds, or NaN if the sum is not a safe integer. */
  sum(i: number): number {
    return this.dataStarts[i] === this.starts[i + 1] ? this.num(i) : Number.NaN;
  }

  entry(i: number): Entry {
    return decodeEntry(new ByteReader(this.buf, this.starts[i], this.starts[i + 1]));
  }

  /**
   * Returns true if entry `i` has the same field as the one encoded in `other`.
   * @param at the offset of the other field's length byte
   * @param kind the first byte (the entry kind) to expect in place of the other field's first byte
   */
  hasField(i: number, other: Buffer, at: number, kind = other[at + 1]): boolean {
    const { buf } = this;
    const start = this.starts[i];
    if (buf[start] !== other[at] || buf[start + 1] !== kind) return false;
    // Compare from the end, because the fields of one actor's counter runs differ only in their last bytes.
    for (let k = buf[start]; k > 1; k--) if (buf[start + k] !== other[at + k]) return false;
    return true;
  }

  /** Returns true if the dot of entry `i` equals the dot encoded at offset `at` in `other`. */
  hasDot(i: number, other: Buffer, at: number): boolean {
    const dot = this.dotAt(i);
    return compareBytes(this.buf, dot, dot + DOT_BYTES, other, at, at + DOT_BYTES) === 0;
  }

  isOf(i: number, actor: number): boolean {
    return isActorAt(this.buf, this.dotAt(i), actor);
  }

  /** Returns the timestamp at which the latest edit was made, like `timestampOfEdit`, or 0 if there is no edit. */
  latestEdit(): number {
    if (this.editCount === 0) return 0;
    const at = this.starts[this.lastEdit] + 2;
    let timestamp = 0;
    for (let p = at; p < at + HLC_BYTES; p++) timestamp = timestamp * 256 + this.buf[p];
    return timestamp;
  }

  /** Returns the sum of the entries' hashes, like `KeyState.checksum`. The key's value is value[start, end). */
  checksum(value: Buffer, start: number, end: number): number {
    const { buf, starts } = this;
    const withoutData = omitsValue(buf, starts[0] - FIRST_ENTRY_AT) ? this.latest(REGISTER_CODE) : -1;
    let sum = 0;
    for (let i = 0; i < this.count; i++)
      if (i !== withoutData) sum = addHash(sum, hashEncoded(buf, starts[i], starts[i + 1]));
    if (withoutData >= 0) {
      // The register's encoding ends with the length of its empty data, which the value replaces.
      joined.reset();
      joined.copy(buf, starts[withoutData], starts[withoutData + 1] - 1);
      joined.varint(end - start);
      joined.copy(value, start, end);
      sum = addHash(sum, hashEncoded(joined.buf, 0, joined.pos));
    }
    return sum;
  }

  /** Returns the index of the entry of this kind that has the latest dot, or -1 if there is none. */
  latest(kind: number): number {
    const { buf } = this;
    let best = -1;
    for (let i = 0; i < this.count; i++) {
      if (this.kind(i) !== kind) continue;
      let order = best < 0 ? 1 : this.hlc(i) - this.hlc(best);
      if (order === 0) {
        const dot = this.dotAt(i);
        order = compareBytes(buf, dot, dot + ACTOR_BYTES, buf, this.dotAt(best), this.dotAt(best) + ACTOR_BYTES);
      }
      if (order > 0) best = i;
    }
    return best;
  }

  /**
   * Returns the index of the entry that records the sum that a counter's run had at its latest reset, or -1 if the run
   * was never reset.
   * @param run the index of the entry that holds the run's current sum
   */
  recordOf(run: number): number {
    let best = -1;
    for (let i = 0; i < this.count; i++)
      if (this.hasField(i, this.buf, this.starts[run], RECORD_CODE) && (best < 0 || this.num(i) > this.num(best)))
        best = i;
    return best;
  }

  /** Writes the name by which an expiry time refers to the string's value, like `valueName`. */
  writeValueName(w: ByteWriter): void {
    let i = this.latest(REGISTER_CODE);
    if (i < 0) i = this.latest(INCREMENT_CODE);
    this.writeName(w, i < 0 ? this.latest(ANCHOR_CODE) : i);
  }

  /** Writes the name (see `registerName`) of entry `i`, or nothing if `i` is -1. */
  private writeName(w: ByteWriter, i: number): void {
    if (i < 0) return;
    w.copy(this.buf, this.dotAt(i), this.dotAt(i) + ACTOR_BYTES);
    writeDigits(w, this.hlc(i), 36);
  }

  /**
   * Writes a hash that identifies the entries that make up the counter's value, leaving out one run of increments. The
   * result equals `basisOf` in `crdt/state/counter`.
   * @param at the offset in `field` of the length byte of the field of the run to leave out
   */
  writeBasis(w: ByteWriter, field: Buffer, at: number): void {
    names.reset();
    let n = 0;
    let start = 0;
    for (let i = 0, last = -1; i < this.count; i++) {
      const kind = this.kind(i);
      if ((kind !== REGISTER_CODE && kind !== INCREMENT_CODE && kind !== RECORD_CODE) || this.hasField(i, field, at))
        continue;
      const dot = this.dotAt(i);
      // The records that one overwrite left share its dot, and so reuse the previous entry's name.
      if (last < 0 || this.kind(last) !== kind || !this.hasDot(last, this.buf, dot)) {
        start = names.pos;
        writeDigits(names, this.hlc(i), 10);
        names.copy(this.buf, dot, dot + ACTOR_BYTES);
        names.u8(kind);
      }
      last = i;
      let k = n++;
      for (; k > 0 && nameStarts[k - 1] !== start; k--) {
        if (compareBytes(names.buf, nameStarts[k - 1], nameEnds[k - 1], names.buf, start, names.pos) <= 0) break;
        nameStarts[k] = nameStarts[k - 1];
        nameEnds[k] = nameEnds[k - 1];
      }
      nameStarts[k] = start;
      nameEnds[k] = names.pos;
    }
    if (n === 0) return;
    joined.reset();
    for (let k = 0; k < n; k++) {
      if (k > 0) joined.u8(COMMA);
      joined.copy(names.buf, nameStarts[k], nameEnds[k]);
    }
    writeDigits(w, hash32OfBytes(joined.buf, 0, joined.pos), 36);
  }

  /**
   * Returns the counter's value, like `counterValue` in `crdt/state/counter`, or NaN if any part of it is not a safe
   * integer. The entries must include at least one increment.
   */
  counterValue(): number {
    const { buf } = this;
    const total = this.total();
    const latest = this.latest(INCREMENT_CODE);
    const note = this.noteAt(latest);
    if (note < 0 || Number.isNaN(total)) return total;
    const end = note + 1 + buf[note];
    let colon = note + 1;
    while (colon < end && buf[colon] !== COLON) colon++;
    const result = parseInteger(buf, colon + 1, end);
    if (result === total) return total;
    expected.reset();
    this.writeBasis(expected, buf, this.starts[latest]);
    return compareBytes(buf, note + 1, colon, expected.buf, 0, expected.pos) === 0 ? result : total;
  }

  /**
   * Returns the counter's base value plus what each run of increments has added since its latest reset. Returns NaN if
   * any part is not a safe integer.
   */
  private total(): number {
    const base = this.latest(REGISTER_CODE);
    let total = base < 0 ? 0 : this.integerData(base);
    for (let i = 0; i < this.count;) {
      let run = i++;
      if (this.kind(run) !== INCREMENT_CODE) continue;
      for (; i < this.count && this.hasField(i, this.buf, this.starts[run]); i++)
        if (this.hlc(i) > this.hlc(run)) run = i;
      const record = this.recordOf(run);
      const added = this.sum(run) - (record < 0 ? 0 : this.integerData(record));
      total += added;
      if (!Number.isSafeInteger(added) || !Number.isSafeInteger(total)) return Number.NaN;
    }
    return total;
  }

  /** Returns true if any entry holds an expiry time at or before `ms`. */
  hasDeadlineUpTo(ms: number): boolean {
    for (let i = 0; i < this.count; i++)
      if (this.kind(i) === DEADLINE_CODE && this.num(i) !== 0 && this.num(i) <= ms) return true;
    return false;
  }

  /**
   * Returns the key's expiry time (0 for never) in the simple case, and -1 if there is no expiry entry or the full
   * merge rules are needed. In the simple case every expiry time was set explicitly, for example by `EXPIRE`, for the
   * visible value, and none had passed at the latest increment.
   */
  plainDeadline(): number {
    const step = this.latest(INCREMENT_CODE);
    if (step >= 0 && this.hasDeadlineUpTo(msOfHlc(this.hlc(step)))) return -1;
    expected.reset();
    this.writeName(expected, this.latest(REGISTER_CODE));
    let deadline = -1;
    for (let i = 0; i < this.count; i++) {
      if (this.kind(i) !== DEADLINE_CODE) continue;
      const isNamed = this.hasNote(i, expected);
      if (this.dataStarts[i] !== this.starts[i + 1] || (expected.pos > 0 && !isNamed)) return -1;
      deadline = deadline < 0 ? this.num(i) : laterDeadline(deadline, this.num(i));
    }
    return deadline;
  }

  /**
   * Writes a copy of the packed entries with one entry added and some removed. The bytes are those that `packEntries`
   * would write after `KeyState.apply`.
   * @param added the canonical bytes of the new entry, which must not be a register
   * @param isRemoved 1 at the index of each entry to remove; these entries must have the same field as the new entry
   */
  writeChanged(w: ByteWriter, added: ByteWriter, isRemoved: Uint8Array): void {
    const { buf, starts, count } = this;
    const at = beginEntries(w);
    let i = 0;
    while (i < count && !this.hasField(i, added.buf, 0)) i++;
    w.copy(buf, starts[0], starts[i]);
    w.copy(added.buf, 0, added.pos);
    let kept = i;
    for (; i < count; i++) {
      if (isRemoved[i] === 0) continue;
      w.copy(buf, starts[kept], starts[i]);
      kept = i + 1;
    }
    w.copy(buf, starts[kept], starts[count]);
    finishEntries(w, at, buf[starts[0] - FIRST_ENTRY_AT + REGISTERS_AT]);
  }

  /**
   * Writes a copy of the packed entries with more entries at their end.
   * @param added the canonical bytes of the new entries, which must have new fields and must not be registers
   */
  writeAppended(w: ByteWriter, added: ByteWriter): void {
    const { buf, starts } = this;
    const at = beginEntries(w);
    w.copy(buf, starts[0], starts[this.count]);
    w.copy(added.buf, 0, added.pos);
    finishEntries(w, at, buf[starts[0] - FIRST_ENTRY_AT + REGISTERS_AT]);
  }

  /** Returns true if the note (`aux`) of entry `i` has exactly these bytes. */
  hasNote(i: number, text: ByteWriter): boolean {
    const note = this.noteAt(i);
    return note >= 0 && compareBytes(this.buf, note + 1, note + 1 + this.buf[note], text.buf, 0, text.pos) === 0;
  }

  private integerData(i: number): number {
    return parseInteger(this.buf, this.dataStarts[i], this.starts[i + 1]);
  }

  /** Returns the offset of the length byte of the note (`aux`) of entry `i`, or -1 if the entry has no note. */
  private noteAt(i: number): number {
    const at = this.dotAt(i) + DOT_BYTES;
    const flags = this.buf[at];
    return flags & HAS_AUX ? at + (flags & HAS_NUM ? 9 : 1) : -1;
  }
}
