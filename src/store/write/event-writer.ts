/**
 * The general write path for this node's commands. Every write is an *event* on one key: a dot, the entries that the
 * write adds, and the entries that it removes (docs/internals/CAUSALITY.md). This file builds events for overwrites
 * and deletions. Simple writes to strings take a faster path that builds no event object
 * (`strings.ts`).
 *
 * Each event is applied to the key and recorded in the journal in one synchronous step, so replaying the journal gives
 * the same state.
 *
 * A key in memory is either a `StoredKey` object or *packed*: a record of bytes outside of the JavaScript heap. A
 * *deadline* is a key's expiry time. A key is *hidden* if it has expired but has not been removed yet. A deadline is
 * *early* if it has arrived before its key's creation (`early-deadlines.ts`).
 */

import { bytesOfText } from '../../base/bytes.ts';
import { parseLongDouble } from '../../base/longdouble.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { Context } from '../../causality/context.ts';
import type { BulkItems } from '../../crdt/core/bulk-items.ts';
import type { Entry } from '../../crdt/core/entry.ts';
import type { Addition, KeyEvent } from '../../crdt/core/event.ts';
import { ANNOUNCED, DEADLINE, FOUND, HASH, NONE, REGISTER } from '../../crdt/core/kinds.ts';
import { eventAboveFloor } from '../../crdt/flush-floor.ts';
import { recordsForOverwrite, runStart } from '../../crdt/state/counter.ts';
import { DisplacedEntries } from '../../crdt/state/displaced.ts';
import { foundDeadline } from '../../crdt/state/key-deadline.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import { isSiblingLive } from '../../crdt/strings/register.ts';
import { recordEvent, recordState, recordStep } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { recordsOfAllItems } from '../keyspace/item-records.ts';
import { HAS_UNDO_RECORDS } from '../memory/packed-records.ts';
import { expandToState, refreshView } from '../memory/simple-forms.ts';
import type { RecordAddress } from '../memory/slab.ts';
import { CHECKPOINTING, COUNTER, DIRTY, ROW_EXISTS, type StoredKey } from '../memory/stored-key.ts';
import type { LazyEntries } from '../memory/undo-log.ts';
import { countExpiredFields, deadlineOf, namesOfExpiredFields, refOf } from './collections.ts';
import { earlyDeadlines } from './early-deadlines.ts';
import type { EventParts, GeneralPath, KeysWithEvents } from './general-path.ts';
import { keepsBytes } from './string-edits.ts';

/**
 * For this many seconds after any WATCH, a deleted key keeps a tombstone in memory, at least until the next checkpoint,
 * so that EXEC can detect the deletion.
 */
const WATCH_SECONDS = 60;

export class EventWriter implements GeneralPath {
  private readonly keys: KeysWithEvents;

  constructor(keys: KeysWithEvents) {
    this.keys = keys;
  }

  /**
   * Builds an event from `make`, applies it to the key, and records it in the journal. If the key is only partly in
   * memory, this may throw MISS before anything has changed.
   * @param shown The string's new value, if the caller knows it.
   */
  commit(db: Database, o: StoredKey, make: EventParts, to = this.keys.clock.next(), shown: string | null = null): void {
    const { keys } = this;
    const s = expandToState(o);
    const made: KeyEvent = {
      actor: keys.actor,
      from: keys.ownEvents.chainFrom(s.context.highestOf(keys.actor), to),
      to,
      covers: make.covers ?? null,
      coversGone: make.gone ?? [],
      removes: make.removes ?? [],
      adds: make.adds ?? [],
    };
    if (make.bulk !== undefined) made.bulk = make.bulk;
    if (make.removals !== undefined) made.removals = make.removals;
    // The context from a client's token may include writes that a flush has deleted since.
    const event = made.covers === null ? made : eventAboveFloor(made, db.floor);
    // Load the leaves (pages of items) that the event needs. An event that replaces the whole key and will never be
    // undone needs none.
    if (s.absent !== null && (keys.undoLog.isRecording || !event.covers?.covers(s.context)))
      keys.partialKeys.requireLeaves(o, event);
    if (make.isStep) keys.outbox?.add(o.slot, -1, null, keys.journal);
    else keys.ownEvents.noteBasis(o.slot, o);
    keys.scope.lastInterval.from = event.from;
    keys.scope.lastInterval.to = to;
    const hasSameBytes = keepsBytes(o, s, event);
    const isWhole = this.applyOwn(o, s, event);
    if (make.isStep) {
      const [{ field, num }] = event.adds;
      const key = bytesOfText(o.key);
      recordStep(keys.journal.w, db.index, key, 0, key.length, event.actor, to, event.from, runStart(field), num);
    } else if (make.recordsState) recordState(keys.journal.w, db.index, o.key, s);
    else recordEvent(keys.journal.w, db.index, o.key, event);
    if (event.covers !== null) this.compactSoleContext(o, isWhole);
    if (shown !== null) o.value = shown;
    else if (!make.shows) refreshView(o, keys.scope.now, hasSameBytes);
    keys.afterChange(db, o);
  }

