/**
 * Which keys of this node somebody has exclusively: keys that are lent to another node, and keys that this node's own
 * commands over several coordinators hold. Later work on such a key waits.
 *
 * A *claim* is a transaction's request for keys of this node. It gets all of them at once or none. It waits only for
 * older claims and for pinned ones; an older claim takes a key from a younger one that is not pinned (wound-wait;
 * Rosenkrantz, Stearns and Lewis 1978). Pinned claims wait for nothing, and ages are the same on every node. So there
 * is never a deadlock, whichever nodes a transaction asks and in whatever order.
 *
 * Nothing here sends messages or knows the time: `leases` does. What has waited for a key runs in a microtask of its
 * own and never from within `release`, which may be called while a command runs.
 */
import { SLOTS } from '../../ring/slots.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';

/** A transaction's request for keys of this node. */
export class Claim {
  /** A stamp that the transaction keeps when it is tried again. */
  readonly age: number;
  /** The node that runs it, and its number there. Of two with the same age the lower is the older. */
  readonly by: string;
  readonly number: number;
  readonly places: readonly KeyPlace[];
  /** It has its keys. */
  isHeld = false;
  /** It is about to take effect: nobody can take its keys away. */
  isPinned = false;
  /** It has no keys any more, and gets none. */
  isOver = false;
  /** Called when it has its keys; and when an older claim has taken them, so that it is over. */
  readonly onGranted: () => void;
  readonly onWounded: () => void;

  constructor(
    name: { age: number; by: string; number: number },
    places: readonly KeyPlace[],
    granted: () => void,
    wounded: () => void,
  ) {
    this.age = name.age;
    this.by = name.by;
    this.number = name.number;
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
  readonly slot: number;
  holder: Claim | null;
  /** Claims for the key, oldest first. */
  readonly queue: Claim[];
  /** Commands that wait for the key. */
  waiters: (() => void)[];
  /** The last holder has claimed the key again with others: nobody comes in between. */
  hasHeir: boolean;
}

export const nameOf = ({ db, key }: KeyPlace) => `${db.index}:${key}`;

export class LockTable {
  /** How many keys are held or claimed: while it is 0 a command looks at nothing else. And how many of each slot. */
  private lockCount = 0;
  private readonly heldBySlot = new Uint32Array(SLOTS);
  private readonly locks = new Map<string, Lock>();
  private readonly freed = new Set<string>();
  private isScheduled = false;

  /** Keys that are held or claimed. */
  get size(): number {
    return this.locks.size;
  }

  /** Is no key of the slot held? */
  isFree(slot: number): boolean {
    return this.lockCount === 0 || this.heldBySlot[slot] === 0;
  }

  /** Is this key held? */
  isHeld(place: KeyPlace): boolean {
    return !this.isFree(place.slot) && (this.locks.get(nameOf(place))?.holder ?? null) !== null;
  }

  /** Calls back when the held key is free. By then it may be held again. */
  wait(place: KeyPlace, tell: () => void): void {
    this.locks.get(nameOf(place))!.waiters.push(tell);
  }

  /** Gives a claim its keys, now or when earlier claims are done with them. Its places must be distinct. */
  acquire(claim: Claim): void {
    const younger = new Set<Claim>();
    for (const place of claim.places) {
      const name = nameOf(place);
      let lock = this.locks.get(name);
      if (lock === undefined) {
        lock = { slot: place.slot, holder: null, queue: [], waiters: [], hasHeir: false };
        this.locks.set(name, lock);
      }
      let at = lock.queue.length;
      while (at > 0 && claim.isOlderThan(lock.queue[at - 1])) at--;
      lock.queue.splice(at, 0, claim);
      const { holder } = lock;
      if (holder !== null && !holder.isPinned && claim.isOlderThan(holder)) younger.add(holder);
    }
    for (const other of younger) {
      this.release(other);
      other.onWounded();
    }
    // what has waited for a younger claim's keys goes first
    if (younger.size === 0) this.grant(claim);
  }

  /** Ends a claim's part in its keys. */
  release(claim: Claim): void {
    if (claim.isOver) return;
    claim.isOver = true;
    for (const place of claim.places) {
      const name = nameOf(place);
      const lock = this.locks.get(name)!;
      if (claim.isHeld) {
        lock.holder = null;
        lock.hasHeir = lock.queue.length > 0 && lock.queue[0].age === claim.age && lock.queue[0].by === claim.by;
        this.heldBySlot[lock.slot]--;
        this.lockCount--;
      } else lock.queue.splice(lock.queue.indexOf(claim), 1);
      this.freed.add(name);
    }
    this.schedule();
  }

  /** First the commands that have waited, then the oldest claim. Commands take no time, so nobody starves. */
  private serveWaiters(): void {
    this.isScheduled = false;
    const names = [...this.freed];
    this.freed.clear();
    for (const name of names) {
      const lock = this.locks.get(name);
      if (lock === undefined || lock.holder !== null || lock.hasHeir) continue;
      const { waiters } = lock;
      lock.waiters = [];
      for (const tell of waiters) tell();
    }
    for (const name of names) {
      const lock = this.locks.get(name);
      if (lock === undefined) continue;
      if (lock.queue.length > 0) this.grant(lock.queue[0]);
      if (lock.hasHeir && lock.holder === null) this.freed.add(name);
      lock.hasHeir = false;
      if (lock.holder === null && lock.queue.length === 0 && lock.waiters.length === 0) this.locks.delete(name);
    }
    // an heir that has to wait for other keys lets the waiting commands go first
    if (this.freed.size > 0) this.schedule();
  }

  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    queueMicrotask(() => this.serveWaiters());
  }

  /** Gives a claim its keys if all are free and no older claim waits for one of them. */
  private grant(claim: Claim): void {
    const locks = claim.places.map((p) => this.locks.get(nameOf(p))!);
    if (locks.some((lock) => lock.holder !== null || lock.queue[0] !== claim)) return;
    for (const lock of locks) {
      lock.queue.shift();
      lock.holder = claim;
      this.heldBySlot[lock.slot]++;
      this.lockCount++;
    }
    claim.isHeld = true;
    claim.onGranted();
  }
}
