/**
 * Keeps `SCAN` complete across a change of the list of key groups. A cursor is a position on the ring, and such a
 * change may move keys from ahead of a cursor to behind it. So a scan whose cursor this node gave out before the change
 * starts over, which `SCAN` is allowed to do, since it may return a key several times.
 */

/** The most cursors that are remembered. The oldest is forgotten first. */
export const MAX_OPEN_CURSORS = 10_000;

export class OpenCursors {
  /** The cursors that have been given out and not used yet, each with true if keys have moved since. */
  private readonly cursors = new Map<number, boolean>();

  noteGiven(cursor: number): void {
    if (cursor === 0 || this.cursors.has(cursor)) return;
    if (this.cursors.size >= MAX_OPEN_CURSORS) this.cursors.delete(this.cursors.keys().next().value!);
    this.cursors.set(cursor, false);
  }

  /** Returns the position at which a scan with this cursor goes on. */
  positionOf(cursor: number): number {
    const isOutdated = this.cursors.get(cursor);
    this.cursors.delete(cursor);
    return isOutdated ? 0 : cursor;
  }

  onKeysMoved(): void {
    for (const cursor of this.cursors.keys()) this.cursors.set(cursor, true);
  }
}
