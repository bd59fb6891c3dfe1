/**
 * Connects the cluster's parts to its events: changes of links, peers and the ring, stalls of this node, and the
 * periodic check (`sweep`). The order of the reactions matters and they belong to several folders, so they are all
 * listed in this file.
 */

import { STARVED } from '../base/errors.ts';
import { breaks } from '../base/planted-bugs.ts';
import { isPortClosed } from './bus/dialer.ts';
import type { Peer } from './bus/peers.ts';
import type { Stall } from './bus/waiting-clocks.ts';
import type { Cluster } from './cluster.ts';
import type { ClusterDeps } from './cluster-deps.ts';

/** The interval between deliveries of hints, in ms. */
const HINTS_MS = 200;

export class Reactions {
  private readonly cluster: Cluster;
  private readonly deps: ClusterDeps;
  private nextHints = 0;
  private diskRefuses = false;

  constructor(cluster: Cluster, deps: ClusterDeps) {
    this.cluster = cluster;
    this.deps = deps;
    const {
      events,
      laggingPeers,
      singleCoordinator,
      fetcher,
      rpc,
      stateTransfer,
      repair,
      receiver,
      replicator,
      leases,
      deadLinks,
    } = cluster;
    events.linkUp.add(
      (peer) => cluster.listPeers.onLinkUp(peer),
      (peer) => laggingPeers.onLinkUp(peer),
      (peer) => cluster.takeover.onLinkUp(peer),
      (peer) => cluster.stopping.onLinkUp(peer),
      (peer) => this.welcomeBack(peer),
    );
    events.linkDown.add(
      (peer) => laggingPeers.onLinkDown(peer),
      (peer) => cluster.takeover.onLinkDown(peer),
      (peer) => fetcher.onLinkDown(peer),
      (peer) => rpc.onLinkDown(peer),
      (peer) => stateTransfer.onLinkDown(peer),
      (peer) => repair.exchanges.onLinkDown(peer),
      (peer) => receiver.onLinkDown(peer),
      (peer) => replicator.onLinkDown(peer),
      (peer) => leases.onLinkDown(peer),
      (peer) => cluster.groups.onLinkDown(peer),
    );
    events.peerBack.add(
      (peer) => cluster.comeback.onPeerBack(peer),
      (peer) => cluster.groups.announceTo(peer),
    );
    events.sweep.add(
      (now) => cluster.contact.update(now),
      (now) => replicator.sweep(now),
      (now) => fetcher.sweep(now),
      (now) => rpc.sweep(now),
      (now) => stateTransfer.sweep(now),
      (now) => repair.exchanges.sweep(now),
      () => leases.sweep(),
      (now) => cluster.groups.sweep(now),
      (now) => singleCoordinator.sweep(now),
      (now) => deadLinks.sweep(now),
      (now) => cluster.clockVote.sweep(now),
      (now) => cluster.comeback.sweep(now),
      (now) => this.checkOwnState(now),
      (now) => cluster.takeover.sweep(now),
      (now) => cluster.handover.sweep(now),
    );
    deps.store.regrouper.watchRow = (row, to) => cluster.trees.watchRow(row, to);
    deps.store.regrouper.onSwitch.push(
      () => cluster.groups.onListSwitched(),
      (partitions) => cluster.trees.onRowsMoved(partitions),
      // A node that is the only member skips replication unless it has key groups, so a new list may change that.
      () => this.onRingChange('serving'),
      () => cluster.readiness.reroute(),
    );
  }

  /** Subscribes to the events of the bus, the peers and the membership. */
  start(): void {
    const { bus, peers, membership, linkSorter, busySignals } = this.cluster;
    bus.start({
      onUp: (link) => linkSorter.onLinkUp(link),
      onDown: (link) => linkSorter.onLinkDown(link),
      onFrame: (link, kind, buf, start, end) => linkSorter.onFrame(link, kind, buf, start, end),
      onRefused: (address, why) => this.onRefused(address, why),
      onTwin: (address) => this.onTwin(address),
      onLinksChange: () => busySignals.updatePlan(),
      onBusy: (link) => peers.onBusy(link),
      onBacklog: (link) => peers.onBacklog(link),
      onWork: (link) => peers.watch(peers.get(link.nodeId), 0),
    });
    peers.start({
      onChange: (peer, wasHealthy) => this.onPeerChange(peer, wasHealthy),
      onSweep: (now) => this.sweep(now),
      onStall: (stall) => this.onStall(stall),
    });
    membership.reportTo({
      onExpelled: () => this.onExpelled(),
      onGone: (id) => this.onGone(id),
      onRing: (what) => this.onRingChange(what),
      onPeerLayout: (id) => this.remind(peers.get(id)),
    });
  }

  private onRefused(address: string, why: string): void {
    const { membership, peers } = this.cluster;
    // Only a connection that the peer's operating system refuses proves that the peer's process is down.
    if (!isPortClosed(why)) return;
    for (const { id, facts } of membership.knownNodes()) if (facts.bus === address) peers.onConnectionRefused(id);
  }

  private onTwin(address: string): void {
    const { membership } = this.cluster;
    membership.onTwinFound(address);
    // Without links, this node would hold the only copy of each write that it accepted.
    if (!membership.isLinked) this.waitForLinks();
  }

  private onExpelled(): void {
    this.cluster.repair.stop();
    this.cluster.events.routesChanged.emit();
  }

