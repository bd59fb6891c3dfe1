/**
 * Operations on a collection (hash, set, list and so on) as a whole: reading, copying and replacing it, and handling
 * its expiry time, which the code calls its *deadline*. Changes to single items go through `collection-change.ts`.
 */

import { WRONG_TYPE } from '../../base/errors.ts';
import { COPY_AT_ONCE, COPY_PASSES, EXPIRE_ROUND_FIELDS } from '../../base/limits.ts';
import { pushAll } from '../../base/lists.ts';
import { Context } from '../../causality/context.ts';
import { SlicedCopy } from '../../crdt/batch/copy.ts';
import type { Arguments } from '../../crdt/collections/argv-fields.ts';
import { deadlineField, eachDue, firstDue, itemsShown } from '../../crdt/collections/field-expiry.ts';
import { headDeadline, headField, isLarge, makeHead } from '../../crdt/collections/head.ts';
import { COLLECTIONS } from '../../crdt/collections/index.ts';
import { BulkItems } from '../../crdt/core/bulk-items.ts';
import type { EncodedItems } from '../../crdt/core/encoded-items.ts';
import type { Entry } from '../../crdt/core/entry.ts';
import type { Addition, EntryRef } from '../../crdt/core/event.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import {
  auxOfIncrement,
  hasIncrement,
  ownStep,
  shownOf,
  stepOf,
  withoutIncrement,
} from '../../crdt/core/item-counter.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { DEADLINE, FIELD_DEADLINE, HASH, ITEM_KINDS, ITEM_RECORDS, RECORD, STREAM } from '../../crdt/core/kinds.ts';
import { askedDeadline, foundDeadline } from '../../crdt/state/key-deadline.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { Database } from '../keyspace/database.ts';
import { writerOf } from '../keyspace/item-records.ts';
import { NOT_PACKED } from '../memory/slab.ts';
import { RAW, type StoredKey } from '../memory/stored-key.ts';
import { type ItemIncrement, makerLookupOf, type UndoRecord } from '../memory/undo-log.ts';
import type { KeysWithEvents } from './general-path.ts';
import { checkResult } from './key-size-limit.ts';
import { type GroupProgress, keepLate, lateSetsOf, progressOf } from './late-entries.ts';

/**
 * Returns a collection's items for reading, or null if the key is missing or expired. Counts a keyspace hit or miss.
 * Throws MISS if the key must be loaded from disk first, and WRONGTYPE if it holds another type.
 * @param other A second type that is also accepted.
 */
export function readItems(
  keys: KeysWithEvents,
  db: Database,
  key: string,
  slot: number,
  type: number,
  other = type,
): Items | null {
  const address = keys.findCollection(db, key);
  if (address !== NOT_PACKED) {
    const found = keys.packed.type(address);
    if (found !== type && found !== other) throw WRONG_TYPE;
    return keys.packed.items(address);
  }
  const o = keys.find(db, key, slot);
  if (o === null) return null;
  if (o.type !== type && o.type !== other) throw WRONG_TYPE;
  const state = o.state!;
  return state.mayHaveFieldDeadlines ? itemsShown(state, o.type, keys.scope.now) : state.itemsOf(o.type);
}

/** Read-only access to a collection's size and to single items by their fields. */
export interface ItemLookup {
  readonly size: number;
  get(field: string): Item | null;
}

/**
 * Returns a view of the items of the small, packed collection whose key is argument `i`, without copying them. The view
 * is valid until the next write. Returns null, and counts neither a hit nor a miss, for any other key.
 */
export function itemsInPlace(
  keys: KeysWithEvents,
  db: Database,
  { buf, offsets }: Arguments,
  i: number,
  type: number,
): EncodedItems | null {
  const address = keys.peekRecord(db, buf, offsets[2 * i], offsets[2 * i + 1]);
  if (address === NOT_PACKED || keys.packed.type(address) !== type) return null;
  keys.countRecordUse(address);
  keys.stats.hits++;
  return keys.packed.itemsInPlace(address);
}

/**
 * Returns the collection whose key is argument `i` for lookups of single items, or null if it does not exist. Unlike
 * `readItems`, it does not copy a small collection, so the result is valid only until the next write.
 */
export function lookUp(
  keys: KeysWithEvents,
  db: Database,
  argv: Arguments,
  i: number,
  type: number,
): ItemLookup | null {
  return (
    itemsInPlace(keys, db, argv, i, type) ??
    readItems(
      keys,
      db,
      argv.str(i),
      keys.groups.slotOfBytes(argv.buf, argv.offsets[2 * i], argv.offsets[2 * i + 1]),
      type,
    )
  );
}

