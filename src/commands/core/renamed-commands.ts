/**
 * `rename-command`: the names that the clients of one node use. A request gets the usual name where it comes in, from a
 * connection or a script. Everything behind that knows only usual names, so nodes may differ in theirs.
 */
import { GrammeError } from '../../base/errors.ts';
import { isAbsent } from '../../config/absent-commands.ts';
import type { Setting } from '../../config/config.ts';
import { Argv } from '../../resp/argv.ts';
import type { CommandTable } from './table.ts';

export class CommandNames {
  private static latest: CommandNames | null = null;
  /** All of it in one word without quotes, for `decode`. */
  readonly text: string;
  /** New names by the usual ones, in lower case; '' if a command has none. */
  private readonly given: ReadonlyMap<string, string>;
  private readonly usual = new Map<string, string>();

  private constructor(given: ReadonlyMap<string, string>) {
    this.given = given;
    for (const [usual, name] of given) if (name !== '') this.usual.set(name, usual);
    this.text = new URLSearchParams([...given]).toString();
  }

  /** Null if nothing is renamed. Throws CONFIG. @param settings each with a name and its new one */
  static of(settings: readonly Setting[], table: CommandTable): CommandNames | null {
    let names: CommandNames | null = null;
    for (const { values, where } of settings) {
      const [from, to] = values.map((word) => Buffer.from(word).latin1Slice().toLowerCase());
      const usual: string | null = names === null ? from : names.usualOf(from);
      if (usual === null || (table.command(usual) === undefined && !isAbsent(usual)))
        throw new GrammeError('CONFIG', `${where}: No such command in rename-command`);
      const given: Map<string, string> = new Map(names?.given).set(usual, '');
      const other = new CommandNames(given).usualOf(to);
      if (to !== '' && other !== null && (other !== to || table.find(Argv.from([to])) !== null))
        throw new GrammeError('CONFIG', `${where}: Target command name already exists`);
      names = new CommandNames(given.set(usual, to));
    }
    return names;
  }

  /** The names of this node or of another one, from their `text`. */
  static decode(text: string): CommandNames {
    if (CommandNames.latest?.text !== text) CommandNames.latest = new CommandNames(new Map(new URLSearchParams(text)));
    return CommandNames.latest;
  }

  /** The usual name for one that a client gives, in lower case; null if that name has been taken away. */
  usualOf(name: string): string | null {
    return this.usual.get(name) ?? (this.given.has(name) ? null : name);
  }

  /** Can this command not be called by any name? */
  isOff(usual: string): boolean {
    return this.given.get(usual) === '';
  }

  /** The request with the usual name; null if its name has been taken away. Only a renamed command is copied. */
  read(argv: Argv, table: CommandTable): Argv | null {
    const found = table.find(argv);
    if (found !== null && !this.given.has(found.name)) return argv;
    const usual = this.usual.get(argv.lower(0));
    if (usual !== undefined) return Argv.join([usual, argv.part(1, argv.argc - 1)]);
    return found === null ? argv : null;
  }
}
