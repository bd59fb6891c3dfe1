/**
 * Keeps a function call or a transaction from using libraries that a majority has replaced while this node was away
 * (`services/keyspace/definition-quorum`).
 */
import { NO_HOMES_TO_READ } from '../../base/errors.ts';
import { type CommandContext, RunAgain } from '../core/command.ts';

/**
 * Starts the command again after a read quorum has confirmed this node's libraries, if that is needed. Throws an error
 * reply if no quorum has responded. Call it before the command has done anything.
 * @param usesKeys true if replicas will confirm the command's keys, and so notice if this node is cut off
 */
export function needConfirmedLibraries({ client, server }: CommandContext, usesKeys: boolean): void {
  const quorum = server.definitionQuorum;
  if (!quorum.hasReadMinimum || server.scripts.busy?.client === client) return;
  const outcome = client.progress?.areLibrariesConfirmed ?? null;
  if (outcome === false) throw NO_HOMES_TO_READ;
  if (outcome === true || (usesKeys && quorum.isConfirmed)) return;
  const progress = client.keepProgress();
  progress.areLibrariesConfirmed = false;
  throw new RunAgain(quorum.confirmRead()!.then(() => (progress.areLibrariesConfirmed = true)));
}