/** Returns a live key's own expiry time, or 0 for none. A hash may disappear earlier, when its last field expires. */
export function deadlineOf(o: StoredKey): number {
  return o.fieldDeadlines === null ? o.deadline : headDeadline(o.state!, HASH);
}

/**
 * Returns true if Redis would have converted the collection from its compact encoding by now. SORT also causes that
 * conversion, but only this node knows of it until the next write to the key.
 */
export function hasOutgrown(o: StoredKey): boolean {
  return (o.flags & RAW) !== 0 || isLarge(o.state!, o.type);
}

export function refOf(e: Entry): EntryRef {
  return { field: e.field, actor: e.actor, hlc: e.hlc };
}

/** Sets the expiry time of a live collection. A `deadline` of 0 removes the expiry time. */
export function setCollectionDeadline(keys: KeysWithEvents, db: Database, o: StoredKey, deadline: number): void {
  const { type } = o;
  const state = o.state!;
  const removes = headsAndStrangers(state, type).map(refOf);
  const adds = [makeHead(type, deadline, isLarge(state, type))];
  if (deadline === 0 && keys.writesChanges) adds.push(askedDeadline(0, headField(type)));
  keys.writer.commit(db, o, { removes, adds });
}

/**
 * Returns the entries of `state` that do not belong to its collection of the given type: separately stored expiry
 * times, and entries left by concurrent writes of other types. Records of reset counters are not included.
 */
function strangersIn(state: KeyState, type: number): Entry[] {
  const found = [...state.nonItemEntries()].filter((e) => e.field.charAt(0) !== RECORD && e.field !== headField(type));
  for (const items of state.collections()) {
    if (
      items.kind === ITEM_KINDS[type] ||
      items.kind === ITEM_RECORDS ||
      (items.kind === FIELD_DEADLINE && type === HASH)
    )
      continue;
    for (const head of items.all()) for (let e: Entry | null = head; e !== null; e = e.next) found.push(e);
  }
  return found;
}

/** Returns the entries that a new head replaces: the collection's heads, and the result of `strangersIn`. */
export function headsAndStrangers(state: KeyState, type: number): Entry[] {
  return [...state.siblings(headField(type)), ...strangersIn(state, type)];
}

/**
 * Tidies a collection's metadata as part of an event. It removes entries left by concurrent writes of other types,
 * and adds a head entry to `adds` if the head is missing or out of date. Returns true if the key's type and expiry
 * time are certain to stay the same.
 * @param changed The collection as it will be after the event. `wasLarge` is its encoding before the event.
 */
export function settleHead(
  keys: KeysWithEvents,
  state: KeyState,
  changed: { type: number; size: number; isLarge: boolean; wasLarge: boolean },
  removes: EntryRef[],
  adds: Addition[],
): boolean {
  const { type, size, isLarge, wasLarge } = changed;
  const head = state.get(headField(type));
  const deadline = size === 0 ? headDeadline(state, type) : 0;
  if (deadline !== 0) {
    // Like a deletion, emptying leaves the expiry time as a found one, which a new key does not inherit.
    pushAll(removes, headsAndStrangers(state, type).map(refOf));
    adds.push(foundDeadline(deadline));
    return false;
  }
  if (head !== null && state.isOneCollection && isLarge === wasLarge) return size > 0;
  // Keep an expiry time that is stored separately from the head for as long as a concurrent one may still arrive.
  const isOpen = (e: Entry) => e.field === DEADLINE && e.aux === headField(type) && !keys.isBehindHorizon(e.hlc);
  const strangers = strangersIn(state, type).filter((e) => !isOpen(e));
  for (const e of strangers) removes.push(refOf(e));
  // If a separate expiry time is removed and there is not exactly one head, a new head must store the effective time.
  const isDated = strangers.some((e) => e.field === DEADLINE) && head?.next !== null;
  if (!isDated && (size === 0 || (head !== null && isLarge === wasLarge))) return false;
  adds.push(makeHead(type, headDeadline(state, type), isLarge));
  for (let e = head; e !== null; e = e.next) removes.push(refOf(e));
  return false;
}

