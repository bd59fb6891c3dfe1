/**
 * The fast path for writes to collections. It edits a collection's encoded bytes directly and allocates no event
 * object. The resulting state and journal record must be the same as on the general path (`event-writer.ts`, or
 * `remote-events.ts` for events from other nodes).
 *
 * A small collection is *packed*: one record of bytes outside of the JavaScript heap
 * (`store/memory/packed-collection.ts`). `begin` copies its value, `write` changes the copy, and only `done` stores it.
 * If the result can't be packed, `done` returns false with nothing changed, and the caller takes the general path.
 *
 * A larger collection is an object whose items are in a B-tree. `beginInObject` returns whether they can be changed in
 * place. If so, the writes go straight to the tree and can't fail.
 *
 * A collection's *head* is the entry that holds its type and expiry time. A *step* is an entry that holds the sum of
 * one actor's increments to an item.
 */

import {
  ByteReader,
  ByteWriter,
  compareBytes,
  copyBytes,
  moveBytes,
  putU53,
  textOf,
  u53At,
  workBuffer,
} from '../../base/bytes.ts';
import { addHash, crcOf, spread52, subtractHash } from '../../base/hash.ts';
import { MAX_PACKED_INTERVALS } from '../../base/limits.ts';
import { ACTOR_BYTES, actorAt, actorName } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import type { Dot } from '../../causality/dot.ts';
import { LEAF_BYTES, lengthBytes, putLength } from '../../crdt/btree/leaf.ts';
import { type Arguments, REMOVED_ITEM } from '../../crdt/collections/argv-fields.ts';
import { headField, makeHead } from '../../crdt/collections/head.ts';
import { putStep } from '../../crdt/collections/list.ts';
import type { ItemOffsets } from '../../crdt/core/bulk-items.ts';
import { EncodedItems } from '../../crdt/core/encoded-items.ts';
import {
  beginPayload,
  contentOf,
  countEntries,
  DOT_BYTES,
  decodePayload,
  ENTRY_CODEC,
  Entry,
  encodePayload,
  PLACED,
  PLAIN,
  type RecordView,
  readEntries,
} from '../../crdt/core/entry.ts';
import {
  type Addition,
  beginAdditions,
  beginEvent,
  beginRemovals,
  EventCursor,
  encodeRef,
  NOTHING,
  putContext,
  putCovers,
} from '../../crdt/core/event.ts';
import { PREFIX_BYTES, putNamedField } from '../../crdt/core/hashed-fields.ts';
import { ItemSteps, NO_STEP } from '../../crdt/core/item-steps.ts';
import { type Items, unlink } from '../../crdt/core/items.ts';
import { COUNTING_TYPES, HEAD, KIND_CODES, LIST, NONE, STRING } from '../../crdt/core/kinds.ts';
import { PLACE_BYTES, PLACED_ACTOR, timestampAt } from '../../crdt/core/list-position.ts';
import { beginKeyRecord, CompactRecord, finishRecord, KEY_EVENT } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import {
  BYTES_AT,
  countBefore,
  countOlderIntervals,
  FIRST_ITEMS_AT,
  HEAD_AT,
  headActorAt,
  ITEMS_AT,
  itemsAt,
  LARGE_AT,
  putCount,
  putHead,
  putU16,
  SUM_AT,
  setOlderIntervals,
  u16At,
} from '../memory/packed-collection.ts';
import { COLLECTION, isPackable } from '../memory/packed-records.ts';
import { NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { RAW, type StoredKey, TEXT } from '../memory/stored-key.ts';
import { EditedBytes, type UndoRecord } from '../memory/undo-log.ts';
import type { WritableKeyspace } from './writable-keyspace.ts';

/** The offset of the payload in an encoded entry. One byte for the entry's format and the dot come before it. */
const PAYLOAD = 1 + DOT_BYTES;
/** The size of the work buffer: enough for the longest packed collection with all intervals of its context. */
const WORK_BYTES = 4 * LEAF_BYTES;
/** The most bytes that the items of a packed collection may occupy. */
const MAX_ITEMS_BYTES = LEAF_BYTES - FIRST_ITEMS_AT;
const NO_REMOVAL = { fieldAt: 0, fieldEnd: 0, dotAt: 0 };
const HEAD_CODE = HEAD.charCodeAt(0);

const scratch = new ByteWriter();
/** A reusable buffer for encoding all entries (concurrent versions) of one item. */
const siblings = new ByteWriter();

export class InPlaceEdits {
  private readonly keys: WritableKeyspace;
  private readonly key = new ByteWriter();
  private db!: Database;
  private slot = 0;
  /** The address of the key's packed record, or 0 if the key is new or is an object. */
  private address = 0;
  /** The key's object and its tree of items if the collection is large. Both are null for a packed collection. */
  private o: StoredKey | null = null;
  private tree: Items | null = null;
  /** The tombstone that a new collection replaces, or null if there is none. */
  private tombstone: StoredKey | null = null;
  private type = 0;
  /** The working copy of a packed collection's value. `items` is a cursor over the items in that copy. */
  private readonly newValue = workBuffer(WORK_BYTES);
  private readonly items = new EncodedItems();
  /** Reusable parsers for the record that `apply` is given. */
  private readonly record = new CompactRecord();
  private readonly event = new EventCursor();
  private readonly steps = new ItemSteps();
  /** The number of items if the collection is packed. Otherwise the number of entries in the key's state. */
  private size = 0;
  // The state's checksum: the sum of the hashes of all entries, including the head.
  private sum = 0;
  private bytes = 0;
  // The next four fields describe the collection's head entry: its dot, its encoding and the key's expiry time.
  private headActor = 0;
  private headTimestamp = 0;
  private large = false;
  // The initial value is NaN so that V8 stores a double from the start. With an integer, the first real expiry time
  // would deoptimize all of this code.
  private deadline = Number.NaN;
  /** The current event's dot in encoded form: the actor's name, followed by the timestamp. */
  private readonly dot = workBuffer(DOT_BYTES).fill(0);
  private actor = 0;
  private to = 0;
  /** The current event's removals, encoded as in its journal record. `adds` holds its additions in the same way. */
  private readonly removes = new ByteWriter();
  private removed = 0;
  private readonly adds = new ByteWriter();
  private added = 0;
  /** The entries that the current event removes, including their payloads, so that an undo can restore them. */
  private readonly displacedBytes = new ByteWriter();
  private needsGeneralPath = false;

  constructor(keys: WritableKeyspace) {
    this.keys = keys;
  }

  /** Sets the key of the next event to buf[start, end). */
  setKey(buf: Buffer, start: number, end: number): void {
    this.key.clear();
    this.key.copy(buf, start, end);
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
    const { keys } = this;
    this.setDot(keys.actor, to);
    this.loadValue(db, slot, address, type);
    if (address === NOT_PACKED && !this.canCreate(keys.undoLog.isRecording)) this.needsGeneralPath = true;
    else if (address === NOT_PACKED || large !== this.large || deadline !== null) {
      if (address !== NOT_PACKED) this.displaceHead();
      this.addHead(deadline ?? this.deadline, large);
    }
  }

  /**
   * Returns true if the key, which has no record, can become a packed collection, and finds its tombstone. The general
   * path is needed if the tombstone has undo records and the event gets none, because it must then update them.
   */
  private canCreate(getsUndoRecord: boolean): boolean {
    const { keys, key } = this;
    const o = (this.tombstone = keys.objectAt(this.db, key.buf, 0, key.pos, this.slot));
    if (o !== null && !(keys.canReplaceTombstone(o) && (getsUndoRecord || o.changes === null))) return false;
    return !keys.packed.slab.isFull && isPackable(key.pos, WORK_BYTES);
  }

  /**
   * Begins a write that only adds and removes items of a large collection, which is held as an object. Returns false if
   * the collection can't be changed in place.
   */
  beginInObject(db: Database, o: StoredKey, to: number): boolean {
    this.setDot(this.keys.actor, to);
    return this.enterObject(db, o);
  }

  private enterObject(db: Database, o: StoredKey): boolean {
    const { state, type } = o;
    if (
      state === null ||
      state.absent !== null ||
      state.rememberedRemovals !== null ||
      !state.isOneCollection ||
      state.get(headField(type)) === null
    )
      return false;
    this.reset(db, o.slot, 0, type);
    this.o = o;
    this.tree = state.itemsOf(type)!;
    this.size = state.count;
    this.bytes = state.bytes;
    this.sum = state.checksum();
    return true;
  }

  private setDot(actor: number, to: number): void {
    const { dot } = this;
    if (this.actor !== actor) {
      this.actor = actor;
      dot.latin1Write(actorName(actor));
    }
    this.to = to;
    putU53(dot, ACTOR_BYTES, to);
  }

  private reset(db: Database, slot: number, address: RecordAddress, type: number): void {
    this.db = db;
    this.slot = slot;
    this.address = address;
    this.o = this.tree = this.tombstone = null;
    this.type = type;
    this.needsGeneralPath = false;
    this.removed = this.added = 0;
    this.removes.clear();
    this.adds.clear();
    this.displacedBytes.clear();
    scratch.clear();
  }

  /** Copies a packed collection into the work buffer and reads its header, or starts an empty one for a new key. */
  private loadValue(db: Database, slot: number, address: RecordAddress, type: number): void {
    const { newValue, items } = this;
    const { packed } = this.keys;
    this.reset(db, slot, address, type);
    if (address === NOT_PACKED) {
      items.set(newValue, FIRST_ITEMS_AT, FIRST_ITEMS_AT);
      this.size = this.sum = this.bytes = this.deadline = 0;
      this.large = false;
      return;
    }
    const start = packed.valueStart(address);
    const end = packed.valueBytes(address);
    copyBytes(newValue, 0, packed.bytes(address), start, start + end);
    items.set(newValue, itemsAt(newValue, 0), end);
    this.size = countBefore(newValue, items.start);
    this.sum = u53At(newValue, SUM_AT);
    this.bytes = u16At(newValue, BYTES_AT);
    this.headActor = headActorAt(newValue, 0);
    this.headTimestamp = u53At(newValue, HEAD_AT);
    this.large = newValue[LARGE_AT] === 1;
    this.deadline = packed.deadline(address);
  }

  /**
   * Replaces whatever `field` holds with `item`, or removes the field if `item` is null. Call it at most once for each
   * field in an event.
   */
  write(field: string, item: Addition | null): void {
    const content = item === null ? 0 : item.data.length + item.aux.length;
    if (!this.hasRoomFor(field.length + content)) return;
    const { adds } = this;
    const at = adds.pos;
    adds.str(field);
    const payload = adds.pos;
    if (item !== null) encodePayload(adds, item.data, item.num, item.aux);
    this.replace(at, field.length, payload, content);
  }

  /**
   * Writes an increment (`step`) to an item and keeps the item's other entries. Returns false, with nothing changed, if
   * the item or the entry `before` is missing.
   * @param before The dot of the actor's previous step, which the new step replaces, or null if there is none.
   */
  writeStep(step: Addition, before: Dot | null): boolean {
    const { adds, items, tree } = this;
    const { field, data, num, aux } = step;
    const at = adds.pos;
    adds.str(field);
    const payload = adds.pos;
    const found = this.find(adds.buf, payload - field.length, payload);
    let others = found === null ? null : readEntries(found, field);
    let old = before === null ? null : others;
    while (old !== null && (old.hlc !== before!.hlc || old.actor !== before!.actor)) old = old.next;
    if (others === null || (before !== null && old === null)) {
      adds.pos = at;
      return false;
    }
    if (old !== null) {
      others = unlink(others, old);
      this.displaceEntry(old);
    }
    encodePayload(adds, data, num, aux);
    this.addToChecksum(adds.buf, at, payload, adds.pos);
    this.added++;
    this.bytes += field.length + data.length + aux.length;
    const head = new Entry(field, this.actor, this.to, data, num, aux);
    head.next = others;
    siblings.clear();
    ENTRY_CODEC.write(siblings, head);
    scratch.reset();
    scratch.str(field);
    scratch.varint(siblings.pos);
    scratch.copy(siblings.buf, 0, siblings.pos);
    if (tree !== null) {
      this.size++;
      tree.write(scratch);
    } else if (this.splice(items.restEnd, items.recordAt + scratch.pos))
      copyBytes(this.newValue, items.recordAt, scratch.buf, 0, scratch.pos);
    return true;
  }

  /**
   * Returns the item whose field is buf[start, end), or null if there is none. In both cases the cursor stays at that
   * position, where the next write goes.
   */
  private find(buf: Buffer, start: number, end: number): RecordView | null {
    const { tree, items } = this;
    if (tree !== null) return tree.leaves.find(buf, start, end);
    return items.seek(buf, start, end) ? items : null;
  }

  /**
   * Writes or removes an item like `write`, but takes its name and data from the command's arguments.
   * @param name The index of the argument with the item's name.
   * @param data The index of the argument with the item's data, or `NO_DATA`, or `REMOVED_ITEM` to remove the item.
   */
  writeNamed(argv: Arguments, name: number, data: number, num: number): void {
    const { adds } = this;
    const { buf, offsets } = argv;
    const fieldBytes = PREFIX_BYTES + offsets[2 * name + 1] - offsets[2 * name];
    const at = adds.pos;
    adds.varint(fieldBytes);
    putNamedField(adds, KIND_CODES[this.type], buf, offsets[2 * name], offsets[2 * name + 1]);
    this.writeArgument(at, fieldBytes, argv, data, num);
  }

  /** Adds the argument with the index `data` to a list. `n` and `index` determine the element's position. */
  push(argv: Arguments, index: number, data: number, n: number): void {
    const { adds } = this;
    const at = adds.pos;
    adds.u8(PLACE_BYTES);
    adds.u8(KIND_CODES[LIST]);
    putStep(adds, n, this.actor, index);
    this.writeArgument(at, PLACE_BYTES, argv, data, 0);
  }

  /** Removes the first item if `left` is true, and otherwise the last item. */
  pop(left: boolean): void {
    const { tree, items } = this;
    if (tree === null) items.readEnd(left);
    this.noteRemoval(tree === null ? items : tree.leaves.leafAtEnd(left)!);
    this.removeFound();
  }

  /**
   * Finishes the write: journals the event and stores the new value. Returns false, with nothing changed, if the result
   * can't be packed, or if the collection would be empty, since that deletes the key.
   */
  done(): boolean {
    const { keys, address, to, slot, o } = this;
    if (this.needsGeneralPath || this.size === 0) return false;
    if (this.added + this.removed === 0) return true;
    if (o !== null) {
      this.doneInObject(o);
      return true;
    }
    const { packed } = keys;
    const isNew = address === NOT_PACKED;
    const follows = !isNew && keys.canFollow(packed.actor(address), packed.to(address));
    const seen = follows ? null : this.contextBefore();
    if (seen !== null && MAX_PACKED_INTERVALS.isReachedBy(seen.size)) return false;
    const from = follows ? packed.to(address) : keys.writer.chainFrom(seen?.highestOf(this.actor) ?? 0, to);
    if (keys.outbox !== null) {
      const context = !keys.scope.isConditional ? null : (this.contextBefore() ?? new Context());
      keys.outbox.add(slot, isNew ? (seen?.hash() ?? 0) : packed.contextHash(address), context, keys.journal);
    }
    this.writeJournalRecord(isNew, from, seen);
    this.storeValue(from, seen);
    if (keys.undoLog.isRecording) {
      const change = keys.packedUndo.noteEvent(keys.scope.lastRecord, to);
      this.fillUndoRecord(change, isNew);
      if (isNew) change.covers = seen;
    } else if (keys.packedUndo.proxyOf(keys.scope.lastRecord)?.changes) keys.writer.lastUnrecordedTimestamp = to;
    return true;
  }

  /** Returns a copy of the causal context of the key's record or tombstone, or null if the key has neither. */
  private contextBefore(): Context | null {
    return this.address === NOT_PACKED ? (this.tombstone?.context() ?? null) : this.keys.packed.context(this.address);
  }

  /** Finishes a write to a large collection, whose tree has already changed: journals it and updates the context. */
  private doneInObject(o: StoredKey): void {
    const { keys, actor, to } = this;
    const { journal, undoLog, writer } = keys;
    const state = o.state!;
    const { context } = state;
    const from = writer.chainFrom(context.highestOf(actor), to);
    if (keys.outbox !== null) writer.noteBasis(o.slot, context.hash(), context);
    const event = this.writeJournalRecord(false, from, null);
    context.add(actor, from, to);
    state.adoptSums(this.size, this.bytes, this.sum);
    if (keys.outbox !== null) state.rememberEvent(journal.w.buf, event, journal.w.pos);
    if (undoLog.isRecording) this.fillUndoRecord(undoLog.noteEvent(o, to), false);
    else if (o.changes !== null) writer.lastUnrecordedTimestamp = to;
    keys.afterChange(this.db, o);
    this.o = this.tree = null;
  }

  // ------------------------------------------------------------------ items

  /**
   * Returns true if the write can stay on the fast path with an item of `bytes` bytes. An item that is too long for a
   * packed collection sends the whole write to the general path.
   */
  private hasRoomFor(bytes: number): boolean {
    if (bytes > LEAF_BYTES && this.tree === null) this.needsGeneralPath = true;
    return !this.needsGeneralPath;
  }

  /**
   * Encodes an item's payload from the argument `data`, and stores the item. The caller has already written the item's
   * field into `adds` at offset `at`.
   */
  private writeArgument(at: number, fieldBytes: number, { buf, offsets }: Arguments, data: number, num: number): void {
    const { adds } = this;
    const content = data < 0 ? 0 : offsets[2 * data + 1] - offsets[2 * data];
    if (!this.hasRoomFor(fieldBytes + content)) return;
    const payload = adds.pos;
    if (data !== REMOVED_ITEM) {
      beginPayload(adds, num, false);
      adds.varint(content);
      if (content > 0) adds.copy(buf, offsets[2 * data], offsets[2 * data + 1]);
    }
    this.replace(at, fieldBytes, payload, content);
  }

  /**
   * Stores the item that is encoded in `adds` from offset `at`, replacing whatever its field held. If no payload
   * follows the field, the item is removed instead.
   */
  private replace(at: number, fieldBytes: number, payload: number, content: number): void {
    const { adds } = this;
    const { buf, pos } = adds;
    const found = this.find(buf, payload - fieldBytes, payload);
    if (found !== null) this.noteRemoval(found);
    if (pos > payload) {
      this.added++;
      this.insert(buf, at, fieldBytes, payload, pos, content, found !== null);
      return;
    }
    adds.pos = at;
    if (found !== null) this.removeFound();
  }

  /** Removes the item at the cursor, which the last lookup has found. */
  private removeFound(): void {
    if (this.tree === null) this.splice(this.items.restEnd, this.items.recordAt);
    else this.tree.write(null);
  }

  /**
   * Adds the item `found` to the event's removals, and subtracts it from the checksum and the sizes. The caller then
   * removes or replaces the item's bytes.
   */
  private noteRemoval(found: RecordView): void {
    const { removes } = this;
    const { buffer: b, recordAt, fieldAt, fieldEnd, restAt, restEnd } = found;
    const form = b[restAt];
    const at = removes.pos;
    removes.copy(b, recordAt, fieldEnd);
    let content = restEnd - restAt - 1;
    if (form === PLAIN) {
      const payload = restAt + PAYLOAD;
      removes.copy(b, restAt + 1, payload);
      content = contentOf(b, payload);
      this.subtractFromChecksum(at, b, payload, restEnd);
    } else if (form === PLACED) {
      const place = fieldEnd - PLACE_BYTES;
      removes.copy(b, place + PLACED_ACTOR, place + PLACED_ACTOR + ACTOR_BYTES);
      removes.u53(timestampAt(b, place));
      scratch.reset();
      scratch.u8(0);
      scratch.varint(content);
      scratch.copy(b, restAt + 1, restEnd);
      this.subtractFromChecksum(at, scratch.buf, 0, scratch.pos);
    } else {
      // The item has siblings or increments, so its entries are decoded and removed one by one.
      removes.pos = at;
      for (let e: Entry | null = readEntries(found, null); e !== null; e = e.next) this.displaceEntry(e);
      if (this.tree === null) this.size--;
      return;
    }
    this.size--;
    this.bytes -= fieldEnd - fieldAt + content;
  }

  private displaceEntry(e: Entry): void {
    const { removes } = this;
    const at = removes.pos;
    encodeRef(removes, e);
    scratch.reset();
    encodePayload(scratch, e.data, e.num, e.aux);
    this.subtractFromChecksum(at, scratch.buf, 0, scratch.pos);
    if (this.tree !== null) this.size--;
    this.bytes -= e.field.length + e.data.length + e.aux.length;
  }

  /**
   * Subtracts a removed entry from the checksum, and saves the entry if the undo log is recording. The entry's field
   * and dot are in `removes` from offset `at`, and its payload is b[start, end).
   */
  private subtractFromChecksum(at: number, b: Buffer, start: number, end: number): void {
    const { removes, displacedBytes } = this;
    this.sum = subtractHash(this.sum, spread52(crcOf(b, start, end, crcOf(removes.buf, at, removes.pos))));
    this.removed++;
    if (!this.keys.undoLog.isRecording) return;
    displacedBytes.copy(removes.buf, at, removes.pos);
    displacedBytes.copy(b, start, end);
  }

  /** Adds a new entry to the checksum. Its encoded field is b[at, payload), and its payload is b[payload, end). */
  private addToChecksum(b: Buffer, at: number, payload: number, end: number): void {
    const crc = crcOf(b, payload, end, crcOf(this.dot, 0, DOT_BYTES, crcOf(b, at, payload)));
    this.sum = addHash(this.sum, spread52(crc));
  }

  /**
   * Inserts an item at the cursor, where the last lookup has stopped. The item's field with its length prefix is
   * b[at, payload), and its payload is b[payload, end).
   * @param content The combined length of the entry's `data` and `aux`, in bytes.
   * @param replaces True if the item replaces the one at the cursor.
   */
  private insert(
    b: Buffer,
    at: number,
    fieldBytes: number,
    payload: number,
    end: number,
    content: number,
    replaces: boolean,
  ): void {
    const { items, dot, tree } = this;
    const isPlaced = this.isPlaced(b, payload - fieldBytes, payload);
    const rest = isPlaced ? 1 + content : PAYLOAD + end - payload;
    const bytes = payload - at + lengthBytes(rest) + rest;
    let to = this.newValue;
    let p = items.recordAt;
    if (tree !== null) {
      scratch.reset();
      scratch.ensure(bytes);
      scratch.pos = bytes;
      to = scratch.buf;
      p = 0;
    } else if (!this.splice(replaces ? items.restEnd : p, p + bytes)) return;
    this.addToChecksum(b, at, payload, end);
    this.size++;
    this.bytes += fieldBytes + content;
    p = putLength(to, copyBytes(to, p, b, at, payload), rest);
    to[p++] = isPlaced ? PLACED : PLAIN;
    if (!isPlaced) p = copyBytes(to, p, dot, 0, DOT_BYTES);
    copyBytes(to, p, b, isPlaced ? end - content : payload, end);
    tree?.write(scratch);
  }

  /**
   * Moves the end of the working copy from offset `from` to offset `to`, to open or close a gap. Returns false, and
   * sends the write to the general path, if the items would become too long to be packed.
   */
  private splice(from: number, to: number): boolean {
    const { newValue, items } = this;
    const { end } = items;
    if (to > from && end - items.start + to - from > MAX_ITEMS_BYTES) {
      this.needsGeneralPath = true;
      return false;
    }
    if (from !== to && from < end) moveBytes(newValue, to, from, end);
    items.end = end + to - from;
    return true;
  }

  /**
   * Returns true if a list element can be stored in the short `PLACED` format, which omits the dot. Its field,
   * b[start, end), must already contain the event's dot, and its payload must consist of data only.
   */
  private isPlaced(b: Buffer, start: number, end: number): boolean {
    const { dot, type } = this;
    if (type !== LIST || b[end] !== 0 || end - start !== PLACE_BYTES || timestampAt(b, start) !== this.to) return false;
    for (let i = 0; i < ACTOR_BYTES; i++) if (b[start + PLACED_ACTOR + i] !== dot[i]) return false;
    return true;
  }

  // ------------------------------------------------------------------ the head

  private displaceHead(): void {
    const { removes, type, dot } = this;
    const { field, data, num, aux } = makeHead(type, this.deadline, this.large);
    const at = removes.pos;
    removes.str(field);
    if (this.headActor === this.actor) removes.copy(dot, 0, ACTOR_BYTES);
    else removes.rawStr(actorName(this.headActor));
    removes.u53(this.headTimestamp);
    scratch.reset();
    encodePayload(scratch, data, num, aux);
    this.subtractFromChecksum(at, scratch.buf, 0, scratch.pos);
    this.bytes -= field.length + aux.length;
  }

  private addHead(deadline: number, large: boolean): void {
    const { adds, type } = this;
    const { field, data, num, aux } = makeHead(type, deadline, large);
    const at = adds.pos;
    adds.str(field);
    const payload = adds.pos;
    encodePayload(adds, data, num, aux);
    this.addToChecksum(adds.buf, at, payload, adds.pos);
    this.added++;
    this.setHead(deadline, large, field.length + aux.length);
  }

  private setHead(deadline: number, large: boolean, bytes: number): void {
    this.headActor = this.actor;
    this.headTimestamp = this.to;
    this.deadline = deadline;
    this.large = large;
    this.bytes += bytes;
  }

  // ------------------------------------------------------------------ storing the result

  /**
   * Appends the event's record to the journal. Returns the event's offset in the journal's buffer.
   * @param seen For a new collection, the context of the tombstone that it replaces, or null if there is none.
   */
  private writeJournalRecord(isNew: boolean, from: number, seen: Context | null): number {
    const { keys, key, removes, adds } = this;
    const { w } = keys.journal;
    const at = beginKeyRecord(w, KEY_EVENT, this.db.index, key.buf, 0, key.pos);
    const event = beginEvent(w, this.actor, this.to, from);
    if (isNew && seen !== null) putContext(w, event, seen);
    else if (isNew) putCovers(w, event, NOTHING, 0, NOTHING.length);
    beginRemovals(w, event, this.removed);
    w.copy(removes.buf, 0, removes.pos);
    beginAdditions(w, event, this.added);
    w.copy(adds.buf, 0, adds.pos);
    finishRecord(w, at);
    return event;
  }

  /**
   * Completes the header of the working copy, and stores the copy as the key's packed record.
   * @param seen The key's context before the event (from, to]. Null if the key had none, or if the event extends the
   *   interval in the record's header.
   */
  private storeValue(from: number, seen: Context | null): void {
    const { keys, newValue, address, to, db, key, deadline, items } = this;
    const { packed } = keys;
    let start = address === NOT_PACKED ? from : packed.from(address);
    if (seen !== null) {
      const context = seen.clone();
      context.add(this.actor, from, to);
      start = setOlderIntervals(items, context, this.actor);
    }
    newValue[0] = this.type;
    putU16(newValue, ITEMS_AT, items.start);
    newValue[LARGE_AT] = this.large ? 1 : 0;
    putHead(newValue, this.headActor, this.headTimestamp);
    putU53(newValue, SUM_AT, this.sum);
    putU16(newValue, BYTES_AT, this.bytes);
    putCount(newValue, items.start, this.size);
    const { end } = items;
    let b = address;
    if (address === NOT_PACKED) {
      b = keys.residents.newRecord(db, this.slot, key.buf, 0, key.pos, deadline, end);
      packed.setValue(b, deadline, newValue, 0, end);
      if (this.tombstone !== null) keys.residents.replaceTombstone(db, this.tombstone, b);
    } else b = keys.residents.setRecordValue(db, address, deadline, newValue, 0, end);
    packed.setTimestamps(b, this.actor, start, to);
    // Creating a key does not count as a use of it.
    if (address === NOT_PACKED) packed.setUsed(b, keys.scope.seconds);
    else keys.countRecordUse(b);
    keys.scope.lastRecord = b;
    keys.scope.lastFound = null;
    keys.afterRecordChange(b, (packed.flags(b) & ~(RAW | TEXT)) | COLLECTION);
    if (items.start > FIRST_ITEMS_AT) keys.stats.countIntervals(1 + countOlderIntervals(newValue, 0));
  }

  /** Saves the entries that the event has removed and added in its undo record. */
  private fillUndoRecord(change: UndoRecord, isNew: boolean): void {
    const bytes = new EditedBytes(this.displacedBytes, this.adds);
    change.bytes = bytes;
    change.displaced = bytes;
    change.replacedAll = isNew;
  }

  // ------------------------------------------------------------------ other nodes' events

  /**
   * Applies the record buf[start, end), from another node or from the journal, to a collection in place. Returns false
   * if the caller must take the general path, for example because the key has seen a later write of the event's
   * actor. Throws MISS if the key must be loaded from disk first.
   * @param before The hash of the context that the write was based on, or null to skip that check.
   */
  apply(buf: Buffer, start: number, end: number, before: number | null): boolean {
    const { keys, record } = this;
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
    this.setKey(buf, keyStart, keyEnd);
    this.setDot(actor, to);
    const slot = this.keys.groups.slotOfBytes(buf, keyStart, keyEnd);
    const address = keys.packedForm(db, buf, keyStart, keyEnd, slot);
    if (address === NOT_PACKED && !event.hasCovers) {
      const o = keys.shard(db, slot).objects.get(textOf(buf, keyStart, keyEnd));
      return o !== undefined && this.applyInObject(db, o, buf, keyEnd, end, before);
    }
    if (end - start > LEAF_BYTES) return false;
    let seen: Context | null = null;
    if (address === NOT_PACKED) {
      this.loadValue(db, slot, address, NONE);
      if (!this.canCreate(false)) return false;
      seen = this.contextBefore();
      if (seen === null ? before || !event.coversExactly(NOTHING, 0, NOTHING.length) : !event.coversContext(seen))
        return false;
      const additions = event.readAdditionCount();
      if (additions === 0) return false;
      // The first addition of an event that creates a collection is the head entry, which gives the type.
      const head = event.readAddition();
      this.type = buf[head.fieldAt] === HEAD_CODE ? KIND_CODES.indexOf(buf[head.fieldAt + 1]) : -1;
      if (this.type < 0 || (seen === null && !keys.isUnknownKey(db, buf, keyStart, keyEnd, slot))) return false;
      this.applyHead(buf, head);
      if (!this.applyAdditions(buf, additions - 1, 1)) return false;
    } else {
      if (event.hasCovers || !packed.isCollection(address)) return false;
      if (before !== null && packed.contextHash(address) !== before) return false;
      // A key with undo records takes the general path, which updates them with what the event removes.
      if (keys.packedUndo.proxyOf(address) !== null) return false;
      if (!packed.turnToActor(address, actor) || packed.to(address) !== from) seen = packed.context(address);
      this.loadValue(db, slot, address, packed.type(address));
      if (!this.applyStep(buf, keyEnd, end)) {
        const heads = this.applyRemovals(buf);
        if (heads < 0 || !this.applyAdditions(buf, event.readAdditionCount(), heads)) return false;
      }
    }
    if (!event.isDone || this.needsGeneralPath || this.size === 0) return false;
    if (
      seen !== null &&
      (MAX_PACKED_INTERVALS.isReachedBy(seen.size) || !keys.canAppend(db, seen, actor, from, before))
    )
      return false;
    keys.clock.observe(to);
    keys.remoteEvents.noteRemoteChange(slot);
    this.storeValue(from, seen);
    return true;
  }

  /**
   * Applies the event buf[start, end) if it is an increment of an item whose other entries remain. Otherwise returns
   * false and rewinds the event cursor, so that the caller can read the event again.
   */
  private applyStep(buf: Buffer, start: number, end: number): boolean {
    if (!COUNTING_TYPES.includes(this.type)) return false;
    const step = this.readStep(buf);
    if (step !== null && this.writeStep(step.added, step.before)) return true;
    this.event.open(buf, start, end);
    return false;
  }

  private readStep(buf: Buffer): { added: Addition; before: Dot | null } | null {
    const { event } = this;
    const removals = event.readRemovalCount();
    if (removals > 1) return null;
    const { fieldAt, fieldEnd, dotAt } = removals === 1 ? event.readRemoval() : NO_REMOVAL;
    if (event.readAdditionCount() !== 1) return null;
    const added = event.readAddition();
    if (added.auxBytes === 0 || added.isOnlyRecordsIn(buf) || buf[added.fieldAt] !== KIND_CODES[this.type]) return null;
    if (!event.isDone) return null;
    if (removals === 1) {
      if (compareBytes(buf, fieldAt, fieldEnd, buf, added.fieldAt, added.fieldEnd) !== 0) return null;
      // If the item has only one plain entry, the ordinary replacement of its bytes is faster.
      const found = this.find(buf, fieldAt, fieldEnd);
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
    const { event, items, removes } = this;
    const kind = KIND_CODES[this.type];
    let heads = 1;
    for (let n = event.readRemovalCount(); n > 0; n--) {
      const { fieldAt, fieldEnd, dotAt } = event.readRemoval();
      if (buf[fieldAt] === HEAD_CODE) {
        if (buf[fieldAt + 1] !== kind) return -1;
        this.displaceHead();
        heads--;
      } else {
        if (buf[fieldAt] !== kind || !items.seek(buf, fieldAt, fieldEnd)) return -1;
        // A removal names one entry, so the item's other entries, such as concurrent increments, must stay.
        if (countEntries(items) > 1) return -1;
        this.noteRemoval(items);
        this.removeFound();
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
    const kind = KIND_CODES[this.type];
    for (; count > 0; count--) {
      const added = this.event.readAddition();
      const { start, fieldAt, fieldEnd, end } = added;
      if (buf[fieldAt] === HEAD_CODE) {
        if (buf[fieldAt + 1] !== kind) return false;
        this.applyHead(buf, added);
        heads++;
      } else {
        if (buf[fieldAt] !== kind || added.isOnlyRecordsIn(buf)) return false;
        if (this.items.seek(buf, fieldAt, fieldEnd)) return false;
        this.insert(buf, start, fieldEnd - fieldAt, fieldEnd, end, added.contentBytes, false);
      }
    }
    return heads === 1;
  }

  private applyHead(buf: Buffer, head: ItemOffsets): void {
    this.addToChecksum(buf, head.start, head.payloadAt, head.end);
    this.setHead(head.numIn(buf), head.auxBytes > 0, head.fieldEnd - head.fieldAt + head.contentBytes);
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
    const { keys, event, steps } = this;
    const { actor, to, from } = event;
    const { state } = o;
    // A key with undo records takes the general path, which updates them with what the event removes.
    if (state === null || o.type === NONE || o.type === STRING || o.changes !== null) return false;
    if (state.context.highestOf(actor) !== from || (before !== null && state.context.hash() !== before)) return false;
    if (!this.enterObject(db, o)) return false;
    const isStep = this.applyStep(buf, start, end);
    if (!isStep && !steps.read(this.tree!, buf, event)) return false;
    keys.clock.observe(to);
    keys.remoteEvents.noteRemoteChange(o.slot);
    for (let i = 0; i < steps.count && !isStep; i++) {
      if (steps.starts[i] === NO_STEP) continue;
      const field = steps.fieldStarts[i];
      const payload = steps.fieldEnds[i];
      const found = this.tree!.leaves.find(buf, field, payload);
      if (found !== null) this.noteRemoval(found);
      if (steps.isAddition[i]) {
        const content = contentOf(buf, payload);
        this.insert(buf, steps.starts[i], payload - field, payload, steps.ends[i], content, found !== null);
      } else if (found !== null) this.removeFound();
    }
    state.context.add(actor, from, to);
    state.adoptSums(this.size, this.bytes, this.sum);
    if (keys.outbox !== null) state.rememberEvent(buf, start, end);
    keys.afterChange(db, o);
    this.o = this.tree = null;
    return true;
  }
}
