/** Checks a request against a user's ACL rules, and builds the error reply and the `ACL LOG` entry for a denial. */
import { ReplyError } from '../../base/errors.ts';
import type { Context, Reason } from '../../connection/acl-log.ts';
import type { Selector } from '../../connection/acl-rules.ts';
import type { Client } from '../../connection/client.ts';
import { MOVING } from '../../connection/subscriptions.ts';
import type { Rights } from '../../connection/user.ts';
import { Argv } from '../../resp/argv.ts';
import { describeClient } from './client-line.ts';
import type { Channels, CommandContext } from './command.ts';
import { type Command, type CommandTable, type KeyNeeds, needsOf } from './table.ts';

/** Describes a denied request. If a key or channel is forbidden, `at` is the position of that argument. */
export interface Denial {
  readonly user: string;
  readonly reason: Exclude<Reason, 'auth'>;
  readonly command: Command;
  readonly argv: Argv;
  readonly at: number;
}

/**
 * Ranks the reasons for a denial. A selector checks them in this order. If a user's selectors deny for different
 * reasons, the highest rank is reported.
 */
const ORDER = { command: 0, key: 1, channel: 2 };

/** Returns why the user may not run the request, or null if one of the user's selectors allows all of it. */
export function denialOf(rights: Rights, found: Command, argv: Argv, table: CommandTable): Denial | null {
  // An internal command is checked as the command that the client sent, for example EVAL.
  const command = found.internal ? table.command(found.spec.internal!)! : found;
  let keys: readonly KeyNeeds[] | null = null;
  let worst: Denial | null = null;
  for (const selector of rights.selectors) {
    let reason: Denial['reason'] | null = null;
    let at = 0;
    if (!command.needsNoRight && !selector.mayCall(command, argv) && !isImplied(selector, command, argv, table))
      reason = 'command';
    else if (found.keyed && !selector.allKeys) {
      if (found.onlyKey > 0)
        at = selector.mayUse(argv.str(found.onlyKey), found.onlyKeyNeeds(argv)) ? 0 : found.onlyKey;
      else {
        keys ??= found.internal ? sameForAll(command, found, argv, table) : table.keyNeeds(found.spec, argv);
        at = keys.find(([i, needs]) => !selector.mayUse(argv.str(i), needs))?.[0] ?? 0;
      }
      if (at > 0) reason = 'key';
    }
    if (reason === null && command.channels !== null && !selector.allChannels) {
      at = forbiddenChannel(selector, command.channels, argv);
      if (at > 0) reason = 'channel';
    }
    if (reason === null) return null;
    if (worst === null || (ORDER[reason] - ORDER[worst.reason] || at - worst.at) > 0)
      worst = { user: rights.name, reason, command, argv, at };
  }
  return worst;
}

/**
 * Returns true for the requests that `connect` and the proxy add for their own needs, and that give the user nothing new.
 * Two end what a new connection would end too: a transaction, and the subscription that marks a move. The third finds
 * the last entry of a stream, which `XREAD` gives too.
 */
function isImplied(selector: Selector, { fullName }: Command, argv: Argv, table: CommandTable): boolean {
  if (fullName === 'discard') return selector.mayCall(table.command('multi')!, argv);
  if (fullName === 'xrevrange')
    return argv.strings(2).join(' ') === '+ - COUNT 1' && selector.mayCall(table.command('xread')!, argv);
  return fullName === 'unsubscribe' && argv.argc === 2 && argv.str(1) === MOVING;
}

/**
 * Returns true if the current client may run this other command. The user of a forwarded command is unknown, and may
 * not.
 */
export function mayAlsoRun({ client, table }: CommandContext, ...words: string[]): boolean {
  if (client.origin !== 'connection') return false;
  const argv = Argv.from(words);
  return client.hasAllRights || denialOf(client.user!, table.resolve(argv)!, argv, table) === null;
}

/**
 * Returns the rights that an internal command's keys require. Each key requires the same as a key of the original
 * command, such as EVAL.
 */
function sameForAll(command: Command, found: Command, argv: Argv, table: CommandTable): KeyNeeds[] {
  const needs = needsOf(command.spec.keys![0].flags);
  return (table.keyPositions(found.spec, argv) ?? []).map((i) => [i, needs]);
}

