/**
 * A fast path for INCR and EXPIRE on a packed string (a record of bytes outside of the JavaScript heap) that has, or
 * will have, several entries (`store/memory/packed-entries.ts`). An example is a counter that several nodes increment.
 *
 * A counter consists of *runs*: each is a series of one actor's increments, stored as one *step* entry with their sum.
 * Every event that is handled here adds one entry, a step or a *deadline* (expiry time), and removes only entries of
 * the same field. The event is encoded, decoded and applied as bytes, and must have exactly the effect that it has on
 * an unpacked key (`strings.ts`, `event-writer.ts`, `remote-events.ts`). A method that returns false has not changed
 * the key, and its caller takes that general path.
 */

import { ByteWriter, u53At } from '../../base/bytes.ts';
import { ACTOR_BYTES, actorAt, actorName } from '../../causality/actors.ts';
import { msOfHlc } from '../../causality/clock.ts';
import type { ItemOffsets } from '../../crdt/core/bulk-items.ts';
import { beginPayload, DOT_BYTES, type Entry } from '../../crdt/core/entry.ts';
import { beginAdditions, beginEvent, beginRemovals, EventCursor } from '../../crdt/core/event.ts';
import { DEADLINE } from '../../crdt/core/kinds.ts';
import { beginKeyRecord, type CompactRecord, finishRecord, KEY_EVENT } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { ABRIDGED_TAIL_BYTES, abridgeTail, type Interval } from '../memory/abridged-tail.ts';
import {
  ENCODING_AT,
  isActorAt,
  LatestInterval,
  MAX_CONTEXT_BYTES,
  MAX_STRING_INTERVALS,
  packContext,
  packedContextBytes,
} from '../memory/packed-context.ts';
import {
  COLON,
  DEADLINE_CODE,
  INCREMENT_CODE,
  MAX_ENTRIES,
  MAX_ENTRIES_BYTES,
  MAX_SHORT_BYTES,
  MAX_VALUE_BYTES,
  PackedEntries,
  packEntries,
  REGISTER_CODE,
  runStartAt,
  timestampAt,
  writeDigits,
} from '../memory/packed-entries.ts';
import { COLLECTION, HAS_ENTRIES, isPackable } from '../memory/packed-records.ts';
import { plainEntryAt } from '../memory/plain-entry.ts';
import { NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { RAW, TEXT } from '../memory/stored-key.ts';
import { EncodedEntry, type LazyEntries } from '../memory/undo-log.ts';
import type { EditableKeyspace } from './editable-keyspace.ts';

/**
 * The most bytes that an added entry can take: its field, dot, flags, number, `aux` and the length of its empty data.
 */
const MAX_ADDED_BYTES = 2 * (1 + MAX_SHORT_BYTES) + DOT_BYTES + 10;
/** The index of the expiry time among the two entries of an abridged tail. */
const ABRIDGED_DEADLINE = 1;
const DEADLINE_ONLY: readonly string[] = [DEADLINE];

export class PackedCounters {
  private readonly keys: EditableKeyspace;
  /** The entries of the key that `open` has loaded. `contextAt` is the offset of its context in the same buffer. */
  private readonly entries = new PackedEntries();
  private contextAt = 0;
  /** A buffer into which `open` encodes the context and the only entry of a key that has no list of entries yet. */
  private readonly simple = new ByteWriter();
  /** The latest interval of the event's actor in the key's context. Its ends are 0 if there is none. */
  private readonly interval = new LatestInterval();
  /** The latest context interval of the actor that wrote an entry which the event removes or names. */
  private readonly otherInterval = new LatestInterval();
  /**
   * The encoded entry that the event adds, and its number. `note` holds that entry's `aux` text, and `isRemoved` flags,
   * by index, the existing entries that the event removes.
   */
  private readonly added = new ByteWriter();
  private addedNumber = 0;
  private readonly note = new ByteWriter();
  private readonly isRemoved = new Uint8Array(MAX_ENTRIES.usual);
  /** The key's encoded context and entries after the event. `value` holds the key's new visible value. */
  private readonly next = new ByteWriter();
  private readonly nextEntries = new PackedEntries();
  private readonly value = new ByteWriter();
  private readonly renewed: Interval = { actor: 0, from: 0, to: 0 };
  /** The parser for the event that `apply` is given. `removalStarts` holds the offset of each of its removals. */
  private readonly event = new EventCursor();
  private readonly removalStarts = new Int32Array(MAX_ENTRIES.usual);
  /** The index of the entry whose sum the next increment continues, or -1 for a new entry. `canIncrement` sets it. */
  private run = -1;

  constructor(keys: EditableKeyspace) {
    this.keys = keys;
  }

  // ------------------------------------------------------------------ this node's commands

  /**
   * Returns true if this node can add `delta` to the packed integer in place. `increment` relies on the entries that
   * this check loads, so it must be called before any other write.
   */
  canIncrement(address: RecordAddress, delta: number): boolean {
    const { entries, keys } = this;
    if (!this.open(address, keys.actor) || entries.hasAnchor) return false;
    let run = -1;
    for (let i = 0; i < entries.count; i++) {
      if (entries.kind(i) !== INCREMENT_CODE) continue;
      const hlc = entries.hlc(i);
      // The latest increment determines the value that a counter shows. If an existing increment is ahead of this
      // node's clock, the new one would not be the latest, so the general path must compute the value.
      if (hlc > keys.clock.current()) return false;
      // The field of a step names the run's actor, after the field's length and kind.
      if (run >= 0 || !entries.isOf(i, keys.actor) || !isActorAt(entries.buf, entries.starts[i] + 2, keys.actor))
        continue;
      const isRecent = keys.runsSince === 0 || runStartAt(entries.buf, entries.starts[i]) > keys.runsSince;
      if (isRecent && keys.canFollow(keys.actor, hlc) && entries.recordOf(i) < 0) run = i;
    }
    if (entries.hasDeadlineUpTo(Math.max(keys.scope.now, msOfHlc(keys.clock.current())) + 1)) return false;
    // `EventWriter.prepareAddition` first removes an expiry time that has lost to a concurrent PERSIST.
    const isLasting = keys.packed.deadline(address) === 0;
    if (isLasting && entries.hasDeadlineUpTo(Infinity) && entries.latest(REGISTER_CODE) < 0) return false;
    this.run = run;
    if (run < 0) return true;
    return Number.isSafeInteger(entries.sum(run) + delta) && !this.mayBecomeSimple(entries.buf, entries.starts[run]);
  }

  /** Adds `delta` to the counter by an event with the timestamp `to`. `result` is the counter's new value. */
  increment(db: Database, address: RecordAddress, to: number, delta: number, result: number): void {
    const { keys, entries, added, note, value, run } = this;
    const { packed, undoLog } = keys;
    if (run < 0) this.beginRun(keys.actor, to);
    else {
      added.copy(entries.buf, entries.starts[run], entries.dotAt(run));
      this.isRemoved[run] = 1;
    }
    const sum = (run < 0 ? 0 : entries.sum(run)) + delta;
    value.reset();
    writeDigits(value, result, 10);
    entries.writeBasis(note, added.buf, 0);
    if (note.pos > 0 || result !== sum) {
      note.u8(COLON);
      note.copy(value.buf, 0, value.pos);
    }
    this.finishAdded(keys.actor, to, sum);
    const before = undoLog.isRecording && run >= 0 ? this.copyOf(run) : 0;
    const changes = keys.packedUndo.proxyOf(address)?.changes ?? null;
    if (changes !== null) keys.ownEvents.lastUnrecordedTimestamp = to;
    const from = this.record(db, address, to);
    this.writeNext(from, to);
    const written = this.store(db, address, packed.deadline(address), RAW | TEXT);
    if (undoLog.isRecording)
      keys.packedUndo.noteEvent(written, from, to).noteIncrement(delta, runStartAt(added.buf, 0), before);
    else if (changes !== null) undoLog.continueRun(changes, runStartAt(added.buf, 0));
  }

  /**
   * Sets the expiry time of a live packed string. A `deadline` of 0 removes it. Returns false, with nothing changed, if
   * the caller must take the general path.
   */
  setDeadline(db: Database, address: RecordAddress, deadline: number): boolean {
    const { keys, entries, added } = this;
    const { undoLog } = keys;
    if (!this.open(address, keys.actor)) return false;
    const to = keys.clock.next();
    for (let i = 0; i < entries.count; i++) if (entries.kind(i) === DEADLINE_CODE) this.isRemoved[i] = 1;
    const displaced = undoLog.isRecording ? this.copyOfRemoved() : null;
    added.str(DEADLINE);
    entries.writeValueName(this.note);
    this.finishAdded(keys.actor, to, deadline);
    if (displaced === null && keys.packedUndo.proxyOf(address)?.changes) keys.ownEvents.lastUnrecordedTimestamp = to;
    const from = this.record(db, address, to);
    let written: RecordAddress;
    if (this.onlyRenews(address, from)) written = this.storeRenewal(db, address, to, deadline);
    else {
      this.writeNext(from, to);
      this.keepValue(address);
      written = this.store(db, address, deadline, 0);
    }
    if (displaced !== null) {
      const change = keys.packedUndo.noteEvent(written, from, to);
      change.fields = DEADLINE_ONLY;
      change.displaced = displaced;
    }
    return true;
  }

  private copyOf(i: number): EncodedEntry {
    const { buf, starts } = this.entries;
    return new EncodedEntry(buf, starts[i], starts[i + 1]);
  }

  /** Returns the entries that the event removes, for the undo log. There is more than one only after a conflict. */
  private copyOfRemoved(): Entry[] | LazyEntries {
    let removed: EncodedEntry | Entry[] | null = null;
    for (let i = 0; i < this.entries.count; i++) {
      if (this.isRemoved[i] === 0) continue;
      if (removed instanceof EncodedEntry) removed = removed.entries();
      if (removed === null) removed = this.copyOf(i);
      else removed.push(this.entries.entry(i));
    }
    return removed ?? [];
  }

  /** Journals this node's event and queues it for replication. Returns the event's `from`. */
  private record(db: Database, address: RecordAddress, to: number): number {
    const { keys, entries, added, isRemoved } = this;
    const { packed, journal } = keys;
    keys.ownEvents.noteRecordBasis(address);
    const from = keys.ownEvents.chainFrom(this.interval.to, to);
    let removes = 0;
    for (let i = 0; i < entries.count; i++) removes += isRemoved[i];
    const { w } = journal;
    const keyStart = packed.keyStart(address);
    const dot = 1 + added.buf[0];
    const at = beginKeyRecord(w, KEY_EVENT, db.index, packed.bytes(address), keyStart, packed.keyEnd(address));
    const event = beginEvent(w, keys.actor, to, from);
    beginRemovals(w, event, removes);
    for (let i = 0; i < entries.count; i++)
      if (isRemoved[i] === 1) w.copy(entries.buf, entries.starts[i], entries.dotAt(i) + DOT_BYTES);
    beginAdditions(w, event, 1);
    w.copy(added.buf, 0, dot);
    w.copy(added.buf, dot + DOT_BYTES, added.pos);
    finishRecord(w, at);
    return from;
  }

  // ------------------------------------------------------------------ other nodes and the journal

  /**
   * Applies an event from another node or from the journal in place, if it adds one increment or expiry time to a
   * packed string. Otherwise returns false, with nothing changed.
   * @param record The journal record in `buf`, whose header has been parsed.
   * @param before The hash of the context that the write was based on, or null to skip that check.
   */
  apply(db: Database, record: CompactRecord, buf: Buffer, before: number | null): boolean {
    const { keys, removalStarts } = this;
    const { keyStart, keyEnd, end } = record;
    const event = this.event.open(buf, keyEnd, end);
    if (event.hasCovers) return false;
    const removes = event.readRemovalCount();
    if (MAX_ENTRIES.isExceededBy(removes)) return false;
    for (let i = 0; i < removes; i++) {
      const removed = event.readRemoval();
      if (!hasShortField(removed)) return false;
      removalStarts[i] = removed.start;
    }
    if (event.readAdditionCount() !== 1) return false;
    const entry = event.readAddition();
    const kind = buf[entry.fieldAt];
    if ((kind !== INCREMENT_CODE && kind !== DEADLINE_CODE) || !hasShortField(entry)) return false;
    if (entry.auxBytes > MAX_SHORT_BYTES || entry.dataAt !== end) return false;

    const { actor, from, to } = event;
    const address = keys.packedForm(db, buf, keyStart, keyEnd, keys.groups.slotOfBytes(buf, keyStart, keyEnd));
    if (address === NOT_PACKED || !this.open(address, actor)) return false;
    this.added.copy(buf, entry.start, entry.fieldEnd);
    this.note.copy(buf, entry.auxAt, entry.auxAt + entry.auxBytes);
    this.finishAdded(actor, to, entry.numIn(buf));
    if (kind === DEADLINE_CODE && this.entries.latest(REGISTER_CODE) < 0 && !this.hasNamedValue()) return false;
    for (let i = 0; i < removes; i++) if (!this.remove(address, buf, removalStarts[i])) return false;
    return this.applyAdded(db, address, from, to, before);
  }

  /**
   * Applies a compact record of an increment in place, like `apply`. A node writes such a record when it has seen no
   * writes to the key other than its own series of increments.
   */
  applyStep(db: Database, address: RecordAddress, step: CompactRecord, before: number | null): boolean {
    const { added, note } = this;
    const { actor, from, to, start, sum } = step;
    if (!Number.isSafeInteger(sum) || !this.open(address, actor)) return false;
    this.beginRun(actor, start);
    if (from >= start) {
      note.copy(added.buf, 0, added.pos);
      note.rawStr(actorName(actor));
      note.u53(from);
      if (!this.remove(address, note.buf, 0)) return false;
      note.reset();
    }
    this.finishAdded(actor, to, sum);
    return this.applyAdded(db, address, from, to, before);
  }

  /**
   * Flags the entry whose field and dot are at offset `at` of `buf` as removed. Returns false if the general path is
   * needed: the entry has another field than the added one, or has not arrived yet, or undo records may refer to it.
   */
  private remove(address: RecordAddress, buf: Buffer, at: number): boolean {
    const { keys, entries, added } = this;
    const dot = at + 1 + buf[at];
    const hasChanges = keys.packedUndo.proxyOf(address) !== null;
    for (let i = 0; i < entries.count; i++) {
      if (!entries.hasField(i, buf, at) || !entries.hasDot(i, buf, dot)) continue;
      this.isRemoved[i] = 1;
      return entries.hasField(i, added.buf, 0) && !(hasChanges && entries.isOf(i, keys.actor));
    }
    // The entry is missing. That is harmless if the context includes its dot: a concurrent event has removed it.
    return !hasChanges && this.hasSeen(actorAt(buf, dot), u53At(buf, dot + ACTOR_BYTES));
  }

  /** Returns true unless the added expiry time may have arrived before the value that it names (`early-deadlines`). */
  private hasNamedValue(): boolean {
    const { buf, pos } = this.note;
    return pos <= ACTOR_BYTES || this.hasSeen(actorAt(buf, 0), timestampAt(buf, ACTOR_BYTES, pos));
  }

  /** Returns true if the write is in its actor's latest interval of the key's context. */
  private hasSeen(actor: number, hlc: number): boolean {
    const { otherInterval } = this;
    if (!otherInterval.find(this.entries.buf, this.contextAt, actor)) return false;
    return otherInterval.from < hlc && hlc <= otherInterval.to;
  }

  /**
   * Applies the event that `apply` or `applyStep` has decoded. Returns false, with nothing changed, if the general path
   * is needed, for example because the event is not its actor's latest, or a flush has deleted a part of it.
   */
  private applyAdded(db: Database, address: RecordAddress, from: number, to: number, before: number | null): boolean {
    const { keys, added, next, nextEntries, value } = this;
    const { packed } = keys;
    if (before !== null && before !== packed.contextHash(address)) return false;
    if (from >= to || from < db.floor || from < this.interval.to) return false;
    const isStep = added.buf[1] === INCREMENT_CODE;
    if (isStep && this.entries.hasAnchor) return false;
    if (isStep && ((db.floor > 0 && runStartAt(added.buf, 0) <= db.floor) || this.mayBecomeSimple(added.buf, 0)))
      return false;
    // An increment after the key's expiry time may mean that the key was created anew. The general path decides that.
    if (isStep && (this.entries.hasDeadlineUpTo(msOfHlc(to)) || packed.valueBytes(address) > MAX_VALUE_BYTES))
      return false;
    if (!isStep && this.addedNumber >= 0 && this.onlyRenews(address, from)) {
      this.noteRemote(address, to);
      this.storeRenewal(db, address, to, this.addedNumber);
      return true;
    }
    this.writeNext(from, to);
    nextEntries.read(next.buf, packedContextBytes(next.buf, 0));
    const deadline = isStep ? packed.deadline(address) : nextEntries.plainDeadline();
    if (deadline < 0) return false;
    if (isStep) {
      const shown = nextEntries.counterValue();
      if (Number.isNaN(shown)) return false;
      value.reset();
      writeDigits(value, shown, 10);
    } else this.keepValue(address);
    this.noteRemote(address, to);
    this.store(db, address, deadline, 0);
    return true;
  }

  private noteRemote(address: RecordAddress, to: number): void {
    const { clock, remoteChanges, packed } = this.keys;
    clock.observe(to);
    remoteChanges.note(packed.slot(address));
  }

  // ------------------------------------------------------------------ the change

  /**
   * Loads a packed string's context and entries in preparation for an event of `actor`. Returns false if the key is a
   * collection, or has no room for one more entry and one more context interval.
   */
  private open(address: RecordAddress, actor: number): boolean {
    const { entries, simple, isRemoved } = this;
    const { packed } = this.keys;
    const flags = packed.flags(address);
    const most = packed.valueBytes(address) + MAX_VALUE_BYTES + MAX_CONTEXT_BYTES + MAX_ENTRIES_BYTES.usual;
    if (flags & COLLECTION || !isPackable(packed.keyLength(address), most)) return false;
    let buf: Buffer;
    let at = 0;
    if (flags & HAS_ENTRIES) ({ buf, at } = packed.tail(address));
    else {
      simple.reset();
      packContext(simple, packed.context(address));
      packEntries(simple, [plainEntryAt(packed, address)]);
      buf = simple.buf;
    }
    this.contextAt = at;
    entries.read(buf, at + packedContextBytes(buf, at));
    if (MAX_ENTRIES.isReachedBy(entries.count) || MAX_ENTRIES_BYTES.isExceededBy(entries.bytes + MAX_ADDED_BYTES))
      return false;
    if (MAX_STRING_INTERVALS.isReachedBy(buf[at + ENCODING_AT] + 1)) return false;
    this.interval.find(buf, at, actor);
    for (let i = 0; i < entries.count; i++) isRemoved[i] = 0;
    this.added.reset();
    this.note.reset();
    return true;
  }

  /**
   * Returns true if an increment, whose field is at offset `at` of `buf`, could leave the counter with only one entry
   * and one context interval. Such a counter has a simpler packed form and compact journal records, so it is not
   * handled here.
   */
  private mayBecomeSimple(buf: Buffer, at: number): boolean {
    const { entries } = this;
    if (this.interval.to === 0 || entries.buf[this.contextAt + ENCODING_AT] > 1) return false;
    for (let i = 0; i < entries.count; i++) if (!entries.hasField(i, buf, at)) return false;
    return runStartAt(buf, at) === this.interval.from + 1;
  }

  /** Writes the field that names a run of increments into `added`, in the same format as `runField`. */
  private beginRun(actor: number, start: number): void {
    const { added } = this;
    added.u8(0);
    added.u8(INCREMENT_CODE);
    added.rawStr(actorName(actor));
    writeDigits(added, start, 36);
    added.buf[0] = added.pos - 1;
  }

  /** Completes the entry in `added` by appending its dot and payload to its field. */
  private finishAdded(actor: number, to: number, num: number): void {
    const { added, note } = this;
    added.rawStr(actorName(actor));
    added.u53(to);
    this.addedNumber = num;
    beginPayload(added, num, note.pos > 0);
    if (note.pos > 0) added.u8(note.pos);
    added.copy(note.buf, 0, note.pos);
    added.u8(0);
  }

  private keepValue(address: RecordAddress): void {
    const { packed } = this.keys;
    this.value.clear();
    this.value.copy(packed.bytes(address), packed.valueStart(address), packed.valueEnd(address));
  }

  private writeNext(from: number, to: number): void {
    const { next, entries, interval, contextAt } = this;
    next.reset();
    interval.writeWith(next, entries.buf, contextAt, from, to);
    entries.writeChanged(next, this.added, this.isRemoved);
  }

  /**
   * Returns true if the event replaces the expiry time of a string with an abridged tail by one of the same actor for
   * the same value. The tail then stays as it is, because the record's header has all that changes.
   */
  private onlyRenews(address: RecordAddress, from: number): boolean {
    const { entries, interval, note } = this;
    if (!this.keys.packed.isAbridged(address) || interval.to === 0 || from !== interval.to) return false;
    return this.isRemoved[ABRIDGED_DEADLINE] === 1 && entries.hasNote(ABRIDGED_DEADLINE, note);
  }

  /** Like `store`, for an event that `onlyRenews`. */
  private storeRenewal(db: Database, address: RecordAddress, to: number, deadline: number): RecordAddress {
    const { keys, value, renewed } = this;
    const { packed } = keys;
    const start = packed.valueStart(address);
    const valueBytes = packed.valueBytes(address);
    renewed.actor = packed.actor(address);
    renewed.from = this.interval.from;
    renewed.to = to;
    value.clear();
    value.copy(packed.bytes(address), start, start + valueBytes + ABRIDGED_TAIL_BYTES);
    const written = keys.residents.setRecordValue(db, address, deadline, value.buf, 0, value.pos);
    packed.splitOffEntries(written, valueBytes, renewed);
    keys.stats.countIntervals(1);
    keys.afterRecordChange(written, packed.flags(written));
    return written;
  }

  /**
   * Stores `value` and the state in `next` as the key's packed record. Returns the record's address, which may have
   * changed.
   * @param cleared The flags to clear on the key.
   */
  private store(db: Database, address: RecordAddress, deadline: number, cleared: number): RecordAddress {
    const { keys, next, value } = this;
    const { packed } = keys;
    const valueBytes = value.pos;
    value.copy(next.buf, 0, next.pos);
    const abridged = abridgeTail(value, valueBytes, deadline);
    const written = keys.residents.setRecordValue(db, address, deadline, value.buf, 0, value.pos);
    packed.splitOffEntries(written, valueBytes, abridged);
    keys.stats.countIntervals(next.buf[ENCODING_AT]);
    keys.afterRecordChange(written, packed.flags(written) & ~cleared);
    return written;
  }
}

/** Returns true if the length of the item's field is encoded in one byte, as packed entries require. */
function hasShortField({ start, fieldAt }: ItemOffsets): boolean {
  return fieldAt === start + 1;
}
