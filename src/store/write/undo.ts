/**
 * Undoes this node's writes, with the undo records of `store/memory/undo-log.ts`.
 *
 * A command that fails halfway or must run again is undone while its writes are still in this node's memory alone. Its
 * keys get their former states (`erase.ts`), and its records leave the journal, so no replica and no disk ever sees it.
 *
 * A write that some replicas have accepted is undone by compensating events: new writes that remove what the original
 * added and restore what it removed. They replicate like any other write, so those replicas converge too.
 */

import { assert } from '../../base/assert.ts';
import { pushAll } from '../../base/lists.ts';
import { type HybridClock, msOfHlc } from '../../causality/clock.ts';
import { deadlineField } from '../../crdt/collections/field-expiry.ts';
import { headDeadline } from '../../crdt/collections/head.ts';
import { subtractDecimals } from '../../crdt/core/decimals.ts';
import { registerName } from '../../crdt/core/dot-names.ts';
import { compareWrites, Entry } from '../../crdt/core/entry.ts';
import type { Addition, EntryRef } from '../../crdt/core/event.ts';
import {
  DEADLINE,
  FOUND,
  HASH,
  HEAD,
  INCREMENT,
  isItem,
  NONE,
  RECORD,
  REGISTER,
  STRING,
  typeOfField,
} from '../../crdt/core/kinds.ts';
import { isInJoinable, PREFIX_BYTES, ROOT } from '../../crdt/documents/layout.ts';
import { isVoid } from '../../crdt/flush-floor.ts';
import { runField, sumPayload, sumText } from '../../crdt/state/counter.ts';
import { stringDeadline } from '../../crdt/state/key-deadline.ts';
import { copyEntry, KeyState } from '../../crdt/state/state.ts';
import { shownSibling } from '../../crdt/strings/register.ts';
import { viewOf } from '../../crdt/view.ts';
import type { EditableKeyspace } from '../in-place/editable-keyspace.ts';
import { dropWrites } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import { type MakerOf, makerLookupOf, type Savepoint, type UndoRecord } from '../memory/undo-log.ts';
import { refOf, undoItemIncrement } from './collections.ts';
import { changesByKey, rewind } from './erase.ts';
import type { EventWriter } from './event-writer.ts';
import type { StringWriter } from './strings.ts';

type Keys = EditableKeyspace & { readonly writer: EventWriter; readonly strings: StringWriter };

function isLeftByRemoval({ field, data, aux }: Entry): boolean {
  return field === DEADLINE && data === FOUND && aux === '';
}

/** Returns true for the "no expiry time" entry that `EventWriter.prepareAddition` writes when it creates a key. */
function isCreationEntry(e: Entry): boolean {
  return isLeftByRemoval(e) && e.num === 0;
}

/** Returns true if a write after this one has removed the key's contents, and may still be undone. */
function mayComeBack(change: UndoRecord): boolean {
  for (let c = change.later; c !== null; c = c.later)
    if (!c.undone && c.displaced.some(({ field }) => typeOfField(field) !== NONE)) return true;
  return false;
}

/**
 * Splits the entries to restore into a sequence of events. Restored entries get new timestamps, so competing entries go
 * into separate events, in their original order. Entries compete if they are versions of the same field, or members
 * with the same name in JSON containers that may have been created concurrently.
 */
function eventsToRestore(entries: Entry[]): Entry[][] {
  const events: Entry[][] = [[]];
  const latest = new Map<string, { entry: Entry; event: number }>();
  for (const entry of entries.sort(compareWrites)) {
    const { field } = entry;
    const place = isInJoinable(field) ? ROOT + field.slice(PREFIX_BYTES) : field;
    const rival = latest.get(place);
    const isSameWrite = rival !== undefined && rival.entry.field !== field && compareWrites(rival.entry, entry) === 0;
    const event = rival === undefined ? 0 : rival.event + Number(!isSameWrite);
    latest.set(place, { entry, event });
    (events[event] ??= []).push(entry);
  }
  return events;
}

