/**
 * This node's view of another site: which of the site's nodes are linked, which node coordinates each partition there,
 * and which writes the site may have missed.
 *
 * No backlog of writes is kept for a site. If the site may have missed a write, the write's partition gets a *dirty
 * flag*. The flag stays until the partition's coordinators in both sites have compared their data (`resync.ts`), or
 * until this node has handed the flag to its own site's coordinator.
 */
import { assert } from '../base/assert.ts';
import { ByteWriter } from '../base/bytes.ts';
import type { Link } from '../cluster/bus/link.ts';
import { Peer } from '../cluster/bus/peers.ts';

/**
 * Special values for the time up to which a site has all writes. `NEVER` means that no such time is known, and `ALWAYS`
 * that the site has missed nothing.
 */
export const NEVER = Number.NEGATIVE_INFINITY;
export const ALWAYS = Number.POSITIVE_INFINITY;

/** A set of partitions, as a bitmap in a latin1 string with one bit for each partition. */
export type PartitionBits = string;

export function hasPartition(bits: PartitionBits, p: number): boolean {
  return (bits.charCodeAt(p >> 3) & (1 << (p & 7))) !== 0;
}

/** A node of another site. The object lives as long as the link to that node. */
export class RemoteNode {
  /** The node as a `Peer`. It counts as healthy until the link closes, so a slow site causes no failover. */
  readonly peer: Peer;
  readonly link: Link;
  /** The node's id in its own cluster. `layout` is the version of the ring layout that the node uses. */
  nodeId = '';
  layout = 0;
  /**
   * The node's site, or null until that site is admitted and saved in the list. While this is null, only heartbeats and
   * the messages for admission are accepted from the node.
   */
  site: RemoteSite | null = null;
  /** True if the node has admitted this site too. No data is sent to the node before that. */
  isReady = false;
  /**
   * The partitions that the node claims to coordinate. `reach` is the number of members that the node can reach, and
   * `claimedAt` is when both values arrived, in monotonic ms.
   */
  claims: PartitionBits = '';
  reach = 0;
  claimedAt = 0;
  /** When the node's last heartbeat arrived, in monotonic ms. */
  heardAt = 0;
  /** The time up to which this site has all of the node's writes, in ms on the node's wall clock. */
  heardUpTo = 0;
  /**
   * What was last sent to the node: this node's claims, the version of the list of sites, and the sum of the flush
   * floors. `confirmedList` and `confirmedFloors` are what the node has acknowledged.
   */
  sentClaims: string | null = null;
  sentList = -1;
  sentFloors = 0n;
  confirmedList = -1;
  confirmedFloors = 0n;
  /**
   * The records for the next frame to the node. `frameSince` is when the first record was written, in monotonic ms, and
   * `unacked` lists the sent frames that the node has not acknowledged.
   */
  readonly frame = new ByteWriter(4096);
  frameSince = 0;
  readonly unacked: { since: number; bytes: number }[] = [];
  unackedBytes = 0;
  /** Frames from the node that wait to be applied. */
  readonly inbox: Buffer[] = [];

  constructor(link: Link) {
    this.link = link;
    this.peer = Object.assign(new Peer(link.nodeId), { link, state: 'alive', clock: 0 });
  }

  get isLinked(): boolean {
    return this.peer.link !== null;
  }
}

export class RemoteSite {
  readonly id: string;
  /** The site's nodes that are linked with this node, where both ends have admitted each other. */
  readonly nodes = new Set<RemoteNode>();
  readonly coordinators: (RemoteNode | null)[];
  /** True if this node is linked with a coordinator in that site for every partition. */
  isReachable = false;
  /** The latest time up to which the site is known to have all of this node's writes, in monotonic ms. */
  deliveredAt: number;
  /** The highest value that `heardUpTo` has had. */
  lastHeardUpTo = 0;
  /**
   * The dirty flag of each partition: the time of the oldest write that the site may have missed, in monotonic ms, or
   * `ALWAYS` if the partition is clean. Records that are in flight do not count as missed.
   */
  private readonly upTo: Float64Array;
  /** Like `upTo`, but only with the dirty flags that were set since the partition's last `beginRepair`. */
  private readonly upToSinceRepair: Float64Array;

  constructor(id: string, partitions: number, now: number) {
    this.id = id;
    this.deliveredAt = now;
    this.coordinators = new Array(partitions).fill(null);
    this.upTo = new Float64Array(partitions).fill(ALWAYS);
    this.upToSinceRepair = new Float64Array(partitions).fill(ALWAYS);
  }

  /** Sets the partition's dirty flag: the site may have missed a write that was made at `since` or later. */
  markDirty(p: number, since = NEVER): void {
    if (since < this.upTo[p]) this.upTo[p] = since;
    if (since < this.upToSinceRepair[p]) this.upToSinceRepair[p] = since;
  }

  markAllDirty(): void {
    this.upTo.fill(NEVER);
    this.upToSinceRepair.fill(NEVER);
  }

  isDirty(p: number): boolean {
    return this.upTo[p] !== ALWAYS;
  }

  /** Records the start of a comparison or handover that covers all writes to the partition missed so far. */
  beginRepair(p: number): void {
    this.upToSinceRepair[p] = ALWAYS;
  }

  /** Clears the partition's dirty flag after a successful repair, unless it was set again since `beginRepair`. */
  endRepair(p: number): void {
    assert(this.upTo[p] <= this.upToSinceRepair[p], 'a dirty flag covers the writes missed since the repair began');
    this.upTo[p] = this.upToSinceRepair[p];
  }

  /** The time of the oldest write that the site may have missed, in monotonic ms; `ALWAYS` if no partition is dirty. */
  get dirtySince(): number {
    return this.upTo.reduce((oldest, time) => Math.min(oldest, time), ALWAYS);
  }

  /** The time up to which this site has all writes of the remote site, in ms on the remote nodes' wall clocks. */
  get heardUpTo(): number {
    let upTo = this.isReachable ? ALWAYS : 0;
    for (const node of this.nodes) upTo = Math.min(upTo, node.heardUpTo);
    return upTo;
  }

  /**
   * Determines the site's coordinator for each partition, and returns the partitions whose coordinator has changed. If
   * two nodes claim a partition, the node that reaches more members wins. In a tie the later claim wins.
   */
  assignCoordinators(): number[] {
    const nodes = [...this.nodes].sort((a, b) => b.reach - a.reach || b.claimedAt - a.claimedAt);
    const changed: number[] = [];
    for (let p = 0; p < this.coordinators.length; p++) {
      const node = nodes.find((x) => hasPartition(x.claims, p)) ?? null;
      if (node !== this.coordinators[p]) changed.push(p);
      this.coordinators[p] = node;
    }
    this.isReachable = !this.coordinators.includes(null);
    return changed;
  }
}
