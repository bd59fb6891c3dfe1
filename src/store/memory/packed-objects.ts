/** Converts between the two forms of a key in memory: a packed record (`packed-records`) and a `StoredKey` object. */
import { ByteWriter, copyBytes, textOf } from '../../base/bytes.ts';
import { CHUNK_BYTES } from '../../base/limits.ts';
import { Context } from '../../causality/context.ts';
import { STRING } from '../../crdt/core/kinds.ts';
import { isEdited } from '../../crdt/strings/edit-log.ts';
import { abridgeTail } from './abridged-tail.ts';
import { canPackCollection, packCollection, unpackCollection } from './packed-collection.ts';
import { MAX_CONTEXT_BYTES, MAX_STRING_INTERVALS, packContext } from './packed-context.ts';
import { canPackEntries, MAX_ENTRIES_BYTES, packEntries, unpackEntries } from './packed-entries.ts';
import {
  COLLECTION,
  entriesAt,
  HAS_CONTEXT,
  HAS_ENTRIES,
  isPackable,
  PackedRecords,
  RECORD_FLAGS,
} from './packed-records.ts';
import { simplify } from './simple-forms.ts';
import type { RecordAddress } from './slab.ts';
import { COUNTED_EXPIRES, COUNTER, StoredKey } from './stored-key.ts';

/** A reusable buffer in which a string's value, causal context and entries are assembled for packing. */
const scratch = ByteWriter.scratch();

/** Returns true if the object's type, size and CRDT state allow it to be stored as a packed record. */
export function canPack(o: StoredKey): boolean {
  if (!isPackable(o.key.length, 0)) return false;
  if (o.state !== null && o.type !== STRING) return canPackCollection(o);
  // An object is edited in place, but each edit of a record copies the whole value.
  if (o.size() > CHUNK_BYTES && isEdited(o.state)) return false;
  if (o.state !== null)
    return isPackable(o.key.length, o.size() + MAX_CONTEXT_BYTES + MAX_ENTRIES_BYTES.usual) && canPackEntries(o.state);
  return (
    (o.olderContext === null || !MAX_STRING_INTERVALS.isReachedBy(o.olderContext.size)) &&
    o.bytes === null &&
    o.type === STRING &&
    o.to > 0 &&
    typeof o.value === (o.flags & COUNTER ? 'number' : 'string') &&
    isPackable(o.key.length, o.size() + (o.olderContext === null ? 0 : MAX_CONTEXT_BYTES))
  );
}

/** Returns true if the object is a string whose record must store CRDT entries (`packed-entries`) besides the value. */
function needsEntries(o: StoredKey): boolean {
  return o.state !== null ? o.type === STRING : o.olderContext !== null && (o.flags & COUNTER) !== 0;
}

/**
 * Encodes a string's value followed by its causal context and, if needed, its entries. Returns null if the value alone
 * is enough, because the context is a single interval that fits into the record's header.
 */
function withContext(o: StoredKey, value: string): ByteWriter | null {
  if (o.olderContext === null && o.state === null) return null;
  scratch.clear();
  scratch.rawStr(value);
  packContext(scratch, o.context());
  if (needsEntries(o)) packEntries(scratch, [...o.toState().entries()]);
  return scratch;
}

export class PackedObjects extends PackedRecords {
  /** Creates a record with the object's whole content, and returns its address. `canPack(o)` must be true. */
  pack(o: StoredKey): RecordAddress {
    const context = o.type === STRING ? null : o.state!.context;
    const latest = context?.tos.indexOf(context.highest()) ?? 0;
    const flags =
      (o.flags & ~COUNTED_EXPIRES) | (o.deadline === 0 ? 0 : COUNTED_EXPIRES) | (context === null ? 0 : COLLECTION);
    // A counter is stored as decimal text, so that reads can treat it like any other string.
    const value = context === null ? o.text() : '';
    const bytes = context === null ? withContext(o, value) : packCollection(o, latest);
    const abridged = needsEntries(o) ? abridgeTail(bytes!, value.length, o.deadline) : null;
    const length = bytes?.pos ?? value.length;
    const address = this.blank(o.db, o.slot, o.key.length, length, flags);
    const memory = this.bytes(address);
    memory.latin1Write(o.key, this.keyStart(address));
    if (bytes !== null) this.setValue(address, o.deadline, bytes.buf, 0, length);
    else {
      if (o.deadline !== 0) this.setDeadline(address, o.deadline);
      memory.latin1Write(value, this.valueStart(address));
      this.setValueBytes(address, length);
    }
    if (context === null && bytes !== null) this.splitOffContext(address, value.length);
    if (needsEntries(o)) this.splitOffEntries(address, value.length, abridged);
    else if (context === null) this.setTimestamps(address, o.actor, o.from, o.to);
    else this.setTimestamps(address, context.actors[latest], context.froms[latest], context.tos[latest]);
    this.setTerm(address, o.term);
    this.setUsed(address, o.used);
    this.setBucketId(address, o.bucketId);
    return address;
  }

  /**
   * Returns an object with the record's metadata and an empty value. This saves decoding the value of a key that is
   * about to be removed.
   */
  toEmptyObject(address: RecordAddress): StoredKey {
    const o = this.objectOfHeader(address);
    o.type = STRING;
    o.value = '';
    o.actor = this.actor(address);
    o.from = this.from(address);
    o.to = this.to(address);
    o.flags &= ~COUNTER;
    return o;
  }

  /** Returns a new object with the fields that every key has, whatever its type and value. */
  private objectOfHeader(address: RecordAddress): StoredKey {
    const o = new StoredKey(this.key(address), this.slot(address), this.db(address));
    o.deadline = this.deadline(address);
    o.term = this.term(address);
    o.flags = this.flags(address) & ~RECORD_FLAGS;
    o.used = this.used(address);
    o.bucketId = this.bucketId(address);
    return o;
  }

  /** Decodes a record into a new object. The record is not changed, and the object is not added to any shard. */
  toObject(address: RecordAddress): StoredKey {
    const o = this.objectOfHeader(address);
    const start = this.valueStart(address);
    const end = start + this.valueBytes(address);
    const flags = this.flags(address);
    if (flags & COLLECTION) {
      o.type = this.type(address);
      o.state = unpackCollection(this.bytes(address), start, end, this.context(address), this.deadline(address));
    } else if (flags & HAS_ENTRIES) {
      o.type = STRING;
      o.value = textOf(this.bytes(address), start, end);
      const tail = this.tail(address);
      o.state = unpackEntries(tail.buf, entriesAt(tail), this.context(address), o.value);
      // The object of an edited string holds its value in `bytes`, as after `refreshView`.
      if (isEdited(o.state)) {
        o.bytes = Buffer.alloc(end - start);
        o.length = copyBytes(o.bytes, 0, this.bytes(address), start, end);
        o.value = null;
      }
    } else {
      o.type = STRING;
      const text = textOf(this.bytes(address), start, end);
      o.value = flags & COUNTER ? Number(text) : text;
      o.actor = this.actor(address);
      o.from = this.from(address);
      o.to = this.to(address);
      if (flags & HAS_CONTEXT) o.olderContext = this.context(address).without(Context.of(o.actor, o.from, o.to));
    }
    if (flags & HAS_ENTRIES) simplify(o, o.state!);
    return o;
  }
}