/**
 * Returns the entries to restore, without those of a type that a concurrent write of another type had hidden. Under
 * their new timestamps they would hide that write in turn.
 */
function withoutHiddenTypes(o: StoredKey, removes: readonly EntryRef[], entries: Entry[], now: number): Entry[] {
  const types = new Set(entries.map(({ field }) => typeOfField(field))).add(o.type);
  types.delete(NONE);
  if (types.size < 2) return entries;
  const before = o.copyState();
  for (const { field, actor, hlc } of removes) before.removeOne(field, actor, hlc);
  for (const e of entries) if (before.find(e.field, e.actor, e.hlc) === null) before.insert(copyEntry(e));
  const { type } = viewOf(before, now, null);
  return entries.filter(({ field }) => typeOfField(field) === type || typeOfField(field) === NONE);
}

/** Returns true for the found "never" that a key's creation writes (`crdt/state/key-deadline`). */
function isFoundNever({ field, data, num }: Entry): boolean {
  return num === 0 && (field === DEADLINE ? data === FOUND : field.charAt(0) === HEAD);
}

function asFound({ actor, hlc, aux }: Entry, deadline: number): Entry {
  return new Entry(DEADLINE, actor, hlc, FOUND, deadline, aux);
}

/**
 * Returns the entries to restore, in a form in which their new timestamps do not change whether the key has expired.
 * Timestamps decide that, because an expiry time does not apply to a key that was created after that time.
 * @param makerOf Finds the earlier writes that may still be undone.
 */
function withSameExpiry(
  o: StoredKey,
  removes: readonly EntryRef[],
  entries: Entry[],
  clock: HybridClock,
  makerOf: MakerOf,
): Entry[] {
  if (!entries.some((e) => e.field === DEADLINE || isFoundNever(e))) return entries;
  const type = entries.map(({ field }) => typeOfField(field)).find((found) => found !== NONE) ?? o.type;
  if (type === NONE) return entries;
  // Items have no part in the key's expiry time, and may be on disk.
  const before = new KeyState();
  for (const e of [...o.toState().nonItemEntries(), ...entries])
    if (!isItem(e.field) && before.find(e.field, e.actor, e.hlc) === null) before.insert(copyEntry(e));
  for (const { field, actor, hlc } of removes) if (!isItem(field)) before.removeOne(field, actor, hlc);
  const now = msOfHlc(clock.next());
  const hasPassed = (time: number) => time !== 0 && time <= now;
  const register = shownSibling(before, now);
  const deadline = type === STRING ? stringDeadline(before, register) : headDeadline(before, type);
  // A found "never" would count as a creation after the expiry. A head is left out, since another head has the time.
  if (hasPassed(deadline)) {
    // A copy of the expiry time would stay if the write that has set that time were undone next.
    const holders = [...before.siblings(REGISTER), ...before.siblings(DEADLINE)].filter(({ num }) => num === deadline);
    if (type === STRING && holders.every((e) => makerOf(e) !== null)) return entries;
    return entries.flatMap((e) => (!isFoundNever(e) ? [e] : e.field === DEADLINE ? [asFound(e, deadline)] : []));
  }
  // A counter keeps the time of its creation, so the expiry time of an older key would count as asked after that.
  if (type !== STRING || register !== null) return entries;
  return entries.map((e) => (e.field === DEADLINE && hasPassed(e.num) ? asFound(e, e.num) : e));
}

export class Undo {
  private readonly keys: Keys;

  constructor(keys: Keys) {
    this.keys = keys;
  }

