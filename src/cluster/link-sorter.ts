/**
 * Dispatches the bus's links and frames according to the node at the other end. A peer's frames go to the message
 * handlers. Frames from a *stranger*, a node outside this cluster, go to the join protocol. From an expelled node, only
 * pings and membership messages are accepted.
 */
import type { Log } from '../ports/log.ts';
import type { Link } from './bus/link.ts';
import { arePeers } from './bus/link-policy.ts';
import { GOSSIP, PING, RING, RING_NAME } from './bus/messages.ts';
import type { Peers } from './bus/peers.ts';
import type { Cluster } from './cluster.ts';
import type { ClusterEvents } from './events/cluster-events.ts';
import type { MessageHandlers } from './events/message-handlers.ts';
import type { Membership } from './membership/membership.ts';

/** The only frames that are accepted from an expelled node. */
const HEARD_FROM_EXPELLED: ReadonlySet<number> = new Set([GOSSIP, RING, RING_NAME, PING]);

export class LinkSorter {
  private readonly membership: Membership;
  private readonly peers: Peers;
  private readonly messages: MessageHandlers;
  private readonly events: ClusterEvents;
  private readonly outdatedFiles: Cluster['outdatedFiles'];
  private readonly log: Log;
  private isStopped = false;

  constructor({ membership, peers, messages, events, outdatedFiles }: Cluster, log: Log) {
    this.membership = membership;
    this.peers = peers;
    this.messages = messages;
    this.events = events;
    this.outdatedFiles = outdatedFiles;
    this.log = log;
  }

  /** Ignores all links that come up from now on. */
  stop(): void {
    this.isStopped = true;
  }

  onLinkUp(link: Link): void {
    if (this.isStopped) return;
    this.membership.learnAddress(link);
    if (link.own.clusterId !== this.membership.clusterId || !arePeers(link.own, link.hello)) {
      this.membership.joining.onLinkUp(link);
      return;
    }
    if (this.membership.hasExpelled(link.nodeId)) {
      // The node must learn that it is expelled. It does not become a peer, because a healthy peer would be chosen for
      // reads and as a coordinator.
      this.membership.onLinkUp(link);
      return;
    }
    if (!this.outdatedFiles.admits(link)) return;
    const peer = this.peers.get(link.nodeId);
    // Replication frames on the new link must be numbered above all those that the peer has acknowledged.
    peer.nextSeq = Math.max(peer.nextSeq, peer.ackedUpTo + 1);
    this.peers.attach(link);
    this.membership.onLinkUp(link);
    // The first messages may have found the connection broken, and `onLinkDown` has then run already.
    if (peer.link === link) this.events.linkUp.emit(peer);
  }

  onLinkDown(link: Link): void {
    if (this.membership.joining.onLinkDown(link)) return;
    const peer = this.peers.get(link.nodeId);
    this.peers.detach(link);
    this.events.linkDown.emit(peer);
    this.events.peerLost.emit(peer);
  }

  onFrame(link: Link, kind: number, buf: Buffer, start: number, end: number): void {
    const peer = this.peers.byId.get(link.nodeId);
    try {
      if (peer?.link === link) this.messages.dispatch(peer, link, kind, buf, start, end);
      else if (this.membership.joining.isStranger(link))
        this.membership.joining.onFrame(link, kind, Buffer.from(buf.subarray(start, end)));
      // The data of an expelled node is ignored, but the node may exchange gossip to learn that it is expelled.
      else if (this.membership.hasExpelled(link.nodeId) && HEARD_FROM_EXPELLED.has(kind))
        this.messages.dispatch(this.peers.get(link.nodeId), link, kind, buf, start, end);
    } catch (error) {
      this.log.error(
        { peer: link.nodeId.slice(0, 8), kind, error: error instanceof Error ? error.stack : String(error) },
        'a frame could not be decoded: its link is closed',
      );
      link.destroy();
    }
  }
}
