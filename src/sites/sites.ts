/**
 * The entry point of replication between sites. A site is a cluster of its own that holds the same keys as this one,
 * usually in another data centre (docs/SITES.md). A single node counts as a cluster.
 *
 * This file keeps the list of sites the same on all members, and provides the state of the other sites to the cluster
 * and to operators. Every member keeps the list, so that no member removes a tombstone that another site still needs.
 * Only a node with `site-seeds` also has links to other sites (`site-links.ts`).
 */

import { failToKeep, ReplyError } from '../base/errors.ts';
import { minOf } from '../base/lists.ts';
import { breaks } from '../base/planted-bugs.ts';
import type { Link } from '../cluster/bus/link.ts';
import type { Peer } from '../cluster/bus/peers.ts';
import type { OtherSites, RecordFeed, Voter } from '../cluster/events/other-sites.ts';
import { REAP_AGE_MS } from '../cluster/repair/deps.ts';
import type { Tombstone } from '../store/tombstones.ts';
import { messageOf, type SiteDeps } from './deps.ts';
import { FirstMeeting } from './first-meeting.ts';
import { MEMBER_MS, TELL_BARRED, TELL_SITES } from './messages.ts';
import { ALWAYS, RemoteSite } from './remote-site.ts';
import { SiteLinks } from './site-links.ts';
import { readEntries, SiteList, siteNameOf } from './site-list.ts';
import { SiteTombstones } from './site-tombstones.ts';

/** A site counts as out of sync if replication to or from it lags by more than this, in ms. */
const LATE_MS = 2000;
/** The pause before a failed attempt to save the list, or to send it to a member, is repeated, in ms. */
const RETRY_MS = 1000;
/** The shortest prefix of a site's id that `DYNAMO SITES FORGET` accepts, in characters. */
const ID_PREFIX = 8;

export interface SiteStatus {
  readonly id: string;
  readonly name: string;
  readonly state: 'in-step' | 'catching-up' | 'unreachable' | 'forgotten';
  /** The number of the site's members. `linkedNodes` is the number of those that this node is linked with. */
  readonly nodes: number;
  readonly linkedNodes: number;
  /** The replication lag, in ms: the site has every write that this node made longer ago than this. */
  readonly lagMs: number;
}

export class Sites implements OtherSites {
  readonly links: SiteLinks | null;
  readonly feed: RecordFeed | null;
  readonly list: SiteList;
  /** The other sites that are not forgotten, by id. */
  private readonly sites = new Map<string, RemoteSite>();
  private readonly tombstones: SiteTombstones | null;
  /**
   * For each link to a member: the version of the list that the member has confirmed, and the earliest time at which
   * the list may be sent again, in monotonic ms.
   */
  private readonly listDeliveries = new WeakMap<Link, { version: number; next: number }>();
  private nextSave = 0;
  /** The id of the older cluster that `mayMergeInto` last warned about, so that the warning is not repeated. */
  private awaitedCluster = '';
  /** The index of this site among all sites, sorted by id. */
  private rank = 0;
  /** The time up to which this site has received the writes of all other sites, in ms since 1970. */
  private heardUpTo = 0;
  private readonly deps: SiteDeps;

  static async open(deps: SiteDeps): Promise<Sites> {
    return new Sites(deps, await SiteList.load(deps.store.engine));
  }

  private constructor(deps: SiteDeps, list: SiteList) {
    const { cluster, store, options, log } = deps;
    this.deps = deps;
    this.list = list;
    const firstMeeting = new FirstMeeting(deps, list);
    const links = (this.links =
      options.seeds.length === 0 ? null : new SiteLinks(deps, list, this.sites, firstMeeting));
    this.feed = links?.sender ?? null;
    this.tombstones = links && new SiteTombstones(deps, list, this.sites, links.bus.rpc);
    list.follow(store.identity);
    list.start(() => this.onListChange());
    cluster.otherSites = this;
    this.onListChange();
    if (links === null && this.sites.size > 0)
      log.warn(
        {},
        'this node has no site-seeds, so it sends no writes to the linked sites. Restart it with site-seeds',
      );
    cluster.rpc.on(TELL_SITES, (peer, r) => {
      if (!cluster.membership.hasMember(peer.id)) throw new Error('only a member may send the list of sites');
      list.follow(store.identity);
      list.merge(readEntries(r));
      return list.save();
    });
    cluster.rpc.on(TELL_BARRED, (peer, why) => {
      if (cluster.membership.hasMember(peer.id)) cluster.membership.stayOut(why);
    });
    // The list shows who has made a flush, so it must arrive before the flush floors, which a later listener sends.
    cluster.events.reminderDue.add((peer) => {
      if (!list.isEmpty) void this.sendList(peer);
    });
  }

