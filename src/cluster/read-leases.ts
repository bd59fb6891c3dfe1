/** Builds both sides of the read lease (`readiness/read-lease`), and says when a cluster is *calm* enough for one. */
import type { Peers } from './bus/peers.ts';
import type { ClusterDeps } from './cluster-deps.ts';
import type { MessageHandlers } from './events/message-handlers.ts';
import type { OtherSites } from './events/other-sites.ts';
import type { Ring } from './membership/ring-state.ts';
import { ReadGrants } from './readiness/read-grants.ts';
import { ReadLease } from './readiness/read-lease.ts';
import type { Readiness } from './readiness/readiness.ts';
import type { AntiEntropy } from './repair/anti-entropy.ts';
import type { ReplicaReceiver } from './replication/receiver.ts';
import type { Routes } from './replication/routes.ts';
import type { UncommittedWrites } from './replication/uncommitted.ts';

/** The part of `Cluster` that read leases use. */
interface ClusterView {
  readonly messages: MessageHandlers;
  readonly peers: Peers;
  readonly ring: Ring;
  readonly readiness: Readiness;
  readonly routes: Routes;
  readonly repair: AntiEntropy;
  readonly receiver: ReplicaReceiver;
  readonly uncommitted: UncommittedWrites;
  readonly otherSites: OtherSites;
}

/** Most parts of the cluster are built later, so they are read only when they are needed. */
export function buildReadLeases(cluster: ClusterView, { store, timers, listChanges }: ClusterDeps) {
  const { messages, peers, ring } = cluster;
  let known: { epoch: number; lead: string | null } = { epoch: -1, lead: null };
  const calmLead = () => {
    const { epoch } = cluster.routes;
    if (known.epoch !== epoch) known = { epoch, lead: leadOf(cluster) };
    const isSound = cluster.readiness.node() === 'serving' && store.damage.fileDamage === null;
    return isSound && listChanges.move === null ? known.lead : null;
  };
  // A comparison of Merkle trees does not bring the lead a flush that it has missed.
  const terms = () => [ring.name.hash, ...store.keys.databases.map(({ floor }) => floor || '')].join();
  const shared = { clock: store.time, timers, messages, calmLead, terms };
  const readGrants = new ReadGrants(
    {
      ...shared,
      hasOpenWrites: () => cluster.uncommitted.isAnyOpen() || cluster.otherSites.isExchanging,
      whenTaken: (peer, callback) => cluster.receiver.whenTaken(peer, callback),
    },
    ring.members.length > 1,
  );
  const readLease = new ReadLease({
    ...shared,
    peers,
    ring,
    partitions: store.keys.partitions,
    epoch: () => cluster.routes.epoch + cluster.repair.syncState.epoch,
    compare: (peer, isSkipped, onSame) => cluster.repair.runRound(peer, undefined, isSkipped, onSame),
  });
  return { readGrants, readLease };
}

/** Returns the id of the node that coordinates every partition, if all members are healthy and hold all partitions. */
function leadOf({ ring, peers, routes }: ClusterView): string | null {
  const { members } = ring;
  if (!ring.hasLead || members.length < 2 || members.length > ring.n) return null;
  if (!ring.isMember(peers.self) || !members.every((id) => peers.isHealthy(id))) return null;
  const coordinatorOf = (p: number) => routes.of(p).coordinator?.id ?? peers.self;
  for (let p = 0; p < ring.partitions; p++) if (ring.isMoving(p) || coordinatorOf(p) !== coordinatorOf(0)) return null;
  return coordinatorOf(0);
}
