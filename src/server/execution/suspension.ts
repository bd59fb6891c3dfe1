/**
 * Owns every command that can't finish at once, because it needs keys from disk, must run again, or has started
 * asynchronous work. A suspended client's further input is buffered, so its commands keep their order.
 *
 * A wait has a reason and a ticket. Whoever holds the ticket uses it once, to retry the command or to fail it. From its
 * first wait the command has a record (`connection/waiting-command`), and however the command ends, it passes `end`.
 */

import { assert } from '../../base/assert.ts';
import { ReplyError, UNREADABLE } from '../../base/errors.ts';
import type { CommandContext } from '../../commands/core/command.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Client } from '../../connection/client.ts';
import { timesWaited, type WaitReason } from '../../connection/wait-reasons.ts';
import { WaitingCommand } from '../../connection/waiting-command.ts';
import type { Argv } from '../../resp/argv.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import type { CommandStats } from './command-stats.ts';
import type { ErrorReplies } from './error-replies.ts';
import { isInternal } from './internal-client.ts';
import type { KeyLoader } from './key-loader.ts';
import type { Runner, Ticket } from './runner.ts';

/** A function that writes a deferred reply into the output. */
export type Reply = (out: ReplyWriter) => void;

interface Executor extends Runner, CommandContext {
  execute(client: Client, argv: Argv): void;
}

export class Suspension {
  /** Called when a client's suspended command has finished. */
  private readonly onResume: (client: Client) => void;
  private readonly executor: Executor;
  private readonly keyLoader: KeyLoader;
  private readonly errors: ErrorReplies;
  private readonly commandStats: CommandStats;
  /** The arguments of the command that is being retried, which are a copy already. Otherwise null. */
  private retried: Argv | null = null;

  constructor(
    executor: Executor,
    keyLoader: KeyLoader,
    errors: ErrorReplies,
    commandStats: CommandStats,
    onResume: (client: Client) => void,
  ) {
    this.onResume = onResume;
    this.executor = executor;
    this.keyLoader = keyLoader;
    this.errors = errors;
    this.commandStats = commandStats;
  }

  suspend(client: Client, argv: Argv, reason: WaitReason): Ticket {
    const ticket = this.beginWait(client, reason);
    ticket.command.beginsAnew = false;
    ticket.command.since ||= this.executor.server.sla.now();
    client.suspension.argv = argv === this.retried ? argv : argv.copy();
    return ticket;
  }

  private beginWait(client: Client, reason: WaitReason): Ticket {
    const { suspension } = client;
    assert(suspension.wait === null, 'a command has one wait at a time');
    const ticket = { client, command: (suspension.command ??= new WaitingCommand()), reason };
    ticket.command.moveTo('waiting');
    suspension.wait = ticket;
    suspension.hasWaited = true;
    this.executor.server.stats.waiting[reason]++;
    timesWaited[reason]++;
    return ticket;
  }

  private endWait({ suspension }: Client): void {
    if (suspension.wait === null) return;
    const { stats, sla } = this.executor.server;
    stats.waiting[suspension.wait.reason]--;
    suspension.trace?.spentUntil(suspension.wait.reason, sla.now());
    suspension.wait = null;
  }

  /** Ends the ticket's wait. Returns false if its client has disconnected, so that the command must not go on. */
  private redeem(ticket: Ticket): boolean {
    const { client, command } = ticket;
    client.suspension.argv = null;
    if (client.isClosed) {
      this.end(client);
      return false;
    }
    assert(client.suspension.wait === ticket, 'a ticket ends only its own wait, and only once');
    this.endWait(client);
    command.moveTo('running');
    return true;
  }

  /**
   * Ends the client's command, if it has waited, and lets the client's next commands run. The command has been
   * answered, refused or forwarded, or the client has disconnected. In the last case its ticket may still be used, and
   * then does nothing.
   */
  end(client: Client): void {
    const { suspension } = client;
    const { command } = suspension;
    if (command === null) return;
    this.endWait(client);
    command.moveTo('ended');
    suspension.command = suspension.ahead = null;
    // The command may have been refused before it used its quorum read, which covers no other command's keys.
    client.routing.hasQuorumRead = false;
    if (client.isClosed) {
      suspension.trace = null;
      // A client can be closed in the middle of another command, where those that wait for its keys can't run.
      const release = client.progress?.release;
      if (release) this.executor.timers.endOfTick(release);
      return;
    }
    if (command.since > 0) this.executor.server.sla.onLateReply(command.since);
    if (client.origin === 'connection') {
      // The commands behind a wait that the client has asked for are not slow because of it.
      if (suspension.trace === null) client.input.arrivals?.restart(this.executor.server.sla.now());
      this.executor.output.tracer.onEnded(client);
    }
    this.executor.output.onResumed(client);
    this.onResume(client);
  }