  async start(): Promise<void> {
    if (this.links === null) return;
    const addresses = await this.links.bus.listen();
    this.deps.log.info({ bus: addresses.join(' ') }, 'the port for other sites is open');
  }

  async stop(): Promise<void> {
    await this.links?.stop();
    await this.list.save().catch(() => {});
  }

  // ------------------------------------------------------------------ what the cluster asks

  get members(): string[] {
    return this.list.others.flatMap(({ members }) => members);
  }

  voters(): Voter[] {
    const { links } = this;
    return links?.linkedNodes().map(({ peer }) => ({ peer, rpc: links.bus.rpc })) ?? [];
  }

  get mayExist(): boolean {
    return this.links !== null || this.sites.size > 0;
  }

  get listHash(): number {
    return this.list.hash;
  }

  get apart(): string[] {
    const { clock } = this.deps;
    const isLate = (site: RemoteSite) =>
      site.lastHeardUpTo < clock.now() - LATE_MS || site.deliveredAt < clock.monotonic() - LATE_MS;
    return [...this.sites.values()].filter(isLate).map(({ id }) => id);
  }

  get hasWork(): boolean {
    const { links, list, deps } = this;
    if (this.sites.size === 0 || breaks.reapsWithoutSites) return false;
    if (links === null || links.bus.isBusy || !list.isSaved || this.unconfirmedPeers().length > 0) return true;
    // Only tombstones of a certain age are removed. A frame holds the writes of the moment when it was sent, so only an
    // old frame can hold a write that such a tombstone has deleted.
    const old = deps.clock.monotonic() - REAP_AGE_MS / 4;
    const isBehind = (site: RemoteSite) =>
      !site.isReachable ||
      links.sender.inFlightSince(site) < old ||
      [...site.nodes].some((node) => node.inbox.length > 0 || node.heardAt < old);
    return [...this.sites.values()].some(isBehind);
  }

  /**
   * Returns true if this cluster may merge into the given cluster. If this cluster is linked with other sites, the
   * given cluster must be linked too. Otherwise it would remove this cluster's tombstones without checking with those
   * sites.
   */
  mayMergeInto(clusterId: string): boolean {
    if (this.sites.size === 0 || this.sites.has(clusterId)) return true;
    if (this.awaitedCluster !== clusterId)
      this.deps.log.warn(
        { other: clusterId },
        'the seeds lead to an older cluster. Link that cluster with the other sites too, so that the two can merge',
      );
    this.awaitedCluster = clusterId;
    return false;
  }

  leads(p: number): boolean {
    return p % (this.sites.size + 1) === this.rank;
  }

  expiresUpTo(p: number): number {
    if (this.sites.size === 0 || breaks.expiresWithoutSites) return ALWAYS;
    return this.leads(p) ? this.heardUpTo : 0;
  }

  async askTombstones(p: number, list: readonly Tombstone[]): Promise<boolean[]> {
    if (this.tombstones !== null && !breaks.reapsWithoutSites) return this.tombstones.ask(p, list);
    return list.map(() => !this.hasWork);
  }

  dropTombstones(p: number, list: readonly Tombstone[]): void {
    if (!breaks.reapsWithoutSites) this.tombstones?.drop(p, list);
  }

  get isExchanging(): boolean {
    return this.links?.bus.exchange.isBusy ?? false;
  }

  get isUnlinked(): boolean {
    return (this.links?.bus.nodes.size ?? 0) === 0;
  }

  onLateWrite(p: number): void {
    this.links?.resync.onLateWrite(p);
  }

  onOwnFlush(floors: readonly number[]): void {
    const own = this.list.get(this.deps.store.identity.clusterId);
    if (own !== undefined) this.list.merge([{ ...own, floors }]);
  }

  barsFloors(floors: readonly number[], from?: Peer): boolean {
    const { cluster, store } = this.deps;
    const why = this.list.whyBarred(floors, store.keys.databases);
    if (why !== null && from) cluster.rpc.call(from, TELL_BARRED, why, MEMBER_MS).catch(() => {});
    return why !== null;
  }

  // ------------------------------------------------------------------ what operators ask

  /** Returns the state of each other site as this node sees it. */
  status(): SiteStatus[] {
    const now = this.deps.clock.monotonic();
    const others = [...this.list.all].filter(({ id }) => id !== this.deps.store.identity.clusterId);
    return others.map((entry) => {
      const facts = { id: entry.id, name: siteNameOf(entry), nodes: entry.members.length };
      const site = this.sites.get(entry.id);
      if (site === undefined) return { ...facts, state: 'forgotten', linkedNodes: 0, lagMs: 0 };
      const isInStep = this.links?.deliveredUpTo(site, true) === ALWAYS;
      const state = isInStep ? 'in-step' : site.isReachable ? 'catching-up' : 'unreachable';
      const upTo = Math.max(site.deliveredAt, Math.min(now, this.links?.deliveredUpTo(site) ?? 0));
      return { ...facts, state, linkedNodes: site.nodes.size, lagMs: Math.ceil(now - upTo) };
    });
  }

