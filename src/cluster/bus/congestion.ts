/**
 * Bounds the memory of the messages that wait on congested links. A link never drops a message (`Link.send`), so a node
 * must stop making more of them. While a peer reads too slowly, the node therefore stops reading from its clients. A
 * peer that does not answer at all must not hold the clients up, and loses its link instead.
 */
import type { Peers } from './peers.ts';

/** Closes the congested links of silent peers, and returns true if any other link is congested. */
export function sweepCongestion(peers: Pick<Peers, 'byId'>): boolean {
  let isCongested = false;
  for (const { link, isSilent } of peers.byId.values()) {
    if (link?.isCongested !== true) continue;
    if (isSilent) link.destroy();
    else isCongested = true;
  }
  return isCongested;
}
