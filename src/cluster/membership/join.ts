/**
 * Finds this node's cluster through the seeds and joins it, or founds a new one (Dynamo paper, 4.8). `join-acceptor.ts`
 * is the receiving side.
 *
 * A node without seeds founds a cluster of its own. A node with seeds sends a JOIN request to a member. If only *fresh*
 * nodes (nodes without a cluster) reach each other, the one with the lowest id founds the cluster, once it has reached
 * all addresses of the seeds or a timeout has passed. A node that has lost its disk can't tell that its cluster exists,
 * so founding takes every seed, or the number in `cluster-founders`. If that number is 1, the first seed may found a
 * cluster alone. If several clusters result, they merge when they meet (`cluster-merge.ts`).
 *
 * This file also handles all links to *strangers*: nodes that are not in this node's cluster, or are in another era of
 * it (`cluster/bus/link-policy`). Such a link carries no keys, and JOIN is its only RPC.
 */

import { ByteReader } from '../../base/bytes.ts';
import { RareWarnings } from '../../ports/rare-warnings.ts';
import { claim } from '../../ring/claim.ts';
import type { Member } from '../../ring/layout.ts';
import { CLOSE_TEXTS } from '../bus/handshake.ts';
import type { Link } from '../bus/link.ts';
import { compareClusters } from '../bus/link-policy.ts';
import { ANSWER, CALL, GOSSIP, RING } from '../bus/messages.ts';
import { Peer } from '../bus/peers.ts';
import type { RingState } from '../bus/ring-format.ts';
import { Rpc } from '../bus/rpc.ts';
import { ASK_JOIN } from '../bus/rpc-types.ts';
import { type AcceptorView, ADDRESS_IN_USE, JoinAcceptor } from './join-acceptor.ts';
import { type JoinAnswer, type JoinRequest, readAnswer } from './join-message.ts';
import type { MembershipDeps, MembershipOptions } from './membership-deps.ts';

/** The part of `Membership` that a joining node uses. */
interface MembershipView extends AcceptorView {
  readonly clusterId: string;
  onLinkUp(link: Link): void;
  onFrame(link: Link, kind: number, buf: Buffer, start: number, end: number): void;
  onRingFrame(other: RingState, from: string): void;
  stayOut(why: string, advice: string): void;
}

/** How long nodes without a cluster that are enough to found one wait for further addresses of the seeds, in ms. */
const FOUND_AFTER_MS = 3000;
/** A node founds a cluster only after no link has opened or closed for this many ms. */
const SETTLE_MS = 300;
const JOIN_RETRY_MS = 700;
const JOIN_TIMEOUT_MS = 3000;
/**
 * A node in a cluster closes a link to a node outside it after this many ms. This forces a new handshake, because
 * either node may have changed its cluster since the last one.
 */
const STRANGER_MS = 2000;
/** A node logs why it has not joined a cluster after waiting for this many ms. */
const TELL_AFTER_MS = 3000;
/** An unchanged reason for waiting is logged again after this many ms. */
const TELL_AGAIN_MS = 60_000;

const OWN_ADDRESS_ADVICE = 'Give it a configuration of its own, and an empty directory';

/** A linked node that is not in this node's cluster, or is in another era of it. */
interface Stranger {
  readonly peer: Peer;
  readonly link: Link;
  /** The monotonic time in ms since which the link has been open and this node has belonged to a cluster. */
  since: number;
  /** True if the other node belongs to a cluster, according to its HELLO or to a layout that it has sent since. */
  hasCluster: boolean;
}

type JoinOptions = Pick<MembershipOptions, 'autoJoin' | 'founders'>;

export class Join {
  /** True if this node replaces the member that it was before it lost its disk. */
  replacesFormerSelf = false;
  /** The last logged reason why this node is waiting to join, or '' if none has been logged. */
  waitReason = '';
  private readonly deps: MembershipDeps;
  private readonly options: JoinOptions;
  private readonly membership: MembershipView;
  private readonly joinAcceptor: JoinAcceptor;
  private readonly strangers = new Map<string, Stranger>();
  /** The RPC endpoint for links to nodes outside the cluster, in both directions. */
  private readonly rpc: Rpc;
  /** When this node began to search for a cluster, in monotonic ms. */
  private startedAt: number;
  /** When a link to a node outside the cluster last opened or closed, in monotonic ms. */
  private linksChangedAt = 0;
  private asking = false;
  private nextAsk = 0;
  private readonly waitWarnings = new RareWarnings(TELL_AGAIN_MS);

