/**
 * Events of this node's commands. Each is applied to the object and recorded in the journal in one synchronous step
 * (docs/CAUSALITY.md). Simple changes of strings do not build an event (`strings`). A test replays the journal by the
 * general rules and must get the same states.
 */

import { breaks } from '../../base/planted-bugs.ts';
import { Context } from '../../causality/context.ts';
import type { BulkItems, BulkRemovals } from '../../crdt/core/bulk-items.ts';
import type { Entry } from '../../crdt/core/entry.ts';
import type { Addition, EntryRef, KeyEvent } from '../../crdt/core/event.ts';
import { CHUNK, DEADLINE, HASH, INCREMENT, NONE, REGISTER, STRING } from '../../crdt/core/kinds.ts';
import { eventAboveFloor } from '../../crdt/flush-floor.ts';
import { recordsForOverwrite, runStart } from '../../crdt/state/counter.ts';
import { DisplacedEntries } from '../../crdt/state/displaced.ts';
import { carriedNotes, ExpiryNote, hasExpiryNotes, isExpiryNote, REVIVER } from '../../crdt/state/expiry-note.ts';
import { registerName } from '../../crdt/state/key-deadline.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import { isSiblingLive, liveSiblings, shownSibling, siblingDeadline } from '../../crdt/strings/register.ts';
import { recordEvent, recordStep } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { COLLECTION, HAS_UNDO_RECORDS } from '../memory/packed-records.ts';
import { expandToState, refreshView } from '../memory/simple-forms.ts';
import type { RecordAddress } from '../memory/slab.ts';
import { COUNTER, DIRTY, FOLDING, RAW, ROW_EXISTS, type StoredKey } from '../memory/stored-key.ts';
import type { LazyEntries } from '../memory/undo-log.ts';
import { copyCollection, deadlineOf, refOf, setCollectionDeadline } from './collections.ts';
import type { WritableKeyspace } from './writable-keyspace.ts';

/** For this many seconds after a WATCH, deleted keys leave a trace, at least until the next fold. */
const WATCH_SECONDS = 60;

export class EventWriter {
  /** The latest event without a note on a key that had noted changes: an expiry, for example. */
  lastUnrecordedStamp = 0;
  private readonly keys: WritableKeyspace;

  constructor(keys: WritableKeyspace) {
    this.keys = keys;
  }

  /** The stamp before `to` in this node's chain for the key: the event's `from`. */
  chainFrom(previous: number, to: number): number {
    const { keys } = this;
    return previous > 0 && keys.canFollow(keys.actor, previous) ? previous : to - 1;
  }

  /** Notes the base of a record that does not contain it. */
  noteBasis(slot: number, before: number, seen: Context | StoredKey): void {
    const { keys } = this;
    const context = keys.scope.isFirm ? (seen instanceof Context ? seen.clone() : seen.context()) : null;
    keys.outbox!.add(slot, before, context, keys.journal);
  }

  /**
   * Makes an event, applies it, and records it. For a partial key it may throw MISS, with nothing changed.
   * @param make `shows`: the key shows the same type and deadline as before. `actor`: if it is not this node's.
   *   `isStep`: it is a step of an integer, and the key has seen nothing but that run. A compact record can say that
   * @param shown the string's new value, if the caller knows it
   */
  commit(
    db: Database,
    o: StoredKey,
    make: {
      covers?: Context | null;
      gone?: EntryRef[];
      removes?: EntryRef[];
      removals?: BulkRemovals;
      adds?: Addition[];
      bulk?: BulkItems;
      shows?: boolean;
      actor?: number;
      isStep?: boolean;
    },
    to = this.keys.clock.next(),
    shown: string | null = null,
  ): void {
    const { keys } = this;
    const s = expandToState(o);
    const made: KeyEvent = {
      actor: make.actor ?? keys.actor,
      from: make.actor === undefined ? this.chainFrom(s.context.highestOf(keys.actor), to) : to - 1,
      to,
      covers: make.covers ?? null,
      coversGone: make.gone ?? [],
      removes: make.removes ?? [],
      adds: make.adds ?? [],
    };
    if (make.bulk !== undefined) made.bulk = make.bulk;
    if (make.removals !== undefined) made.removals = make.removals;
    // a token may be older than the last flush
    const event = made.covers === null ? made : eventAboveFloor(made, db.floor);
    // what replaces everything for good need not know what there was
    if (s.absent !== null && (keys.undoLog.isRecording || !event.covers?.covers(s.context)))
      keys.partialKeys.requireLeaves(o, event);
    if (make.isStep) keys.outbox?.add(o.slot, -1, null, keys.journal);
    else if (keys.outbox !== null) this.noteBasis(o.slot, s.context.hash(), s.context);
    keys.scope.lastInterval.from = event.from;
    keys.scope.lastInterval.to = to;
    const isWhole = this.applyOwn(o, s, event);
    if (make.isStep) {
      const [{ field, num }] = event.adds;
      recordStep(keys.journal.w, db.index, o.key, event.actor, to, event.from, runStart(field), num);
    } else recordEvent(keys.journal.w, db.index, o.key, event);
    if (event.covers !== null) this.compactSoleContext(o, isWhole);
    if (shown !== null) o.value = shown;
    else if (!make.shows) refreshView(o, keys.scope.now);
    keys.afterChange(db, o);
  }

