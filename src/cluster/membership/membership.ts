/**
 * Tracks which nodes belong to the cluster (Dynamo paper, 4.8). This file acts on gossip, handles departures, and
 * distributes the *layout*: the versioned assignment of partitions to members. `join.ts` covers how a node enters,
 * `gossip-rounds.ts` when gossip is exchanged, and `operator-requests.ts` what operators ask for.
 *
 * A layout travels as part of the ring state (`ring-state.ts`). It is pushed to all peers when it changes, and compared
 * by hash in each gossip round. `membership-storage.ts` saves the ring and the gossip entries for a restart.
 *
 * A new layout is created when a node joins, when an operator commits a plan (`layout-planner.ts`), when a member
 * has been unreachable for too long (`absence-watch.ts`), or when `cluster-n` has changed (`replica-count.ts`).
 *
 * Only a member may remove another member (`believes` has the exception), and every node logs who requested a removal.
 */

import { ByteReader } from '../../base/bytes.ts';
import type { Timer } from '../../ports/clock.ts';
import { type Layout, layoutHash, type Member } from '../../ring/layout.ts';
import type { Hello } from '../bus/handshake.ts';
import type { Link } from '../bus/link.ts';
import { KNOWN_NODE, type Reason } from '../bus/link-policy.ts';
import { GOSSIP, RING, RING_NAME } from '../bus/messages.ts';
import type { RingState } from '../bus/ring-format.ts';
import { AddressBook } from '../discovery/address-book.ts';
import { AbsenceWatch } from './absence-watch.ts';
import { ClusterMerge } from './cluster-merge.ts';
import { DuplicateNode } from './duplicate-node.ts';
import { departureOf, type Entry, type Facts, GOSSIP_MS, Gossip, type GossipChange } from './gossip.ts';
import { GossipRounds, send } from './gossip-rounds.ts';
import { Join } from './join.ts';
import { LastHeard } from './last-heard.ts';
import { LayoutPlanner } from './layout-planner.ts';
import type { MembershipDeps, MembershipOptions } from './membership-deps.ts';
import { MembershipStorage } from './membership-storage.ts';
import { OperatorRequests } from './operator-requests.ts';
import { ownHello } from './own-hello.ts';
import { ReplicaCount } from './replica-count.ts';
import { Ring } from './ring-state.ts';
import { SeedLookup } from './seed-lookup.ts';

const STEP_MS = 100;

export interface MembershipListener {
  /** Called when the layout has changed, or the set of nodes that serve a partition. */
  onRing(what: 'layout' | 'serving'): void;
  /**
   * Called when a peer sends a layout other than the last one on that link. Under its old layout the peer may not have
   * known this node as a member, and may have ignored messages that only members may send.
   */
  onPeerLayout(id: string): void;
  /** Called when the peers have expelled this node, or another server has taken its identity. */
  onExpelled(): void;
  /** Called for a node that has left the cluster or was expelled. */
  onGone(id: string): void;
}

export class Membership {
  readonly gossip: Gossip;
  readonly ring: Ring;
  readonly addressBook: AddressBook;
  readonly joining: Join;
  readonly clusterMerge: ClusterMerge;
  readonly duplicateNode: DuplicateNode;
  readonly planner: LayoutPlanner;
  readonly lastHeard: LastHeard;
  readonly absences: AbsenceWatch;
  readonly requests: OperatorRequests;
  private readonly rounds: GossipRounds;
  private readonly replicaCount: ReplicaCount;
  readonly storage: MembershipStorage;
  private readonly seedLookup: SeedLookup;
  /**
   * The partitions that a competing layout has given this node without a transfer, each with its replicas under the
   * layout that has lost. The node may have dropped their keys, so it serves nothing until it has fetched them.
   */
  readonly regained = new Map<number, readonly string[]>();
  /**
   * Resolves when this node is a member. Without `cluster-auto-join` it resolves at startup, as an operator decides.
   */
  readonly joined: Promise<void>;
  private resolveJoined: () => void = () => {};
  private listener: MembershipListener | null = null;
  private readonly deps: MembershipDeps;
  private readonly options: MembershipOptions;
  private readonly runningTimers: Timer[] = [];
  /** When this node started, in monotonic ms. */
  startedAt = 0;
  /** True if this node was a member as of the last layout change. Used to detect that it has been removed. */
  private wasMember = false;
  private staysOut = false;
  /** For each link, the hash of the layout that was last received over it. */
  private readonly layoutsHeard = new WeakMap<Link, number>();