  private onGone(id: string): void {
    const { membership, peers, linkSorter, hints } = this.cluster;
    // An expelled node may still have a link. It serves nothing, so nothing may wait for its responses.
    const link = membership.hasExpelled(id) ? (peers.byId.get(id)?.link ?? null) : null;
    if (link !== null) linkSorter.onLinkDown(link);
    hints.forgetOwner(id);
  }

  onRingChange(what: 'layout' | 'serving'): void {
    const { ring, peers, repair, status, events } = this.cluster;
    const { keys } = this.deps.store;
    keys.isSoleMember = status.isSole;
    // No command is running now, so the outbox holds only records that no command produced.
    keys.outbox!.clear();
    this.cluster.listChanges.step();
    if (what === 'layout') {
      repair.syncState.lose();
      for (const peer of peers.byId.values()) this.remind(peer);
      this.cluster.clockVote.onVoter();
    }
    if (ring.layout === null) {
      status.forgetReadiness();
      this.cluster.comeback.onNoCluster();
    }
    if (ring.layout === null || this.cluster.membership.regained.size > 0) this.waitForLinks();
    events.routesChanged.emit();
  }

  private onPeerChange(peer: Peer, wasHealthy: boolean): void {
    const { readiness, deadLinks, replicator, repair, leases, events } = this.cluster;
    if (wasHealthy && !peer.isHealthy && !readiness.isStarting) deadLinks.onPeerLost(peer);
    if (peer.isGone) events.peerLost.emit(peer);
    if (wasHealthy === peer.isHealthy) return;
    this.cluster.contact.update(this.deps.clock.monotonic());
    if (!peer.isHealthy) replicator.hedgeAll(peer);
    repair.onPeerChange(peer);
    if (peer.isHealthy) {
      deadLinks.onPeerBack(peer);
      this.cluster.clockVote.onVoter();
      this.welcomeBack(peer);
    } else {
      leases.onPeerSuspected(peer);
      events.peerLost.emit(peer);
    }
    events.routesChanged.emit();
    replicator.finishQuorumBatches();
  }

  private onStall({ ms, wasBusy }: Stall): void {
    const { repair, contact, stateTransfer, readiness, startupGate, events } = this.cluster;
    const now = this.deps.clock.monotonic();
    this.deps.log.warn(
      { ms: Math.round(ms), busy: wasBusy },
      'this node was stalled: until it has caught up it reads from other replicas before it runs a command',
    );
    // The busy signals may have been lost, so this node assumes in any case that it has missed writes.
    if (!(wasBusy && breaks.trustsBusySignals)) repair.syncState.lose();
    contact.onStall(now);
    stateTransfer.onStall(now);
    // Blocked clients and clients that cache register with the peers again when the epoch changes.
    readiness.invalidateRoutes();
    // A node that was only busy has signalled that to its peers, which have most likely waited. So it keeps its
    // partitions and trusts its links.
    if (wasBusy) return;
    startupGate.onStall(now, ms);
    // A starved node, which stalls again and again, needs the little time that it gets to refuse commands. It rejoins
    // only when it has recovered.
    if (startupGate.isStarved) events.refusing.emit(STARVED);
    else this.rejoin();
  }

  /** Rejoins after a stall. The links may have broken meanwhile, so they must be confirmed as after a start. */
  private rejoin(): void {
    this.cluster.takeover.onStall();
    this.cluster.peers.doubtAll();
  }

  private waitForLinks(): void {
    this.cluster.startupGate.close(this.deps.clock.monotonic());
  }

  /** Sends a peer what it may have missed while it was unreachable or silent. */
  private welcomeBack(peer: Peer): void {
    this.nextHints = 0;
    this.remind(peer);
    this.cluster.events.peerBack.emit(peer);
  }

  private remind(peer: Peer): void {
    if (peer.link !== null && this.cluster.membership.isMember) this.cluster.events.reminderDue.emit(peer);
  }

  /**
   * Checks whether the disk refuses writes, whether this node is the sole member, and whether it may begin to serve.
   */
  private checkOwnState(now: number): void {
    const { readiness, status, startupGate, comeback, laggingPeers, events } = this.cluster;
    const { store } = this.deps;
    const diskRefuses = store.journal.failure !== null;
    if (diskRefuses !== this.diskRefuses) {
      this.diskRefuses = this.cluster.peers.isSelfFull = diskRefuses;
      readiness.invalidateRoutes();
    }
    if (status.isAlone) store.keys.isSoleMember = status.isSole;
    if (startupGate.recovers(now)) this.rejoin();
    if (!startupGate.hasWaited(now)) return;
    // The clock vote has had its chance, so this node can begin to issue timestamps. It serves only after that.
    if (!store.timestamping.hasBegun) store.timestamping.begin(!status.isSole).catch(() => {});
    else if (this.cluster.membership.regained.size > 0) {
      this.cluster.repair.fetchRegained();
      if (startupGate.checkOverdue(now)) events.refusing.emit(readiness.refusal);
    } else if (!comeback.mayServe()) {
      if (comeback.isWaiting && startupGate.checkOverdue(now, comeback.awaitsAbsent))
        events.refusing.emit(readiness.refusal);
    } else {
      startupGate.open(now);
      laggingPeers.sweep();
      events.routesChanged.emit();
    }
  }

  private sweep(now: number): void {
    const { events, hints, laggingPeers } = this.cluster;
    events.sweep.emit(now);
    if (now < this.nextHints) return;
    this.nextHints = now + HINTS_MS;
    hints.deliver(now);
    laggingPeers.sweep();
  }
}
