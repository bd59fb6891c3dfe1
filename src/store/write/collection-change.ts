/**
 * How a command changes a collection.
 *
 * A `CollectionChange` collects what the command adds and removes. `done` makes one event of it: one stamp, one record, one
 * notification. Nothing is written before that, so a handler may look up and write in any order, and may throw at any
 * point. The first item creates the collection; removing the last one deletes it.
 *
 * Nearly all changes are made to bytes (`in-place-edits`), the others in the general way (`event-writer`).
 */
import { assert } from '../../base/assert.ts';
import { compareBytes, textOf } from '../../base/bytes.ts';
import { WRONG_TYPE } from '../../base/errors.ts';
import { BULK_ITEMS, COPY_AT_ONCE, EXPIRE_WRITE_FIELDS, SWEPT_ITEMS } from '../../base/limits.ts';
import { textsOf } from '../../base/sorting.ts';
import { msOfHlc } from '../../causality/clock.ts';
import { Context } from '../../causality/context.ts';
import { buildLeaves } from '../../crdt/batch/build.ts';
import { collectRemovals } from '../../crdt/batch/remove.ts';
import { Members, MemberWriter, type Run } from '../../crdt/batch/set-algebra.ts';
import type { Leaf } from '../../crdt/btree/leaf.ts';
import { type Arguments, bytesNamedBy, fieldNamedBy, GONE } from '../../crdt/collections/argv-fields.ts';
import { eachDue, isDue, timedField } from '../../crdt/collections/field-expiry.ts';
import { headDeadline, headField, isLarge, makeHead } from '../../crdt/collections/head.ts';
import { numberAtEnd, placeOf } from '../../crdt/collections/list.ts';
import { type Bulk, dotOf, Removals } from '../../crdt/core/bulk-items.ts';
import { dataStart, ENTRIES, type Looked, plainNumber, readEntries } from '../../crdt/core/entry.ts';
import { carriedNotes, isNote } from '../../crdt/core/expiry-note.ts';
import { auxOfAll, auxOfIncrement, auxOfWrite, shownOf } from '../../crdt/core/item-counter.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { COLLECTIONS, HASH, LIST, RECORD } from '../../crdt/core/kinds.ts';
import type { Addition, Entry, EntryRef, KeyState } from '../../crdt/core/state.ts';
import type { Database, KeyPlace, Keyspace } from '../memory/keyspace.ts';
import { RAW, type StoredKey } from '../memory/stored-key.ts';
import type { ItemIncrement } from '../memory/undo-log.ts';
import { noteFields, overwrite, refOf } from './collections.ts';
import { type Waiter, workOut } from './sliced-work.ts';

const NOTHING = new Context();
/** A list before its first item. Most commands have one item, and pushing it would make room for sixteen more. */
const NONE: never[] = [];
/** Up to this many items of a command are told apart by their arguments. */
const MOST_NAMED = 32;
/** Up to this many fields of a command are searched one by one. */
const FEW_FIELDS = 8;

/** Deadlines of a hash's fields. */
interface Timed {
  readonly old: Items | null;
  /** Deadlines that the command sets, by the entry's field; 0 removes one. */
  readonly given: Map<string, number>;
  /** Fields whose deadlines had passed before the command. Any change removes them. */
  expired: number;
  /** There are more such fields than this change removes. They stay hidden, and still count. */
  hasMore: boolean;
  /** The command has not changed anything yet. */
  isIdle: boolean;
}

