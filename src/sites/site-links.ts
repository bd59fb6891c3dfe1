/**
 * Manages the links to other sites: it dials their nodes, has each new link admitted (`admission.ts`), and keeps the
 * other end up to date.
 *
 * Four times a second, a heartbeat reports up to which time the other site has this node's writes. After a change it
 * also lists the partitions that this node coordinates, so no node needs to know another site's ring. The list of sites
 * and the flush floors (the timestamps of each database's latest flush) are sent whenever they change.
 */

import type { Codec, Input, Output } from '../base/codec.ts';
import { sendMessage } from '../cluster/bus/messages.ts';
import type { RpcType } from '../cluster/bus/rpc-types.ts';
import { Listeners } from '../cluster/events/cluster-events.ts';
import { RareWarnings } from '../ports/rare-warnings.ts';
import { isFormerMember, OwnSiteError, SiteAdmission } from './admission.ts';
import { Delivery } from './delivery.ts';
import { messageOf, type SiteDeps } from './deps.ts';
import { FeedReceiver } from './feed-receiver.ts';
import { FeedSender } from './feed-sender.ts';
import type { FirstMeeting } from './first-meeting.ts';
import { FEED, FEED_TAKEN, HEARTBEAT, SITE_TIMEOUT_MS, TELL_FLOORS, TELL_SITES } from './messages.ts';
import { NEVER, type RemoteNode, type RemoteSite } from './remote-site.ts';
import { Resync } from './resync.ts';
import { SiteBus } from './site-bus.ts';
import { readEntries, type SiteEntry, type SiteList, siteNameOf } from './site-list.ts';

const BEAT_MS = 250;
/**
 * The average pause before a refused admission is retried, in ms. The pause has jitter. Otherwise three new sites that
 * have each consented to the next one would block each other again on every retry.
 */
const REFUSED_MS = 1000;
/** A repeated refusal with the same reason is logged again after this long, in ms. */
const COMPLAINT_MS = 60_000;

interface Introduction {
  next: number;
  /** The reason why the node is not admitted. */
  refusal: string;
  readonly warnings: RareWarnings;
}

export interface Unreached {
  readonly address: string;
  /** The id of the site that has a node at this address; '' for a seed whose site is unknown. */
  readonly site: string;
  readonly why: string;
}

export class SiteLinks {
  readonly bus: SiteBus;
  readonly sender: FeedSender;
  readonly receiver: FeedReceiver;
  readonly resync: Resync;
  readonly delivery: Delivery;
  /** Emits a remote node once that node and this node have admitted each other's sites. */
  readonly linked = new Listeners<RemoteNode>();
  /** For each replicated map that crosses sites: returns true if a node has not confirmed all of its changes. */
  readonly mapBacklogs: ((node: RemoteNode) => boolean)[] = [];
  private readonly admission: SiteAdmission;
  private readonly introductions = new WeakMap<RemoteNode, Introduction>();
  private dialled = new Set<string>();
  /** The id of the cluster that this node represents on its links; null while it represents none. */
  private speaksFor: string | null = null;
  private nextBeat = 0;
  private readonly deps: SiteDeps;
  private readonly list: SiteList;
  private readonly sites: ReadonlyMap<string, RemoteSite>;

