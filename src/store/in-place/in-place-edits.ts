/**
 * The fast path for this node's writes to collections. It edits a collection's encoded bytes directly
 * (`collection-editor.ts`) and allocates no event object. The resulting state and journal record must be the same as on
 * the general path (`event-writer.ts`).
 *
 * A write to a small, *packed* collection starts with `begin`, and only `done` stores it. If the result can't be
 * packed, `done` returns false with nothing changed, and the caller takes the general path. A write to a larger
 * collection starts with `beginInObject`, and can't fail once that has returned true.
 */

import { MAX_PACKED_INTERVALS } from '../../base/limits.ts';
import { Context } from '../../causality/context.ts';
import type { Dot } from '../../causality/dot.ts';
import { type Arguments, REMOVED_ITEM } from '../../crdt/collections/argv-fields.ts';
import { putStep } from '../../crdt/collections/list.ts';
import { beginPayload, encodePayload } from '../../crdt/core/entry.ts';
import {
  type Addition,
  beginAdditions,
  beginEvent,
  beginRemovals,
  NOTHING,
  putContext,
  putCovers,
} from '../../crdt/core/event.ts';
import { PREFIX_BYTES, putNamedField } from '../../crdt/core/hashed-fields.ts';
import { KIND_CODES, LIST } from '../../crdt/core/kinds.ts';
import { PLACE_BYTES } from '../../crdt/core/list-position.ts';
import { beginKeyRecord, finishRecord, KEY_EVENT } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import { EditedBytes, type UndoRecord } from '../memory/undo-log.ts';
import type { CollectionEditor } from './collection-editor.ts';
import type { EditableKeyspace } from './editable-keyspace.ts';

export class InPlaceEdits {
  private readonly keys: EditableKeyspace;
  private readonly editor: CollectionEditor;

  constructor(keys: EditableKeyspace, editor: CollectionEditor) {
    this.keys = keys;
    this.editor = editor;
  }

  /** Sets the key of the next event to buf[start, end). */
  setKey(buf: Buffer, start: number, end: number): void {
    this.editor.setKey(buf, start, end);
  }

  /**
   * Begins a write of this node to a packed or new collection. Call `setKey` first.
   * @param address The key's packed record, from `Keyspace.editableCollection`.
   * @param to The event's timestamp.
   * @param large True if the collection is too large for Redis's compact encoding.
   * @param deadline The new expiry time in wall-clock ms, 0 for none, or null to keep the present one.
   */
  begin(
    db: Database,
    slot: number,
    address: RecordAddress,
    type: number,
    to: number,
    large: boolean,
    deadline: number | null,
  ): void {
    const { keys, editor } = this;
    editor.setDot(keys.actor, to);
    editor.loadValue(db, slot, address, type);
    if (address === NOT_PACKED && !editor.canCreate(keys.undoLog.isRecording)) editor.needsGeneralPath = true;
    else editor.updateHead(large, deadline);
  }

  /**
   * Begins a write that only adds and removes items of a large collection, which is held as an object. Returns false if
   * the collection can't be changed in place.
   */
  beginInObject(db: Database, o: StoredKey, to: number): boolean {
    this.editor.setDot(this.keys.actor, to);
    return this.editor.enterObject(db, o);
  }

  /**
   * Replaces whatever `field` holds with `item`, or removes the field if `item` is null. Call it at most once for each
   * field in an event.
   */
  write(field: string, item: Addition | null): void {
    const content = item === null ? 0 : item.data.length + item.aux.length;
    if (!this.editor.hasRoomFor(field.length + content)) return;
    const { adds } = this.editor;
    const at = adds.pos;
    adds.str(field);
    const payload = adds.pos;
    if (item !== null) encodePayload(adds, item.data, item.num, item.aux);
    this.editor.replace(at, field.length, payload, content);
  }

  /**
   * Writes an increment (`step`) to an item and keeps the item's other entries. Returns false, with nothing changed, if
   * the item or the entry `before` is missing.
   * @param before The dot of the actor's previous step, which the new step replaces, or null if there is none.
   */
  writeStep(step: Addition, before: Dot | null): boolean {
    return this.editor.writeStep(step, before);
  }

  /**
   * Writes or removes an item like `write`, but takes its name and data from the command's arguments.
   * @param name The index of the argument with the item's name.
   * @param data The index of the argument with the item's data, or `NO_DATA`, or `REMOVED_ITEM` to remove the item.
   */
  writeNamed(argv: Arguments, name: number, data: number, num: number): void {
    const { adds } = this.editor;
    const { buf, offsets } = argv;
    const fieldBytes = PREFIX_BYTES + offsets[2 * name + 1] - offsets[2 * name];
    const at = adds.pos;
    adds.varint(fieldBytes);
    putNamedField(adds, KIND_CODES[this.editor.type], buf, offsets[2 * name], offsets[2 * name + 1]);
    this.writeArgument(at, fieldBytes, argv, data, num);
  }

