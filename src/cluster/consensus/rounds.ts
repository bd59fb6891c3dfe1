/**
 * Decides when the leader of a key group's log begins a *round* of `append` messages, and which voters get it. Each
 * round costs its receivers a message and an fsync, so the leader sends few rounds to few voters (group commit, and the
 * "thrifty" variant of Paxos):
 *
 * - One round is in flight at a time. Commands that run meanwhile share the next one.
 * - While several clients write, rounds keep a *pace*, which makes them fuller.
 * - A round goes to the *partners*, which are the voters that were the first majority to save the previous one. The
 *   other voters get their entries in *batches*, with a round that goes to all. A faster voter then becomes a partner.
 * - If a round is *late*, all voters get everything at once until that round is complete (a hedged request).
 *
 * These rules only delay messages and saves, so safety does not depend on them. Like `log.ts`, this class does no I/O
 * and reads no clock. All times are in ms.
 */
import { tunable } from '../../base/tunable.ts';
import { NO_INDEX } from './protocol.ts';

/** While clients write, a round goes to all voters this often. It is also the longest time until a round is late. */
export const BATCH_MS = 20;
/** The shortest time between the beginnings of two rounds of writes, while several clients write. */
export const PACE_MS = 1;
/** A round is late after this many times the usual duration of a round, but not before `MIN_LATE_MS`. */
const LATE_FACTOR = 4;
const MIN_LATE_MS = 3;
/** The weight of the latest round in the moving average of the durations. */
const LATEST_WEIGHT = 1 / 8;
/** Entries of this total size wait neither for the round in flight, nor for the pace, nor for a batch. */
const FULL_ROUND_BYTES = tunable('group-round-bytes', 256 * 1024, 64);

/** Stands for the writer of an entry that no client has caused, such as the removal of an expired key. */
export const NO_WRITER = -1;

/** A round that commands wait for. It is complete when a majority has acknowledged `number` and has saved `last`. */
export interface Round {
  readonly number: number;
  /** The index of the round's last entry, or `NO_INDEX` if the round only confirms reads. */
  readonly last: number;
  readonly beganAt: number;
}

export class Rounds {
  /** The oldest round that is not complete, if any. */
  awaited: Round | null = null;
  /** The index of the last entry that a round has carried. The leader does not save later entries yet either. */
  released: number;
  /** The index up to which all voters have been sent the entries, and have been told that they are decided. */
  toldToAll = 0;
  /** When the latest round to all voters began. */
  sentToAllAt = Number.NEGATIVE_INFINITY;

  private readonly voterCount: number;
  private partners: readonly string[] = [];
  /** The latest round that commands wait for, if it has begun while `awaited` was in flight. */
  private following: Round | null = null;
  private isLate = false;
  /** The moving average of the time from the beginning of a round of writes until a majority has saved it. */
  private usualMs = 1;

  /** What the next round is needed for: the entries that wait for it, reads, or a message to all voters. */
  private heldEntries = 0;
  private heldBytes = 0;
  private hasReads = false;
  private isForAll = true;
  /** True if the next round must begin at once. The first round of a ballot does. */
  private isUrgent = true;
  /** All voters are told at once when the entry at this index is decided. It is `NO_INDEX` if nobody waits for that. */
  private urgentIndex = NO_INDEX;

  /** The size of the entries that only the partners have been sent. */
  private batchBytes = 0;
  /** When all voters last got a round of writes, and so had a chance to become partners. */
  private racedAt = Number.NEGATIVE_INFINITY;
  private pacedUntil = Number.NEGATIVE_INFINITY;
  private writer = NO_WRITER;
  /** When an entry last had another writer than the entry before it. */
  private writerChangedAt = Number.NEGATIVE_INFINITY;

  /** @param adopted the index of the last entry that the leader has adopted, which never waits for a round */
  constructor(voterCount: number, adopted: number) {
    this.released = adopted;
    this.voterCount = voterCount;
  }

  // ------------------------------------------------------------------ reasons for a round

  /** @param writer a number that tells the client apart from other clients, or `NO_WRITER` */
  onEntry(bytes: number, writer: number, now: number): void {
    this.heldEntries++;
    this.heldBytes += bytes;
    if (FULL_ROUND_BYTES.isReachedBy(this.heldBytes)) this.sendToAllNow();
    if (writer === NO_WRITER || writer === this.writer) return;
    if (this.writer !== NO_WRITER) this.writerChangedAt = now;
    this.writer = writer;
  }

