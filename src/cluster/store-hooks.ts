/** What the store asks of a cluster, and tells it. A node without peers has none of these hooks. */
import { Outbox } from '../store/journal/outbox.ts';
import type { Store } from '../store/store.ts';
import type { Cluster } from './cluster.ts';

export function hookIntoStore(store: Store, cluster: Cluster): void {
  const { reads, trees, repair, uncommitted, fanOut, locks, status, peers, replicator, options } = cluster;
  store.damage.copiesOf = (place) => reads.copiesOf(place);
  store.damage.onChange = () => {
    trees.rebuild();
    repair.loseTenure();
  };
  store.keys.outbox = new Outbox();
  store.keys.remoteEvents.onNews = (slot) => uncommitted.markDoubtful(slot);
  store.keys.listener.onBackgroundWrite = () => fanOut.flush();
  store.keys.mayRemove = (slot) => locks.isFree(slot) && status.mayRemove(store.keys.partitionOf(slot));
  store.expiry.settleMs = () => (status.isAlone && !cluster.otherSites.mayExist ? 0 : options.expireSettle());
  store.expiry.heardUpTo = (slot) => cluster.otherSites.expiresUpTo(store.keys.partitionOf(slot));
  store.expiry.whenReplicated = () => {
    cluster.flushWrites();
    peers.flush();
    return replicator.whenAcknowledged();
  };
}
