/**
 * Who belongs to the cluster (paper 4.8): gossip, leaving, and the layout that all nodes use. `joining` has how a node
 * comes in.
 *
 * Layouts travel with the ring's state (`ring`): they are pushed to everybody when they change, and compared once a
 * round of gossip. History and layout are kept in `node.db`, so a restarted node is the member that it was.
 *
 * A member that has been away for longer than `tombstone-grace` is expelled, by the rules of `absence`.
 *
 * Two servers may run with one identity, because somebody has copied a data directory. The one that has links keeps
 * them. The other is told so by every peer that it dials, and gives way: it serves nothing until it is started again.
 */
import { ByteReader, ByteWriter } from '../base/bytes.ts';
import type { Clock, Random, Timer, Timers } from '../ports/clock.ts';
import type { Log } from '../ports/log.ts';
import { claim } from '../ring/claim.ts';
import type { Layout, Member } from '../ring/layout.ts';
import { type Plan, plan as planMoves } from '../ring/plan.ts';
import type { Store } from '../store/store.ts';
import { Absences, isNews, judge, type Sighting, seesMajority } from './absence.ts';
import type { Bus, Link } from './bus.ts';
import { effectiveMark, type Facts, GOSSIP_MS, Gossip, type GossipChange } from './gossip.ts';
import { Joining } from './joining.ts';
import { GOSSIP, RING, RING_NAME } from './messages.ts';
import type { Peers } from './peers.ts';
import { Ring } from './ring.ts';
import type { Rpc } from './rpc.ts';

const STEP_MS = 100;
/** How often the members' absences are saved, in ms. */
const ABSENCES_MS = 60_000;
/** A node that is not a member counts as up for this long after the last news of it, in ms. */
const OUTSIDER_MS = 10_000;
/** A node that is superseded again within this time is superseded for the same reason, in ms. */
const SUPERSEDED_MS = 60_000;
/**
 * A node that is superseded this often for the same reason gives way: another server answers each of its sessions. One
 * whose disk went back is superseded once for each session that peers remember.
 */
const MAX_SUPERSEDED = 5;
/**
 * A node gives way when its peers have had links with another server instead for this long, in ms. Before, the other may
 * be the dying process that this one replaces.
 */
export const TWIN_PATIENCE_MS = 5000;
/** Sessions that two servers begin at the same moment differ by chance, by up to this. */
const SESSION_LEAP = 1000;
/** A layout that names an expelled node is followed by one without it after this long, in ms. */
const EXPELLED_MS = 3000;

export interface MembershipOptions {
  seeds: readonly string[];
  autoJoin: boolean;
  host: string;
  zone: string;
  weight: number;
  n: number;
  /** Nodes that have a write before it is acknowledged. */
  w: number;
  /** How long a member may be away before it is expelled, in ms; 0 for ever. */
  grace: () => number;
  bus: string;
  client: string;
}

export class Membership {
  readonly gossip: Gossip;
  readonly ring: Ring;
  /** Resolves when this node has a layout: its own or its cluster's. */
  readonly ready: Promise<void>;
  private becomeReady: () => void = () => {};
  /** Resolves when this node is a member, or has to wait for an operator. */
  readonly joined: Promise<void>;
  private haveJoined: () => void = () => {};
  /** Called when the layout has changed, or the nodes that serve partitions. */
  onRing: (what: 'layout' | 'serving') => void = () => {};
  /** Called when peers have expelled this node. */
  onExpelled: () => void = () => {};
  /** Called for a node that will not come back as what it was. */
  onGone: (id: string) => void = () => {};
  private readonly parts: MembershipParts;
  private readonly options: MembershipOptions;
  private readonly timersOn: Timer[] = [];
  private readonly joining: Joining;
  private saving: Promise<void> = Promise.resolve();
  private leaving = false;
  private readonly absences = new Absences();
  private absencesSaved = 0;
  private supersededAt = Number.NEGATIVE_INFINITY;
  private timesSuperseded = 0;
  /** A new session is being saved. */
  private renewing = false;
  /** Since when peers have links with another server instead of this one; null if they have not. */
  private twinSince: number | null = null;
  /** Another server runs with this node's identity, and this one serves nothing any more. */
  hasGivenWay = false;
  /** Members that the log has named as kept despite their absence. */
  private readonly kept = new Set<string>();
  /** Nodes that use our layout and are not members, by id: when there was last news of them. */
  private readonly outside = new Map<string, { pulse: Facts; at: number }>();
  /** The layout that names an expelled node, and since when that is known. */
  private stale: { hash: number; at: number } | null = null;
  /** The last result of `plan`. */
  private planned: { next: Layout; plan: Plan } | null = null;