  private constructor(deps: MembershipDeps, options: MembershipOptions, ring: Ring) {
    this.deps = deps;
    this.options = options;
    this.ring = ring;
    this.joined = new Promise((resolve) => {
      this.resolveJoined = resolve;
    });
    const { nodeId, session: generation } = deps.store.identity;
    const standing = { incarnation: 0, layoutVersion: 0, holdsKeys: false, leaving: false };
    this.gossip = new Gossip(nodeId, { ...this.factsOfGeneration(generation), ...standing }, deps.seeds.list);
    this.addressBook = new AddressBook(deps.bus, deps.seeds, deps.ownAddress);
    this.storage = new MembershipStorage(deps, this);
    this.rounds = new GossipRounds(deps, this);
    this.requests = new OperatorRequests(deps.peers, this);
    this.seedLookup = new SeedLookup(deps, this);
    this.planner = new LayoutPlanner(deps, this);
    this.lastHeard = new LastHeard(deps, this);
    this.absences = new AbsenceWatch(deps, options, this);
    this.replicaCount = new ReplicaCount(deps, options.n, this);
    this.clusterMerge = new ClusterMerge(deps, this);
    this.duplicateNode = new DuplicateNode(deps, () => this.listener?.onExpelled());
    this.joining = new Join(deps, options, this);
  }

  static async open(deps: MembershipDeps, options: MembershipOptions): Promise<Membership> {
    const m = new Membership(deps, options, await Ring.load(deps.store.engine, options.n()));
    await m.storage.load(options.autoJoin);
    m.gossip.change({ bus: deps.ownAddress.bus, client: deps.ownAddress.client });
    m.gossipLayout();
    m.wasMember = m.isMember;
    m.lastHeard.noteNews();
    return m;
  }

  /**
   * Makes sure that flushes and library deletions which this node made as a non-member delete nothing in the cluster.
   * Must be called after the server's services exist, and before any client or peer connects.
   */
  async forgetLonePast(): Promise<void> {
    const { store } = this.deps;
    if (!this.isExpelled && (store.identity.ranAlone || !this.isMember)) await this.clusterMerge.forgetPast();
    if (store.identity.ranAlone) await store.changeIdentity({ ranAlone: false });
  }

  /** True if this node was expelled, stays out, or has stopped serving because another server runs with its node id. */
  get isExpelled(): boolean {
    return this.staysOut || this.duplicateNode.hasGivenWay || departureOf(this.gossip.self) === 'expelled';
  }

  /** Stops serving and closes all links until a restart. The peers keep this node as a member that is down. */
  stayOut(why: string, advice = 'Start it with an empty directory'): void {
    this.staysOut = true;
    this.deps.log.error({}, `this node stays out of its cluster, because ${why}. ${advice}`);
    this.deps.bus.retire();
    this.listener?.onExpelled();
  }

  get isMember(): boolean {
    return this.ring.isMember(this.self) && !this.isExpelled;
  }

  /** Returns true if the node `id` is in the layout and has not been expelled. */
  hasMember(id: string): boolean {
    return this.ring.isMember(id) && !this.hasExpelled(id);
  }

  /**
   * Returns true if the node `id` is trusted to report that members have left or were expelled. Members are trusted,
   * and so is every node while this node has no layout.
   *
   * After a long downtime, this node may know none of the current members. So while it has no link to any member that
   * it knows, it also trusts a node whose layout `version` is later than its own.
   */
  private believes(id: string, version: number): boolean {
    const { layout } = this.ring;
    if (layout === null || this.hasMember(id)) return true;
    const others = layout.members.filter((m) => m.id !== this.self);
    const isLost = others.length > 0 && others.every((m) => (this.deps.peers.byId.get(m.id)?.link ?? null) === null);
    return isLost && !this.isGone(id) && version > layout.version;
  }

  hasExpelled(id: string): boolean {
    const e = this.gossip.entry(id);
    return e !== null && departureOf(e) === 'expelled';
  }

  /** Returns true if the node has left the cluster or was expelled, so that it will not return with its data. */
  isGone(id: string): boolean {
    const e = this.gossip.entry(id);
    return e !== null && departureOf(e) !== 'none';
  }

  get self(): string {
    return this.gossip.id;
  }

