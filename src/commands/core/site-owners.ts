/**
 * `site-owner`: keys that only one site may write. Locks and queues hold within a site only, so a worker that connects
 * to the wrong one must get an error, and not the same job as another.
 */

import { globMatch } from '../../base/glob.ts';
import type { Config } from '../../config/config.ts';
import type { Argv } from '../../resp/argv.ts';
import { type KeyGroup, type KeyGroups, NO_GROUPS } from '../../ring/key-groups.ts';
import type { Command, CommandTable } from './table.ts';

export class SiteOwners {
  /** No key is kept from this site. */
  isOpen = true;
  private rules: { pattern: string; site: string }[] = [];
  private readonly ownName: string;
  private readonly groups: KeyGroups;
  private groupOwners = new Map<KeyGroup, string | null>();

  constructor(config: Config, groups = NO_GROUPS) {
    this.groups = groups;
    this.ownName = config.get('site-name');
    const follow = () => {
      const words = config.list('site-owner');
      this.rules = words.flatMap((pattern, i) => (i % 2 === 0 ? [{ pattern, site: words[i + 1] }] : []));
      this.isOpen = this.rules.every(({ site }) => site === this.ownName);
      this.groupOwners = new Map(groups.list.map((group) => [group, this.findOwner(group)]));
    };
    follow();
    config.onChange('site-owner', follow);
  }

  /** The one site whose patterns match all keys with the group's prefixes; null if there is none. */
  ownerOf(group: KeyGroup): string | null {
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

  /** The error for a command that writes a key of another site; otherwise null. The first pattern that matches counts. */
  refusalOf(command: Command, argv: Argv, table: CommandTable): string | null {
    // the commands of a script or a transaction are judged one by one
    if (this.isOpen || !command.write || !command.keyed || command.internal) return null;
    for (const [i, flags] of table.keyFlags(command.spec, argv) ?? []) {
      // Redis calls the keys of XREADGROUP read-only, though it takes their entries
      if (flags.includes('RO') && command.name !== 'xreadgroup') continue;
      const key = argv.str(i);
      const group = this.groups.at(argv.slot(i, this.groups));
      const ruled =
        group !== null ? this.ownerOf(group) : this.rules.find(({ pattern }) => globMatch(pattern, key))?.site;
      const owner = ruled ?? this.ownName;
      if (owner !== this.ownName) return `READONLY this key is written in site ${owner} only (site-owner)`;
    }
    return null;
  }
}
