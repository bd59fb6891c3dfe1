/**
 * A fast path for edits (partial updates such as SETBIT and PFADD) of a short string in a cluster. The string is
 * *packed*: a record of bytes outside of the JavaScript heap, which holds the visible value, the causal context and the
 * entries (`store/memory/packed-entries.ts`). As an object, each such string would take a state and a B-tree.
 *
 * Every event that is handled here either creates the string, or adds an edit that is later than all of the string's
 * edits. The new value is therefore the old value with that edit applied. The event must have exactly the bytes and the
 * effect that it has on an unpacked key (`string-edits.ts`, `remote-events.ts`). A method that returns false has not
 * changed the key, and its caller takes that general path, which also folds (compacts) the edits.
 */

import { ByteWriter, compareBytes, copyBytes, textOf, workBuffer } from '../../base/bytes.ts';
import { CHUNK_BYTES, EDITS_BEFORE_FOLD } from '../../base/limits.ts';
import { actorName } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { encodePayload } from '../../crdt/core/entry.ts';
import { type Addition, beginAdditions, beginEvent, EventCursor } from '../../crdt/core/event.ts';
import { foundDeadline } from '../../crdt/state/key-deadline.ts';
import { anchorEntry, editEntry, WholeString } from '../../crdt/strings/edit-log.ts';
import { applyEdit, decodeEdits, type Edit, encodeEdits, reachOf } from '../../crdt/strings/edits.ts';
import { beginKeyRecord, type CompactRecord, finishRecord, KEY_EVENT } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import {
  ENCODING_AT,
  LatestInterval,
  MAX_CONTEXT_BYTES,
  MAX_STRING_INTERVALS,
  packContext,
  packedContextBytes,
} from '../memory/packed-context.ts';
import { EDITS_CODE, MAX_ENTRIES, MAX_ENTRIES_BYTES, PackedEntries, packEntries } from '../memory/packed-entries.ts';
import { HAS_ENTRIES, isPackable } from '../memory/packed-records.ts';
import { NEEDS_OBJECT, NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { RAW, TEXT } from '../memory/stored-key.ts';
import type { EditableKeyspace } from './editable-keyspace.ts';

/** The number of entries that the first edit of a new string adds: the edit, the anchor and the expiry time. */
const FIRST_ENTRIES = 3;
/** An upper bound on the bytes that these entries take besides the encoded edits. */
const ADDED_BYTES = 128;
/** The most bytes that follow the key's name in a record that this file writes. */
const MAX_BYTES = CHUNK_BYTES + MAX_CONTEXT_BYTES + MAX_ENTRIES_BYTES.usual;

/** The packed context and entries of a key that does not exist. */
const UNKNOWN_KEY = new ByteWriter();
packContext(UNKNOWN_KEY, new Context());
packEntries(UNKNOWN_KEY, []);

export class PackedStringEdits {
  private readonly keys: EditableKeyspace;
  /** The entries of the key that `open` has loaded. `contextAt` is the offset of its context in the same buffer. */
  private readonly entries = new PackedEntries();
  private contextAt = 0;
  /** The latest interval of the event's actor in the key's context. */
  private readonly interval = new LatestInterval();
  /** The working copy of the value. It begins in `work`, and an edit may move it to a larger buffer. */
  private readonly work = workBuffer(CHUNK_BYTES);
  private readonly text = new WholeString(this.work, 0);
  /** The event's additions as its journal record has them (`adds`), and as entries with their dots (`added`). */
  private readonly adds = new ByteWriter();
  private readonly added = new ByteWriter();
  /** The key's value, context and entries after the event. */
  private readonly next = new ByteWriter();
  private readonly event = new EventCursor();

  constructor(keys: EditableKeyspace) {
    this.keys = keys;
  }

  /**
   * Stores an edit of this node to the string buf[keyStart, keyEnd), like `StringEdits.write`.
   * @param address The key's packed record, from `Keyspace.editableString`.
   */
  write(
    db: Database,
    buf: Buffer,
    keyStart: number,
    keyEnd: number,
    slot: number,
    address: RecordAddress,
    edit: Edit,
  ): boolean {
    const { keys, entries, adds } = this;
    const { packed, actor, journal, undoLog } = keys;
    if (address === NEEDS_OBJECT || !keys.writesChanges) return false;
    const isNew = address === NOT_PACKED;
    const edits = [edit];
    const data = encodeEdits(edits);
    if (!this.open(address, keyEnd - keyStart, actor, keys.clock.current() + 1, data.length)) return false;
    if (EDITS_BEFORE_FOLD.isReachedBy(entries.editCount)) return false;
    // The general path first removes expiry times that no longer apply (`EventWriter.prepareAddition`).
    if (!isNew && packed.deadline(address) === 0 && entries.hasDeadlineUpTo(Number.POSITIVE_INFINITY)) return false;
    if (!this.edit(address, edits)) return false;

    const to = keys.clock.next();
    const from = keys.ownEvents.chainFrom(this.interval.to, to);
    const additions = additionsOf(actor, to, data, isNew);
    this.encode(additions, actor, to);
    if (isNew) keys.outbox?.add(slot, 0, keys.scope.isConditional ? new Context() : null, journal);
    else keys.ownEvents.noteRecordBasis(address);
    const { w } = journal;
    const at = beginKeyRecord(w, KEY_EVENT, db.index, buf, keyStart, keyEnd);
    beginAdditions(w, beginEvent(w, actor, to, from), additions.length);
    w.copy(adds.buf, 0, adds.pos);
    finishRecord(w, at);
    const written = this.store(db, buf, keyStart, keyEnd, slot, address, from, to);
    keys.afterRecordChange(written, (packed.flags(written) & ~TEXT) | RAW);
    if (undoLog.isRecording) keys.packedUndo.noteEvent(written, from, to).fields = additions.map(({ field }) => field);
    else if (keys.packedUndo.proxyOf(written)?.changes) keys.ownEvents.lastUnrecordedTimestamp = to;
    return true;
  }

  /**
   * Applies an event from another node or from the journal in place, if it is one that `write` could have made. Throws
   * MISS if the key must be loaded from disk first.
   * @param record The journal record in `buf`, whose header has been parsed.
   * @param before The hash of the context that the write was based on, or null to skip that check.
   */
  apply(db: Database, record: CompactRecord, buf: Buffer, before: number | null): boolean {
    const { keys, adds } = this;
    const { packed } = keys;
    const { keyStart, keyEnd, end } = record;
    const event = this.event.open(buf, keyEnd, end);
    const { actor, from, to } = event;
    const count = event.hasCovers || event.hasRemovals ? 0 : event.readAdditionCount();
    if (count === 0 || from < db.floor) return false;
    const first = event.readAddition();
    if (buf[first.fieldAt] !== EDITS_CODE) return false;

    const slot = keys.groups.slotOfBytes(buf, keyStart, keyEnd);
    const address = keys.recordToEdit(db, buf, keyStart, keyEnd, slot);
    const isNew = address === NOT_PACKED;
    if (address === NEEDS_OBJECT || count !== (isNew ? FIRST_ENTRIES : 1)) return false;
    if (before !== null && before !== (isNew ? 0 : packed.contextHash(address))) return false;
    if (!this.open(address, keyEnd - keyStart, actor, to, first.end - first.dataAt) || from < this.interval.to)
      return false;
    const data = textOf(buf, first.dataAt, first.end);
    this.encode(additionsOf(actor, to, data, isNew), actor, to);
    if (compareBytes(adds.buf, 0, adds.pos, buf, first.start, end) !== 0) return false;
    if (!this.edit(address, decodeEdits(data))) return false;
    keys.clock.observe(to);
    keys.remoteChanges.note(slot);
    const written = this.store(db, buf, keyStart, keyEnd, slot, address, from, to);
    keys.afterRecordChange(written, packed.flags(written));
    return true;
  }

  /**
   * Loads the context and the entries of a new or edited string, in preparation for an edit of `actor`. Returns false
   * for any other key, if the string has an edit from the timestamp `to` onwards, or if the record has no room.
   * @param dataBytes The length of the encoded edit.
   */
  private open(address: RecordAddress, keyBytes: number, actor: number, to: number, dataBytes: number): boolean {
    const { entries } = this;
    const { packed } = this.keys;
    const isNew = address === NOT_PACKED;
    if (isNew ? packed.slab.isFull : (packed.flags(address) & HAS_ENTRIES) === 0) return false;
    const tail = isNew ? null : packed.tail(address);
    const buf = tail?.buf ?? UNKNOWN_KEY.buf;
    const at = (this.contextAt = tail?.at ?? 0);
    entries.read(buf, at + packedContextBytes(buf, at));
    if (!(isNew || entries.hasAnchor) || entries.latestEdit() >= to || !isPackable(keyBytes, MAX_BYTES)) return false;
    if (MAX_ENTRIES.isExceededBy(entries.count + (isNew ? FIRST_ENTRIES : 1))) return false;
    if (MAX_ENTRIES_BYTES.isExceededBy(entries.bytes + dataBytes + ADDED_BYTES)) return false;
    this.interval.find(buf, at, actor);
    return !MAX_STRING_INTERVALS.isReachedBy(buf[at + ENCODING_AT] + 1);
  }

  /** Computes the new value in `text`. Returns false if the value becomes too long to stay packed. */
  private edit(address: RecordAddress, edits: readonly Edit[]): boolean {
    const { text, work } = this;
    const { packed } = this.keys;
    text.bytes = work;
    text.length =
      address === NOT_PACKED
        ? 0
        : copyBytes(work, 0, packed.bytes(address), packed.valueStart(address), packed.valueEnd(address));
    for (const edit of edits) {
      if (reachOf(edit) > CHUNK_BYTES) return false;
      applyEdit(text, edit);
    }
    return text.length <= CHUNK_BYTES;
  }

  /** Encodes the event's additions into `adds` and `added`. */
  private encode(additions: readonly Addition[], actor: number, to: number): void {
    const { adds, added } = this;
    adds.reset();
    added.reset();
    for (const { field, data, num, aux } of additions) {
      const start = adds.pos;
      adds.str(field);
      const payload = adds.pos;
      encodePayload(adds, data, num, aux);
      added.copy(adds.buf, start, payload);
      added.rawStr(actorName(actor));
      added.u53(to);
      added.copy(adds.buf, payload, adds.pos);
    }
  }

  /** Stores `text`, and the key's state with the event (from, to]. Returns the record's address, which may be new. */
  private store(
    db: Database,
    buf: Buffer,
    keyStart: number,
    keyEnd: number,
    slot: number,
    address: RecordAddress,
    from: number,
    to: number,
  ): RecordAddress {
    const { keys, next, text, entries } = this;
    const { packed } = keys;
    next.reset();
    next.copy(text.bytes, 0, text.length);
    this.interval.writeWith(next, entries.buf, this.contextAt, from, to);
    entries.writeAppended(next, this.added);
    let written: RecordAddress;
    if (address === NOT_PACKED) {
      written = keys.residents.newRecord(db, slot, buf, keyStart, keyEnd, 0, next.buf, 0, next.pos);
      packed.setTimestamps(written, 0, 0, 0);
      packed.setFlags(written, packed.flags(written) | HAS_ENTRIES);
    } else written = keys.residents.setRecordValue(db, address, packed.deadline(address), next.buf, 0, next.pos);
    packed.splitOffContext(written, text.length);
    keys.stats.countIntervals(next.buf[text.length + ENCODING_AT]);
    return written;
  }
}

/** Returns the entries that an edit adds, in the order of `StringEdits.write`. */
function additionsOf(actor: number, to: number, data: string, isNew: boolean): Addition[] {
  const edit = editEntry(actor, to, data);
  return isNew ? [edit, anchorEntry(actor, to), foundDeadline(0)] : [edit];
}
