/**
 * The conditions that a node checks before it removes a key on its own initiative, by expiry or eviction. The cluster
 * layer implements this interface, because the store cannot import that layer.
 *
 * A removal is replicated to every replica. So a node that does not yet know which other nodes hold its keys removes
 * nothing.
 */

export interface RemovalRules {
  /** Returns true if this node may remove keys of the slot now. */
  mayRemove(slot: number): boolean;
  /** Returns the grace period in ms between a key's expiry time and its removal. */
  settleMs(): number;
  /** Returns the time in ms between a key's expiry time and its event `expired`. It is at most `settleMs`. */
  announceMs(): number;
  /**
   * Returns the time up to which this node has received the other sites' writes to the slot. A key that expired later
   * is hidden but not removed, because another site may have extended its TTL.
   */
  sitesHeardUpTo(slot: number): number;
  /**
   * Returns the time up to which this node has received the other members' writes to the slot. A key that expired later
   * is hidden but not removed, because another member may have extended its TTL.
   */
  membersHeardUpTo(slot: number): number;
  /**
   * Returns true if this node may do work for the slot that at most one side of a network partition may do, such as a
   * forced fold of string edits.
   */
  leads(slot: number): boolean;
  /**
   * Returns the time up to which this node has received the writes of all members and sites, and they have received
   * this node's writes (`cluster/contact`).
   */
  exchangedUpTo(): number;
  /** Returns the time before which writes are causally stable: no write concurrent with them is still in flight. */
  horizon(): number;
  /**
   * Returns a promise that resolves when the replicas have acknowledged this node's writes so far, or null if there is
   * nothing to wait for.
   */
  whenReplicated(): Promise<void> | null;
}

/** The rules for a standalone node. It has no replicas and no clock skew to allow for, so it removes keys at once. */
export const ALONE: RemovalRules = {
  mayRemove: () => true,
  settleMs: () => 0,
  announceMs: () => 0,
  sitesHeardUpTo: () => Number.POSITIVE_INFINITY,
  membersHeardUpTo: () => Number.POSITIVE_INFINITY,
  leads: () => true,
  exchangedUpTo: () => 0,
  horizon: () => 0,
  whenReplicated: () => null,
};

/**
 * The rules for a node whose keys may have replicas that it cannot consult. Expired keys are only hidden, and cold keys
 * are unloaded to disk instead of being evicted.
 */
export const REMOVES_NOTHING: RemovalRules = { ...ALONE, mayRemove: () => false, sitesHeardUpTo: () => 0 };
