/**
 * Collections as a whole: reading one, its deadline, copying, replacing and expiring it. `collection-change` changes
 * single items.
 */
import { WRONG_TYPE } from '../../base/errors.ts';
import { COPY_AT_ONCE, COPY_PASSES, EXPIRE_ROUND_FIELDS } from '../../base/limits.ts';
import { Context } from '../../causality/context.ts';
import { SlicedCopy } from '../../crdt/batch/copy.ts';
import type { Arguments } from '../../crdt/collections/argv-fields.ts';
import { eachDue, firstDue, itemsShown, timedField } from '../../crdt/collections/field-expiry.ts';
import { headDeadline, headField, isLarge, makeHead } from '../../crdt/collections/head.ts';
import { Bulk } from '../../crdt/core/bulk-items.ts';
import type { EncodedItems } from '../../crdt/core/encoded-items.ts';
import { ExpiryNote, FIELDS_EXPIRED } from '../../crdt/core/expiry-note.ts';
import { auxOfIncrement, hasIncrement, shownOf, without } from '../../crdt/core/item-counter.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { COLLECTIONS, HASH } from '../../crdt/core/kinds.ts';
import type { Addition, Entry, EntryRef, KeyState } from '../../crdt/core/state.ts';
import type { Database, Keyspace } from '../memory/keyspace.ts';
import { RAW, type StoredKey } from '../memory/stored-key.ts';
import { type ItemIncrement, makers, type UndoRecord } from '../memory/undo-log.ts';

/**
 * Returns the items of a live collection for reading; null if there is none. Counts a hit or a miss. Throws MISS and
 * WRONGTYPE.
 * @param other another type that is accepted
 */
export function readItems(
  keys: Keyspace,
  db: Database,
  key: string,
  slot: number,
  type: number,
  other = type,
): Items | null {
  const a = keys.findCollection(db, key);
  if (a !== 0) {
    const found = keys.packed.type(a);
    if (found !== type && found !== other) throw WRONG_TYPE;
    return keys.packed.items(a);
  }
  const o = keys.find(db, key, slot);
  if (o === null) return null;
  if (o.type !== type && o.type !== other) throw WRONG_TYPE;
  const state = o.state!;
  return state.isTimed ? itemsShown(state, o.type, keys.now) : state.itemsOf(o.type);
}

/** Answers questions about single items. */
export interface Lookup {
  readonly size: number;
  get(field: string): Item | null;
}

/**
 * Returns the items of the live collection in argument `i` in place. They are valid until the next write.
 * Returns null, and counts nothing, if the collection can't be read in place.
 */
export function itemsInPlace(
  keys: Keyspace,
  db: Database,
  { buf, offsets }: Arguments,
  i: number,
  type: number,
): EncodedItems | null {
  const a = keys.peekRecord(db, buf, offsets[2 * i], offsets[2 * i + 1]);
  if (a === 0 || keys.packed.type(a) !== type) return null;
  keys.useRecord(a);
  keys.stats.hits++;
  return keys.packed.look(a);
}

/**
 * Like `readItems`, for questions about single items. Those of a small collection are read in place and are valid until
 * the next write.
 */
export function lookUp(keys: Keyspace, db: Database, argv: Arguments, i: number, type: number): Lookup | null {
  return itemsInPlace(keys, db, argv, i, type) ?? readItems(keys, db, argv.str(i), argv.slot(i), type);
}

/** A live key's own deadline, 0 for none. A hash may disappear earlier, with its last field. */
export function deadlineOf(o: StoredKey): number {
  return o.state?.deadlines ? headDeadline(o.state, o.type) : o.deadline;
}

/**
 * Would Redis use its larger encoding by now? SORT can cause that too, which only this node knows, until the next
 * write.
 */
export function hasOutgrown(o: StoredKey): boolean {
  return (o.flags & RAW) !== 0 || isLarge(o.state!, o.type);
}

export function refOf(e: Entry): EntryRef {
  return { field: e.field, actor: e.actor, hlc: e.hlc };
}

/** Sets the deadline of a live collection; 0 removes it. */
export function setHead(keys: Keyspace, db: Database, o: StoredKey, deadline: number): void {
  const { type } = o;
  const state = o.state!;
  const removes: EntryRef[] = [];
  for (let e = state.get(headField(type)); e !== null; e = e.next) removes.push(refOf(e));
  keys.writer.commit(db, o, { removes, adds: [makeHead(type, deadline, isLarge(state, type))] });
}

/**
 * Removes the fields of a hash that were due at `until`. The last field takes the key with it. If there are very many,
 * some are left for the next call.
 */
export function expireFields(keys: Keyspace, db: Database, o: StoredKey, until: number): void {
  const { state } = o;
  const deadlines = state?.deadlines ?? null;
  if (o.type !== HASH || deadlines === null || firstDue(deadlines) > until) return;
  const items = state!.itemsOf(HASH)!;
  const removes: EntryRef[] = [];
  const timed: EntryRef[] = [];
  let fields = 0;
  let left = EXPIRE_ROUND_FIELDS;
  eachDue(deadlines, until, (field) => {
    const head = items.entry(field);
    if (head !== null) fields++;
    for (let e = head; e !== null; e = e.next) removes.push(refOf(e));
    for (let e = deadlines.entry(timedField(field)); e !== null; e = e.next) timed.push(refOf(e));
    return --left > 0;
  });
  if (fields === items.size) {
    keys.writer.expire(db, o);
    return;
  }
  keys.stats.expiredFields += fields;
  keys.isExpiring = true;
  const adds = noteFields(keys, state!, removes, timed);
  keys.writer.commit(db, o, { removes: [...removes, ...timed], adds });
  keys.isExpiring = false;
  keys.expired.push(o);
  if (fields > 0) keys.notify?.(db, 'hexpired', o.key, 'h');
}