/** Returns the number of fields that had expired by the time `until`, if the key is a hash, and otherwise 0. */
export function countExpiredFields({ fieldDeadlines, state }: StoredKey, until: number): number {
  if (fieldDeadlines === null) return 0;
  return state!.itemsOf(HASH)!.size - (itemsShown(state!, HASH, until)?.size ?? 0);
}

export function namesOfExpiredFields(o: StoredKey, until: number): string[] {
  return dueFields(o, until).fields.map((field) => nameIn(field));
}

/**
 * Returns the fields of a hash with field TTLs that had expired by the time `until`, and the entries that a removal of
 * these fields must name.
 * @param isEnough Ends the search early. It gets the number of expiry times found so far.
 */
function dueFields(
  o: StoredKey,
  until: number,
  isEnough = (_due: number) => false,
): { fields: string[]; removes: EntryRef[] } {
  const items = o.state!.itemsOf(HASH)!;
  const deadlines = o.fieldDeadlines!;
  const removes: EntryRef[] = [];
  const timed: EntryRef[] = [];
  const fields: string[] = [];
  let due = 0;
  eachDue(deadlines, until, (field) => {
    const head = items.entry(field);
    if (head !== null) fields.push(field);
    for (let e = head; e !== null; e = e.next) removes.push(refOf(e));
    for (let e = deadlines.entry(deadlineField(field)); e !== null; e = e.next) timed.push(refOf(e));
    return !isEnough(++due);
  });
  return { fields, removes: [...removes, ...timed] };
}

/**
 * Removes the fields of a hash that had expired by the time `until`. Removing the last field deletes the key. One call
 * removes at most `EXPIRE_ROUND_FIELDS` fields, and leaves the rest for the next call.
 */
export function expireFields(keys: KeysWithEvents, db: Database, o: StoredKey, until: number): void {
  const deadlines = o.fieldDeadlines;
  if (deadlines === null || firstDue(deadlines) > until) return;
  const { fields, removes } = dueFields(o, until, (due) => EXPIRE_ROUND_FIELDS.isReachedBy(due));
  if (fields.length === o.state!.itemsOf(HASH)!.size) {
    keys.writer.expire(db, o);
    return;
  }
  keys.stats.expiredFields += fields.length;
  keys.scope.isExpiring = true;
  keys.writer.commit(db, o, { removes });
  keys.scope.isExpiring = false;
  keys.expiredToCheckpoint.push(o);
  const names = keys.listener.wantsFields ? fields.map((field) => nameIn(field)) : undefined;
  if (fields.length > 0) keys.listener.notify?.(db, 'hexpired', o.key, 'h', names);
}

/**
 * Undoes an increment of a collection's item by subtracting it, since other writes may have added to the same number.
 * @returns False if nothing was subtracted. The caller then removes the entry that the event added, if it still exists.
 */
export function undoItemIncrement(
  keys: KeysWithEvents,
  db: Database,
  o: StoredKey,
  change: UndoRecord,
  { field, by, isNew }: ItemIncrement,
): boolean {
  const me = keys.actor;
  const head = o.state?.get(field) ?? null;
  if (head === null || !hasIncrement(head, me, change.to)) return false;
  const writer = writerOf(keys, keys.clock.next(), o.state!.context);
  const step = ownStep(head, writer);
  const isOwn = o.state!.siblings(field).some((e) => change.hasAdded(e, me));
  if (isOwn && isNew) return false;
  // The subtraction replaces an entry, so the undo record of the write that added that entry must learn the new dot. If
  // that write is `change` itself, the earlier writes to the field must learn it instead.
  const owners: UndoRecord[] = [];
  const maker = makerLookupOf(o.changes, me)(step ?? head);
  if (maker !== change) owners.push(...(maker === null ? [] : [maker]));
  else
    for (let c = change.earlier; c !== null; c = c.earlier) {
      if (!c.fields.includes(field)) continue;
      owners.push(c);
      if (!c.undone) break;
    }
  const difference = withoutIncrement(shownOf(head), by);
  const { delta } = difference;
  const { hlc } = writer;
  if (step !== null) {
    const opposite = stepOf({ ...difference, field }, head, delta, writer, false);
    keys.writer.commit(db, o, { removes: [refOf(step)], adds: [opposite.step] }, hlc);
  } else {
    const { data, num } = difference;
    const aux = auxOfIncrement(field, head, delta, { actor: me, hlc, since: keys.chainStart });
    keys.writer.commit(db, o, { removes: o.state!.siblings(field).map(refOf), adds: [{ field, data, num, aux }] }, hlc);
  }
  for (const c of owners) c.noteRestored({ field, actor: me, hlc });
  return true;
}

