/**
 * Active expiry. A key is hidden from clients as soon as its expiry time (its `deadline`) has passed. This file then
 * removes the key, with an ordinary replicated delete.
 *
 * In a cluster the delete comes `expire-settle` later, and only when this node has received the writes of every member
 * and site up to the expiry time (`removal-rules`). One of them may have extended the TTL, and the key then reappears.
 * Keyspace notifications do not wait for the members.
 *
 * In a key group the coordinator removes an expired key at once, and before any command that uses the key
 * (`removeNow`). So a later coordinator with a slower clock can't show the key again.
 *
 * A timing wheel (`store/memory/timing-wheel`) reports the keys in memory that are due. Due keys that are on disk only
 * are found by a periodic query, loaded, and removed in the same way. In a cluster, a collection that is too large to
 * be loaded whole first loses its items page by page (`shrink`).
 *
 * Removal runs in slices, and clients run between them. The longer keys stay overdue, the larger removal's share of the
 * time, so that it keeps up with writers. In a cluster removal also waits for the replicas, which would otherwise fall
 * seconds behind and delay clients' writes.
 */

import type { Scheduler } from '../background/scheduler.ts';
import type { Task } from '../background/task.ts';
import { assert } from '../base/assert.ts';
import { EXPIRE_LOOK_MS, EXPIRE_STEP_KEYS } from '../base/limits.ts';
import { breaks } from '../base/planted-bugs.ts';
import { tunable } from '../base/tunable.ts';
import type { NodeTime } from '../causality/node-time.ts';
import { isItem } from '../crdt/core/kinds.ts';
import type { KeyState } from '../crdt/state/state.ts';
import type { Clock, Timer, Timers } from '../ports/clock.ts';
import type { DueRow, Engine } from '../ports/engine.ts';
import type { Log } from '../ports/log.ts';
import { slotOfPosition } from '../ring/position.ts';
import { isOversized } from './disk/batch-loads.ts';
import type { KeyCache } from './disk/key-cache.ts';
import { type Database, type KeyPlace, NO_LEAVES } from './keyspace/database.ts';
import { pageOf, withLeaves } from './leaf-walks.ts';
import { NOT_PACKED } from './memory/slab.ts';
import type { StoredKey } from './memory/stored-key.ts';
import { expireFields, refOf } from './write/collections.ts';
import { exceedsShare } from './write/key-size-limit.ts';
import type { WritableKeyspace } from './write/writable-keyspace.ts';

/** The part of `Store` that expiry uses. */
interface StoreView {
  readonly keys: WritableKeyspace;
  readonly engine: Engine;
  readonly keyCache: KeyCache;
  readonly time: NodeTime;
  readonly scheduler: Scheduler;
}

/** The shortest wait in ms before an expired key is checked again, if this node can't remove the key yet. */
const AGAIN_MS = 1000;
/** The wait grows to the key's overdue time divided by `AGAIN_SHARE`, up to `MAX_AGAIN_MS`. */
const AGAIN_SHARE = 16;
const MAX_AGAIN_MS = 30_000;
/** Within `MAX_AGAIN_MS`, such checks are also spread out to this many a second. */
export const RECHECKS_PER_SECOND = 50_000;
/**
 * Between two passes over the rows on disk, expiry waits `PASS_MS`, or `PASS_REST` times as long as the last pass took.
 */
const PASS_MS = 1000;
/** The wait is this many ms while keyspace events are on, so that `expired` comes within a second. */
const ANNOUNCING_PASS_MS = 500;
const PASS_REST = 4;
/** When removal has had due keys for this many ms without a break, it gets the scheduler's highest urgency. */
const BEHIND_MS = 1000;
/** After this many removals, expiry waits for the replicas to acknowledge them. */
const AHEAD_KEYS = tunable('expiry-unreplicated-keys', 512, 1);
/** An oversized collection is shrunk to this share of `Keyspace.wholeKeyBytes`, so that its removal stalls no node. */
const SHRUNK_SHARE = 1 / 32;
const TTL_SAMPLES = 1000;
/** The number of rows that one query reads when overdue keys are counted. */
const COUNT_ROWS = tunable('expiry-count-rows', 10_000, 1);

