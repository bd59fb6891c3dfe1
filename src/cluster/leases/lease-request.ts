/**
 * The state of one attempt to acquire leases, at the node that runs a command over keys of several coordinators. A
 * lease gives that node exclusive use of another coordinator's keys for a short time. `leases.ts` has the protocol. Any
 * such command is called a *transaction* here, whether it is an EXEC, a script or a plain multi-key command.
 */
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Peer } from '../bus/peers.ts';
import type { Delta } from '../replication/delta.ts';
import { type Claim, nameOf } from './lock-table.ts';

/** A transaction's time limits grow by one second for every this many keys. */
const KEYS_PER_SECOND = 2000;
/** The most seconds that are added to a time limit. The number must fit into six bits of `ASK_LEASE`. */
const MAX_EXTRA_SECONDS = 63;

/** The keys that a transaction needs. Each key is in one list only. */
export interface LeasePlan {
  /** The keys that this node coordinates itself. */
  readonly own: readonly KeyPlace[];
  /** The keys to lease, by the peer that coordinates them. */
  readonly grantedKeys: ReadonlyMap<Peer, readonly KeyPlace[]>;
  /** The timestamp of the transaction's first attempt, or 0 if this is the first. Older transactions win conflicts. */
  readonly age: number;
  /**
   * True if a refused lease should abort the attempt, so that it is retried. This is set during a handover, when
   * another node will soon be able to grant the lease (`cluster/readiness/handover`).
   */
  readonly needsAllGrants?: boolean;
  /**
   * True if the attempt is aborted rather than loading or sending large keys. A lease brings each key to its holder,
   * which a command such as DEL can avoid by running in parts.
   */
  readonly onlyIfSmall?: boolean;
  /** True if other readers may lease the keys at the same time. */
  readonly isShared?: boolean;
  /**
   * Returns the keys that must now be read from R replicas before the command can run.
   * @param unleased the keys for which no lease was granted
   */
  readonly toRead: (unleased: readonly KeyPlace[]) => readonly KeyPlace[];
  /** Is called with all keys before those on disk are loaded. If its result rejects, the attempt fails. */
  readonly checkLoad?: (places: readonly KeyPlace[]) => Promise<void> | null;
  readonly read: (places: readonly KeyPlace[]) => Promise<unknown>;
}

/** Reports the outcome of `acquireKeys`. Exactly one callback is called, once, and never from within `acquireKeys`. */
export interface AcquireCallbacks {
  /**
   * Is called when the transaction holds its keys and has their latest state. The command must run now or not at all.
   */
  onReady(request: LeaseRequest): void;
  /** Is called when the attempt was aborted before the command ran. The caller may try again. */
  onPutBack(request: LeaseRequest): void;
  /** Is called when the keys could not be read. */
  onError(error: unknown): void;
}

/** A peer from which the transaction has requested a lease. */
interface Grantor {
  readonly peer: Peer;
  readonly places: readonly KeyPlace[];
  /** For each key, the state that the grantor has and this node lacked. The list is null until the grantor responds. */
  deltas: (Delta | null)[] | null;
  /** Each key's flags for OBJECT ENCODING (`Keyspace.encodingFlags`). The list is empty if the grantor sent none. */
  encodings: number[];
  isPinned: boolean;
}

/** One attempt of a transaction to acquire its keys, at the node that runs the transaction. */
export class LeaseRequest {
  readonly number: number;
  readonly age: number;
  readonly plan: LeasePlan;
  readonly callbacks: AcquireCallbacks;
  readonly grantors = new Map<Peer, Grantor>();
  /** The keys for which no lease was granted, because their coordinator refused or was unreachable. */
  readonly unleased: KeyPlace[] = [];
  /** In a cache, the keys of which this node had no copy before, each with the hash of the granted context. */
  readonly borrowed: [KeyPlace, number][] = [];
  /** The transaction's claim on the keys that this node coordinates, or null if it has made none. */
  claim: Claim | null = null;
  /**
   * When the current step times out: first the wait for the grantors, and after pinning the time to run the command.
   */
  until: number;
  /** Lets the cache unload the transaction's keys again. It is null while they are not kept in memory. */
  allowUnloading: (() => void) | null = null;
  /** True once the lease requests have been sent. */
  isAsked = false;
  isReady = false;
  /** True while the grantors' state is being merged, or keys are being read from their replicas. */
  isReading = false;
  isPinning = false;
  /** True once the keys have been given back, because the command has finished or the attempt was aborted. */
  isOver = false;
  /** True if the attempt was aborted because a grantor has too many leases, or this node too many writes in flight. */
  isOverloaded = false;
  /** True if the attempt was aborted because of `LeasePlan.onlyIfSmall`. */
  isTooLarge = false;
  /**
   * The extra time that a transaction with many keys gets, here and at its grantors, in ms. It is a multiple of 1000.
   */
  readonly extraMs: number;
  private leasedNames: Set<string> | null = null;

  constructor(number: number, plan: LeasePlan, age: number, callbacks: AcquireCallbacks, until: number) {
    this.number = number;
    this.plan = plan;
    this.age = age;
    this.callbacks = callbacks;
    let keys = plan.own.length;
    for (const places of plan.grantedKeys.values()) keys += places.length;
    this.extraMs = 1000 * Math.min(MAX_EXTRA_SECONDS, Math.floor(keys / KEYS_PER_SECOND));
    this.until = until + this.extraMs;
  }

  /** Returns true if the transaction needs a lease on this key from another node. */
  asksFor(place: KeyPlace): boolean {
    this.leasedNames ??= new Set([...this.plan.grantedKeys.values()].flat().map(nameOf));
    return this.leasedNames.has(nameOf(place));
  }
}
