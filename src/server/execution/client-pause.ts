/**
 * Implements CLIENT PAUSE, which suspends all commands, or only those that write, until the pause ends.
 *
 * A forwarded command is held only briefly, and then returned to the node of its client. Only that node knows whether
 * the client still waits, and it must not take the silence for a failure. It sends the command again.
 */
import type { CommandContext } from '../../commands/core/command.ts';
import type { Command } from '../../commands/core/table.ts';
import { mayWrite } from '../../commands/scripting/transactions.ts';
import type { Client } from '../../connection/client.ts';
import type { Argv } from '../../resp/argv.ts';
import { type InternalClient, isForwarded, isInternal } from './internal-client.ts';
import type { Runner, Ticket } from './runner.ts';

type RunnerView = Pick<Runner, 'keys' | 'timers' | 'suspend' | 'retry'>;

/** A forwarded command is held for at most this many ms, which is less than its sender waits before it suspects a node. */
const RETURN_MS = 200;

/**
 * Returns true if the command is exempt from a pause. CLIENT subcommands are exempt, so that an operator can always
 * inspect clients and end the pause. Another CLIENT PAUSE waits, as in Redis. A client whose probe waited would take the
 * node for frozen.
 */
function passes({ fullName }: Command): boolean {
  if (fullName === 'dynamo|probe') return true;
  return fullName === 'client' || (fullName.startsWith('client|') && fullName !== 'client|pause');
}

/** Returns true if a command may write. EXEC and commands such as EVAL have not been rewritten yet. */
function mayWriteAsSent(c: CommandContext, command: Command, argv: Argv): boolean {
  const writes = (other: Argv) => mayWrite(c, c.table.resolve(other)!, other);
  if (command.name === 'exec') return c.client.transaction?.commands.some((part) => writes(part.argv)) ?? false;
  if (!command.becomes) return mayWrite(c, command, argv);
  try {
    const rewritten = command.spec.becomes!(c);
    return rewritten !== null && writes(rewritten);
  } catch {
    // The command gets this error when it runs.
    return false;
  }
}

/** Returns true if the command has come from the forwarding code of another node, or of this one. */
function hasSender(client: Client): client is InternalClient {
  return isForwarded(client) || (isInternal(client) && client.isFromSender);
}

export class ClientPause {
  /** The time at which the pause ends, in wall-clock ms, or 0 if there is no pause. */
  untilMs = 0;
  readonly waiting = new Map<Client, Ticket>();
  writesOnly = false;
  private isReturnDue = false;
  private readonly runner: RunnerView;
  private readonly returnIfPaused: (client: InternalClient) => boolean;

  /** @param returnIfPaused sends a forwarded command back, and returns false if its sender can't be told why */
  constructor(runner: RunnerView, returnIfPaused: (client: InternalClient) => boolean) {
    this.runner = runner;
    this.returnIfPaused = returnIfPaused;
  }

  /**
   * Begins or ends a pause. Overlapping pauses combine to the later end time and the stricter mode.
   * @param untilMs The end of the pause in wall-clock ms, or 0 to end the pause now.
   */
  pause(untilMs: number, writesOnly: boolean): void {
    const { keys, timers } = this.runner;
    this.writesOnly = writesOnly && (this.untilMs === 0 || this.writesOnly);
    this.untilMs = untilMs === 0 ? 0 : Math.max(untilMs, this.untilMs);
    keys.keepsExpired = untilMs > 0;
    // Commands run one at a time, so the paused clients can't resume inside the command that ends the pause.
    if (untilMs === 0) timers.endOfTick(() => this.releaseClients());
  }

  /** Ends the pause if its end time has passed. */
  endIfOver(now: number): void {
    if (this.untilMs > 0 && now >= this.untilMs) this.pause(0, false);
  }

  /**
   * Suspends the current command and returns true if the pause applies to it. The command is retried after the pause.
   */
  holdsCommand(c: CommandContext, command: Command, argv: Argv): boolean {
    const { client } = c;
    if (passes(command) || (isInternal(client) && client.passesPause)) return false;
    this.endIfOver(c.now);
    if (this.untilMs === 0 || (this.writesOnly && !mayWriteAsSent(c, command, argv))) return false;
    client.lastCommand = command.fullName;
    if (hasSender(client) && this.returnIfPaused(client)) return true;
    if (hasSender(client) && !client.wasPaused) {
      client.wasPaused = true;
      if (!this.isReturnDue) this.runner.timers.after(RETURN_MS, () => this.returnForwarded());
      this.isReturnDue = true;
    }
    this.waiting.set(client, this.runner.suspend(client, argv, 'pause'));
    return true;
  }

  /** Retries the forwarded commands, so that `holdsCommand` returns them. One that can't be returned waits again. */
  private returnForwarded(): void {
    this.isReturnDue = false;
    const tickets = [...this.waiting.values()].filter(({ client }) => hasSender(client));
    for (const { client } of tickets) this.waiting.delete(client);
    for (const ticket of tickets) this.runner.retry(ticket);
  }

  /**
   * Retries the paused commands. If a new pause has begun meanwhile, the commands that it covers are suspended again.
   */
  private releaseClients(): void {
    const tickets = [...this.waiting.values()];
    this.waiting.clear();
    for (const ticket of tickets) this.runner.retry(ticket);
  }
}