export class Expiry {
  active = true;
  /** The number of removals since expiry last waited for the replicas. */
  private unreplicatedRemovals = 0;
  private timer: Timer | null = null;
  private stopped = false;
  /** The monotonic time at which the running `removeDue` began, or null if it is not running. */
  private slicingSince: number | null = null;
  private nextPassMs = 0;
  /** The latest time for which the next check of any overdue key is scheduled. */
  private lastCheckAt = 0;
  /** The time up to which the scheduled checks use up `RECHECKS_PER_SECOND`. */
  private bookedUntil = 0;
  /** The expiry time up to which the passes over the rows have sent keyspace notifications. */
  private announcedUpTo = 0;
  /** A hash that had more expired fields than one step removes. The next step continues with it. */
  private unfinishedHash: StoredKey | null = null;
  /** The expired collections that `shrink` is working on. */
  readonly shrinking = new Set<StoredKey>();
  private readonly keys: WritableKeyspace;
  private readonly engine: Engine;
  private readonly keyCache: KeyCache;
  private readonly task: Task;
  private readonly clock: Clock;
  private readonly log: Log;

  constructor(store: StoreView, log: Log) {
    this.keys = store.keys;
    this.engine = store.engine;
    this.keyCache = store.keyCache;
    this.clock = store.time;
    this.log = log;
    this.task = store.scheduler.tasks.expiry;
    this.task.backlog = () =>
      this.slicingSince === null ? 0 : Math.min(1, (this.clock.monotonic() - this.slicingSince) / BEHIND_MS);
  }

  start(timers: Timers): void {
    this.timer = timers.every(EXPIRE_LOOK_MS, () => {
      if (this.slicingSince === null) void this.removeDue();
      if (this.clock.monotonic() >= this.nextPassMs) void this.loadDueRows();
    });
  }

  stop(): void {
    this.stopped = true;
    this.timer?.cancel();
  }

  private async removeDue(): Promise<void> {
    this.slicingSince = this.clock.monotonic();
    try {
      for (const { stats } = this.keys; ;) {
        const { expired, expiredFields } = stats;
        const hasMore = this.removeSlice();
        stats.expiredActively += stats.expired - expired;
        stats.expiredFieldsActively += stats.expiredFields - expiredFields;
        if (!hasMore) break;
        await this.nextSliceWait();
        if (this.task.mustYield()) await this.task.turn();
      }
    } catch (error) {
      this.log.warn({ error: String(error) }, 'expired keys could not be removed; they stay hidden from clients');
    }
    this.slicingSince = null;
  }

  /** Returns a promise for the replicas' acknowledgements if the next slice must wait for them, otherwise null. */
  private nextSliceWait(): Promise<void> | null {
    if (!AHEAD_KEYS.isReachedBy(this.unreplicatedRemovals)) return null;
    this.unreplicatedRemovals = 0;
    return this.keys.removalRules.whenReplicated();
  }

  private get mayGoOn(): boolean {
    return !this.stopped && this.active && !this.keys.keepsExpired && this.keys.journal.acceptsRemovals;
  }

  /** Removes due keys for one time slice. Returns true if more keys may be due. */
  private removeSlice(): boolean {
    const { keys } = this;
    if (!this.mayGoOn) return false;
    const { timingWheel, packed } = keys;
    keys.scope.now = this.clock.now();
    do {
      if (this.unfinishedHash !== null) {
        const o = this.unfinishedHash;
        this.unfinishedHash = null;
        if (this.isHere(o)) this.unreplicatedRemovals += this.checkKey(o);
        continue;
      }
      if (!timingWheel.next(keys.scope.now)) return false;
      this.keyCache.eviction.hidden.onCheck(timingWheel.bucketId);
      const x = keys.residents.findScheduled(timingWheel.hash, timingWheel.db, timingWheel.slot, timingWheel.bucketId);
      if (x === null) continue;
      if (typeof x === 'number') packed.setBucketId(x, 0);
      else x.bucketId = 0;
      this.unreplicatedRemovals += this.checkKey(x);
    } while (!AHEAD_KEYS.isReachedBy(this.unreplicatedRemovals) && !this.task.mustYield());
    return true;
  }

  private isHere(o: StoredKey): boolean {
    return this.keys.shard(this.keys.databases[o.db], o.slot).objects.get(o.key) === o;
  }

