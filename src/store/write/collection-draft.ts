/**
 * Shows a command's handler one collection with the changes that the handler has made so far, and buffers those changes.
 * `collection-change.ts` writes them.
 *
 * A *deadline* is an expiry time. A collection's *head* is the entry that holds its type and deadline. A *step* is an
 * entry that holds the sum of one actor's increments to an item (docs/internals/CAUSALITY.md).
 */

import { textOf } from '../../base/bytes.ts';
import { WRONG_TYPE } from '../../base/errors.ts';
import { COPY_AT_ONCE, EXPIRE_WRITE_FIELDS } from '../../base/limits.ts';
import { pushAll } from '../../base/lists.ts';
import { Context } from '../../causality/context.ts';
import { buildLeaves } from '../../crdt/batch/build.ts';
import { MemberCursor, type MemberSource, MemberWriter } from '../../crdt/batch/set-algebra.ts';
import {
  type Arguments,
  bytesNamedBy,
  fieldNamedBy,
  NO_DATA,
  REMOVED_ITEM,
} from '../../crdt/collections/argv-fields.ts';
import { deadlineField, eachDue, firstDue, isDue, NEVER_DUE } from '../../crdt/collections/field-expiry.ts';
import { isLarge } from '../../crdt/collections/head.ts';
import { numberAtEnd, placeOf } from '../../crdt/collections/list.ts';
import { type BulkItems, type BulkRemovals, dotOf } from '../../crdt/core/bulk-items.ts';
import type { Entry } from '../../crdt/core/entry.ts';
import { dataStart, plainNumber, type RecordView, readEntries } from '../../crdt/core/entry.ts';
import type { Addition, EntryRef } from '../../crdt/core/event.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import {
  auxOfIncrement,
  auxOfReset,
  auxOfWrite,
  recordsOfRemoval,
  shownOf,
  stepOf,
  type Writer,
  withTextBase,
} from '../../crdt/core/item-counter.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { COUNTING_TYPES, HASH, ITEM_KINDS, LIST, NONE } from '../../crdt/core/kinds.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import { Argv } from '../../resp/argv.ts';
import type { Database, KeyPlace } from '../keyspace/database.ts';
import { writerOf } from '../keyspace/item-records.ts';
import { runSliced, type Waiter } from '../keyspace/sliced-work.ts';
import { NEEDS_OBJECT, NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { RAW, type StoredKey } from '../memory/stored-key.ts';
import type { ItemIncrement } from '../memory/undo-log.ts';
import { ArgvItems, FieldItems } from './changed-items.ts';
import { deadlineOf, refOf } from './collections.ts';
import { isEarlyFieldDeadline } from './early-deadlines.ts';
import { FieldDeadlineChanges } from './field-deadline-changes.ts';
import { checkResult, GROWING_SHARE } from './key-size-limit.ts';
import type { WritableKeyspace } from './writable-keyspace.ts';

const EMPTY_CONTEXT = new Context();
const NO_ARGUMENTS: Arguments = new Argv();

/** A command's pending changes to one collection, which may be new or may replace what the key holds. */
export class CollectionDraft implements KeyPlace {
  /** The number of items that the collection will have after the changes so far. */
  size = 0;
  /** True if the collection is too large for Redis's compact encoding. As in Redis, it never converts back. */
  isLarge = false;
  /** The share of `Keyspace.wholeKeyBytes` above which `done` refuses to make the key larger (`key-size-limit.ts`). */
  maxShare = GROWING_SHARE;
  protected readonly keys: WritableKeyspace;
  db!: Database;
  slot = 0;
  protected argv = NO_ARGUMENTS;
  /** The index of the argument with the key. `keyText` is decoded lazily, since a packed collection needs no string. */
  protected keyAt = 0;
  private keyText: string | null = null;
  protected type = NONE;
  /** True if the collection is small or new, and so is stored and changed as one packed record of bytes. */
  isPacked = false;
  /** The address of the collection's packed record, or `NOT_PACKED` if the collection is new or is an object. */
  protected record: RecordAddress = NOT_PACKED;
  protected state: KeyState | null = null;
  /** The key's object, which holds either the collection or the value that the collection replaces. */
  protected o: StoredKey | null = null;
  protected wasLarge = false;
  /** The key's object if the command replaces its whole value, as SINTERSTORE does. Otherwise null. */
  protected replaced: StoredKey | null = null;
  /** The key's items before the command, even if the command replaces all of them. */
  protected oldItems: Items | null = null;
  /** A cache of the last lookup in a packed collection: the field, and its entries in `cachedEntry`. */
  private cachedField = '';
  private cachedEntry: Entry | null = null;
  /**
   * The items that the command has written or removed so far. `argvItems` refers to the command's arguments and needs
   * no strings. `materializeFields` converts it into the general form, `fieldItems`.
   */
  protected argvItems: ArgvItems | null = null;
  protected fieldItems: FieldItems | null = null;
  /**
   * The index of the argument that `find` looked up last. The next three fields hold the result: the item's field
   * (unless `usesArgvItems`), whether the item exists, and its numeric value, such as a score.
   */
  private foundArgument = 0;
  private foundField = '';
  private foundExists = false;
  foundNum = 0;
  private usesArgvItems = false;
  protected removes: EntryRef[] = [];
  protected bulk: BulkItems | null = null;
  protected removals: BulkRemovals | undefined = undefined;
  /** The timestamp that was drawn last. It begins as NaN and not as 0, so that V8 stores a double from the start. */
  protected to = Number.NaN;
  protected increments: ItemIncrement[] | null = null;
  /** For each incremented field that keeps other entries, the entries that the increment replaces. */
  protected stepReplaces: Map<string, Entry[]> | null = null;
  /**
   * For each removed counter item, an entry that records the sums that the removal has seen, so that only concurrent
   * increments survive.
   */
  protected records: Map<string, Addition> | null = null;
  /** The expiry times of the hash's fields. Null if no field has or gets an expiry time. */
  protected fieldDeadlines: FieldDeadlineChanges | null = null;
  /** The new hash fields that keep an expiry time which has arrived before them. Null if there are none. */
  protected earlyFields: Set<string> | null = null;
  protected notedFields: string[] | undefined = undefined;

  /** See `begin`. */
  constructor(keys: WritableKeyspace, db: Database, argv: Arguments, i: number, type: number, anew = false) {
    this.keys = keys;
    this.begin(db, argv, i, type, anew);
  }

  /**
   * Begins a change to a collection, in an object that is new or cleared. An expired key is treated as missing.
   * Throws MISS if the key must be loaded from disk first, and WRONGTYPE if it holds another type.
   * @param i The index of the argument with the key.
   * @param anew If true, the collection replaces whatever the key holds, including its expiry time.
   */
  begin(db: Database, argv: Arguments, i: number, type: number, anew: boolean): void {
    const { keys } = this;
    const { packed } = keys;
    const found = packed.find(db.index, argv.buf, argv.offsets[2 * i], argv.offsets[2 * i + 1]);
    this.db = db;
    this.argv = argv;
    this.keyAt = i;
    this.slot =
      found === NOT_PACKED
        ? keys.groups.slotOfBytes(argv.buf, argv.offsets[2 * i], argv.offsets[2 * i + 1])
        : packed.slot(found);
    this.type = type;
    const address = anew ? NEEDS_OBJECT : keys.editableCollection(this, found);
    if (address === NEEDS_OBJECT) {
      this.useAsBase(anew);
      return;
    }
    this.isPacked = true;
    this.record = address;
    if (address === NOT_PACKED) return;
    if (packed.type(address) !== type) throw WRONG_TYPE;
    this.size = packed.itemCount(address);
    this.isLarge = packed.hasOutgrown(address);
  }

  /** Forgets the change, so that the object holds no user's data and `begin` may be called again. */
  clear(): void {
    this.argv = NO_ARGUMENTS;
    this.size = this.foundArgument = this.foundNum = 0;
    this.isLarge = this.wasLarge = this.isPacked = this.foundExists = this.usesArgvItems = false;
    this.maxShare = GROWING_SHARE;
    this.record = NOT_PACKED;
    this.keyText = this.state = this.o = this.replaced = this.oldItems = this.cachedEntry = null;
    this.cachedField = this.foundField = '';
    this.argvItems = this.fieldItems = this.bulk = this.increments = this.stepReplaces = this.records = null;
    this.fieldDeadlines = this.earlyFields = null;
    this.removals = this.notedFields = undefined;
    this.to = Number.NaN;
    // The event that was written may still refer to the old list.
    if (this.removes.length > 0) this.removes = [];
  }

  get key(): string {
    return (this.keyText ??= this.argv.str(this.keyAt));
  }

  /** Loads the collection's present contents from the key's object, when the packed form can't be used. */
  protected useAsBase(anew: boolean): void {
    const { keys, type } = this;
    const o = keys.peekForWrite(this.db, this.key, this.slot);
    if (o !== null && o.type !== type && !anew) throw WRONG_TYPE;
    this.isPacked = false;
    this.record = NOT_PACKED;
    this.o = o;
    this.oldItems = o?.state?.itemsOf(type) ?? null;
    if (anew) {
      this.replaced = o;
      return;
    }
    if (o === null && keys.writesChanges) {
      // If the key holds an expired hash, the new hash must not inherit the expiry times of the old fields.
      const old = keys.objectOf(this.db, this.key, this.slot)?.fieldDeadlines ?? null;
      if (old !== null && type === HASH) this.fieldDeadlines = new FieldDeadlineChanges(old);
    }
    this.state = o?.state ?? null;
    this.size = this.oldItems?.size ?? 0;
    this.wasLarge = this.state !== null && isLarge(this.state, type);
    this.isLarge = this.wasLarge || (this.state !== null && (o!.flags & RAW) !== 0);
    if (this.state?.mayHaveFieldDeadlines && type === HASH) this.removeDueFields(this.state.deadlines);
  }

  /** The key's expiry time in ms since 1970, or 0 if it has none. It is valid until `done`. */
  get deadline(): number {
    if (this.record !== NOT_PACKED) return this.keys.packed.deadline(this.record);
    return this.o === null ? 0 : deadlineOf(this.o);
  }

  /** The items before the command; null if there was no collection, or if it is replaced. */
  get items(): Items | null {
    if (this.replaced !== null) return null;
    if (this.oldItems === null && this.record !== NOT_PACKED) this.oldItems = this.keys.packed.items(this.record);
    return this.oldItems;
  }

  /**
   * Returns the encoded first (`left`) or last item as it was before the command, or null if there is none. The view is
   * valid until the next lookup.
   */
  endBytes(left: boolean): RecordView | null {
    if (!this.isPacked) return this.items?.leaves.leafAtEnd(left) ?? null;
    const items = this.record === NOT_PACKED ? null : this.keys.packed.itemsInPlace(this.record);
    return items?.readEnd(left) ? items : null;
  }

  /**
   * Pushes the arguments from index `first` onwards onto one end of a list, as LPUSH and RPUSH do. This must be the
   * command's first change to the list.
   */
  push(first: number, left: boolean): void {
    const n = numberAtEnd(this.endBytes(left), left, this.drawTimestamp());
    const { argv } = this;
    this.size += argv.argc - first;
    for (let i = first; i < argv.argc; i++) this.appendArgvItem(left ? argv.argc - 1 - i : i - first, i, n);
  }

  /** Removes and returns the element at one end of a non-empty list. This must be the command's first change to it. */
  pop(left: boolean): string {
    const end = this.endBytes(left)!;
    const start = dataStart(end);
    this.size--;
    this.appendArgvItem(0, REMOVED_ITEM, left ? -1 : 1);
    return start < 0 ? shownOf(readEntries(end, null)).data : textOf(end.buffer, start, end.restEnd);
  }

  private removeDueFields(old: Items | null): void {
    if (old === null) return;
    const timed = new FieldDeadlineChanges(old);
    this.fieldDeadlines = timed;
    const { keys } = this;
    const { now } = keys.scope;
    // In a cluster, a field that has expired only recently may have been given a later expiry time on another node, so
    // it is not removed yet.
    const until = keys.isSoleMember ? now : keys.removals.removableUpTo(this.slot);
    let left = EXPIRE_WRITE_FIELDS.value;
    eachDue(old, until, (field) => {
      if (left-- === 0) return false;
      if (keys.listener.wantsFields && this.get(field) !== null) (timed.expiredNames ??= []).push(nameIn(field));
      this.remove(field);
      return true;
    });
    timed.hasMoreExpired = EXPIRE_WRITE_FIELDS.countIf(left < 0) || (until < now && firstDue(old) <= now);
    timed.expiredCount = this.fieldItems?.count ?? 0;
    timed.isIdle = true;
  }

  /** The key's causal context before the command. It is empty if the collection does not exist. */
  get context(): Context {
    if (this.record !== NOT_PACKED) return this.keys.packed.context(this.record);
    return this.state?.context ?? EMPTY_CONTEXT;
  }

  /** Returns a new timestamp from the node's clock for an added item. The event gets the last timestamp drawn. */
  drawTimestamp(): number {
    return (this.to = this.keys.clock.next());
  }

  /** Returns the item in `field`, including this command's pending changes, or null if there is none. */
  get(field: string): Item | null {
    const i = this.indexOf(field);
    if (i >= 0) return this.fieldItems!.itemAt(i);
    if (this.fieldDeadlines?.hasMoreExpired && isDue(this.fieldDeadlines.old!, field, this.keys.scope.now)) return null;
    if (!this.isPacked) return this.items?.get(field) ?? null;
    const head = this.entry(field);
    return head === null ? null : shownOf(head);
  }

  /**
   * Looks up the item named by argument `i`, and returns true if it exists. Afterwards `foundNum`, `setFound` and
   * `removeFound` refer to that item.
   */
  find(i: number): boolean {
    const { type, keys, argv } = this;
    this.foundArgument = i;
    this.usesArgvItems =
      this.replaced === null &&
      this.fieldDeadlines === null &&
      this.fieldItems === null &&
      !this.argvItems?.mayInclude(argv, i);
    if (!this.usesArgvItems) {
      this.foundField = fieldNamedBy(type, argv, i);
      const item = this.get(this.foundField);
      this.foundNum = item?.num ?? 0;
      return (this.foundExists = item !== null);
    }
    const item = this.lookUp(i);
    this.foundExists = item !== null;
    if (item === null) return false;
    const num = plainNumber(item);
    // In a cluster, replacing an incremented item must record the sums that it has seen, which only `put` and `remove`
    // do.
    if (num === null && !keys.isSoleMember) {
      this.usesArgvItems = false;
      this.foundField = fieldNamedBy(type, argv, i);
    }
    this.foundNum = num ?? shownOf(readEntries(item, null)).num;
    return true;
  }

  /** Returns the encoded item named by argument `i` as it was before the command, or null if there is none. */
  private lookUp(i: number): RecordView | null {
    const { record, oldItems } = this;
    if (record === NOT_PACKED && oldItems === null) return null;
    const { buf, pos } = bytesNamedBy(this.type, this.argv, i);
    if (record === NOT_PACKED) return oldItems!.leaves.find(buf, 0, pos);
    const items = this.keys.packed.itemsInPlace(record);
    return items.seek(buf, 0, pos) ? items : null;
  }

  /**
   * Writes the item that `find` looked up last.
   * @param data The index of the argument with the item's data, or `NO_DATA`.
   */
  setFound(data: number, num: number): void {
    const { argv } = this;
    if (this.usesArgvItems) {
      if (!this.foundExists) this.size++;
      this.appendArgvItem(this.foundArgument, data, num);
    } else this.put(this.foundField, data < 0 ? '' : argv.str(data), num);
  }

  /**
   * Writes the score of the member that `find` looked up last, for `ZADD GT` or `ZADD LT`. In a cluster the condition
   * is stored with the score, so that it also applies to concurrent writes.
   * @param bound `RAISES` for GT, or `LOWERS` for LT.
   */
  boundFound(bound: string, num: number): void {
    if (this.keys.writesChanges) this.put(fieldNamedBy(this.type, this.argv, this.foundArgument), bound, num);
    else this.setFound(NO_DATA, num);
  }

  /** Removes the item that `find` looked up last, if it exists. */
  removeFound(): void {
    if (!this.foundExists) return;
    if (this.usesArgvItems) {
      this.size--;
      this.appendArgvItem(this.foundArgument, REMOVED_ITEM, 0);
    } else this.remove(this.foundField);
  }

  /** Converts the pending changes from `argvItems` (indexes of arguments) into `fieldItems` (strings). */
  protected materializeFields(): void {
    const { argvItems, argv, type, size } = this;
    if (argvItems === null) return;
    this.argvItems = null;
    for (let k = 0; k < argvItems.count; k++) {
      const [name, data, num] = [argvItems.nameAt(k), argvItems.dataAt(k), argvItems.numAt(k)];
      if (type !== LIST) {
        const field = fieldNamedBy(type, argv, name);
        if (data === REMOVED_ITEM) this.remove(field);
        else this.put(field, data < 0 ? '' : argv.str(data), num);
      } else if (data === REMOVED_ITEM) this.remove(readEntries(this.endBytes(num < 0)!, null).field);
      else this.insert(placeOf(num, this.keys.actor, name), argv.str(data));
    }
    // The calls above have counted the items a second time, so restore the size.
    this.size = size;
  }

  hasWritten(field: string): boolean {
    return this.indexOf(field) >= 0;
  }

  /** Returns the index of `field` among the command's pending changes, or -1 if the command has not changed it. */
  private indexOf(field: string): number {
    this.materializeFields();
    return this.fieldItems?.indexOf(field) ?? -1;
  }

  /**
   * Buffers a write of `item` to `field`, or the field's removal if `item` is null.
   * @param keeps If true, a hash field keeps its expiry time.
   */
  private write(field: string, item: Addition | null, keeps = false): void {
    if (this.fieldDeadlines !== null) {
      this.fieldDeadlines.isIdle = false;
      if (!keeps) this.fieldDeadlines.drop(this.keys, field, item, this.items);
    }
    const i = this.indexOf(field);
    if (i >= 0) this.fieldItems!.replaceAt(i, item);
    else this.appendFieldItem(field, item);
  }

  private appendFieldItem(field: string, item: Addition | null): void {
    if (this.fieldItems === null) this.fieldItems = new FieldItems(field, item);
    else this.fieldItems.add(field, item);
  }

  private appendArgvItem(name: number, data: number, num: number): void {
    if (this.argvItems === null) this.argvItems = new ArgvItems(name, data, num);
    else this.argvItems.add(name, data, num);
  }

  /**
   * Adds all entries of `field`, including its siblings, to the event's removals. An increment removes only the entries
   * that it replaces.
   */
  protected removeEntriesOf(field: string): void {
    const replaced = this.stepReplaces?.get(field);
    if (replaced !== undefined) pushAll(this.removes, replaced.map(refOf));
    else for (let e = this.entry(field); e !== null; e = e.next) this.removes.push(refOf(e));
  }

  /** Adds an item without looking it up first. The caller guarantees that the field does not exist yet. */
  insert(field: string, data: string, num = 0, aux = ''): void {
    this.materializeFields();
    this.size++;
    this.appendFieldItem(field, { field, data, num, aux });
  }

  /**
   * Collects the members that `run` produces to replace the key's value, as in SUNIONSTORE. Checks their size.
   * @param most An upper bound on the number of members. A large result is built in slices, between which other
   *   clients' commands run.
   * @param waiter The client that waits for the command. Null if the command can't be run again, which rules out
   *   slices.
   */
  buildMembers(sets: readonly MemberCursor[], most: number, run: MemberSource, waiter: Waiter | null): BulkItems {
    const { keys, db, key, slot } = this;
    let [count, bytes] = [0, 0];
    const checked: MemberSource = (add) =>
      run((leaf, score) => {
        checkResult(keys, this.type, ++count, (bytes += leaf.fieldEnd - leaf.fieldAt));
        return add(leaf, score);
      });
    if (waiter !== null && COPY_AT_ONCE.isExceededBy(most)) {
      // In a cluster the old members are an input too, because replacing a member must record its increments.
      const all = keys.isSoleMember ? sets : [...sets, new MemberCursor(this.oldItems)];
      return runSliced(
        keys,
        { db, key, slot },
        {
          waiter,
          most,
          sources: all.map(({ items }) => items),
          begin: () => buildLeaves(sets, checked, () => this.memberWriter(), dotOf(keys.actor, 0)),
        },
      );
    }
    const members = this.memberWriter();
    checked((leaf, score) => members.add(leaf, score));
    return members.toBulk();
  }

  /** Returns a writer for the members of a new set. */
  memberWriter(): MemberWriter {
    return new MemberWriter(ITEM_KINDS[this.type], this.keys.isSoleMember ? null : this.oldItems);
  }

  /** Fills a new, large collection with all of its items. */
  fillWith(bulk: BulkItems): void {
    this.bulk = bulk;
    this.size = bulk.count;
    this.isLarge = true;
  }

  /**
   * Writes an item, replacing whatever its field held.
   * @param keeps If true, a hash field keeps its expiry time.
   */
  put(field: string, data: string, num = 0, keeps = false): void {
    const head = this.keys.isSoleMember ? null : this.entry(field);
    const aux = head === null ? '' : this.hasSteps ? auxOfReset(head, this.writer) : auxOfWrite(head);
    this.add(field, data, num, aux, keeps);
  }

  /** True if an increment of an item is stored as a step: a per-actor sum that merges with concurrent increments. */
  protected get hasSteps(): boolean {
    return COUNTING_TYPES.includes(this.type) && this.keys.writesChanges;
  }

  private get writer(): Writer {
    return writerOf(this.keys, this.to || this.drawTimestamp(), this.context);
  }

  /**
   * Prepares the entry that a removed counter item leaves behind. The entry records the sums that the removal has seen,
   * so that only concurrent increments survive.
   */
  protected noteRecords(head: Entry | null): void {
    if (head === null || (head.aux === '' && head.next === null) || !this.hasSteps) return;
    const left = recordsOfRemoval(head, this.writer);
    if (left !== null) (this.records ??= new Map()).set(left.field, left);
  }

  /**
   * Sets the expiry time of an existing hash field. A `deadline` of 0 removes the expiry time.
   * @param isAsked True if the client has requested this expiry time, and false if it is written as a side effect.
   */
  setFieldDeadline(field: string, deadline: number, isAsked = true): void {
    (this.fieldDeadlines ??= new FieldDeadlineChanges(null)).set(field, deadline, isAsked);
  }

  /**
   * Removes a hash field's expiry time, for HPERSIST. A cluster stores an explicit "never expires", which wins over any
   * expiry time that is set concurrently.
   */
  persist(field: string): void {
    this.setFieldDeadline(field, this.keys.writesChanges ? NEVER_DUE : 0);
  }

  /** Returns the expiry time of a hash field, including this command's pending changes, or 0 if it has none. */
  deadlineOf(field: string): number {
    return this.fieldDeadlines?.get(field) ?? 0;
  }

  /**
   * Adds `delta` to the number in `field`, in such a way that concurrent increments on other nodes also count. Call it
   * at most once for each field.
   * @param result The field's value after the increment.
   * @param base For a JSON document, the number that is stored at this path inside the text of an enclosing value.
   */
  increment(field: string, delta: string, result: string, num = 0, base: string | null = null): void {
    const { keys } = this;
    const isNew = this.get(field) === null;
    const increment = { field, by: delta, isNew };
    if (this.increments === null) this.increments = [increment];
    else this.increments.push(increment);
    const head = keys.isSoleMember ? null : this.entry(field);
    if (this.hasSteps) {
      const all = base === null ? head : withTextBase(field, base, head);
      const { step, replaces } = stepOf({ field, data: result, num }, all, delta, this.writer, isNew && base === null);
      if (!isNew && (replaces.length === 0 || head!.next !== null))
        (this.stepReplaces ??= new Map()).set(field, replaces);
      this.add(field, step.data, step.num, step.aux, true);
    } else if (keys.isSoleMember) this.add(field, result, num, '', true);
    else {
      const by = { ...this.writer, context: this.contextOrTombstone() };
      this.add(field, result, num, auxOfIncrement(field, head, delta, by), true);
    }
    const deadline = this.deadlineOf(field);
    if (deadline !== 0 && keys.writesChanges) this.setFieldDeadline(field, deadline, false);
  }

  /** Returns the key's causal context, even if the key has been deleted, or undefined if the key is unknown. */
  contextOrTombstone(): Context | undefined {
    if (this.record !== NOT_PACKED) return this.context;
    const o = this.o ?? this.keys.objectOf(this.db, this.key, this.slot);
    return o?.state?.context ?? o?.context();
  }

  remove(field: string): void {
    if (this.get(field) === null) return;
    if (!this.keys.isSoleMember) this.noteRecords(this.entry(field));
    this.write(field, null);
    this.size--;
  }

  private entry(field: string): Entry | null {
    if (!this.isPacked) return this.oldItems?.entry(field) ?? null;
    if (this.record === NOT_PACKED) return null;
    if (field !== this.cachedField) {
      this.cachedField = field;
      this.cachedEntry = this.keys.packed.itemsInPlace(this.record).entry(field);
    }
    return this.cachedEntry;
  }

  private add(field: string, data: string, num: number, aux: string, keeps: boolean): void {
    const isNew = this.get(field) === null;
    this.records?.delete(field);
    if (isNew) this.size++;
    const isEarly = keeps && isNew && this.hasEarlyDeadline(field);
    if (isEarly) (this.earlyFields ??= new Set()).add(field);
    this.write(field, { field, data, num, aux }, isEarly || (keeps && !isNew));
  }

  /** Returns true if the expiry time of this missing hash field has arrived before the write that created the field. */
  private hasEarlyDeadline(field: string): boolean {
    const { keys } = this;
    if (this.isPacked || this.type !== HASH || !keys.writesChanges) return false;
    const o = this.o ?? keys.objectOf(this.db, this.key, this.slot);
    if (!o?.state || (this.state === null && o.type !== NONE)) return false;
    return o.state.siblings(deadlineField(field)).some((e) => isEarlyFieldDeadline(keys, o.state!, e, this.db.floor));
  }
}
