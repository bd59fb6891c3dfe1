/**
 * Chooses the node that `sentinel-port` names as the master. Any node could serve the clients, but Sentinel clients
 * take each new answer for a failover. So all nodes name the same one, for as long as it runs and can write.
 *
 * The choice is a register with an epoch, which the nodes with a Sentinel port exchange. The higher epoch wins, and
 * then the lower id. It decides nothing about data, so two choices at once cost only one more switch. A choice is
 * changed:
 *
 * - by the master itself, when it stops, leaves the cluster or can't write. It first holds back its clients' new
 *   commands and finishes the others, because clients drop and repeat their commands in flight when the answer changes;
 * - by the master in the same way, when the cluster has a lead and another node is the preferred one;
 * - by each node that reaches a majority, when the master is lost or expelled, or should resign and fails to. They all
 *   choose the same successor;
 * - by the last living node, with an epoch that loses against the choice of any majority.
 */

import type { Output } from '../../base/codec.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { CallError } from '../../cluster/bus/rpc.ts';
import { TELL_MASTER } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Election, Server } from '../../services/context.ts';
import { leadOf } from '../../services/failover/preferred-node.ts';
import { hasMajority, standingOf, successorOf } from '../../services/failover/standing.ts';
import { whyNotWritable } from '../../services/writability.ts';
import type { SwitchMaster } from './switch-master.ts';

/** A master resigns when it has been unable to write for this many ms. */
export const UNFIT_MS = 2000;
/** A master that lacks a majority or is starved can't resign, so its peers replace it after this many ms. */
export const OVERDUE_MS = 2 * UNFIT_MS;
const TELL_MS = 500;
/** A node that has not run `check` for this many ms has stalled, and may have missed a switch. */
const STALLED_MS = 1000;
const SURVIVOR_EPOCH = 1;

interface Choice {
  readonly epoch: number;
  readonly master: string;
}

const NO_CHOICE: Choice = { epoch: 0, master: '' };

type SentinelState = Output<typeof TELL_MASTER.question>;

export class MasterElection implements Election {
  /** What each peer with a Sentinel port has last said of itself. */
  readonly sentinels = new Map<string, { port: number; unfitSince: number | null }>();
  private choice = NO_CHOICE;
  /** The cluster in which `choice` was made. */
  private clusterId = '';
  /** The master that this node has named last, or ''. */
  private named = '';
  /** `current` if this node has heard all healthy peers since it last lacked a majority. */
  private state: 'outdated' | 'asking' | 'current' = 'outdated';
  private isLastSurvivor = false;
  private checkedAt = 0;
  /** Since when this node has been leaving or unable to write, in monotonic ms. Null if it is fit to be the master. */
  private unfitSince: number | null = null;
  private resigning: Promise<void> | null = null;
  private readonly server: Server;
  private readonly cluster: Cluster;
  private readonly switchMaster: SwitchMaster;

  constructor(server: Server, cluster: Cluster, switchMaster: SwitchMaster) {
    this.server = server;
    this.cluster = cluster;
    this.switchMaster = switchMaster;
    cluster.rpc.on(TELL_MASTER, (peer, theirs) => {
      this.hear(peer, theirs);
      return this.ownState();
    });
    cluster.events.peerBack.add((peer) => void this.tell(peer));
    cluster.events.reminderDue.add((peer) => void this.tell(peer));
  }

  get master(): string | null {
    if (this.server.clock.monotonic() - this.checkedAt > STALLED_MS) return null;
    return this.isLastSurvivor || this.state === 'current' ? this.choice.master || null : null;
  }

  /** The server calls this every `CRON_MS`, with the monotonic time. */
  check(now: number): void {
    const { cluster } = this;
    const { ring, readiness, self } = cluster;
    this.checkedAt = now;
    this.switchMaster.check(now);
    this.forgetOtherCluster();
    this.checkFitness(now);
    const isAware = ring.layout !== null && !readiness.isStarting && !cluster.status.isExpelled;
    const standing = isAware ? standingOf(cluster, now) : 'unknown';
    this.isLastSurvivor = standing === 'last';
    if (!hasMajority(standing)) this.state = 'outdated';
    if (this.isLastSurvivor) this.named ||= self;
    if (this.isLastSurvivor) this.choice = { epoch: SURVIVOR_EPOCH, master: self };
    else if (hasMajority(standing) && this.state === 'outdated') void this.catchUp();
    else if (this.state === 'current') this.review(now);
  }

  /** True if this node is about to leave its cluster, or is no member any more. */
  private get isLeaving(): boolean {
    const { membership, self } = this.cluster;
    return membership.isLeaving(self) || !membership.isMember;
  }

  private checkFitness(now: number): void {
    const wasFit = this.unfitSince === null;
    this.unfitSince = !this.isLeaving && whyNotWritable(this.server) === null ? null : (this.unfitSince ?? now);
    if (wasFit !== (this.unfitSince === null)) void this.tellAll();
  }

