/**
 * Says which nodes hold the records of a command, and since when that has been so. The answer depends on the members
 * and on the key groups. A missing record proves nothing across a change of either, because it may be in another place.
 * The colocated set does not matter: a record stays at its nodes when a key moves, and a verdict asks all members.
 */
import { hash32 } from '../../base/hash.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { EVERYTHING, GROUP_KEYS, NO_KEYS } from '../../connection/stamp.ts';
import type { Runner } from '../execution/runner.ts';

type RunnerView = Pick<Runner, 'server' | 'keys' | 'clock'>;

export class Holders {
  private seen = { signature: -1, since: 0 };
  private ofRing = { epoch: -1, owners: 0, isReplicated: false };
  private readonly runner: RunnerView;
  private readonly cluster: Cluster | null;

  constructor(runner: RunnerView, cluster: Cluster | null) {
    this.runner = runner;
    this.cluster = cluster;
  }

  /** True if no other node holds keys, so that this node records everything by itself. */
  get isAlone(): boolean {
    return this.cluster === null || this.cluster.ring.isSole(this.cluster.self);
  }

  get coverage(): number {
    const { cluster } = this;
    if (this.isAlone) return EVERYTHING;
    if (cluster!.ring.layout === null) return NO_KEYS;
    if (this.ring.isReplicated) return EVERYTHING;
    return cluster!.groups.all.length > 0 ? GROUP_KEYS : NO_KEYS;
  }

  /** A hash of the nodes that hold keys. */
  get owners(): number {
    return this.ring.owners;
  }

  private get ring() {
    const ring = this.cluster?.ring;
    if (ring === undefined || ring.epoch === this.ofRing.epoch) return this.ofRing;
    let isReplicated = true;
    for (let partition = 0; partition < ring.partitions && isReplicated; partition++)
      isReplicated = Math.min(ring.homes(partition).length, ring.targetHomes(partition).length) > 1;
    return (this.ofRing = { epoch: ring.epoch, owners: hash32([...ring.owners].sort().join()), isReplicated });
  }

  /**
   * Returns a hash of the holders, and the monotonic time since which they are the same. Call it a few times a second.
   */
  observe(): { readonly signature: number; readonly since: number } {
    const { keys, clock, server } = this.runner;
    const { owners, isReplicated } = this.ring;
    const logged = keys.groups.list.map(({ slot }) => this.cluster?.groups.at(slot) === null);
    const signature = hash32([owners, isReplicated, keys.groups.groupsHash, logged].join());
    if (signature !== this.seen.signature || server.listChanges.move?.isStep === false)
      this.seen = { signature, since: clock.monotonic() };
    return this.seen;
  }
}
