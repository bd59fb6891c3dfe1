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
import type { ClusterEvents } from './events/cluster-events.ts';
import type { MessageHandlers } from './events/message-handlers.ts';
import type { Membership } from './membership/membership.ts';
import type { OutdatedFiles } from './outdated-files.ts';

/** The part of `Cluster` that links are sorted by. */
interface ClusterView {
  readonly membership: Membership;
  readonly outdatedFiles: OutdatedFiles;
  readonly peers: Peers;
  readonly events: ClusterEvents;
  readonly messages: MessageHandlers;
}

/** The only frames that are accepted from an expelled node. */
const HEARD_FROM_EXPELLED: ReadonlySet<number> = new Set([GOSSIP, RING, RING_NAME, PING].map(({ kind }) => kind));

export class LinkSorter {
  private readonly cluster: ClusterView;
  private readonly log: Log;
  private isStopped = false;

  constructor(cluster: ClusterView, log: Log) {
    this.cluster = cluster;
    this.log = log;
  }

  /** Ignores all links that come up from now on. */
  stop(): void {
    this.isStopped = true;
  }

  onLinkUp(link: Link): void {
    const { membership, outdatedFiles, peers, events } = this.cluster;
    if (this.isStopped) return;
    membership.learnAddress(link);
    if (link.own.clusterId !== membership.clusterId || !arePeers(link.own, link.hello)) {
      membership.joining.onLinkUp(link);
      return;
    }
    if (membership.hasExpelled(link.nodeId)) {
      // The node must learn that it is expelled. It does not become a peer, because a healthy peer would be chosen for
      // reads and as a coordinator.
      membership.onLinkUp(link);
      return;
    }
    if (!outdatedFiles.admits(link)) return;
    const peer = peers.get(link.nodeId);
    // Replication frames on the new link must be numbered above all those that the peer has acknowledged.
    peer.nextSeq = Math.max(peer.nextSeq, peer.ackedUpTo + 1);
    peers.attach(link);
    membership.onLinkUp(link);
    // The first messages may have found the connection broken, and `onLinkDown` has then run already.
    if (peer.link === link) events.linkUp.emit(peer);
  }

  onLinkDown(link: Link): void {
    const { membership, peers, events } = this.cluster;
    if (membership.joining.onLinkDown(link)) return;
    const peer = peers.get(link.nodeId);
    peers.detach(link);
    events.linkDown.emit(peer);
    events.peerLost.emit(peer);
  }

  onFrame(link: Link, kind: number, buf: Buffer, start: number, end: number): void {
    const { membership, peers, messages } = this.cluster;
    const peer = peers.byId.get(link.nodeId);
    try {
      if (peer?.link === link) messages.dispatch(peer, link, kind, buf, start, end);
      else if (membership.joining.isStranger(link))
        membership.joining.onFrame(link, kind, Buffer.from(buf.subarray(start, end)));
      // The data of an expelled node is ignored, but the node may exchange gossip to learn that it is expelled.
      else if (membership.hasExpelled(link.nodeId) && HEARD_FROM_EXPELLED.has(kind))
        messages.dispatch(peers.get(link.nodeId), link, kind, buf, start, end);
    } catch (error) {
      this.log.error(
        { peer: link.nodeId.slice(0, 8), kind, error: error instanceof Error ? error.stack : String(error) },
        'a frame could not be decoded: its link is closed',
      );
      link.destroy();
    }
  }
}
