/** May a user run a command? And what is replied and logged if not. */
import { ReplyError } from '../../base/errors.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Context, Reason } from '../../session/acl-log.ts';
import type { Selector } from '../../session/acl-rules.ts';
import type { Client } from '../../session/client.ts';
import type { Rights } from '../../session/users.ts';
import { describeClient } from './client-line.ts';
import type { Channels, CommandContext } from './command.ts';
import { type Command, type CommandTable, type KeyNeeds, needsOf } from './table.ts';

/** What is forbidden: the command, or the argument with this number. */
export interface Denial {
  readonly user: string;
  readonly reason: Exclude<Reason, 'auth'>;
  readonly command: Command;
  readonly argv: Argv;
  readonly at: number;
}

/** If several things are forbidden, the first of these is reported. */
const ORDER = { command: 0, key: 1, channel: 2 };

/** Null if one of the user's selectors allows everything. */
export function denialOf(rights: Rights, found: Command, argv: Argv, table: CommandTable): Denial | null {
  // to its user, the command that EVAL has become is still EVAL
  const command = found.internal ? table.command(found.spec.internal!)! : found;
  let keys: readonly KeyNeeds[] | null = null;
  let worst: Denial | null = null;
  for (const selector of rights.selectors) {
    let reason: Denial['reason'] | null = null;
    let at = 0;
    if (!command.noAuth && !selector.mayCall(command, argv)) reason = 'command';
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

/** A script's user may name any of its keys, as with EVAL. */
function sameForAll(command: Command, found: Command, argv: Argv, table: CommandTable): KeyNeeds[] {
  const needs = needsOf(command.spec.keys![0].flags);
  return (table.keyPositions(found.spec, argv) ?? []).map((i) => [i, needs]);
}

/** The first forbidden channel; 0 if all are allowed. */
function forbiddenChannel(selector: Selector, channels: Channels, argv: Argv): number {
  const end = channels === 'one' ? 2 : argv.argc;
  for (let i = 1; i < end; i++) if (!selector.mayHear(argv.str(i), channels === 'patterns')) return i;
  return 0;
}

/** An option that reads keys which the command does not name needs the right to read all keys. */
export function optionDenied(rights: Rights, command: Command, argv: Argv): string | null {
  const option = command.spec.readsByPattern?.(argv) ?? null;
  if (option === null || rights.selectors.some((s) => s.readsAll && s.mayCall(command, argv))) return null;
  return `ERR ${option} option of ${command.spec.name.toUpperCase()} denied due to insufficient ACL permissions.`;
}

/** A user's scripts have the user's rights. These go with the script, and its calls are checked where they run. */
export function withRights({ hasAllRights, user }: Client, command: Command, argv: Argv): Argv {
  if (hasAllRights) return argv;
  return command.spec.withRights?.(argv, user!.encode()) ?? argv;
}

/** Adds an entry to `ACL LOG`. */
export function remember(
  c: CommandContext,
  { reason, command, argv, at }: Denial,
  context: Context,
  user: string,
  client = c.client,
): void {
  const object = reason === 'command' ? command.fullName : argv.str(at);
  c.server.aclLog.add({ reason, context, object, user, client: describeClient(c, client) }, c.now);
}

/** Logs a client in. Throws WRONGPASS. */
export function login(c: CommandContext, user: string, password: string): void {
  const { aclLog, users } = c.server;
  if (users.login(c.client, user, password)) return;
  const context = c.client.transaction === null ? 'toplevel' : 'multi';
  aclLog.add({ reason: 'auth', context, object: c.argv.str(0), user, client: describeClient(c, c.client) }, c.now);
  throw WRONG_PASS;
}

const WRONG_PASS = new ReplyError('WRONGPASS invalid username-password pair or user is disabled.');

/** What is forbidden, with the name of the key or channel. */
export function explained({ user, reason, command, argv, at }: Denial): string {
  const what = reason === 'command' ? `run the '${command.fullName}'` : `access the '${argv.str(at)}'`;
  return `User ${user} has no permissions to ${what} ${reason}`;
}

/** The same for errors, which end up in logs: without that name. */
function inBrief(denial: Denial): string {
  return denial.reason === 'command' ? explained(denial) : `No permissions to access a ${denial.reason}`;
}

/** The error for the client. */
export function denied(denial: Denial): string {
  return `NOPERM ${inBrief(denial)}`;
}

const SINCE_QUEUED = {
  command: 'no permission to execute the command or subcommand',
  key: 'no permission to touch the specified keys',
  channel: 'no permission to access one of the channels used as arguments',
};

/** What EXEC says of a command that was allowed when it was queued. */
export function deniedSince({ reason }: Denial): string {
  return `NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer allowed for the following reason: ${SINCE_QUEUED[reason]}`;
}

export function deniedInScript(denial: Denial): string {
  return `ACL failure in script: ${inBrief(denial)}`;
}

/** Does the client run on this machine? */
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

/** Does `enable-…-command` allow a command to this client? */
export function isAllowed(c: CommandContext, directive: string): boolean {
  const who = c.server.config.get(directive);
  return who === 'yes' || (who === 'local' && isLocal(c));
}
