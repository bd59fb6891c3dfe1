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
  const lines: [usage: string, about: string][] = subcommands.map((s) => [
    `${s.name.toUpperCase()} ${plainSyntax(s.syntax)}`.trimEnd(),
    s.summary,
  ]);
  replyHelp(c, lines);
}

/** Writes the help text in Redis's form. */
export function replyHelp(c: CommandContext, lines: readonly (readonly [usage: string, about: string])[]): void {
  const { out } = c;
  out.array(3 + lines.length * 2);
  out.simple(`${c.argv.str(0).toUpperCase()} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:`);
  for (const [usage, about] of lines) {
    out.simple(usage);
    out.simple(`    ${about}`);
  }
  out.simple('HELP');
  out.simple('    Print this help.');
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
