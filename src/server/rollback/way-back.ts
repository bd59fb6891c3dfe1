/** How a write is taken back (docs/ARCHITECTURE.md, "When a write is refused"). Pure: facts go in, a decision comes out. */

/**
 * - `erase`: what it removed is back as it was, and its dot stays. It runs again.
 * - `drop`: it is lost as in a crash. If a node has it after all, it comes back from there. It does not run again.
 * - `undo-by-event`: an ordinary write reverses it at all replicas. It runs again.
 */
export type WayBack = 'erase' | 'drop' | 'undo-by-event';

/** A command whose write a replica may have. */
export interface DoubtfulWrite {
  /** Its keys have different homes. Who has taken it has all of it, and an event might reach only some of them. */
  readonly isSpread: boolean;
  /** Its origin may have heard of it from a replica, and answered its client. */
  readonly isForwarded: boolean;
  /** It is certain that a replica has it. An event for a write that nobody else has would be a write of its own. */
  readonly isTaken: boolean;
}

export function mustBeDropped({ isSpread, isForwarded, isTaken }: DoubtfulWrite): boolean {
  return isSpread || isForwarded || !isTaken;
}

/**
 * For the writes to one key.
 * @param isAnyDropped one of the commands that are taken back together must be dropped. The others have seen it, or it
 *   has seen them
 */
export function wayBack(mayBeAtReplica: boolean, isAnyDropped: boolean): WayBack {
  if (!mayBeAtReplica) return 'erase';
  return isAnyDropped ? 'drop' : 'undo-by-event';
}
