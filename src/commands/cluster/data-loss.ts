/**
 * Defines which commands a node still answers after it has lost data that no replica can restore (`store/data-loss`).
 * Also implements `DYNAMO ACCEPT-LOSS`, which lets the node serve the remaining data.
 */
import { ReplyError } from '../../base/errors.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import type { CommandContext, CommandSpec } from '../core/command.ts';
import type { Command } from '../core/table.ts';

/** These show no key, though Redis does not answer them while it loads, or does not have them. */
const WITHOUT_KEYS =
  /^(ping|echo|dynamo\|(accept-loss|ring|hints|sites|groups|plan|commit|links)|cluster\|(?!.*keysinslot).*)$/;

/** Is it answered by a node that serves nothing? Such a node can be looked at, set up and stopped. */
export function isAnsweredDespiteLoss({ spec, fullName, internal, keyed }: Command): boolean {
  return !internal && !keyed && (spec.flags.includes('loading') || WITHOUT_KEYS.test(fullName));
}

const NOTHING_LOST = new ReplyError('ERR this node has no loss of data to accept');

function acceptLoss(c: CommandContext): void {
  const { loss, journal } = c.server.store;
  const lostWrites = c.server.routing?.cluster.groups.lostWrites;
  if (!loss.isOpen && !lostWrites?.isOpen) throw NOTHING_LOST;
  const failed = (why: unknown) =>
    new ReplyError(
      `ERR the loss of data is not accepted, because this node could not write to its disk: ${String(why)}`,
    );
  if (!journal.acceptsRemovals) throw failed(journal.failure);
  c.defer(
    Promise.all([
      loss.end(`client ${c.client.id} has accepted the loss of data: this node serves what is left`),
      lostWrites?.accept(),
    ]).then(
      () => (out: ReplyWriter) => out.ok(),
      (error) => Promise.reject(failed(error)),
    ),
  );
}

export const acceptLossSubcommand: CommandSpec = {
  name: 'accept-loss',
  arity: 2,
  flags: ['admin', 'noscript', 'no_multi'],
  categories: [],
  summary: 'Lets a node that has lost data serve what is left, and ends a report of lost writes.',
  since: '0.5.0',
  group: 'dynamo',
  complexity: 'O(1)',
  syntax: '',
  handler: acceptLoss,
};