  onRead(): void {
    this.hasReads = true;
  }

  /** Requests a round to all voters, which may wait for the round in flight and for the pace. */
  sendToAll(): void {
    this.isForAll = true;
  }

  sendToAllNow(): void {
    this.isForAll = this.isUrgent = true;
  }

  /** Makes all voters get the entries up to `last` at once, and learn at once when those entries are decided. */
  hurry(last: number, decided: number): void {
    if (last > this.toldToAll || this.hasReads) this.sendToAllNow();
    if (last > decided) this.urgentIndex = last;
  }

  onDecided(decided: number): void {
    if (this.urgentIndex === NO_INDEX || decided < this.urgentIndex) return;
    this.urgentIndex = NO_INDEX;
    this.sendToAllNow();
  }

  /** Requests a batch if a voter is owed one that no command's round will bring soon. Call this every few ms. */
  tick(decided: number, now: number): void {
    const isIdle = this.awaited === null && this.heldEntries === 0;
    if (decided > this.toldToAll && (isIdle || now - this.sentToAllAt >= BATCH_MS)) this.sendToAll();
  }

  // ------------------------------------------------------------------ timing

  /** The time at which the round in flight becomes late or the pace ends. It is infinite if neither is ahead. */
  get wakeAt(): number {
    if (this.awaited === null) return this.heldEntries > 0 ? this.pacedUntil : Number.POSITIVE_INFINITY;
    if (this.isLate) return Number.POSITIVE_INFINITY;
    return this.awaited.beganAt + Math.min(Math.max(LATE_FACTOR * this.usualMs, MIN_LATE_MS), BATCH_MS);
  }

  /** Handles the arrival of `wakeAt`. A timer may call this slightly early. */
  onWake(): void {
    this.pacedUntil = Number.NEGATIVE_INFINITY;
    if (this.awaited === null) return;
    this.isLate = true;
    this.sendToAllNow();
  }

  /** Returns true if a round must begin now. */
  isDue(now: number): boolean {
    if (this.isUrgent) return true;
    if (this.heldEntries === 0 && !this.hasReads && !this.isForAll) return false;
    if (this.awaited !== null) return this.isLate;
    return this.heldEntries === 0 || now >= this.pacedUntil;
  }

  // ------------------------------------------------------------------ a round

  /** Records the beginning of a round. Returns the partners if only they get it, and null if all voters do. */
  begin(number: number, last: number, decided: number, now: number): readonly string[] | null {
    const hasEntries = this.heldEntries > 0;
    this.batchBytes += this.heldBytes;
    const isToAll =
      this.isForAll ||
      this.isLate ||
      this.partners.length === 0 ||
      this.partners.length === this.voterCount - 1 ||
      (hasEntries && now - this.racedAt >= BATCH_MS) ||
      FULL_ROUND_BYTES.isReachedBy(this.batchBytes);
    if (isToAll) {
      this.toldToAll = decided;
      this.sentToAllAt = now;
      this.batchBytes = 0;
      if (hasEntries) this.racedAt = now;
    }
    if (hasEntries || this.hasReads) {
      const round = { number, last: last > decided ? last : NO_INDEX, beganAt: now };
      if (this.awaited === null) this.awaited = round;
      else this.following = round;
    }
    const isCrowded = this.heldEntries > 1 && now - this.writerChangedAt < BATCH_MS;
    this.pacedUntil = isCrowded ? now + PACE_MS : Number.NEGATIVE_INFINITY;
    this.released = last;
    this.heldEntries = this.heldBytes = 0;
    this.hasReads = this.isForAll = this.isUrgent = false;
    return isToAll ? null : this.partners;
  }

  /**
   * Records that the awaited round is complete.
   * @param others the voters that have completed it, without the leader. They are a whole majority if the leader's own
   *   disk is slower than theirs.
   */
  onComplete(others: readonly string[], now: number): void {
    const { last, beganAt } = this.awaited!;
    const hasEntries = last !== NO_INDEX;
    if (hasEntries) this.usualMs += LATEST_WEIGHT * (Math.min(now - beganAt, BATCH_MS) - this.usualMs);
    // A round of reads says nothing about the voters' disks, so it replaces only partners that have not responded.
    if (hasEntries || this.isLate || this.partners.length === 0) this.partners = others;
    this.awaited = this.following;
    this.following = null;
    this.isLate = false;
  }
}