  /** Applies an event of this node, and notes its changes if they may have to be undone. */
  applyOwn(o: StoredKey, s: KeyState, event: KeyEvent): boolean {
    const { keys } = this;
    const { covers } = event;
    if (!keys.undoLog.isRecording) {
      if (o.changes !== null) this.lastUnrecordedStamp = event.to;
      if (o.changes !== null && covers !== null)
        keys.undoLog.dropDisplaced(o, keys.actor, (e) => covers.has(e.actor, e.hlc));
      return s.apply(event, keys.outbox !== null);
    }
    const change = keys.undoLog.noteEvent(o, event.to);
    change.fields = event.adds.map((addition) => addition.field);
    change.bulk = event.bulk;
    change.covers = covers;
    if (covers !== null && !s.context.covers(covers)) change.unseen = covers.without(s.context);
    change.replacedAll = covers?.covers(s.context) ?? false;
    const displaced = new DisplacedEntries();
    change.displaced = s.displaced = displaced;
    const isWhole = s.apply(event, keys.outbox !== null);
    s.displaced = null;
    return isWhole;
  }

  /**
   * A single node forgets what a whole-key overwrite has replaced, because nobody else can have it. That corresponds to
   * a round of reaping with one voter (docs/CAUSALITY.md, *Deletes*).
   * @param isOwn this node has just made everything that exists
   */
  compactSoleContext(o: StoredKey, isOwn: boolean): void {
    const { keys } = this;
    const s = o.state;
    if (!(keys.isSoleMember || breaks.compactsAlone) || s === null || s.rememberedRemovals !== null) return;
    const c = s.context;
    if (c.size < 2) return;
    if (!isOwn) for (const e of s.entries()) if (e.actor !== keys.actor) return;
    const from = c.froms[c.actors.indexOf(keys.actor)];
    const to = c.highestOf(keys.actor);
    if (to > 0) s.context = Context.of(keys.actor, from, to);
  }

  /** Removes everything seen of the key, and adds these entries. */
  overwrite(db: Database, o: StoredKey, adds: Addition[], to = this.keys.clock.next(), bulk?: BulkItems): void {
    const { keys } = this;
    const s = expandToState(o);
    const all = keys.isSoleMember ? adds : [...adds, ...recordsForOverwrite(s, keys.actor, keys.chainStart)];
    const covers = s.context.clone();
    if (hasExpiryNotes(s) && !adds.some(isExpiryNote)) covers.add(REVIVER, 0, to);
    this.commit(db, o, { covers, gone: s.listRememberedRemovals(), adds: all, bulk }, to);
  }

  /**
   * Removes the key, whatever its type. A simple object needs no state for that: `removeRecord` brings packed keys here
   * without their values, and in a cluster nearly every `DEL` and expiry of a string comes this way.
   * @param content what it held, if the object lacks that and it may be needed
   */
  remove(db: Database, o: StoredKey, content: Entry[] | LazyEntries | null = null): void {
    const { keys } = this;
    if (o.hasOneInterval && keys.canFollow(o.actor, o.to) && (keys.isSoleMember || (o.flags & COUNTER) === 0)) {
      const displaced = content ?? keys.strings.displacedBy(o);
      if (keys.outbox !== null) this.noteBasis(o.slot, o.contextHash(), o);
      o.to = this.recordRemoval(db, o.key, o.from, o.to);
      o.type = NONE;
      o.value = null;
      o.deadline = 0;
      o.flags &= ~COUNTER;
      keys.strings.noteOverwrite(o, displaced, []);
      keys.afterChange(db, o);
      return;
    }
    this.overwrite(db, o, []);
  }

  /** Records the removal of a key whose context is this node's interval (start, from]. Returns the event's stamp. */
  private recordRemoval(db: Database, key: string, start: number, from: number): number {
    const { actor, clock, journal } = this.keys;
    const to = clock.next();
    const covers = Context.of(actor, start, from);
    recordEvent(journal.w, db.index, key, { actor, from, to, covers, coversGone: [], removes: [], adds: [] });
    return to;
  }

