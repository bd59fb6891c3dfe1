/**
 * Keeps `SCAN` complete across a change of the list of key groups. A cursor is a position on the ring, and such a
 * change may move keys from ahead of a cursor to behind it. So a scan whose cursor this node gave out before the change
 * starts over, which `SCAN` is allowed to do, since it may return a key several times.
 */
import { breaks } from '../../base/planted-bugs.ts';

/** The most cursors that are remembered. The oldest is forgotten first. */
export const MAX_OPEN_CURSORS = 10_000;

export class OpenCursors {
  /** The cursors that have been given out and not used yet. Scans with the same `COUNT` get the same cursors. */
  private readonly cursors = new Map<number, { scans: number; isOutdated: boolean }>();

  /** Returns the position at which a scan with this cursor goes on. */
  positionOf(cursor: number): number {
    return this.cursors.get(cursor)?.isOutdated && !breaks.walksAcrossMove ? 0 : cursor;
  }

  /**
   * Records that a step has succeeded, and returns the cursor for its reply. That is `next`, or a slightly lower number
   * if `next` is an outdated cursor of another scan.
   * @param stride by how much `next` is lowered at a time
   * @param mayRepeat true if the step may be undone and run again, as in a script
   */
  advance(used: number, next: number, stride: number, mayRepeat: boolean): number {
    const { cursors } = this;
    const before = cursors.get(used);
    if (before !== undefined && !(mayRepeat && before.isOutdated) && --before.scans === 0) cursors.delete(used);
    while (next > stride && cursors.get(next)?.isOutdated) next -= stride;
    if (next === 0) return 0;
    const given = cursors.get(next) ?? { scans: 0, isOutdated: false };
    given.scans++;
    if (cursors.set(next, given).size > MAX_OPEN_CURSORS) cursors.delete(cursors.keys().next().value!);
    return next;
  }

  onKeysMoved(): void {
    for (const cursor of this.cursors.values()) cursor.isOutdated = true;
  }
}
