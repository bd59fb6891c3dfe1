/**
 * Connects a change of the list of key groups (`list/list-changes`) to the cluster. It carries the reports, says
 * what stands in the way of a change, and tells when the work of each step is done on this node.
 */

import { assert } from '../base/assert.ts';
import { GrammeError } from '../base/errors.ts';
import { KeyGroups } from '../ring/key-groups.ts';
import type { KeyMove } from '../ring/key-move.ts';
import { SLOTS } from '../ring/slots.ts';
import { GROUP_LIST, sendMessage } from './bus/messages.ts';
import type { Peer, Peers } from './bus/peers.ts';
import type { CallError, Rpc } from './bus/rpc.ts';
import { ASK_SURVEY } from './bus/rpc-types.ts';
import type { ClusterDeps } from './cluster-deps.ts';
import type { Groups } from './consensus/groups.ts';
import type { MessageHandlers } from './events/message-handlers.ts';
import type { OtherSites } from './events/other-sites.ts';
import { groupStatuses } from './group-status.ts';
import type { ListChanges } from './list/list-changes.ts';
import type { ListReport, Members } from './list/list-members.ts';
import { type Survey, surveyRows } from './list/list-plan.ts';
import type { Membership } from './membership/membership.ts';
import type { Ring } from './membership/ring-state.ts';
import type { Readiness } from './readiness/readiness.ts';
import type { AntiEntropy } from './repair/anti-entropy.ts';
import type { MerkleTrees } from './repair/merkle-trees.ts';
import type { Replicator } from './replication/replicator.ts';

/** The part of `Cluster` through which the list of groups is changed. */
interface ClusterView {
  readonly messages: MessageHandlers;
  readonly listChanges: ListChanges;
  readonly self: string;
  readonly groups: Groups;
  readonly rpc: Rpc;
  readonly ring: Ring;
  readonly peers: Peers;
  readonly membership: Membership;
  readonly replicator: Replicator;
  readonly otherSites: OtherSites;
  readonly repair: AntiEntropy;
  readonly trees: Pick<MerkleTrees, 'areAllReady'>;
  readonly readiness: Readiness;
  readonly hasOlderMember: boolean;
  flushWrites(): void;
}

/** The longest wait for the replies to earlier commands, in ms. It only spares those commands an error. */
const DRAIN_MS = 500;
/** The timeout for a member to read the names of all its keys, in ms. */
const SURVEY_MS = 600_000;

/** Each returns a test of whether the commands that this node has forwarded, or runs again, at this moment are answered. */
interface CommandWatch {
  forwarded(): () => boolean;
  reruns(): () => boolean;
}

export class ListPeers implements Members {
  readonly self: string;
  private watch: CommandWatch | null = null;
  private readonly cluster: ClusterView;
  private readonly deps: ClusterDeps;

  constructor(cluster: ClusterView, deps: ClusterDeps) {
    const { messages, listChanges } = cluster;
    this.cluster = cluster;
    this.deps = deps;
    this.self = cluster.self;
    messages.on(GROUP_LIST, (peer, json) => {
      const report = json as ListReport;
      // A peer that has just adopted the list has ignored all announcements of the groups that it did not know.
      if (report.attempt === null) cluster.groups.announceTo(peer);
      listChanges.onReport(peer.id, report);
    });
    cluster.rpc.on(ASK_SURVEY, (_, json) => {
      const { list, surveyors } = json as { list: string; surveyors: string[] };
      return this.surveyHere(new KeyGroups(list), surveyors);
    });
  }

  /** Connects the routing of commands, which is built after the cluster. Call it before the cluster starts. */
  setCommandWatch(watch: CommandWatch): void {
    assert(this.watch === null, 'the watch of commands is set once');
    this.watch = watch;
  }

  onLinkUp(peer: Peer): void {
    const { listChanges } = this.cluster;
    // Most clusters have never changed their list, and have nothing to report.
    if (listChanges.mayReport && listChanges.stage > 1) this.send(listChanges.report, [peer]);
  }

  ids(): string[] {
    return [...this.cluster.ring.owners];
  }

  layout(): number {
    return this.cluster.ring.name.hash;
  }

  isUp(id: string): boolean {
    return this.cluster.peers.isHealthy(id);
  }

  get canSpareOne(): boolean {
    const { ring } = this.cluster;
    return Math.min(ring.n, ring.members.length) >= 3;
  }

  get hasOlderMember(): boolean {
    return this.cluster.hasOlderMember;
  }

  absence(): string | null {
    const { membership } = this.cluster;
    // A node that died while leaving may still take itself for an owner, and would serve keys by the old list.
    const leavers = membership.lastHeard.outsiders().filter((id) => membership.holdsKeys(id));
    const id = [...this.ids(), ...leavers].find((member) => !this.isUp(member));
    return id === undefined ? null : `the member ${id.slice(0, 8)} is down`;
  }

