/**
 * Who belongs to the cluster (paper 4.8): gossip, leaving, and the layout that all nodes use. `join` has how a node
 * comes in.
 *
 * Layouts travel with the ring's state (`ring-state`): they are pushed to everybody when they change, and compared once
 * a round of gossip. History and layout are kept in `node.db`, so a restarted node is the member that it was.
 *
 * A member that has been away for longer than `tombstone-grace` is expelled, by the rules of `expulsion`.
 *
 * Only a member may say that another is no longer one (`believes`), and every node logs who has asked for that.
 */
import { isIp, parseAddress } from '../../base/address.ts';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Clock, Random, Timer, Timers } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import { claim } from '../../ring/claim.ts';
import { type Layout, layoutHash, type Member } from '../../ring/layout.ts';
import { type Plan, plan as planMoves } from '../../ring/plan.ts';
import type { Store } from '../../store/store.ts';
import type { Bus, Link } from '../bus/bus.ts';
import type { Hello } from '../bus/handshake.ts';
import { KNOWN_NODE, MET, type Reason } from '../bus/link-policy.ts';
import { GOSSIP, RING, RING_NAME } from '../bus/messages.ts';
import type { Peers } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import { AddressBook } from './address-book.ts';
import { ClusterMerge, type Past } from './cluster-merge.ts';
import { DuplicateNode } from './duplicate-node.ts';
import { Expulsion, isNews, judge, type Sighting, seesMajority } from './expulsion.ts';
import { type Entry, effectiveMark, type Facts, GOSSIP_MS, Gossip, type GossipChange } from './gossip.ts';
import { Join } from './join.ts';
import type { OwnAddress } from './own-address.ts';
import { Ring, type RingState } from './ring-state.ts';
import { LOOKUP_CALM_MS, LOOKUP_MS, type Seeds, seedsText } from './seeds.ts';

const STEP_MS = 100;
/** How often the members' absences are saved, in ms. */
const ABSENCES_MS = 60_000;
/** A node that is not a member counts as up for this long after the last news of it, in ms. */
const OUTSIDER_MS = 10_000;
/** A layout that names an expelled node is followed by one without it after this long, in ms. */
const EXPELLED_MS = 3000;

export interface MembershipOptions {
  autoJoin: boolean;
  host: string;
  zone: string;
  weight: number;
  n: number;
  /** Nodes that have a write before it is acknowledged. */
  w: number;
  /** How long a member may be away before it is expelled, in ms; 0 for ever. */
  grace: () => number;
}

export class Membership {
  readonly gossip: Gossip;
  readonly ring: Ring;
  readonly book: AddressBook;
  readonly joining: Join;
  readonly clusterMerge: ClusterMerge;
  readonly twin: DuplicateNode;
  /** Resolves when this node is a member, or has to wait for an operator. */
  readonly joined: Promise<void>;
  private haveJoined: () => void = () => {};
  /** Called when the layout has changed, or the nodes that serve partitions. */
  onRing: (what: 'layout' | 'serving') => void = () => {};
  /** Called when a peer has changed to another layout: it may not have taken this node's word before. */
  onPeerLayout: (id: string) => void = () => {};
  /** Called when peers have expelled this node. */
  onExpelled: () => void = () => {};
  /** Called for a node that will not come back as what it was. */
  onGone: (id: string) => void = () => {};
  private readonly deps: MembershipDeps;
  private readonly options: MembershipOptions;
  private readonly timersOn: Timer[] = [];
  private saving: Promise<void> = Promise.resolve();
  private readonly expulsion = new Expulsion();
  private absencesSaved = 0;
  /** When this node started, and when the seeds were last looked up, in monotonic ms. */
  private started = 0;
  private lookedUp = Number.NEGATIVE_INFINITY;
  /** This node was a member of the layout before the present one. */
  private wasMember = false;
  /** Members that the log has named as kept despite their absence. */
  private readonly kept = new Set<string>();
  /** For each node of this cluster: when gossip last brought news of it. */
  private readonly news = new Map<string, { pulse: Facts; at: number }>();
  /** For each link: the hash of the layout that last came over it. */
  private readonly layoutsHeard = new WeakMap<Link, number>();
  /** The layout that names an expelled node, and since when that is known. */
  private stale: { hash: number; at: number } | null = null;
  /** The last result of `plan`. */
  private planned: { next: Layout; plan: Plan } | null = null;