/** A collection that a command is about to change, or to create in place of what its key holds. */
export class CollectionChange implements KeyPlace {
  /** How many items the collection will have. */
  size: number;
  /** The collection is too large for Redis's compact encoding. That never changes back. */
  large: boolean;
  private readonly keys: Keyspace;
  readonly db: Database;
  readonly slot: number;
  private readonly argv: Arguments;
  /** The argument with the key, and the key as a string, which a packed collection does not need. */
  private readonly keyAt: number;
  private keyText: string | null = null;
  private readonly type: number;
  private readonly anew: boolean;
  /** The collection is small or new, and is changed as bytes (`in-place-edits`). */
  isPacked = false;
  /** Its record, if it is packed and exists. */
  private record = 0;
  private state: KeyState | null = null;
  /** The key's object: it holds the collection, or what the collection replaces. */
  private o: StoredKey | null = null;
  private wasLarge = false;
  /** What the new collection replaces. */
  private replaced: StoredKey | null = null;
  /** The items before the command, whether they stay or not. */
  private old: Items | null = null;
  /** The field that was looked up last, and its entries. */
  private lookedFor = '';
  private found: Entry | null = null;
  /** Fields that the command has written or removed, in order, and their new items; null for a removed one. */
  private fields: string[] = NONE;
  private fresh: (Addition | null)[] = NONE;
  /**
   * The same without strings, while arguments name the items and are their data. Each item takes three numbers: name,
   * data, number. For a list the first and last are index and number of the place; the number is negative on the left.
   */
  private argvItems: number[] = NONE;
  /**
   * The argument that was looked up last, its field if that is a string, whether there is such an item, and its number.
   */
  private name = 0;
  private field = '';
  private isThere = false;
  num = 0;
  private staysNamed = false;
  /** The index of each field, when there are many. */
  private places: Map<string, number> | null = null;
  private readonly removes: EntryRef[] = [];
  private bulk: Bulk | null = null;
  private removals: Removals | undefined = undefined;
  private to = 0;
  private incremented: ItemIncrement | null = null;
  /** Null if no field of the hash has or gets a deadline. */
  private timed: Timed | null = null;

  /**
   * Removes a key past its deadline first. Throws MISS and WRONGTYPE.
   * @param i the argument with the key
   * @param anew replace whatever the key holds, with its deadline
   */
  constructor(keys: Keyspace, db: Database, argv: Arguments, i: number, type: number, anew = false) {
    const { packed } = keys;
    const found = packed.find(db.index, argv.buf, argv.offsets[2 * i], argv.offsets[2 * i + 1]);
    this.keys = keys;
    this.db = db;
    this.argv = argv;
    this.keyAt = i;
    this.slot = found === 0 ? argv.slot(i) : packed.slot(found);
    this.type = type;
    this.anew = anew;
    this.size = 0;
    this.large = false;
    const a = anew ? -1 : keys.editable(this, found);
    if (a < 0) {
      this.useAsBase(anew);
      return;
    }
    this.isPacked = true;
    this.record = a;
    if (a === 0) return;
    if (packed.type(a) !== type) throw WRONG_TYPE;
    this.size = packed.count(a);
    this.large = packed.hasOutgrown(a);
  }

  get key(): string {
    return (this.keyText ??= this.argv.str(this.keyAt));
  }

  /** Takes the key's object as the base of the change. */
  private useAsBase(anew: boolean): void {
    const { keys, type } = this;
    const o = keys.peekForWrite(this.db, this.key, this.slot);
    if (o !== null && o.type !== type && !anew) throw WRONG_TYPE;
    this.isPacked = false;
    this.record = 0;
    this.o = o;
    this.old = o?.state?.itemsOf(type) ?? null;
    if (anew) {
      this.replaced = o;
      return;
    }
    this.state = o?.state ?? null;
    this.size = this.old?.size ?? 0;
    this.wasLarge = this.state !== null && isLarge(this.state, type);
    this.large = this.wasLarge || (this.state !== null && (o!.flags & RAW) !== 0);
    if (this.state?.isTimed && type === HASH) this.dropDue(this.state.deadlines);
  }

  /** The items before the command; null if there was no collection, or if it is replaced. */
  get items(): Items | null {
    if (this.replaced !== null) return null;
    if (this.old === null && this.record !== 0) this.old = this.keys.packed.items(this.record);
    return this.old;
  }