/** A complete new value for a collection. */
export interface CollectionValue {
  type: number;
  deadline: number;
  large: boolean;
  items: readonly Item[] | BulkItems;
  /** The expiry times of a hash's fields. */
  fieldDeadlines?: readonly Item[];
  /** Returns the positions of a stream's groups. They name the dot of the write, which is unknown until it is made. */
  progress?(actor: number, to: number): Item[];
  groups?: readonly GroupProgress[];
}

/** Replaces whatever the key holds with the collection `whole`, by an event with the timestamp `to`. */
export function replaceCollection(
  keys: KeysWithEvents,
  db: Database,
  o: StoredKey,
  whole: CollectionValue,
  to: number,
): void {
  const { type, deadline, large, items, fieldDeadlines = [], groups = [] } = whole;
  const late = lateSetsOf(keys, groups);
  const all = items instanceof BulkItems ? items : items.concat(whole.progress?.(keys.actor, to) ?? []);
  const adds = all instanceof BulkItems ? all : all.map(({ field, data, num }) => ({ field, data, num, aux: '' }));
  keys.writer.noteReplaced(db, o);
  overwriteWithItems(keys, db, o, [makeHead(type, deadline, large)], adds, to);
  if (late.size > 0) keepLate(keys, db, o, groups, late, to);
  if (fieldDeadlines.length > 0)
    keys.writer.commit(db, o, { adds: fieldDeadlines.map((item) => ({ ...item, aux: '' })) });
}

export function overwriteWithItems(
  keys: KeysWithEvents,
  db: Database,
  o: StoredKey,
  others: Addition[],
  items: Addition[] | BulkItems,
  to: number,
): void {
  o.flags &= ~RAW;
  const bulk = items instanceof BulkItems ? items : BulkItems.of(items);
  if (bulk === null) keys.writer.overwrite(db, o, [...others, ...(items as Addition[])], to);
  else keys.writer.overwrite(db, o, others, to, bulk);
}

/** Copies of large collections that are being built in slices, keyed by the source's items. */
const unfinishedCopies = new WeakMap<Items, SlicedCopy>();

/**
 * Copies the collection `source` to `target`, and replaces whatever `target` held.
 * @param mayWait If true, a large collection is copied in slices, and this function throws MISS until most of it is
 *   copied.
 */
export function copyCollection(
  keys: KeysWithEvents,
  source: StoredKey,
  db: Database,
  target: StoredKey,
  mayWait: boolean,
): void {
  const { type, key, slot } = source;
  const deadline = deadlineOf(source);
  const state = source.state!;
  checkResult(keys, type, state.count, state.bytes);
  const items = state.itemsOf(type)!;
  const copying =
    unfinishedCopies.get(items) ?? new SlicedCopy(items, keys.actor, COLLECTIONS[type].copiedContent ?? null);
  if (
    mayWait &&
    COPY_AT_ONCE.isExceededBy(items.size) &&
    !COPY_PASSES.isReachedBy(copying.passes) &&
    COPY_AT_ONCE.isExceededBy(copying.findUncopied())
  ) {
    unfinishedCopies.set(items, copying);
    copying.passes++;
    keys.scope.miss({ db: keys.databases[source.db], key, slot, preparation: copying });
  }
  unfinishedCopies.delete(items);
  const groups = type === STREAM ? progressOf(keys, items) : [];
  const late = lateSetsOf(keys, groups);
  const to = keys.clock.next();
  const head = makeHead(type, deadline, hasOutgrown(source));
  target.flags &= ~RAW;
  const seen = Context.of(keys.actor, to - 1, to);
  const deadlines = source.fieldDeadlines;
  const bulk = copying.toBulk(seen);
  const timed = deadlines === null ? null : new SlicedCopy(deadlines, keys.actor, null).toBulk(seen);
  keys.writer.noteReplaced(db, target);
  keys.writer.overwrite(db, target, [head], to, bulk);
  if (late.size > 0) keepLate(keys, db, target, groups, late, to);
  if (timed === null) return;
  keys.writer.commit(db, target, { bulk: timed });
  // Fields that have expired are reported for the source, and must not expire a second time in the copy.
  const { removes } = dueFields(target, keys.scope.now);
  if (removes.length > 0) keys.writer.commit(db, target, { removes });
}
