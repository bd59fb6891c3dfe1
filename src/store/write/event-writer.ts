/**
 * Events of this node's commands. Each is applied to the object and recorded in the journal in one synchronous step
 * (docs/CAUSALITY.md). Simple changes of strings do not build an event (`strings`). A test replays the journal by the
 * general rules and must get the same states.
 */

import { breaks } from '../../base/planted-bugs.ts';
import { Context } from '../../causality/context.ts';
import type { Bulk, Removals } from '../../crdt/core/bulk-items.ts';
import { recordsForOverwrite } from '../../crdt/core/counter.ts';
import { carriedNotes, ExpiryNote, hasNotes, isNote, REVIVER } from '../../crdt/core/expiry-note.ts';
import { registerName } from '../../crdt/core/key-deadline.ts';
import { CHUNK, DEADLINE, HASH, INCREMENT, NONE, REGISTER, STRING } from '../../crdt/core/kinds.ts';
import {
  type Addition,
  Displaced,
  type Entry,
  type EntryRef,
  type KeyEvent,
  type KeyState,
} from '../../crdt/core/state.ts';
import { above } from '../../crdt/flush-floor.ts';
import { alive, endOf, liveSiblings, shownSibling } from '../../crdt/strings/register.ts';
import { recordEvent } from '../journal/records.ts';
import type { Database, Keyspace } from '../memory/keyspace.ts';
import { COLLECTION, NOTED } from '../memory/packed-keys.ts';
import { expand, refresh } from '../memory/simple-forms.ts';
import { COUNTER, DIRTY, FOLDING, RAW, ROW_EXISTS, type StoredKey } from '../memory/stored-key.ts';
import type { Removed } from '../memory/undo-log.ts';
import { copyCollection, deadlineOf, refOf, setHead } from './collections.ts';

/** For this many seconds after a WATCH, deleted keys leave a trace, at least until the next fold. */
const WATCH_SECONDS = 60;

export class EventWriter {
  /** The latest event without a note on a key that had noted changes: an expiry, for example. */
  lastUnnoted = 0;
  private readonly keys: Keyspace;

  constructor(keys: Keyspace) {
    this.keys = keys;
  }

  /** The stamp before `to` in this node's chain for the key: the event's `from`. */
  chainFrom(previous: number, to: number): number {
    const { keys } = this;
    return previous > 0 && (keys.sole || previous > keys.chainStart) ? previous : to - 1;
  }

  /** Notes the base of a record that does not contain it. */
  noteAfter(slot: number, before: number, seen: Context | StoredKey): void {
    const { keys } = this;
    const context = keys.firm ? (seen instanceof Context ? seen.clone() : seen.context()) : null;
    keys.outbox!.add(slot, before, context, keys.journal);
  }

  /**
   * Makes an event, applies it, and records it.
   * @param make `shows`: the key shows the same type and deadline as before. `actor`: if it is not this node's
   * @param shown the string's new value, if the caller knows it
   */
  commit(
    db: Database,
    o: StoredKey,
    make: {
      covers?: Context | null;
      gone?: EntryRef[];
      removes?: EntryRef[];
      removals?: Removals;
      adds?: Addition[];
      bulk?: Bulk;
      shows?: boolean;
      actor?: number;
    },
    to = this.keys.clock.next(),
    shown: string | null = null,
  ): void {
    const { keys } = this;
    const s = expand(o);
    if (keys.outbox !== null) this.noteAfter(o.slot, s.context.hash(), s.context);
    const made: KeyEvent = {
      actor: make.actor ?? keys.actor,
      from: make.actor === undefined ? this.chainFrom(s.context.max(keys.actor), to) : to - 1,
      to,
      covers: make.covers ?? null,
      coversGone: make.gone ?? [],
      removes: make.removes ?? [],
      adds: make.adds ?? [],
    };
    if (make.bulk !== undefined) made.bulk = make.bulk;
    if (make.removals !== undefined) made.removals = make.removals;
    // a token may be older than the last flush
    const event = made.covers === null ? made : above(made, db.floor);
    keys.last.from = event.from;
    keys.last.to = to;
    const isWhole = this.applyOwn(o, s, event);
    recordEvent(keys.journal.w, db.index, o.key, event);
    if (event.covers !== null) this.settleSole(o, isWhole);
    if (shown !== null) o.value = shown;
    else if (!make.shows) refresh(o, keys.now);
    keys.changed(db, o);
  }

