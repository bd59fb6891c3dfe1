/**
 * Chooses how to roll back a write that this node has applied but could not commit. The choice depends on whether a
 * replica may have the write (docs/internals/REPLICATION.md, "Three ways to roll back"). The functions are pure.
 */

/**
 * The three methods of rolling back a write:
 *
 * - `erase` restores the old value locally. The write's dot stays in the key's context, and the command runs again.
 * - `drop` discards the write and its dot, as a crash would. If a replica has the write after all, this node gets it
 *   back from there, so the command does not run again here.
 * - `undo-by-event` makes a compensating write, which is replicated like any other. The command runs again.
 */
export type WayBack = 'erase' | 'drop' | 'undo-by-event';

/** The facts about a command whose write must be rolled back although a replica may have accepted it. */
export interface DoubtfulWrite {
  /**
   * True if the command's keys have different home replicas. A node that has accepted the command has all of its
   * writes, but a compensating write might reach only some of those nodes.
   */
  readonly isSpread: boolean;
  /** True if the command was forwarded or belongs to a session. Its client may already have the reply from a replica. */
  readonly isNamed: boolean;
  /**
   * True if a replica is known to have the write. Compensating for a write that no other node has would act as a new
   * write on the other nodes.
   */
  readonly isTaken: boolean;
  /** True if the command has changed a library too. A replica that has the write keeps that change. */
  readonly hasAttachment: boolean;
}

export function mustBeDropped({ isSpread, isNamed, isTaken, hasAttachment }: DoubtfulWrite): boolean {
  return isSpread || isNamed || !isTaken || hasAttachment;
}

/**
 * Returns the method for rolling back the writes to one key.
 * @param isAnyDropped True if any of the commands that are rolled back together must be dropped. These commands have
 *   seen each other's writes, so none of them may then be undone by a compensating write.
 */
export function wayBack(mayBeAtReplica: boolean, isAnyDropped: boolean): WayBack {
  if (!mayBeAtReplica) return 'erase';
  return isAnyDropped ? 'drop' : 'undo-by-event';
}
