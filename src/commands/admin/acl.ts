/** Implements `ACL`, which manages users and their permissions, and lists recent denials. */

import { formatDouble } from '../../base/double.ts';
import { ReplyError, wrongArity } from '../../base/errors.ts';
import { BadRule, CATEGORIES, hasBlanks, type Selector } from '../../connection/acl-rules.ts';
import type { User } from '../../connection/user.ts';
import { Argv } from '../../resp/argv.ts';
import { settingOfUser } from '../../services/metadata/setting-entries.ts';
import { denialOf, explained } from '../core/acl-check.ts';
import { integer, wrongArguments } from '../core/args.ts';
import { type CommandContext, type CommandSpec, family } from '../core/command.ts';
import { container, helpCommand } from '../core/help.ts';
import { arrayOf, deferOk, replyValue, setOf } from '../core/reply-values.ts';
import { replyShared } from '../core/shared-settings.ts';
import { hasArity } from '../core/table.ts';

const GENPASS_BITS = new ReplyError(
  'ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096',
);
const BAD_NAME = new ReplyError("ERR Usernames can't contain spaces or null characters");
const KEEPS_DEFAULT = new ReplyError("ERR The 'default' user cannot be removed");
const NO_FILE = new ReplyError(
  'ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store users in the Redis configuration.',
);
const NOT_SAVED = new ReplyError(
  'ERR There was an error trying to save the ACLs. Please check the server logs for more information',
);

// ------------------------------------------------------------------ users

function whoami(c: CommandContext): void {
  c.out.bulk(c.client.user!.name);
}

function users(c: CommandContext): void {
  arrayOf(c.server.users.all(), (user) => user.name)(c.out);
}

function list(c: CommandContext): void {
  replyValue(c.out, c.server.users.lines());
}

function setuser(c: CommandContext): void {
  const name = c.argv.str(2);
  if (hasBlanks(name)) throw BAD_NAME;
  const isKnown = c.server.users.get(name) !== undefined;
  const words = c.argv.strings(3);
  try {
    c.server.users.change(name, words);
  } catch (error) {
    throw error instanceof BadRule ? new ReplyError(`ERR ${error.message}`) : error;
  }
  replyShared(c, [settingOfUser(name)], isKnown, (out) => out.ok(), words);
}

function deluser(c: CommandContext): void {
  const names = c.argv.strings(2);
  if (names.includes('default')) throw KEEPS_DEFAULT;
  const removed = names.filter((name) => c.server.users.remove(name)).length;
  // Every name is shared, because a user that this node lacks may exist on another node.
  replyShared(c, names.map(settingOfUser), true, (out) => out.int(removed));
}

function rulesOf(selector: Selector) {
  return {
    commands: selector.commandRules.join(' '),
    keys: selector.keyRules().join(' '),
    channels: selector.channelRules().join(' '),
  };
}

function getuser(c: CommandContext): void {
  const user = c.server.users.get(c.argv.str(2));
  replyValue(c.out, user === undefined ? null : describeUser(user));
}

function describeUser({ flags, passwords, selectors: [root, ...others] }: User) {
  return { flags: setOf(flags), passwords, ...rulesOf(root), selectors: others.map(rulesOf) };
}

function dryrun(c: CommandContext): void {
  const { argv, out, server, table } = c;
  const user = server.users.get(argv.str(2));
  if (user === undefined) throw new ReplyError(`ERR User '${argv.str(2)}' not found`);
  const request = Argv.from(argv.strings(3));
  const usual = table.fromClient(request);
  const command = usual === null ? null : table.resolve(usual);
  const isContainer = command?.subcommands != null && request.argc > 1;
  if (command === null || command.internal || isContainer)
    throw new ReplyError(`ERR Command '${argv.str(3)}' not found`);
  if (!hasArity(command, request)) throw wrongArity(command.fullName);
  const denial = denialOf(user, command, request, table);
  if (denial === null) out.ok();
  else out.bulk(explained(denial));
}

// ------------------------------------------------------------------ their file

function load(c: CommandContext): void {
  const { config, users } = c.server;
  if (config.get('aclfile') === '') throw NO_FILE;
  const before = users.all();
  const wrong = users.load(c.server.sharedSettings !== null);
  if (wrong !== null) throw new ReplyError(`ERR ${wrong}`);
  const names = new Set([...before, ...users.all()].map((user) => settingOfUser(user.name)));
  // A file without the default user leaves it as it is, and this node's version may be outdated.
  if (!users.inFile.some(([name]) => name === 'default')) names.delete(settingOfUser('default'));
  replyShared(c, [...names], true, (out) => out.ok());
}

function save(c: CommandContext): void {
  const { config, log, users, sharedSettings } = c.server;
  if (config.get('aclfile') === '') throw NO_FILE;
  const saved = users.save().then(() => sharedSettings?.settings.map.save());
  deferOk(c, saved, (error) => {
    log.warn({ error: error instanceof Error ? error.message : String(error) }, 'ACL SAVE failed');
    return NOT_SAVED;
  });
}

// ------------------------------------------------------------------ the rest

