/**
 * Writes APPEND, SETRANGE, SETBIT, BITFIELD, PFADD and PFMERGE in a cluster. Each command is stored as an *edit*: the
 * operation and not its result, so that concurrent commands all take effect. A string's value is its base value with
 * the edits applied in timestamp order. Old edits are *folded* (compacted) into chunks (`crdt/strings/edit-log.ts`).
 *
 * The key's cached value is updated in place where possible, because rebuilding it means copying the whole string and
 * replaying all of its edits. Short strings have a faster path that needs no object (`packed-string-edits.ts`).
 */

import { TOO_MANY_EDITS } from '../../base/errors.ts';
import { EDITS_BEFORE_FOLD, FOLD_CHUNKS, FOLD_EDITS, MANY_EDITS, MAX_EDITS } from '../../base/limits.ts';
import { pushAll } from '../../base/lists.ts';
import { msOfHlc } from '../../causality/clock.ts';
import type { Addition, EntryRef, KeyEvent } from '../../crdt/core/event.ts';
import { DEADLINE, EDITS, FOLDED, NONE, REGISTER, STRING, typeOfField } from '../../crdt/core/kinds.ts';
import { hasSteps } from '../../crdt/state/counter.ts';
import { foundDeadline } from '../../crdt/state/key-deadline.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import { hasChunks } from '../../crdt/strings/chunks.ts';
import {
  anchorEntry,
  anchorOf,
  editEntry,
  editsOf,
  Fold,
  isEdited,
  timestampOfEdit,
  WholeString,
} from '../../crdt/strings/edit-log.ts';
import { applyEdit, commute, decodeEdits, type Edit, encodeEdits } from '../../crdt/strings/edits.ts';
import { isDense } from '../../crdt/strings/hyperloglog.ts';
import { shownSibling } from '../../crdt/strings/register.ts';
import { baseOf } from '../../crdt/view.ts';
import type { Database } from '../keyspace/database.ts';
import { expandToState } from '../memory/simple-forms.ts';
import { COUNTER, RAW, type StoredKey, TEXT } from '../memory/stored-key.ts';
import { refOf } from './collections.ts';
import type { KeysWithEvents } from './general-path.ts';

/** The share of `Keyspace.wholeKeyBytes` that the unfolded edits of one string may take, beyond the string's size. */
const EDITS_SHARE = 1 / 4;

export class StringEdits {
  private readonly keys: KeysWithEvents;

  constructor(keys: KeysWithEvents) {
    this.keys = keys;
  }

  /**
   * Stores `edits` as one write to a string, creating the key if necessary. Returns null, with nothing changed, if the
   * caller must write the resulting value instead. That is the case on a single node, and for a counter, whose
   * increments are applied after all edits.
   */
  write(db: Database, key: string, slot: number, edits: readonly Edit[]): StoredKey | null {
    const { keys } = this;
    if (!keys.writesChanges) return null;
    const o = keys.ensureObject(db, key, slot);
    const isLive = keys.isLive(o);
    if (isLive && (o.flags & COUNTER || (o.state !== null && hasSteps(o.state)))) return null;
    if (isLive && this.isFull(o) && this.foldsUpTo(o) === null) throw TOO_MANY_EDITS;
    keys.writer.prepareAddition(db, o);
    const s = expandToState(o);
    const anchor = anchorOf(s);
    if (anchor !== null) while (this.fold(db, o, s, anchor) && this.isFull(o));
    const to = keys.clock.next();
    const entry = editEntry(keys.actor, to, encodeEdits(edits));
    const adds: Addition[] = [entry];
    if (anchor === null) adds.push(anchorEntry(keys.actor, to));
    // Deleting a plain string leaves no expiry time in its tombstone, so the first edit carries the expiry time in case
    // it survives a concurrent deletion.
    if (anchor === null && !s.fields.has(DEADLINE) && (o.type === NONE || o.deadline !== 0))
      adds.push(foundDeadline(o.deadline));
    const shows = anchor !== null && applyInPlace(o, s, entry);
    o.flags = (o.flags & ~TEXT) | RAW;
    keys.writer.commit(db, o, { adds, shows }, to);
    return o;
  }

  /** Replaces a string's edits and the base value they apply to with one plain value. Other siblings remain. */
  makePlain(db: Database, o: StoredKey): void {
    const { keys } = this;
    const s = o.state;
    if (s === null || o.type !== STRING || !isEdited(s)) return;
    const shown = shownSibling(s, keys.scope.now);
    const isPart = ({ field }: EntryRef) =>
      field === DEADLINE || field.charAt(0) === FOLDED || (field !== REGISTER && typeOfField(field) === STRING);
    const removes = [...s.entries()].filter((e) => e === shown || isPart(e)).map(refOf);
    const adds = [{ field: REGISTER, data: o.text(), num: o.deadline, aux: '' }];
    keys.writer.commit(db, o, { removes, adds });
  }

  /** Returns true if the string has as many unfolded edits as it may have, by their number or by their bytes. */
  private isFull(o: StoredKey): boolean {
    const items = o.state && editsOf(o.state);
    if (items === null) return false;
    const excess = items.leafBytes - this.keys.wholeKeyBytes * EDITS_SHARE;
    // The edits that have built the string, as with APPEND, do not count. Their leaves may be half empty.
    return items.size >= MAX_EDITS || (excess > 0 && excess > 2 * o.size());
  }