  private constructor(deps: MembershipDeps, options: MembershipOptions, ring: Ring, session: number, nonce: number) {
    this.deps = deps;
    this.options = options;
    this.ring = ring;
    this.joined = new Promise((resolve) => {
      this.haveJoined = resolve;
    });
    this.gossip = new Gossip(
      deps.store.identity.nodeId,
      {
        session,
        nonce,
        incarnation: 0,
        bus: deps.own.bus,
        client: deps.own.client,
        host: options.host,
        zone: options.zone,
        weight: options.weight,
        layout: ring.name,
        leaving: false,
      },
      deps.seeds.list,
    );
    this.book = new AddressBook(deps.bus, deps.seeds, deps.own);
    this.clusterMerge = new ClusterMerge(deps, this);
    this.twin = new DuplicateNode(deps);
    this.twin.onGiveWay = () => this.onExpelled();
    this.joining = new Join(deps, options, this);
  }

  static async open(deps: MembershipDeps, options: MembershipOptions): Promise<Membership> {
    const { store } = deps;
    const ring = await Ring.load(store.engine, options.n);
    const nonce = deps.random.bytes(4).readUInt32LE(0);
    const m = new Membership(deps, options, ring, store.identity.session, nonce);
    const read = async (name: string, take: (bytes: Buffer) => void, otherwise: string) => {
      const bytes = await store.engine.getMeta(name);
      if (bytes === null || bytes.length === 0) return false;
      try {
        take(bytes);
      } catch (error) {
        deps.log.warn({ error: String(error) }, otherwise);
      }
      return true;
    };
    let history: Entry[] = [];
    await read(
      'members',
      (bytes) => (history = ring.layout === null ? [] : m.gossip.restore(bytes)),
      'the membership history can not be read; other nodes will tell it again',
    );
    await read(
      'absences',
      (bytes) => m.expulsion.restore(new ByteReader(bytes)),
      'the saved absences of members can not be read; counting begins again',
    );
    const hasBook = await read(
      'addresses',
      (bytes) => m.book.restore(bytes, m.clusterId),
      "the other nodes' addresses can not be read; the seeds will tell them again",
    );
    if (!hasBook && store.identity.origins.length === 0) m.bookFrom(history);
    m.gossip.change({ bus: deps.own.bus, client: deps.own.client });
    if (!m.isExpelled && (store.identity.ranAlone || !m.isMember)) await m.clusterMerge.forgetPast();
    if (store.identity.ranAlone) await store.changeIdentity({ ranAlone: false });
    m.wasMember = m.isMember;
    m.noteNews();
    return m;
  }

  /** Earlier releases keep addresses in the history only, with all seeds that the node has ever had. */
  private bookFrom(history: readonly Entry[]): void {
    const own = history.find((e) => e.id === this.self);
    const others = history.filter((e) => e !== own && effectiveMark(e) === 'none');
    const hasSameSeeds = seedsText(this.gossip.seeds) === seedsText(this.deps.seeds.list);
    this.book.resume(new Map(others.map((e) => [e.id, e.facts.bus])), own?.facts.bus ?? '', hasSameSeeds);
  }

  /** This server no longer belongs to the cluster: the node was expelled, or another server has its identity. */
  get isExpelled(): boolean {
    return this.hasGivenWay || effectiveMark(this.gossip.self) === 'expelled';
  }

  /** Another server runs with this node's identity, and this one serves nothing any more. */
  get hasGivenWay(): boolean {
    return this.twin.hasGivenWay;
  }

  get isMember(): boolean {
    return this.ring.isMember(this.self) && !this.isExpelled;
  }

  /** Does this node's word count? */
  hasMember(id: string): boolean {
    return this.ring.isMember(id) && !this.hasExpelled(id);
  }

  /**
   * May this node tell of members that are gone? A member may. One that has been away for long may know none of today's
   * members: while it has no link with one that it knows, it believes a node with a later layout.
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
    return e !== null && effectiveMark(e) === 'expelled';
  }

  /** The node has left or is expelled: it will not come back as what it was. */
  isGone(id: string): boolean {
    const e = this.gossip.entry(id);
    return e !== null && effectiveMark(e) !== 'none';
  }

