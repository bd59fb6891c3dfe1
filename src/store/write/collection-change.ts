/**
 * The interface through which command handlers write to hashes, sets, lists and other collections.
 *
 * A `CollectionChange` buffers what a command adds and removes (`collection-draft.ts`), and `done` turns that into one
 * atomic event with one timestamp. None of these changes is written before `done`, so a handler may read and write in any order, and may
 * throw at any point. Adding the first item creates the collection, and removing the last item deletes it.
 *
 * Nearly all changes take the fast path that edits encoded bytes (`in-place-edits.ts`). The others take the general
 * path (`event-writer.ts`).
 */
import { assert } from '../../base/assert.ts';
import { KEY_IS_FULL } from '../../base/errors.ts';
import { pushAll } from '../../base/lists.ts';
import { makeHead } from '../../crdt/collections/head.ts';
import { eventClassOf, isModuleType, NONE } from '../../crdt/core/kinds.ts';
import { LEAVES_AT_HAND, LEAVES_ON_DEMAND } from '../keyspace/command-scope.ts';
import { fadedRecords } from '../keyspace/item-records.ts';
import { NOT_PACKED } from '../memory/slab.ts';
import { ITEM_BYTES, RAW } from '../memory/stored-key.ts';
import { DraftWithBulkRemovals } from './bulk-removals.ts';
import { overwriteWithItems, refOf, settleHead } from './collections.ts';
import { exceedsShare, isBoundToMemory } from './key-size-limit.ts';
import { entriesBesideOrphans } from './orphans.ts';
import { mustRecordState } from './removal-room.ts';

export class CollectionChange extends DraftWithBulkRemovals {
  /**
   * Throws `KEY_IS_FULL` if the collection may not grow.
   * @param makesWhole True if the command adds something for which all of the collection must be in memory.
   */
  requireRoom(makesWhole = false): void {
    if (this.isFull(makesWhole)) throw KEY_IS_FULL;
  }

  private isFull(makesWhole = this.fieldDeadlines !== null): boolean {
    const { keys, o } = this;
    return this.state !== null && exceedsShare(keys, o!, this.maxShare) && (makesWhole || isBoundToMemory(keys, o!));
  }

  /** Returns by about how many bytes the pending changes make the collection larger. */
  private addedBytes(): number {
    if (this.removals !== undefined) return 0;
    this.materializeFields();
    return (this.fieldDeadlines?.addedCount ?? 0) * ITEM_BYTES + (this.fieldItems?.addedBytes(this.oldItems) ?? 0);
  }

  /** Adds the field in argument `i` to the fields that this command's keyspace notifications list. */
  noteField(i: number): void {
    if (this.keys.listener.wantsFields) (this.notedFields ??= []).push(this.argv.str(i));
  }

  /**
   * Writes the pending changes, if there are any, as one event, and sends keyspace notifications. If the key is only
   * partly in memory, this may throw MISS before anything has changed. The same holds for `KEY_IS_FULL`, so a command
   * that writes several keys must call `requireRoom` first.
   * @param events The event names for keyspace notifications, such as `hset`.
   */
  done(...events: string[]): void {
    const { keys, db, type, replaced, fieldDeadlines, increments } = this;
    assert(this.isLarge || !this.wasLarge, 'a large collection never converts back to the compact encoding');
    if (replaced !== null && this.size === 0) {
      keys.writer.remove(db, replaced);
      keys.listener.notify?.(db, 'del', this.key, 'g');
      return;
    }
    if (fieldDeadlines !== null && !fieldDeadlines.isIdle) keys.stats.expiredFields += fieldDeadlines.expiredCount;
    const isIdle =
      fieldDeadlines === null ? this.fieldItems === null && this.argvItems === null : fieldDeadlines.isIdle;
    if (isIdle && this.removals === undefined && this.bulk === null) return;
    if (this.isFull() && this.addedBytes() > 0) throw KEY_IS_FULL;
    const oldType = replaced?.type ?? NONE;
    if (!this.writeBytes() && !this.writeEvent()) {
      // The command has added items to a missing key and removed them again. In Redis the key exists for that moment.
      if (this.fieldItems === null || keys.listener.notify === null) return;
      keys.listener.notify(db, 'new', this.key, 'n');
      this.notify(events);
      return;
    }
    // The command has now written, so it must not be suspended to load a leaf from disk and then run a second time.
    if (keys.scope.leafUse === LEAVES_ON_DEMAND) keys.scope.leafUse = LEAVES_AT_HAND;
    if (increments !== null) keys.undoLog.noteIncrements(increments);
    if (keys.listener.notify === null) return;
    const { key } = this;
    // In Redis, the commands of a module change a value in place, even if they replace all of it.
    if (!isModuleType(type)) keys.listener.notifyOverwrite(db, key, oldType, type);
    if (fieldDeadlines?.expiredCount) keys.listener.notify(db, 'hexpired', key, 'h', fieldDeadlines.expiredNames);
    this.notify(events);
  }

