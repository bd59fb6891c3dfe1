/**
 * The fast path for events on collections that come from another node or from the journal. It reads an event in its
 * encoded form, and applies it to the collection's bytes (`collection-editor.ts`). The resulting state must be the same
 * as on the general path (`remote-events.ts`), which takes every event that this file declines.
 *
 * A collection's *head* is the entry that holds its type and expiry time. A *step* is an entry that holds the sum of
 * one actor's increments to an item.
 */

import { ByteReader, compareBytes, textOf, u53At } from '../../base/bytes.ts';
import { MAX_PACKED_INTERVALS } from '../../base/limits.ts';
import { ACTOR_BYTES, actorAt } from '../../causality/actors.ts';
import type { Context } from '../../causality/context.ts';
import type { Dot } from '../../causality/dot.ts';
import { LEAF_BYTES } from '../../crdt/btree/leaf-buffers.ts';
import { contentOf, countEntries, DOT_BYTES, decodePayload, PLAIN } from '../../crdt/core/entry.ts';
import { type Addition, EventCursor, NOTHING } from '../../crdt/core/event.ts';
import { ItemSteps, NO_STEP } from '../../crdt/core/item-steps.ts';
import { COUNTING_TYPES, HEAD, KIND_CODES, NONE, STRING } from '../../crdt/core/kinds.ts';
import { CompactRecord, KEY_EVENT } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { NOT_PACKED } from '../memory/slab.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import type { CollectionEditor } from './collection-editor.ts';
import type { EditableKeyspace } from './editable-keyspace.ts';

const NO_REMOVAL = { fieldAt: 0, fieldEnd: 0, dotAt: 0 };
const HEAD_CODE = HEAD.charCodeAt(0);

export class InPlaceEvents {
  private readonly keys: EditableKeyspace;
  private readonly editor: CollectionEditor;
  /** Reusable parsers for the record that `apply` is given. */
  private readonly record = new CompactRecord();
  private readonly event = new EventCursor();
  private readonly steps = new ItemSteps();

  constructor(keys: EditableKeyspace, editor: CollectionEditor) {
    this.keys = keys;
    this.editor = editor;
  }

  /**
   * Applies the record buf[start, end), from another node or from the journal, to a collection in place. Returns false
   * if the caller must take the general path, for example because the key has seen a later write of the event's
   * actor. Throws MISS if the key must be loaded from disk first.
   * @param before The hash of the context that the write was based on, or null to skip that check.
   */
  apply(buf: Buffer, start: number, end: number, before: number | null): boolean {
    const { keys, record, editor } = this;
    const { packed } = keys;
    record.skim(buf, start, end);
    const { keyStart, keyEnd } = record;
    const db = keys.databases[record.db];
    if (record.kind !== KEY_EVENT || db === undefined) return false;
    const event = this.event.open(buf, keyEnd, end);
    const { actor, to, from } = event;
    if (to <= db.floor) return false;
    // An overwrite is handled here only if it creates a collection where there was no key, or only a tombstone.
    if (event.hasCovers && (event.hasRemovals || !event.hasAdditions)) return false;
    editor.setKey(buf, keyStart, keyEnd);
    editor.setDot(actor, to);
    const slot = this.keys.groups.slotOfBytes(buf, keyStart, keyEnd);
    const address = keys.packedForm(db, buf, keyStart, keyEnd, slot);
    if (address === NOT_PACKED && !event.hasCovers) {
      const o = keys.shard(db, slot).objects.get(textOf(buf, keyStart, keyEnd));
      return o !== undefined && this.applyInObject(db, o, buf, keyEnd, end, before);
    }
    if (end - start > LEAF_BYTES) return false;
    let seen: Context | null = null;
    if (address === NOT_PACKED) {
      editor.loadValue(db, slot, address, NONE);
      if (!editor.canCreate(false)) return false;
      seen = editor.contextBefore();
      if (seen === null ? before || !event.coversExactly(NOTHING, 0, NOTHING.length) : !event.coversContext(seen))
        return false;
      const additions = event.readAdditionCount();
      if (additions === 0) return false;
      // The first addition of an event that creates a collection is the head entry, which gives the type.
      const head = event.readAddition();
      editor.type = buf[head.fieldAt] === HEAD_CODE ? KIND_CODES.indexOf(buf[head.fieldAt + 1]) : -1;
      if (editor.type < 0 || (seen === null && !keys.isUnknownKey(db, buf, keyStart, keyEnd, slot))) return false;
      editor.addEncodedHead(buf, head);
      if (!this.applyAdditions(buf, additions - 1, 1)) return false;
    } else {
      if (event.hasCovers || !packed.isCollection(address)) return false;
      if (before !== null && packed.contextHash(address) !== before) return false;
      // A key with undo records takes the general path, which updates them with what the event removes.
      if (keys.packedUndo.proxyOf(address) !== null) return false;
      if (!packed.turnToActor(address, actor) || packed.to(address) !== from) seen = packed.context(address);
      editor.loadValue(db, slot, address, packed.type(address));
      if (!this.applyStep(buf, keyEnd, end)) {
        const heads = this.applyRemovals(buf);
        if (heads < 0 || !this.applyAdditions(buf, event.readAdditionCount(), heads)) return false;
      }
    }
    if (!event.isDone || !editor.canStore) return false;
    if (
      seen !== null &&
      (MAX_PACKED_INTERVALS.isReachedBy(seen.size) || !keys.canAppend(db, seen, actor, from, before))
    )
      return false;
    keys.clock.observe(to);
    keys.remoteChanges.note(slot);
    editor.storeValue(from, seen);
    return true;
  }