  obstacle(): string | null {
    const { cluster } = this;
    const { ring, membership, groups } = cluster;
    if (!membership.isMember || membership.clusterMerge.isChanging) return 'a node is joining or leaving the cluster';
    const absence = this.absence();
    if (absence !== null) return absence;
    if (ring.movingPartitions().length > 0) return 'partitions are moving between nodes';
    if (groups.isListChanging) return 'not all members have started with the same linearizable-keys';
    // A step updates the trees that are built, but any other tree would have to start over at each step.
    const isBetweenSteps = this.deps.store.keys.groups.colocation.passage !== null && cluster.listChanges.move === null;
    if (isBetweenSteps && !cluster.trees.areAllReady) return 'a node is building its Merkle trees';
    const unsettled = groupStatuses(cluster, this.deps.store.keys.groups).find(({ votersAreHomes }) => !votersAreHomes);
    return unsettled === undefined ? null : `the group ${unsettled.name} is waiting for its voters`;
  }

  send(report: ListReport, peers: Iterable<Peer> = this.cluster.peers.byId.values()): void {
    if (this.cluster.listChanges.stage === 1) return;
    for (const { link } of peers) sendMessage(link, GROUP_LIST, report);
    this.deps.tick.wake();
  }

  private surveyHere(to: KeyGroups, surveyors: readonly string[]): Promise<Survey> {
    const { store } = this.deps;
    return surveyRows(store, to, (slot) => this.cluster.ring.homes(store.keys.partitionOf(slot)), surveyors);
  }

  async survey(to: KeyGroups): Promise<Survey[]> {
    const surveyors = this.ids().filter((id) => this.isUp(id));
    const { rpc, peers } = this.cluster;
    const ask = (id: string) =>
      rpc.call(peers.get(id), ASK_SURVEY, { list: to.text, surveyors }, SURVEY_MS).then(
        (json) => json as Survey,
        (error: CallError) => {
          throw new GrammeError('CONFIG', `the member ${id.slice(0, 8)} has not counted its keys: ${error.message}`);
        },
      );
    const answers = surveyors.map((id) => (id === this.self ? this.surveyHere(to, surveyors) : ask(id)));
    return Promise.all(answers);
  }

  drain(): () => boolean {
    const { watch } = this;
    assert(watch !== null, 'commands are watched before the list of groups changes');
    const { clock } = this.deps;
    const until = clock.monotonic() + DRAIN_MS;
    const [areAnswered, areDone] = [watch.forwarded(), this.watchQuorumBatches()];
    // A quorum batch may end with commands that must run again.
    let haveRunAgain: (() => boolean) | undefined;
    return () => (areAnswered() && areDone() && (haveRunAgain ??= watch.reruns())()) || clock.monotonic() >= until;
  }

  private watchQuorumBatches(): () => boolean {
    const { replicator } = this.cluster;
    const last = replicator.unfinishedQuorumBatches().at(-1)?.n ?? 0;
    return () => !replicator.unfinishedQuorumBatches().some(({ n }) => n <= last);
  }

  settle(move: KeyMove): () => boolean {
    const { cluster } = this;
    // The rollback of a write is itself a write, so a second round waits for that.
    let rounds = 2;
    let isRoundOver = () => true;
    return () => {
      for (; rounds > 0 && isRoundOver(); rounds--) {
        const areDone = this.watchQuorumBatches();
        cluster.flushWrites();
        const acknowledged = cluster.replicator.whenAcknowledged();
        let isAcknowledged = acknowledged === null;
        void acknowledged?.then(() => (isAcknowledged = true));
        isRoundOver = () => isAcknowledged && areDone();
      }
      return rounds === 0 && isRoundOver() && cluster.otherSites.isUnlinked && !cluster.groups.hasEntriesOn(move);
    };
  }

  async moveKeys(to: KeyGroups): Promise<void> {
    await this.cluster.groups.prepareFor(to);
    await this.deps.store.regrouper.move(to);
  }

  handOver(move: KeyMove): () => boolean {
    const { groups, repair, ring, peers } = this.cluster;
    // A key that only makes room keeps its replicas, unless each slot is a partition of its own.
    if (move.onlyMakesRoom && ring.partitions < SLOTS) return () => true;
    for (const peer of peers.byId.values()) groups.announceTo(peer);
    let isStored = false;
    void groups.whenListIsStored().then(() => (isStored = true));
    return () => isStored && ring.movingPartitions().length === 0 && repair.strays.hasHandedOver();
  }

  strayKeys(): number {
    const { ring } = this.cluster;
    let count = 0;
    for (let p = 0; p < ring.partitions; p++)
      if (!ring.isHomeOrGaining(p, this.self))
        for (const db of this.deps.store.keys.databases) count += db.keysByPartition[p];
    return count;
  }

  onListChanged(): void {
    const { repair, ring, otherSites, readiness } = this.cluster;
    // A replica that held a key before the move may lack writes that the other replicas have.
    repair.syncState.lose();
    for (let p = 0; p < ring.partitions; p++) otherSites.onLateWrite(p);
    readiness.reroute();
  }

  startAnew(): void {
    this.cluster.groups.awaitMembers();
  }

  isStartingAnew(): boolean {
    return this.cluster.groups.isWaitingForMembers;
  }
}