  private notify(events: readonly string[]): void {
    const { db, key, type } = this;
    const { listener } = this.keys;
    for (const event of events) listener.notify?.(db, event, key, eventClassOf(type), this.notedFields);
    if (this.size === 0) listener.notify?.(db, 'del', key, 'g');
  }

  /**
   * True if the command only writes or removes single items of an existing collection, which keeps its encoding and
   * does not become empty.
   */
  private get changesOnlyItems(): boolean {
    if (this.replaced !== null || this.isLarge !== this.wasLarge || this.size === 0) return false;
    return this.bulk === null && this.removals === undefined && this.removes.length === 0;
  }

  /**
   * Writes the changes by the fast path that edits bytes. Returns false, with nothing changed, if it does not apply.
   */
  private writeBytes(): boolean {
    const { keys, db, argv, keyAt, slot, record, o } = this;
    const { edits } = keys;
    if (this.fieldDeadlines !== null || this.records?.size) return false;
    if (this.stepReplaces !== null && this.fieldItems!.count > 1) return false;
    edits.setKey(argv.buf, argv.offsets[2 * keyAt], argv.offsets[2 * keyAt + 1]);
    if (!this.isPacked) {
      if (o === null || !this.changesOnlyItems || !edits.beginInObject(db, o, this.to || this.drawTimestamp()))
        return false;
    } else if (this.size === 0) return record !== NOT_PACKED && keys.writer.removeRecord(db, record);
    else edits.begin(db, slot, record, this.type, this.to || this.drawTimestamp(), this.isLarge, null);
    if (this.stepReplaces !== null) {
      const step = this.fieldItems!.itemAt(0)!;
      return edits.writeStep(step, this.stepReplaces.get(step.field)![0] ?? null) && edits.done();
    }
    this.fieldItems?.writeTo(edits);
    this.argvItems?.writeTo(edits, argv, this.type);
    return edits.done();
  }

  /** Writes the changes as a general event. Returns false if there turns out to be nothing to write. */
  private writeEvent(): boolean {
    const { keys, db, type, fieldDeadlines, isLarge, size } = this;
    this.materializeFields();
    if (this.isPacked) {
      this.useAsBase(false);
      this.isLarge = isLarge;
      this.size = size;
    }
    const { state, fieldItems } = this;
    if (state !== null && fieldItems !== null)
      for (let i = 0; i < fieldItems.count; i++) this.removeEntriesOf(fieldItems.fieldAt(i));
    const adds = [...(fieldItems?.additions() ?? []), ...(this.records?.values() ?? [])];
    const to = this.to || this.drawTimestamp();
    if (state !== null) for (const e of fadedRecords(keys, state, to)) this.removes.push(refOf(e));
    const o = this.o ?? keys.ensureObject(db, this.key, this.slot);
    if (state === null) {
      if (size === 0) return false;
      keys.writer.noteReplaced(db, o);
      // The key is new or is being replaced, so the collection must not inherit the expiry time of an old key.
      const head = makeHead(type, 0, isLarge);
      const undated = adds.filter(({ field }) => !this.earlyFields?.has(field));
      const removes = this.bulk === null ? entriesBesideOrphans(keys, o, type, undated) : null;
      if (removes === null) overwriteWithItems(keys, db, o, [head], this.bulk ?? adds, to);
      else {
        o.flags &= ~RAW;
        keys.writer.commit(db, o, { removes, adds: [head, ...adds] }, to);
      }
      const deadlines = fieldDeadlines?.entries([]) ?? [];
      if (deadlines.length > 0) keys.writer.commit(db, o, { adds: deadlines });
    } else if (size === 0 && keys.isSoleMember) keys.writer.overwrite(db, o, []);
    else {
      const changed = { type, size, isLarge, wasLarge: this.wasLarge };
      const shows = settleHead(keys, state, changed, this.removes, adds) && fieldDeadlines === null;
      if (fieldDeadlines !== null) pushAll(adds, fieldDeadlines.entries(this.removes));
      const removal = { removes: this.removes, removals: this.removals };
      keys.writer.commit(db, o, { ...removal, adds, shows, recordsState: mustRecordState(keys, state, removal) }, to);
    }
    return true;
  }
}
