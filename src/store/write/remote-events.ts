/**
 * Applies what comes from other nodes or from the journal: records of events, whole states, and keys that this node
 * must drop. Only `extended-ttl` answers any of it with an event.
 */

import { breaks } from '../../base/planted-bugs.ts';
import { takerOf } from '../../crdt/core/event.ts';
import { isNote } from '../../crdt/core/expiry-note.ts';
import { NONE, REGISTER, STRING } from '../../crdt/core/kinds.ts';
import type { MissedEvents } from '../../crdt/core/recent-events.ts';
import { Entry, type KeyEvent, KeyState } from '../../crdt/core/state.ts';
import { above, raise } from '../../crdt/flush-floor.ts';
import { STRETCHES, slotOf, stretchOf } from '../../ring/slots.ts';
import { recordEvent, recordForget, recordState, recordStateBytes } from '../journal/records.ts';
import type { Database, Keyspace } from '../memory/keyspace.ts';
import { COLLECTION, canPack, isPackable } from '../memory/packed-keys.ts';
import { expand, refresh } from '../memory/simple-forms.ts';
import { COUNTER, RAW, type StoredKey, TEXT } from '../memory/stored-key.ts';
import type { UndoRecord } from '../memory/undo-log.ts';
import { ExtendedTtl } from './extended-ttl.ts';

/** The latest news are remembered by slot: enough for some ms under the heaviest load. */
export const RECENT_NEWS = 4096;

export class RemoteEvents {
  /** The number of changes through events of other nodes. */
  news = 0;
  /** The number of the latest change in each stretch of slots, and the slots of the latest changes. */
  private readonly newsAt = new Float64Array(STRETCHES);
  private readonly newsSlots = new Uint16Array(RECENT_NEWS);
  /** Called with the slot. */
  onNews: ((slot: number) => void) | null = null;
  private readonly keys: Keyspace;

  constructor(keys: Keyspace) {
    this.keys = keys;
  }

  /**
   * Notes that another node's event changes a key of this slot. It must be called before the change, because listeners
   * ask who made it.
   */
  noteNews(slot: number): void {
    const n = ++this.news;
    this.newsAt[stretchOf(slot)] = n;
    this.newsSlots[n % RECENT_NEWS] = slot;
    if (this.onNews !== null) this.onNews(slot);
  }

  /**
   * Has an event of another node changed a key of this slot since `news` was `since`, and until it was `until`? For
   * older changes only the stretch is known, so the answer may be a false yes.
   */
  hadNews(slot: number, since: number, until = this.news): boolean {
    const oldest = this.news - RECENT_NEWS;
    let n = Math.min(until, this.newsAt[stretchOf(slot)]);
    for (; n > since && n > oldest; n--) if (this.newsSlots[n % RECENT_NEWS] === slot) return true;
    return n > since;
  }

