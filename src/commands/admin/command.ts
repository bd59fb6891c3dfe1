/**
 * Implements `COMMAND`, which describes the command table to clients. All replies are derived from the table's entries.
 */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { globMatch } from '../../base/glob.ts';
import { CATEGORIES } from '../../connection/acl-rules.ts';
import { Argv } from '../../resp/argv.ts';
import { type CommandContext, type CommandSpec, type KeySpec, withDefaults } from '../core/command.ts';
import { helpCommand } from '../core/help.ts';
import { MODULES } from '../core/modules.ts';
import { arrayOf, pairs, type Reply, replyValue, setOf, wordSet } from '../core/reply-values.ts';
import { type Argument, parseSyntax } from '../core/syntax.ts';
import { type Command, hasArity } from '../core/table.ts';

const INVALID_COMMAND = new ReplyError('ERR Invalid command specified');
const NO_KEYS = new ReplyError('ERR The command has no key arguments');
const WRONG_NUMBER = new ReplyError('ERR Invalid number of arguments specified for command');
const WRONG_ARGUMENTS = new ReplyError('ERR Invalid arguments specified for command');

/** Returns the command that this node's clients call by this name, taking `rename-command` into account. */
function named({ table }: CommandContext, name: string): Command | undefined {
  const usual = table.names === null ? name : table.names.usualOf(name.toLowerCase());
  const command = usual === null ? undefined : table.command(usual);
  return command?.isSentinelOnly ? undefined : command;
}

/** Finds a command by its name, or a subcommand by `container|name`. */
function find(c: CommandContext, name: string): Command | undefined {
  const bar = name.indexOf('|');
  if (bar < 0) return named(c, name);
  return named(c, name.slice(0, bar))?.subcommands?.get(name.slice(bar + 1).toLowerCase());
}

const subcommandsOf = ({ subcommands }: Command) => [...(subcommands?.values() ?? [])];

// ------------------------------------------------------------------ COMMAND INFO

function beginSearchOf({ begin }: KeySpec): Reply {
  if (begin === null) return { type: 'unknown', spec: {} };
  if (typeof begin === 'number') return { type: 'index', spec: { index: begin } };
  return { type: 'keyword', spec: { keyword: begin.keyword, startfrom: begin.from } };
}

function findKeysOf({ range, keynum }: KeySpec): Reply {
  if (range !== undefined)
    return { type: 'range', spec: { lastkey: range.last, keystep: range.step, limit: range.limit ?? 0 } };
  if (keynum === undefined) return { type: 'unknown', spec: {} };
  return { type: 'keynum', spec: { keynumidx: keynum.at, firstkey: keynum.first, keystep: keynum.step } };
}

function describeKeySpec(k: KeySpec): Reply {
  return {
    ...(k.notes !== undefined && { notes: k.notes }),
    flags: wordSet(k.flags),
    begin_search: beginSearchOf(k),
    find_keys: findKeysOf(k),
  };
}

function infoOf(c: CommandContext, command: Command): Reply {
  const { table } = c;
  const { spec, fullName, categories } = command;
  const subcommands = subcommandsOf(command);
  return [
    fullName,
    spec.arity,
    wordSet(table.flagsOf(spec)),
    ...table.legacyKeys(spec),
    wordSet(CATEGORIES.filter((name) => categories.includes(name)).map((name) => `@${name}`)),
    setOf(spec.tips ?? []),
    setOf((spec.keys ?? []).map(describeKeySpec)),
    // Redis replies with a set if there are no subcommands, and otherwise with an array.
    subcommands.length === 0 ? setOf([]) : subcommands.map((each) => infoOf(c, each)),
  ];
}

function command(c: CommandContext): void {
  arrayOf(c.table.offered, (each) => infoOf(c, each))(c.out);
}

function info(c: CommandContext): void {
  const { argv, out } = c;
  const chosen = argv.argc === 2 ? c.table.offered : argv.strings(2).map((name) => find(c, name));
  arrayOf(chosen, (each) => (each === undefined ? null : infoOf(c, each)))(out);
}

function count(c: CommandContext): void {
  c.out.int(c.table.offered.length);
}

// ------------------------------------------------------------------ COMMAND DOCS

const parsed = new WeakMap<CommandSpec, Argument[]>();

function argumentsOf(spec: CommandSpec): Argument[] {
  return parsed.getOrInsertComputed(spec, () => parseSyntax(spec.syntax, spec.keys?.length ?? 0));
}

function describeArgument(a: Argument): Reply {
  const flags: string[] = [];
  if (a.optional) flags.push('optional');
  if (a.multiple) flags.push('multiple');
  if (a.multipleToken) flags.push('multiple_token');
  return {
    name: a.name,
    type: a.type,
    ...(a.arguments === undefined && { display_text: a.name }),
    ...(a.keySpec !== undefined && { key_spec_index: a.keySpec }),
    ...(a.token !== undefined && { token: a.token }),
    ...(flags.length > 0 && { flags: wordSet(flags) }),
    ...(a.arguments !== undefined && { arguments: a.arguments.map(describeArgument) }),
  };
}

function docsOf(command: Command): Reply {
  const { spec } = command;
  const args = argumentsOf(spec);
  const flags = [
    ...(spec.deprecated !== undefined ? ['deprecated'] : []),
    ...(/^(debug|restore-asking)$/.test(spec.name) ? ['syscmd'] : []),
  ];
  const history = spec.history ?? [];
  const subcommands = subcommandsOf(command);
  const { summary, since, group, complexity, deprecated } = spec;
  return {
    summary,
    since,
    group,
    complexity,
    ...(flags.length > 0 && { doc_flags: wordSet(flags) }),
    ...(deprecated !== undefined && { deprecated_since: deprecated.since, replaced_by: deprecated.replacedBy }),
    ...(history.length > 0 && { history: setOf(history) }),
    ...(args.length > 0 && { arguments: args.map(describeArgument) }),
    ...(subcommands.length > 0 && { subcommands: docsByName(subcommands) }),
  };
}

