/**
 * Detects linked sites whose `site-owner` settings differ. Each site follows its own setting, so with different
 * settings two sites may both accept writes to a key that should have one owner. Linked nodes therefore send each other
 * their value, and the status reports any difference.
 */

import { TELL_SITE_OWNERS } from '../../cluster/bus/rpc-types.ts';
import { PeerFact } from '../../cluster/events/peer-fact.ts';
import type { Config } from '../../config/config.ts';
import { SITE_TIMEOUT_MS } from '../../sites/messages.ts';
import { siteNameOf } from '../../sites/site-list.ts';
import type { Sites } from '../../sites/sites.ts';

export class SiteOwnerCheck {
  private readonly owners: PeerFact<typeof TELL_SITE_OWNERS.question>;
  private readonly config: Config;
  private readonly sites: Sites;

  constructor(config: Config, sites: Sites) {
    this.config = config;
    this.sites = sites;
    const links = sites.links!;
    const own = () => config.get('site-owner');
    this.owners = new PeerFact(
      { rpc: links.bus.rpc, type: TELL_SITE_OWNERS, timeoutMs: SITE_TIMEOUT_MS },
      { peers: () => links.linkedNodes().map(({ peer }) => peer), own },
    );
    links.linked.add(({ peer }) => this.owners.greet(peer));
    links.bus.linkDown.add(({ peer }) => this.owners.forget(peer));
    config.onChange('site-owner', () => void this.owners.tell(own()));
  }

  /** Returns the names of the linked sites in which some node has a different `site-owner` than this node. */
  differing(): string[] {
    const own = this.config.get('site-owner');
    const nodes = this.sites.links!.linkedNodes().filter(({ peer }) => (this.owners.heard.get(peer.id) ?? own) !== own);
    const entries = nodes.flatMap((node) => this.sites.list.get(node.site!.id) ?? []);
    return [...new Set(entries.map(siteNameOf))].sort();
  }
}