  /**
   * Applies an event of this node to the key's state, and creates an undo record if the undo log is recording. Returns
   * true if the event has replaced all of the key's earlier contents.
   */
  private applyOwn(o: StoredKey, s: KeyState, event: KeyEvent): boolean {
    const { keys } = this;
    const { covers } = event;
    if (!keys.undoLog.isRecording) {
      if (o.changes !== null) keys.ownEvents.lastUnrecordedTimestamp = event.to;
      if (o.changes !== null && covers !== null)
        keys.undoLog.dropDisplaced(o, keys.actor, (e) => covers.has(e.actor, e.hlc));
      return s.apply(event, keys.outbox !== null);
    }
    const change = keys.undoLog.noteEvent(o, event.from, event.to);
    change.fields = event.adds.map((addition) => addition.field);
    change.bulk = event.bulk;
    change.covers = covers;
    if (covers !== null) {
      const rememberedRemovals = s.rememberedRemovals && new Map(s.rememberedRemovals);
      change.before = { context: s.context.clone(), rememberedRemovals };
      if (!s.context.covers(covers)) change.unseen = covers.without(s.context);
    }
    change.replacedAll = covers?.covers(s.context) ?? false;
    const displaced = new DisplacedEntries();
    change.displaced = s.displaced = displaced;
    const isWhole = s.apply(event, keys.outbox !== null);
    s.displaced = null;
    return isWhole;
  }

  /**
   * Shrinks a key's context to this node's own interval after an overwrite, if this node is the only member. No other
   * node can hold the replaced writes, so this equals tombstone collection in a cluster of one
   * (docs/internals/CAUSALITY.md).
   * @param isOwn True if the caller knows that this node has written all of the key's remaining entries.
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

  /**
   * Replaces the key's contents: removes every entry that this node has seen except for early deadlines, and adds
   * `adds` and `bulk`.
   */
  overwrite(db: Database, o: StoredKey, adds: Addition[], to = this.keys.clock.next(), bulk?: BulkItems): void {
    const { keys } = this;
    const s = expandToState(o);
    const all = keys.isSoleMember ? adds : [...adds, ...recordsForOverwrite(s, keys.actor, keys.chainStart)];
    const records = s.hasItems ? recordsOfAllItems(keys, s, to) : [];
    const early = earlyDeadlines(keys, o);
    const removal =
      early.length === 0
        ? { covers: s.context.clone(), gone: s.listRememberedRemovals() }
        : { removes: [...s.entries()].filter((e) => !early.includes(e)).map(refOf) };
    this.commit(db, o, { ...removal, adds: all, bulk }, to);
    // The records of replaced counters need a second event: an event has one entry per field, and the new contents may
    // use the same fields.
    if (records.length > 0) this.commit(db, o, { adds: records });
  }

