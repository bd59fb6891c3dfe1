/**
 * Buffers a command's changes to the *deadlines* (expiry times) of a hash's fields, until `collection-change.ts` writes
 * them in the command's event. `crdt/collections/field-expiry.ts` explains how such deadlines are stored and merged.
 */

import { parseLongDouble } from '../../base/longdouble.ts';
import { deadlineField, NEVER_DUE, orNone } from '../../crdt/collections/field-expiry.ts';
import type { Addition, EntryRef } from '../../crdt/core/event.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { FOUND } from '../../crdt/core/kinds.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { refOf } from './collections.ts';

const holdsNumber = (item: Item | null) => item !== null && parseLongDouble(item.data) !== null;

export class FieldDeadlineChanges {
  /** The expiry times before the command, or null if there were none. */
  readonly old: Items | null;
  /** The number of expired fields that this change removes or replaces. Any write to the hash removes some. */
  expiredCount = 0;
  /** The names of the expired fields that this change removes, if keyspace notifications need them. */
  expiredNames: string[] | undefined = undefined;
  /** True if expired fields remain that this change does not remove. Lookups hide them, but the size counts them. */
  hasMoreExpired = false;
  /** True if the command has changed nothing so far, apart from the removal of expired fields. */
  isIdle = true;
  /** The expiry times that the command sets, by the field of the expiry entry. A value of 0 removes the expiry time. */
  private readonly newDeadlines = new Map<string, number>();
  /** The keys of `newDeadlines` that the command writes only as a side effect, and not at the client's request. */
  private readonly found = new Set<string>();

  constructor(old: Items | null) {
    this.old = old;
  }

  /** The number of fields that get an expiry time and had none. */
  get addedCount(): number {
    let count = 0;
    for (const [field, num] of this.newDeadlines) if (num !== 0 && !this.old?.entry(field)) count++;
    return count;
  }

  /** Returns the expiry time of a field, including the pending changes, or 0 if it has none. */
  get(field: string): number {
    const name = deadlineField(field);
    return orNone(this.newDeadlines.get(name) ?? this.old?.get(name)?.num ?? 0);
  }

  /**
   * Sets the expiry time of a field. A `deadline` of 0 removes the expiry time.
   * @param isAsked True if the client has requested this expiry time, and false if it is written as a side effect.
   */
  set(field: string, deadline: number, isAsked = true): void {
    const name = deadlineField(field);
    this.isIdle = false;
    this.newDeadlines.set(name, deadline);
    if (isAsked) this.found.delete(name);
    else this.found.add(name);
  }

  /**
   * Removes the expiry time of a field that is overwritten with `item`, or deleted if `item` is null. A concurrent
   * increment on another node would bring the old expiry time back. So a write that sets or replaces a number stores an
   * explicit "never expires" entry, which wins over the old time. That entry stays until no concurrent increment can
   * arrive any more.
   * @param items The hash's fields before the command.
   */
  drop(keys: Keyspace, field: string, item: Addition | null, items: Items | null): void {
    const old = this.old?.get(deadlineField(field)) ?? null;
    if (this.hasMoreExpired && old !== null && old.num <= keys.scope.now && !this.newDeadlines.has(old.field))
      if (items?.entry(field)) this.noteExpired(keys, field);
    if (old === null || item === null || !keys.writesChanges) this.set(field, 0);
    else if (old.num === NEVER_DUE && old.data === FOUND) {
      if (keys.isBehindHorizon(old.hlc)) this.set(field, 0);
      else this.newDeadlines.delete(old.field);
    } else if (holdsNumber(item) || holdsNumber(items?.get(field) ?? null)) this.set(field, NEVER_DUE, false);
    else this.set(field, 0);
  }

  /** Counts an expired field that was still stored, and that the command now replaces. */
  private noteExpired(keys: Keyspace, field: string): void {
    this.expiredCount++;
    if (keys.listener.wantsFields) (this.expiredNames ??= []).push(nameIn(field));
  }

  /** Returns the entries for the new expiry times, and adds the replaced entries to `removes`. */
  entries(removes: EntryRef[]): Addition[] {
    const { old, found } = this;
    const adds: Addition[] = [];
    for (const [field, num] of this.newDeadlines) {
      // An expiry time that an increment only carries along must not replace one that a client has set explicitly.
      const isCarried = found.has(field) && num !== NEVER_DUE;
      for (let e = old?.entry(field) ?? null; e !== null; e = e.next)
        if (!isCarried || e.data === FOUND) removes.push(refOf(e));
      if (num !== 0) adds.push({ field, data: found.has(field) ? FOUND : '', num, aux: '' });
    }
    return adds;
  }
}
