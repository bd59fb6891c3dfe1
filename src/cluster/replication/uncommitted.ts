/**
 * Tracks which hash slots have writes or reads that replicas have not confirmed yet. A *conditional* write, whose reply
 * depends on the old value, may still be refused and undone, and a read may have to run again. Until then, no other
 * node may build on the result.
 *
 * The operations of one tick form a quorum batch, and batches are decided in order, so it is enough to keep the number
 * of each slot's last batch. Every command checks this, so a check is at most two array lookups. The first array has
 * one entry per *stretch* (16 adjacent slots), and is small enough to stay in the processor's cache.
 */
import { SLOTS, STRETCHES, stretchOf } from '../../ring/slots.ts';

/** The mask for the low bits of a quorum batch's number that are kept for each slot. */
const BATCH_NUMBER_MASK = 0xffff;

/** Returns the writes that wait for the log of the slot's key group, or undefined if the slot is in no key group. */
export type UndecidedWritesOf = (slot: number) => { hasWrites: boolean; whenDecided(): Promise<unknown> } | undefined;

export class UncommittedWrites {
  private readonly inLog: UndecidedWritesOf | null;
  /** The number of the newest quorum batch with a recorded read or write. */
  private newestBatch = 0;
  /** The number up to which all quorum batches are decided. */
  private decidedUpTo = 0;
  /** The last batch with a conditional write, for each stretch of slots. `openBits` has its low bits for each slot. */
  private readonly openUntil = new Float64Array(STRETCHES);
  private readonly openBits = new Uint16Array(SLOTS);
  /** The last batch with a read that replicas compare, for each stretch. `readBits` has its low bits for each slot. */
  private readonly readUntil = new Float64Array(STRETCHES);
  private readonly readBits = new Uint16Array(SLOTS);
  /** The slots whose undecided writes are likely to be undone (see `markDoubtful`). */
  private readonly doubtful = new Set<number>();
  /** The slots with refused writes that are not undone yet, each with a promise for the end of the undo. */
  private readonly settling = new Map<number, Promise<void>>();
  /** The callbacks that wait for quorum batch `n` to be decided. */
  private watchers: { n: number; resolve: () => void }[] = [];

  /** @param inLog Finds the undecided writes of key groups. Null if there are no key groups. */
  constructor(inLog: UndecidedWritesOf | null = null) {
    this.inLog = inLog;
  }

  /** Records that this tick's quorum batch, number `n`, has a conditional write to a key of the slot. */
  noteWrite(slot: number, n: number): void {
    // With no earlier write undecided, this write is based on all state received so far, so the slot is not doubtful.
    if (this.doubtful.size > 0 && this.undecidedWriteBatch(slot) === 0) this.doubtful.delete(slot);
    this.newestBatch = n;
    this.openUntil[stretchOf(slot)] = n;
    this.openBits[slot] = n & BATCH_NUMBER_MASK;
  }

  /** Returns the number of the last batch with a conditional write to the slot, or 0 if that batch is decided. */
  private undecidedWriteBatch(slot: number): number {
    if (this.openUntil[stretchOf(slot)] <= this.decidedUpTo) return 0;
    return this.undecidedBatchWithBits(this.openBits[slot]);
  }

  /** Returns the number of the newest batch that has these low bits, or 0 if that batch is decided. */
  private undecidedBatchWithBits(bits: number): number {
    // An old batch may have the same low bits as a recent one. That only makes a command wait briefly without need.
    const n = this.newestBatch - ((this.newestBatch - bits) & BATCH_NUMBER_MASK);
    return n > this.decidedUpTo ? n : 0;
  }

  /** Records that this tick's quorum batch, number `n`, has a read of the slot that replicas will compare. */
  noteRead(slot: number, n: number): void {
    this.newestBatch = n;
    this.readUntil[stretchOf(slot)] = n;
    this.readBits[slot] = n & BATCH_NUMBER_MASK;
  }

  /** Returns true if the slot has an undecided read, which may have to run again. */
  isRead(slot: number): boolean {
    return this.readUntil[stretchOf(slot)] > this.decidedUpTo && this.undecidedBatchWithBits(this.readBits[slot]) !== 0;
  }

  /**
   * Marks the slot's undecided writes as likely to be undone, so that no further write builds on them. This happens,
   * for example, when another node's write changes a key of the slot.
   */
  markDoubtful(slot: number): void {
    if (this.undecidedWriteBatch(slot) !== 0) this.doubtful.add(slot);
  }

  /** Returns true if the slot has a write that is likely to be undone, or is being undone. */
  isDoubtful(slot: number): boolean {
    if (this.doubtful.size > 0 && this.doubtful.has(slot) && this.undecidedWriteBatch(slot) !== 0) return true;
    return this.isSettling(slot);
  }

  /** Returns true if this node has a write to a key of the slot that may still be undone. */
  isOpen(slot: number): boolean {
    return this.undecidedWriteBatch(slot) !== 0 || this.isSettling(slot) || this.inLog?.(slot)?.hasWrites === true;
  }

  /** Returns true if this node has any write outside the key groups that may still be undone. */
  isAnyOpen(): boolean {
    return this.settling.size > 0 || this.openUntil.some((n) => n > this.decidedUpTo);
  }

  /** Returns true if a write to a key of the slot has been refused and is not undone yet. */
  isSettling(slot: number): boolean {
    return this.settling.size > 0 && this.settling.has(slot);
  }

  /** Marks the slot as having refused writes until `settled` resolves, which means that they are undone. */
  holdUntilUndone(slot: number, settled: Promise<void>): void {
    const all = this.settling.has(slot) ? Promise.all([this.settling.get(slot), settled]).then(() => {}) : settled;
    this.settling.set(slot, all);
    void all.then(() => {
      if (this.settling.get(slot) === all) this.settling.delete(slot);
    });
  }

  /** Resolves when all writes to the slot so far are decided, and the failed ones are undone. */
  async whenDecided(slot: number): Promise<void> {
    await (this.inLog?.(slot)?.whenDecided() ?? this.whenAnswered(slot));
    await this.settling.get(slot);
  }

  /** Resolves when the replicas have accepted or refused all conditional writes to the slot so far. */
  whenAnswered(slot: number): Promise<void> {
    return this.whenQuorumBatchDecided(this.undecidedWriteBatch(slot));
  }

  whenQuorumBatchDecided(n: number): Promise<void> {
    return n <= this.decidedUpTo ? Promise.resolve() : new Promise((resolve) => this.watchers.push({ n, resolve }));
  }

  /** Records that all quorum batches up to number `upTo` are decided. */
  markDoneUpTo(upTo: number): void {
    this.decidedUpTo = upTo;
    if (this.doubtful.size > 0)
      for (const slot of this.doubtful) if (this.undecidedWriteBatch(slot) === 0) this.doubtful.delete(slot);
  }

  /** Runs the callbacks whose quorum batches have been decided. */
  notifyWatchers(): void {
    if (this.watchers.length === 0) return;
    const due = this.watchers.filter((x) => x.n <= this.decidedUpTo);
    this.watchers = this.watchers.filter((x) => x.n > this.decidedUpTo);
    for (const { resolve } of due) resolve();
  }
}
