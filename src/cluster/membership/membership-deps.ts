/** What `Membership` and its parts get from the rest of the node. */

import type { BasicPorts } from '../../ports/clock.ts';
import type { Store } from '../../store/store.ts';
import type { Bus } from '../bus/bus.ts';
import type { Peers } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import type { OwnAddress } from '../discovery/own-address.ts';
import type { Seeds } from '../discovery/seeds.ts';
import type { OtherSites } from '../events/other-sites.ts';

/** Neutralizes this node's past flushes and library deletions, which could otherwise delete other nodes' data. */
export interface ClusterPast {
  /**
   * Applies the flush floors in `first`, and then resets all floors to zero. Resolves with the floors as they were
   * before the reset, indexed by database.
   */
  liftFloors(first?: readonly number[]): Promise<number[]>;
  /** Forgets which function libraries were deleted, and lets other nodes' libraries win over this node's. */
  yieldFunctions(): Promise<void>;
}

export interface MembershipOptions {
  autoJoin: boolean;
  /**
   * The fewest nodes, of this node and its seeds, that may found a cluster without an operator, or 0 for all seeds.
   */
  founders: number;
  host: string;
  zone: string;
  weight: number;
  /** Returns the value of `cluster-n`. The N that is in effect is `Ring.n`. */
  n: () => number;
  /** The write quorum W: the number of nodes that must have a write before it is acknowledged. */
  w: number;
  /** Returns how long a member may be unreachable before it is expelled, in ms. 0 disables expulsion. */
  tombstoneGrace: () => number;
}

export interface MembershipDeps extends BasicPorts {
  store: Store;
  bus: Bus;
  peers: Peers;
  rpc: Rpc;
  ownAddress: OwnAddress;
  seeds: Seeds;
  past: ClusterPast;
  /** Returns the fewest nodes that have an acknowledged write. */
  writeMin: () => number;
  /** Returns `Standing.listStage`. */
  listStage: () => number;
  /** Returns why a node that replaces no member is not admitted yet, or '' (`cluster/colocation/colocator`). */
  whyGrowthWaits: () => string;
  /** Returns the other sites, which are opened after the cluster. */
  otherSites: () => OtherSites;
  /**
   * Begins a generation above `generation`, with a new actor id for this node's writes. Called when peers know a later
   * generation of this node. Resolves when the attempt has ended, whether or not it succeeded.
   */
  renewGeneration: (generation: number) => Promise<void>;
}