  get self(): string {
    return this.gossip.id;
  }

  /** '' while this node belongs to no cluster. */
  get clusterId(): string {
    return this.ring.layout === null ? '' : this.deps.store.identity.clusterId;
  }

  /** What this node says of itself on a connection with this local end. */
  hello(local: string, reason: Reason): Omit<Hello, 'run'> {
    const { store, own, seeds } = this.deps;
    const { nodeId, session, founded, era, origins } = store.identity;
    const at = own.at(local);
    // the seeds of two clusters that have swapped addresses look alike, if each node adds the address that it has now
    const joinedAt = this.ring.layout?.members.find((m) => m.id === nodeId)?.bus ?? at.bus;
    const names = [own.name, joinedAt === at.bus || seeds.list.length === 0 ? at.bus : ''].filter((x) => x !== '');
    const seeks =
      !this.isExpelled && (seeds.list.length > 0 || (this.options.autoJoin && this.ring.members.length <= 1));
    const standing = {
      reason,
      isMember: this.isMember,
      founded,
      era,
      origins,
      hasForked: origins.length > 0 && store.identity.seeds !== seedsText(seeds.list),
      seeds: seeks ? seeds.hashes(names, store.keys.partitions) : [],
      name: own.name,
    };
    return { nodeId, clusterId: this.clusterId, session, ...at, standing };
  }

  start(): void {
    const { timers, clock, seeds } = this.deps;
    this.started = clock.monotonic();
    seeds.onChange = () => this.book.dial();
    this.joining.start();
    this.book.dial();
    this.lookUpSeeds();
    if (!this.options.autoJoin || this.ring.isMember(this.self)) this.haveJoined();
    if (this.ring.layout !== null) this.save();
    this.timersOn.push(timers.every(STEP_MS, () => this.step()));
    this.timersOn.push(timers.every(GOSSIP_MS, () => this.round()));
  }

  stop(): void {
    for (const t of this.timersOn) t.cancel();
    this.joining.stop();
  }

  private lookUpSeeds(): void {
    const { clock, seeds } = this.deps;
    const now = clock.monotonic();
    if (now - this.lookedUp < LOOKUP_MS) return;
    const isCalm =
      seeds.list.every((seed) => this.book.reach(seed).isComplete) &&
      this.ring.members.length > 1 &&
      this.ring.members.every((id) => this.deps.peers.isHealthy(id));
    if (isCalm && now - this.lookedUp < LOOKUP_CALM_MS) return;
    this.lookedUp = now;
    seeds.lookUp();
  }

  /** Dials a node where gossip says that it is, unless it is gone. */
  private follow(e: Entry): void {
    if (this.book.note(e.id, effectiveMark(e) === 'none' ? e.facts.bus : '')) this.book.dial();
  }

  /** A node as a layout names it; null for an unknown one. */
  memberOf(id: string): Member | null {
    const e = this.gossip.entry(id);
    if (e === null) return null;
    const { host, zone, weight, bus, client } = e.facts;
    return { id, host: host === '' ? id : host, zone, weight, bus, client };
  }

  private step(): void {
    this.twin.step(this.isLinked);
    this.lookUpSeeds();
    if (this.book.settle(this.deps.clock.monotonic() - this.started)) this.save();
    this.joining.step();
  }

  // ------------------------------------------------------------------ layouts

  /** Changes to a new layout and tells everybody. */
  advance(layout: Layout): void {
    const before = this.ring.members;
    if (this.ring.layout === null) {
      const { store, clock } = this.deps;
      this.inTurn('the identity', () => store.changeIdentity({}));
      store.identity.founded = clock.now();
    }
    this.ring.advance(layout);
    this.layoutChanged(before, this.self);
  }

  /** @param before the members until now */
  private layoutChanged(before: readonly string[], from: string): void {
    const { log } = this.deps;
    this.gossip.change({ layout: this.ring.name });
    this.planned = null;
    for (const id of before.filter((x) => !this.ring.isMember(x)))
      log.warn({ node: id.slice(0, 8), from: from.slice(0, 8) }, 'a node is no member any more');
    // what it has flushed while the others went on without it is no member's word
    if (this.wasMember && !this.isMember && !this.isExpelled)
      this.clusterMerge
        .forgetPast()
        .catch((error) => log.error({ error: String(error) }, 'the floors could not be lifted'));
    this.wasMember = this.isMember;
    this.noteNews();
    this.save();
    const bytes = this.ring.bytes();
    for (const link of this.deps.bus.links()) link.send(RING, bytes, 0, bytes.length);
    this.onRing('layout');
    if (this.ring.isMember(this.self)) this.haveJoined();
  }

