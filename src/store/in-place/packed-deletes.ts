/**
 * A fast path for DEL in a cluster. It replaces a *packed* key (a record of bytes outside of the JavaScript heap) by a
 * tombstone without decoding the key's value or building its state. A tombstone is a small object with only the key's
 * causal context. `in-place-edits.ts` turns it into a record again if a collection is created in its place.
 *
 * The event must have exactly the bytes and the effect that it has on the general path (`event-writer.ts`,
 * `remote-events.ts`). That path also handles every deletion that leaves entries behind, such as an expiry time or the
 * sums of a counter. A method that returns false has not changed the key.
 */

import { textOf } from '../../base/bytes.ts';
import { parseLongDouble } from '../../base/longdouble.ts';
import type { Context } from '../../causality/context.ts';
import { plainNumber } from '../../crdt/core/entry.ts';
import { EventCursor } from '../../crdt/core/event.ts';
import { COUNTING_TYPES } from '../../crdt/core/kinds.ts';
import { type CompactRecord, recordEvent } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { COLLECTION, HAS_ENTRIES } from '../memory/packed-records.ts';
import { setTombstone } from '../memory/simple-forms.ts';
import { NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { COUNTER, type StoredKey } from '../memory/stored-key.ts';
import type { EditableKeyspace } from './editable-keyspace.ts';

export class PackedDeletes {
  private readonly keys: EditableKeyspace;
  private readonly event = new EventCursor();

  constructor(keys: EditableKeyspace) {
    this.keys = keys;
  }

  /** Deletes a live packed key for a command of this node, like `EventWriter.remove`. */
  remove(db: Database, address: RecordAddress): boolean {
    const { keys } = this;
    const { packed, actor, journal, undoLog } = keys;
    if (keys.isSoleMember || this.mayLeaveEntries(address)) return false;
    // After a write that can't be undone, the general path updates the key's undo records.
    if (!undoLog.isRecording && keys.packedUndo.proxyOf(address) !== null) return false;
    const displaced = undoLog.isRecording ? packed.entries(address) : null;
    const covers = packed.context(address);
    keys.ownEvents.noteRecordBasis(address);
    const to = keys.clock.next();
    const from = keys.ownEvents.chainFrom(covers.highestOf(actor), to);
    const o = keys.residents.replaceByEmptyObject(db, address);
    recordEvent(journal.w, db.index, o.key, { actor, from, to, covers, coversGone: [], removes: [], adds: [] });
    if (displaced !== null) {
      const change = undoLog.noteEvent(o, from, to);
      change.replacedAll = true;
      change.covers = covers.clone();
      change.displaced = displaced;
    }
    keys.scope.lastRecord = NOT_PACKED;
    keys.scope.lastFound = o;
    this.bury(db, o, covers, actor, from, to);
    return true;
  }

  /** Returns true if the key's tombstone may need an expiry time, or records of the key's increments. */
  private mayLeaveEntries(address: RecordAddress): boolean {
    const { packed, removalRules } = this.keys;
    const flags = packed.flags(address);
    if (flags & (COUNTER | HAS_ENTRIES)) return true;
    const deadline = packed.deadline(address);
    if (deadline !== 0 && deadline > removalRules.exchangedUpTo()) {
      if (flags & COLLECTION) return true;
      const text = textOf(packed.bytes(address), packed.valueStart(address), packed.valueEnd(address));
      return parseLongDouble(text) !== null;
    }
    if (!COUNTING_TYPES.includes(packed.type(address))) return false;
    for (const items = packed.itemsInPlace(address); items.next();) if (plainNumber(items) === null) return true;
    return false;
  }

  /**
   * Applies a deletion from another node or from the journal, if it has seen exactly what this node has seen of the
   * key. The key must be packed, or be an object without a full state.
   * @param record The journal record in `buf`, whose header has been parsed.
   * @param before The hash of the context that the write was based on, or null to skip that check.
   */
  apply(db: Database, record: CompactRecord, buf: Buffer, before: number | null): boolean {
    const { keys } = this;
    const { packed } = keys;
    const { keyStart, keyEnd, end } = record;
    // A single node shortens the context after a deletion, which only the general path does.
    if (keys.isSoleMember) return false;
    const event = this.event.open(buf, keyEnd, end);
    if (!event.hasCovers || event.hasRemovals || event.hasAdditions) return false;
    const slot = keys.groups.slotOfBytes(buf, keyStart, keyEnd);
    const address = packed.find(db.index, buf, keyStart, keyEnd);
    const found = address === NOT_PACKED ? keys.objectAt(db, buf, keyStart, keyEnd, slot) : null;
    // A key with undo records takes the general path, which updates them with what the event removes.
    if (address !== NOT_PACKED ? keys.packedUndo.proxyOf(address) !== null : found?.state !== null || found.changes)
      return false;
    const context = found?.context() ?? packed.context(address);
    const { actor, from, to } = event;
    if (context.size === 0 || !event.coversContext(context) || !event.isDone) return false;
    if (!keys.canAppend(db, context, actor, from, before)) return false;
    keys.clock.observe(to);
    keys.remoteChanges.note(slot);
    this.bury(db, found ?? keys.residents.replaceByEmptyObject(db, address), context, actor, from, to);
    return true;
  }

  /** Makes `o` a tombstone, which takes over `context` and adds the deletion (from, to] of `actor` to it. */
  private bury(db: Database, o: StoredKey, context: Context, actor: number, from: number, to: number): void {
    context.add(actor, from, to);
    setTombstone(o, context);
    this.keys.countObjectUse(o);
    this.keys.afterChange(db, o);
  }
}
