/**
 * Bounds the memory of the messages that wait on congested links. A link never drops a message (`Link.send`), so a node
 * must stop making more of them. While a healthy peer reads too slowly, the node therefore stops reading from its
 * clients. Any other peer must not hold the clients up. Its writes become hints (`replication/unacked-frames`), and it
 * loses its link if it does not answer at all, or if other messages go on piling up.
 */
import type { Peers } from './peers.ts';

/** A peer that is not healthy loses its congested link at this multiple of `Link.queueBytes`. */
const OVERFULL = 4;

/** Closes the links that must not queue more, and returns true if the link of a healthy peer is congested. */
export function sweepCongestion(peers: Pick<Peers, 'byId'>): boolean {
  let isCongested = false;
  for (const { link, isSilent, isHealthy } of peers.byId.values()) {
    if (link?.isCongested !== true) continue;
    if (isSilent || (!isHealthy && link.pending() > OVERFULL * link.queueBytes)) link.destroy();
    else isCongested ||= isHealthy;
  }
  return isCongested;
}
