/**
 * Second runs of commands whose replies were taken back (`replica-acks`), in the order of the first runs.
 *
 * A command that runs again may have to wait, for example for a read from other replicas. Commands behind it that touch
 * one of its keys wait as well, both second runs and new commands. The parts of a second run, and a third run, already
 * have their turn and must not wait behind it.
 */
import { assert } from '../../base/assert.ts';

interface Rerun {
  readonly slots: ReadonlySet<number>;
  /** Null once it has begun. */
  run: (() => void) | null;
}

export class Reruns {
  private readonly queue: Rerun[] = [];
  private waiting: { slot: number; tell: () => void }[] = [];

  /**
   * Runs a command as soon as all earlier ones that share a slot with it are over.
   * @param run receives a function to be called when its reply is there
   */
  add(slots: readonly number[], run: (over: () => void) => void): void {
    const entry: Rerun = { slots: new Set(slots), run: () => run(() => this.onRerunOver(entry)) };
    this.queue.push(entry);
    this.startReady();
  }

  /** Is something on this slot running again, or waiting to? */
  isBusy(slot: number): boolean {
    return this.queue.length > 0 && this.queue.some((x) => x.slots.has(slot));
  }

  /** Calls back when nothing on the slot is. */
  wait(slot: number, tell: () => void): void {
    this.waiting.push({ slot, tell });
  }

  private startReady(): void {
    const busy = new Set<number>();
    for (const entry of this.queue.slice()) {
      const { run, slots } = entry;
      if (run !== null && ![...slots].some((slot) => busy.has(slot))) {
        entry.run = null;
        run();
      }
      for (const slot of slots) busy.add(slot);
    }
  }

  private onRerunOver(entry: Rerun): void {
    const at = this.queue.indexOf(entry);
    assert(at >= 0 && entry.run === null, 'a second run ends once, and after it has begun');
    this.queue.splice(at, 1);
    // its reply is being sent at the moment: nothing may run in the middle of that
    queueMicrotask(() => this.advance());
  }

  private advance(): void {
    this.startReady();
    const { waiting } = this;
    this.waiting = [];
    for (const w of waiting) {
      if (this.isBusy(w.slot)) this.waiting.push(w);
      else w.tell();
    }
  }
}