  /** Removes a site permanently. Resolves when this node and the members that respond have saved the removal. */
  async forget(name: string, by: string): Promise<void> {
    const { cluster, store, log, options } = this.deps;
    const { list } = this;
    cluster.status.mustBeMember();
    const hasName = (id: string, its: string) => its === name || (name.length >= ID_PREFIX && id.startsWith(name));
    const named = list.others.filter((entry) => hasName(entry.id, siteNameOf(entry)));
    if (named.length > 1)
      throw new ReplyError(
        `ERR several sites have that name; give one of their ids: ${named.map((x) => x.id).join(' ')}`,
      );
    if (named.length === 0 && hasName(store.identity.clusterId, options.name))
      throw new ReplyError('ERR a site cannot forget itself; run the command at a node of another site');
    if (named.length === 0) throw new ReplyError('ERR no linked site has that name; DYNAMO SITES lists them');
    log.warn(
      { site: siteNameOf(named[0]), id: named[0].id, by },
      'a site was forgotten, and can never be linked again with its present data',
    );
    list.merge([{ ...named[0], isForgotten: true, forgottenAt: store.hlc.next() }]);
    await Promise.all([list.save().catch(failToKeep), ...this.unconfirmedPeers().map((peer) => this.sendList(peer))]);
  }

  // ------------------------------------------------------------------ the list

  private onListChange(): void {
    const { store, clock } = this.deps;
    const { list, sites } = this;
    for (const id of sites.keys()) {
      if (list.others.some((entry) => entry.id === id)) continue;
      sites.delete(id);
      // The removed site may have sent its last writes to only some sites, so the remaining sites must resync.
      for (const site of sites.values()) this.links?.resync.markOwnDirty(site);
      for (const node of this.links?.bus.nodes.values() ?? []) node.heardUpTo = 0;
      list.versionOfLastRemoval = list.version;
    }
    for (const { id } of list.others) {
      if (sites.has(id)) continue;
      const site = new RemoteSite(id, store.keys.partitions, clock.monotonic());
      sites.set(id, site);
      this.links?.resync.markOwnDirty(site);
    }
    this.heardUpTo = 0;
    this.rank = list.ids.indexOf(store.identity.clusterId);
    store.foreignTokenKeys.clear();
    for (const { tokenCluster, tokenKey } of list.all) store.foreignTokenKeys.set(tokenCluster, tokenKey);
  }

  /** Runs the periodic work for links, and sends and saves the list if it has changed. It is called every few ms. */
  sweep(now: number): void {
    const { list, deps } = this;
    list.follow(deps.store.identity);
    this.links?.sweep(now);
    if (list.isEmpty && list.isSaved) return;
    for (const site of this.sites.values()) site.lastHeardUpTo = Math.max(site.lastHeardUpTo, site.heardUpTo);
    this.heardUpTo = minOf([...this.sites.values()].map((site) => site.heardUpTo));
    for (const peer of this.unconfirmedPeers())
      if (now >= (this.listDeliveries.get(peer.link!)?.next ?? 0)) void this.sendList(peer);
    if (list.isSaved || now < this.nextSave) return;
    this.nextSave = now + RETRY_MS;
    list
      .save()
      .catch((error) =>
        deps.log.error(
          { error: messageOf(error) },
          'the list of sites could not be saved, and the node keeps trying. Check the disk',
        ),
      );
  }

  /** Returns the linked peers of this site that have not confirmed the current version of the list. */
  private unconfirmedPeers(): Peer[] {
    const { peers, membership } = this.deps.cluster;
    if (!membership.isMember) return [];
    return [...peers.byId.values()].filter(
      ({ link }) => link && this.listDeliveries.get(link)?.version !== this.list.version,
    );
  }

  private async sendList(peer: Peer): Promise<void> {
    const { cluster, clock } = this.deps;
    const { version } = this.list;
    const state = this.listDeliveries.getOrInsertComputed(peer.link!, () => ({ version: -1, next: 0 }));
    state.next = Number.POSITIVE_INFINITY;
    try {
      await cluster.rpc.call(peer, TELL_SITES, (w) => this.list.write(w), MEMBER_MS);
      Object.assign(state, { version: Math.max(version, state.version), next: 0 });
    } catch {
      state.next = clock.monotonic() + RETRY_MS;
    }
  }
}
