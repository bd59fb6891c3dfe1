/**
 * Implements the HELP subcommand of container commands, which are commands with subcommands, such as `CLIENT`. The text
 * is generated from the command table, so it lists exactly the subcommands that exist.
 */
import type { CommandContext, CommandSpec } from './command.ts';
import { plainSyntax } from './syntax.ts';

function help(c: CommandContext): void {
  const { table } = c;
  const container = table.command(c.argv.str(0))!.spec;
  const subcommands = [...(container.subcommands ?? [])].filter((s) => s.name !== 'help');
  subcommands.sort((a, b) => (a.name < b.name ? -1 : 1));
  const lines = subcommands.flatMap((s) => helpLines(`${s.name.toUpperCase()} ${plainSyntax(s.syntax)}`, s.summary));
  replyHelp(c, lines);
}

export const helpLines = (usage: string, about: string) => [usage.trimEnd(), `    ${about}`];

/** Writes a help text in Redis's form, with its heading and with the entry for HELP itself. */
export function replyHelp({ argv, out }: CommandContext, lines: readonly string[]): void {
  const heading = `${argv.str(0).toUpperCase()} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:`;
  const all = [heading, ...lines, ...helpLines('HELP', 'Print this help.')];
  out.array(all.length);
  for (const line of all) out.simple(line);
}

/** Returns the table entry for a container's HELP subcommand. */
export function helpCommand(
  group: CommandSpec['group'],
  since: string,
  categories: readonly string[] = [],
): CommandSpec {
  return {
    name: 'help',
    arity: 2,
    flags: ['loading', 'stale'],
    categories,
    summary: 'Lists the subcommands.',
    since,
    group,
    complexity: 'O(1)',
    syntax: '',
    handler: help,
  };
}

/**
 * The handler for a container that is called without a subcommand. It never runs, because the arity check fails first.
 */
export function containerAlone(): void {}

/** Returns the table entry for a command that consists of subcommands. */
export function container(
  name: string,
  group: CommandSpec['group'],
  since: string,
  summary: string,
  subcommands: CommandSpec[],
): CommandSpec {
  return {
    name,
    arity: -2,
    flags: [],
    categories: [],
    summary,
    since,
    group,
    complexity: 'Depends on subcommand.',
    syntax: '',
    handler: containerAlone,
    subcommands,
  };
}