  /** The bytes of the first or last item, as it was before the command. They are valid until the next lookup. */
  endBytes(left: boolean): Looked | null {
    if (!this.isPacked) return this.items?.leaves.outermost(left) ?? null;
    const items = this.record === 0 ? null : this.keys.packed.look(this.record);
    return items?.outermost(left) ? items : null;
  }

  /** Adds the arguments from `first` on at one end of a list, the last one outermost. It must be the first change. */
  push(first: number, left: boolean): void {
    const n = numberAtEnd(this.endBytes(left), left, this.stamp());
    const { argv } = this;
    this.size += argv.argc - first;
    for (let i = first; i < argv.argc; i++) this.appendNamed(left ? argv.argc - 1 - i : i - first, i, n);
  }

  /** Takes the element at one end of a list that exists. It must be the first change. */
  pop(left: boolean): string {
    const end = this.endBytes(left)!;
    const start = dataStart(end);
    this.size--;
    this.appendNamed(0, GONE, left ? -1 : 1);
    return start < 0 ? shownOf(readEntries(end, null)).data : textOf(end.buffer, start, end.restEnd);
  }

  private dropDue(old: Items | null): void {
    if (old === null) return;
    const timed: Timed = { old, given: new Map(), expired: 0, hasMore: false, isIdle: true };
    this.timed = timed;
    let left = EXPIRE_WRITE_FIELDS;
    eachDue(old, this.keys.now, (field) => {
      if (left-- > 0) this.remove(field);
      return left >= 0;
    });
    timed.hasMore = left < 0;
    timed.expired = this.fresh.length;
    timed.isIdle = true;
  }

  /** The context of the key. */
  get seen(): Context {
    if (this.record !== 0) return this.keys.packed.context(this.record);
    return this.state?.context ?? NOTHING;
  }

  /** Draws a stamp for an addition, higher than all that exist. The last one drawn is the event's. */
  stamp(): number {
    return (this.to = this.keys.clock.next());
  }

  /** What a field holds, including this command's changes. */
  get(field: string): Item | null {
    const i = this.indexOf(field);
    if (i >= 0) return this.fresh[i];
    if (this.timed?.hasMore && isDue(this.timed.old!, field, this.keys.now)) return null;
    if (this.isPacked) return this.entry(field);
    return this.items?.get(field) ?? null;
  }

  /** Looks up the item that argument `i` names. `num`, `set` and `drop` then refer to it. Returns whether it exists. */
  find(i: number): boolean {
    const { type, keys, argv } = this;
    this.name = i;
    this.staysNamed = this.replaced === null && this.timed === null && this.fields.length === 0 && !this.isNamed(i);
    if (!this.staysNamed) {
      this.field = fieldNamedBy(type, argv, i);
      const item = this.get(this.field);
      this.num = item?.num ?? 0;
      return (this.isThere = item !== null);
    }
    const item = this.lookUp(i);
    this.isThere = item !== null;
    if (item === null) return false;
    const num = plainNumber(item);
    // in a cluster, replacing an increment requires a record of having seen it
    if (num === null && !keys.sole) {
      this.staysNamed = false;
      this.field = fieldNamedBy(type, argv, i);
    }
    this.num = num ?? shownOf(readEntries(item, null)).num;
    return true;
  }

  /** The bytes of the item that argument `i` names, as it was before the command. */
  private lookUp(i: number): Looked | null {
    const { record, old } = this;
    if (record === 0 && old === null) return null;
    const { buf, pos } = bytesNamedBy(this.type, this.argv, i);
    if (record === 0) return old!.leaves.find(buf, 0, pos);
    const items = this.keys.packed.look(record);
    return items.seek(buf, 0, pos) ? items : null;
  }

