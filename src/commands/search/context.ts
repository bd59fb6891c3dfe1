/**
 * Gives the search commands what they all need from their context: their arguments, the user's rights, and the index
 * that they name.
 */

import { ReplyError } from '../../base/errors.ts';
import type { Indexer } from '../../search/index/indexer.ts';
import { indexId } from '../../services/metadata/index-definitions.ts';
import type { Access } from '../../services/search/messages.ts';
import type { CommandContext } from '../core/command.ts';
import { readyToRead } from '../core/definition-changes.ts';
import { type Reply, replyValue } from '../core/reply-values.ts';

/** Client libraries compare this exact text. */
export const UNKNOWN_INDEX = new ReplyError('Unknown index name');

/** Returns the arguments after the name of the index. All arguments together may have `maxBytes`. */
export function argumentsOf({ argv }: CommandContext, maxBytes: number): string[] {
  let bytes = argv.argc;
  for (let i = 1; i < argv.argc; i++) bytes += argv.len(i);
  if (bytes > maxBytes) throw new ReplyError(`ERR the arguments of this command may have ${maxBytes} bytes`);
  return argv.strings(2);
}

export function accessOf({ client, table, argv }: CommandContext, needs: number): Access | null {
  if (client.hasAllRights) return null;
  const command = table.resolve(argv)!;
  const selectors = client.user!.selectors.flatMap((selector, i) => (selector.mayCall(command, argv) ? i : []));
  return { user: client.user!.encode(), selectors, needs };
}

/**
 * Runs `work` on the index that has this name or alias. If the name is unknown, first waits for the peers, because its
 * definition may still be in flight.
 * @param usesKeys false if `work` asks no other node, and so would not notice that this node is cut off
 */
export function withIndex(
  c: CommandContext,
  name: string,
  missing: ReplyError,
  work: (id: string, indexer: Indexer) => Reply | Promise<Reply>,
  usesKeys = true,
): void {
  c.server.allKeys.mustHaveJoined();
  const { indexes } = c.server.searches;
  const named = indexId(c.db, name);
  const quorum = c.server.definitionQuorum;
  let heard: Promise<void> | null = null;
  if (indexes.resolve(named) === null) heard = readyToRead(c);
  else if (!usesKeys || !quorum.isConfirmed) heard = quorum.confirmRead();
  const reply = Promise.resolve(heard).then(() => {
    const id = indexes.resolve(named);
    if (id === null) throw missing;
    return work(id, indexes.get(id)!);
  });
  c.defer(reply.then((value) => (out) => replyValue(out, value)));
}
