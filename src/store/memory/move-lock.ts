/**
 * The lock on the keys whose rows are moving to other slots (`store/regroup`). A locked key that is not in memory is
 * never known to be missing, so whatever needs the key asks for a load, and that load waits for the lock.
 */
import type { KeyGroups } from '../../ring/key-groups.ts';
import type { KeyMove } from '../../ring/key-move.ts';
import { positionOf } from '../../ring/position.ts';

/** The most moves that are remembered. One change of the list takes two moves, which follow each other at once. */
const RECENT_MOVES = 64;

export class MoveLock {
  /** The move whose keys are locked, or null. */
  move: KeyMove | null = null;
  /** The moves that have ended a short while ago, or null. Work in flight may still hold their keys' former slots. */
  recent: readonly KeyMove[] | null = null;
  private waiting: (() => void)[] = [];

  has(key: string): boolean {
    return this.move?.moves(key) === true;
  }

  /** Returns true if a row must be ignored, because its key is locked or the row was read before it moved. */
  hidesRow({ pos, key }: { pos: number; key: string }): boolean {
    const { recent } = this;
    if (this.has(key)) return true;
    if (recent === null) return false;
    const isPlacedBy = (list: KeyGroups) => pos === positionOf(list.slotOf(key), key);
    return !isPlacedBy(recent.at(-1)!.to) && recent.some(({ from }) => isPlacedBy(from));
  }

  whenReleased(): Promise<void> {
    return new Promise((resolve) => this.waiting.push(resolve));
  }

  release(): void {
    this.recent = [...(this.recent ?? []), this.move!].slice(-RECENT_MOVES);
    this.move = null;
    for (const resolve of this.waiting.splice(0)) resolve();
  }
}