  /**
   * Removes a key or its expired parts if allowed, or else schedules the next check. Returns the number of removals.
   */
  private checkKey(x: StoredKey | number): number {
    const { keys } = this;
    const { packed } = keys;
    const { now } = keys.scope;
    const isPacked = typeof x === 'number';
    const due = isPacked ? packed.deadline(x) : x.dueAfter(0);
    if (due === 0) return 0;
    let next = due;
    if (due <= now && keys.frozen?.moves(isPacked ? packed.key(x) : x.key)) next = now + AGAIN_MS;
    else if (due <= now) {
      const settleMs = keys.removalRules.settleMs();
      const slot = isPacked ? packed.slot(x) : x.slot;
      if (keys.isLogged(slot)) {
        if (due <= keys.time.certainUpTo() && keys.removals.mayRemove(slot)) {
          const db = keys.databases[isPacked ? packed.db(x) : x.db];
          const o = isPacked ? keys.shard(db, slot).get(packed.key(x))! : x;
          return o.state?.absent ? this.checkWhenWhole(o) : this.removeLogged(db, o);
        }
      } else if (due <= keys.removals.expiredUpTo(slot) && (breaks.dropsByOwnClock || keys.removals.mayRemove(slot))) {
        const db = keys.databases[isPacked ? packed.db(x) : x.db];
        const until = keys.removals.removableUpTo(slot);
        const isRemovable = due <= until || breaks.dropsByOwnClock;
        if (isRemovable || keys.listener.notify !== null) {
          if (isPacked && isRemovable && keys.writer.expireRecord(db, x)) return 1;
          if (!isPacked && x.state?.absent && !keys.partialKeys.mayExpireUnread(x)) {
            if (!this.mustShrink(x)) return this.checkWhenWhole(x);
            void this.shrink(x);
            return 0;
          }
          const o = isPacked ? keys.shard(db, slot).get(packed.key(x))! : x;
          if (isRemovable) return this.remove(db, o, until);
          if (isPacked) return this.checkKey(o);
          if (keys.writer.announceExpiry(db, o)) keys.listener.onBackgroundWrite?.();
        }
      }
      // The key is now hidden from all clients, although not yet removed, so client-side caches must be invalidated.
      if (due + settleMs > now)
        keys.listener.onKeyChanged?.(isPacked ? packed.db(x) : x.db, isPacked ? packed.key(x) : x.key);
      next = due + settleMs > now ? due + settleMs : this.nextCheckTime(due + settleMs);
      const later = isPacked ? 0 : x.dueAfter(now);
      if (later !== 0 && later < next) next = later;
    }
    keys.residents.scheduleExpiryCheck(x, next);
    const { eviction } = this.keyCache;
    if (due <= now && keys.isHidden(x) && eviction.appliesTo(x)) eviction.hidden.add(x);
    return 0;
  }

  /**
   * Returns the time of the next check of a key that has been removable since `since`. The wait grows with the key's
   * overdue time and with the number of waiting keys. Millions may be waiting for an unreachable member, or for their
   * coordinator, which removes them only as fast as this node has time to follow.
   */
  private nextCheckTime(since: number): number {
    const overdueMs = this.keys.time.certainUpTo() - since;
    const { now } = this.keys.scope;
    const latest = now + MAX_AGAIN_MS;
    this.bookedUntil = Math.min(latest, Math.max(now, this.bookedUntil) + 1000 / RECHECKS_PER_SECOND);
    const at = Math.min(latest, Math.max(now + AGAIN_MS, now + overdueMs / AGAIN_SHARE, this.bookedUntil));
    this.lastCheckAt = Math.max(this.lastCheckAt, at);
    return at;
  }

  /**
   * Loads the rest of a partly loaded collection, and checks it afterwards. Returns 0, as nothing is removed yet.
   */
  private checkWhenWhole(o: StoredKey): 0 {
    const { keys } = this;
    const check = (isWhole: boolean) => {
      if (!this.isHere(o)) return;
      keys.scope.now = this.clock.now();
      if (isWhole && this.mayGoOn) this.unreplicatedRemovals += this.checkKey(o);
      else keys.residents.scheduleExpiryCheck(o, keys.scope.now + AGAIN_MS);
    };
    this.keyCache
      .loadForUse([keys.partialKeys.placeOf(o)], true, this.keyCache.loadLimit)
      .then(
        () => check(!o.state?.absent),
        () => check(false),
      )
      .catch((error) => this.log.warn({ error: String(error) }, 'an expired key could not be removed'));
    return 0;
  }

