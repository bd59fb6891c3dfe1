/**
 * The interface through which a cluster uses other *sites*, which are clusters in other data centres with which it
 * replicates asynchronously. `src/sites` implements it. `NO_OTHER_SITES` is used where there are none.
 */
import type { Tombstone } from '../../store/tombstones.ts';
import type { Peer } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';

/** A batch of writes that are committed together when their quorum is reached (`cluster/quorum/quorum-batch`). */
export interface QuorumBatch {
  readonly isDone: boolean;
}

export interface RecordFeed {
  /**
   * Queues the write record in `buf[start, end)`, which this node has produced, for the other sites.
   * @param quorumBatch the batch that must be done before the write is committed, or null if it is committed already
   */
  add(slot: number, buf: Buffer, start: number, end: number, quorumBatch: QuorumBatch | null): void;
}

/** A node that can be asked for its time (`cluster/health/clock-vote`). */
export interface Voter {
  readonly peer: Peer;
  readonly rpc: Rpc;
}

export interface OtherSites {
  /** The ids of the members of all other sites. */
  readonly members: readonly string[];
  /** Returns the nodes of other sites that can be asked for their time now. */
  voters(): Voter[];
  /** True if this node's data may also be in another site, now or later. */
  readonly mayExist: boolean;
  /** A hash of the list of sites, which changes when a site is linked or forgotten. */
  readonly listHash: number;
  /** The ids of the sites whose writes have not arrived here for seconds, or which lack this node's writes. */
  readonly apart: readonly string[];
  /** True if data that could resurrect a deleted key may be in flight between sites. */
  readonly hasWork: boolean;
  /** True while this node compares a partition with another site, and so may merge its keys at any time. */
  readonly isExchanging: boolean;
  /** True if this node has no link to another site now. */
  readonly isUnlinked: boolean;
  readonly feed: RecordFeed | null;
  /** Returns true if this cluster may merge into the cluster with the given id. */
  mayMergeInto(clusterId: string): boolean;
  /** Returns true if this site is the one that removes the partition's expired keys and tombstones. */
  leads(p: number): boolean;
  /**
   * Returns the time up to which no other site can still extend the expiry of the partition's keys, in ms since 1970.
   */
  expiresUpTo(p: number): number;
  /** Asks the other sites whether each tombstone may be removed. Rejects if a site cannot be reached. */
  askTombstones(p: number, list: readonly Tombstone[]): Promise<boolean[]>;
  dropTombstones(p: number, list: readonly Tombstone[]): void;
  /**
   * Called when a key of the partition was changed by a member's state, as in a repair, and not by a new write record.
   */
  onLateWrite(p: number): void;
  /** Called with the flush floors that a client of this node has raised, by database. */
  onOwnFlush(floors: readonly number[]): void;
  /** Returns true if a site has made one of the flushes after it was forgotten. The member `from` then stays out. */
  barsFloors(floors: readonly number[], from?: Peer): boolean;
}

export const NO_OTHER_SITES: OtherSites = {
  members: [],
  voters: () => [],
  mayExist: false,
  listHash: 0,
  apart: [],
  hasWork: false,
  isExchanging: false,
  isUnlinked: true,
  feed: null,
  mayMergeInto: () => true,
  leads: () => true,
  expiresUpTo: () => Number.POSITIVE_INFINITY,
  askTombstones: async (_, list) => list.map(() => true),
  dropTombstones: () => {},
  onLateWrite: () => {},
  onOwnFlush: () => {},
  barsFloors: () => false,
};