  /** Forgets its cluster, to join another. Resolves when that is on disk. */
  forgetCluster(): Promise<void> {
    this.ring.clear();
    this.gossip.clear();
    this.gossip.change({ layout: this.ring.name });
    this.book.clear();
    this.news.clear();
    this.planned = null;
    this.wasMember = false;
    this.onRing('layout');
    this.save();
    return this.saving;
  }

  private inTurn(what: string, write: () => Promise<void>): void {
    this.saving = this.saving
      .then(write)
      .catch((error) => this.deps.log.warn({ error: String(error) }, `${what} could not be saved`));
  }

  private save(): void {
    const { engine } = this.deps.store;
    this.inTurn('the layout', async () => {
      await engine.setMeta('ring', this.ring.layout === null ? Buffer.alloc(0) : this.ring.bytes());
      await engine.setMeta('members', this.gossip.history());
      await engine.setMeta('addresses', this.book.bytes(this.clusterId));
    });
  }

  /** Resolves when everything known is on disk. */
  saved(): Promise<void> {
    return this.saving;
  }

  /** Other nodes serve some partitions now: saves that, and tells the peers that may not have heard why. */
  settled(): void {
    this.save();
    this.onRing('serving');
  }

  /** Takes another node's ring. */
  onRingFrame(other: RingState, from: string): void {
    if (this.deps.store.keys.partitions !== other.layout.partitions) return;
    const before = this.ring.members;
    const ids = new Set(other.layout.members.map((m) => m.id));
    const onlyAdds = before.every((id) => ids.has(id)) && !this.isGone(from);
    if (!onlyAdds && !this.believes(from, other.layout.version)) return;
    const changed = this.ring.merge(other);
    if (changed === null) return;
    this.deps.log.info({ version: this.ring.name.version, what: changed }, 'the ring has changed');
    if (changed === 'layout') this.layoutChanged(before, from);
    else this.settled();
  }

  // ------------------------------------------------------------------ gossip

  /** The links over which this node gossips. */
  private links(): Link[] {
    return [...this.deps.bus.links()].filter((l) => !this.joining.isStranger(l) || this.joining.areBothFresh(l));
  }

  /** Any link tells a node by which address it is reached. */
  learnAddress(link: Link): void {
    const { own } = this.deps;
    if (own.learn(link.local)) this.gossip.change({ bus: own.bus, client: own.client });
  }

  linkUp(link: Link): void {
    if (!this.isGone(link.nodeId) && this.book.note(link.nodeId, link.hello.bus)) {
      this.book.dial();
      this.save();
    }
    this.noteName(link);
    this.beginGossip(link);
  }

  private beginGossip(link: Link): void {
    const bytes = this.gossip.digest();
    link.send(GOSSIP, bytes, 0, bytes.length);
    if (this.ring.layout !== null) this.sayRingName(link);
  }

  /** Keeps a node's stable name for the day when it comes back without its disk. */
  private noteName({ nodeId, hello }: Link): void {
    const { names } = this.book;
    const name = hello.standing?.name || this.deps.seeds.nameOf(hello.bus);
    // DNS may forget a node before it ends, but an address that it has left is not its name any more
    const known = names.get(nodeId);
    if (name === known || (name === '' && (known === undefined || !isIp(parseAddress(known)?.host ?? '')))) return;
    if (name === '') names.delete(nodeId);
    else names.set(nodeId, name);
    this.save();
  }

  private sayRingName(link: Link): void {
    const w = new ByteWriter(32);
    w.varint(this.ring.name.version);
    w.u53(this.ring.name.hash);
    w.u53(this.ring.digest());
    link.send(RING_NAME, w.buf, 0, w.pos);
  }

