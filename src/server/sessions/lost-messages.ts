/**
 * A gateway may fail between the commit of a script or transaction and the sending of its messages. The command's
 * record therefore has these messages, and the resolver publishes them again. A node that has them drops the copies
 * (`services/pubsub/repeats`).
 */
import { denialOf } from '../../commands/core/acl-check.ts';
import { rightsOf } from '../../commands/core/permission.ts';
import type { Client } from '../../connection/client.ts';
import { sequenceOf } from '../../connection/stamp.ts';
import { CHANNEL, PROGRAM_WRITES } from '../../connection/subscriptions.ts';
import type { Verdict } from '../../services/context.ts';
import type { Runner } from '../execution/runner.ts';
import { decodeBackupReply } from '../forwarding/backup-reply.ts';
import { parse, unitsOf } from './units.ts';

export interface Resolved {
  /** The session's name, or null if the nodes would not notice a copy of its messages. */
  readonly session: string | null;
  /** The number of the first request. */
  readonly first: number;
  readonly requests: readonly Buffer[];
  readonly verdicts: readonly Verdict[];
}

const messagesIn = (verdict: Verdict) => (typeof verdict === 'string' ? null : decodeBackupReply(verdict).messages);

/** Publishes the messages that the recorded replies have, and returns the verdicts without them. */
export function publishLostMessages({ server, table }: Runner, client: Client, resolved: Resolved): Verdict[] {
  const { session, first, requests, verdicts } = resolved;
  const last = verdicts.findLastIndex((verdict) => messagesIn(verdict) !== null);
  if (last < 0) return [...verdicts];
  if (session === null) return verdicts.map((verdict) => (messagesIn(verdict) === null ? verdict : 'DOUBT'));
  const rights = rightsOf(client);
  const spelledOut = (request: Buffer) => {
    const { command, argv } = parse(table, request);
    if (command?.fullName !== 'publish' || argv!.argc !== 3 || argv!.str(1) === PROGRAM_WRITES) return [];
    return rights && denialOf(rights, command, argv!, table) ? [] : [{ channel: argv!.str(1), message: argv!.str(2) }];
  };
  for (const unit of unitsOf(table, requests.slice(0, last + 1))) {
    // The client publishes its own earlier messages again too, but they would then come behind the recorded ones.
    const isOwn = verdicts[unit.last] === 'REPUBLISH';
    const messages = isOwn
      ? requests.slice(unit.first, unit.last + 1).flatMap(spelledOut)
      : messagesIn(verdicts[unit.last]);
    for (const [index, { channel, message }] of (messages ?? []).entries()) {
      const name = { session, sequence: sequenceOf(first + unit.last), index, isCopy: true };
      server.channels.outbox.publish(CHANNEL, channel, message, { connection: client.id, stamp: client.stamp, name });
    }
  }
  return verdicts.map((verdict) => (typeof verdict === 'string' ? verdict : decodeBackupReply(verdict).reply));
}
