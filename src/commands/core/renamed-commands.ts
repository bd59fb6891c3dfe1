/**
 * Implements `rename-command`. A request is translated to the command's usual name as soon as it arrives from a
 * connection or a script. All later code sees only usual names, so the nodes of a cluster may rename commands
 * differently.
 */
import { GrammeError } from '../../base/errors.ts';
import { isAbsent, isMistyped } from '../../config/absent-commands.ts';
import type { Setting } from '../../config/config.ts';
import { Argv } from '../../resp/argv.ts';
import type { CommandTable } from './table.ts';

export class CommandNames {
  private static latest: CommandNames | null = null;
  /** All renamings, encoded as one word without quotes. `decode` reverses the encoding. */
  readonly text: string;
  /** Maps each usual name to its new name, in lower case. The new name is '' for a disabled command. */
  private readonly given: ReadonlyMap<string, string>;
  private readonly usual = new Map<string, string>();

  private constructor(given: ReadonlyMap<string, string>) {
    this.given = given;
    for (const [usual, name] of given) if (name !== '') this.usual.set(name, usual);
    this.text = new URLSearchParams([...given]).toString();
  }

  /**
   * Builds the renamings, or returns null if there are none. Throws a CONFIG error for an invalid renaming.
   * @param settings the `rename-command` lines, each with a command's name and its new name
   * @param warn receives a warning about a line that names no command, but is accepted
   */
  static of(settings: readonly Setting[], table: CommandTable, warn: (warning: string) => void): CommandNames | null {
    let names: CommandNames | null = null;
    for (const { values, where } of settings) {
      const [from, to] = values.map((word) => Buffer.from(word).latin1Slice().toLowerCase());
      const usual: string | null = names === null ? from : names.usualOf(from);
      if (usual === null || (table.command(usual) === undefined && !isAbsent(usual)))
        throw new GrammeError('CONFIG', `${where}: No such command in rename-command`);
      if (table.command(usual) === undefined && isMistyped(usual))
        warn(`rename-command names ${usual}, which is no command. Correct the name`);
      const given: Map<string, string> = new Map(names?.given).set(usual, '');
      const other = new CommandNames(given).usualOf(to);
      if (to !== '' && other !== null && (other !== to || table.find(Argv.from([to])) !== null))
        throw new GrammeError('CONFIG', `${where}: Target command name already exists`);
      names = new CommandNames(given.set(usual, to));
    }
    return names;
  }

  /** Rebuilds the renamings of this or another node from their `text`. */
  static decode(text: string): CommandNames {
    if (CommandNames.latest?.text !== text) CommandNames.latest = new CommandNames(new Map(new URLSearchParams(text)));
    return CommandNames.latest;
  }

  /** Returns the usual name for a lower-case name that a client sent, or null if the name was renamed or disabled. */
  usualOf(name: string): string | null {
    return this.usual.get(name) ?? (this.given.has(name) ? null : name);
  }

  /** Returns true if the command is disabled, so that no name calls it. */
  isOff(usual: string): boolean {
    return this.given.get(usual) === '';
  }

  /**
   * Returns the request with the command's usual name, or null if the client used a name that was renamed or disabled.
   * The request is copied only if its name changes.
   */
  read(argv: Argv, table: CommandTable): Argv | null {
    const found = table.find(argv);
    if (found !== null && !this.given.has(found.name)) return argv;
    const usual = this.usual.get(argv.lower(0));
    if (usual !== undefined) return Argv.from([usual, argv.part(1, argv.argc - 1)]);
    return found === null ? argv : null;
  }
}
