/**
 * What a node must ask before it removes a key by itself, because the key has expired or memory is short. A removal
 * reaches every replica, so a node that does not know yet who else holds its keys removes nothing.
 */

export interface RemovalRules {
  /** May this node remove keys of the slot now? */
  mayRemove(slot: number): boolean;
  /** A key is removed this many ms after its deadline. */
  settleMs(): number;
  /** Other sites may still extend the slot's deadlines that are later than this. Until then those keys stay hidden. */
  sitesHeardUpTo(slot: number): number;
  /** The same for members. */
  membersHeardUpTo(slot: number): number;
  /** Is this node on the one side of any cut that may do for the slot what only one may do? */
  leads(slot: number): boolean;
  /** This node has the writes of everybody up to this time, and they have its own (`cluster/contact`). */
  exchangedUpTo(): number;
  /** Nothing is under way any more that is concurrent with a write from before this time. */
  horizon(): number;
  /** Resolves when the replicas have this node's writes so far; null if there is nothing to wait for. */
  whenReplicated(): Promise<void> | null;
}

/** Nobody else has these keys, and there is only one clock. */
export const ALONE: RemovalRules = {
  mayRemove: () => true,
  settleMs: () => 0,
  sitesHeardUpTo: () => Number.POSITIVE_INFINITY,
  membersHeardUpTo: () => Number.POSITIVE_INFINITY,
  leads: () => true,
  exchangedUpTo: () => 0,
  horizon: () => 0,
  whenReplicated: () => null,
};

/** Others may have these keys, and can't be asked. Expired keys are hidden, and cold ones go to disk. */
export const REMOVES_NOTHING: RemovalRules = { ...ALONE, mayRemove: () => false, sitesHeardUpTo: () => 0 };