  constructor(deps: MembershipDeps, options: JoinOptions, membership: MembershipView) {
    this.deps = deps;
    this.options = options;
    this.membership = membership;
    this.startedAt = deps.clock.monotonic();
    this.joinAcceptor = new JoinAcceptor(deps, membership);
    this.rpc = new Rpc(
      { listeningTime: (now) => deps.peers.listeningTime(now), onAnswer() {} },
      deps.clock,
      () => false,
    );
    for (const rpc of [this.rpc, deps.rpc])
      rpc.onByHand(ASK_JOIN, (peer, request, w) => this.joinAcceptor.onJoinRequest(peer, request, w));
  }

  start(): void {
    const { seeds, ownAddress } = this.deps;
    this.startedAt = this.deps.clock.monotonic();
    const isOwnSeed = seeds.list.every((seed) => seed === ownAddress.bus);
    if (this.membership.ring.layout === null && isOwnSeed && this.options.founders <= 1) this.foundCluster([]);
  }

  stop(): void {
    this.joinAcceptor.stop();
  }

  // ------------------------------------------------------------------ links to nodes outside the cluster

  onLinkUp(link: Link): void {
    const peer = new Peer(link.nodeId);
    peer.link = link;
    this.linksChangedAt = this.deps.clock.monotonic();
    this.strangers.set(peer.id, { peer, link, since: this.linksChangedAt, hasCluster: link.hello.clusterId !== '' });
    if (this.areBothFresh(link)) this.membership.onLinkUp(link);
    else this.nextAsk = 0;
  }

  /** Forgets a closed link to a node outside the cluster. Returns false if the link was not of that kind. */
  onLinkDown(link: Link): boolean {
    const stranger = this.strangers.get(link.nodeId);
    if (stranger?.link !== link) return false;
    this.strangers.delete(link.nodeId);
    this.linksChangedAt = this.deps.clock.monotonic();
    this.rpc.onLinkDown(stranger.peer);
    return true;
  }

  isStranger(link: Link): boolean {
    return this.strangers.get(link.nodeId)?.link === link;
  }

  /**
   * Returns true if neither end of the link belongs to a cluster. Such nodes gossip with each other, so that the
   * founder can include all of them in the first layout.
   */
  areBothFresh(link: Link): boolean {
    return this.membership.ring.layout === null && this.strangers.get(link.nodeId)?.hasCluster === false;
  }

  onFrame(link: Link, kind: number, bytes: Buffer): void {
    const stranger = this.strangers.get(link.nodeId)!;
    if (kind === CALL) this.rpc.onCall(stranger.peer, new ByteReader(bytes)).catch(() => link.destroy());
    else if (kind === ANSWER) this.rpc.onAnswer(stranger.peer, new ByteReader(bytes));
    else if (kind === GOSSIP.kind && this.areBothFresh(link))
      this.membership.onFrame(link, kind, bytes, 0, bytes.length);
    else if (kind === RING.kind && !stranger.hasCluster) {
      stranger.hasCluster = true;
      this.nextAsk = 0;
    }
  }

  // ------------------------------------------------------------------ steps

  step(): void {
    const { membership } = this;
    const now = this.deps.clock.monotonic();
    this.rpc.sweep(now);
    if (membership.clusterMerge.isChanging || membership.isExpelled) return;
    const strangers = [...this.strangers.values()];
    if (membership.ring.layout === null) {
      for (const x of strangers) x.since = now;
      const contact = strangers.filter((x) => x.hasCluster).sort((a, b) => compareContacts(a.link, b.link))[0];
      if (contact === undefined) this.seekFounder(now);
      else this.ask(this.rpc, contact.peer);
      return;
    }
    const older = strangers.find((x) => membership.clusterMerge.isOlder(x.link));
    const later = strangers.find(
      ({ link }) => link.hello.clusterId === link.own.clusterId && compareClusters(link.hello, link.own) < 0,
    );
    if (older !== undefined) this.leaveFor(older.link);
    else if (later?.link.own.clusterId === membership.clusterId) this.ask(this.rpc, later.peer);
    else if (this.awaitsMembership) {
      const id = membership.ring.members.find((x) => this.deps.peers.isHealthy(x));
      if (id !== undefined) this.ask(this.deps.rpc, this.deps.peers.get(id));
    }
    for (const { link, since } of strangers) {
      const isWaitingJoiner = link.hello.clusterId === '' && link.own.clusterId !== '';
      if (now - since > STRANGER_MS && !isWaitingJoiner && !this.asking) link.destroy();
    }
  }

  /** True if this node is not a member yet and wants to become one automatically (`cluster-auto-join yes`). */
  get awaitsMembership(): boolean {
    const { membership } = this;
    return this.options.autoJoin && !membership.isLeaving(membership.self) && !membership.isMember;
  }

