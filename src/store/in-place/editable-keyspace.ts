/**
 * A `Keyspace` with the lookups that writers need: those that find a key's packed record in order to change it in place.
 * Unlike a reader's lookups, they may pack a key that is an object.
 */
import { textOf } from '../../base/bytes.ts';
import type { Context } from '../../causality/context.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import { anchorOf } from '../../crdt/strings/edit-log.ts';
import type { Database, KeyPlace } from '../keyspace/database.ts';
import { Keyspace } from '../keyspace/keyspace.ts';
import { COLLECTION } from '../memory/packed-records.ts';
import { NEEDS_OBJECT, NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { CHECKPOINTING, type StoredKey } from '../memory/stored-key.ts';
import { OwnEvents } from './own-events.ts';

/**
 * An edited string that is an object is packed by its next edit if it has at most this many entries, as after its first
 * edit or after a fold. A larger state would take too long to convert back and forth between writes and reads.
 */
const FEW_ENTRIES = 6;

export class EditableKeyspace extends Keyspace {
  readonly ownEvents: OwnEvents = new OwnEvents(this);

  /**
   * Returns the record of a small collection that can be edited in place (`store/in-place/in-place-edits`). Returns
   * NOT_PACKED if nothing is stored for the key or a record can replace its tombstone, and NEEDS_OBJECT if the write
   * must use the key's object. Throws MISS if the key must be loaded from disk.
   * @param address the key's current record, or NOT_PACKED
   */
  editableCollection(place: KeyPlace, address: RecordAddress): RecordAddress {
    if (address === NOT_PACKED) {
      const { db, slot } = place;
      if (this.hasOnlyRecords(db, slot)) {
        this.scope.clearLastFound();
        return NOT_PACKED;
      }
      const shard = this.shard(db, slot);
      const { key } = place;
      const o = shard.objects.size > 0 ? shard.objects.get(key) : undefined;
      if (o === undefined) {
        this.expectAbsent(shard, db, key, slot);
        return NOT_PACKED;
      }
      if (this.canReplaceTombstone(o)) {
        this.countObjectUse(o);
        this.scope.lastFound = o;
        this.scope.lastRecord = NOT_PACKED;
        return NOT_PACKED;
      }
      // An earlier command may have unpacked the collection. Pack it again, so that it can be edited in place.
      if (o.state !== null && o.isBetterPacked) address = this.residents.repack(shard, o);
      if (address === NOT_PACKED) return NEEDS_OBJECT;
    }
    if (!this.isEditable(address)) return NEEDS_OBJECT;
    this.countRecordUse(address);
    this.scope.lastRecord = address;
    return address;
  }

  /**
   * Returns true if `o` is a tombstone without entries, which a new record can replace. Always false on a single node,
   * because the general path shortens the context there.
   */
  canReplaceTombstone(o: StoredKey): boolean {
    return o.type === NONE && o.state === null && (o.flags & CHECKPOINTING) === 0 && !this.isSoleMember;
  }

  /** Returns the object of the key buf[start, end), or null if the key is packed or not in memory. */
  objectAt(db: Database, buf: Buffer, start: number, end: number, slot: number): StoredKey | null {
    if (this.hasOnlyRecords(db, slot)) return null;
    const { objects } = this.shard(db, slot);
    return objects.size === 0 ? null : (objects.get(textOf(buf, start, end)) ?? null);
  }

  /**
   * Returns the record of the key buf[start, end), or NOT_PACKED. If the key is an object that is faster when packed
   * (`isBetterPacked`), it is packed first.
   */
  packedForm(db: Database, buf: Buffer, start: number, end: number, slot: number): RecordAddress {
    const address = this.packed.find(db.index, buf, start, end);
    if (address !== NOT_PACKED) return address;
    const o = this.objectAt(db, buf, start, end, slot);
    return o?.isBetterPacked ? this.residents.repack(this.shard(db, slot), o) : NOT_PACKED;
  }

  /**
   * Returns the record of the key buf[start, end) for an edit of a string, even if the key has expired or has another
   * type. Returns NOT_PACKED if nothing is stored for the key, and NEEDS_OBJECT if the key stays an object. Throws MISS
   * if the key must be loaded from disk.
   */
  recordToEdit(db: Database, buf: Buffer, start: number, end: number, slot: number): RecordAddress {
    let address = this.packed.find(db.index, buf, start, end);
    if (address !== NOT_PACKED) return address;
    const o = this.objectAt(db, buf, start, end, slot);
    if (o === null) return this.isUnknownKey(db, buf, start, end, slot) ? NOT_PACKED : NEEDS_OBJECT;
    if (this.writesChanges && o.state !== null && o.state.count <= FEW_ENTRIES && anchorOf(o.state) !== null)
      address = this.residents.repack(this.shard(db, slot), o);
    return address === NOT_PACKED ? NEEDS_OBJECT : address;
  }

  /**
   * Returns the record of the live string buf[start, end), for editing in place (`store/write/strings`). Returns
   * NOT_PACKED if nothing is stored for the key, and NEEDS_OBJECT if the write must use the key's object. Throws MISS
   * if the key must be loaded from disk.
   */
  editableString(db: Database, buf: Buffer, start: number, end: number, slot: number): RecordAddress {
    const address = this.recordToEdit(db, buf, start, end, slot);
    if (address === NOT_PACKED || address === NEEDS_OBJECT) return address;
    if (this.packed.flags(address) & COLLECTION || !this.isLiveRecord(address)) return NEEDS_OBJECT;
    this.countRecordUse(address);
    this.scope.lastRecord = address;
    return address;
  }

  /**
   * Returns true if the record is a live collection that can be edited in place. As a side effect, this node's latest
   * context interval is moved into the record's header where possible, so that the next write can extend it there.
   */
  isEditable(address: RecordAddress): boolean {
    const { packed } = this;
    if (!packed.isCollection(address) || !this.isLiveRecord(address)) return false;
    packed.turnToActor(address, this.actor);
    return true;
  }

  /**
   * Returns true if another node's event, which begins after the timestamp `from`, is later than all writes of its
   * actor in a key's `context`, and no flush has deleted a part of it.
   * @param before the hash of the context that the event was based on, which must be that of `context`, or null
   */
  canAppend(db: Database, context: Context, actor: number, from: number, before: number | null): boolean {
    if (before !== null && before !== context.hash()) return false;
    return from >= Math.max(db.floor, context.highestOf(actor)) && context.isAbove(db.floor);
  }
}