  private round(): void {
    this.gossip.beat();
    const links = this.links();
    for (const address of this.gossip.partners(this.deps.random)) {
      const link = links.find((l) => l.address === address || this.gossip.entry(l.nodeId)?.facts.bus === address);
      if (link !== undefined) this.beginGossip(link);
    }
    for (const link of links) this.noteName(link);
    this.noteNews();
    this.lookForExpelled();
    this.lookForAbsent();
  }

  onFrame(link: Link, kind: number, buf: Buffer, start: number, end: number): void {
    if (kind === GOSSIP) {
      const isBelieved = this.believes(link.nodeId, this.gossip.entry(link.nodeId)?.facts.layout.version ?? 0);
      const mayMark = (id: string) =>
        isBelieved || (id !== this.self && !this.ring.isMember(id) && !this.isGone(link.nodeId));
      const { reply, changes, by } = this.gossip.receive(Buffer.from(buf.subarray(start, end)), mayMark);
      if (reply !== null) link.send(GOSSIP, reply, 0, reply.length);
      this.heard(changes, by || `a member, as node ${link.nodeId.slice(0, 8)} tells`);
    } else if (kind === RING) {
      const ring = Ring.decode(new ByteReader(buf, start, end));
      if (ring === null) return;
      this.onRingFrame(ring, link.nodeId);
      const hash = layoutHash(ring.layout);
      if (this.layoutsHeard.get(link) !== hash) this.onPeerLayout(link.nodeId);
      this.layoutsHeard.set(link, hash);
    } else if (kind === RING_NAME) {
      const r = new ByteReader(buf, start, end);
      r.varint();
      r.u53();
      if (this.ring.layout === null || r.u53() === this.ring.digest()) return;
      const bytes = this.ring.bytes();
      link.send(RING, bytes, 0, bytes.length);
    }
  }

  /** @param by who has asked for an expulsion among them */
  private heard(changes: GossipChange[], by: string): void {
    let save = false;
    for (const c of changes) {
      if (c.kind === 'node' || c.kind === 'moved' || c.kind === 'restarted') {
        this.follow(c.entry);
        save = true;
      } else if (c.kind === 'marked') {
        this.follow(c.entry);
        if (effectiveMark(c.entry) === 'expelled') this.expelled(c.entry.id, by);
        else if (effectiveMark(c.entry) === 'left') this.onGone(c.entry.id);
        save = true;
      } else if (c.kind === 'superseded') {
        this.lookForTwin(c.bus);
        this.twin.supersede(c.session);
      } else if (c.kind === 'expelled') {
        this.deps.log.error(
          { by },
          'this node was expelled from its cluster while it was away: it serves nothing, and shares none of its data',
        );
        this.onExpelled();
        save = true;
      }
    }
    if (save) this.save();
  }

  // ------------------------------------------------------------------ another server with this identity

  /** If a copy runs there, it answers with our id, and the bus says so. */
  private lookForTwin(address: string): void {
    this.book.add(address, KNOWN_NODE);
  }

  /** A peer has no link for this server, because it has one with another of the same identity, at `address`. */
  twinFound(address: string): void {
    this.twin.found(this.gossip.self.facts.session);
    this.lookForTwin(address);
  }

  /** Has any peer a link with this server? */
  get isLinked(): boolean {
    for (const peer of this.deps.peers.byId.values()) if (peer.isHealthy) return true;
    return false;
  }

  // ------------------------------------------------------------------ what operators ask for

  /** Nodes that are known and not marked. */
  known(): { id: string; facts: Facts }[] {
    return this.gossip.entries().filter((e) => effectiveMark(e) === 'none');
  }

  /**
   * The layout that would follow: all known nodes that don't want to leave.
   * @param without ids of nodes to remove, including dead ones
   */
  plan(without: readonly string[] = []): { next: Layout; plan: Plan } | null {
    // whatever comes of this, an earlier plan can no longer be committed
    this.planned = null;
    const { layout } = this.ring;
    const members = new Map<string, Member>();
    for (const m of layout?.members ?? []) members.set(m.id, m);
    for (const { id, facts } of this.known()) {
      const m = this.memberOf(id);
      if (m !== null && (members.has(id) || facts.bus !== '')) members.set(id, m);
    }
    for (const e of this.gossip.entries())
      if (e.facts.leaving || effectiveMark(e) !== 'none' || without.includes(e.id)) members.delete(e.id);
    for (const id of without) members.delete(id);
    if (members.size === 0) return null;
    const next = claim(layout, [...members.values()], {
      n: this.options.n,
      partitions: layout?.partitions ?? this.deps.store.keys.partitions,
    });
    const same =
      layout !== null &&
      layout.members.length === next.members.length &&
      layout.members.every((m, i) => JSON.stringify(m) === JSON.stringify(next.members[i]));
    if (same) return null;
    this.planned = { next, plan: planMoves(layout, next, this.options.n) };
    return this.planned;
  }