  private constructor(parts: MembershipParts, options: MembershipOptions, ring: Ring, session: number, nonce: number) {
    this.parts = parts;
    this.options = options;
    this.ring = ring;
    this.ready = new Promise((resolve) => {
      this.becomeReady = resolve;
    });
    this.joined = new Promise((resolve) => {
      this.haveJoined = resolve;
    });
    this.gossip = new Gossip(
      parts.store.identity.nodeId,
      {
        session,
        nonce,
        incarnation: 0,
        bus: options.bus,
        client: options.client,
        host: options.host,
        zone: options.zone,
        weight: options.weight,
        layout: ring.name,
        leaving: false,
      },
      options.seeds,
    );
    this.joining = new Joining(parts, options, this);
  }

  static async open(parts: MembershipParts, options: MembershipOptions): Promise<Membership> {
    const { store } = parts;
    const ring = new Ring(options.n);
    const saved = await store.engine.getMeta('ring');
    if (saved !== null && saved.length > 0) {
      const r = Ring.decode(new ByteReader(saved));
      if (r !== null) ring.merge(r);
    }
    const nonce = parts.random.bytes(4).readUInt32LE(0);
    const m = new Membership(parts, options, ring, store.identity.session, nonce);
    const history = await store.engine.getMeta('members');
    if (history !== null && history.length > 0) {
      try {
        m.gossip.restore(history);
      } catch (error) {
        parts.log.warn(
          { error: String(error) },
          'the membership history can not be read; other nodes will tell it again',
        );
      }
    }
    const absences = await store.engine.getMeta('absences');
    if (absences !== null && absences.length > 0) {
      try {
        m.absences.restore(new ByteReader(absences));
      } catch (error) {
        parts.log.warn(
          { error: String(error) },
          'the saved absences of members can not be read; counting begins again',
        );
      }
    }
    m.lookForOutsiders();
    return m;
  }

  /** This server no longer belongs to the cluster: the node was expelled, or another server has its identity. */
  get isExpelled(): boolean {
    return this.hasGivenWay || effectiveMark(this.gossip.self) === 'expelled';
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
    return this.ring.layout === null ? '' : this.parts.store.identity.clusterId;
  }

  start(): void {
    const { timers } = this.parts;
    this.joining.start();
    for (const e of this.gossip.entries()) this.wantEntry(e.facts.bus, effectiveMark(e) === 'none');
    if (this.ring.layout !== null) this.becomeReady();
    if (!this.options.autoJoin || this.ring.isMember(this.self)) this.haveJoined();
    this.timersOn.push(timers.every(STEP_MS, () => this.step()));
    this.timersOn.push(timers.every(GOSSIP_MS, () => this.round()));
  }

  stop(): void {
    for (const t of this.timersOn) t.cancel();
    this.joining.stop();
  }

  private wantEntry(address: string, wanted: boolean): void {
    if (address === '' || address === this.options.bus) return;
    if (wanted) this.parts.bus.want(address);
    else if (!this.options.seeds.includes(address)) this.parts.bus.forget(address);
  }

  /** A node as a layout names it; null for an unknown one. */
  memberOf(id: string): Member | null {
    const e = this.gossip.entry(id);
    if (e === null) return null;
    const { host, zone, weight, bus, client } = e.facts;
    return { id, host: host === '' ? id : host, zone, weight, bus, client };
  }

  private step(): void {
    this.lookForTwin();
    if (this.ring.layout === null) this.joining.seekCluster();
    else if (this.options.autoJoin && !this.leaving && !this.isExpelled && !this.ring.isMember(this.self))
      this.joining.ask();
  }

  // ------------------------------------------------------------------ layouts

  /** Changes to a new layout and tells everybody. */
  advance(layout: Layout): void {
    this.ring.advance(layout);
    this.ringChanged('layout');
    this.push();
  }

