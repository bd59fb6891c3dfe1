/**
 * The lock on the keys whose rows are moving to other slots (`store/regroup`). A locked key that is not in memory is
 * never known to be missing, so whatever needs the key asks for a load, and that load waits for the lock.
 */
import type { KeyMove } from '../../ring/key-move.ts';
import { positionOf } from '../../ring/position.ts';

export class MoveLock {
  /** The move whose keys are locked, or null. */
  move: KeyMove | null = null;
  /** The move that has ended a short while ago, or null. Work in flight may still hold its keys' former slots. */
  recent: KeyMove | null = null;
  private waiting: (() => void)[] = [];

  has(key: string): boolean {
    return this.move?.moves(key) === true;
  }

  /** Returns true if a row must be ignored, because its key is locked or the row was read before it moved. */
  hidesRow({ pos, key }: { pos: number; key: string }): boolean {
    const { recent } = this;
    return this.has(key) || (recent?.moves(key) === true && pos === positionOf(recent.from.slotOf(key), key));
  }

  whenReleased(): Promise<void> {
    return new Promise((resolve) => this.waiting.push(resolve));
  }

  release(): void {
    [this.recent, this.move] = [this.move, null];
    for (const resolve of this.waiting.splice(0)) resolve();
  }
}
