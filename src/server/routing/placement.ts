/**
 * Decides where a command runs, as a pure function of facts about its keys and its client. `router` collects the facts
 * and acts on the decision. The facts are bit flags in one number, because this code runs for every command and must
 * not allocate.
 */

/** Fact: this node coordinates all keys of the command. */
export const OWN = 1;
/**
 * Fact: the command must run on this node whoever coordinates, for example because it was forwarded here or is a rerun.
 */
export const PINNED = 2;
/** Fact: this node is in sync with the partitions of all the keys, so it can't have missed a write to them. */
export const IN_SYNC = 8;
/** Fact: the command's keys have just been read from R replicas. */
export const FRESH = 16;
/** Fact: this node's copy has proved insufficient for the command, so a quorum read is needed even if it is in sync. */
export const DOUBTED = 64;
/**
 * Fact: this node is not a home replica of the key, but the command (such as a plain SET) does not need the old value.
 */
export const TAKEN_ANYWHERE = 128;
/** Fact: the command only reads, and this node may serve it as one of the replicas. */
export const REPLICA = 256;
/** Fact: other nodes coordinate some of the command's keys, and it holds no leases yet. */
export const LACKS_KEYS = 1024;

/** Decision: run the command on this node now. */
export const RUN = 0;
/** Decision: read the keys from R replicas, and then run the command on this node. */
export const READ_FIRST = 1;
/** Decision: acquire leases on the keys that other nodes coordinate, and then run the command on this node. */
export const ACQUIRE = 2;
/** Decision: serve the read from this node's copy, and compare that copy with other replicas before replying. */
export const ANSWER_AS_REPLICA = 3;
/** Decision: forward the command to the coordinator of its keys. */
export const FORWARD = 4;

export type Placement = typeof RUN | typeof READ_FIRST | typeof ACQUIRE | typeof ANSWER_AS_REPLICA | typeof FORWARD;

export function placementOf(facts: number): Placement {
  if ((facts & (OWN | PINNED)) !== 0) {
    if ((facts & LACKS_KEYS) !== 0) return ACQUIRE;
    if ((facts & FRESH) !== 0) return RUN;
    if ((facts & (OWN | IN_SYNC | DOUBTED)) === (OWN | IN_SYNC)) return RUN;
    // No home replica is reachable. A plain write is accepted anyway, and handed off to the home replicas later.
    if ((facts & (OWN | TAKEN_ANYWHERE)) === (OWN | TAKEN_ANYWHERE)) return RUN;
    return READ_FIRST;
  }
  return (facts & REPLICA) !== 0 ? ANSWER_AS_REPLICA : FORWARD;
}

/** Returns true if this node runs the command in the coordinator's role, and has no leases left to acquire for it. */
export function runsAsCoordinator(where: Placement): boolean {
  return where === RUN || where === READ_FIRST;
}