  constructor(deps: SiteDeps, list: SiteList, sites: ReadonlyMap<string, RemoteSite>, firstMeeting: FirstMeeting) {
    this.deps = deps;
    this.list = list;
    this.sites = sites;
    const bus = (this.bus = new SiteBus(deps));
    const { rpc, messages, nodeOf } = bus;
    this.sender = new FeedSender(deps, sites);
    this.receiver = new FeedReceiver(deps);
    this.resync = new Resync(deps, sites, bus.exchange);
    this.admission = new SiteAdmission(deps, list, firstMeeting, bus, {
      ownEntry: () => this.ownEntry(),
      isSeed: (node) => deps.options.seeds.some((seed) => bus.bus.dialer.linkAt(seed) === node.link),
      onAdmitted: (node, id) => this.onAdmitted(node, id),
    });
    this.delivery = new Delivery(deps, bus, {
      sites,
      deliveredUpTo: (site, dirtyFlagsOnly) => this.deliveredUpTo(site, dirtyFlagsOnly),
      claims: () => this.resync.updateClaims(),
      isNew: () => list.isNew,
    });
    messages.on(HEARTBEAT, (peer, heartbeat) => this.onHeartbeat(nodeOf(peer), heartbeat));
    messages.on(FEED, (peer, r) => this.receiver.onFeed(nodeOf(peer), r.buf.subarray(r.pos, r.end)));
    messages.on(FEED_TAKEN, (peer, frames) => this.sender.onTaken(nodeOf(peer), frames));
    rpc.on(TELL_SITES, (_, r) => list.merge(readEntries(r)));
    rpc.on(TELL_FLOORS, async (peer, floors) => {
      const site = list.get(nodeOf(peer).site!.id)!;
      if (site.isForgotten || deps.cluster.otherSites.barsFloors(floors)) throw new Error('the flush is refused');
      const adopt = () => deps.server.adoptFloors(floors, `a client of site ${siteNameOf(site)}`);
      const isNew = deps.store.keys.databases.some(({ index, floor }) => floors[index] > floor);
      await (isNew ? deps.cluster.readGrants.whileWriting(adopt) : adopt());
      await deps.store.journal.flush();
    });
    bus.linkDown.add((node) => this.onLinkDown(node));
  }

  stop(): Promise<void> {
    this.sender.stop();
    this.receiver.stop();
    return this.bus.bus.close();
  }

  /** Returns the admitted nodes of all other sites. */
  linkedNodes(): RemoteNode[] {
    return [...this.sites.values()].flatMap((site) => [...site.nodes]);
  }

  /** Returns the nodes that are connected but not admitted, each with the reason. */
  refusals(): { address: string; why: string }[] {
    return [...this.bus.nodes.values()].flatMap((node) => {
      const why = node.site === null ? this.introductions.get(node)?.refusal : '';
      return why ? [{ address: node.link.address, why }] : [];
    });
  }

  /** Returns the seeds and known nodes that this node fails to connect to, each with the reason. */
  unreached(): Unreached[] {
    const { dialer } = this.bus.bus;
    const linked = new Set(this.linkedNodes().map(({ nodeId }) => nodeId));
    const siteAt = new Map(this.deps.options.seeds.map((seed) => [seed, '']));
    // A node that this node cannot dial is not listed if it is linked by a connection that it has opened itself.
    for (const { id, nodes } of this.list.others)
      for (const [nodeId, { address }] of nodes) if (!linked.has(nodeId)) siteAt.set(address, id);
    return [...siteAt].flatMap(([address, site]) => {
      const why = dialer.troubleWith(address);
      return why === null || dialer.isSelf(address) || dialer.linkAt(address) !== null ? [] : [{ address, site, why }];
    });
  }

  /**
   * Returns this site's current entry for the list, or null while this node cannot represent the site: it is not an
   * owner in the ring, it has been expelled, or its cluster is merging with another.
   */
  ownEntry(): SiteEntry | null {
    const { cluster, store, clock, options } = this.deps;
    const { ring, membership, self } = cluster;
    if (!ring.isOwner(self) || membership.isExpelled || membership.clusterMerge.isChanging) return null;
    const { clusterId: id, tokenCluster, tokenKey, origins } = store.identity;
    // `cluster-announce-hostname` is not used here. In another site that name is unknown, or refers to a local node.
    const [address, siteName] = [this.bus.address.bus, options.name];
    const told = this.list.get(id)?.nodes.get(self);
    const isTold = told?.address === address && told.siteName === siteName;
    const node = isTold
      ? told
      : { address, siteName, timestamp: Math.max(Math.floor(clock.now()), (told?.timestamp ?? 0) + 1) };
    const [layout, nodes] = [ring.name.version, new Map([[self, node]])];
    return {
      id,
      tokenCluster,
      tokenKey,
      isForgotten: false,
      floors: [],
      layout,
      members: ring.members,
      nodes,
      origins,
    };
  }