  /** Applies an event of this node, and notes its changes if they may have to be undone. */
  applyOwn(o: StoredKey, s: KeyState, event: KeyEvent): boolean {
    const { keys } = this;
    const { covers } = event;
    if (!keys.undoLog.isOn) {
      if (o.changes !== null) this.lastUnnoted = event.to;
      if (o.changes !== null && covers !== null) keys.undoLog.lose(o, keys.actor, (e) => covers.has(e.actor, e.hlc));
      return s.apply(event, keys.outbox !== null);
    }
    const change = keys.undoLog.note(o, event.to);
    change.fields = event.adds.map((a) => a.field);
    change.bulk = event.bulk;
    change.covers = covers;
    if (covers !== null && !s.context.covers(covers)) change.unseen = covers.without(s.context);
    change.whole = covers?.covers(s.context) ?? false;
    const displaced = new Displaced();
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
  settleSole(o: StoredKey, isOwn: boolean): void {
    const { keys } = this;
    const s = o.state;
    if (!(keys.sole || breaks.compactsAlone) || s === null || s.gone !== null) return;
    const c = s.context;
    if (c.size < 2) return;
    if (!isOwn) for (const e of s.entries()) if (e.actor !== keys.actor) return;
    const from = c.froms[c.actors.indexOf(keys.actor)];
    const to = c.max(keys.actor);
    if (to > 0) s.context = Context.of(keys.actor, from, to);
  }

  /** Removes everything seen of the key, and adds these entries. */
  overwrite(db: Database, o: StoredKey, adds: Addition[], to = this.keys.clock.next(), bulk?: Bulk): void {
    const { keys } = this;
    const s = expand(o);
    const all = keys.sole ? adds : [...adds, ...recordsForOverwrite(s, keys.actor, keys.chainStart)];
    const covers = s.context.clone();
    if (hasNotes(s) && !adds.some(isNote)) covers.add(REVIVER, 0, to);
    this.commit(db, o, { covers, gone: s.goneList(), adds: all, bulk }, to);
  }

  /** Removes the key, whatever its type. @param content what it held, if the object lacks that and it may be needed */
  remove(db: Database, o: StoredKey, content: Entry[] | Removed | null = null): void {
    const { keys } = this;
    const me = keys.actor;
    if (
      o.state === null &&
      o.rest === null &&
      o.actor === me &&
      (keys.sole || ((o.flags & COUNTER) === 0 && o.to > keys.chainStart))
    ) {
      const displaced = content ?? keys.strings.displacedBy(o);
      const to = keys.clock.next();
      if (keys.outbox !== null) this.noteAfter(o.slot, o.contextHash(), o);
      recordEvent(keys.journal.w, db.index, o.key, {
        actor: me,
        from: o.to,
        to,
        covers: Context.of(me, o.from, o.to),
        coversGone: [],
        removes: [],
        adds: [],
      });
      o.to = to;
      o.type = NONE;
      o.value = null;
      o.deadline = 0;
      o.flags &= ~COUNTER;
      keys.strings.noteOverwrite(o, displaced, []);
      keys.changed(db, o);
      return;
    }
    this.overwrite(db, o, []);
  }

  /** Removes the siblings that were due at `until`, if another one keeps the key alive. */
  dropExpiredSiblings(db: Database, o: StoredKey, until: number): void {
    const removes: EntryRef[] = [];
    for (let e = o.state?.get(REGISTER) ?? null; e !== null; e = e.next) {
      if (!alive(o.state!, e, until)) removes.push({ field: REGISTER, actor: e.actor, hlc: e.hlc });
    }
    if (removes.length > 0) this.commit(db, o, { removes });
  }

  /**
   * Removes an expired key for good, whatever happens to the command that found it. But if the write that set the
   * deadline may be undone, the earlier value must be restored then.
   */
  expire(db: Database, o: StoredKey): void {
    const { keys } = this;
    const { isOn } = keys.undoLog;
    const own = deadlineOf(o);
    const fields = o.type === HASH ? o.state!.itemsOf(HASH)!.size : 0;
    if (o.changes === null) keys.undoLog.isOn = false;
    // a hash whose last fields have expired
    const byFields = own === 0 || own > keys.now;
    keys.isExpiring = true;
    if (keys.mayHaveMissed(o.deadline)) {
      const s = expand(o);
      const note = byFields ? ExpiryNote.ofFields(s, s.itemsOf(HASH)?.all() ?? []) : ExpiryNote.ofKey(s, own);
      this.overwrite(db, o, carriedNotes(s, note.entry));
    } else this.remove(db, o);
    keys.isExpiring = false;
    keys.undoLog.isOn = isOn;
    keys.expired.push(o);
    if (byFields) {
      keys.stats.expiredFields += fields;
      keys.notify?.(db, 'hexpired', o.key, 'h');
      keys.notify?.(db, 'del', o.key, 'g');
      return;
    }
    keys.stats.expired++;
    keys.notify?.(db, 'expired', o.key, 'x');
  }

  /** Deletes a key that is not there. If it has expired here, it must not come back with a later deadline. */
  removeExpired(db: Database, o: StoredKey | null): void {
    if (o?.state && hasNotes(o.state)) this.remove(db, o);
  }

  /** Like `expire`, for a packed key. Returns false, with nothing changed, in the cases that `forget` describes. */
  expireRecord(db: Database, a: number): boolean {
    const { keys } = this;
    const key = keys.notify === null ? '' : keys.packed.key(a);
    keys.isExpiring = true;
    const isGone = this.forget(db, a);
    keys.isExpiring = false;
    if (!isGone) return false;
    keys.stats.expired++;
    keys.notify?.(db, 'expired', key, 'x');
    return true;
  }

  /** Like `remove`, for a packed key. Returns false, with nothing changed, if its value is needed for that. */
  removeRecord(db: Database, a: number): boolean {
    const { keys } = this;
    const { packed } = keys;
    if (!this.isWatched && this.forget(db, a)) return true;
    if (!keys.sole || packed.actor(a) !== keys.actor || packed.hasOlder(a)) return false;
    const content = keys.undoLog.isOn ? packed.entries(a) : null;
    this.remove(db, keys.strip(db, a), content);
    return true;
  }

  /** A WATCH may look for the trace of a deleted key. */
  private get isWatched(): boolean {
    return this.keys.seconds - this.keys.watchedAt <= WATCH_SECONDS;
  }

  /** Like `forget`, afterwards: for a key whose deletion can't be undone any more. It leaves other keys alone. */
  forgetDeleted(o: StoredKey): void {
    const { keys } = this;
    if (o.type !== NONE || !keys.sole || keys.outbox !== null || this.isWatched) return;
    if (o.state !== null || o.rest !== null || o.actor !== keys.actor) return;
    if ((o.flags & (DIRTY | ROW_EXISTS | FOLDING)) !== DIRTY) return;
    const db = keys.databases[o.db];
    // a command that runs again must not have to ask the disk for it
    if (!keys.shard(db, o.slot).complete) return;
    o.flags &= ~DIRTY;
    keys.evict(db, o);
    keys.dirtyLists.countEmptied(1);
  }

  /**
   * Removes a packed key without a row on a single node. Nothing is left of it, and no object is made. Returns false,
   * with nothing changed, for any other key.
   */
  private forget(db: Database, a: number): boolean {
    const { keys } = this;
    const { packed } = keys;
    const me = keys.actor;
    const flags = packed.flags(a);
    if (!keys.sole || keys.outbox !== null || keys.undoLog.isOn || packed.actor(a) !== me) return false;
    if (flags & (ROW_EXISTS | FOLDING | NOTED) || packed.hasOlder(a)) return false;
    const key = packed.key(a);
    const from = packed.to(a);
    recordEvent(keys.journal.w, db.index, key, {
      actor: me,
      from,
      to: keys.clock.next(),
      covers: Context.of(me, packed.from(a), from),
      coversGone: [],
      removes: [],
      adds: [],
    });
    keys.forgetRecord(db, a);
    keys.listeners.tell?.(db.index, key);
    keys.stats.events++;
    return true;
  }

  /** Deletes a key because memory is short (`eviction`). */
  evict(db: Database, o: StoredKey): void {
    const { keys } = this;
    this.remove(db, o);
    keys.stats.evicted++;
    keys.notify?.(db, 'evicted', o.key, 'e');
  }

  /** Like `setDeadline`, for a packed key. Returns false, with nothing changed, if that needs an object. */
  setRecordDeadline(db: Database, a: number, deadline: number): boolean {
    const { keys } = this;
    const { packed, edits } = keys;
    if ((packed.flags(a) & COLLECTION) === 0) return keys.strings.expireBytes(db, a, deadline);
    if (!keys.isEditable(a)) return false;
    edits.setKey(packed.bytes(a), packed.keyStart(a), packed.keyStart(a) + packed.keyLength(a));
    edits.begin(db, packed.slot(a), a, packed.type(a), keys.clock.next(), packed.hasOutgrown(a), deadline);
    return edits.done();
  }

  /** Sets the deadline of a live key; 0 removes it. */
  setDeadline(db: Database, o: StoredKey, deadline: number): void {
    const { keys } = this;
    if (o.type !== STRING) {
      setHead(keys, db, o, deadline);
      return;
    }
    if (o.state === null && (o.flags & COUNTER) === 0) {
      const raw = o.flags & RAW;
      keys.strings.set(db, o, o.key, o.slot, o.text(), deadline);
      o.flags |= raw;
      return;
    }
    const s = expand(o);
    const register = shownSibling(s, keys.now);
    const plain =
      register !== null && ![...s.fields.keys()].some((f) => f.charAt(0) === CHUNK || f.charAt(0) === INCREMENT);
    const removes: EntryRef[] = [];
    // expired siblings must not be prolonged
    for (let e = s.get(REGISTER); e !== null; e = e.next)
      if (e !== register && !alive(s, e, keys.now)) removes.push(refOf(e));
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
    const old = keys.object(targetDb, key, slot);
    if (source.type !== STRING) {
      copyCollection(keys, source, targetDb, old ?? keys.create(targetDb, key, slot), mayWait);
      return;
    }
    const siblings = source.state === null ? [] : liveSiblings(source.state, keys.now);
    // siblings of a HyperLogLog are combined, which shows more than each of them
    if (siblings.length < 2 || source.text().startsWith('HYLL')) {
      const copied = keys.strings.set(targetDb, old, key, slot, source.text(), source.deadline);
      copied.flags |= source.flags & RAW;
      return;
    }
    const list = siblings.map((e) => ({ data: e.data, num: endOf(source.state!, e) })).reverse();
    const o = keys.strings.set(targetDb, old, key, slot, list[0].data, list[0].num);
    for (const { data, num } of list.slice(1))
      this.commit(targetDb, o, { adds: [{ field: REGISTER, data, num, aux: '' }] });
  }
}