  /** The id of this node's cluster, or '' while this node belongs to none. */
  get clusterId(): string {
    return this.ring.layout === null ? '' : this.deps.store.identity.clusterId;
  }

  hello(local: string, reason: Reason): Omit<Hello, 'run'> {
    return ownHello(this.deps, this.options.autoJoin, this, local, reason);
  }

  /** Sets the listener. This is separate from `start`, because peers can connect before this node begins to dial. */
  reportTo(listener: MembershipListener): void {
    this.listener = listener;
  }

  start(): void {
    const { timers, clock } = this.deps;
    this.startedAt = clock.monotonic();
    this.joining.start();
    this.addressBook.dial();
    this.seedLookup.step();
    if (!this.options.autoJoin || this.ring.isMember(this.self)) this.resolveJoined();
    if (this.ring.layout !== null) this.storage.save();
    this.runningTimers.push(timers.every(STEP_MS, () => this.step()));
    this.runningTimers.push(timers.every(GOSSIP_MS, () => this.gossipRound()));
  }

  stop(): void {
    for (const t of this.runningTimers) t.cancel();
    this.joining.stop();
    this.replicaCount.stop();
  }

  /** Dials a node at the address in its gossip entry, or stops dialing it if it has left or was expelled. */
  private followAddress(e: Entry): void {
    if (this.addressBook.note(e.id, departureOf(e) === 'none' ? e.facts.bus : '')) this.addressBook.dial();
  }

  /** Builds a node's record for a layout from its gossip entry. Returns null if the node is unknown. */
  memberOf(id: string): Member | null {
    const e = this.gossip.entry(id);
    if (e === null) return null;
    const { host, zone, weight, bus, client } = e.facts;
    return { id, host: host === '' ? id : host, zone, weight, bus, client };
  }

  private step(): void {
    this.duplicateNode.step(this.isLinked);
    this.seedLookup.step();
    if (this.addressBook.settleMove(this.deps.clock.monotonic() - this.startedAt)) this.storage.save();
    this.joining.step();
    // A node that was forgotten holds no keys, so it can join as a new incarnation. Plans would omit the old one.
    const { self } = this.gossip;
    if (departureOf(self) === 'left' && this.ring.isMember(self.id))
      this.announce({ incarnation: self.departedIncarnation + 1 });
  }

  private gossipLayout(): void {
    const { ring, gossip } = this;
    const holdsKeys = ring.isOwner(this.self) || (ring.layout !== null && this.holdsKeys(this.self));
    gossip.change({ layoutVersion: ring.name.version, holdsKeys });
  }

  /** Returns true if the node is a member, or another node that may have copies of keys to hand over. */
  holdsKeys(id: string): boolean {
    return !this.isGone(id) && (this.gossip.entry(id)?.facts.holdsKeys ?? false);
  }

  /** Changes this node's facts, and sends its entry to all peers without waiting for a round of gossip. */
  announce(facts: Partial<Pick<Facts, 'incarnation' | 'holdsKeys' | 'leaving'>>): void {
    this.gossip.change(facts);
    this.storage.save();
    send(this.rounds.links(), GOSSIP, this.gossip.messageAbout(this.self)!);
  }

  /**
   * If this node is no member, tells its peers to keep tombstones for it. It must do so before it requests a copy of a
   * key, because it may die with that copy on its disk before another message leaves.
   */
  announceHolding(): void {
    const { ring, self } = this;
    if (ring.layout !== null && !ring.isOwner(self) && !this.holdsKeys(self) && !this.isGone(self))
      this.announce({ holdsKeys: true });
  }

  // ------------------------------------------------------------------ layouts

  /** Installs a layout that this node has computed, and sends it to all linked nodes. */
  advance(layout: Layout, n = this.ring.n): void {
    const before = this.ring.members;
    if (this.ring.layout === null) {
      const { store, clock } = this.deps;
      this.storage.queue('the identity', () => store.changeIdentity({}));
      store.identity.founded = clock.now();
    }
    this.ring.advance(layout, n);
    this.onLayoutChange(before, this.self);
  }

