/**
 * Edits the encoded bytes of one collection, for the two fast paths that allocate no event object: this node's writes
 * (`in-place-edits.ts`) and other nodes' events (`in-place-events.ts`). The editor keeps the collection's checksum and
 * sizes up to date, and collects the event's removals and additions in the form of its journal record.
 *
 * A small collection is *packed*: one record of bytes outside of the JavaScript heap
 * (`store/memory/packed-collection.ts`). `loadValue` copies its value, the edits change the copy, and only `storeValue`
 * stores it. Until then the caller may give up with nothing changed, and take the general path.
 *
 * A larger collection is an object whose items are in a B-tree. `enterObject` returns whether they can be changed in
 * place. If so, the edits go straight to the tree and can't fail, and `storeInObject` completes them.
 *
 * A collection's *head* is the entry that holds its type and expiry time. A *step* is an entry that holds the sum of
 * one actor's increments to an item.
 */

import { ByteWriter, copyBytes, moveBytes, putU53, u53At, workBuffer } from '../../base/bytes.ts';
import { addHash, crcOf, spread52, subtractHash } from '../../base/hash.ts';
import { ACTOR_BYTES, actorName } from '../../causality/actors.ts';
import type { Context } from '../../causality/context.ts';
import type { Dot } from '../../causality/dot.ts';
import { lengthBytes, putLength } from '../../crdt/btree/leaf.ts';
import { LEAF_BYTES } from '../../crdt/btree/leaf-buffers.ts';
import { headField, makeHead } from '../../crdt/collections/head.ts';
import { type ItemOffsets, isPlacedAt } from '../../crdt/core/bulk-items.ts';
import { EncodedItems } from '../../crdt/core/encoded-items.ts';
import {
  contentOf,
  DOT_BYTES,
  ENTRY_CODEC,
  Entry,
  encodePayload,
  PLACED,
  PLAIN,
  type RecordView,
  readEntries,
} from '../../crdt/core/entry.ts';
import { type Addition, encodeRef } from '../../crdt/core/event.ts';
import { type Items, unlink } from '../../crdt/core/items.ts';
import { LIST } from '../../crdt/core/kinds.ts';
import { PLACE_BYTES, PLACED_ACTOR, timestampAt } from '../../crdt/core/list-position.ts';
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
import type { EditableKeyspace } from './editable-keyspace.ts';

/** The offset of the payload in an encoded entry. One byte for the entry's format and the dot come before it. */
const PAYLOAD = 1 + DOT_BYTES;
/** The size of the work buffer: enough for the longest packed collection with all intervals of its context. */
const WORK_BYTES = 4 * LEAF_BYTES;
/** The most bytes that the items of a packed collection may occupy. */
const MAX_ITEMS_BYTES = LEAF_BYTES - FIRST_ITEMS_AT;

const scratch = ByteWriter.scratch();
/** A reusable buffer for encoding all entries (concurrent versions) of one item. */
const siblings = ByteWriter.scratch();

export class CollectionEditor {
  private readonly keys: EditableKeyspace;
  readonly key = new ByteWriter();
  db!: Database;
  slot = 0;
  /** The address of the key's packed record, or 0 if the key is new or is an object. */
  address = 0;
  /** The key's object and its tree of items if the collection is large. Both are null for a packed collection. */
  o: StoredKey | null = null;
  tree: Items | null = null;
  /** The tombstone that a new collection replaces, or null if there is none. */
  private tombstone: StoredKey | null = null;
  type = 0;
  /** The working copy of a packed collection's value. `items` is a cursor over the items in that copy. */
  private readonly newValue = workBuffer(WORK_BYTES);
  readonly items = new EncodedItems();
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
  actor = 0;
  to = 0;
  /** The current event's removals, encoded as in its journal record. `adds` holds its additions in the same way. */
  readonly removes = ByteWriter.scratch();
  removed = 0;
  readonly adds = ByteWriter.scratch();
  added = 0;
  /** The entries that the current event removes, including their payloads, so that an undo can restore them. */
  readonly displacedBytes = ByteWriter.scratch();
  /** True if the write has turned out not to fit the packed form. */
  needsGeneralPath = false;

  constructor(keys: EditableKeyspace) {
    this.keys = keys;
  }

  /** Sets the key of the next event to buf[start, end). */
  setKey(buf: Buffer, start: number, end: number): void {
    this.key.clear();
    this.key.copy(buf, start, end);
  }

  /** Sets the dot of the next event. */
  setDot(actor: number, to: number): void {
    const { dot } = this;
    if (this.actor !== actor) {
      this.actor = actor;
      dot.latin1Write(actorName(actor));
    }
    this.to = to;
    putU53(dot, ACTOR_BYTES, to);
  }