  /**
   * Has the command already written the item that argument `i` names? Of many items this is not known here; they are
   * looked up as strings.
   */
  private isNamed(i: number): boolean {
    const { argvItems } = this;
    if (argvItems.length === 0) return false;
    if (argvItems.length > 3 * MOST_NAMED) return true;
    const { buf, offsets } = this.argv;
    for (let k = 0; k < argvItems.length; k += 3) {
      const at = 2 * (argvItems[k] | 0);
      if (compareBytes(buf, offsets[at], offsets[at + 1], buf, offsets[2 * i], offsets[2 * i + 1]) === 0) return true;
    }
    return false;
  }

  /** Writes the item that was looked up last. @param data the argument that is its data, or `NO_DATA` */
  set(data: number, num: number): void {
    const { argv } = this;
    if (this.staysNamed) {
      if (!this.isThere) this.size++;
      this.appendNamed(this.name, data, num);
    } else this.put(this.field, data < 0 ? '' : argv.str(data), num);
  }

  /** Removes the item that was looked up last, if it exists. */
  drop(): void {
    if (!this.isThere) return;
    if (this.staysNamed) {
      this.size--;
      this.appendNamed(this.name, GONE, 0);
    } else this.remove(this.field);
  }

  /** Converts the items that arguments name into strings. */
  private materializeFields(): void {
    const { argvItems, argv, type, size } = this;
    if (argvItems.length === 0) return;
    this.argvItems = NONE;
    for (let k = 0; k < argvItems.length; k += 3) {
      const [name, data, num] = [argvItems[k] | 0, argvItems[k + 1] | 0, argvItems[k + 2]];
      if (type !== LIST) {
        const field = fieldNamedBy(type, argv, name);
        if (data === GONE) this.remove(field);
        else this.put(field, data < 0 ? '' : argv.str(data), num);
      } else if (data === GONE) this.remove(readEntries(this.endBytes(num < 0)!, null).field);
      else this.insert(placeOf(num, this.keys.actor, name), argv.str(data));
    }
    // they were counted already
    this.size = size;
  }

  /** The index of a field among the written ones; -1 if it is not among them. */
  private indexOf(field: string): number {
    this.materializeFields();
    const { fields } = this;
    if (fields.length <= FEW_FIELDS) {
      for (let i = 0; i < fields.length; i++) if (fields[i] === field) return i;
      return -1;
    }
    this.places ??= new Map();
    for (let i = this.places.size; i < fields.length; i++) this.places.set(fields[i], i);
    return this.places.get(field) ?? -1;
  }

  /** @param keeps the field keeps its deadline */
  private write(field: string, fresh: Addition | null, keeps = false): void {
    if (this.timed !== null) {
      this.timed.isIdle = false;
      if (!keeps) this.expire(field, 0);
    }
    const i = this.indexOf(field);
    if (i >= 0) this.fresh[i] = fresh;
    else this.append(field, fresh);
  }

  private append(field: string, fresh: Addition | null): void {
    if (this.fields === NONE) {
      this.fields = [field];
      this.fresh = [fresh];
      return;
    }
    this.fields.push(field);
    this.fresh.push(fresh);
  }

  private appendNamed(name: number, data: number, num: number): void {
    if (this.argvItems === NONE) this.argvItems = [name, data, num];
    else this.argvItems.push(name, data, num);
  }

  /** The event removes all entries of a field, hidden siblings too. */
  private replace(field: string): void {
    for (let e = this.entry(field); e !== null; e = e.next) this.removes.push(refOf(e));
  }

  /** Adds an item whose field can't exist yet. */
  insert(field: string, data: string, num = 0, aux = ''): void {
    this.materializeFields();
    this.size++;
    this.append(field, { field, data, num, aux });
  }