  /**
   * Saves and broadcasts a newly installed layout, and notifies the listener.
   * @param before The ids of the members of the previous layout.
   * @param from The id of the node that supplied the layout, for the log.
   */
  private onLayoutChange(before: readonly string[], from: string): void {
    const { log } = this.deps;
    this.gossipLayout();
    this.planner.discard();
    for (const id of before.filter((x) => !this.ring.isMember(x)))
      log.warn({ node: id.slice(0, 8), from: from.slice(0, 8) }, 'a node has been removed from the layout');
    // This node has been removed. It may have flushed before it learned of that, and a flush by a non-member must not
    // delete the cluster's data.
    if (this.wasMember && !this.isMember && !this.isExpelled)
      this.clusterMerge
        .forgetPast()
        .catch((error) =>
          log.error(
            { error: String(error) },
            'this node was removed, and could not lift its flush floors: check its disk',
          ),
        );
    this.wasMember = this.isMember;
    this.lastHeard.noteNews();
    this.storage.save();
    send(this.deps.bus.links(), RING, this.ring.bytes());
    this.listener?.onRing('layout');
    if (this.ring.isMember(this.self)) this.resolveJoined();
  }

  /** Forgets the current cluster, so that this node can join another. Resolves when the change has been saved. */
  forgetCluster(): Promise<void> {
    this.ring.clear();
    this.regained.clear();
    this.gossip.clear();
    this.gossipLayout();
    this.addressBook.clear();
    this.lastHeard.clear();
    this.planner.discard();
    this.wasMember = false;
    this.listener?.onRing('layout');
    this.storage.save();
    return this.storage.saved();
  }

  /** Saves the ring and notifies the listener, after some partitions have passed to their new replicas. */
  onServingChange(): void {
    this.storage.save();
    this.listener?.onRing('serving');
  }

  /** Merges the ring state that the node `from` has sent. A layout that removes members needs a trusted sender. */
  onRingFrame(other: RingState, from: string): void {
    if (this.deps.store.keys.partitions !== other.layout.partitions) return;
    const before = this.ring.members;
    const ids = new Set(other.layout.members.map((m) => m.id));
    const onlyAdds = before.every((id) => ids.has(id)) && !this.isGone(from);
    if (!onlyAdds && !this.believes(from, other.layout.version)) return;
    const { ring, self } = this;
    const holders = other.serving.map((_, p) => (ring.hasConfirmed(p, self) ? [] : ring.homes(p)));
    const changed = ring.merge(other);
    if (changed === null) return;
    for (const [p, ids] of changed === 'layout' ? holders.entries() : [])
      if (ids.length > 0 && !ids.includes(self) && ring.homes(p).includes(self)) this.regained.set(p, ids);
    if (changed === 'layout' && this.regained.size > 0)
      this.deps.log.warn({}, 'a competing layout has won: this node serves when it has fetched its partitions again');
    this.deps.log.info({ version: this.ring.name.version, what: changed }, 'the ring has changed');
    if (changed === 'layout') this.onLayoutChange(before, from);
    else this.onServingChange();
  }

  // ------------------------------------------------------------------ gossip

  /** Learns this node's own address from the local end of a link, and gossips the address if it has changed. */
  learnAddress(link: Link): void {
    const { ownAddress } = this.deps;
    if (ownAddress.learn(link.local)) this.gossip.change({ bus: ownAddress.bus, client: ownAddress.client });
  }

  onLinkUp(link: Link): void {
    if (!this.isGone(link.nodeId) && this.addressBook.note(link.nodeId, link.hello.bus)) {
      this.addressBook.dial();
      this.storage.save();
    }
    this.rounds.greet(link);
  }

  private gossipRound(): void {
    this.rounds.run();
    this.lastHeard.noteNews();
    this.absences.check();
    this.replicaCount.check();
  }

  onFrame(link: Link, kind: number, buf: Buffer, start: number, end: number): void {
    if (kind === GOSSIP.kind) {
      const isBelieved = this.believes(link.nodeId, this.gossip.entry(link.nodeId)?.facts.layoutVersion ?? 0);
      const mayReport = (id: string) =>
        isBelieved || (id !== this.self && !this.ring.isMember(id) && !this.isGone(link.nodeId));
      const { reply, changes, by } = this.gossip.receive(Buffer.from(buf.subarray(start, end)), mayReport);
      if (reply !== null) send([link], GOSSIP, reply);
      this.onGossipChanges(changes, by || `a member, as node ${link.nodeId.slice(0, 8)} tells`);
    } else if (kind === RING.kind) {
      const ring = RING.payload.read(new ByteReader(buf, start, end));
      if (ring === null) return;
      this.onRingFrame(ring, link.nodeId);
      const hash = layoutHash(ring.layout);
      if (this.layoutsHeard.get(link) !== hash) this.listener?.onPeerLayout(link.nodeId);
      this.layoutsHeard.set(link, hash);
    } else if (kind === RING_NAME.kind) {
      this.rounds.onRingName(link, RING_NAME.payload.read(new ByteReader(buf, start, end)));
    }
  }

