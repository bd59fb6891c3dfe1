/**
 * Decides whether one node (the *lead*) coordinates all keys, or each node coordinates its own share.
 *
 * With a lead, all commands pass one node in one order, as in Redis. They need no leases (`cluster/leases/leases`), and
 * a pipeline never pauses for a change of coordinator (`server/routing/connection-order`). So a cluster has a lead
 * wherever every node holds every key (`Ring.hasLead`), unless `cluster-coordinators` is `each`.
 *
 * While nodes have different values, they disagree about coordinators, as they do when one node suspects another. With
 * other sites or with search indexes, the disagreement must not last. Those sites send a partition's writes to the
 * node that claims to coordinate it, and there might be no such node. A search needs all nodes to divide the keys
 * alike. A node that wants a lead then repeats the message LEADS every second, and the other nodes follow for as long
 * as it does.
 */

import { LEADS } from '../bus/messages.ts';
import type { Peers } from '../bus/peers.ts';
import type { MessageHandlers } from '../events/message-handlers.ts';
import { PeerFact } from '../events/peer-fact.ts';
import type { Ring } from '../membership/ring-state.ts';

/** The number of seconds for which a node follows another node's last LEADS message, if all nodes must agree. */
const FOLLOW_SECONDS = 3;

interface ClusterView {
  readonly ring: Ring;
  readonly peers: Peers;
  readonly messages: Pick<MessageHandlers, 'on'>;
}

export class SingleCoordinator {
  private readonly ring: Ring;
  private readonly request: PeerFact<typeof LEADS.payload>;
  private readonly wantsLead: () => boolean;
  private readonly onChange: () => void;
  private secondEndsAt = 0;
  /** The remaining seconds for which this node follows a peer's request for a lead. */
  private following = 0;
  /** Each returns true if all nodes must use the same mode, whatever their directives say. */
  private readonly reasonsToAgree: (() => boolean)[];

  /**
   * @param wantsLead Returns true if this node's `cluster-coordinators` asks for a lead.
   * @param onChange Called when the cluster gains or loses its lead, so that coordinators change.
   * @param mustAgree Returns true if all nodes must use the same mode, whatever their directives say.
   */
  constructor(
    { ring, peers, messages }: ClusterView,
    wantsLead: () => boolean,
    onChange: () => void,
    mustAgree: () => boolean,
  ) {
    this.reasonsToAgree = [mustAgree];
    this.ring = ring;
    this.request = new PeerFact(
      { messages, type: LEADS },
      { peers: () => peers.byId.values(), onHeard: () => this.onLeads(), isMerged: true },
    );
    this.wantsLead = wantsLead;
    this.onChange = onChange;
  }

  /** Adds a condition under which all nodes must use the same mode. */
  agreeWhile(isNeeded: () => boolean): void {
    this.reasonsToAgree.push(isNeeded);
  }

  private mustAgree(): boolean {
    return this.reasonsToAgree.some((isNeeded) => isNeeded());
  }

  sweep(now: number): void {
    if (now < this.secondEndsAt) return;
    this.secondEndsAt = now + 1000;
    if (this.following > 0) this.following--;
    this.applyMode();
    if (this.mustAgree() && this.wantsLead()) void this.request.tell(null);
  }

  /** Updates `Ring.hasLead` from the directive, which may have changed, and from the requests for a lead. */
  applyMode(): void {
    const hasLead = this.wantsLead() || this.following > 0;
    if (hasLead === this.ring.hasLead) return;
    this.ring.hasLead = hasLead;
    this.onChange();
  }

  /** Handles a LEADS message, with which a peer requests a single coordinator. */
  private onLeads(): void {
    if (this.mustAgree()) this.following = FOLLOW_SECONDS + 1;
    this.applyMode();
  }
}
