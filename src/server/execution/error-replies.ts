/** Writes the error replies of commands, and counts them for the `commandstats` and `errorstats` sections of INFO. */

import { LimitError, ReplyError } from '../../base/errors.ts';
import type { Command } from '../../commands/core/table.ts';
import { abandonTransaction, BODY } from '../../commands/scripting/transactions.ts';
import type { Client } from '../../connection/client.ts';
import { RareWarnings } from '../../ports/rare-warnings.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import type { Server } from '../../services/context.ts';

/** A refused script is logged at most once in this many ms, because a worker may send it for every job. */
const LIMIT_LOG_MS = 10_000;

export class ErrorReplies {
  private readonly server: Server;
  private readonly limitWarnings = new RareWarnings(LIMIT_LOG_MS);

  constructor(server: Server) {
    this.server = server;
  }

  /** Rejects a command before it runs. If the command is EXEC, its transaction is also discarded. */
  replyRefused(client: Client, command: Command, out: ReplyWriter, why: string): void {
    const isExec = command.name === 'exec' || command.name === BODY;
    this.replyRejected(client, command, out, isExec ? abandonTransaction({ client, server: this.server }, why) : why);
  }

  /** Replies with exactly this message to a command that has not run, and counts the call as rejected. */
  replyRejected(client: Client, command: Command | null, out: ReplyWriter, message: string): void {
    if (client.origin === 'connection') {
      if (command !== null) command.stat.rejected++;
      this.server.stats.countErrorReply(message, command?.stat.mayWrite ?? false);
    } else if (client.onBehalfOf !== null) client.onBehalfOf.suspension.isRefused = true;
    out.error(message);
  }

  /**
   * Replies with an error, and counts the call as failed.
   * @param command Null if the command is unknown.
   */
  replyFailed(client: Client, command: Command | null, out: ReplyWriter, message: string): void {
    // The error of a forwarded command is counted by the node that sent the command.
    if (client.origin === 'connection') {
      if (command !== null) command.stat.failed++;
      this.server.stats.countErrorReply(message, command?.stat.mayWrite ?? false);
    }
    out.error(message);
  }

  /** Logs that a script has exceeded a limit. A library may hide the errors of its own scripts from its user. */
  logIfLimit(command: Command | null, error: ReplyError): void {
    if (!(error instanceof LimitError) || command?.group !== 'scripting') return;
    if (!this.limitWarnings.isDue(this.server.clock.monotonic())) return;
    this.server.log.warn({}, `a script was refused: ${error.message.replace(/^ERR /, '')}`);
  }

  /**
   * Replies with the error that a handler has thrown, in place of the partial reply that began at position `before`.
   */
  replyThrown(client: Client, command: Command, out: ReplyWriter, before: number, error: unknown): void {
    out.pos = before;
    if (error instanceof ReplyError) {
      this.logIfLimit(command, error);
      this.replyFailed(client, command, out, error.message);
      return;
    }
    const message = error instanceof Error ? error.message : String(error);
    this.server.log.error(
      { command: command.fullName, error: error instanceof Error ? error.stack : message },
      'a command failed',
    );
    this.replyFailed(client, command, out, `ERR internal error: ${message}`);
  }
}
