/**
 * Extends the garbage collection of tombstones (`cluster/repair/tombstone-gc.ts`) to several sites. For each partition
 * one site, its leader, runs the collection. Before the leader removes tombstones, it checks them with the partition's
 * coordinator in every other site, which in turn checks with its own members.
 *
 * Each request carries a hash of the list of sites, and is rejected if the receiver's list differs. Otherwise a site
 * that was left out could bring the deleted keys back.
 */
import type { ByteReader, ByteWriter } from '../base/bytes.ts';
import type { Peer } from '../cluster/bus/peers.ts';
import { ASK_TOMBSTONES, DROP_TOMBSTONES, type Rpc } from '../cluster/bus/rpc.ts';
import { readTombstones, writeTombstones } from '../cluster/repair/tombstone-gc.ts';
import type { Tombstone } from '../store/tombstones.ts';
import type { SiteDeps } from './deps.ts';
import { SITE_TIMEOUT_MS } from './messages.ts';
import type { RemoteSite } from './remote-site.ts';
import type { SiteList } from './site-list.ts';

export class SiteTombstones {
  private readonly deps: SiteDeps;
  private readonly list: SiteList;
  private readonly sites: ReadonlyMap<string, RemoteSite>;
  private readonly rpc: Rpc;

  constructor(deps: SiteDeps, list: SiteList, sites: ReadonlyMap<string, RemoteSite>, rpc: Rpc) {
    this.deps = deps;
    this.list = list;
    this.sites = sites;
    this.rpc = rpc;
    const { tombstoneGc } = deps.cluster.repair;
    rpc.on(ASK_TOMBSTONES, async (_, r, w) => {
      const { p, tombstones } = this.read(r);
      for (const isFree of await tombstoneGc.askMembers(p, tombstones)) w.u8(isFree ? 1 : 0);
    });
    rpc.on(DROP_TOMBSTONES, (_, r) => {
      const { p, tombstones } = this.read(r);
      return tombstoneGc.dropAtHomes(p, tombstones);
    });
  }

  async ask(p: number, tombstones: readonly Tombstone[]): Promise<boolean[]> {
    const ask = async (site: RemoteSite) => {
      const node = site.coordinators[p];
      if (node === null) throw new Error('the coordinator of the partition in another site is unreachable');
      const r = await this.call(node.peer, ASK_TOMBSTONES, p, tombstones);
      return tombstones.map(() => r.u8() === 1);
    };
    const answers = await Promise.all([...this.sites.values()].map(ask));
    return tombstones.map((_, i) => answers.every((answer) => answer[i]));
  }

  /**
   * Requests that the other sites remove the tombstones, without waiting for a response. If a site misses the request,
   * resync copies its tombstones back here, and the next collection removes them again.
   */
  drop(p: number, tombstones: readonly Tombstone[]): void {
    for (const { coordinators } of this.sites.values()) {
      const node = coordinators[p];
      if (node !== null) this.call(node.peer, DROP_TOMBSTONES, p, tombstones).catch(() => {});
    }
  }

  private call(peer: Peer, what: number, p: number, tombstones: readonly Tombstone[]): Promise<ByteReader> {
    const fill = (w: ByteWriter) => {
      w.varint(p);
      w.u53(this.list.hash);
      writeTombstones(w, tombstones);
    };
    return this.rpc.call(peer, what, fill, SITE_TIMEOUT_MS);
  }

  private read(r: ByteReader): { p: number; tombstones: Tombstone[] } {
    const { store } = this.deps;
    const p = r.varint();
    if (r.u53() !== this.list.hash || p >= store.keys.partitions) throw new Error('the lists of sites differ');
    return { p, tombstones: readTombstones(r, store) };
  }
}
