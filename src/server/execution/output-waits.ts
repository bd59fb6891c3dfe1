/**
 * Makes commands wait while the node's output is full (`Output.isFull`). A connection stops by itself when too many of
 * its replies are unsent. But many commands can also continue at one moment without any input: blocked commands that
 * one write wakes, commands that have waited for the same key, and commands that other nodes have forwarded.
 */

import type { Client } from '../../connection/client.ts';
import type { Argv } from '../../resp/argv.ts';
import { isRerun } from './internal-client.ts';
import type { Runner, Ticket } from './runner.ts';

type RunnerView = Pick<Runner, 'output' | 'suspend' | 'retry'>;

export class OutputWaits {
  private readonly tickets = new Set<Ticket>();
  private readonly runner: RunnerView;

  constructor(runner: RunnerView) {
    this.runner = runner;
  }

  /** Suspends the command and returns true, unless other commands may wait for it because it has already run once. */
  holdsCommand(client: Client, argv: Argv): boolean {
    if (isRerun(client) || client.progress !== null) return false;
    // A quorum read that was made for this command may be stale by the time the command is retried.
    client.routing.hasQuorumRead = false;
    this.tickets.add(this.runner.suspend(client, argv, 'output'));
    return true;
  }

  /** Retries the waiting commands in order, until the output is full again. It is called at the end of each tick. */
  resume(): void {
    if (this.tickets.size === 0) return;
    for (const ticket of this.tickets) {
      if (this.runner.output.isFull) return;
      this.tickets.delete(ticket);
      this.runner.retry(ticket);
    }
  }
}
