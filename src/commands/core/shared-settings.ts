/**
 * Replies to a command that has changed cluster-wide settings. The reply waits until the change is saved on this node's
 * disk and has been sent to the other nodes.
 */
import { errorFromText } from '../../base/error-codes.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { whoIs } from './client-line.ts';
import type { CommandContext } from './command.ts';

function refusalOf(untold: readonly string[], isGuard: boolean, isMember: boolean): string | null {
  if (!isGuard || untold.length === 0) return null;
  const when = isMember ? 'as soon as that node answers' : 'when this node is a member';
  return `ERR set, but not at ${untold.join(' and ')}: the change is sent there ${when}`;
}

/**
 * Shares changed settings with the other nodes, and then replies.
 * @param names the settings that the command has applied at this node
 * @param isGuard true if the change may forbid something. The client then gets an error if a node has not applied it
 * @param words the rules of `ACL SETUSER` that the command has applied; null if it has defined whole users
 */
export function replyShared(
  c: CommandContext,
  names: readonly string[],
  isGuard: boolean,
  reply: (out: ReplyWriter) => void,
  words: readonly string[] | null = null,
): void {
  const shared = names.length === 0 ? undefined : c.server.sharedSettings?.share(names, whoIs(c.client), words);
  // A client that has closed its own connection cannot wait for the reply.
  if (shared === undefined || c.client.state.phase === 'closing') {
    shared?.catch((error) => c.server.log.error({ error: error.message }, 'the settings could not be saved'));
    reply(c.out);
    return;
  }
  const { membership } = c.server.routing!.cluster;
  c.defer(
    shared.then((untold) => {
      const refusal = refusalOf(untold, isGuard, membership.isMember);
      if (refusal !== null) throw errorFromText(refusal);
      return reply;
    }),
  );
}