  private async catchUp(): Promise<void> {
    this.state = 'asking';
    const haveAnswered = await this.tellAll();
    if (this.state !== 'asking') return;
    this.state = haveAnswered ? 'current' : 'outdated';
    if (haveAnswered) this.review(this.server.clock.monotonic());
  }

  private review(now: number): void {
    const { ring, self } = this.cluster;
    const { master } = this.choice;
    if (master === '') this.choose(this.preferred ?? ring.members.filter((id) => this.mayLead(id)).sort()[0] ?? null);
    else if (master === self) {
      if (this.isLeaving || now - (this.unfitSince ?? now) >= UNFIT_MS || (this.preferred ?? self) !== self)
        void this.resign();
    } else if ((!ring.isMember(master) && !this.mayLead(master)) || this.switchMaster.isLost(master, now))
      this.choose(this.fitSuccessor ?? successorOf(this.cluster, master, (id) => this.mayLead(id)));
    else if (now - (this.sentinels.get(master)?.unfitSince ?? now) >= OVERDUE_MS) this.choose(this.fitSuccessor);
    this.announce();
  }

  private mayLead(id: string): boolean {
    const { self, peers } = this.cluster;
    return id === self || (this.sentinels.has(id) && peers.isHealthy(id));
  }

  private isFit(id: string): boolean {
    return (
      this.mayLead(id) && (id === this.cluster.self ? this.unfitSince : this.sentinels.get(id)!.unfitSince) === null
    );
  }

  /**
   * The preferred node, if it should be the master. It must coordinate too, or two nodes whose delays differ would hand
   * the role back and forth (`services/failover/preferred-node`).
   */
  private get preferred(): string | null {
    const id = this.server.preferredNode?.id ?? null;
    return id !== null && id === leadOf(this.cluster) && this.isFit(id) ? id : null;
  }

  private get fitSuccessor(): string | null {
    const { preferred, choice } = this;
    if (preferred !== null && preferred !== choice.master) return preferred;
    return successorOf(this.cluster, choice.master, (id) => this.isFit(id));
  }

  /** Names a successor if this node is the master. Resolves when its clients' commands run again. */
  resign(): Promise<void> {
    if (this.master !== this.cluster.self || this.fitSuccessor === null) return this.resigning ?? Promise.resolve();
    const handOver = () => this.master === this.cluster.self && this.choose(this.fitSuccessor);
    this.resigning ??= this.switchMaster.whileClientsRest(handOver).then(() => void (this.resigning = null));
    return this.resigning;
  }

  private choose(master: string | null): void {
    if (master === null) return;
    this.choice = { epoch: Math.max(this.choice.epoch, SURVIVOR_EPOCH) + 1, master };
    void this.tellAll();
    this.announce();
  }

  /** Publishes `+switch-master` if this node names another master than before. */
  private announce(): void {
    const { named, master } = this;
    if (this.state !== 'current' || master === null || master === named) return;
    this.named = master;
    if (named !== '') this.switchMaster.tell(named, master);
  }

  // ------------------------------------------------------------------ the exchange

  /** Resolves with true if all healthy peers have responded. */
  private async tellAll(): Promise<boolean> {
    const healthy = [...this.cluster.peers.byId.values()].filter((peer) => peer.isHealthy);
    return (await Promise.all(healthy.map((peer) => this.tell(peer)))).every(Boolean);
  }

  private async tell(peer: Peer): Promise<boolean> {
    try {
      this.hear(peer, await this.cluster.rpc.call(peer, TELL_MASTER, this.ownState(), TELL_MS));
      return true;
    } catch (error) {
      // A peer without a Sentinel port does not know the request.
      if ((error as CallError).isUnknown) this.sentinels.delete(peer.id);
      return (error as CallError).isRefused;
    }
  }

  private ownState(): SentinelState {
    const { config } = this.server;
    this.forgetOtherCluster();
    const port = config.num('sentinel-announce-port') || config.num('sentinel-port');
    return { port, isFit: this.checkedAt > 0 && this.unfitSince === null, choice: this.choice };
  }

  private hear(peer: Peer, { port, isFit, choice: theirs }: SentinelState): void {
    const since = this.sentinels.get(peer.id)?.unfitSince ?? this.server.clock.monotonic();
    this.sentinels.set(peer.id, { port, unfitSince: isFit ? null : since });
    this.forgetOtherCluster();
    const own = this.choice;
    const wins = theirs.epoch > own.epoch || (theirs.epoch === own.epoch && theirs.master < own.master);
    // A master that leaves may name its successor after it has ceased to be a member.
    if (!wins || !(this.cluster.ring.isMember(peer.id) || peer.id === own.master)) return;
    this.choice = theirs;
    // The sender may not reach all of this node's peers.
    void this.tellAll();
    this.announce();
  }

  private forgetOtherCluster(): void {
    const { clusterId } = this.server.store.identity;
    if (clusterId === this.clusterId) return;
    [this.clusterId, this.choice, this.state] = [clusterId, NO_CHOICE, 'outdated'];
  }
}