  /**
   * Undoes one event of this node: removes the entries that it added, and restores the entries that it removed, unless
   * another write has removed those as well. The key must be in memory.
   * @returns False if other writes have already removed what the event added.
   */
  undoChange(change: UndoRecord): boolean {
    const { keys } = this;
    assert(!keys.undoLog.isRecording, 'the undo log is not recording while a write is undone, since an undo is final');
    const db = keys.databases[change.o.db];
    const o = keys.ensureObject(db, change.o.key, change.o.slot);
    change.undone = true;
    if (change.isPreparation && (o.type !== NONE || mayComeBack(change))) return true;
    if (change.run !== 0) return this.undoIncrement(db, o, change);
    const subtracted = new Set<string>();
    for (const x of change.increments) if (undoItemIncrement(keys, db, o, change, x)) subtracted.add(x.field);
    // An increment of a hash field has only copied the field's expiry time, so that copy stays.
    for (const field of [...subtracted].filter((field) => typeOfField(field) === HASH)) {
      this.passOnCopy(o, change, deadlineField(field));
      subtracted.add(deadlineField(field));
    }
    const me = keys.actor;
    const s = o.toState();
    const removes: EntryRef[] = [];
    for (const field of change.fields)
      for (let e = s.get(field); e !== null; e = e.next)
        if (change.hasAdded(e, me) && !subtracted.has(field)) removes.push({ field, actor: e.actor, hlc: e.hlc });
    // An entry is not restored if this node has written a newer value to the same field since.
    const isCovered = (e: Entry) => {
      if (e.field === REGISTER || e.field.charAt(0) === INCREMENT) return false;
      const since = change.restoredUpTo?.get(e.field) ?? change.to;
      for (let x = s.get(e.field); x !== null; x = x.next)
        if (x.actor === me && x.hlc > since && !change.hasAdded(x, me) && !isCreationEntry(x)) return true;
      return false;
    };
    const earlierMakerOf = makerLookupOf(change.earlier, me);
    const ofEarlier = change.displaced.filter((e) => isItem(e.field) && earlierMakerOf(e) !== null && !isCovered(e));
    // The expiry time of an overwritten tombstone would apply to later writes. So it is not restored, and is not left
    // to the undo of a later change either.
    const isTombstone = (entries: readonly Entry[]) =>
      change.replacedAll && entries.every((e) => typeOfField(e.field) === NONE);
    if (isTombstone(change.displaced)) change.displaced = change.displaced.filter((e) => e.field !== DEADLINE);
    const released = change.release(me, earlierMakerOf);
    const wasTombstone = isTombstone(released);
    const isStale = (e: Entry) => isVoid(e, e.hlc, db.floor) || (wasTombstone && e.field === DEADLINE);
    const missing = released.filter((e) => !isCovered(e) && !isStale(e) && !subtracted.has(e.field));
    const shown = withoutHiddenTypes(o, removes, missing, keys.scope.now);
    const back = withSameExpiry(o, removes, shown, keys.clock, earlierMakerOf);
    const isAdded = removes.length > 0 || subtracted.size > 0;
    // If the old key's expiry time is restored, remove the "no expiry time" entry that marked the key as new.
    if (back.some((e) => e.field === DEADLINE && !isLeftByRemoval(e)))
      pushAll(
        removes,
        s.siblings(DEADLINE).filter((e) => isCreationEntry(e) && !change.hasAdded(e, me)),
      );
    if (removes.length > 0 || back.length > 0) this.restore(db, o, removes, back);
    // Restored entries have new timestamps. An earlier write that is undone next must not take them for newer values.
    for (const e of ofEarlier) earlierMakerOf(e)!.noteRestoredUpTo(e.field, o.toState().siblings(e.field), me);
    return isAdded || change.fields.length === 0;
  }

  /**
   * An increment of a hash field rewrites the field's expiry time, and that copy stays when the increment is undone.
   * This makes the copy count as the work of the write that has set the expiry time, which may be undone next.
   */
  private passOnCopy(o: StoredKey, change: UndoRecord, field: string): void {
    const me = this.keys.actor;
    const siblings = o.toState().siblings(field);
    const copy = siblings.find((e) => change.hasAdded(e, me));
    if (copy === undefined) return;
    const makerOf = makerLookupOf(o.changes, me);
    // A copy replaces an earlier copy, but stands beside an expiry time that a client has set.
    for (const original of [...siblings, ...change.displaced])
      if (original !== copy && original.field === field && original.num === copy.num)
        makerOf(original)?.noteRestored(copy);
  }