  /** This node's plan that waits for `commit`; null if there is none, or if the layout has changed since. */
  get pendingPlan(): Plan | null {
    return this.planned?.plan ?? null;
  }

  /**
   * Changes to the last plan. Returns the new version, or null if nothing is planned.
   * @param by who asks for it
   */
  commit(without: readonly string[], by = 'an operator'): number | null {
    const next = this.planned?.next;
    if (next === undefined || next.version !== (this.ring.layout?.version ?? 0) + 1) return null;
    for (const id of without) this.expel(id, by);
    this.advance(next);
    return next.version;
  }

  /** Would the last plan take anybody out? Only a member may commit that. */
  get plansRemoval(): boolean {
    const next = this.planned?.next;
    return next !== undefined && this.ring.members.some((id) => !next.members.some((m) => m.id === id));
  }

  /** @param by who asks for it */
  expel(id: string, by: string): void {
    this.gossip.mark(id, 'expelled');
    this.book.note(id, '');
    this.book.dial();
    this.expelled(id, `${by}, at node ${this.self.slice(0, 8)}`);
  }

  /**
   * Tells all peers at once that a node is expelled, and through them the nodes that only they reach: on every link
   * before the layout without the node. A node that had the layout and not the mark would take the expelled node's keys
   * for strays, and would take them over if it came back at that moment.
   */
  private expelled(id: string, by: string): void {
    this.deps.log.warn({ node: id.slice(0, 8), by }, 'a node is expelled: what it holds no longer counts');
    this.book.names.delete(id);
    const bytes = this.gossip.tell(id, by);
    if (bytes !== null) for (const link of this.links()) link.send(GOSSIP, bytes, 0, bytes.length);
    this.onGone(id);
  }

  // ------------------------------------------------------------------ who is there

  private noteNews(): void {
    const now = this.deps.clock.monotonic();
    for (const { id, facts } of this.known()) {
      if (id === this.self || facts.layout.version === 0) continue;
      const before = this.news.get(id);
      if (before === undefined || isNews(facts, before.pulse)) this.news.set(id, { pulse: facts, at: now });
    }
  }

  /** For how long nothing has been heard of a node, from itself or from others, in ms. */
  silentMs(id: string): number {
    const { clock, peers } = this.deps;
    if (peers.isHealthy(id)) return 0;
    this.noteNews();
    return clock.monotonic() - Math.max(this.started, this.news.get(id)?.at ?? 0, peers.detector.heardAt(id) ?? 0);
  }

  /**
   * Nodes that have left and are still up, by their links or by what others hear of them. They may hold keys that they
   * could not hand over yet. A stopped one is not waited for.
   */
  outsiders(): string[] {
    const now = this.deps.clock.monotonic();
    const isUp = (id: string, at: number) => now - at < OUTSIDER_MS || this.deps.peers.isHealthy(id);
    const outside = [...this.news].filter(([id]) => !this.ring.isMember(id) && !this.hasExpelled(id));
    return outside.filter(([id, { at }]) => isUp(id, at)).map(([id]) => id);
  }

  // ------------------------------------------------------------------ who has been away for too long

  private sightings(): Sighting[] {
    const { peers } = this.deps;
    return this.ring.members.map((id) => ({
      id,
      well: peers.isHealthy(id),
      heardAt: peers.detector.heardAt(id),
      pulse: this.gossip.entry(id)?.facts ?? null,
    }));
  }