  /**
   * Applies an overwrite from the journal or from its coordinator. These are the most frequent records, so the simple
   * case needs no event. The key is buf[keyStart, keyEnd), the value buf[valueStart, valueEnd). Returns false if the
   * case is not simple, or if the overwrite is not the next one in its key's chain.
   */
  replayOverwrite(
    db: Database,
    buf: Buffer,
    keyStart: number,
    keyEnd: number,
    slot: number,
    actor: number,
    to: number,
    from: number,
    start: number,
    deadline: number,
    valueStart: number,
    valueEnd: number,
  ): boolean {
    const { keys } = this;
    if (to <= db.floor) return true;
    if (start < db.floor) start = db.floor;
    if (isPackable(keyEnd - keyStart, valueEnd - valueStart)) {
      const { packed } = keys;
      let a = packed.find(db.index, buf, keyStart, keyEnd);
      if (a !== 0) {
        if (packed.flags(a) & (COLLECTION | COUNTER)) return false;
        if (packed.to(a) !== from || packed.actor(a) !== actor || packed.from(a) !== start) return false;
        a = keys.setRecordValue(db, a, deadline, buf, valueStart, valueEnd);
        packed.setTo(a, to);
        keys.useRecord(a);
      } else if (!keys.packed.slab.isFull && keys.isNew(db, buf, keyStart, keyEnd, slot)) {
        a = keys.newRecord(db, slot, buf, keyStart, keyEnd, deadline, valueEnd - valueStart);
        packed.setStamps(a, actor, start, to);
        packed.setUsed(a, keys.seconds);
        packed.setValue(a, deadline, buf, valueStart, valueEnd);
      }
      if (a !== 0) {
        keys.clock.observe(to);
        this.noteNews(slot);
        keys.changedRecord(a, packed.flags(a) & ~(RAW | TEXT));
        return true;
      }
    }
    const o = keys.ensure(db, buf.latin1Slice(keyStart, keyEnd), slot);
    if (o.state !== null || o.rest !== null || o.flags & COUNTER) return false;
    if (o.to === 0) {
      o.actor = actor;
      o.from = start;
    } else if (o.actor !== actor || o.from !== start || o.to !== from) return false;
    keys.clock.observe(to);
    this.noteNews(slot);
    o.to = to;
    o.type = STRING;
    o.value = buf.latin1Slice(valueStart, valueEnd);
    o.deadline = deadline;
    keys.changed(db, o);
    return true;
  }

  /** The same for an increment of a counter. */
  replayStep(
    db: Database,
    buf: Buffer,
    keyStart: number,
    keyEnd: number,
    slot: number,
    actor: number,
    to: number,
    from: number,
    runStart: number,
    sum: number,
  ): boolean {
    const { keys } = this;
    if (to <= db.floor) return true;
    if (runStart <= db.floor) return false;
    const { packed } = keys;
    const a = packed.find(db.index, buf, keyStart, keyEnd);
    const isNext =
      a === 0
        ? from < runStart &&
          !packed.slab.isFull &&
          isPackable(keyEnd - keyStart, 0) &&
          keys.isNew(db, buf, keyStart, keyEnd, slot)
        : (packed.flags(a) & COUNTER) !== 0 && packed.actor(a) === actor && packed.to(a) === from;
    if (isNext && (a === 0 || packed.from(a) === runStart - 1)) {
      keys.clock.observe(to);
      this.noteNews(slot);
      keys.strings.putCount(db, a, buf, keyStart, keyEnd, slot, actor, runStart, to, sum);
      return true;
    }
    const o = keys.ensure(db, buf.latin1Slice(keyStart, keyEnd), slot);
    if (o.state !== null || o.rest !== null) return false;
    if (o.to === 0) {
      if (from >= runStart) return false;
      o.actor = actor;
      o.from = runStart - 1;
    } else if ((o.flags & COUNTER) === 0 || o.actor !== actor || o.from !== runStart - 1 || o.to !== from) return false;
    keys.clock.observe(to);
    this.noteNews(slot);
    o.flags = (o.flags & ~(RAW | TEXT)) | COUNTER;
    o.to = to;
    o.type = STRING;
    o.value = sum;
    o.deadline = 0;
    keys.changed(db, o);
    return true;
  }

  /**
   * Applies an event of another node or from the journal. Repeating it changes nothing.
   * @param again if the key has seen the event, it still loses what the event removes
   * @param isJournaled it comes from the journal, and so does whatever this node has answered
   */
  replay(db: Database, key: string, whole: KeyEvent, again = false, isJournaled = false): void {
    const { keys } = this;
    if (whole.to <= db.floor) return;
    const event = above(whole, db.floor);
    keys.clock.observe(event.to);
    const slot = slotOf(key);
    const o = keys.ensure(db, key, slot);
    if (event.actor === o.actor && o.state === null && o.rest === null && event.to <= o.to && event.to > o.from) return;
    const s = expand(o);
    if (!again && s.context.has(event.actor, event.to)) {
      refresh(o, keys.now);
      return;
    }
    this.noteNews(slot);
    if (o.changes !== null) {
      const takes = takerOf(event);
      const hasMet = ({ fields, to: hlc }: UndoRecord) =>
        event.covers?.has(keys.actor, hlc) || fields.some((field) => takes({ field, actor: keys.actor, hlc }));
      keys.undoLog.seenElsewhere(o, hasMet);
    }
    const kept = isJournaled || !event.adds.some(isNote) ? null : ExtendedTtl.of(s, entriesOf(event), keys.now);
    // an undo must not restore what others have removed as well. There may be thousands of changes to check
    if (o.changes !== null && !kept?.key && takesWhatIsGone(s, event)) keys.undoLog.lose(o, keys.actor, takerOf(event));
    s.displaced = kept?.lost ?? null;
    const isWhole = s.apply(event, keys.outbox !== null);
    s.displaced = null;
    if (event.covers !== null) keys.writer.settleSole(o, isWhole && event.actor === keys.actor);
    refresh(o, keys.now);
    keys.changed(db, o);
    kept?.restore(keys, db, o);
  }