  private leaveFor(link: Link): void {
    const { clock, log } = this.deps;
    this.startedAt = clock.monotonic();
    this.membership.clusterMerge
      .leaveFor(link)
      .catch((error) =>
        log.error(
          { error: String(error) },
          'this node could not leave its cluster to join an older one: check its disk',
        ),
      )
      .finally(() => {
        this.startedAt = clock.monotonic();
      });
  }

  // ------------------------------------------------------------------ founding

  /** Founds a new cluster by publishing its first layout, which consists of this node and `others`. */
  private foundCluster(others: Member[]): void {
    const { membership } = this;
    const layout = claim(null, [membership.memberOf(membership.self)!, ...others], {
      n: membership.ring.n,
      partitions: this.deps.store.keys.partitions,
    });
    this.deps.log.info({ members: layout.members.length }, 'founding a cluster');
    membership.advance(layout);
  }

  /** Founds a cluster if this node is the one to do so. Called while no reachable node belongs to a cluster. */
  private seekFounder(now: number): void {
    const { addressBook, self } = this.membership;
    const reached = this.deps.seeds.list.map((seed) => addressBook.reachOf(seed));
    const waited = now - this.startedAt;
    if (waited > TELL_AFTER_MS) this.logWait(this.whyNoCluster());
    if (!this.options.autoJoin || now - this.linksChangedAt < SETTLE_MS) return;
    // A seed that was refused for having different key groups may belong to a cluster already. A cluster founded here
    // could never merge with that one, and would serve clients separately.
    if (this.unreachedSeeds().some((why) => why.endsWith(CLOSE_TEXTS.groups))) return;
    const fresh = [...this.strangers.keys()];
    if (!this.hasFounders) return;
    if (fresh.length === 0) {
      if (reached[0]?.isOwn !== false && waited > 2 * FOUND_AFTER_MS) this.foundCluster([]);
      return;
    }
    if (fresh.some((id) => id < self) || (waited < FOUND_AFTER_MS && !reached.every((x) => x.isComplete))) return;
    const others = fresh.map((id) => this.membership.memberOf(id)).filter((m) => m !== null);
    if (others.length === fresh.length) this.foundCluster(others);
  }

  /**
   * True if this node and the seeds that it reaches are enough to found a cluster. Other nodes do not count, because a
   * node that is being added would otherwise vouch for a seed that has lost its disk.
   */
  private get hasFounders(): boolean {
    const { bus, seeds, ownAddress } = this.deps;
    const links = seeds.list.flatMap((seed) => seeds.addressesOf(seed)).flatMap((x) => bus.dialer.linkAt(x) ?? []);
    const nodes = new Set(links.map(({ nodeId }) => nodeId)).size + 1;
    if (this.options.founders > 0) return nodes >= this.options.founders;
    const reached = seeds.list.map((seed) => this.membership.addressBook.reachOf(seed));
    if (nodes > 1) return reached.every((x) => x.isOwn || x.isLinked);
    // A name that stands for all nodes, as in Compose, has only this node's address while the others are down. So a node
    // with a name of its own counts as its only seed under another name only if some other node has come to it.
    const isShared = ownAddress.name !== '' && !seeds.list.every((seed) => ownAddress.isOwn(seed));
    return reached.every((x) => x.isOwn && x.isComplete) && (!isShared || this.strangers.size > 0);
  }

  /** Returns one line for each unreachable seed, with the seed and the reason. */
  private unreachedSeeds(): string[] {
    const { bus, seeds } = this.deps;
    return seeds.list.flatMap((seed) => {
      const { isOwn, isLinked } = this.membership.addressBook.reachOf(seed);
      const troubles = [seeds.troubleWith(seed), ...seeds.addressesOf(seed).map((x) => bus.dialer.troubleWith(x))];
      return isOwn || isLinked ? [] : [`${seed}: ${troubles.find((x) => x !== null) ?? 'no answer'}`];
    });
  }

  /** Returns the reason why this node has not found a cluster yet, for the log. */
  private whyNoCluster(): string {
    const whys = this.unreachedSeeds();
    const { autoJoin, founders } = this.options;
    const needed = founders > 0 ? `${founders} seeds` : 'every seed and at least two nodes';
    const rule = autoJoin && !this.hasFounders ? `. It takes ${needed} to found a cluster (cluster-founders)` : '';
    if (whys.length > 0) return `seeds can't be reached: ${whys.join('; ')}${rule}`;
    const why = 'no reachable node belongs to a cluster';
    if (!autoJoin) return `${why}: run gramme plan and gramme commit to create one`;
    return this.hasFounders ? why : `${why}, and it takes ${needed} to found one (cluster-founders)`;
  }