  /** Removes the siblings that were due at `until`, if another one keeps the key alive. */
  dropExpiredSiblings(db: Database, o: StoredKey, until: number): void {
    const removes: EntryRef[] = [];
    for (let e = o.state?.get(REGISTER) ?? null; e !== null; e = e.next) {
      if (!isSiblingLive(o.state!, e, until)) removes.push({ field: REGISTER, actor: e.actor, hlc: e.hlc });
    }
    if (removes.length > 0) this.commit(db, o, { removes });
  }

  /**
   * Removes an expired key for good, whatever happens to the command that found it. But if the write that set the
   * deadline may be undone, the earlier value must be restored then.
   */
  expire(db: Database, o: StoredKey): void {
    const { keys } = this;
    const { isRecording } = keys.undoLog;
    const own = deadlineOf(o);
    const fields = o.type === HASH ? o.state!.itemsOf(HASH)!.size : 0;
    if (o.changes === null) keys.undoLog.isRecording = false;
    // a hash whose last fields have expired
    const byFields = own === 0 || own > keys.scope.now;
    keys.scope.isExpiring = true;
    if (keys.mayHaveMissed(o.deadline)) {
      const s = expandToState(o);
      const note = byFields ? ExpiryNote.ofFields(s, s.itemsOf(HASH)?.all() ?? []) : ExpiryNote.ofKey(s, own);
      this.overwrite(db, o, carriedNotes(s, note.entry));
    } else this.remove(db, o);
    keys.scope.isExpiring = false;
    keys.undoLog.isRecording = isRecording;
    keys.expiredToFold.push(o);
    if (byFields) {
      keys.stats.expiredFields += fields;
      keys.listener.notify?.(db, 'hexpired', o.key, 'h');
      keys.listener.notify?.(db, 'del', o.key, 'g');
      return;
    }
    keys.stats.expired++;
    keys.listener.notify?.(db, 'expired', o.key, 'x');
  }

  /** Deletes a key that is not there. If it has expired here, it must not come back with a later deadline. */
  removeExpired(db: Database, o: StoredKey | null): void {
    if (o?.state && hasExpiryNotes(o.state)) this.remove(db, o);
  }

  /**
   * Like `expire`, for a packed key. Returns false, with nothing changed, in the cases that `removeWithoutTrace`
   * describes.
   */
  expireRecord(db: Database, address: RecordAddress): boolean {
    const { keys } = this;
    const key = keys.listener.notify === null ? '' : keys.packed.key(address);
    keys.scope.isExpiring = true;
    const isGone = this.removeWithoutTrace(db, address);
    keys.scope.isExpiring = false;
    if (!isGone) return false;
    keys.stats.expired++;
    keys.listener.notify?.(db, 'expired', key, 'x');
    return true;
  }

  /** Like `remove`, for a packed key. Returns false, with nothing changed, if its value is needed for that. */
  removeRecord(db: Database, address: RecordAddress): boolean {
    const { keys } = this;
    const { packed } = keys;
    if (!this.isWatched && this.removeWithoutTrace(db, address)) return true;
    if (!keys.isSoleMember || packed.actor(address) !== keys.actor || packed.hasOlderIntervals(address)) return false;
    const content = keys.undoLog.isRecording ? packed.entries(address) : null;
    this.remove(db, keys.residents.replaceByEmptyObject(db, address), content);
    return true;
  }

  /** A WATCH may look for the trace of a deleted key. */
  private get isWatched(): boolean {
    return this.keys.scope.seconds - this.keys.watchedAt <= WATCH_SECONDS;
  }

  /**
   * Like `removeWithoutTrace`, afterwards: for a key whose deletion can't be undone any more. It leaves other keys
   * alone.
   */
  forgetDeleted(o: StoredKey): void {
    const { keys } = this;
    if (o.type !== NONE || !keys.isSoleMember || keys.outbox !== null || this.isWatched) return;
    if (!o.hasOneInterval || o.actor !== keys.actor) return;
    if ((o.flags & (DIRTY | ROW_EXISTS | FOLDING)) !== DIRTY) return;
    const db = keys.databases[o.db];
    // a command that runs again must not have to ask the disk for it
    if (!keys.shard(db, o.slot).complete) return;
    o.flags &= ~DIRTY;
    keys.residents.unload(db, o);
    keys.dirtyLists.countEmptied(1);
  }