/** The note for fields that expire, if one is needed. The note that it replaces is added to `removes`. */
export function noteFields(
  keys: Keyspace,
  state: KeyState,
  fields: readonly { field: string }[],
  removes: EntryRef[],
): Addition[] {
  if (!fields.some(({ field }) => keys.mayHaveMissed(state.deadlines?.get(timedField(field))?.num ?? 0))) return [];
  for (let e = state.get(FIELDS_EXPIRED); e !== null; e = e.next) removes.push(refOf(e));
  return [ExpiryNote.ofFields(state, fields).entry];
}

/**
 * Undoes an increment of an item by subtracting it, since others may have added to the same number.
 * @returns false if there is nothing to subtract from. What the event added is then removed, if it still exists
 */
export function undoItemIncrement(
  keys: Keyspace,
  db: Database,
  o: StoredKey,
  change: UndoRecord,
  { field, by, isNew }: ItemIncrement,
): boolean {
  const me = keys.actor;
  const head = o.state?.get(field) ?? null;
  if (head === null || !hasIncrement(head, me, change.to)) return false;
  if (isNew) for (let e: Entry | null = head; e !== null; e = e.next) if (change.made(e, me)) return false;
  // whoever wrote the present entry must find it again; of this change's own entry, whoever wrote the field before
  const owners: UndoRecord[] = [];
  const maker = makers(o.changes, me)(head);
  if (maker !== change) owners.push(...(maker === null ? [] : [maker]));
  else
    for (let c = change.earlier; c !== null; c = c.earlier) {
      if (!c.fields.includes(field)) continue;
      owners.push(c);
      if (!c.undone) break;
    }
  const { delta, data, num } = without(shownOf(head), by);
  const hlc = keys.clock.next();
  const aux = auxOfIncrement(field, head, delta, { actor: me, hlc, since: keys.chainStart });
  const removes: EntryRef[] = [];
  for (let e: Entry | null = head; e !== null; e = e.next) removes.push(refOf(e));
  keys.writer.commit(db, o, { removes, adds: [{ field, data, num, aux }] }, hlc);
  for (const c of owners) c.returns({ field, actor: me, hlc });
  return true;
}

/** A complete new value for a collection. */
export interface Whole {
  type: number;
  deadline: number;
  large: boolean;
  items: readonly Item[] | Bulk;
  /** Deadlines of a hash's fields. */
  timed?: readonly Item[];
}

/** Makes a key hold this collection, whatever it held before. @param to the event's stamp */
export function replaceCollection(keys: Keyspace, db: Database, o: StoredKey, whole: Whole, to: number): void {
  const { type, deadline, large, items, timed = [] } = whole;
  const adds = items instanceof Bulk ? items : items.map(({ field, data, num }) => ({ field, data, num, aux: '' }));
  overwrite(keys, db, o, [makeHead(type, deadline, large)], adds, to);
  if (timed.length > 0) keys.writer.commit(db, o, { adds: timed.map((item) => ({ ...item, aux: '' })) });
}

export function overwrite(
  keys: Keyspace,
  db: Database,
  o: StoredKey,
  others: Addition[],
  items: Addition[] | Bulk,
  to: number,
): void {
  o.flags &= ~RAW;
  const bulk = items instanceof Bulk ? items : Bulk.of(items);
  if (bulk === null) keys.writer.overwrite(db, o, [...others, ...(items as Addition[])], to);
  else keys.writer.overwrite(db, o, others, to, bulk);
}

/** Unfinished copies, by the items that are copied. */
const copies = new WeakMap<Items, SlicedCopy>();

/** Copies a collection to `target`, whatever that held. @param mayWait see `Keyspace.copyTo` */
export function copyCollection(
  keys: Keyspace,
  source: StoredKey,
  db: Database,
  target: StoredKey,
  mayWait: boolean,
): void {
  const { type, key, slot } = source;
  const deadline = deadlineOf(source);
  const state = source.state!;
  const items = state.itemsOf(type)!;
  const copying = copies.get(items) ?? new SlicedCopy(items, keys.actor, COLLECTIONS[type].copied ?? null);
  if (mayWait && items.size > COPY_AT_ONCE && copying.passes < COPY_PASSES && copying.look() > COPY_AT_ONCE) {
    copies.set(items, copying);
    copying.passes++;
    keys.miss({ db: keys.databases[source.db], key, slot, ahead: copying });
  }
  copies.delete(items);
  const to = keys.clock.next();
  const head = makeHead(type, deadline, hasOutgrown(source));
  target.flags &= ~RAW;
  const seen = Context.of(keys.actor, to - 1, to);
  const { deadlines } = state;
  const bulk = copying.toBulk(seen);
  const timed = deadlines === null ? null : new SlicedCopy(deadlines, keys.actor, null).toBulk(seen);
  keys.writer.overwrite(db, target, [head], to, bulk);
  if (timed !== null) keys.writer.commit(db, target, { bulk: timed });
}