  private ringChanged(what: 'layout' | 'serving'): void {
    const { name, layout } = this.ring;
    if (what === 'layout') {
      this.gossip.change({ layout: name });
      for (const m of layout?.members ?? []) this.wantEntry(m.bus, true);
      this.planned = null;
    }
    this.lookForOutsiders();
    this.save();
    this.onRing(what);
    this.becomeReady();
    if (this.ring.isMember(this.self)) this.haveJoined();
  }

  private save(): void {
    const { engine } = this.parts.store;
    this.saving = this.saving
      .then(async () => {
        if (this.ring.layout !== null) await engine.setMeta('ring', this.ring.bytes());
        await engine.setMeta('members', this.gossip.history());
      })
      .catch((error) => this.parts.log.warn({ error: String(error) }, 'the layout could not be saved'));
  }

  /** Resolves when everything known is on disk. */
  saved(): Promise<void> {
    return this.saving;
  }

  /** Sends the ring to all peers. */
  private push(): void {
    const bytes = this.ring.bytes();
    for (const link of this.parts.bus.links()) link.send(RING, bytes, 0, bytes.length);
  }

  /** Other nodes serve some partitions now: saves that, and tells the peers that may not have heard why. */
  settled(): void {
    this.save();
    this.onRing('serving');
  }

  /** Takes another node's ring. */
  takeRing(other: NonNullable<ReturnType<typeof Ring.decode>>): void {
    if (this.parts.store.keys.partitions !== other.layout.partitions) return;
    const changed = this.ring.merge(other);
    if (changed === null) return;
    this.parts.log.info({ version: this.ring.name.version, what: changed }, 'the ring has changed');
    this.ringChanged(changed);
    if (changed === 'layout') this.push();
  }

  // ------------------------------------------------------------------ gossip

  linkUp(link: Link): void {
    const bytes = this.gossip.digest();
    link.send(GOSSIP, bytes, 0, bytes.length);
    if (this.ring.layout !== null) this.sayRingName(link);
  }

  private sayRingName(link: Link): void {
    const w = new ByteWriter(32);
    w.varint(this.ring.name.version);
    w.u53(this.ring.name.hash);
    w.u53(this.ring.digest());
    link.send(RING_NAME, w.buf, 0, w.pos);
  }

  private round(): void {
    const { bus, random } = this.parts;
    this.gossip.beat();
    const links = new Map([...bus.links()].map((l) => [l.hello.bus, l]));
    for (const address of this.gossip.partners(random)) {
      const link = links.get(address) ?? [...bus.links()].find((l) => l.address === address);
      if (link === undefined) continue;
      const bytes = this.gossip.digest();
      link.send(GOSSIP, bytes, 0, bytes.length);
      if (this.ring.layout !== null) this.sayRingName(link);
    }
    this.lookForOutsiders();
    this.lookForExpelled();
    this.lookForAbsent();
  }

  take(link: Link, kind: number, buf: Buffer, start: number, end: number): void {
    if (kind === GOSSIP) {
      const { reply, changes } = this.gossip.receive(Buffer.from(buf.subarray(start, end)));
      if (reply !== null) link.send(GOSSIP, reply, 0, reply.length);
      this.heard(changes);
    } else if (kind === RING) {
      const ring = Ring.decode(new ByteReader(buf, start, end));
      // without a cluster yet, the layout comes as the answer to our request
      if (ring !== null && this.ring.layout !== null) this.takeRing(ring);
      else if (ring !== null) this.joining.askSoon();
    } else if (kind === RING_NAME) {
      const r = new ByteReader(buf, start, end);
      r.varint();
      r.u53();
      if (this.ring.layout === null || r.u53() === this.ring.digest()) return;
      const bytes = this.ring.bytes();
      link.send(RING, bytes, 0, bytes.length);
    }
  }

