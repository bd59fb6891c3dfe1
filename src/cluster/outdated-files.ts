/**
 * Keeps a node out of its cluster if it has started on files from before a deletion whose tombstone is collected, such
 * as a snapshot or a backup. Nothing could stop such files from bringing the deleted key back.
 *
 * A node that takes part in a collection saves a *stamp* in its files: a time up to which they have all deletions.
 * It then tells its peers which stamp its files must have from now on. A stamp never falls, and is on disk before
 * a peer demands it, so only files that were rolled back can lack it, whatever the clocks say.
 *
 * The demands are passed on over each new link, but never saved. A cluster whose nodes all start again therefore
 * accepts all their files, which may be backups of different moments.
 */
import { type ByteReader, ByteWriter } from '../base/bytes.ts';
import type { Link } from './bus/link.ts';
import { STAMPS } from './bus/messages.ts';
import type { Cluster, ClusterDeps } from './cluster.ts';
import { REAP_AGE_MS } from './repair/tombstone-gc.ts';

/** A node saves its stamp at most once in this many ms. */
const SAVE_MS = 2000;

export class OutdatedFiles {
  /** For each node, the lowest stamp that its files may have, in ms since 1970. */
  private readonly demands = new Map<string, number>();
  private nextSave = 0;
  private readonly cluster: Cluster;
  private readonly deps: ClusterDeps;

  constructor(cluster: Cluster, deps: ClusterDeps) {
    this.cluster = cluster;
    this.deps = deps;
    cluster.messages.on(STAMPS, (_, r, link) => this.onDemands(r, link));
    cluster.events.linkUp.add(({ link }) => send(link, this.demands));
  }

  /** Raises the stamp, because this node has confirmed that it could not bring some deleted keys back. */
  onCollection(): void {
    const { contact, repair, hints, membership, peers, self } = this.cluster;
    const { store, clock } = this.deps;
    if (clock.monotonic() < this.nextSave) return;
    this.nextSave = clock.monotonic() + SAVE_MS;
    membership.storage.inTurn('the identity', async () => {
      // A node gets no deletions for the keys that it holds for other nodes.
      const heardUpTo = repair.strayPartitions + hints.count > 0 ? 0 : contact.exchangedUpTo;
      const stamp = Math.floor(Math.max(store.identity.stamp + 1, heardUpTo));
      // Younger tombstones are not collected, so files that are only seconds old remain acceptable.
      const demand = Math.min(stamp, Math.floor(clock.now() - REAP_AGE_MS));
      await store.changeIdentity({ stamp });
      this.demands.set(self, Math.max(demand, this.demands.get(self) ?? 0));
      for (const { link } of peers.byId.values()) send(link, [[self, demand]]);
    });
  }

  /** Returns false if the node at the other end of a new link must not become a peer, and then tells it why. */
  admits(link: Link): boolean {
    const { ring } = this.cluster;
    // Where keys have a single copy, old files are the only way to restore them.
    if (Math.min(ring.n, ring.members.length) === 1) this.demands.clear();
    // A node of 0.7.0 has no stamp.
    const stamp = link.hello.standing?.stamp;
    if (stamp === undefined || stamp >= (this.demands.get(link.nodeId) ?? 0)) return true;
    send(link, this.demands);
    return false;
  }

  private onDemands(r: ByteReader, link: Link): void {
    const { self, membership } = this.cluster;
    while (!r.done) {
      const [id, demand] = [r.str(), r.u53()];
      this.demands.set(id, Math.max(demand, this.demands.get(id) ?? 0));
      if (id !== self || demand <= link.own.standing!.stamp!) continue;
      // If the stamp has risen during the handshake, the peer has refused good files, and a new link mends that.
      if (demand <= this.deps.store.identity.stamp) link.destroy();
      else membership.stayOut('its files are an outdated copy, which could bring deleted keys back');
    }
  }
}

function send(link: Link | null, demands: Iterable<[string, number]>): void {
  const w = new ByteWriter(64);
  for (const [id, demand] of demands) {
    w.str(id);
    w.u53(demand);
  }
  if (w.pos > 0) link?.send(STAMPS, w.buf, 0, w.pos);
}