  /**
   * Applies the event buf[start, end) if it is an increment of an item whose other entries remain. Otherwise returns
   * false and rewinds the event cursor, so that the caller can read the event again.
   */
  private applyStep(buf: Buffer, start: number, end: number): boolean {
    const { editor } = this;
    if (!COUNTING_TYPES.includes(editor.type)) return false;
    const step = this.readStep(buf);
    if (step !== null && editor.writeStep(step.added, step.before)) return true;
    this.event.open(buf, start, end);
    return false;
  }

  private readStep(buf: Buffer): { added: Addition; before: Dot | null } | null {
    const { event, editor } = this;
    const removals = event.readRemovalCount();
    if (removals > 1) return null;
    const { fieldAt, fieldEnd, dotAt } = removals === 1 ? event.readRemoval() : NO_REMOVAL;
    if (event.readAdditionCount() !== 1) return null;
    const added = event.readAddition();
    if (added.auxBytes === 0 || added.isOnlyRecordsIn(buf) || buf[added.fieldAt] !== KIND_CODES[editor.type])
      return null;
    if (!event.isDone) return null;
    if (removals === 1) {
      if (compareBytes(buf, fieldAt, fieldEnd, buf, added.fieldAt, added.fieldEnd) !== 0) return null;
      // If the item has only one plain entry, the ordinary replacement of its bytes is faster.
      const found = editor.find(buf, fieldAt, fieldEnd);
      if (found === null || found.buffer[found.restAt] === PLAIN) return null;
    }
    const field = textOf(buf, added.fieldAt, added.fieldEnd);
    const before = removals === 0 ? null : { actor: actorAt(buf, dotAt), hlc: u53At(buf, dotAt + ACTOR_BYTES) };
    const { data, num, aux } = decodePayload(new ByteReader(buf, added.payloadAt, added.end));
    return { added: { field, data, num, aux }, before };
  }

  /**
   * Applies the current event's removals to the working copy. Returns the number of head entries that remain, or -1 if
   * the copy lacks an entry that the event removes, or if that entry has siblings.
   */
  private applyRemovals(buf: Buffer): number {
    const { event, editor } = this;
    const { items, removes } = editor;
    const kind = KIND_CODES[editor.type];
    let heads = 1;
    for (let n = event.readRemovalCount(); n > 0; n--) {
      const { fieldAt, fieldEnd, dotAt } = event.readRemoval();
      if (buf[fieldAt] === HEAD_CODE) {
        if (buf[fieldAt + 1] !== kind) return -1;
        editor.displaceHead();
        heads--;
      } else {
        if (buf[fieldAt] !== kind || !items.seek(buf, fieldAt, fieldEnd)) return -1;
        // A removal names one entry, so the item's other entries, such as concurrent increments, must stay.
        if (countEntries(items) > 1) return -1;
        editor.noteRemoval(items);
        editor.removeFound();
      }
      // The entry that was just removed must have the dot that the event names.
      if (compareBytes(removes.buf, removes.pos - DOT_BYTES, removes.pos, buf, dotAt, dotAt + DOT_BYTES) !== 0)
        return -1;
    }
    return heads;
  }

  /**
   * Applies the current event's next `count` additions to the working copy. Returns true if all of them are new items
   * or heads of the collection's type, and the collection ends up with exactly one head entry.
   * @param heads The number of head entries before these additions.
   */
  private applyAdditions(buf: Buffer, count: number, heads: number): boolean {
    const { editor } = this;
    const kind = KIND_CODES[editor.type];
    for (; count > 0; count--) {
      const added = this.event.readAddition();
      const { start, fieldAt, fieldEnd, end } = added;
      if (buf[fieldAt] === HEAD_CODE) {
        if (buf[fieldAt + 1] !== kind) return false;
        editor.addEncodedHead(buf, added);
        heads++;
      } else {
        if (buf[fieldAt] !== kind || added.isOnlyRecordsIn(buf)) return false;
        if (editor.items.seek(buf, fieldAt, fieldEnd)) return false;
        editor.insert(buf, start, fieldEnd - fieldAt, fieldEnd, end, added.contentBytes, false);
      }
    }
    return heads === 1;
  }

  /**
   * Applies another node's event, buf[start, end), to a large collection that is held as an object. `apply` has already
   * opened the event cursor. Returns false if the caller must take the general path.
   */
  private applyInObject(
    db: Database,
    o: StoredKey,
    buf: Buffer,
    start: number,
    end: number,
    before: number | null,
  ): boolean {
    const { keys, event, steps, editor } = this;
    const { actor, to, from } = event;
    const { state } = o;
    // A key with undo records takes the general path, which updates them with what the event removes.
    if (state === null || o.type === NONE || o.type === STRING || o.changes !== null) return false;
    if (state.context.highestOf(actor) !== from || (before !== null && state.context.hash() !== before)) return false;
    if (!editor.enterObject(db, o)) return false;
    const isStep = this.applyStep(buf, start, end);
    if (!isStep && !steps.read(editor.tree!, buf, event)) return false;
    keys.clock.observe(to);
    keys.remoteChanges.note(o.slot);
    for (let i = 0; i < steps.count && !isStep; i++) {
      if (steps.starts[i] === NO_STEP) continue;
      const field = steps.fieldStarts[i];
      const payload = steps.fieldEnds[i];
      const found = editor.tree!.leaves.find(buf, field, payload);
      if (found !== null) editor.noteRemoval(found);
      if (steps.isAddition[i]) {
        const content = contentOf(buf, payload);
        editor.insert(buf, steps.starts[i], payload - field, payload, steps.ends[i], content, found !== null);
      } else if (found !== null) editor.removeFound();
    }
    editor.storeInObject(from);
    if (keys.outbox !== null) state.rememberEvent(buf, start, end);
    keys.afterChange(db, o);
    return true;
  }
}