  /** Returns true for a collection that has expired for good, and that no replica should have to load whole. */
  private mustShrink(o: StoredKey): boolean {
    const { keys } = this;
    const isFinal =
      o.deadline !== 0 && o.deadline <= keys.removals.removableUpTo(o.slot) && keys.removals.mayRemove(o.slot);
    const isLarge = this.shrinking.has(o)
      ? exceedsShare(keys, o, SHRUNK_SHARE)
      : isOversized(keys, keys.partialKeys.placeOf(o));
    return isFinal && !keys.frozen?.moves(o.key) && isLarge;
  }

  /** Removes the items of such a collection page by page, until the rest can be removed at once. */
  private async shrink(o: StoredKey): Promise<void> {
    const { keys, keyCache, shrinking } = this;
    if (shrinking.has(o)) return;
    shrinking.add(o);
    const place = keys.partialKeys.placeOf(o);
    const removePage = (state: KeyState) => {
      keys.scope.now = this.clock.now();
      if (!this.isHere(o) || !this.mayGoOn || !this.mustShrink(o)) return false;
      const items = pageOf(state, '', '').entries.filter(({ field }) => isItem(field));
      if (items.length === 0) return false;
      keys.writer.commit(place.db, o, { removes: items.map(refOf) });
      keys.listener.onBackgroundWrite?.();
      return true;
    };
    try {
      while (await withLeaves({ keys, keyCache }, place, removePage)) {
        await keys.removalRules.whenReplicated();
        if (this.task.mustYield()) await this.task.turn();
      }
    } catch (error) {
      this.log.warn({ error: String(error) }, 'an expired key could not be removed');
    }
    shrinking.delete(o);
    if (this.isHere(o)) keys.residents.scheduleExpiryCheck(o, this.clock.now() + AGAIN_MS);
  }

  /** Returns true if the key is in memory, and the key or one of its fields or siblings has expired. */
  isDue({ db, key, slot }: KeyPlace): boolean {
    const { keys } = this;
    const shard = keys.shard(db, slot);
    const address = shard.recordOf(key);
    const due = address === NOT_PACKED ? (shard.objects.get(key)?.dueAfter(0) ?? 0) : keys.packed.deadline(address);
    return due !== 0 && due <= keys.scope.now;
  }

  /** Removes all expired parts of a key that belongs to a key group. The key must be completely in memory. */
  removeNow(place: KeyPlace): void {
    const { keys } = this;
    for (let events = -1; events !== keys.stats.events && this.isDue(place);) {
      events = keys.stats.events;
      this.removeLogged(place.db, keys.shard(place.db, place.slot).get(place.key)!);
    }
  }

  /**
   * Removes expired parts of a key of a key group. The removal becomes an entry of the group's log, and can be rolled
   * back until that entry is committed.
   */
  private removeLogged(db: Database, o: StoredKey): number {
    const { undoLog, scope, listener } = this.keys;
    undoLog.begin();
    listener.removalEffects = [];
    const removed = this.remove(db, o, scope.now);
    listener.removalEffects = null;
    assert(undoLog.endCommand() === null, 'the log has taken what was removed');
    return removed;
  }

  private remove(db: Database, o: StoredKey, until: number): number {
    const { keys } = this;
    if (breaks.dropsByOwnClock) {
      keys.remoteEvents.forgetKey(db, o);
      return 1;
    }
    const { expiredFields } = keys.stats;
    // A key with siblings, or a hash with field TTLs, is removed as a whole only when its last part has expired.
    if (!keys.isLive(o, until)) keys.writer.expire(db, o);
    else {
      keys.writer.dropExpiredSiblings(db, o, until);
      expireFields(keys, db, o, until);
      const due = o.dueAfter(0);
      if (o.fieldDeadlines !== null && due !== 0 && due <= until) this.unfinishedHash = o;
    }
    keys.listener.onBackgroundWrite?.();
    return 1 + keys.stats.expiredFields - expiredFields;
  }

