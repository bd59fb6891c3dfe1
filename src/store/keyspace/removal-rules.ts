/**
 * What a node must ask before it removes a key by itself, because the key has expired or memory is short. A removal
 * reaches every replica, so a node that does not know yet who else holds its keys removes nothing.
 */

export interface RemovalRules {
  /** May this node remove keys of the slot now? */
  mayRemove(slot: number): boolean;
  /** A key is removed this many ms after its deadline. */
  settleMs(): number;
  /** Others may still extend the slot's deadlines that are later than this. Until then those keys stay hidden. */
  heardUpTo(slot: number): number;
  /** Resolves when the replicas have this node's writes so far; null if there is nothing to wait for. */
  whenReplicated(): Promise<void> | null;
}

/** Nobody else has these keys, and there is only one clock. */
export const ALONE: RemovalRules = {
  mayRemove: () => true,
  settleMs: () => 0,
  heardUpTo: () => Number.POSITIVE_INFINITY,
  whenReplicated: () => null,
};

/** Others may have these keys, and can't be asked. Expired keys are hidden, and cold ones go to disk. */
export const REMOVES_NOTHING: RemovalRules = { ...ALONE, mayRemove: () => false, heardUpTo: () => 0 };