  /**
   * Returns the time up to which edits are to be folded now, or null if no fold is due. One is due once enough edits
   * have reached every member and site. If too many have piled up, the one node that leads for the slot does not wait.
   */
  private foldsUpTo(o: StoredKey): number | null {
    const { removalRules } = this.keys;
    const items = editsOf(o.state!);
    if (items === null) return null;
    const isFull = this.isFull(o);
    if (!isFull && !EDITS_BEFORE_FOLD.isReachedBy(items.size)) return null;
    const isForced = items.size > MANY_EDITS && removalRules.leads(o.slot);
    const until = isForced ? Number.POSITIVE_INFINITY : removalRules.exchangedUpTo();
    // With many edits a fold costs other nodes more, so wait for a larger batch.
    const least = isFull ? 1 : Math.max(EDITS_BEFORE_FOLD.value, Math.min(FOLD_CHUNKS.value, items.size >> 3));
    return msOfHlc(timestampOfEdit(items.at(least - 1)!)) > until ? null : until;
  }

  /** Folds (compacts) the oldest edits into chunks. Returns false if no fold is due. */
  private fold(db: Database, o: StoredKey, s: KeyState, anchor: string): boolean {
    const { keys } = this;
    const until = this.foldsUpTo(o);
    if (until === null) return false;
    const fold = new Fold(s, baseOf(s, keys.scope.now));
    const removes: EntryRef[] = [];
    editsOf(s)!.walk(0, 1, (item) => {
      if (msOfHlc(timestampOfEdit(item)) > until) return false;
      fold.add(item);
      pushAll(removes, s.siblings(item.field).map(refOf));
      return !FOLD_EDITS.isReachedBy(removes.length) && !FOLD_CHUNKS.isReachedBy(fold.size);
    });
    const adds = fold.entries(anchor);
    for (const { field } of adds) pushAll(removes, s.siblings(field).map(refOf));
    keys.writer.commit(db, o, { removes, adds, shows: true });
    return true;
  }
}

/**
 * Updates the key's cached value for another node's event, before the event is applied to the state. Returns false,
 * with nothing changed, unless the event is an edit that can be applied in place or a fold that keeps the value.
 */
export function showInPlace(o: StoredKey, s: KeyState, event: KeyEvent): boolean {
  const { adds, removes, removals, covers } = event;
  if (o.bytes === null || covers !== null || adds.length === 0 || s.rememberedRemovals !== null) return false;
  if (s.context.has(event.actor, event.to) || !isEdited(s)) return false;
  if (adds.length === 1 && removes.length === 0 && removals === undefined)
    return adds[0].field.charAt(0) === EDITS && applyInPlace(o, s, adds[0]);
  const isFolded = ({ field, aux }: Addition) =>
    field.charAt(0) === FOLDED && s.fields.has(aux.slice(aux.indexOf(':') + 1));
  if (!adds.every(isFolded)) return false;
  // A fold leaves the value unchanged if it removes exactly this replica's oldest edits, and replaces exactly the
  // chunks that this replica has.
  const all = [...removes, ...Array.from({ length: removals?.count ?? 0 }, (_, i) => removals!.ref(i))];
  const edits = all.filter(({ field }) => field.charAt(0) === EDITS);
  const items = editsOf(s);
  return (
    all.every(({ field, actor, hlc }) => s.find(field, actor, hlc) !== null) &&
    all.length - edits.length === adds.reduce((n, { field }) => n + s.siblings(field).length, 0) &&
    edits.length > 0 &&
    edits.every(({ field }) => items!.rank(field) < edits.length)
  );
}

/**
 * Returns true if an event, which is not applied yet, only changes the deadline of a string that consists of edits or
 * chunks. The object then keeps its bytes, so that EXPIRE after each APPEND or SETBIT does not replay all earlier
 * edits.
 */
export function keepsBytes(o: StoredKey, s: KeyState, { adds, removes, removals, bulk, covers }: KeyEvent): boolean {
  if (o.bytes === null || covers !== null || removals !== undefined || bulk !== undefined) return false;
  if (![...adds, ...removes].every(({ field }) => field === DEADLINE)) return false;
  // Deadlines decide which sibling shows, and which versions of a HyperLogLog are combined.
  const register = s.get(REGISTER);
  if (register !== null && (register.next !== null || register.data.startsWith('HYLL'))) return false;
  return !s.hasTwins && !hasSteps(s) && (isEdited(s) || hasChunks(s));
}

/**
 * Applies an edit, which is not in the state yet, to the key's cached value. Returns false if the value must be rebuilt
 * instead, for example because the edit does not commute with an edit that has a later timestamp.
 */
function applyInPlace(o: StoredKey, s: KeyState, { field, data }: Addition): boolean {
  const { bytes, length } = o;
  if (bytes === null || o.type !== STRING || hasSteps(s)) return false;
  const edits = decodeEdits(data);
  const items = editsOf(s);
  // A HyperLogLog that is dense now may still have been sparse at this edit's timestamp. Applying the edit to the dense
  // form gives the same bytes.
  const dense = isDense((i) => bytes[i], length);
  let isFree = true;
  items?.walk(items.rank(field), 1, (later) => {
    isFree = later.field !== field && decodeEdits(later.data).every((a) => edits.every((b) => commute(a, b, dense)));
    return isFree;
  });
  if (!isFree) return false;
  const text = new WholeString(bytes, length);
  for (const edit of edits) applyEdit(text, edit);
  o.bytes = text.bytes;
  o.length = text.length;
  o.value = null;
  return true;
}
