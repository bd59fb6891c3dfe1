/**
 * Schedules the second runs of commands that were rolled back (`rollbacks.ts`), so that commands on the same hash
 * slot run in their original order.
 *
 * A rerun may have to wait, for example for a quorum read. Later reruns and new commands on any of its slots then wait
 * behind it. The parts of a split rerun, and a third run of the same command, bypass this queue: they would otherwise
 * wait for the rerun that they belong to.
 */
import { assert } from '../../base/assert.ts';

interface Rerun {
  readonly n: number;
  readonly slots: readonly number[];
  /** The number of earlier reruns that must still finish before this rerun starts. */
  awaited: number;
  /** The later reruns that wait for this rerun. Null once this rerun has finished. */
  followers: Rerun[] | null;
  readonly run: () => void;
}

export class Reruns {
  /** The latest rerun on each slot. It finishes after all other reruns on that slot. */
  private readonly latest = new Map<number, Rerun>();
  /** The reruns that are free to start but have not started yet. */
  private readonly ready: Rerun[] = [];
  private count = 0;
  private waiting: { slot: number; callback: () => void }[] = [];

  /**
   * Runs a command as soon as all earlier reruns that share a slot with it have finished.
   * @param run Starts the command. It receives a callback, which it must call when the command has replied.
   */
  add(slots: readonly number[], run: (over: () => void) => void): void {
    const earlier = new Set(slots.flatMap((slot) => this.latest.get(slot) ?? []));
    const entry: Rerun = {
      n: ++this.count,
      slots,
      awaited: earlier.size,
      followers: [],
      run: () => run(() => this.onRerunOver(entry)),
    };
    for (const other of earlier) other.followers!.push(entry);
    for (const slot of slots) this.latest.set(slot, entry);
    if (earlier.size === 0) this.ready.push(entry);
    this.startReady();
  }

  /** Returns true if a rerun on this slot is running or queued. */
  isBusy(slot: number): boolean {
    return this.latest.size > 0 && this.latest.has(slot);
  }

  /** Registers a callback for when a busy slot has no more reruns. */
  wait(slot: number, callback: () => void): void {
    this.waiting.push({ slot, callback });
  }

  private startReady(): void {
    for (const { run } of this.ready.splice(0).sort((a, b) => a.n - b.n)) run();
  }

  private onRerunOver(entry: Rerun): void {
    const { followers } = entry;
    assert(followers !== null && entry.awaited === 0, 'a rerun finishes exactly once, and only after it has started');
    entry.followers = null;
    for (const slot of entry.slots) if (this.latest.get(slot) === entry) this.latest.delete(slot);
    for (const next of followers) if (--next.awaited === 0) this.ready.push(next);
    // The finished rerun's reply is being sent right now, and no command may run in the middle of that.
    queueMicrotask(() => this.advance());
  }

  private advance(): void {
    this.startReady();
    const { waiting } = this;
    this.waiting = [];
    for (const waiter of waiting) {
      if (this.isBusy(waiter.slot)) this.waiting.push(waiter);
      else waiter.callback();
    }
  }
}