  /**
   * Of two layouts that were made at once one wins, and it may still name a node that the other has left out. Nobody
   * talks to that node any more, and its partitions would wait for it for ever. So another layout follows without it.
   */
  private lookForExpelled(): void {
    const { layout, name } = this.ring;
    const now = this.deps.clock.monotonic();
    if (layout?.members.some((m) => this.hasExpelled(m.id)) !== true) this.stale = null;
    else if (this.stale?.hash !== name.hash) this.stale = { hash: name.hash, at: now };
    if (layout === null || this.stale === null || now - this.stale.at < EXPELLED_MS || this.isExpelled) return;
    const members = this.sightings().filter((m) => !this.hasExpelled(m.id));
    const first = members.find((m) => m.well);
    if (first?.id !== this.self || !seesMajority(members)) return;
    const next = claim(
      layout,
      layout.members.filter((m) => !this.hasExpelled(m.id)),
      { n: this.options.n },
    );
    this.deps.log.info({ version: next.version }, 'the layout names expelled nodes: making a new one without them');
    this.advance(next);
  }

  private lookForAbsent(): void {
    const { ring, self, expulsion, deps } = this;
    const { layout } = ring;
    if (layout === null || this.isExpelled || !ring.isMember(self)) return;
    const members = this.sightings();
    const now = deps.clock.monotonic();
    expulsion.look(now, members);
    if (expulsion.size > 0 && now - this.absencesSaved >= ABSENCES_MS) {
      this.absencesSaved = now;
      this.saveAbsences();
    }
    const verdict = judge({
      self,
      members,
      awayMs: (id) => expulsion.awayMs(id),
      graceMs: this.options.grace(),
      n: this.options.n,
      w: this.options.w,
      partitions: ring.partitions,
      homes: (p) => ring.homes(p),
      gaining: (p) => ring.gaining(p),
    });
    for (const id of this.kept) if (expulsion.awayMs(id) === 0) this.kept.delete(id);
    if (verdict === null) return;
    if ('keep' in verdict) {
      if (this.kept.has(verdict.keep)) return;
      this.kept.add(verdict.keep);
      deps.log.warn(
        { node: verdict.keep.slice(0, 8), why: verdict.why },
        'a member has been away for longer than tombstone-grace, and is kept: tombstones of deleted keys wait for it',
      );
      return;
    }
    const next = claim(
      layout,
      layout.members.filter((m) => m.id !== verdict.expel),
      { n: this.options.n },
    );
    deps.log.warn(
      {
        node: verdict.expel.slice(0, 8),
        seconds: Math.round(expulsion.awayMs(verdict.expel) / 1000),
        version: next.version,
      },
      'a member has been away for longer than tombstone-grace: it is expelled, and what it alone holds is set aside',
    );
    this.expel(verdict.expel, 'tombstone-grace');
    this.advance(next);
  }

  private saveAbsences(): void {
    const bytes = this.expulsion.bytes();
    this.inTurn('the absence of members', () => this.deps.store.engine.setMeta('absences', bytes));
  }

  /** Begins a new session of this node, later than any that peers know. */
  restart(session: number): void {
    const nonce = this.deps.random.bytes(4).readUInt32LE(0);
    const { host, zone, weight } = this.options;
    const { bus, client } = this.deps.own;
    // what gossip knows of this node may come from another server that runs with a copy of its data
    this.gossip.restart({ ...this.gossip.self.facts, bus, client, host, zone, weight, session, nonce });
    this.gossip.change({ layout: this.ring.name });
  }

  /** This node wants to leave; the next plan leaves it out. */
  leave(): void {
    this.gossip.change({ leaving: true });
    for (const link of this.links()) this.beginGossip(link);
  }

  /** Contacts the node at this bus address. */
  meet(address: string): void {
    this.book.add(address, MET);
  }

  /** Stops looking for a node that is not a member, here and on other nodes. */
  forget(id: string): void {
    this.gossip.mark(id, 'left');
    this.book.note(id, '');
    this.book.dial();
    this.save();
  }

  /** Does another node want to leave? */
  isLeaving(id: string): boolean {
    return this.gossip.entry(id)?.facts.leaving ?? false;
  }
}

export interface MembershipDeps {
  store: Store;
  bus: Bus;
  peers: Peers;
  rpc: Rpc;
  own: OwnAddress;
  seeds: Seeds;
  past: Past;
  clock: Clock;
  timers: Timers;
  random: Random;
  log: Log;
  /** Peers know a later session: this node needs a new actor. Resolves when it has one, or can't have one. */
  superseded: (session: number) => Promise<void>;
}
