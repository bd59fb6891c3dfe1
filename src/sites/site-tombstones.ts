/**
 * Extends the garbage collection of tombstones (`cluster/repair/tombstone-gc.ts`) to several sites. For each partition
 * one site, its leader, runs the collection. Before the leader removes tombstones, it checks them with the partition's
 * coordinator in every other site, which in turn checks with its own members.
 *
 * Each request carries a hash of the list of sites, and is rejected if the receiver's list differs. Otherwise a site
 * that was left out could bring the deleted keys back.
 */

import type { Output } from '../base/codec.ts';
import type { Rpc } from '../cluster/bus/rpc.ts';
import { placeTombstones } from '../cluster/repair/tombstone-gc.ts';
import type { Tombstone } from '../store/tombstones.ts';
import type { SiteDeps } from './deps.ts';
import { ASK_SITE_TOMBSTONES, DROP_SITE_TOMBSTONES, SITE_TIMEOUT_MS } from './messages.ts';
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
    rpc.on(ASK_SITE_TOMBSTONES, (_, question) => tombstoneGc.askMembers(question.p, this.tombstonesOf(question)));
    rpc.on(DROP_SITE_TOMBSTONES, (_, question) => tombstoneGc.dropAtHomes(question.p, this.tombstonesOf(question)));
  }

  async ask(p: number, tombstones: readonly Tombstone[]): Promise<boolean[]> {
    const ask = async (site: RemoteSite) => {
      const node = site.coordinators[p];
      if (node === null) throw new Error('the coordinator of the partition in another site is unreachable');
      return await this.rpc.call(
        node.peer,
        ASK_SITE_TOMBSTONES,
        { p, listHash: this.list.hash, tombstones },
        SITE_TIMEOUT_MS,
      );
    };
    const answers = await Promise.all([...this.sites.values()].map(ask));
    return tombstones.map((_, i) => answers.every((answer) => answer[i]));
  }

  /**
   * Requests that the other sites remove the tombstones, without waiting for a response. If a site misses the request,
   * resync copies its tombstones back here, and the next collection removes them again.
   */
  drop(p: number, tombstones: readonly Tombstone[]): void {
    const question = { p, listHash: this.list.hash, tombstones };
    for (const { coordinators } of this.sites.values()) {
      const node = coordinators[p];
      if (node !== null) this.rpc.call(node.peer, DROP_SITE_TOMBSTONES, question, SITE_TIMEOUT_MS).catch(() => {});
    }
  }

  private tombstonesOf({ p, listHash, tombstones }: Output<typeof ASK_SITE_TOMBSTONES.question>): Tombstone[] {
    const { store } = this.deps;
    if (listHash !== this.list.hash || p >= store.keys.partitions) throw new Error('the lists of sites differ');
    return placeTombstones(tombstones, store);
  }
}