  /**
   * Applies and journals the next events that another replica has and this one lacks. Returns false if there are no
   * more. The key must be in memory.
   */
  catchUp(db: Database, key: string, slot: number, missed: MissedEvents, most = Number.POSITIVE_INFINITY): boolean {
    const { keys } = this;
    for (let n = 0; n < most; n++) {
      const event = missed.next();
      if (event === null) return false;
      const o = keys.object(db, key, slot);
      const seen = o?.state?.context ?? o?.context();
      if (event.to <= db.floor || seen?.has(event.actor, event.to)) continue;
      missed.hasNews = true;
      this.replay(db, key, event);
      recordEvent(keys.journal.w, db.index, key, event);
    }
    return true;
  }

  /**
   * Joins another replica's state of a key. Returns true if it contained something new.
   * @param record its bytes, if there are any; false when it is replayed from the journal
   * @param isStray its sender is no home, and will drop it without learning what has happened here
   */
  joinState(
    db: Database,
    key: string,
    slot: number,
    state: KeyState,
    record: boolean | Buffer,
    isStray = false,
  ): boolean {
    const { keys } = this;
    raise(state, db.floor);
    if (state.context.highest() <= db.floor) return false;
    const o = keys.ensure(db, key, slot);
    const s = expand(o);
    const before = s.context.hash();
    const gone = s.gone?.size ?? 0;
    // a lost entry must not spread as a deletion: if the contexts are equal, there is nothing to learn
    if (before === state.context.hash() && (state.gone?.size ?? 0) === 0 && !breaks.joinsLosses) {
      // a replayed copy, which had replaced a damaged one
      if (!record && s.checksum() !== state.checksum()) {
        o.state = state.clone();
        refresh(o, keys.now);
        keys.changed(db, o);
        return false;
      }
      refresh(o, keys.now);
      return false;
    }
    keys.clock.observe(state.context.highest());
    const sum = breaks.joinsLosses ? s.checksum() : 0;
    const kept = record === false ? null : ExtendedTtl.of(s, state.others(), keys.now);
    const stray = isStray ? ExtendedTtl.of(state, s.others(), keys.now) : null;
    if (stray !== null) for (const items of state.collections()) stray.lost.pushAll(items);
    // if the sender has this change itself, it can't be told whether it lost more than that
    if (o.changes !== null && !kept?.key)
      keys.undoLog.lose(
        o,
        keys.actor,
        (e, by) =>
          (state.context.has(e.actor, e.hlc) || state.remembersRemoval(e)) &&
          !state.context.has(keys.actor, by.to) &&
          state.find(e.field, e.actor, e.hlc) === null,
      );
    keys.undoLog.seenElsewhere(o, (c) => state.context.has(keys.actor, c.to));
    s.displaced = kept?.lost ?? null;
    s.join(state);
    s.displaced = null;
    if (breaks.joinsByTimestamp) keepLatest(s);
    const news = s.context.hash() !== before || (breaks.joinsLosses && s.checksum() !== sum);
    if (news) this.noteNews(slot);
    if (news || (s.gone?.size ?? 0) !== gone) {
      if (record === true) recordState(keys.journal.w, db.index, key, state);
      else if (record !== false) recordStateBytes(keys.journal.w, db.index, key, record, 0, record.length);
      refresh(o, keys.now);
      keys.changed(db, o);
    } else refresh(o, keys.now);
    kept?.restore(keys, db, o);
    stray?.restore(keys, db, o);
    return news;
  }

