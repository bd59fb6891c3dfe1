/**
 * Enforces `site-owner`, which lets only one site write certain keys. Locks and queues are exclusive only within a
 * site. A worker that connects to the wrong site must therefore get an error, instead of the same job as another
 * worker.
 */

import { globMatch } from '../../base/glob.ts';
import type { Config } from '../../config/config.ts';
import type { Argv } from '../../resp/argv.ts';
import { type KeyGroup, type KeyGroups, NO_GROUPS } from '../../ring/key-groups.ts';
import type { Command, CommandTable } from './table.ts';

export class SiteOwners {
  /** True if no rule names another site, so that this site may write every key. */
  isOpen = true;
  private rules: { pattern: string; site: string }[] = [];
  private readonly ownName: string;
  /** Holds the list of key groups, which can change. The node sets this when its store is open. */
  keys: { readonly groups: KeyGroups } = { groups: NO_GROUPS };
  private groupOwners = new WeakMap<KeyGroup, string | null>();

  constructor(config: Config) {
    this.ownName = config.get('site-name');
    config.follow('site-owner', () => {
      const words = config.list('site-owner');
      this.rules = words.flatMap((pattern, i) => (i % 2 === 0 ? [{ pattern, site: words[i + 1] }] : []));
      this.isOpen = this.rules.every(({ site }) => site === this.ownName);
      this.groupOwners = new WeakMap();
    });
  }

  /** Returns the site whose patterns cover all prefixes of the key group, or null if no single site does. */
  ownerOf(group: KeyGroup): string | null {
    if (!this.groupOwners.has(group)) this.groupOwners.set(group, this.findOwner(group));
    return this.groupOwners.get(group) ?? null;
  }

  isOwnedElsewhere(group: KeyGroup): boolean {
    return (this.ownerOf(group) ?? this.ownName) !== this.ownName;
  }

  private findOwner({ prefixes }: KeyGroup): string | null {
    const covers = (pattern: string, prefix: string) => pattern.endsWith('*') && globMatch(pattern, prefix);
    const [first, ...more] = prefixes.map((prefix) => this.rules.find(({ pattern }) => covers(pattern, prefix))?.site);
    return more.every((site) => site === first) ? (first ?? null) : null;
  }

  /**
   * Returns an error if the command writes a key that another site owns, and otherwise null. The first matching pattern
   * decides the owner.
   */
  refusalOf(command: Command, argv: Argv, table: CommandTable): string | null {
    // A script or transaction passes here, because its nested commands are checked one by one.
    if (this.isOpen || !command.write || !command.keyed || command.usesAnyKey) return null;
    for (const [i, flags] of table.keyFlags(command.spec, argv) ?? []) {
      // Redis flags the keys of XREADGROUP as read-only, although the command consumes their entries.
      if (flags.includes('RO') && command.name !== 'xreadgroup') continue;
      const key = argv.str(i);
      const group = this.keys.groups.at(argv.slot(i, this.keys.groups));
      const ruled =
        group !== null ? this.ownerOf(group) : this.rules.find(({ pattern }) => globMatch(pattern, key))?.site;
      const owner = ruled ?? this.ownName;
      if (owner !== this.ownName) return `READONLY this key is written in site ${owner} only (site-owner)`;
    }
    return null;
  }
}
