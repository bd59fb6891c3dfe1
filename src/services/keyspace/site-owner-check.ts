/**
 * Detects linked sites whose `site-owner` settings differ. Each site follows its own setting, so with different
 * settings two sites may both accept writes to a key that should have one owner. Linked nodes therefore send each other
 * their value, and the status reports any difference.
 */
import { TELL_SITE_OWNERS } from '../../cluster/bus/rpc-types.ts';
import type { Config } from '../../config/config.ts';
import { SITE_TIMEOUT_MS } from '../../sites/messages.ts';
import type { RemoteNode } from '../../sites/remote-site.ts';
import { siteNameOf } from '../../sites/site-list.ts';
import type { Sites } from '../../sites/sites.ts';

export class SiteOwnerCheck {
  /** The `site-owner` value that each remote node has sent. */
  private readonly told = new WeakMap<RemoteNode, string>();
  private readonly config: Config;
  private readonly sites: Sites;

  constructor(config: Config, sites: Sites) {
    this.config = config;
    this.sites = sites;
    const links = sites.links!;
    const { rpc, nodeOf } = links.bus;
    const tell = ({ peer }: RemoteNode) =>
      void rpc.call(peer, TELL_SITE_OWNERS, config.get('site-owner'), SITE_TIMEOUT_MS).catch(() => {});
    rpc.on(TELL_SITE_OWNERS, (peer, owners) => void this.told.set(nodeOf(peer), owners));
    links.linked.add(tell);
    config.onChange('site-owner', () => links.linkedNodes().forEach(tell));
  }

  /** Returns the names of the linked sites in which some node has a different `site-owner` than this node. */
  differing(): string[] {
    const own = this.config.get('site-owner');
    const nodes = this.sites.links!.linkedNodes().filter((node) => (this.told.get(node) ?? own) !== own);
    const entries = nodes.flatMap((node) => this.sites.list.get(node.site!.id) ?? []);
    return [...new Set(entries.map(siteNameOf))].sort();
  }
}
