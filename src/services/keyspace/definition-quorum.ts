/**
 * Applies `read-min-nodes` and `write-min-nodes` to *definitions*: the libraries of functions, and the search indexes
 * with their aliases. Every node keeps all of them, and may have missed changes while it was away.
 *
 * An acknowledged change is on a write quorum of every partition (`cluster/replication/all-partitions`). So a read quorum of
 * any one partition includes a node that has it. To *confirm* its definitions, this node asks such a quorum, and each
 * peer responds only when this node has received all definitions that the peer had.
 */
import { NO_HOMES_TO_READ, NO_HOMES_TO_WRITE } from '../../base/errors.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { CallError } from '../../cluster/bus/rpc.ts';
import { ASK_DEFINITIONS_SENT } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { isWriteQuorum } from '../../cluster/replication/all-partitions.ts';
import { lacksHomes } from '../../cluster/replication/routes.ts';
import { ANSWER_MS } from '../metadata/replicated-map.ts';
import { awaitPeerBarrier } from './peer-barrier.ts';

const NOBODY: ReadonlySet<string> = new Set();

export class DefinitionQuorum {
  /** The epoch of the routes in which the latest successful confirmation began. */
  private confirmedIn = -1;
  private readonly cluster: Cluster | null;

  constructor(cluster: Cluster | null, maps: readonly { whenDelivered(peer: Peer): Promise<void> }[]) {
    this.cluster = cluster;
    cluster?.rpc.on(ASK_DEFINITIONS_SENT, async (peer) => {
      await Promise.all(maps.map((map) => map.whenDelivered(peer)));
      return null;
    });
  }

  /** True if this node may not answer from its own copy alone. */
  get hasReadMinimum(): boolean {
    const { cluster } = this;
    return cluster !== null && cluster.routes.readMin() > 1 && cluster.ring.layout !== null && !cluster.status.isAlone;
  }

  /**
   * True if this node has confirmed its definitions, and has not lost or regained a peer since. That is enough for a
   * command on keys, because the replicas that confirm its keys have been sending their changes all along.
   */
  get isConfirmed(): boolean {
    return !this.hasReadMinimum || this.confirmedIn === this.cluster!.routes.epoch;
  }

  /** Throws if this node knows that it reaches no read quorum. It is for commands that can't wait. */
  mustReachReadQuorum(): void {
    if (this.hasReadMinimum) this.readablePartition();
  }

  /**
   * Returns a promise that resolves when this node has all acknowledged changes, or null if no minimum asks for that.
   * @param partition the partition whose read quorum must respond, if not any one will do
   */
  confirmRead(partition?: number): Promise<void> | null {
    return this.hasReadMinimum ? this.askReadQuorum(this.cluster!, partition) : null;
  }

  /** Resolves when the nodes that a change needs have just responded. Otherwise rejects, and nothing may be changed. */
  async confirmWrite(): Promise<void> {
    const { cluster } = this;
    if (cluster === null || isWriteQuorum(cluster, NOBODY)) return;
    if (!(await this.ask(cluster.ring.members, (ids) => isWriteQuorum(cluster, ids)))) throw NO_HOMES_TO_WRITE;
  }

  private async askReadQuorum(cluster: Cluster, given?: number): Promise<void> {
    if (cluster.readiness.isStarting) await awaitPeerBarrier(cluster);
    const { ring, routes } = cluster;
    const { epoch } = routes;
    const partition = given ?? this.readablePartition();
    const { min, ownCopies } = routes.of(partition).read;
    if (!(await this.ask(ring.homes(partition), (ids) => ids.size + ownCopies >= min))) throw NO_HOMES_TO_READ;
    this.confirmedIn = epoch;
  }

  /** Returns a partition that can be read, preferably one whose replicas are healthy. Throws if there is none. */
  private readablePartition(): number {
    const { ring, routes } = this.cluster!;
    let doubtful: number | null = null;
    for (let p = 0; p < ring.partitions; p++) {
      const route = routes.of(p);
      if (route.homesIfTooFew === null) return p;
      if (!lacksHomes(route, route.read)) doubtful ??= p;
    }
    if (doubtful === null) throw NO_HOMES_TO_READ;
    return doubtful;
  }

  /** Asks the other nodes among `ids`. Resolves with true as soon as enough have responded, and otherwise with false. */
  private ask(ids: readonly string[], isEnough: (responded: ReadonlySet<string>) => boolean): Promise<boolean> {
    const { peers, rpc, self } = this.cluster!;
    const responded = new Set<string>();
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const askOne = async (peer: Peer) => {
      await rpc.call(peer, ASK_DEFINITIONS_SENT, null, ANSWER_MS).catch((error: CallError) => {
        // A node of 0.11.0 does not know the request, but its refusal too follows what it has sent so far.
        if (!error.isUnknown) throw error;
      });
      if (isEnough(responded.add(peer.id))) resolve(true);
    };
    const asked = ids.filter((id) => id !== self && peers.get(id).mayAnswer).map((id) => peers.get(id));
    void Promise.allSettled(asked.map(askOne)).then(() => resolve(isEnough(responded)));
    return promise;
  }
}
