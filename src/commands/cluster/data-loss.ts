/**
 * Defines which commands a node still answers after it has lost data that no replica can restore (`store/data-loss`).
 * Also implements `DYNAMO ACCEPT-LOSS`, which lets the node serve the remaining data.
 */

import { ReplyError } from '../../base/errors.ts';
import type { CommandContext } from '../core/command.ts';
import { deferOk } from '../core/reply-values.ts';
import type { Command } from '../core/table.ts';
import { dynamoCommand } from './ring.ts';

/** The commands that reveal no keys, but lack the flag `loading` or do not exist in Redis. */
const WITHOUT_KEYS =
  /^(ping|echo|dynamo\|(accept-loss|ring|hints|sites|groups|plan|commit|links)|cluster\|(?!.*keysinslot).*)$/;

/**
 * Returns true if a node that has lost data still answers the command. An operator can inspect, configure and stop such
 * a node.
 */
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
  const ended = loss.end(`client ${c.client.id} has accepted the loss of data: this node serves what is left`);
  deferOk(c, Promise.all([ended, lostWrites?.accept()]), failed);
}

export const acceptLossSubcommand = dynamoCommand({
  name: 'accept-loss',
  arity: 2,
  flags: ['admin', 'noscript', 'no_multi'],
  summary: 'Lets a node that has lost data serve what is left, and ends a report of lost writes.',
  since: '0.5.0',
  handler: acceptLoss,
});
