/**
 * Decides whether a user may run a command at this site. Every command passes this one list of checks, whether a client
 * sends it, `EXEC` runs it, a script calls it, or it has been blocked and is woken.
 */

import type { Client } from '../../connection/client.ts';
import type { Rights } from '../../connection/user.ts';
import type { Argv } from '../../resp/argv.ts';
import { denialOf, denied, deniedInScript, deniedSince, optionDenied, remember } from './acl-check.ts';
import type { CommandContext } from './command.ts';
import type { Command } from './table.ts';

/** The occasions for the checks, each with its context in `ACL LOG` and Redis's error for a forbidden command. */
const OCCASIONS = {
  sent: { context: 'toplevel', textOf: denied },
  queued: { context: 'multi', textOf: denied },
  exec: { context: 'multi', textOf: deniedSince },
  script: { context: 'lua', textOf: deniedInScript },
} as const;

export interface Refusal {
  readonly message: string;
  /** True if Redis notices the cause only while the command runs, so that it counts as failed and not as rejected. */
  readonly isFailure: boolean;
}

/** Returns the rights that a client's commands are checked against, or null if the client has all rights. */
export function rightsOf({ hasAllRights, user }: Client): Rights | null {
  return hasAllRights ? null : user;
}

/** Returns why the command may not run, or null if it may. A denial by ACL rules is recorded in `ACL LOG`. */
export function refusalOf(
  c: CommandContext,
  rights: Rights | null,
  command: Command,
  argv: Argv,
  occasion: keyof typeof OCCASIONS,
  client = c.client,
): Refusal | null {
  const denial = rights && denialOf(rights, command, argv, c.table);
  if (denial !== null) {
    const { context, textOf } = OCCASIONS[occasion];
    remember(c, denial, context, client);
    return { message: textOf(denial), isFailure: false };
  }
  const owner = c.table.siteOwners?.refusalOf(command, argv, c.table) ?? null;
  if (owner !== null) return { message: owner, isFailure: false };
  const option = rights === null || occasion === 'queued' ? null : optionDenied(rights, command, argv);
  return option === null ? null : { message: option, isFailure: true };
}
