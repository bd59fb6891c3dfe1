/**
 * The data types of quorum replication. A *quorum batch* holds the operations of one tick (one turn of the event loop),
 * whose replies wait together for acknowledgements from replicas. A *replica set* lists the nodes that receive an
 * operation, and how many must acknowledge it.
 *
 * `cluster/replication/replicator` fills and sends the batches, and `write-quorum` counts their acknowledgements.
 */
import type { Peer } from '../bus/peers.ts';

/**
 * A requirement that `need` of the `peers` acknowledge an operation. While a partition moves, a write has one quota
 * among the old home replicas and one among the new. `durable-writes` adds another quota.
 */
export interface Quota {
  readonly peers: readonly Peer[];
  readonly need: number;
  /** For each of `peers`, the home replica that it replaces as a fallback, or null if it is not a fallback. */
  readonly fallbackFor: readonly (Peer | null)[];
  /** True if the peers must fsync the write (`durable-writes`). The operation fails if such a quota is not met. */
  readonly durable: boolean;
}

/** The peers that receive an operation, and the quotas they must meet. Operations with the same nodes share one set. */
export interface ReplicaSet {
  /** The peers to which the operation is sent. */
  readonly targets: readonly Peer[];
  /** For a read, the replicas to which it is hedged if the targets are slow. Empty for a write. */
  readonly spares: readonly Peer[];
  /** For each of `targets`, the id of the home replica that it replaces as a fallback, or null. */
  readonly hintFor: readonly (string | null)[];
  readonly quotas: readonly Quota[];
  /** The number of copies that this node itself contributes: 0 or 1. */
  readonly ownCopies: number;
  /** The targets that must fsync a write before they acknowledge it as stored. */
  readonly durable: readonly Peer[];
  /**
   * True if the set has fallbacks and is for conditional writes, whose replies depend on the old value. A fallback then
   * counts only once its home replica has failed to respond. Suspecting the home replica is not enough, because other
   * coordinators may still reach it.
   */
  readonly conditional: boolean;
  /** True if the set is for reads. A replica whose disk is full still compares those. */
  readonly isForReads: boolean;
  /** The minimum number of copies. With fewer, the operation fails. */
  readonly min: number;
  /** The ids of replicas that are not sent the write, or that this node replaces. This node stores hints for them. */
  readonly absentOwners: readonly string[];
  /** The number of the last quorum batch to which this set was added, so that it is not added twice. */
  quorumBatch: number;
}

/** Returns a replica set without peers, for operations that need no acknowledgement. */
export function emptyReplicaSet(): ReplicaSet {
  return {
    targets: [],
    spares: [],
    hintFor: [],
    quotas: [],
    durable: [],
    absentOwners: [],
    ownCopies: 1,
    conditional: false,
    isForReads: false,
    min: 1,
    quorumBatch: 0,
  };
}

export class QuorumBatch {
  /** The batch's number. A node numbers its batches consecutively from 1. */
  readonly n: number;
  /** The peers that were sent a frame of this batch. */
  readonly peers: Peer[] = [];
  /** For each of `peers`, the sequence number of its last frame of this batch. */
  readonly seqs: number[] = [];
  readonly replicaSets: ReplicaSet[] = [];
  /** The total size of the batch's write records, in bytes. */
  bytes = 0;
  /** True if the batch has a write that a full disk must refuse, and false if it has only others. Null without writes. */
  addsData: boolean | null = null;
  /** The peers that have applied none of the batch's writes, because their disks are full or fail. */
  skippedBy: Peer[] | null = null;
  /** The number of operations so far. An operation's number is its index in `table`. */
  opCount = 0;
  /** True once it is final which of the batch's writes are committed and which are undone. */
  isDecided = false;
  /** True once the batch is decided and the replicas have stored it, so that its replies may be sent. */
  isDone = false;
  /** True if the batch has a write that is rolled back unless another node accepts it. */
  mayDrop = false;
  /** True if an operation has side effects to publish when the batch is done (`Operation.effects`). */
  hasEffects = false;
  /** The monotonic time in ms from which the batch also needs the replicas whose frames are unawaited (`partners`). */
  lateAt = Number.POSITIVE_INFINITY;
  /** The replica sets for which a client's `TIMEOUT` has passed. The batch no longer waits for their peers. */
  expiredSets: ReplicaSet[] | null = null;
  /** The replica sets that had missed their quorum when the batch was decided. */
  missedSets: ReplicaSet[] | null = null;
  /** The spare replicas to which reads were hedged because a target was late. */
  hedges: Peer[] | null = null;
  /** The refusals of writes, until it is decided whether those writes are committed or undone. */
  refusals: Refusal[] | null = null;
  /** The refusals by operation number, once the refused writes are decided. */
  refusalsByOp: Map<number, Refusal[]> | null = null;
  /**
   * Deferred decisions. Each runs once the peers have responded to the batch `upTo`, and before this batch is decided.
   */
  doubts: { upTo: QuorumBatch; decide: () => void }[] | null = null;
  /** The table of operations that the `QuorumBatchOwner` keeps for this batch. The replicator does not read it. */
  table: unknown = null;

  constructor(n: number) {
    this.n = n;
  }
}

/**
 * A replica's refusal of a write: it had newer state than a conditional write was based on, or had fenced the command.
 */
export interface Refusal {
  readonly op: number;
  readonly peer: Peer;
  readonly db: number;
  readonly key: string;
}
