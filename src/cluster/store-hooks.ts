/** What the store asks of a cluster, and tells it. A node without peers has none of these hooks. */

import { Outbox } from '../store/journal/outbox.ts';
import type { RemovalRules } from '../store/keyspace/removal-rules.ts';
import type { Store } from '../store/store.ts';
import type { Peers } from './bus/peers.ts';
import type { ClusterOptions } from './cluster-deps.ts';
import type { Groups } from './consensus/groups.ts';
import type { Contact } from './contact.ts';
import type { OtherSites } from './events/other-sites.ts';
import type { LockTable } from './leases/lock-table.ts';
import type { NodeStatus } from './node-status.ts';
import type { AntiEntropy } from './repair/anti-entropy.ts';
import type { MerkleTrees } from './repair/merkle-trees.ts';
import type { FanOut } from './replication/fan-out.ts';
import type { ReadCoordinator } from './replication/read-coordinator.ts';
import type { Replicator } from './replication/replicator.ts';
import type { UncommittedWrites } from './replication/uncommitted.ts';

/** The part of `Cluster` that the store's hooks call. */
interface ClusterView {
  readonly reads: ReadCoordinator;
  readonly trees: MerkleTrees;
  readonly repair: AntiEntropy;
  readonly uncommitted: UncommittedWrites;
  readonly fanOut: FanOut;
  readonly groups: Groups;
  readonly locks: LockTable;
  readonly status: NodeStatus;
  readonly peers: Peers;
  readonly replicator: Replicator;
  readonly options: ClusterOptions;
  readonly otherSites: OtherSites;
  readonly contact: Contact;
  flushWrites(): void;
}

export function hookIntoStore(store: Store, cluster: ClusterView): void {
  const { reads, trees, repair, uncommitted, fanOut, groups } = cluster;
  store.damage.listen({
    copiesOf: (place) => reads.copiesOf(place),
    onChange: () => {
      trees.rebuild();
      repair.syncState.lose();
      groups.doubtStore();
    },
  });
  store.keys.outbox = new Outbox();
  store.keys.remoteChanges.onChange = (slot) => uncommitted.markDoubtful(slot);
  store.keys.listener.onBackgroundWrite = () => {
    const { outbox, undoLog, listener } = store.keys;
    const group = outbox!.count > 0 ? groups.at(outbox!.slots[0]) : null;
    if (group === null) fanOut.flush();
    else group.add(undoLog.endCommand(), runOnCommit(listener.removalEffects));
  };
}

/** Returns the listener to a log entry's outcome that runs these effects if the entry is committed. */
function runOnCommit(effects: readonly (() => void)[] | null): (isCommitted: boolean) => void {
  return (isCommitted) => {
    if (isCommitted) for (const run of effects ?? []) run();
  };
}

/** Which keys this node may remove by itself. They hold only once the cluster knows of its other sites. */
export function removalRulesOf(store: Store, cluster: ClusterView): RemovalRules {
  const { locks, status, peers, replicator, options } = cluster;
  const settleMs = () => (status.isAlone && !cluster.otherSites.mayExist ? 0 : options.expireSettle());
  return {
    mayRemove: (slot) => {
      if (store.keys.isLogged(slot)) return cluster.groups.at(slot)?.isServing ?? false;
      return store.timestamping.hasBegun && locks.isFree(slot) && status.mayRemove(store.keys.partitionOf(slot));
    },
    settleMs,
    // With a minimum of two copies, a node that is cut off can't prolong a TTL.
    announceMs: () =>
      options.writeMin() > 1 && !cluster.otherSites.mayExist && !options.isSettleGiven() ? 0 : settleMs(),
    sitesHeardUpTo: (slot) => cluster.otherSites.expiresUpTo(store.keys.partitionOf(slot)),
    membersHeardUpTo: (slot) => cluster.contact.expiresUpTo(store.keys.partitionOf(slot)),
    leads: (slot) => cluster.contact.leads(store.keys.partitionOf(slot)),
    exchangedUpTo: () => cluster.contact.exchangedUpTo,
    horizon: () => cluster.contact.horizon,
    whenReplicated: () => {
      cluster.flushWrites();
      peers.flush();
      return replicator.whenAcknowledged();
    },
  };
}
