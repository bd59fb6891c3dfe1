/** Implements `DYNAMO SLOW`, which reads this node's log of slow requests. */
import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { mayAlsoRun } from '../core/acl-check.ts';
import { integerWithin } from '../core/args.ts';
import type { CommandContext } from '../core/command.ts';
import { arrayOf } from '../core/reply-values.ts';
import { dynamoCommand } from './ring.ts';

/** The log has the keys and addresses of all users, as Redis's slow log has. */
const MAY_NOT_READ = new ReplyError("NOPERM DYNAMO SLOW also needs the permission to run the 'slowlog|get' command");

function slow(c: CommandContext): void {
  const { argv, out, server } = c;
  if (argv.argc > 3) throw SYNTAX_ERROR;
  if (!mayAlsoRun(c, 'SLOWLOG', 'GET')) throw MAY_NOT_READ;
  const count = argv.argc === 3 ? integerWithin(argv, 2, 0, Infinity, 'ERR count should not be negative') : Infinity;
  arrayOf(server.slowRequests.entries.toReversed().slice(0, count), (entry) => ({ ...entry }))(out);
}

export const slowSubcommand = dynamoCommand({
  name: 'slow',
  since: '0.12.0',
  arity: -2,
  flags: ['readonly', 'noscript'],
  tips: ['nondeterministic_output'],
  syntax: '[count]',
  summary: "Lists this node's latest requests that took `slow-request-ms` from their arrival to their reply.",
  handler: slow,
});
