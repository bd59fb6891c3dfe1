/** Finds the keys of a command that a source has replicated or logged. */
import type { CommandTable } from '../../commands/core/table.ts';
import { Argv } from '../../resp/argv.ts';

export interface Place {
  db: number;
  key: string;
}

/** The commands are imported only here, so that the tool's other work starts faster. */
export async function loadCommands(): Promise<CommandTable> {
  const [{ COMMANDS }, { CommandTable }] = await Promise.all([
    import('../../commands/index.ts'),
    import('../../commands/core/table.ts'),
  ]);
  return new CommandTable(COMMANDS);
}

/** @param db the database in which the command runs */
export function placesOf(table: CommandTable, db: number, args: string[]): Place[] {
  const name = args[0].toLowerCase();
  const only = table.command(name)?.onlyKey ?? 0;
  if (name === 'move') return [db, Number(args[2])].map((one) => ({ db: one, key: args[1] }));
  if (only > 0) return [{ db, key: args[only] }];
  const argv = Argv.from(args);
  const command = table.resolve(argv);
  const positions = (command && table.keyPositions(command.spec, argv)) ?? [];
  const other = name === 'copy' ? args.findIndex((word, i) => i > 2 && /^db$/i.test(word)) : -1;
  return positions.map((i) => ({ db: i === 2 && other > 0 ? Number(args[other + 1]) : db, key: args[i] }));
}