  /**
   * `joinState` for a simple register of an unknown key. New homes get thousands of these. The object is taken as it
   * was read, and its bytes go into the journal unchanged.
   * @param fresh in no partition yet; its state is buf[start, end)
   * @returns false if something is known of the key: join the state instead
   */
  takeSimple(db: Database, fresh: StoredKey, buf: Uint8Array, start: number, end: number): boolean | null {
    const { keys } = this;
    if (fresh.to <= db.floor) return false;
    if (fresh.from < db.floor) fresh.from = db.floor;
    const known = keys.object(db, fresh.key, fresh.slot);
    const o = known ?? fresh;
    if (known === null) fresh.used = keys.seconds;
    else {
      if (o.state !== null || o.rest !== null || o.to !== 0) return null;
      o.actor = fresh.actor;
      o.from = fresh.from;
      o.to = fresh.to;
      o.type = fresh.type;
      o.value = fresh.value;
      o.deadline = fresh.deadline;
    }
    keys.clock.observe(o.to);
    this.noteNews(o.slot);
    recordStateBytes(keys.journal.w, db.index, o.key, buf, start, end);
    if (known === null && canPack(o) && !keys.packed.slab.isFull) {
      keys.count(db, o);
      const a = keys.packInto(o);
      keys.changedRecord(a, keys.packed.flags(a));
      return true;
    }
    if (known === null) keys.adopt(keys.shard(db, o.slot), o);
    keys.changed(db, o);
    return true;
  }

  /** Replaces a damaged copy by another replica's: same context, other entries. This is not a join. */
  replaceState(db: Database, key: string, slot: number, state: KeyState): void {
    const { keys } = this;
    raise(state, db.floor);
    const o = keys.ensure(db, key, slot);
    this.noteNews(slot);
    o.state = state.clone();
    o.rest = null;
    o.flags &= ~COUNTER;
    recordState(keys.journal.w, db.index, key, state);
    refresh(o, keys.now);
    keys.changed(db, o);
  }

  /**
   * Drops a key from this node, because its homes have it. This is no event, and other nodes are not told.
   * @param isJournaled it is replayed. A second record would come behind the key's later writes, and wipe them out
   */
  forget(db: Database, o: StoredKey, isJournaled = false): void {
    const { keys } = this;
    o.state = null;
    o.rest = null;
    o.run = null;
    o.bytes = null;
    o.actor = o.from = o.to = 0;
    o.type = NONE;
    o.value = null;
    o.deadline = 0;
    o.flags &= ~(COUNTER | RAW | TEXT);
    if (!isJournaled) recordForget(keys.journal.w, db.index, o.key);
    keys.listeners.without(() => keys.changed(db, o));
  }
}

function entriesOf({ actor, to, adds }: KeyEvent): Entry[] {
  return adds.map((a) => new Entry(a.field, actor, to, a.data, a.num, a.aux));
}

/** Does an event remove something that is already gone, or might it? */
function takesWhatIsGone(s: KeyState, { covers, removes, removals }: KeyEvent): boolean {
  if (covers !== null || removals !== undefined) return true;
  return removes.some((e) => s.find(e.field, e.actor, e.hlc) === null);
}

/** For `breaks.joinsByTimestamp`: removes all siblings but the latest, as if they had been seen and replaced. */
function keepLatest(s: KeyState): void {
  let latest = s.get(REGISTER);
  for (let e = latest; e !== null; e = e.next) if (e.hlc > latest!.hlc) latest = e;
  const kept = new KeyState(s.context.clone());
  for (const e of s.entries())
    if (e.field !== REGISTER || e.hlc === latest!.hlc)
      kept.insert(new Entry(e.field, e.actor, e.hlc, e.data, e.num, e.aux));
  s.join(kept);
}
