/** CLIENT PAUSE: until it is over all commands wait, or only those that write. */
import type { CommandContext } from '../../commands/core/command.ts';
import type { Command } from '../../commands/core/table.ts';
import { mayWrite } from '../../commands/scripting/transactions.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Client } from '../../session/client.ts';
import type { Runner } from './runner.ts';

/** An operator can always look at clients and end a pause. Another pause waits for its turn, as in Redis. */
function passes({ fullName }: Command): boolean {
  return fullName === 'client' || (fullName.startsWith('client|') && fullName !== 'client|pause');
}

export class ClientPause {
  /** Wall-clock ms; 0 while nothing is paused. */
  untilMs = 0;
  readonly waiting = new Set<Client>();
  writesOnly = false;
  private readonly runner: Runner;

  constructor(runner: Runner) {
    this.runner = runner;
  }

  /**
   * Two pauses together last as long as the longer one, and hold what the stricter one holds.
   * @param untilMs 0 ends a pause
   */
  pause(untilMs: number, writesOnly: boolean): void {
    const { keys, timers } = this.runner;
    this.writesOnly = writesOnly && (this.untilMs === 0 || this.writesOnly);
    this.untilMs = untilMs === 0 ? 0 : Math.max(untilMs, this.untilMs);
    keys.keepsExpired = untilMs > 0;
    // not within the command that ends the pause: commands run one at a time
    if (untilMs === 0) timers.endOfTick(() => this.releaseClients());
  }

  /** Ends a pause whose time is over. */
  endIfOver(now: number): void {
    if (this.untilMs > 0 && now >= this.untilMs) this.pause(0, false);
  }

  /** Must the present command wait? Then it runs again later. */
  holdsCommand(c: CommandContext, command: Command, argv: Argv): boolean {
    this.endIfOver(c.now);
    if (this.untilMs === 0 || passes(command)) return false;
    if (this.writesOnly && !mayWrite(c, command, argv)) return false;
    c.client.lastCommand = command.fullName;
    this.runner.suspend(c.client, argv);
    this.waiting.add(c.client);
    return true;
  }

  /** If another pause has begun meanwhile, it holds those again that it is meant for. */
  private releaseClients(): void {
    const clients = [...this.waiting];
    this.waiting.clear();
    for (const client of clients) this.runner.retry(client);
  }
}
