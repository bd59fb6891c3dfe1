/**
 * Overwrites in place a packed string that several actors write (`store/memory/packed-context`). No compact record can
 * say what such a write covers. So it is a general event, which is written and read as bytes here.
 *
 * The event must continue an interval of its actor and cover the whole context. Any other takes the general path.
 */
import { ByteWriter, compareBytes, f64At, u53At } from '../../base/bytes.ts';
import { ACTOR_BYTES, actorName } from '../../causality/actors.ts';
import { HAS_NUM, HLC_BYTES } from '../../crdt/core/entry.ts';
import { ADDS, COVERS } from '../../crdt/core/event.ts';
import { REGISTER } from '../../crdt/core/kinds.ts';
import { slotOfBytes } from '../../ring/slots.ts';
import { beginRecord, type CompactRecord, finishRecord, KEY_EVENT } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import {
  actorAt,
  ENCODING_AT,
  LatestInterval,
  MOST_CONTEXT_BYTES,
  packedContextBytes,
} from '../memory/packed-context.ts';
import { HAS_CONTEXT, HAS_ENTRIES, isPackable } from '../memory/packed-records.ts';
import { NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { RAW, TEXT } from '../memory/stored-key.ts';
import { REGISTER_ONLY } from '../memory/undo-log.ts';
import type { WritableKeyspace } from './writable-keyspace.ts';

/** What follows the context in such an event: no remembered removals, and one addition, whose field is the register. */
const ONE_REGISTER = Buffer.from([0, 1, REGISTER.length, REGISTER.charCodeAt(0)]);
/** An event's flags, actor, `to` and `from`. */
const EVENT_HEAD_BYTES = 1 + ACTOR_BYTES + 2 * HLC_BYTES;

export class SharedStrings {
  private readonly keys: WritableKeyspace;
  private readonly interval = new LatestInterval();
  /** The new value, and the new context behind it. */
  private readonly scratch = new ByteWriter();

  constructor(keys: WritableKeyspace) {
    this.keys = keys;
  }

  /** Can this node write a value of this length to the record? If so, `set` must follow before any other write. */
  canSet(address: RecordAddress, valueBytes: number): boolean {
    const { keys } = this;
    return this.canContinue(address, keys.actor, valueBytes) && keys.canFollow(keys.actor, this.interval.to);
  }

  /** Writes the value buf[start, end) by an event with the stamp `to`. */
  set(
    db: Database,
    address: RecordAddress,
    to: number,
    deadline: number,
    buf: Buffer,
    start: number,
    end: number,
  ): void {
    const { keys } = this;
    const { packed, journal, undoLog } = keys;
    const displaced = undoLog.isRecording ? packed.entries(address) : null;
    if (keys.outbox !== null) {
      const context = keys.scope.isFirm ? packed.context(address) : null;
      keys.outbox.add(packed.slot(address), packed.contextHash(address), context, journal);
    }
    const { w } = journal;
    const memory = packed.bytes(address);
    const keyStart = packed.keyStart(address);
    const contextAt = packed.valueEnd(address);
    const at = beginRecord(w, KEY_EVENT, db.index);
    w.varint(packed.keyLength(address));
    w.copy(memory, keyStart, keyStart + packed.keyLength(address));
    w.u8(COVERS | ADDS);
    w.rawStr(actorName(keys.actor));
    w.u53(to);
    w.u53(this.interval.to);
    w.copy(memory, contextAt + ENCODING_AT, contextAt + packedContextBytes(memory, contextAt));
    w.bytes(ONE_REGISTER);
    w.u8(deadline === 0 ? 0 : HAS_NUM);
    if (deadline !== 0) w.f64(deadline);
    w.varint(end - start);
    w.copy(buf, start, end);
    finishRecord(w, at);
    const written = this.store(db, address, keys.actor, to, deadline, buf, start, end);
    keys.scope.lastRecord = written;
    if (displaced === null) keys.packedUndo.forgetOverwritten(written);
    else {
      const change = keys.packedUndo.noteEvent(written, to);
      change.replacedAll = true;
      change.fields = REGISTER_ONLY;
      change.displaced = displaced;
    }
  }

  /**
   * Applies an event of another node or from the journal. Returns false, with nothing changed, for any other record.
   * @param record has skimmed it in buf
   * @param before hash of the context that the event was made on; null if that does not matter
   */
  apply(record: CompactRecord, buf: Buffer, before: number | null): boolean {
    const { keys } = this;
    const { packed } = keys;
    const { keyStart, keyEnd, end } = record;
    const db = keys.databases[record.db];
    const covers = keyEnd + EVENT_HEAD_BYTES;
    if (record.kind !== KEY_EVENT || db === undefined || covers >= end) return false;
    if (buf[keyEnd] !== (COVERS | ADDS) || buf[covers] < 2) return false;
    const slot = slotOfBytes(buf, keyStart, keyEnd);
    const address = keys.packedForm(db, buf, keyStart, keyEnd, slot);
    if (address === NOT_PACKED || (packed.flags(address) & HAS_CONTEXT) === 0) return false;
    if (before !== null && before !== packed.contextHash(address)) return false;
    // the undo log must learn what the event removes
    if (keys.packedUndo.standInOf(address) !== null) return false;

    const memory = packed.bytes(address);
    const contextAt = packed.valueEnd(address);
    const contextBytes = packedContextBytes(memory, contextAt);
    const register = covers + contextBytes - ENCODING_AT;
    let p = register + ONE_REGISTER.length;
    if (p >= end) return false;
    if (compareBytes(memory, contextAt + ENCODING_AT, contextAt + contextBytes, buf, covers, register) !== 0)
      return false;
    if (compareBytes(ONE_REGISTER, 0, ONE_REGISTER.length, buf, register, p) !== 0) return false;
    let deadline = 0;
    if (buf[p] === HAS_NUM && p + 9 < end) {
      deadline = f64At(buf, p + 1);
      p += 9;
    } else if (buf[p++] !== 0) return false;
    let length = buf[p] & 127;
    for (let scale = 128; buf[p++] > 127; scale *= 128) length += (buf[p] & 127) * scale;
    if (p + length !== end) return false;

    const actor = actorAt(buf, keyEnd + 1);
    const to = u53At(buf, keyEnd + 1 + ACTOR_BYTES);
    const from = u53At(buf, keyEnd + 1 + ACTOR_BYTES + HLC_BYTES);
    if (from >= to || from <= db.floor || !this.canContinue(address, actor, length) || this.interval.to !== from)
      return false;
    keys.clock.observe(to);
    keys.remoteEvents.noteNews(slot);
    this.store(db, address, actor, to, deadline, buf, p, end);
    return true;
  }

  /** Finds the actor's latest interval. The only member takes the general path, which shortens the context. */
  private canContinue(address: RecordAddress, actor: number, valueBytes: number): boolean {
    const { packed, isSoleMember } = this.keys;
    if (isSoleMember || packed.flags(address) & HAS_ENTRIES) return false;
    if (!isPackable(packed.keyLength(address), valueBytes + MOST_CONTEXT_BYTES)) return false;
    return this.interval.find(packed.bytes(address), packed.valueEnd(address), actor);
  }

  /** Stores the value, and extends the interval that was found. Returns the record. */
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
    interval.writeExtended(scratch, packed.bytes(address), packed.valueEnd(address), to);
    const written = keys.residents.setRecordValue(db, address, deadline, scratch.buf, 0, scratch.pos);
    packed.splitOffContext(written, end - start);
    packed.setStamps(written, actor, interval.from, to);
    keys.countRecordUse(written);
    keys.stats.countIntervals(scratch.buf[end - start + ENCODING_AT]);
    keys.afterRecordChange(written, packed.flags(written) & ~(RAW | TEXT));
    return written;
  }
}