  /**
   * Pages through the rows whose expiry time has passed, and loads and checks the keys that this node must remove. The
   * other rows are deleted by the first checkpoint after their coordinators have removed the keys.
   *
   * An expired key that still waits for `expire-settle` is loaded only to be announced, but is invalidated in
   * client-side caches. Each pass repeats that, because a row shows only its earliest expiry time, and further hash
   * fields may have expired.
   */
  private async loadDueRows(): Promise<void> {
    const { keys } = this;
    this.nextPassMs = Number.POSITIVE_INFINITY;
    const began = this.clock.monotonic();
    try {
      const delayMs = keys.listener.notify === null ? keys.removalRules.settleMs() : keys.removalRules.announceMs();
      const until = this.clock.now() - delayMs;
      const settledUpTo = this.clock.now() - keys.removalRules.settleMs();
      const readsUpTo = keys.listener.onKeyChanged === null ? until : this.clock.now();
      let after: DueRow | null = null;
      while (this.mayGoOn && !this.keyCache.isAllResident) {
        const rows: DueRow[] = await this.engine.due(readsUpTo, EXPIRE_STEP_KEYS.value, after);
        const places: KeyPlace[] = [];
        keys.scope.now = this.clock.now();
        for (const { db: index, pos, key, deadline } of rows) {
          const db = keys.databases[index];
          const slot = slotOfPosition(pos);
          const shard = keys.shard(db, slot);
          if (deadline > settledUpTo && !shard.has(key)) keys.listener.onKeyChanged?.(index, key);
          if (deadline > until) continue;
          const isNewer = keys.listener.notify !== null && deadline > this.announcedUpTo;
          const usual = isNewer ? keys.removals.expiredUpTo(slot) : keys.removals.removableUpTo(slot);
          const upTo = keys.isLogged(slot) ? keys.time.certainUpTo() : usual;
          if (deadline > upTo || keys.frozen?.moves(key) || keys.lock.hidesRow({ pos, key })) continue;
          // The load of a damaged key would fail the whole pass. The scrub has it healed.
          if (this.keyCache.damage.mayHideKey({ db, key, slot })) continue;
          if (shard.pendingReplay === null && !shard.has(key) && keys.removals.mayRemove(slot))
            places.push({ db, key, slot, leaves: keys.isSoleMember ? NO_LEAVES : undefined });
        }
        await this.keyCache.loadEach(places, true, ({ db, key, slot }) => {
          keys.scope.now = this.clock.now();
          const o = keys.shard(db, slot).get(key);
          if (o !== undefined && this.mayGoOn) this.unreplicatedRemovals += this.checkKey(o);
        });
        if (!EXPIRE_STEP_KEYS.isReachedBy(rows.length)) break;
        after = rows[rows.length - 1];
        await this.nextSliceWait();
      }
      this.announcedUpTo = until;
    } catch (error) {
      if (!this.stopped)
        this.log.warn({ error: String(error) }, 'expired keys on disk could not be removed; this will be retried');
    }
    const now = this.clock.monotonic();
    const leastMs = keys.listener.notify === null ? PASS_MS : ANNOUNCING_PASS_MS;
    this.nextPassMs = now + Math.max(leastMs, (now - began) * PASS_REST);
  }

  /** Estimates the average remaining TTL of a database's expiring keys, in ms, from a sample of keys in memory. */
  averageTtl(db: Database): number {
    const { keys } = this;
    let sum = 0;
    let n = 0;
    keys.timingWheel.sample(TTL_SAMPLES, (hash, index, slot, bucketId) => {
      const x = index === db.index ? keys.residents.findScheduled(hash, index, slot, bucketId) : null;
      const deadline = x === null ? 0 : typeof x === 'number' ? keys.packed.deadline(x) : x.deadline;
      if (deadline <= keys.scope.now) return;
      sum += deadline - keys.scope.now;
      n++;
    });
    return n === 0 ? 0 : Math.round(sum / n);
  }

  /** Counts the keys of a database that have expired but have not been removed yet. */
  async countOverdue(db: Database, inPartition = (_: number) => true): Promise<number> {
    const { keys } = this;
    const isAsked = (index: number, slot: number) => index === db.index && inPartition(keys.partitionOf(slot));
    let n = 0;
    let rows: DueRow[] = [];
    while (!this.keyCache.isAllResident) {
      rows = await this.engine.due(this.clock.now(), COUNT_ROWS.value, rows[rows.length - 1]);
      for (const { db: index, pos, key } of rows)
        if (isAsked(index, slotOfPosition(pos)) && !keys.shard(db, slotOfPosition(pos)).has(key)) n++;
      if (!COUNT_ROWS.isReachedBy(rows.length)) break;
    }
    const now = this.clock.now();
    const lastCheckAt = Math.max(this.lastCheckAt, now + Math.max(keys.removalRules.settleMs(), AGAIN_MS));
    keys.timingWheel.eachUpTo(lastCheckAt, (hash, index, slot, bucketId) => {
      const x = isAsked(index, slot) ? keys.residents.findScheduled(hash, index, slot, bucketId) : null;
      if (x !== null && keys.isHidden(x, now)) n++;
    });
    return n;
  }
}