  /**
   * Deletes a key of any type. Where needed, the tombstone keeps the key's deadline, so that a concurrent write that
   * survives the deletion still expires.
   *
   * An object whose context is one interval of this node is deleted without building a `KeyState`. `removeRecord`
   * relies on that, because it passes packed keys without their values. In a cluster nearly every `DEL` and expiry of a
   * string takes this fast path.
   * @param content The entries that the key held, for the undo record, if the object does not have them.
   */
  remove(db: Database, o: StoredKey, content: Entry[] | LazyEntries | null = null): void {
    const { keys } = this;
    this.reportExpired(db, o);
    const left = keys.writesChanges && this.leavesDeadline(o) ? foundDeadline(deadlineOf(o)) : null;
    this.overruleEarlyDeadlines(db, o);
    if (left !== null) {
      this.overwrite(db, o, [left]);
      return;
    }
    if (o.hasOneInterval && keys.canFollow(o.actor, o.to) && (keys.isSoleMember || (o.flags & COUNTER) === 0)) {
      const displaced = content ?? keys.ownEvents.displacedBy(o);
      keys.ownEvents.noteBasis(o.slot, o);
      const from = o.to;
      o.to = this.recordRemoval(db, o.key, o.from, from);
      o.type = NONE;
      o.value = null;
      o.deadline = 0;
      o.flags &= ~COUNTER;
      if (displaced !== null) keys.undoLog.noteEvent(o, from, o.to).noteOverwrite(displaced, []);
      keys.afterChange(db, o);
      return;
    }
    this.overwrite(db, o, []);
  }

  /**
   * Turns a string's early deadlines into found ones, before a command that deletes the string or sets its deadline.
   * They then yield to that command and to a new key, but still apply to their own values when those arrive.
   */
  overruleEarlyDeadlines(db: Database, o: StoredKey): void {
    for (const e of earlyDeadlines(this.keys, o))
      if (e.field === DEADLINE && e.data !== FOUND)
        this.commit(db, o, { removes: [refOf(e)], adds: [foundDeadline(e.num, e.aux)] });
  }

  /** Returns the entries with a string's deadlines that a write may replace: those that are not early. */
  replaceableDeadlines(o: StoredKey): Entry[] {
    const early = earlyDeadlines(this.keys, o);
    return o.state!.siblings(DEADLINE).filter((e) => !early.includes(e));
  }

  /**
   * Returns true if the key's tombstone must keep the deadline for a concurrent write that survives the deletion. That
   * is unnecessary if all writes up to the deadline have been exchanged with every node. It is also unnecessary for a
   * plain, non-numeric string such as a lock: it can't be incremented, and an edit such as APPEND carries the deadline.
   */
  private leavesDeadline(o: StoredKey): boolean {
    const deadline = o.type === NONE ? 0 : deadlineOf(o);
    if (deadline === 0 || deadline <= this.keys.removalRules.exchangedUpTo()) return false;
    return o.state !== null || (o.flags & COUNTER) !== 0 || parseLongDouble(o.text()) !== null;
  }

  /**
   * Journals the deletion of a key whose context is this node's interval (start, from]. Returns the deletion's
   * timestamp.
   */
  private recordRemoval(db: Database, key: string, start: number, from: number): number {
    const { actor, clock, journal } = this.keys;
    const to = clock.next();
    const covers = Context.of(actor, start, from);
    recordEvent(journal.w, db.index, key, { actor, from, to, covers, coversGone: [], removes: [], adds: [] });
    return to;
  }

  /** Removes a string's siblings that had expired by the time `until`, while another sibling keeps the key alive. */
  dropExpiredSiblings(db: Database, o: StoredKey, until: number): void {
    const expired = o.state?.siblings(REGISTER).filter((e) => !isSiblingLive(o.state!, e, until)) ?? [];
    if (expired.length > 0) this.commit(db, o, { removes: expired.map(refOf) });
  }

  /**
   * Removes an expired key. If a command has found the key and is undone, the removal is undone with it, because the
   * command's keyspace notifications are never sent. The key then expires again.
   * @param leaves The entries to leave in the tombstone in place of the key's deadline.
   */
  expire(db: Database, o: StoredKey, leaves: Addition[] | null = null): void {
    const { keys } = this;
    const before = keys.absences.isEmpty ? null : o.contextHash();
    keys.scope.isExpiring = true;
    if (leaves === null) this.remove(db, o);
    else {
      this.reportExpired(db, o);
      this.overwrite(db, o, leaves);
    }
    keys.scope.isExpiring = false;
    if (before !== null) keys.absences.onHashChanged(db, o.key, before, o.contextHash());
    keys.expiredToCheckpoint.push(o);
  }