/** Returns the argument position of the first forbidden channel, or 0 if all channels are allowed. */
function forbiddenChannel(selector: Selector, channels: Channels, argv: Argv): number {
  const end = channels === 'one' ? 2 : argv.argc;
  // Every subscriber must be able to say that it is moving.
  if (channels === 'all' && end === 2 && argv.str(1) === MOVING) return 0;
  for (let i = 1; i < end; i++) if (!selector.mayHear(argv.str(i), channels === 'patterns')) return i;
  return 0;
}

/**
 * Returns an error if the request reads keys by pattern (`SORT ... BY`) and the user may not read all keys. Otherwise
 * returns null.
 */
export function optionDenied(rights: Rights, command: Command, argv: Argv): string | null {
  const option = command.spec.readsByPattern?.(argv) ?? null;
  if (option === null || rights.selectors.some((s) => s.readsAll && s.mayCall(command, argv))) return null;
  return `ERR ${option} option of ${command.spec.name.toUpperCase()} denied due to insufficient ACL permissions.`;
}

/**
 * Adds the user's ACL rules to the arguments of a script. The script's calls can then be checked against these rules on
 * whichever node runs the script.
 */
export function withRights({ hasAllRights, user }: Client, command: Command, argv: Argv): Argv {
  if (hasAllRights) return argv;
  return command.spec.withRights?.(argv, user!.encode()) ?? argv;
}

/** Adds an entry to `ACL LOG`. */
export function remember(
  c: CommandContext,
  { user, reason, command, argv, at }: Denial,
  context: Context,
  client: Client,
): void {
  const object = reason === 'command' ? command.fullName : argv.str(at);
  c.server.aclLog.add({ reason, context, object, user, client: describeClient(c, client) }, c.now);
}

/** Authenticates the client. A failure is recorded in `ACL LOG` and throws WRONGPASS. */
export function login(c: CommandContext, user: string, password: string): void {
  const { aclLog, users } = c.server;
  if (users.login(c.client, user, password)) return;
  const context = c.client.transaction === null ? 'toplevel' : 'multi';
  aclLog.add({ reason: 'auth', context, object: c.argv.str(0), user, client: describeClient(c, c.client) }, c.now);
  throw WRONG_PASS;
}

const WRONG_PASS = new ReplyError('WRONGPASS invalid username-password pair or user is disabled.');

/** Describes a denial, including the name of the forbidden command, key or channel. */
export function explained({ user, reason, command, argv, at }: Denial): string {
  const what = reason === 'command' ? `run the '${command.fullName}'` : `access the '${argv.str(at)}'`;
  return `User ${user} has no permissions to ${what} ${reason}`;
}

/** Describes a denial without the name of the key or channel, because error replies may end up in logs. */
function inBrief(denial: Denial): string {
  return denial.reason === 'command' ? explained(denial) : `No permissions to access a ${denial.reason}`;
}

/** Returns the NOPERM error that the client receives. */
export function denied(denial: Denial): string {
  return `NOPERM ${inBrief(denial)}`;
}

const SINCE_QUEUED = {
  command: 'no permission to execute the command or subcommand',
  key: 'no permission to touch the specified keys',
  channel: 'no permission to access one of the channels used as arguments',
};

/** Returns EXEC's error for a command that was allowed when it was queued, but is denied now. */
export function deniedSince({ reason }: Denial): string {
  return `NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer allowed for the following reason: ${SINCE_QUEUED[reason]}`;
}

export function deniedInScript(denial: Denial): string {
  return `ERR ACL failure in script: ${inBrief(denial)}`;
}

/** Returns true if the client is connected through the loopback interface or a Unix socket. */
export function isLocal(c: CommandContext): boolean {
  const { remote } = c.client.connection;
  return remote.startsWith('127.') || remote.startsWith('[::1]') || remote.startsWith('::1') || remote.startsWith('/');
}

export function notAllowed(command: string): ReplyError {
  const option = `enable-${command.toLowerCase()}-command`;
  return new ReplyError(
    `ERR ${command} command not allowed. If the ${option} option is set to "local", you can run it from a local connection, otherwise you need to set this option in the configuration file, and then restart the server.`,
  );
}

/** Returns true if a directive such as `enable-debug-command` allows its command for this client. */
export function isAllowed(c: CommandContext, directive: string): boolean {
  const who = c.server.config.get(directive);
  return who === 'yes' || (who === 'local' && isLocal(c));
}