  /**
   * Chooses the members of a set that replaces the old one.
   * @param most the most members to take. Many are collected in slices, while others have their turn
   * @param waiter the client that waits for the command; null if the command can't run twice
   */
  make(sets: readonly Members[], most: number, run: Run, waiter: Waiter | null): Bulk {
    const { keys, db, key, slot } = this;
    if (waiter !== null && most > COPY_AT_ONCE) {
      // a replaced member may have been incremented
      const all = keys.sole ? sets : [...sets, new Members(this.old)];
      return workOut(
        keys,
        { db, key, slot },
        {
          waiter,
          most,
          sources: all.map(({ items }) => items),
          begin: () => buildLeaves(sets, run, () => this.gather(), dotOf(keys.actor, 0)),
        },
      );
    }
    const members = this.gather();
    run((leaf, score) => members.add(leaf, score));
    return members.toBulk();
  }

  /** Returns a writer for the members of a new set. */
  gather(): MemberWriter {
    return new MemberWriter(COLLECTIONS[this.type].kind, this.keys.sole ? null : this.old);
  }

  /** Fills a new, large collection with all of its items. */
  fill(bulk: Bulk): void {
    this.bulk = bulk;
    this.size = bulk.count;
    this.large = true;
  }

  /** Puts an item in place of whatever its field held. @param keeps a hash's field keeps its deadline */
  put(field: string, data: string, num = 0, keeps = false): void {
    this.add(field, data, num, this.keys.sole ? '' : auxOfWrite(this.entry(field)), keeps);
  }

  /** Sets the deadline of an existing field of a hash; 0 removes it. */
  expire(field: string, deadline: number): void {
    this.timed ??= { old: null, given: new Map(), expired: 0, hasMore: false, isIdle: false };
    this.timed.isIdle = false;
    this.timed.given.set(timedField(field), deadline);
  }

  /**
   * Takes a field's deadline away. That leaves no entry, so the value is written again, to outlive an expiry elsewhere.
   */
  persist(field: string): void {
    const head = this.entry(field)!;
    const { data, num } = shownOf(head);
    if (!this.keys.sole) this.add(field, data, num, auxOfAll(head), true);
    this.expire(field, 0);
  }

  /** The deadline of a hash's field, including this command's changes; 0 for none. */
  deadlineOf(field: string): number {
    const { old, given } = this.timed ?? { old: null, given: null };
    const name = timedField(field);
    return given?.get(name) ?? old?.get(name)?.num ?? 0;
  }

  /**
   * Adds to a number. Concurrent increments count as well. `result` is the sum. A change has one increment at most,
   * because an increment is undone by itself.
   */
  increment(field: string, delta: string, result: string, num = 0): void {
    const { keys } = this;
    assert(this.incremented === null, 'a second increment needs a change of its own');
    const by = { actor: keys.actor, hlc: this.to || this.stamp(), since: keys.chainStart };
    this.incremented = { field, by: delta, isNew: this.get(field) === null };
    this.add(field, result, num, keys.sole ? '' : auxOfIncrement(field, this.entry(field), delta, by), true);
  }

  remove(field: string): void {
    if (this.get(field) === null) return;
    this.write(field, null);
    this.size--;
  }

  /** Removes existing items that the command does not change otherwise. */
  removeAll(items: readonly Item[]): void {
    if (!this.isMany(items.length)) {
      for (const { field } of items) this.remove(field);
      return;
    }
    const fields = textsOf(items.map((item) => item.field));
    this.items!.leaves.sweep(fields, fields.order(), (leaf) => {
      this.removeAt(leaf);
      return false;
    });
  }