  /** Copies a packed collection into the work buffer and reads its header, or starts an empty one for a new key. */
  loadValue(db: Database, slot: number, address: RecordAddress, type: number): void {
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
   * Returns true if the key, which has no record, can become a packed collection, and finds its tombstone. The general
   * path is needed if the tombstone has undo records and the event gets none, because it must then update them.
   */
  canCreate(getsUndoRecord: boolean): boolean {
    const { keys, key } = this;
    const o = (this.tombstone = keys.objectAt(this.db, key.buf, 0, key.pos, this.slot));
    if (o !== null && !(keys.canReplaceTombstone(o) && (getsUndoRecord || o.changes === null))) return false;
    return !keys.packed.slab.isFull && isPackable(key.pos, WORK_BYTES);
  }

  /** Begins to edit a large collection, which is held as an object. Returns false if it can't be changed in place. */
  enterObject(db: Database, o: StoredKey): boolean {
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

  /** Returns a copy of the causal context of the key's record or tombstone, or null if the key has neither. */
  contextBefore(): Context | null {
    return this.address === NOT_PACKED ? (this.tombstone?.context() ?? null) : this.keys.packed.context(this.address);
  }

  /** True if the edits so far can be stored. An empty collection can't, because it means that the key is deleted. */
  get canStore(): boolean {
    return !this.needsGeneralPath && this.size !== 0;
  }

  // ------------------------------------------------------------------ items

  /**
   * Returns true if the write can stay on the fast path with an item of `bytes` bytes. An item that is too long for a
   * packed collection sends the whole write to the general path.
   */
  hasRoomFor(bytes: number): boolean {
    if (bytes > LEAF_BYTES && this.tree === null) this.needsGeneralPath = true;
    return !this.needsGeneralPath;
  }

  /**
   * Returns the item whose field is buf[start, end), or null if there is none. In both cases the cursor stays at that
   * position, where the next write goes.
   */
  find(buf: Buffer, start: number, end: number): RecordView | null {
    const { tree, items } = this;
    if (tree !== null) return tree.leaves.find(buf, start, end);
    return items.seek(buf, start, end) ? items : null;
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
   * Stores the item that is encoded in `adds` from offset `at`, replacing whatever its field held. If no payload
   * follows the field, the item is removed instead.
   */
  replace(at: number, fieldBytes: number, payload: number, content: number): void {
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
  removeFound(): void {
    if (this.tree === null) this.splice(this.items.restEnd, this.items.recordAt);
    else this.tree.write(null);
  }

  /**
   * Adds the item `found` to the event's removals, and subtracts it from the checksum and the sizes. The caller then
   * removes or replaces the item's bytes.
   */
  noteRemoval(found: RecordView): void {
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
  insert(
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
    return this.type === LIST && b[end] === 0 && isPlacedAt(b, start, end, this.dot, 0);
  }

  // ------------------------------------------------------------------ the head

  /**
   * Writes a new head if the collection is new, changes its encoding, or is given an expiry time.
   * @param deadline The new expiry time in wall-clock ms, 0 for none, or null to keep the present one.
   */
  updateHead(large: boolean, deadline: number | null): void {
    const isNew = this.address === NOT_PACKED;
    if (!isNew && large === this.large && deadline === null) return;
    if (!isNew) this.displaceHead();
    this.addHead(deadline ?? this.deadline, large);
  }

  /** Adds the present head to the event's removals. */
  displaceHead(): void {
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

  /** Adds a head that another node has encoded in `buf`. */
  addEncodedHead(buf: Buffer, head: ItemOffsets): void {
    this.addToChecksum(buf, head.start, head.payloadAt, head.end);
    this.setHead(head.numIn(buf), head.auxBytes > 0, head.fieldEnd - head.fieldAt + head.contentBytes);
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
   * Completes the header of the working copy, and stores the copy as the key's packed record. Returns its address.
   * @param seen The key's context before the event (from, to]. Null if the key had none, or if the event extends the
   *   interval in the record's header.
   */
  storeValue(from: number, seen: Context | null): RecordAddress {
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
      b = keys.residents.newRecord(db, this.slot, key.buf, 0, key.pos, deadline, newValue, 0, end);
      if (this.tombstone !== null) keys.residents.replaceTombstone(db, this.tombstone, b);
    } else b = keys.residents.setRecordValue(db, address, deadline, newValue, 0, end);
    packed.setTimestamps(b, this.actor, start, to);
    keys.afterRecordChange(b, (packed.flags(b) & ~(RAW | TEXT)) | COLLECTION);
    if (items.start > FIRST_ITEMS_AT) keys.stats.countIntervals(1 + countOlderIntervals(newValue, 0));
    return b;
  }

  /** Adds the event (from, to] to the context of a large collection, whose tree has already changed. */
  storeInObject(from: number): void {
    const state = this.o!.state!;
    state.context.add(this.actor, from, this.to);
    state.adoptSums(this.size, this.bytes, this.sum);
    this.o = this.tree = null;
  }
}