function docsByName(commands: readonly Command[]): Reply {
  return pairs(commands.flatMap((each): Reply[] => [each.fullName, (out) => replyValue(out, docsOf(each))]));
}

function docs(c: CommandContext): void {
  const { argv, out, table } = c;
  const chosen = argv.argc === 2 ? table.offered : argv.strings(2).flatMap((name) => find(c, name) ?? []);
  replyValue(out, docsByName(chosen));
}

// ------------------------------------------------------------------ COMMAND LIST and GETKEYS

function list(c: CommandContext): void {
  const { argv, out, table } = c;
  let chosen = table.offered.flatMap((each) => [each, ...subcommandsOf(each)]);
  if (argv.argc === 5 && argv.is(2, 'FILTERBY')) {
    const wanted = argv.str(4);
    if (argv.is(3, 'MODULE')) chosen = chosen.filter((s) => s.spec.group === MODULES.get(wanted));
    else if (argv.is(3, 'ACLCAT')) chosen = chosen.filter((s) => s.categories.includes(wanted.toLowerCase()));
    else if (argv.is(3, 'PATTERN')) chosen = chosen.filter((s) => globMatch(wanted, s.fullName, true));
    else throw SYNTAX_ERROR;
  } else if (argv.argc !== 2) throw SYNTAX_ERROR;
  arrayOf(chosen, ({ fullName }) => fullName)(out);
}

/** Parses the request that begins at argument 2. Returns the request, its command and the positions of its keys. */
function inner(c: CommandContext): { spec: CommandSpec; request: Argv; positions: readonly number[] } {
  const { table } = c;
  const request = Argv.from(c.argv.strings(2));
  let found = named(c, request.str(0));
  if (found?.subcommands && request.argc > 1) found = found.subcommands.get(request.str(1).toLowerCase());
  if (found === undefined) throw INVALID_COMMAND;
  const { spec } = found;
  if ((spec.keys ?? []).length === 0 && spec.getKeys === undefined) throw NO_KEYS;
  if (!hasArity(found, request)) throw WRONG_NUMBER;
  const positions = table.keyPositions(spec, request);
  if (positions === null) {
    if (spec.flags.includes('no_mandatory_keys')) return { spec, request, positions: [] };
    throw WRONG_ARGUMENTS;
  }
  return { spec, request, positions };
}

function getkeys(c: CommandContext): void {
  const { request, positions } = inner(c);
  arrayOf(positions, (i) => request.str(i))(c.out);
}

function getkeysandflags(c: CommandContext): void {
  const { spec, request, positions } = inner(c);
  const flags = c.table.keyFlags(spec, request);
  arrayOf(positions, (i) => [request.str(i), wordSet(flags?.get(i) ?? [])])(c.out);
}

// ------------------------------------------------------------------ the table's part

const ANY_ORDER = ['nondeterministic_output_order'];
const PER_COMMAND = 'O(N) where N is the number of commands to look up';
const PER_ARGUMENT = 'O(N) where N is the number of arguments to the command';

const entry = withDefaults({ group: 'server', categories: ['connection'], flags: ['loading', 'stale'] });
const FINDS_KEYS = { arity: -3, syntax: 'command [arg [arg ...]]', complexity: PER_ARGUMENT } as const;

export const introspectionCommands: CommandSpec[] = [
  entry({
    name: 'command',
    arity: -1,
    summary: 'Describes all commands.',
    since: '2.8.13',
    complexity: 'O(N) where N is the total number of Redis commands',
    tips: ANY_ORDER,
    handler: command,
    subcommands: [
      entry({ name: 'count', arity: 2, since: '2.8.13', summary: 'Gives the number of commands.', handler: count }),
      entry({
        name: 'docs',
        arity: -2,
        since: '7.0.0',
        syntax: '[command-name [command-name ...]]',
        complexity: PER_COMMAND,
        summary: 'Documents commands, all or some.',
        handler: docs,
        tips: ANY_ORDER,
      }),
      entry({
        ...FINDS_KEYS,
        name: 'getkeys',
        since: '2.8.13',
        summary: 'Finds the keys in a request.',
        handler: getkeys,
      }),
      entry({
        ...FINDS_KEYS,
        name: 'getkeysandflags',
        since: '7.0.0',
        summary: 'Finds the keys in a request and what is done to them.',
        handler: getkeysandflags,
      }),
      helpCommand('server', '5.0.0', ['connection']),
      entry({
        name: 'info',
        arity: -2,
        since: '2.8.13',
        syntax: '[command-name [command-name ...]]',
        complexity: PER_COMMAND,
        summary: 'Describes commands, all or some.',
        handler: info,
        tips: ANY_ORDER,
        history: [['7.0.0', 'Without names it describes all commands.']],
      }),
      entry({
        name: 'list',
        arity: -2,
        since: '7.0.0',
        syntax: '[FILTERBY <MODULE module-name | ACLCAT category | PATTERN pattern>]',
        complexity: 'O(N) where N is the total number of Redis commands',
        summary: 'Names all commands, or those that a filter picks.',
        handler: list,
        tips: ANY_ORDER,
      }),
    ],
  }),
];