  private heard(changes: GossipChange[]): void {
    let save = false;
    for (const c of changes) {
      if (c.kind === 'node' || c.kind === 'moved') {
        this.wantEntry(c.entry.facts.bus, effectiveMark(c.entry) === 'none');
        save = true;
      } else if (c.kind === 'marked') {
        this.wantEntry(c.entry.facts.bus, effectiveMark(c.entry) === 'none');
        if (effectiveMark(c.entry) !== 'none') this.onGone(c.entry.id);
        if (effectiveMark(c.entry) === 'expelled') this.tellAll(c.entry.id);
        save = true;
      } else if (c.kind === 'superseded') {
        // if a copy runs there, it answers with our id, and the bus says so
        if (c.bus !== this.options.bus) this.parts.bus.want(c.bus);
        this.supersede(c.session);
      } else if (c.kind === 'expelled') {
        this.parts.log.error(
          {},
          'this node was expelled from its cluster while it was away: it serves nothing, and shares none of its data',
        );
        this.onExpelled();
      }
    }
    if (save) this.save();
  }

  // ------------------------------------------------------------------ another server with this identity

  /** Peers know a later session of this node. */
  private supersede(session: number): void {
    if (this.hasGivenWay || this.renewing) return;
    const { clock, log, random } = this.parts;
    const now = clock.monotonic();
    if (now - this.supersededAt > SUPERSEDED_MS) {
      this.timesSuperseded = 0;
      log.error(
        { session },
        'peers know a later session of this node: its disk went back, or another server runs with a copy of its data directory. ' +
          'It goes on as a new session; if there is another server, stop one of them and start it with an empty directory',
      );
    }
    this.supersededAt = now;
    if (++this.timesSuperseded < MAX_SUPERSEDED) this.renew(session + Math.floor(random.next() * SESSION_LEAP));
    else this.giveWay();
  }

  private renew(session: number): void {
    this.renewing = true;
    this.parts.superseded(session).finally(() => {
      this.renewing = false;
    });
  }

  /** A peer has no link for this server, because it has one with another of the same identity, at `address`. */
  twinFound(address: string): void {
    // both may have been started with the same actor
    if (this.twinSince === null && !this.renewing) this.renew(this.gossip.self.facts.session);
    this.twinSince ??= this.parts.clock.monotonic();
    if (address !== '' && address !== this.options.bus) this.parts.bus.want(address);
  }

  /** Has any peer a link with this server? */
  get isLinked(): boolean {
    for (const peer of this.parts.peers.byId.values()) if (peer.isHealthy) return true;
    return false;
  }

  private lookForTwin(): void {
    if (this.twinSince === null || this.hasGivenWay) return;
    if (this.isLinked) this.twinSince = null;
    else if (this.parts.clock.monotonic() - this.twinSince > TWIN_PATIENCE_MS) this.giveWay();
  }

