/**
 * Writes docs/TOOL.md from the help of `gramme`, so that the page always agrees with it.
 *   node --import tsx scripts/tool-doc.ts
 */
import * as fs from 'node:fs';
import * as path from 'node:path';
import { Command, Help } from 'commander';
import { accessOptions, nodeCommand } from '../src/cli/client/node-options.ts';
import { main } from '../src/cli/main.ts';

const PAGE = path.join(import.meta.dirname, '..', 'docs', 'TOOL.md');
const help = new Help();

/** The tool with all its commands. `main` builds it, and is kept from running it. */
export async function tool(): Promise<Command> {
  const { parseAsync } = Command.prototype;
  const built: Command[] = [];
  Command.prototype.parseAsync = async function (this: Command) {
    built.push(this);
    return this;
  };
  try {
    await main(['--help']);
  } finally {
    Command.prototype.parseAsync = parseAsync;
  }
  return built[0];
}

function row(term: string, text: string): string {
  return `| \`${term}\` | ${text.replace(/[|<]/g, '\\$&')} |`;
}

function rowsOf(command: Command): string[] {
  return [
    ...command.registeredArguments
      .filter((argument) => argument.description !== '' && argument.name() !== 'server')
      .map((argument) => row(help.argumentTerm(argument), help.argumentDescription(argument))),
    ...command.options
      .filter((option) => !option.hidden)
      .map((option) => row(help.optionTerm(option), help.optionDescription(option))),
  ];
}

function table(rows: readonly string[]): string[] {
  return rows.length === 0 ? [] : ['', '| | meaning |', '|---|---|', ...rows];
}

/** Options that many commands have. The page lists them once. */
function sharedOptions(): { title: string; link: string; rows: string[] }[] {
  const access = rowsOf(accessOptions(new Command()));
  const node = rowsOf(nodeCommand(new Command(), 'any', '')).filter((line) => !access.includes(line));
  return [
    { title: 'Options for the node', link: '[the node](#options-for-the-node)', rows: node },
    { title: 'Options for login and TLS', link: '[login and TLS](#options-for-login-and-tls)', rows: access },
  ];
}

export async function toolPage(): Promise<string> {
  const { commands } = await tool();
  const shared = sharedOptions();
  const out = [
    '# The gramme tool',
    '',
    'Made from `gramme --help` and the help of its commands by `npm run docs`.',
    '',
    "`bin/gramme` is the operator's tool. It uses the server's own commands (`DYNAMO ...`, [COMMANDS.md](COMMANDS.md)), so",
    'programs can do the same. Exit codes: 0 done, 1 failed, 2 called wrongly.',
    '',
    `Unless it says otherwise, a command takes the options for ${shared.map(({ link }) => link).join(' and for\n')}. \`[server]\` is the same as \`--url\`.`,
  ];
  for (const command of commands) {
    const rows = rowsOf(command);
    const groups = shared.filter((group) => group.rows.every((line) => rows.includes(line)));
    const text = command.description();
    out.push('', `## gramme ${command.name()}`, '', `${text[0].toUpperCase()}${text.slice(1)}.`);
    out.push('', `    ${help.commandUsage(command)}`);
    out.push(...table(rows.filter((line) => !groups.some((group) => group.rows.includes(line)))));
    const links = groups.map(({ link }) => link).join(' and for ');
    if (groups.length === 0) out.push('', 'It takes no other options.');
    else if (groups.length < shared.length) out.push('', `Besides these it takes only the options for ${links}.`);
  }
  for (const { title, rows } of shared) out.push('', `## ${title}`, ...table(rows));
  return `${out.join('\n')}\n`;
}

if (import.meta.filename === process.argv[1]) fs.writeFileSync(PAGE, await toolPage());
