/**
 * Decides with whom and when this node exchanges gossip: with a new link at once, and with a few partners in each
 * round. Each exchange also compares the two nodes' rings by hash. `gossip.ts` has the entries and the messages, and
 * `membership.ts` acts on what they change.
 */
import { isIp, parseAddress } from '../../base/address.ts';
import type { Output } from '../../base/codec.ts';
import type { Link } from '../bus/link.ts';
import { GOSSIP, RING, RING_NAME, sendMessage } from '../bus/messages.ts';
import { SMALL_CLUSTER_NODES } from '../bus/watch-list.ts';
import type { AddressBook } from '../discovery/address-book.ts';
import type { Gossip } from './gossip.ts';
import type { Join } from './join.ts';
import type { MembershipDeps } from './membership-deps.ts';
import type { MembershipStorage } from './membership-storage.ts';
import type { Ring } from './ring-state.ts';

/** The part of `Membership` that the rounds use. */
interface MembershipView {
  readonly gossip: Gossip;
  readonly ring: Ring;
  readonly addressBook: AddressBook;
  readonly joining: Pick<Join, 'isStranger' | 'areBothFresh'>;
  readonly storage: MembershipStorage;
  readonly isMember: boolean;
}

/** Sends a message that is already encoded. */
export function send(links: Iterable<Link>, { kind }: { kind: number }, bytes: Buffer): void {
  for (const link of links) link.send(kind, bytes, 0, bytes.length);
}

export class GossipRounds {
  private readonly deps: MembershipDeps;
  private readonly membership: MembershipView;

  constructor(deps: MembershipDeps, membership: MembershipView) {
    this.deps = deps;
    this.membership = membership;
  }

  /** Returns the links to gossip over: those to peers and, before a cluster exists, to other nodes without one. */
  links(): Link[] {
    const { joining } = this.membership;
    return [...this.deps.bus.links()].filter((l) => !joining.isStranger(l) || joining.areBothFresh(l));
  }

  /** Begins the first exchange over a new link. */
  greet(link: Link): void {
    this.noteName(link);
    this.beginGossip(link);
  }

  /** Begins an exchange if the peer's gossip differs from this node's, and sends the ring if the rings differ. */
  onRingName(link: Link, { digest, gossipHash }: Output<typeof RING_NAME.payload>): void {
    const { gossip, ring } = this.membership;
    if (gossipHash !== null && gossipHash !== gossip.hash()) this.beginGossip(link);
    if (ring.layout !== null && digest !== ring.digest()) send([link], RING, ring.bytes());
  }

  private beginGossip(link: Link): void {
    send([link], GOSSIP, this.membership.gossip.digest());
    if (this.membership.ring.layout !== null) this.sendRingName(link);
  }

  /** Records a peer's stable name, so that the peer can be recognized if it returns with an empty disk and a new id. */
  private noteName({ nodeId, hello }: Link): void {
    const { names } = this.membership.addressBook;
    const name = hello.standing?.name || this.deps.seeds.nameOf(hello.bus);
    // If the peer has no name now, keep a recorded DNS name, because DNS may drop a node before it shuts down. A
    // recorded IP address is deleted, because the peer no longer uses that address.
    const known = names.get(nodeId);
    if (name === known || (name === '' && (known === undefined || !isIp(parseAddress(known)?.host ?? '')))) return;
    if (name === '') names.delete(nodeId);
    else names.set(nodeId, name);
    this.membership.storage.save();
  }

  /**
   * Sends the layout's version and a hash of the ring state. A receiver whose ring differs responds with its own.
   * @param gossipHash A cheap substitute for a gossip digest. A receiver whose hash differs starts an exchange.
   */
  private sendRingName(link: Link, gossipHash: number | null = null): void {
    const { ring } = this.membership;
    sendMessage(link, RING_NAME, { layout: ring.name, digest: ring.digest(), gossipHash });
  }

  /**
   * Returns true if this node can skip its gossip heartbeat and send only a hash of its entries. That is the case for a
   * member of a large cluster that reaches all other members.
   *
   * Heartbeats change every entry in every round, so an exchange grows with the cluster. They are needed only by a node
   * that cannot reach this one, or that tracks whether former members are still running.
   */
  private isCalm(): boolean {
    const { members } = this.membership.ring;
    if (members.length <= SMALL_CLUSTER_NODES || !this.membership.isMember) return false;
    return members.every((id) => this.deps.peers.isHealthy(id));
  }

  /** Runs one round with the partners that `Gossip` chooses. */
  run(): void {
    const { gossip } = this.membership;
    const links = this.links();
    const isCalm = this.isCalm();
    if (!isCalm) gossip.beat();
    for (const address of gossip.partners(this.deps.random)) {
      const link = links.find((l) => l.address === address || gossip.entry(l.nodeId)?.facts.bus === address);
      if (link === undefined) continue;
      if (isCalm) this.sendRingName(link, gossip.hash());
      else this.beginGossip(link);
    }
    for (const link of links) this.noteName(link);
  }
}