  /**
   * Removes a packed key without a row on a single node. Nothing is left of it, and no object is made. Returns false,
   * with nothing changed, for any other key.
   */
  private removeWithoutTrace(db: Database, address: RecordAddress): boolean {
    const { keys } = this;
    const { packed } = keys;
    const me = keys.actor;
    const flags = packed.flags(address);
    if (!keys.isSoleMember || keys.outbox !== null || keys.undoLog.isRecording || packed.actor(address) !== me)
      return false;
    if (flags & (ROW_EXISTS | FOLDING | HAS_UNDO_RECORDS) || packed.hasOlderIntervals(address)) return false;
    const key = packed.key(address);
    this.recordRemoval(db, key, packed.from(address), packed.to(address));
    keys.residents.forgetRecord(db, address);
    keys.listener.onKeyChanged?.(db.index, key);
    keys.stats.events++;
    return true;
  }

  /** Deletes a key because memory is short (`eviction`). */
  evict(db: Database, o: StoredKey): void {
    const { keys } = this;
    this.remove(db, o);
    keys.stats.evicted++;
    keys.listener.notify?.(db, 'evicted', o.key, 'e');
  }

  /** Like `setDeadline`, for a packed key. Returns false, with nothing changed, if that needs an object. */
  setRecordDeadline(db: Database, address: RecordAddress, deadline: number): boolean {
    const { keys } = this;
    const { packed, edits } = keys;
    if ((packed.flags(address) & COLLECTION) === 0) return keys.strings.setRecordDeadline(db, address, deadline);
    if (!keys.isEditable(address)) return false;
    edits.setKey(packed.bytes(address), packed.keyStart(address), packed.keyStart(address) + packed.keyLength(address));
    edits.begin(
      db,
      packed.slot(address),
      address,
      packed.type(address),
      keys.clock.next(),
      packed.hasOutgrown(address),
      deadline,
    );
    return edits.done();
  }

  /** Sets the deadline of a live key; 0 removes it. */
  setDeadline(db: Database, o: StoredKey, deadline: number): void {
    const { keys } = this;
    if (o.type !== STRING) {
      setCollectionDeadline(keys, db, o, deadline);
      return;
    }
    if (o.state === null && (o.flags & COUNTER) === 0) {
      const raw = o.flags & RAW;
      keys.strings.set(db, o, o.key, o.slot, o.text(), deadline);
      o.flags |= raw;
      return;
    }
    const s = expandToState(o);
    const register = shownSibling(s, keys.scope.now);
    const plain =
      register !== null && ![...s.fields.keys()].some((f) => f.charAt(0) === CHUNK || f.charAt(0) === INCREMENT);
    const removes: EntryRef[] = [];
    // expired siblings must not be prolonged
    for (let e = s.get(REGISTER); e !== null; e = e.next)
      if (e !== register && !isSiblingLive(s, e, keys.scope.now)) removes.push(refOf(e));
    // the deadline of a key with siblings applies to all of them: the others must not appear when the visible one
    // expires
    if (plain && (deadline === 0 || s.get(REGISTER)!.next === null)) {
      removes.push({ field: REGISTER, actor: register.actor, hlc: register.hlc });
      for (let e = s.get(DEADLINE); e !== null; e = e.next)
        removes.push({ field: DEADLINE, actor: e.actor, hlc: e.hlc });
      this.commit(db, o, { removes, adds: [{ field: REGISTER, data: o.text(), num: deadline, aux: '' }] });
      return;
    }
    for (let e = s.get(DEADLINE); e !== null; e = e.next) removes.push({ field: DEADLINE, actor: e.actor, hlc: e.hlc });
    this.commit(db, o, { removes, adds: [{ field: DEADLINE, data: '', num: deadline, aux: registerName(register) }] });
  }

  /**
   * Copies `source` to `target`, with its siblings, in place of whatever `target` held.
   * @param mayWait throws MISS while most of a large collection is not copied yet
   */
  copyTo(source: StoredKey, targetDb: Database, key: string, slot: number, mayWait = false): void {
    const { keys } = this;
    const old = keys.objectOf(targetDb, key, slot);
    if (source.type !== STRING) {
      copyCollection(keys, source, targetDb, old ?? keys.createObject(targetDb, key, slot), mayWait);
      return;
    }
    const siblings = source.state === null ? [] : liveSiblings(source.state, keys.scope.now);
    // siblings of a HyperLogLog are combined, which shows more than each of them
    if (siblings.length < 2 || source.text().startsWith('HYLL')) {
      const copied = keys.strings.set(targetDb, old, key, slot, source.text(), source.deadline);
      copied.flags |= source.flags & RAW;
      return;
    }
    const list = siblings.map((e) => ({ data: e.data, num: siblingDeadline(source.state!, e) })).reverse();
    const o = keys.strings.set(targetDb, old, key, slot, list[0].data, list[0].num);
    for (const { data, num } of list.slice(1))
      this.commit(targetDb, o, { adds: [{ field: REGISTER, data, num, aux: '' }] });
  }
}
