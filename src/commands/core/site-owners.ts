/**
 * `site-owner`: keys that only one site may write. Locks and queues hold within a site only, so a worker that connects
 * to the wrong one must get an error, and not the same job as another.
 */
import { globMatch } from '../../base/glob.ts';
import type { Config } from '../../config/config.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Command, CommandTable } from './table.ts';

export class SiteOwners {
  /** No key is kept from this site. */
  isOpen = true;
  private rules: { pattern: string; site: string }[] = [];
  private readonly ownName: string;

  constructor(config: Config) {
    this.ownName = config.get('site-name');
    const follow = () => {
      const words = config.list('site-owner');
      this.rules = words.flatMap((pattern, i) => (i % 2 === 0 ? [{ pattern, site: words[i + 1] }] : []));
      this.isOpen = this.rules.every(({ site }) => site === this.ownName);
    };
    follow();
    config.onChange('site-owner', follow);
  }

  /** The error for a command that writes a key of another site; otherwise null. The first pattern that matches counts. */
  refusalOf(command: Command, argv: Argv, table: CommandTable): string | null {
    // the commands of a script or a transaction are judged one by one
    if (this.isOpen || !command.write || !command.keyed || command.internal) return null;
    for (const [i, flags] of table.keyFlags(command.spec, argv) ?? []) {
      if (flags.includes('RO')) continue;
      const key = argv.str(i);
      const owner = this.rules.find(({ pattern }) => globMatch(pattern, key))?.site ?? this.ownName;
      if (owner !== this.ownName) return `READONLY this key is written in site ${owner} only (site-owner)`;
    }
    return null;
  }
}