  /**
   * Removes many items, which `run` visits in the order of their fields.
   * @param sets the collections that `run` goes through
   * @param waiter the client that waits for the command; many items are then collected in slices. Null if the command
   *   can't run twice
   */
  removeEach(count: number, sets: readonly Members[], run: Run, waiter: Waiter | null): void {
    const { keys, db, key, slot, size } = this;
    const items = this.items!;
    if (keys.sole && count === size) {
      // the key is removed
      this.size = 0;
      this.removals ??= new Removals(0);
    } else if (waiter !== null && keys.sole && this.isMany(count)) {
      const begin = () => collectRemovals(items, sets, run, count);
      const gone = workOut(keys, { db, key, slot }, { waiter, most: count, sources: [items], begin });
      this.removals = gone.removals;
      for (const ref of gone.others) this.removes.push(ref);
      this.size -= gone.count;
    } else if (this.isMany(count)) run((leaf) => this.removeAt(leaf));
    else {
      const fields: string[] = [];
      run(({ buffer, fieldAt, fieldEnd }) => fields.push(buffer.latin1Slice(fieldAt, fieldEnd)));
      for (const field of fields) this.remove(field);
    }
  }

  /** Are there enough items to remove them in one pass? */
  private isMany(count: number): boolean {
    if (this.isPacked || count < BULK_ITEMS || count < this.items!.size / SWEPT_ITEMS) return false;
    this.removals ??= new Removals(this.items!.size);
    return true;
  }

  /** The event removes the item at this place of a leaf. */
  private removeAt(leaf: Leaf): void {
    this.size--;
    if (this.removals!.add(leaf)) return;
    for (let e: Entry | null = ENTRIES.read(leaf, null); e !== null; e = e.next) this.removes.push(refOf(e));
  }

  private entry(field: string): Entry | null {
    if (!this.isPacked) return this.old?.entry(field) ?? null;
    if (this.record === 0) return null;
    if (field !== this.lookedFor) {
      this.lookedFor = field;
      this.found = this.keys.packed.look(this.record).entry(field);
    }
    return this.found;
  }

  private add(field: string, data: string, num: number, aux: string, keeps: boolean): void {
    const isNew = this.get(field) === null;
    if (isNew) this.size++;
    this.write(field, { field, data, num, aux }, keeps && !isNew);
  }

  /** Replaces the deadlines of fields. The old ones are added to `removes`. */
  private deadlinesOf({ old, given }: Timed, removes: EntryRef[]): Addition[] {
    const adds: Addition[] = [];
    for (const [field, num] of given) {
      for (let e = old?.entry(field) ?? null; e !== null; e = e.next) removes.push(refOf(e));
      if (num !== 0) adds.push({ field, data: '', num, aux: '' });
    }
    return adds;
  }

  /** Makes the event, if anything has changed. @param events its names in keyspace notifications */
  done(...events: string[]): void {
    const { keys, db, type, replaced, timed, incremented } = this;
    if (replaced !== null && this.size === 0) {
      keys.writer.remove(db, replaced);
      keys.notify?.(db, 'del', this.key, 'g');
      return;
    }
    if (timed !== null && !timed.isIdle) keys.stats.expiredFields += timed.expired;
    const isIdle = timed === null ? this.fresh.length + this.argvItems.length === 0 : timed.isIdle;
    if (isIdle && this.removals === undefined && this.bulk === null) return;
    if (!this.writeBytes() && !this.commit()) return;
    if (incremented !== null) keys.undoLog.noteIncrement(incremented);
    if (keys.notify === null) return;
    const { key } = this;
    if (timed !== null && timed.expired > 0) keys.notify(db, 'hexpired', key, 'h');
    for (const event of events) keys.notify(db, event, key, COLLECTIONS[type].kind.toLowerCase());
    if (this.size === 0) keys.notify(db, 'del', key, 'g');
  }

  /** Do only items change, and nothing else about the collection? */
  private get isPlain(): boolean {
    if (this.replaced !== null || this.large !== this.wasLarge || this.size === 0) return false;
    return this.bulk === null && this.removals === undefined && this.removes.length === 0;
  }