  /**
   * Runs a command, or a part of a transaction or script. If it throws, what it has written is undone. Its keyspace
   * notifications are therefore held back until it has ended.
   */
  allOrNothing(run: () => void): void {
    const { undoLog, listener } = this.keys;
    const { isRecording, savepoint } = undoLog;
    const { notify } = listener;
    const events: Parameters<NonNullable<typeof notify>>[] = [];
    if (notify !== null) listener.notify = (...event) => void events.push(event);
    const earlier = undoLog.endCommand();
    undoLog.begin();
    try {
      run();
    } catch (error) {
      this.undoFailedCommand();
      throw error;
    } finally {
      listener.notify = notify;
      if (isRecording) undoLog.resume(earlier, savepoint);
      else undoLog.forget(undoLog.endCommand());
    }
    for (const event of events) notify!(...event);
  }

  /**
   * Undoes the recorded changes of the current command, which has failed halfway or will run again. The caller must
   * discard the keyspace notifications that the command has caused.
   */
  undoFailedCommand(): void {
    const { keys } = this;
    const { undoLog, listener } = keys;
    const changes = undoLog.endCommand();
    if (changes === null) return;
    undoLog.markForUndo(changes);
    // A key that comes back is not new to the subscribers, who have not learned of its removal.
    const { notify } = listener;
    listener.notify = null;
    try {
      // The undo needs only the leaves (pages of items) that the writes have just used, so it reads none from disk.
      keys.scope.withLeavesAtHand(() => this.returnTo(undoLog.savepoint!, changes));
    } finally {
      listener.notify = notify;
    }
    undoLog.forget(changes);
  }

  /** Puts the keys, the journal and the outbox back to where they were before the current command's changes. */
  private returnTo(savepoint: Savepoint, changes: UndoRecord): void {
    const { keys } = this;
    const { journal, outbox, stats } = keys;
    const byKey = changesByKey([changes]);
    const count = byKey.reduce((sum, ofKey) => sum + ofKey.length, 0);
    stats.expired = savepoint.expired;
    stats.expiredFields = savepoint.expiredFields;
    // A nested flush may send the outbox. Only compensating events can follow the writes to where they have gone.
    if (journal.sealed !== savepoint.sealed || (outbox !== null && outbox.count !== savepoint.unsent + count)) {
      for (let c: UndoRecord | null = changes; c !== null; c = c.next) this.undoChange(c);
      return;
    }
    for (const ofKey of byKey) {
      rewind(keys, ofKey);
      this.compact(ofKey);
    }
    dropWrites(journal.w, savepoint.offset);
    if (outbox !== null) outbox.count = savepoint.unsent;
  }

  /**
   * Packs a rewound key again, and drops the entries that its undo records have decoded. Both take several times the
   * memory of the packed key, so the undo of many deletions would otherwise exhaust the heap.
   */
  private compact(rewound: readonly UndoRecord[]): void {
    const { keys } = this;
    const { db, key, slot } = rewound[0].o;
    for (const change of rewound) change.displaced = [];
    const shard = keys.shard(keys.databases[db], slot);
    const o = shard.objects.get(key);
    if (o?.isBetterPacked) keys.residents.repack(shard, o);
  }

