/**
 * The locks on the keys that this node coordinates. A key is locked while it is leased to another node, or
 * while a local transaction over keys of several coordinators holds it. Other commands on a locked key wait. A
 * command such as MGET takes *shared* locks, which keep out only writes.
 *
 * A *claim* is a transaction's request for keys of this node, and gets all of them at once or none. Deadlocks are
 * prevented by wound-wait (Rosenkrantz, Stearns and Lewis 1978): an older claim aborts ("wounds") a younger holder, and
 * a younger claim waits for an older one. The exception is a *pinned* claim, whose command is about to run. It cannot
 * be wounded, but it waits for no lock either. All nodes agree on the ages, so no cycle of waits can form.
 *
 * This file sends no messages and has no timeouts; the leases do both. Waiting work resumes in a microtask and never
 * from within `release`, which may be called while a command runs.
 */
import { SLOTS } from '../../ring/slots.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';

/** A transaction's request for keys of this node. */
export class Claim {
  /** The timestamp of the transaction's first attempt. It is kept on retries, so the transaction eventually wins. */
  readonly age: number;
  /** The id of the node that runs the transaction. Between claims of the same age, the lower id counts as older. */
  readonly by: string;
  /** The transaction's number at the node that runs it, which breaks any remaining tie. */
  readonly number: number;
  readonly places: readonly KeyPlace[];
  /** True if the command only reads, so that other such claims may hold the keys at the same time. */
  readonly isShared: boolean;
  /** The locks of these keys, and the claim's place in the order of arrivals. Only the lock table uses them. */
  locks: readonly Lock[] = [];
  arrival = 0;
  /** True once the claim has been granted its keys. */
  isHeld = false;
  /** True if the claim's command is about to run, so that an older claim can no longer take the keys away. */
  isPinned = false;
  /** True once the claim has been released. It then holds no keys and will get none. */
  isOver = false;
  /** Is called when the claim gets its keys. */
  readonly onGranted: () => void;
  /** Is called when an older claim has taken the keys away, which ends this claim. */
  readonly onWounded: () => void;

  constructor(
    name: { age: number; by: string; number: number; isShared?: boolean },
    places: readonly KeyPlace[],
    granted: () => void,
    wounded: () => void,
  ) {
    this.age = name.age;
    this.by = name.by;
    this.number = name.number;
    this.isShared = name.isShared ?? false;
    this.places = places;
    this.onGranted = granted;
    this.onWounded = wounded;
  }

  isOlderThan(other: Claim): boolean {
    if (this.age !== other.age) return this.age < other.age;
    if (this.by !== other.by) return this.by < other.by;
    return this.number < other.number;
  }
}

interface Lock {
  readonly name: string;
  readonly slot: number;
  /** One exclusive claim, or any number of shared ones. */
  holders: readonly Claim[];
  /** The claims that wait for the key, oldest first. */
  queue: readonly Claim[];
  /** The callbacks of the ordinary commands that wait for the key, or null if there are none. */
  waiters: (() => void)[] | null;
  /** The number of claims that had arrived when the first of those commands began to wait. */
  waitersSince: number;
  /**
   * True if the transaction that has just released the key is also first in the queue, with a new claim. That claim
   * then goes ahead of the waiting commands.
   */
  hasHeir: boolean;
}

const NO_CLAIMS: readonly Claim[] = [];

export const nameOf = ({ db, key }: KeyPlace) => `${db.index}:${key}`;

const isUnused = ({ holders, queue, waiters }: Lock) => holders.length === 0 && queue.length === 0 && waiters === null;

/** Returns true if the claim must wait for the holders. It does not join readers ahead of a write that came before it. */
function mustWait(claim: Claim, { holders, waiters, waitersSince }: Lock): boolean {
  if (holders.length === 0) return false;
  return !claim.isShared || !holders[0].isShared || (waiters !== null && waitersSince < claim.arrival);
}

export class LockTable {
  /** The number of holds on keys. While it is 0, `isFree` needs no further lookup. */
  private lockCount = 0;
  private arrivals = 0;
  /** The number of holds in each slot. */
  private readonly heldBySlot = new Uint32Array(SLOTS);
  private readonly locks = new Map<string, Lock>();
  /** The locks that were released or shared while a command or another claim waits for them. */
  private readonly freed = new Set<Lock>();
  private isScheduled = false;
  private readonly onWriterGone: (key: string) => void;

  /** @param onWriterGone Called for each key that an exclusive claim releases. */
  constructor(onWriterGone: (key: string) => void = () => {}) {
    this.onWriterGone = onWriterGone;
  }

  /** Returns true if no key of the slot is held. */
  isFree(slot: number): boolean {
    return this.lockCount === 0 || this.heldBySlot[slot] === 0;
  }

  /** Returns true if a claim holds the key, and keeps a command from it that writes or only reads. */
  isHeld(place: KeyPlace, isWrite = true): boolean {
    const holder = this.isFree(place.slot) ? undefined : this.locks.get(nameOf(place))?.holders[0];
    return holder !== undefined && (isWrite || !holder.isShared);
  }

