/**
 * The dependencies and the statistics that anti-entropy, partition transfer, handoff and tombstone collection share.
 */
import type { BasicPorts } from '../../ports/clock.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import type { OtherSites } from '../events/other-sites.ts';
import type { Membership } from '../membership/membership.ts';
import type { Ring } from '../membership/ring-state.ts';
import type { KeyFetcher } from '../replication/key-fetcher.ts';
import type { StateTransfer } from '../replication/state-transfer.ts';
import type { MerkleTrees } from './merkle-trees.ts';

export interface RepairDeps extends BasicPorts {
  store: Store;
  trees: MerkleTrees;
  peers: Peers;
  ring: Ring;
  membership: Membership;
  fetcher: KeyFetcher;
  otherSites: () => OtherSites;
  stateTransfer: StateTransfer;
  rpc: Rpc;
  r: number;
  w: number;
  coordinates: (p: number) => boolean;
  /** Returns true if the node has missed many writes and is still catching up (`cluster/readiness/lagging-peers`). */
  isLagging: (id: string) => boolean;
  /** Returns true if this node's link to the node `id` is down but a third node reaches it (`readiness/dead-links`). */
  hasRelay: (id: string) => boolean;
  /** Returns true if this node is outside the layout, and has announced that it has keys to hand over. */
  hasAnnouncedKeys: () => boolean;
  /** Returns true if a command of this node holds or has requested any lease. */
  isLeasing: () => boolean;
  /** Returns true if data of any partition is in flight that may be old enough to resurrect a deleted key. */
  isBusy: () => boolean;
  /** Returns true if `isBusy` does, or if the partition is moving or has undelivered hints. */
  hasWork: (p: number) => boolean;
  /** Returns true if this node holds a lease on the key for a pending command. Such a key must not be handed off. */
  holdsLease: (place: KeyPlace) => boolean;
  /** The state of a change of the list of key groups (`cluster/list/list-changes`). */
  listChanges: {
    readonly isPlacementInDoubt: boolean;
    readonly isHandingOver: boolean;
    readonly spared: string | undefined;
  };
  /** Makes the peers refuse older copies of this node's files (`cluster/outdated-files`). */
  outdatedFiles: () => { raiseWatermark(allowedAgeMs: number): void; saveNow(): Promise<void> };
  /**
   * Returns the key groups (`cluster/consensus/groups`), whose replicated logs can keep a partition on this node or
   * resurrect a deleted key. This is a function because the groups are constructed after repair.
   */
  groups: () => {
    readonly all: readonly { readonly partition: number }[];
    keepsKeysOf(partition: number): boolean;
    isDelivering(partition: number, peer: Peer): boolean;
    mayBringBack(places: readonly KeyPlace[]): Promise<boolean[]>;
  };
}

/** Counters of repair work since this process started. */
export class RepairStats {
  rounds = 0;
  exchanges = 0;
  differences = 0;
  keys = 0;
  damaged = 0;
  bytes = 0;
  transferred = 0;
  strays = 0;
  reaped = 0;
}

/** The timeout of a repair RPC, in ms. */
export const CALL_MS = 5000;
/** The minimum age of a tombstone before it is collected, in ms. */
export const REAP_AGE_MS = 20_000;