  retry(ticket: Ticket): void {
    const { executor } = this;
    const { client } = ticket;
    const argv = client.suspension.argv!;
    if (!this.redeem(ticket)) return;
    executor.beginTick();
    const { scripts } = executor.server;
    const paused = scripts.busy;
    const release = client.progress?.release;
    this.retried = argv;
    executor.execute(client, argv);
    this.retried = null;
    // The executor refers to these arguments until its next command, and they may be huge.
    if (client.suspension.argv !== argv) argv.release();
    // The memory of a waiting command is counted by its bytes alone.
    else argv.keyList = null;
    // The command may have been refused, forwarded or suspended before it got to its paused script.
    if (paused !== null && scripts.busy === paused) scripts.abandon(client);
    if (!client.suspension.isWaiting) this.end(client);
    release?.();
  }

  /** Rejects a suspended client's command, which has not run or has been undone, and resumes the client. */
  fail(ticket: Ticket, error: ReplyError): void {
    const { client } = ticket;
    const { argv } = client.suspension;
    const command = argv && this.executor.table.resolve(argv);
    if (!this.redeem(ticket)) return;
    this.executor.beginTick();
    this.errors.logIfLimit(command, error);
    const out = this.executor.output.select(client);
    const before = out.pos;
    this.errors.replyRejected(client, command, out, error.message);
    this.executor.output.offerError(client, before);
    const release = client.progress?.release;
    client.endCommand();
    this.end(client);
    release?.();
  }

  /** Undoes the current command's writes, and runs the command again from its start when `after` has settled. */
  runAgain(client: Client, argv: Argv, after: Promise<unknown> | null): void {
    this.undoWrites();
    this.commandStats.discardLines();
    const isPaused = this.executor.server.scripts.busy?.client === client;
    this.keepWork(client, isPaused || !!client.progress?.listing || !!client.progress?.fetched);
    const ticket = this.suspend(client, argv, 'restart');
    ticket.command.beginsAnew = true;
    const retry = () => this.retry(ticket);
    Promise.resolve(after).then(retry, retry);
  }

  /** Undoes the current command's writes, loads all of its keys from disk, and then runs the command again. */
  fetchAndRetry(client: Client, command: Command, argv: Argv): void {
    this.undoWrites();
    const worksAhead = this.executor.keys.scope.missing!.preparation !== undefined;
    this.keepWork(client, worksAhead);
    const ticket = this.suspend(client, argv, 'disk');
    const { delays } = this.executor.server;
    const since = delays.now();
    this.keyLoader.fetch(ticket.command, command, argv).then(
      () => {
        if (!worksAhead) delays.waited(delays.disk, since);
        this.retry(ticket);
      },
      (error) => {
        if (error instanceof ReplyError) {
          this.fail(ticket, error);
          return;
        }
        if (!client.isClosed) this.executor.log.error({ error: String(error) }, 'a key could not be read');
        this.fail(ticket, UNREADABLE);
      },
    );
  }

  /**
   * Keeps a forwarded command's own work from making it late. A late command is sent again without the results of that
   * work, and would take just as long again.
   * @param goesOn True if the work continues during the wait, for as long as it takes: the command lists keys, fetches
   * values, prepares a large result, or is a paused script.
   */
  private keepWork(client: Client, goesOn: boolean): void {
    if (!isInternal(client)) return;
    if (client.progress !== null) client.askedAt = this.executor.clock.monotonic();
    if (goesOn) client.deadline = 0;
  }

  /** Undoes the current command's recorded writes. */
  undoWrites(): void {
    const { client, keys, server } = this.executor;
    // Under `NOLOOP` a client's own write ends its tracking of a key, but the client now still caches the old value.
    const cached: string[] = [];
    if (client.tracking?.noLoop && client.tracking.prefixes === null)
      for (let change = keys.undoLog.latest; change !== null; change = change.next) cached.push(change.o.key);
    keys.undo.undoFailedCommand();
    server.tracking.remember(client, cached);
    keys.listener.onBackgroundWrite?.();
  }

  /**
   * Suspends the client until `later` resolves, and then writes the command's reply.
   * @param started The time at which the command began, in monotonic ms. It is null for a blocking command, whose
   * waiting time does not count as its duration.
   */
  replyLater(later: Promise<Reply>, client: Client, command: Command, argv: Argv, started: number | null): void {
    const { errors, executor, commandStats } = this;
    const own = argv.copy();
    const ticket = this.beginWait(client, started === null ? 'blocked' : 'reply');
    const settle = (reply: Reply) => {
      const hasRun = !client.suspension.isRefused;
      client.suspension.isRefused = false;
      if (hasRun) commandStats.recordDuration(client, command, own, started ?? executor.clock.monotonic());
      else client.extraMs = 0;
      if (!this.redeem(ticket)) return;
      executor.beginTick();
      const out = executor.output.select(client);
      executor.client = client;
      const before = out.pos;
      try {
        reply(out);
      } catch (error) {
        errors.replyThrown(client, command, out, before, error);
      }
      // A blocking command ran on an internal client, whose errors are not counted, so its error is counted here.
      if (started === null) commandStats.countError(command.stat, out.buf, before, out.pos, hasRun);
      else if (executor.server.hotKeys.isOn) commandStats.countLateReply(command, own, client.db, out.pos - before);
      executor.output.offerError(client, before);
      client.endCommand();
      this.end(client);
    };
    later.then(settle, (error) =>
      settle((out) => {
        errors.replyThrown(client, command, out, out.pos, error);
      }),
    );
  }
}
