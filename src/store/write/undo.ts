/**
 * Undoes this node's writes with compensating events: new writes that remove what the original added and restore what
 * it removed. This is needed when replicas reject a write, or when a command handler fails halfway. A compensating
 * event replicates like any other write, so replicas that have accepted the original converge too.
 *
 * The undo records come from `store/memory/undo-log.ts`. `erase.ts` rolls writes back without a new event.
 */

import { assert } from '../../base/assert.ts';
import { pushAll } from '../../base/lists.ts';
import { deadlineField } from '../../crdt/collections/field-expiry.ts';
import { subtractDecimals } from '../../crdt/core/decimals.ts';
import { compareWrites, Entry } from '../../crdt/core/entry.ts';
import type { Addition, EntryRef } from '../../crdt/core/event.ts';
import {
  DEADLINE,
  FOUND,
  INCREMENT,
  isItem,
  isModuleType,
  NONE,
  RECORD,
  REGISTER,
  typeOfField,
} from '../../crdt/core/kinds.ts';
import { isInJoinable, PREFIX_BYTES, ROOT } from '../../crdt/documents/layout.ts';
import { isVoid } from '../../crdt/flush-floor.ts';
import { runField, sumPayload, sumText } from '../../crdt/state/counter.ts';
import { registerName } from '../../crdt/state/key-deadline.ts';
import type { Database } from '../keyspace/database.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import { type ChangedKey, type MakerOf, makerLookupOf, type UndoRecord } from '../memory/undo-log.ts';
import { undoItemIncrement } from './collections.ts';
import { changesByKey, erase } from './erase.ts';
import type { WritableKeyspace } from './writable-keyspace.ts';

function isLeftByRemoval({ field, data, aux }: Entry): boolean {
  return field === DEADLINE && data === FOUND && aux === '';
}