  /**
   * Writes the compensating events that remove `removes` and restore `back`. Restored entries get new timestamps, so
   * two versions of one field need two events.
   */
  private restore(db: Database, o: StoredKey, removes: EntryRef[], back: Entry[]): void {
    const { keys } = this;
    const me = keys.actor;
    // The undo record of the write that added an entry must learn the entry's new timestamp.
    const makerOf = makerLookupOf(o.changes, me);
    // An expiry time refers to its string value by the value's dot. This map leads from old dots to new ones.
    const names = new Map<string, string>();
    // The undo records of the restored expiry times, by new timestamp. `makerOf` knows only the old timestamps.
    const dated = new Map<number, UndoRecord | null>();
    const events = eventsToRestore(back);
    for (const now of events) {
      const to = keys.clock.next();
      const adds: Addition[] = [];
      for (const e of now) {
        if (e.field === REGISTER) names.set(registerName(e), registerName({ ...e, actor: me, hlc: to }));
        adds.push({ field: e.field, data: e.data, num: e.num, aux: e.aux });
        const maker = makerOf(e);
        maker?.noteRestored({ field: e.field, actor: me, hlc: to });
        if (e.field === DEADLINE) dated.set(to, maker);
      }
      for (const addition of adds)
        if (addition.field === DEADLINE) addition.aux = names.get(addition.aux) ?? addition.aux;
      keys.writer.commit(db, o, { removes: now === events.at(-1) ? removes : [], adds }, to);
    }
    if (names.size === 0) return;
    for (let c = o.changes; c !== null; c = c.earlier) {
      c.isRewritten = true;
      c.displaced = c.displaced.map((e) => {
        const aux = e.field === DEADLINE ? names.get(e.aux) : undefined;
        return aux === undefined ? e : new Entry(e.field, e.actor, e.hlc, e.data, e.num, aux);
      });
    }
    // An event has one entry for each field, so each expiry time that still names an old dot needs an event of its own.
    for (const e of (o.state?.siblings(DEADLINE) ?? []).sort(compareWrites)) {
      const aux = names.get(e.aux);
      if (aux === undefined) continue;
      const to = keys.clock.next();
      const maker = (e.actor === me ? dated.get(e.hlc) : null) ?? makerOf(e);
      maker?.noteRestored({ field: DEADLINE, actor: me, hlc: to });
      const renamed = { field: DEADLINE, data: e.data, num: e.num, aux };
      keys.writer.commit(db, o, { removes: [refOf(e)], adds: [renamed] }, to);
    }
  }

  /**
   * Undoes an increment of a string counter by subtracting its amount. The entry can't simply be restored, because
   * later increments may have been added to the same sum. Returns false if an overwrite has already cancelled it.
   */
  private undoIncrement(db: Database, o: StoredKey, change: UndoRecord): boolean {
    const { keys } = this;
    const me = keys.actor;
    const field = runField(me, change.run);
    const by = String(change.incrementBy);
    const s = o.toState();
    const run = s.get(field);
    if (run === null) {
      // A later write has removed the counter. Subtract the increment from that write's undo record, so that undoing
      // that write does not restore the increment.
      for (let c = change.later; c !== null; c = c.later) {
        c.isRewritten = true;
        c.displaced = c.displaced.flatMap((e) => {
          if (e.field !== field) return [e];
          const sum = subtractDecimals(sumText(e), by);
          if (sum === '0' && change.isLastOfRun()) return [];
          const payload = sumPayload(sum);
          return [new Entry(field, e.actor, e.hlc, payload.data, payload.num)];
        });
      }
      return false;
    }
    // An overwrite that has seen the increment has already cancelled it.
    for (let r = s.get(RECORD + field.slice(1)); r !== null; r = r.next) if (r.num >= change.to) return false;
    const own = keys.strings.canContinueRun(s, run) ? run : keys.strings.ownRun(s);
    const to = keys.clock.next();
    const sum = own === null ? subtractDecimals('0', by) : subtractDecimals(sumText(own), by);
    const removes = own === null ? [] : [{ field: own.field, actor: own.actor, hlc: own.hlc }];
    const adds =
      own === run && sum === '0' && change.isLastOfRun()
        ? []
        : [{ field: own?.field ?? runField(me, to), ...sumPayload(sum), aux: '' }];
    keys.writer.commit(db, o, { removes, adds }, to);
    return true;
  }
}