  /** The evidence that a separate cluster exists which should be one with this cluster, or null if there is none. */
  get splitSuspicion(): string | null {
    const { bus, seeds } = this.deps;
    const { ring, clusterId, addressBook, self } = this.membership;
    if (ring.layout === null) return null;
    for (const { link } of this.strangers.values())
      if (link.hello.clusterId !== '' && link.hello.clusterId !== clusterId)
        return `${link.hello.bus} belongs to another cluster with the same seeds`;
    for (const seed of seeds.list)
      for (const address of seeds.addressesOf(seed)) {
        const trouble = bus.dialer.troubleWith(address) ?? '';
        if (trouble.endsWith(CLOSE_TEXTS.cluster) || trouble.endsWith(CLOSE_TEXTS.copy))
          return `seed ${seed}: ${trouble}`;
      }
    if (ring.name.version > 1 || !ring.isSole(self)) return null;
    const silent = seeds.list.find(
      (seed) => seeds.addressesOf(seed).length > 0 && !addressBook.reachOf(seed).isComplete,
    );
    return silent === undefined || addressBook.reachOf(silent).isOwn
      ? null
      : `it has begun alone, and has not met its seed ${silent}`;
  }

  /** Logs why this node is waiting to join. An unchanged reason is logged at most once per `TELL_AGAIN_MS`. */
  private logWait(why: string): void {
    this.waitReason = why;
    if (!this.waitWarnings.isDue(this.deps.clock.monotonic(), 'join', why)) return;
    this.deps.log.warn({}, `waiting to join a cluster: ${why}`);
  }

  // ------------------------------------------------------------------ join requests

  private ask(rpc: Rpc, contact: Peer): void {
    const now = this.deps.clock.monotonic();
    if (this.asking || now < this.nextAsk) return;
    this.asking = true;
    this.nextAsk = now + JOIN_RETRY_MS;
    const request = this.request(contact.link!);
    rpc
      .call(contact, ASK_JOIN, request, JOIN_TIMEOUT_MS)
      .then((r) => this.onJoinAnswer(readAnswer(r), contact.id))
      .catch(({ message }: Error) => {
        // If this node went on asking, it would take that member's place during the member's next restart.
        if (String(message).endsWith(ADDRESS_IN_USE)) this.membership.stayOut(ADDRESS_IN_USE, OWN_ADDRESS_ADVICE);
        else this.logWait(String(message));
      })
      .finally(() => {
        this.asking = false;
      });
  }

  private request({ hello }: Link): JoinRequest {
    const { membership } = this;
    const { store, ownAddress, seeds } = this.deps;
    const { identity, keys } = store;
    // A node that was restored from this cluster's backup brings no outside keys that a flush must spare.
    const bringsKeys = membership.ring.layout === null && !identity.origins.includes(hello.clusterId);
    return {
      wantsMembership: this.awaitsMembership,
      member: membership.memberOf(membership.self)!,
      partitions: keys.partitions,
      name: ownAddress.name || seeds.nameOf(ownAddress.bus),
      databases: bringsKeys ? keys.databases.filter((db) => db.keys > 0).map((db) => db.index) : [],
      since: identity.since,
    };
  }

  private async onJoinAnswer(
    { charter, ring, replacesMember, whyDelayed, names }: JoinAnswer,
    from: string,
  ): Promise<void> {
    const { membership } = this;
    const { identity } = this.deps.store;
    const isFresh = membership.ring.layout === null;
    if (membership.clusterMerge.isChanging || (!isFresh && charter.clusterId !== identity.clusterId)) return;
    if (!membership.isMember) this.replacesFormerSelf = replacesMember;
    if (whyDelayed !== '' && this.deps.clock.monotonic() - this.startedAt > TELL_AFTER_MS) this.logWait(whyDelayed);
    if (!isFresh && charter.era <= identity.era) return membership.onRingFrame(ring, from);
    await membership.clusterMerge.adopt(charter, () => {
      for (const [id, name] of names) membership.addressBook.names.set(id, name);
      if (isFresh) membership.onRingFrame(ring, from);
    });
  }
}

/**
 * Orders the nodes to which a JOIN request could be sent: members before non-members, then the oldest cluster, then the
 * lowest node id. Nodes that join at the same time therefore choose the same contact.
 */
function compareContacts(a: Link, b: Link): number {
  const isGuest = ({ hello }: Link) => (hello.clusterId !== '' && hello.standing?.isMember === false ? 1 : 0);
  const isNew = ({ hello }: Link) => (hello.clusterId === '' ? 1 : 0);
  const byCluster = isNew(a) - isNew(b) || compareClusters(a.hello, b.hello);
  return isGuest(a) - isGuest(b) || byCluster || (a.nodeId < b.nodeId ? -1 : 1);
}