  private giveWay(): void {
    this.hasGivenWay = true;
    this.parts.log.error(
      {},
      'another server runs with the identity of this node: one of them has a copy of the data directory. ' +
        'This one serves nothing any more. Stop it, and start it with an empty directory',
    );
    this.parts.bus.retire();
    this.onExpelled();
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
      partitions: layout?.partitions ?? this.parts.store.keys.partitions,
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

  /** Changes to the last plan. Returns the new version, or null if nothing is planned. */
  commit(without: readonly string[]): number | null {
    const next = this.planned?.next;
    if (next === undefined || next.version !== (this.ring.layout?.version ?? 0) + 1) return null;
    for (const id of without) this.expel(id);
    this.advance(next);
    return next.version;
  }

  expel(id: string): void {
    this.gossip.mark(id, 'expelled');
    this.tellAll(id);
    this.onGone(id);
  }

  /**
   * Tells all peers at once that a node is expelled, and through them the nodes that only they reach: on every link
   * before the layout without the node. A node that had the layout and not the mark would take the expelled node's keys
   * for strays, and would take them over if it came back at that moment.
   */
  private tellAll(id: string): void {
    const bytes = this.gossip.tell(id);
    if (bytes === null) return;
    for (const link of this.parts.bus.links()) link.send(GOSSIP, bytes, 0, bytes.length);
  }

  // ------------------------------------------------------------------ who is there and no member

  private lookForOutsiders(): void {
    const now = this.parts.clock.monotonic();
    for (const id of this.outside.keys()) if (this.ring.isMember(id)) this.outside.delete(id);
    for (const { id, facts } of this.known()) {
      if (id === this.self || facts.layout.version === 0 || this.ring.isMember(id)) continue;
      const before = this.outside.get(id);
      if (before === undefined || isNews(facts, before.pulse)) this.outside.set(id, { pulse: facts, at: now });
    }
  }

  /**
   * Nodes that have left and are still up, by their links or by what others hear of them. They may hold keys that they
   * could not hand over yet. A stopped one is not waited for.
   */
  outsiders(): string[] {
    const now = this.parts.clock.monotonic();
    const isUp = (id: string, at: number) => now - at < OUTSIDER_MS || this.parts.peers.isHealthy(id);
    return [...this.outside].filter(([id, { at }]) => isUp(id, at) && !this.hasExpelled(id)).map(([id]) => id);
  }

  // ------------------------------------------------------------------ who has been away for too long

  private sightings(): Sighting[] {
    const { peers } = this.parts;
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
    const now = this.parts.clock.monotonic();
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
    this.parts.log.info({ version: next.version }, 'the layout names expelled nodes: making a new one without them');
    this.advance(next);
  }

  private lookForAbsent(): void {
    const { ring, self, absences, parts } = this;
    const { layout } = ring;
    if (layout === null || this.isExpelled || !ring.isMember(self)) return;
    const members = this.sightings();
    const now = parts.clock.monotonic();
    absences.look(now, members);
    if (absences.size > 0 && now - this.absencesSaved >= ABSENCES_MS) {
      this.absencesSaved = now;
      this.saveAbsences();
    }
    const verdict = judge({
      self,
      members,
      awayMs: (id) => absences.awayMs(id),
      graceMs: this.options.grace(),
      n: this.options.n,
      w: this.options.w,
      partitions: ring.partitions,
      homes: (p) => ring.homes(p),
      gaining: (p) => ring.gaining(p),
    });
    for (const id of this.kept) if (absences.awayMs(id) === 0) this.kept.delete(id);
    if (verdict === null) return;
    if ('keep' in verdict) {
      if (this.kept.has(verdict.keep)) return;
      this.kept.add(verdict.keep);
      parts.log.warn(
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
    parts.log.warn(
      {
        node: verdict.expel.slice(0, 8),
        seconds: Math.round(absences.awayMs(verdict.expel) / 1000),
        version: next.version,
      },
      'a member has been away for longer than tombstone-grace: it is expelled, and what it alone holds is set aside',
    );
    this.expel(verdict.expel);
    this.advance(next);
  }

  private saveAbsences(): void {
    const bytes = this.absences.bytes();
    this.saving = this.saving
      .then(() => this.parts.store.engine.setMeta('absences', bytes))
      .catch((error) => this.parts.log.warn({ error: String(error) }, 'the absence of members could not be saved'));
  }

  /** Begins a new session of this node, later than any that peers know. */
  restart(session: number): void {
    const nonce = this.parts.random.bytes(4).readUInt32LE(0);
    const { bus, client, host, zone, weight } = this.options;
    // what gossip knows of this node may come from another server that runs with a copy of its data
    this.gossip.restart({ ...this.gossip.self.facts, bus, client, host, zone, weight, session, nonce });
    this.gossip.change({ layout: this.ring.name });
  }

  /** This node wants to leave; the next plan leaves it out. */
  leave(): void {
    this.leaving = true;
    this.gossip.change({ leaving: true });
    for (const link of this.parts.bus.links()) this.linkUp(link);
  }

  /** Contacts the node at this bus address. */
  meet(address: string): void {
    this.gossip.addSeeds([address]);
    this.parts.bus.want(address);
    this.save();
  }

  /** Stops looking for a node that is not a member, here and on other nodes. */
  forget(id: string): void {
    this.gossip.mark(id, 'left');
    this.wantEntry(this.gossip.entry(id)?.facts.bus ?? '', false);
    this.save();
  }

  /** Does another node want to leave? */
  isLeaving(id: string): boolean {
    return this.gossip.entry(id)?.facts.leaving ?? false;
  }
}

export interface MembershipParts {
  store: Store;
  bus: Bus;
  peers: Peers;
  rpc: Rpc;
  clock: Clock;
  timers: Timers;
  random: Random;
  log: Log;
  /** Peers know a later session: this node needs a new actor. Resolves when it has one, or can't have one. */
  superseded: (session: number) => Promise<void>;
}