  /** Calls back when a key that is now held has been released. Another claim may hold the key again by then. */
  wait(place: KeyPlace, tell: () => void): void {
    const lock = this.locks.get(nameOf(place))!;
    if (lock.waiters === null) lock.waitersSince = this.arrivals;
    (lock.waiters ??= []).push(tell);
  }

  /**
   * Queues a claim, and wounds the younger holders of its keys that are not pinned. The claim gets its keys now if they
   * are free, and otherwise later. The claim must not name a key twice.
   */
  acquire(claim: Claim): void {
    const younger = new Set<Claim>();
    // A claim may have a million keys, for most of which nobody else waits. These locks share one queue.
    const alone = [claim];
    claim.arrival = ++this.arrivals;
    claim.locks = claim.places.map((place) => {
      const name = nameOf(place);
      let lock = this.locks.get(name);
      if (lock === undefined) {
        lock = {
          name,
          slot: place.slot,
          holders: NO_CLAIMS,
          queue: NO_CLAIMS,
          waiters: null,
          waitersSince: 0,
          hasHeir: false,
        };
        this.locks.set(name, lock);
      }
      let at = lock.queue.length;
      while (at > 0 && claim.isOlderThan(lock.queue[at - 1])) at--;
      lock.queue = lock.queue.length === 0 ? alone : lock.queue.toSpliced(at, 0, claim);
      if (mustWait(claim, lock))
        for (const holder of lock.holders) if (!holder.isPinned && claim.isOlderThan(holder)) younger.add(holder);
      return lock;
    });
    for (const other of younger) {
      this.release(other);
      other.onWounded();
    }
    // If a holder was wounded, the commands that waited for its keys run first, and `serveWaiters` grants this claim.
    if (younger.size === 0) this.grant(claim);
  }

  /** Releases a claim's keys, or removes the claim from their queues if it is still waiting. */
  release(claim: Claim): void {
    if (claim.isOver) return;
    claim.isOver = true;
    if (claim.isHeld && !claim.isShared) for (const { key } of claim.places) this.onWriterGone(key);
    for (const lock of claim.locks) {
      if (claim.isHeld) {
        lock.holders = lock.holders.length === 1 ? NO_CLAIMS : lock.holders.filter((other) => other !== claim);
        lock.hasHeir =
          !claim.isShared && lock.queue.length > 0 && lock.queue[0].age === claim.age && lock.queue[0].by === claim.by;
        this.heldBySlot[lock.slot]--;
        this.lockCount--;
      } else lock.queue = lock.queue.filter((other) => other !== claim);
      if (isUnused(lock)) this.locks.delete(lock.name);
      else this.freed.add(lock);
    }
    this.schedule();
  }

  /**
   * Serves the keys that were released: first the waiting commands, then the oldest claim. Commands run synchronously
   * and take no lock, so neither side starves.
   */
  private serveWaiters(): void {
    this.isScheduled = false;
    const freed = [...this.freed];
    this.freed.clear();
    for (const lock of freed) {
      const { waiters } = lock;
      if (waiters === null || lock.holders.length > 0 || lock.hasHeir) continue;
      lock.waiters = null;
      for (const tell of waiters) tell();
    }
    // A claim is examined once, and not for each of its keys, because that takes as long as it has keys.
    const examined = new Set<Claim>();
    for (const lock of freed) {
      const [next] = lock.queue;
      if (next !== undefined && !examined.has(next)) {
        examined.add(next);
        this.grant(next);
      }
      if (lock.hasHeir && lock.holders.length === 0) this.freed.add(lock);
      lock.hasHeir = false;
      // The key may have a new lock by now.
      if (isUnused(lock) && this.locks.get(lock.name) === lock) this.locks.delete(lock.name);
    }
    // If a renewed claim (`hasHeir`) still waits for other keys, the commands that it held back run in another pass.
    if (this.freed.size > 0) this.schedule();
  }

  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    queueMicrotask(() => this.serveWaiters());
  }

  /** Gives a claim its keys if all are free and no older claim waits for one of them. */
  private grant(claim: Claim): void {
    const { locks } = claim;
    if (locks.some((lock) => mustWait(claim, lock) || lock.queue[0] !== claim)) return;
    const alone = [claim];
    for (const lock of locks) {
      lock.queue = lock.queue.length === 1 ? NO_CLAIMS : lock.queue.slice(1);
      lock.holders = lock.holders.length === 0 ? alone : lock.holders.concat(alone);
      if (claim.isShared && lock.queue[0]?.isShared) this.freed.add(lock);
      this.heldBySlot[lock.slot]++;
      this.lockCount++;
    }
    if (claim.isShared && this.freed.size > 0) this.schedule();
    claim.isHeld = true;
    claim.onGranted();
  }
}