/** Returns true for the "no expiry time" entry that `EventWriter.prepareAddition` writes when it creates a key. */
function isMarkOfNewKey(e: Entry): boolean {
  return isLeftByRemoval(e) && e.num === 0;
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

export class Undo {
  private readonly keys: WritableKeyspace;

  constructor(keys: WritableKeyspace) {
    this.keys = keys;
  }

  /**
   * Undoes one event of this node: removes the entries that it added, and restores the entries that it removed, unless
   * another write has removed those as well. The key must be in memory.
   * @param makerOf Finds the undo record of the write that added an entry. Pass it to avoid building the lookup again.
   * @param isLatest True if every later write to the key has been undone.
   * @returns False if other writes have already removed what the event added.
   */
  undoChange(change: UndoRecord, makerOf?: MakerOf, isLatest = false): boolean {
    const { keys } = this;
    assert(!keys.undoLog.isRecording, 'the undo log is not recording while a write is undone, since an undo is final');
    const db = keys.databases[change.o.db];
    const o = keys.ensureObject(db, change.o.key, change.o.slot);
    change.undone = true;
    if (change.isPreparation && o.type !== NONE) return true;
    if (change.run !== 0) return this.undoIncrement(db, o, change);
    const subtracted = new Set<string>();
    for (const x of change.increments) if (undoItemIncrement(keys, db, o, change, x, isLatest)) subtracted.add(x.field);
    // Except in JSON and Bloom filters, whatever else an increment has written is housekeeping and is not undone.
    if (subtracted.size > 0 && !isModuleType(typeOfField(change.increments[0].field))) {
      for (const field of subtracted) this.passOnCopy(o, change, deadlineField(field), makerOf);
      return true;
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
        if (x.actor === me && x.hlc > since && !change.hasAdded(x, me) && !isMarkOfNewKey(x)) return true;
      return false;
    };
    const earlierMakerOf = makerOf ?? makerLookupOf(change.earlier, me);
    const ofEarlier = change.displaced.filter((e) => isItem(e.field) && earlierMakerOf(e) !== null && !isCovered(e));
    // The expiry time of an overwritten tombstone would apply to later writes. So it is not restored, and is not left
    // to the undo of a later change either.
    const isTombstone = (entries: readonly Entry[]) =>
      change.replacedAll && entries.every((e) => typeOfField(e.field) === NONE);
    if (isTombstone(change.displaced)) change.displaced = change.displaced.filter((e) => e.field !== DEADLINE);
    const released = change.release(me, earlierMakerOf);
    const wasTombstone = isTombstone(released);
    const isStale = (e: Entry) => isVoid(e, e.hlc, db.floor) || (wasTombstone && e.field === DEADLINE);
    const back = released.filter((e) => !isCovered(e) && !isStale(e) && !subtracted.has(e.field));
    const isAdded = removes.length > 0 || subtracted.size > 0;
    // If the old key's expiry time is restored, remove the "no expiry time" entry that marked the key as new.
    if (back.some((e) => e.field === DEADLINE && !isLeftByRemoval(e)))
      pushAll(
        removes,
        s.siblings(DEADLINE).filter((e) => isMarkOfNewKey(e) && !change.hasAdded(e, me)),
      );
    if (removes.length > 0 || back.length > 0) this.restore(db, o, removes, back, makerOf);
    // Restored entries have new timestamps. An earlier write that is undone next must not take them for newer values.
    for (const e of ofEarlier) earlierMakerOf(e)!.noteRestoredUpTo(e.field, o.toState().siblings(e.field), me);
    return isAdded || change.fields.length === 0;
  }

  /**
   * An increment of a hash field rewrites the field's expiry time, and that copy stays when the increment is undone.
   * This makes the copy count as the work of the write that has set the expiry time, which may be undone next.
   */
  private passOnCopy(o: StoredKey, change: UndoRecord, field: string, makerOf?: MakerOf): void {
    const me = this.keys.actor;
    const siblings = o.toState().siblings(field);
    const copy = siblings.find((e) => change.hasAdded(e, me));
    if (copy === undefined) return;
    makerOf ??= makerLookupOf(o.changes, me);
    // A copy replaces an earlier copy, but stands beside an expiry time that a client has set.
    for (const original of [...siblings, ...change.displaced])
      if (original !== copy && original.field === field && original.num === copy.num)
        makerOf(original)?.noteRestored(copy);
  }

  /** Runs a command, or a part of a transaction or script. If it throws, what it has written is undone. */
  allOrNothing(run: () => void): void {
    const { undoLog } = this.keys;
    const wasOn = undoLog.isRecording;
    const earlier = undoLog.endCommand();
    const records = this.keys.outbox?.count ?? 0;
    undoLog.begin();
    try {
      run();
    } catch (error) {
      this.undoFailedCommand(records);
      throw error;
    } finally {
      if (wasOn) undoLog.resume(earlier);
      else undoLog.forget(undoLog.endCommand());
    }
  }

  /**
   * Undoes the recorded changes of the current command, which has failed halfway.
   * @param records The number of records that the replication outbox held before these changes.
   */
  undoFailedCommand(records = 0): void {
    const { keys } = this;
    const changes = keys.undoLog.endCommand();
    keys.undoLog.markForUndo(changes);
    // In a key group the changes are erased. A compensating event would stay on top of earlier uncommitted writes,
    // which then could not be dropped any more.
    if (changes !== null && keys.isLogged(changes.o.slot)) {
      for (const ofKey of changesByKey([changes]))
        assert(erase(keys, ofKey, 'vanish'), 'the writes of a failed command in a key group can be erased');
      keys.undoLog.forget(changes);
      keys.outbox!.count = records;
      return;
    }
    // A script may have written one key a million times. To avoid quadratic time, each undo record is released as soon
    // as it is undone, and the lookup from entries to undo records is built only once per key.
    const known = new Map<ChangedKey, MakerOf>();
    for (let c = changes; c !== null; c = c.next) {
      const change = c;
      const makerOf: MakerOf = (e) => {
        if (e.actor !== keys.actor) return null;
        // Read `change.o` only now, because undoing may have unpacked the key into a new object.
        const { o } = change;
        // Build the lookup on first use, but completely, because this loop unlinks the key's undo records.
        if (!known.has(o)) known.set(o, makerLookupOf(o.changes, keys.actor));
        return known.get(o)!(e);
      };
      // The undo needs only the leaves (pages of items) that the write has just used, so it reads none from disk.
      keys.scope.withLeavesAtHand(() => this.undoChange(change, makerOf, true));
      keys.undoLog.forgetOne(c);
    }
  }

  /**
   * Writes the compensating events that remove `removes` and restore `back`. Restored entries get new timestamps, so
   * two versions of one field need two events.
   */
  private restore(
    db: Database,
    o: StoredKey,
    removes: EntryRef[],
    back: Entry[],
    // The undo record of the write that added an entry must learn the entry's new timestamp.
    makerOf = makerLookupOf(o.changes, this.keys.actor),
  ): void {
    const { keys } = this;
    const me = keys.actor;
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
      const last = now === events.at(-1);
      if (last && names.size > 0) {
        for (const addition of adds)
          if (addition.field === DEADLINE) addition.aux = names.get(addition.aux) ?? addition.aux;
        for (let c = o.changes; c !== null; c = c.earlier) {
          c.isRewritten = true;
          c.displaced = c.displaced.map((e) => {
            const aux = e.field === DEADLINE ? names.get(e.aux) : undefined;
            return aux === undefined ? e : new Entry(e.field, e.actor, e.hlc, e.data, e.num, aux);
          });
        }
        for (let e = o.state?.get(DEADLINE) ?? null; e !== null; e = e.next) {
          const aux = names.get(e.aux);
          if (aux === undefined) continue;
          removes.push({ field: DEADLINE, actor: e.actor, hlc: e.hlc });
          adds.push({ field: DEADLINE, data: '', num: e.num, aux });
          const maker = (e.actor === me ? dated.get(e.hlc) : null) ?? makerOf(e);
          maker?.noteRestored({ field: DEADLINE, actor: me, hlc: to });
        }
      }
      keys.writer.commit(db, o, { removes: last ? removes : [], adds }, to);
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
