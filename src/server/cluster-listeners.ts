/**
 * Subscribes the parts of the server to the cluster's events, such as the loss of a peer or a change of routes.
 * Listeners of one event run in the order of their registration. That order matters, so this file registers all of
 * them.
 */

import { errorBytes } from '../base/errors.ts';
import { sweepCongestion } from '../cluster/bus/congestion.ts';
import { hasLead } from '../services/failover/preferred-node.ts';
import type { Connections } from './clients/connections.ts';
import type { Runner } from './execution/runner.ts';
import type { ClusterRouting } from './routing/cluster-routing.ts';

export function listenToCluster(
  { server, output, blocking }: Runner,
  routing: ClusterRouting,
  connections: Connections,
): void {
  const { gate, forwardSender, splitReads, backpressure } = routing;
  const { events, status } = routing.cluster;
  const { invalidation } = server.tracking;
  const scripts = server.scripts.exchange!;
  status.conditions.push(() => (scripts.isCatchingUp ? 'it fetches the loaded scripts' : null));
  events.linkUp.add(
    (peer) => server.channels.onLinkUp(peer),
    (peer) => server.endpoints.announced!.onLinkUp(peer),
    (peer) => scripts.offers.onLinkUp(peer),
  );
  events.linkDown.add((peer) => scripts.offers.onLinkDown(peer));
  events.reminderDue.add(
    (peer) => server.searches.definitions.map.remindPeer(peer),
    (peer) => server.flushes.sendFloors(peer),
    (peer) => server.functions.map.remindPeer(peer),
    (peer) => server.sharedSettings!.settings.map.remindPeer(peer),
    (peer) => server.allKeys.scanOwners?.met(peer),
  );
  events.peerBack.add(
    (peer) => invalidation.onPeerBack(peer),
    (peer) => server.sharedSettings!.onPeerBack(peer),
  );
  events.peerLost.add(
    (peer) => invalidation.onPeerLost(peer),
    (peer) => forwardSender.fenced.onPeerLost(peer),
  );
  events.routesChanged.add(
    () => gate.onRoutesChanged(),
    () => forwardSender.onRoutesChanged(),
    // With a lead no read is split, so writes need not be numbered any longer.
    () => {
      if (hasLead(routing.cluster)) server.keys.changeNumbers = null;
    },
  );
  events.refusing.add(
    () => gate.onRefusing(),
    (error) => forwardSender.onRefusing(errorBytes(error)),
    // A starved process gets almost no processor time and may be paused again before this tick (turn of the event loop)
    // ends. So the error replies are sent at once.
    () => output.flush(),
  );
  events.sweep.add(
    () => output.queues.drainDelayed(),
    (now) => forwardSender.sweep(now),
    () => splitReads.sweep(),
    (now) => backpressure.sweep(now, sweepCongestion(routing.cluster.peers)),
    (now) => blocking.sweep(now),
    (now) => invalidation.sweep(now),
    () => server.channels.sweep(),
    () => connections.input.releaseHeldInput(),
    (now) => server.sites?.sweep(now),
    (now) => scripts.sweep(now),
  );
}