  /** Changes the collection as bytes. Returns false, with nothing changed, if that is not possible. */
  private writeBytes(): boolean {
    const { keys, db, argv, keyAt, slot, record, o, fields, fresh, argvItems } = this;
    const { edits } = keys;
    if (this.timed !== null) return false;
    edits.setKey(argv.buf, argv.offsets[2 * keyAt], argv.offsets[2 * keyAt + 1]);
    if (!this.isPacked) {
      if (o === null || !this.isPlain || !edits.beginIn(db, o, this.to || this.stamp())) return false;
    } else if (this.size === 0) return record !== 0 && keys.writer.removeRecord(db, record);
    else edits.begin(db, slot, record, this.type, this.to || this.stamp(), this.large, null);
    for (let i = 0; i < fields.length; i++) edits.write(fields[i], fresh[i]);
    for (let k = 0; k < argvItems.length; k += 3) {
      // the list holds doubles, which are slow as positions
      const name = argvItems[k] | 0;
      const data = argvItems[k + 1] | 0;
      if (this.type !== LIST) edits.writeNamed(argv, name, data, argvItems[k + 2]);
      else if (data === GONE) edits.pop(argvItems[k + 2] < 0);
      else edits.push(argv, name, data, argvItems[k + 2]);
    }
    return edits.done();
  }

  /** Makes the event in the general way. Returns false if nothing has changed after all. */
  private commit(): boolean {
    const { keys, db, type, timed, large, size } = this;
    this.materializeFields();
    if (this.isPacked) {
      this.useAsBase(false);
      this.large = large;
      this.size = size;
    }
    const { state } = this;
    if (state !== null) for (const field of this.fields) this.replace(field);
    const adds: Addition[] = [];
    for (const a of this.fresh) if (a !== null) adds.push(a);
    const to = this.to || this.stamp();
    const o = this.o ?? keys.ensure(db, this.key, this.slot);
    if (state === null) {
      if (size === 0) return false;
      // only a tombstone is left: its deadline must not pass to the new head
      const notes = !this.anew && o.state !== null && this.keepsNotes(o.state) ? carriedNotes(o.state) : [];
      overwrite(keys, db, o, [makeHead(type, 0, large), ...notes], this.bulk ?? adds, to);
      const deadlines = timed === null ? [] : this.deadlinesOf(timed, []);
      if (deadlines.length > 0) keys.writer.commit(db, o, { adds: deadlines });
    } else if (size === 0 && keys.sole) keys.writer.remove(db, o);
    else {
      const shows = this.settle(state, adds) && timed === null;
      if (timed !== null) {
        const expired = this.fields.slice(0, timed.expired).map((field) => ({ field }));
        adds.push(...this.deadlinesOf(timed, this.removes), ...noteFields(keys, state, expired, this.removes));
      }
      keys.writer.commit(db, o, { removes: this.removes, removals: this.removals, adds, shows }, to);
    }
    return true;
  }

  /** May a note of an expiry still be needed? */
  private keepsNotes(state: KeyState): boolean {
    return [...state.others()].some((e) => isNote(e) && this.keys.mayHaveMissed(msOfHlc(e.hlc)));
  }

  /**
   * Removes what concurrent writes of other types have left, and adds a head if there is none or another one. Returns
   * whether type and deadline stay the same.
   */
  private settle(state: KeyState, adds: Addition[]): boolean {
    const { type, large, removes } = this;
    const head = state.get(headField(type));
    if (head !== null && state.isOneCollection && large === this.wasLarge) return this.size > 0;
    for (const e of state.others())
      if (e.field.charAt(0) !== RECORD && e.field !== headField(type) && !(isNote(e) && this.keepsNotes(state)))
        removes.push(refOf(e));
    for (const other of Object.keys(COLLECTIONS))
      if (Number(other) !== type) for (const e of state.itemsOf(Number(other))?.all() ?? []) removes.push(refOf(e));
    if (this.size === 0 || (head !== null && large === this.wasLarge)) return false;
    adds.push(makeHead(type, headDeadline(state, type), large));
    for (let e = head; e !== null; e = e.next) removes.push(refOf(e));
    return false;
  }
}
