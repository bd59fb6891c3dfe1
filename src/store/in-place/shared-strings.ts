/**
 * A fast path for SET on a packed string (a record of bytes outside of the JavaScript heap) that carries its own causal
 * context. A string has one if several actors have written it (`store/memory/packed-context.ts`), or if it was given an
 * expiry time after it was set.
 *
 * A compact journal record can't express what such a write replaces, so the write is a general event. This file
 * encodes, decodes and applies that event directly as bytes, without unpacking the key. The event must extend an
 * interval of its actor in the context, and must replace everything that the key has seen. Any other write takes the
 * general path (`event-writer.ts`, `remote-events.ts`).
 */

import { ByteWriter } from '../../base/bytes.ts';
import { beginPayload } from '../../crdt/core/entry.ts';
import { beginAdditions, beginEvent, EventCursor, putCovers } from '../../crdt/core/event.ts';
import { REGISTER } from '../../crdt/core/kinds.ts';
import { beginKeyRecord, type CompactRecord, finishRecord, KEY_EVENT } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { ENCODING_AT, LatestInterval, MAX_CONTEXT_BYTES } from '../memory/packed-context.ts';
import { DEADLINE_CODE, PackedEntries, REGISTER_CODE } from '../memory/packed-entries.ts';
import { entriesAt, HAS_CONTEXT, HAS_ENTRIES, isPackable, type Tail } from '../memory/packed-records.ts';
import { NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { RAW, TEXT } from '../memory/stored-key.ts';
import { REGISTER_ONLY } from '../memory/undo-log.ts';
import type { EditableKeyspace } from './editable-keyspace.ts';

export class SharedStrings {
  private readonly keys: EditableKeyspace;
  private readonly interval = new LatestInterval();
  private readonly event = new EventCursor();
  private readonly entries = new PackedEntries();
  /** A reusable buffer for the new value, followed by the new context. */
  private readonly scratch = ByteWriter.scratch();

  constructor(keys: EditableKeyspace) {
    this.keys = keys;
  }

  /**
   * Returns true if this node can overwrite the packed string in place with a value of `valueBytes` bytes. `set` relies
   * on the interval that this check finds, so it must be called before any other write.
   */
  canSet(address: RecordAddress, valueBytes: number): boolean {
    const { keys } = this;
    return this.canContinue(address, keys.actor, valueBytes) && keys.canFollow(keys.actor, this.interval.to);
  }

  /**
   * Overwrites the string with buf[start, end) and journals the event, whose timestamp is `to`. Returns its address.
   */
  set(
    db: Database,
    address: RecordAddress,
    to: number,
    deadline: number,
    buf: Buffer,
    start: number,
    end: number,
  ): RecordAddress {
    const { keys } = this;
    const { packed, journal, undoLog } = keys;
    const displaced = undoLog.isRecording ? packed.entries(address) : null;
    keys.ownEvents.noteRecordBasis(address);
    const { w } = journal;
    const memory = packed.bytes(address);
    const at = beginKeyRecord(w, KEY_EVENT, db.index, memory, packed.keyStart(address), packed.keyEnd(address));
    const from = this.interval.to;
    const event = beginEvent(w, keys.actor, to, from);
    const tail = packed.tail(address);
    putCovers(w, event, tail.buf, tail.at + ENCODING_AT, entriesAt(tail));
    beginAdditions(w, event, 1);
    w.str(REGISTER);
    beginPayload(w, deadline, false);
    w.varint(end - start);
    w.copy(buf, start, end);
    finishRecord(w, at);
    const written = this.store(db, address, keys.actor, to, deadline, buf, start, end);
    if (displaced !== null) keys.packedUndo.noteEvent(written, from, to).noteOverwrite(displaced, REGISTER_ONLY);
    return written;
  }

  /**
   * Applies an overwrite from another node or from the journal in place. Returns false, with nothing changed, if the
   * record is not one that this fast path handles.
   * @param record The journal record in `buf`, whose header has been parsed.
   * @param before The hash of the context that the write was based on, or null to skip that check.
   */
  apply(db: Database, record: CompactRecord, buf: Buffer, before: number | null): boolean {
    const { keys } = this;
    const { packed } = keys;
    const { keyStart, keyEnd, end } = record;
    const event = this.event.open(buf, keyEnd, end);
    if (!event.hasCovers || event.hasRemovals || !event.hasAdditions || event.coversNothing) return false;
    const slot = this.keys.groups.slotOfBytes(buf, keyStart, keyEnd);
    const address = keys.packedForm(db, buf, keyStart, keyEnd, slot);
    if (address === NOT_PACKED || (packed.flags(address) & HAS_CONTEXT) === 0) return false;
    if (before !== null && before !== packed.contextHash(address)) return false;
    // A key with undo records takes the general path, which updates them with what the event removes.
    if (keys.packedUndo.proxyOf(address) !== null) return false;

    const tail = packed.tail(address);
    if (!event.coversExactly(tail.buf, tail.at + ENCODING_AT, entriesAt(tail))) return false;
    if (event.readAdditionCount() !== 1) return false;
    const added = event.readAddition();
    const isRegister = added.fieldEnd - added.fieldAt === 1 && buf[added.fieldAt] === REGISTER_CODE;
    if (!isRegister || added.auxBytes > 0 || !event.isDone) return false;

    const { actor, to, from } = event;
    if (from <= db.floor || !this.canContinue(address, actor, end - added.dataAt) || this.interval.to !== from)
      return false;
    keys.clock.observe(to);
    keys.remoteChanges.note(slot);
    this.store(db, address, actor, to, added.numIn(buf), buf, added.dataAt, end);
    return true;
  }

  /**
   * Returns true if `actor` can overwrite the string in place, and loads the actor's latest interval into
   * `this.interval`. Always false on a single node, because the general path shortens the context there.
   */
  private canContinue(address: RecordAddress, actor: number, valueBytes: number): boolean {
    const { packed, isSoleMember } = this.keys;
    if (isSoleMember) return false;
    const tail = packed.tail(address);
    if (packed.flags(address) & HAS_ENTRIES && !this.hasOnlyValues(tail)) return false;
    if (!isPackable(packed.keyLength(address), valueBytes + MAX_CONTEXT_BYTES)) return false;
    return this.interval.find(tail.buf, tail.at, actor);
  }

  /**
   * Returns true if the string's entries are only values and expiry times. Overwriting any other entry, such as an
   * increment, may have to leave a record of it, which only the general path does.
   */
  private hasOnlyValues(tail: Tail): boolean {
    const { entries } = this;
    entries.read(tail.buf, entriesAt(tail));
    for (let i = 0; i < entries.count; i++)
      if (entries.kind(i) !== REGISTER_CODE && entries.kind(i) !== DEADLINE_CODE) return false;
    return true;
  }

  /**
   * Stores the new value, and extends the context interval that `canContinue` has found up to `to`. Returns the key's
   * address, which may have changed.
   */
  private store(
    db: Database,
    address: RecordAddress,
    actor: number,
    to: number,
    deadline: number,
    buf: Buffer,
    start: number,
    end: number,
  ): RecordAddress {
    const { keys, scratch, interval } = this;
    const { packed } = keys;
    scratch.clear();
    scratch.copy(buf, start, end);
    const tail = packed.tail(address);
    interval.writeExtended(scratch, tail.buf, tail.at, to);
    const intervals = scratch.buf[end - start + ENCODING_AT];
    // A context of one interval fits into the record's header, so it is not stored after the value.
    const bytes = intervals > 1 ? scratch.pos : end - start;
    const written = keys.residents.setRecordValue(db, address, deadline, scratch.buf, 0, bytes);
    packed.setFlags(written, packed.flags(written) & ~(HAS_CONTEXT | HAS_ENTRIES));
    if (intervals > 1) packed.splitOffContext(written, end - start);
    packed.setTimestamps(written, actor, interval.from, to);
    keys.stats.countIntervals(intervals);
    keys.afterRecordChange(written, packed.flags(written) & ~(RAW | TEXT));
    return written;
  }
}