  /**
   * Reacts to the changes that a gossip message has caused.
   * @param by Who requested the expulsion, if one of the changes is an expulsion.
   */
  private onGossipChanges(changes: GossipChange[], by: string): void {
    for (const c of changes) {
      if (c.kind === 'node' || c.kind === 'moved' || c.kind === 'restarted') {
        this.followAddress(c.entry);
      } else if (c.kind === 'departed') {
        this.followAddress(c.entry);
        if (departureOf(c.entry) === 'expelled') this.announceExpulsion(c.entry.id, by);
        else if (departureOf(c.entry) === 'left') this.listener?.onGone(c.entry.id);
      } else if (c.kind === 'superseded') {
        this.lookForTwin(c.bus);
        this.duplicateNode.onSuperseded(c.generation);
      } else if (c.kind === 'expelled') {
        this.deps.log.error(
          { by },
          'this node was expelled from its cluster while it was unreachable: it serves nothing, and shares none of its data. ' +
            'To join again, move its directory aside and start it with an empty one',
        );
        this.listener?.onExpelled();
      }
    }
    if (changes.some(({ kind }) => kind !== 'leaving' && kind !== 'superseded')) this.storage.save();
  }

  // ------------------------------------------------------------------ another server with this identity

  /** Dials an address at which a duplicate of this node may run. The bus reports it if it responds with our node id. */
  private lookForTwin(address: string): void {
    this.addressBook.add(address, KNOWN_NODE);
  }

  /** Handles a peer's refusal to link with this server because it is linked to a duplicate of it at `address`. */
  onTwinFound(address: string): void {
    this.duplicateNode.onTwinFound(this.gossip.self.facts.generation);
    this.lookForTwin(address);
  }

  /** True if at least one peer is linked with this server and healthy. */
  get isLinked(): boolean {
    for (const peer of this.deps.peers.byId.values()) if (peer.isHealthy) return true;
    return false;
  }

  // ------------------------------------------------------------------ expulsions and generations

  /** Returns all nodes known to gossip that have neither left nor been expelled. */
  knownNodes(): { id: string; facts: Facts }[] {
    return this.gossip.entries().filter((e) => departureOf(e) === 'none');
  }

  /**
   * Marks a node as expelled, stops dialing it and notifies all peers. The caller publishes the new layout.
   * @param by Who requested the expulsion, for the log.
   */
  expel(id: string, by: string): void {
    this.gossip.depart(id, 'expelled');
    this.addressBook.note(id, '');
    this.addressBook.dial();
    this.announceExpulsion(id, `${by}, at node ${this.self.slice(0, 8)}`);
  }

  /**
   * Sends a node's expulsion to all peers, which pass it on to nodes that only they reach. On every link it must
   * precede the layout without that node. A peer that had only the layout would treat the expelled node as a former
   * replica with keys to hand off, and would accept those stale keys if the node reconnected at that moment.
   */
  private announceExpulsion(id: string, by: string): void {
    this.deps.log.warn({ node: id.slice(0, 8), by }, 'a node is expelled: the cluster no longer accepts its data');
    this.addressBook.names.delete(id);
    const bytes = this.gossip.messageAbout(id, by);
    if (bytes !== null) send(this.rounds.links(), GOSSIP, bytes);
    this.listener?.onGone(id);
  }

  /** Begins a new generation of this node, later than any that peers know. */
  beginGeneration(generation: number): void {
    // Set all local facts again, because this node's gossip entry may have come from a duplicate server.
    this.gossip.restart({ ...this.gossip.self.facts, ...this.factsOfGeneration(generation) });
    this.gossipLayout();
  }

  /** Returns the facts that this server itself determines, with a new nonce. */
  private factsOfGeneration(generation: number) {
    const { host, zone, weight } = this.options;
    const { bus, client } = this.deps.ownAddress;
    return { generation, nonce: this.deps.random.bytes(4).readUInt32LE(0), bus, client, host, zone, weight };
  }

  /** Returns true if the node `id` has announced that it wants to leave the cluster. */
  isLeaving(id: string): boolean {
    return this.gossip.entry(id)?.facts.leaving ?? false;
  }
}