  /**
   * Counts what has expired of a key in the statistics, and sends its keyspace notifications: for hash fields, and for
   * the key itself if it is hidden. Every write that removes or replaces a whole key calls this first.
   */
  private reportExpired(db: Database, o: StoredKey): void {
    const { stats, listener, scope } = this.keys;
    const own = deadlineOf(o);
    // Fields whose expiry time is not before that of their key go with the key.
    const until = own !== 0 && own <= scope.now ? own - 1 : scope.now;
    const fields = countExpiredFields(o, until);
    stats.expiredFields += fields;
    if (fields > 0)
      listener.notify?.(db, 'hexpired', o.key, 'h', listener.wantsFields ? namesOfExpiredFields(o, until) : undefined);
    if (!scope.isExpiring && !this.isHidden(o)) return;
    // If a hash has expired because its last fields did, the fields are reported and not the key.
    if (fields > 0 && fields === o.state!.itemsOf(HASH)!.size) listener.notify?.(db, 'del', o.key, 'g');
    else {
      stats.expired++;
      if (!this.isAnnounced(o)) listener.notify?.(db, 'expired', o.key, 'x');
    }
  }

  /**
   * Sends the `expired` notification for an expired key that may not be removed yet. An entry in the key records the
   * notification, so that the node that later removes the key does not repeat it. Returns false if none is due.
   */
  announceExpiry(db: Database, o: StoredKey): boolean {
    const { keys } = this;
    const deadline = deadlineOf(o);
    if (deadline === 0 || deadline > keys.removals.expiredUpTo(o.slot) || keys.isLive(o) || this.isAnnounced(o))
      return false;
    const removes = o.state?.siblings(ANNOUNCED).map(refOf) ?? [];
    const before = o.contextHash();
    keys.scope.isExpiring = true;
    this.commit(db, o, { removes, adds: [{ field: ANNOUNCED, data: '', num: deadline, aux: '' }] });
    keys.scope.isExpiring = false;
    keys.absences.onHashChanged(db, o.key, before, o.contextHash());
    keys.listener.notify?.(db, 'expired', o.key, 'x');
    return true;
  }

  private isAnnounced(o: StoredKey): boolean {
    return o.state?.siblings(ANNOUNCED).some(({ num }) => num === deadlineOf(o)) ?? false;
  }

  /**
   * Removes the key if it has expired but is still stored. A write to such a key acts as a `DEL` followed by the
   * creation of a new key, and this method performs the `DEL`.
   */
  clearHidden(db: Database, o: StoredKey | null, leaves: Addition[] = []): void {
    if (this.isHidden(o)) this.expire(db, o!, leaves.length > 0 ? leaves : null);
  }

  /**
   * Reports what has expired of a key but is still stored, before a write that replaces the whole key. Such a write
   * needs no separate deletion, so only statistics and keyspace notifications remain to be done.
   */
  noteReplaced(db: Database, o: StoredKey | null): void {
    if (o === null) return;
    this.reportExpired(db, o);
    if (this.isHidden(o)) this.keys.listener.notify?.(db, 'new', o.key, 'n');
  }

  private isHidden(o: StoredKey | null): boolean {
    return o !== null && o.type !== NONE && !this.keys.isLive(o);
  }

  /**
   * Prepares a string for a write that adds to it and sets no deadline, such as INCR or APPEND. If the write creates
   * the key anew, the old key's deadlines must not apply to it, including those that have passed on other nodes.
   */
  prepareAddition(db: Database, o: StoredKey): void {
    const { keys } = this;
    const made = keys.writesChanges ? [foundDeadline(0)] : [];
    if (this.isHidden(o)) {
      this.clearHidden(db, o, made);
      return;
    }
    if (o.state === null || (o.type !== NONE && (o.deadline !== 0 || o.state.fields.has(REGISTER)))) return;
    const old = this.replaceableDeadlines(o);
    const isSettled = old.every(({ num }) => num === 0) && (o.type !== NONE || old.length > 0 || made.length === 0);
    if (isSettled) return;
    this.commit(db, o, { removes: old.map(refOf), adds: made });
    if (keys.undoLog.isRecording) o.changes!.isPreparation = true;
  }