  /** Adds the argument with the index `data` to a list. `n` and `index` determine the element's position. */
  push(argv: Arguments, index: number, data: number, n: number): void {
    const { adds } = this.editor;
    const at = adds.pos;
    adds.u8(PLACE_BYTES);
    adds.u8(KIND_CODES[LIST]);
    putStep(adds, n, this.editor.actor, index);
    this.writeArgument(at, PLACE_BYTES, argv, data, 0);
  }

  /**
   * Encodes an item's payload from the argument `data`, and stores the item. The caller has already written the item's
   * field into `adds` at offset `at`.
   */
  private writeArgument(at: number, fieldBytes: number, { buf, offsets }: Arguments, data: number, num: number): void {
    const { adds } = this.editor;
    const content = data < 0 ? 0 : offsets[2 * data + 1] - offsets[2 * data];
    if (!this.editor.hasRoomFor(fieldBytes + content)) return;
    const payload = adds.pos;
    if (data !== REMOVED_ITEM) {
      beginPayload(adds, num, false);
      adds.varint(content);
      if (content > 0) adds.copy(buf, offsets[2 * data], offsets[2 * data + 1]);
    }
    this.editor.replace(at, fieldBytes, payload, content);
  }

  /** Removes the first item if `left` is true, and otherwise the last item. */
  pop(left: boolean): void {
    const { editor } = this;
    const { tree, items } = editor;
    if (tree === null) items.readEnd(left);
    editor.noteRemoval(tree === null ? items : tree.leaves.leafAtEnd(left)!);
    editor.removeFound();
  }

  /**
   * Finishes the write: journals the event and stores the new value. Returns false, with nothing changed, if the result
   * can't be packed, or if the collection would be empty, since that deletes the key.
   */
  done(): boolean {
    const { keys, editor } = this;
    const { address, to, slot, o } = editor;
    if (!editor.canStore) return false;
    if (editor.added + editor.removed === 0) return true;
    if (o !== null) {
      this.doneInObject(o);
      return true;
    }
    const { packed } = keys;
    const isNew = address === NOT_PACKED;
    const follows = !isNew && keys.canFollow(packed.actor(address), packed.to(address));
    const seen = follows ? null : editor.contextBefore();
    if (seen !== null && MAX_PACKED_INTERVALS.isReachedBy(seen.size)) return false;
    const from = follows ? packed.to(address) : keys.ownEvents.chainFrom(seen?.highestOf(editor.actor) ?? 0, to);
    if (keys.outbox !== null) {
      const context = !keys.scope.isConditional ? null : (editor.contextBefore() ?? new Context());
      keys.outbox.add(slot, isNew ? (seen?.hash() ?? 0) : packed.contextHash(address), context, keys.journal);
    }
    this.writeJournalRecord(isNew, from, seen);
    const written = editor.storeValue(from, seen);
    if (keys.undoLog.isRecording) {
      const change = keys.packedUndo.noteEvent(written, from, to);
      this.fillUndoRecord(change, isNew);
      if (isNew) change.covers = seen;
    } else if (keys.packedUndo.proxyOf(written)?.changes) keys.ownEvents.lastUnrecordedTimestamp = to;
    return true;
  }

  /** Finishes a write to a large collection, whose tree has already changed: journals it and updates the context. */
  private doneInObject(o: StoredKey): void {
    const { keys, editor } = this;
    const { actor, to } = editor;
    const { journal, undoLog, ownEvents } = keys;
    const state = o.state!;
    const from = ownEvents.chainFrom(state.context.highestOf(actor), to);
    ownEvents.noteBasis(o.slot, o);
    const event = this.writeJournalRecord(false, from, null);
    editor.storeInObject(from);
    if (keys.outbox !== null) state.rememberEvent(journal.w.buf, event, journal.w.pos);
    if (undoLog.isRecording) this.fillUndoRecord(undoLog.noteEvent(o, from, to), false);
    else if (o.changes !== null) ownEvents.lastUnrecordedTimestamp = to;
    keys.afterChange(editor.db, o);
  }

  /**
   * Appends the event's record to the journal. Returns the event's offset in the journal's buffer.
   * @param seen For a new collection, the context of the tombstone that it replaces, or null if there is none.
   */
  private writeJournalRecord(isNew: boolean, from: number, seen: Context | null): number {
    const { keys, editor } = this;
    const { key, removes, adds } = editor;
    const { w } = keys.journal;
    const at = beginKeyRecord(w, KEY_EVENT, editor.db.index, key.buf, 0, key.pos);
    const event = beginEvent(w, editor.actor, editor.to, from);
    if (isNew && seen !== null) putContext(w, event, seen);
    else if (isNew) putCovers(w, event, NOTHING, 0, NOTHING.length);
    beginRemovals(w, event, editor.removed);
    w.copy(removes.buf, 0, removes.pos);
    beginAdditions(w, event, editor.added);
    w.copy(adds.buf, 0, adds.pos);
    finishRecord(w, at);
    return event;
  }

  /** Saves the entries that the event has removed and added in its undo record. */
  private fillUndoRecord(change: UndoRecord, isNew: boolean): void {
    const bytes = new EditedBytes(this.editor.displacedBytes, this.editor.adds);
    change.bytes = bytes;
    change.displaced = bytes;
    change.replacedAll = isNew;
  }
}