  /**
   * Returns the time up to which the site has all of this node's writes, in monotonic ms.
   * @param dirtyFlagsOnly true to consider only dirty flags (`resync.ts`), and to ignore records that are in flight
   */
  deliveredUpTo(site: RemoteSite, dirtyFlagsOnly = false): number {
    if (!site.isReachable || this.deps.cluster.readiness.isStarting) return NEVER;
    const floors = this.sumOfFloors();
    for (const node of site.nodes)
      if (node.confirmedFloors !== floors || this.mapBacklogs.some((isBehind) => isBehind(node))) return NEVER;
    this.resync.updateClaims();
    return dirtyFlagsOnly ? site.dirtySince : Math.min(site.dirtySince, this.sender.inFlightSince(site));
  }

  sweep(now: number): void {
    const { cluster } = this.deps;
    this.bus.sweep(now);
    // Two sites can compare their keys only while they give them the same slots.
    const isRegrouping = cluster.listChanges.isUnderWay;
    if (isRegrouping) this.speakFor(null);
    if (now < this.nextBeat && this.resync.isCurrent) {
      for (const node of this.bus.nodes.values()) this.attend(node, now);
      return;
    }
    this.nextBeat = now + BEAT_MS;
    const entry = isRegrouping ? null : this.ownEntry();
    this.speakFor(entry?.id ?? null);
    this.resync.updateClaims();
    if (entry === null) return;
    if (!this.list.isNew) this.list.merge([entry]);
    this.dial();
    if (cluster.readiness.isStarting) return;
    for (const node of [...this.bus.nodes.values()]) {
      this.attend(node, now);
      if (node.site === null) continue;
      const known = this.list.get(node.site.id);
      if (this.sites.get(node.site.id) !== node.site || isFormerMember(known!, node.nodeId, node.layout))
        node.link.destroy();
      else this.beat(node, node.site, now);
    }
    this.resync.sweep(now);
  }

  /**
   * Sets the cluster that this node represents. A change closes all links, as they were admitted for the old cluster.
   */
  private speakFor(clusterId: string | null): void {
    if (clusterId === this.speaksFor) return;
    this.speaksFor = clusterId;
    this.bus.bus.suspend();
    if (clusterId !== null) this.bus.bus.resume();
  }

  private dial(): void {
    const { bus } = this.bus;
    const known = this.list.others.flatMap(({ nodes }) => [...nodes.values()].map((node) => node.address));
    const wanted = new Set([...this.deps.options.seeds, ...known]);
    for (const address of this.dialled) if (!wanted.has(address)) bus.dialer.forget(address);
    for (const address of wanted) if (!this.dialled.has(address)) bus.dialer.want(address);
    this.dialled = wanted;
  }

  /** Starts the admission of a node that is not admitted yet, or sends pending changes to a node that is ready. */
  private attend(node: RemoteNode, now: number): void {
    if (this.deps.cluster.readiness.isStarting) return;
    if (node.site === null) this.introduce(node, now);
    else if (node.isReady) this.sendChanges(node);
  }

  private introduce(node: RemoteNode, now: number): void {
    const { clock, random, log } = this.deps;
    const state = this.introductions.get(node) ?? { next: 0, refusal: '', warnings: new RareWarnings(COMPLAINT_MS) };
    this.introductions.set(node, state);
    if (now < state.next) return;
    state.next = Number.POSITIVE_INFINITY;
    this.admission.introduce(node).catch((error) => {
      const [why, time] = [messageOf(error), clock.monotonic()];
      const isOwn = error instanceof OwnSiteError;
      state.next = time + (isOwn ? COMPLAINT_MS : REFUSED_MS * (0.5 + random.next()));
      if (isOwn || !node.isLinked || node.site !== null) return;
      state.refusal = why;
      if (!state.warnings.isDue(time, 'refusal', why)) return;
      log.warn(
        { address: node.link.address, why },
        'the link to a node of another site was refused, and is retried. See DYNAMO SITES',
      );
    });
  }

  private onAdmitted(node: RemoteNode, siteId: string): void {
    if (!node.isLinked || node.site !== null) return;
    node.site = this.sites.get(siteId) ?? null;
    this.nextBeat = 0;
    if (node.isReady) this.activate(node);
  }