function cat(c: CommandContext): void {
  const { argv, out, table } = c;
  if (argv.argc > 3) throw wrongArguments(c);
  if (argv.argc === 2) {
    replyValue(out, CATEGORIES);
    return;
  }
  const commands = table.byCategory.get(argv.lower(2));
  if (commands === undefined) throw new ReplyError(`ERR Unknown category '${argv.str(2).slice(0, 128)}'`);
  arrayOf(commands, (command) => command.fullName)(out);
}

const GENPASS_DEFAULT_BITS = 256;
const GENPASS_MAX_BITS = 4096;

function genpass(c: CommandContext): void {
  const { argv } = c;
  if (argv.argc > 3) throw wrongArguments(c);
  const bits = argv.argc === 3 ? integer(argv, 2) : GENPASS_DEFAULT_BITS;
  if (bits <= 0 || bits > GENPASS_MAX_BITS) throw GENPASS_BITS;
  const digits = Math.ceil(bits / 4);
  c.out.bulk(
    c.random
      .bytes(Math.ceil(digits / 2))
      .toString('hex')
      .slice(0, digits),
  );
}

const SHOWN_ENTRIES = 10;

function log(c: CommandContext): void {
  const { argv, out } = c;
  const { aclLog } = c.server;
  if (argv.argc > 3) throw wrongArguments(c);
  if (argv.argc === 3 && argv.is(2, 'RESET')) {
    aclLog.entries = [];
    out.ok();
    return;
  }
  const count = argv.argc === 3 ? Math.max(0, integer(argv, 2)) : SHOWN_ENTRIES;
  arrayOf(aclLog.entries.slice(0, count), (entry) => ({
    count: entry.count,
    reason: entry.reason,
    context: entry.context,
    object: entry.object,
    username: entry.user,
    'age-seconds': () => out.double(formatDouble((c.now - entry.at) / 1000)),
    'client-info': entry.client,
    'entry-id': entry.id,
    'timestamp-created': entry.firstAt,
    'timestamp-last-updated': entry.at,
  }))(out);
}

// ------------------------------------------------------------------ the table's part

const ADMIN = ['admin', 'noscript', 'loading', 'stale'] as const;
const OWN = ['noscript', 'loading', 'stale'] as const;
const PER_USER = 'O(N). Where N is the number of configured users.';

export const aclCommands: CommandSpec[] = [
  container('acl', 'server', '6.0.0', 'Users and what they may do.', [
    ...family({ group: 'server', since: '6.0.0', flags: ADMIN }, [
      {
        name: 'cat',
        arity: -2,
        flags: OWN,
        complexity: 'O(1) since the categories and commands are a fixed set.',
        syntax: '[categoryname]',
        summary: 'Lists the categories of commands, or the commands of one.',
        handler: cat,
      },
      {
        name: 'deluser',
        arity: -3,
        complexity: 'O(1) amortized time considering the typical user.',
        syntax: 'username [username ...]',
        summary: 'Removes users, and ends their connections.',
        handler: deluser,
      },
      {
        name: 'dryrun',
        arity: -4,
        since: '7.0.0',
        complexity: 'O(1).',
        syntax: 'username command [arg [arg ...]]',
        summary: 'Tells whether a user may run a command.',
        handler: dryrun,
      },
      {
        name: 'genpass',
        arity: -2,
        flags: OWN,
        syntax: '[bits]',
        summary: 'Makes up a password.',
        handler: genpass,
      },
      {
        name: 'getuser',
        arity: 3,
        complexity: 'O(N). Where N is the number of password, command and pattern rules that the user has.',
        syntax: 'username',
        summary: 'Gives the rules of a user.',
        handler: getuser,
        history: [
          ['6.2.0', 'Has channels.'],
          ['7.0.0', 'Has selectors; keys and channels are given as rules.'],
        ],
      },
      {
        name: 'list',
        arity: 2,
        complexity: PER_USER,
        summary: 'Gives all users with their rules.',
        handler: list,
      },
      {
        name: 'load',
        arity: 2,
        complexity: PER_USER,
        summary: 'Reads all users from aclfile anew, and ends the connections of those that it lacks.',
        handler: load,
      },
      {
        name: 'log',
        arity: -2,
        complexity: 'O(N) with N being the number of entries shown.',
        syntax: '[count | RESET]',
        summary: 'Lists what was forbidden lately, and logins that failed.',
        handler: log,
      },
      {
        name: 'save',
        arity: 2,
        complexity: PER_USER,
        summary: 'Writes all users to aclfile.',
        handler: save,
      },
      {
        name: 'setuser',
        arity: -3,
        complexity: 'O(N). Where N is the number of rules provided.',
        syntax: 'username [rule [rule ...]]',
        summary: 'Makes a user, or changes what one may do, by rules.',
        handler: setuser,
        secret: (_, i) => i >= 2,
        history: [
          ['6.2.0', 'Has rules for channels.'],
          ['7.0.0', 'Has selectors, and rights to read or write keys alone.'],
        ],
      },
      {
        name: 'users',
        arity: 2,
        complexity: PER_USER,
        summary: 'Names all users.',
        handler: users,
      },
      {
        name: 'whoami',
        arity: 2,
        flags: OWN,
        summary: 'Names the user of this connection.',
        handler: whoami,
      },
    ]),
    helpCommand('server', '6.0.0'),
  ]),
];