  /**
   * Handles the deletion of a key that clients can't see. In a cluster, a key that has expired but is still stored is
   * removed, so that a later deadline from another node can't make it visible again.
   */
  removeHidden(db: Database, o: StoredKey | null): void {
    if (!this.keys.isSoleMember) this.clearHidden(db, o);
  }

  /**
   * Removes an expired packed key, like `expire`. Returns false, with nothing changed, if `removeWithoutTrace` can't
   * remove the key.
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

  /** Deletes a packed key, like `remove`. Returns false, with nothing changed, if the key must be unpacked first. */
  removeRecord(db: Database, address: RecordAddress): boolean {
    const { keys } = this;
    const { packed } = keys;
    if (!this.isWatched && this.removeWithoutTrace(db, address)) return true;
    if (!keys.isSoleMember || packed.actor(address) !== keys.actor || packed.hasOlderIntervals(address)) return false;
    const content = keys.undoLog.isRecording ? packed.entries(address) : null;
    this.remove(db, keys.residents.replaceByEmptyObject(db, address), content);
    return true;
  }

  /** True if a recent WATCH may need a deleted key's tombstone to detect the deletion. */
  private get isWatched(): boolean {
    return this.keys.scope.seconds - this.keys.watchedAt <= WATCH_SECONDS;
  }

  /**
   * Frees a deleted key's tombstone once the deletion can't be undone any more. As in `removeWithoutTrace`, this
   * requires a single node and a key without a row on disk. Any other key is left unchanged.
   */
  forgetDeleted(o: StoredKey): void {
    const { keys } = this;
    if (o.type !== NONE || !keys.isSoleMember || keys.outbox !== null || this.isWatched) return;
    if (!o.hasOneInterval || o.actor !== keys.actor) return;
    if ((o.flags & (DIRTY | ROW_EXISTS | CHECKPOINTING)) !== DIRTY) return;
    const db = keys.databases[o.db];
    // Free the tombstone only if the whole shard is in memory. Otherwise a command that runs again would have to look
    // for the key on disk.
    if (!keys.shard(db, o.slot).complete) return;
    o.flags &= ~DIRTY;
    keys.residents.unload(db, o);
    keys.dirtyLists.countEmptied(1);
  }

  /**
   * Deletes a packed key without creating an object or leaving a tombstone. This is possible only on a single node, for
   * a key that has no row on disk and no write that may be undone. Otherwise returns false, with nothing changed.
   */
  private removeWithoutTrace(db: Database, address: RecordAddress): boolean {
    const { keys } = this;
    const { packed } = keys;
    const me = keys.actor;
    const flags = packed.flags(address);
    if (!keys.isSoleMember || keys.outbox !== null || keys.undoLog.isRecording || packed.actor(address) !== me)
      return false;
    if (flags & (ROW_EXISTS | CHECKPOINTING | HAS_UNDO_RECORDS) || packed.hasOlderIntervals(address)) return false;
    const key = packed.key(address);
    this.recordRemoval(db, key, packed.from(address), packed.to(address));
    keys.listener.watcher?.onKey(db.index, key, packed.slot(address), NONE);
    keys.residents.forgetRecord(db, address);
    keys.listener.onKeyChanged?.(db.index, key);
    keys.stats.events++;
    return true;
  }

  /** Deletes a key that the `maxmemory-policy` has chosen for eviction (`store/disk/eviction.ts`). */
  evict(db: Database, o: StoredKey): void {
    const { keys } = this;
    if (!keys.isLive(o)) {
      this.expire(db, o);
      return;
    }
    this.remove(db, o);
    keys.stats.evicted++;
    keys.listener.notify?.(db, 'evicted', o.key, 'e');
  }
}