  private activate(node: RemoteNode): void {
    const { site } = node;
    if (site === null) return;
    const isNew = !site.nodes.has(node);
    site.nodes.add(node);
    this.reassign(site);
    if (!isNew) return;
    // The flush floors must be sent before any key, so that the node applies the flushes first.
    this.sendChanges(node);
    this.linked.emit(node);
    this.deps.cluster.clockVote.onVoter();
  }

  private onLinkDown(node: RemoteNode): void {
    const { site } = node;
    if (!site?.nodes.delete(node)) return;
    // Unacknowledged records may be lost. As a lease holder, this node may have sent records of any partition.
    if (node.unacked.length > 0 || node.frame.pos > 0) site.markAllDirty();
    this.reassign(site);
  }

  private reassign(site: RemoteSite): void {
    const { log } = this.deps;
    const wasReachable = site.isReachable;
    for (const p of site.assignCoordinators()) if (this.resync.coordinates(p)) site.markDirty(p);
    this.nextBeat = 0;
    const entry = this.list.get(site.id);
    if (entry === undefined || site.isReachable === wasReachable) return;
    if (site.isReachable) log.info({ site: siteNameOf(entry) }, 'another site is reachable');
    else
      log.warn({ site: siteNameOf(entry) }, 'another site is wholly or partly unreachable. See DYNAMO SITES UNREACHED');
  }

  private sumOfFloors(): bigint {
    let sum = 0n;
    for (const { floor } of this.deps.store.keys.databases) if (floor > 0) sum += BigInt(floor);
    return sum;
  }

  /**
   * Sends the list of sites and the flush floors if they have changed. If an RPC fails, the link is closed, and both
   * are sent again on the next link.
   */
  private sendChanges(node: RemoteNode): void {
    const { list } = this;
    // A forgotten site does not say so itself. A new site that has its keys would then look like one that never met it.
    if (list.get(this.deps.store.identity.clusterId)?.isForgotten) {
      node.link.destroy();
      return;
    }
    const tell = <Q extends Codec>(type: RpcType<Q>, question: Input<Q>) =>
      this.bus.rpc.call(node.peer, type, question, SITE_TIMEOUT_MS).catch(() => node.link.destroy());
    if (node.sentList !== list.version) {
      const version = (node.sentList = list.version);
      void tell(TELL_SITES, (w) => list.write(w)).then(() => {
        node.confirmedList = version;
      });
    }
    const sum = this.sumOfFloors();
    if (node.sentFloors === sum) return;
    node.sentFloors = sum;
    const floors = this.deps.store.keys.databases.map((db) => db.floor);
    void tell(TELL_FLOORS, floors).then(() => {
      node.confirmedFloors = sum;
    });
  }

  private beat(node: RemoteNode, site: RemoteSite, now: number): void {
    const { clock, cluster } = this.deps;
    const { claims, reach } = this.resync;
    const upTo = Math.min(now, this.deliveredUpTo(site));
    site.deliveredAt = Math.max(site.deliveredAt, upTo);
    const told = `${reach} ${claims}`;
    const heartbeat = {
      upTo: Math.max(0, Math.floor(clock.now() - (now - upTo))),
      layout: cluster.ring.name.version,
      change: node.sentClaims === told ? null : { reach, claims },
    };
    if (sendMessage(node.link, HEARTBEAT, heartbeat)) node.sentClaims = told;
  }

  private onHeartbeat(node: RemoteNode, { upTo, layout, change }: Output<typeof HEARTBEAT.payload>): void {
    node.heardAt = this.deps.clock.monotonic();
    // A node that does not know yet that a site is forgotten does not vouch for the writes that it has from that site.
    if (node.confirmedList >= this.list.versionOfLastRemoval) node.heardUpTo = upTo;
    node.layout = layout;
    if (change === null) return;
    node.reach = change.reach;
    node.claims = change.claims;
    node.claimedAt = node.heardAt;
    node.isReady = true;
    this.activate(node);
  }
}
