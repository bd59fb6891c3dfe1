/**
 * Tells the blocked clients of sessions that their commands have taken nothing so far. If this node fails, the records of
 * the other nodes then need to reach back only to the last such notice, however long the command has waited.
 *
 * A client can't know how long a notice has been under way. So it answers each with an empty line, and the next notice
 * says for how many ms the command has waited since that answer. The first one counts from the command itself.
 */

import type { Client } from '../../connection/client.ts';
import { EVERYTHING } from '../../connection/stamp.ts';
import { push } from '../../services/pubsub/message-forms.ts';

/** The time between two notices, in ms. */
export const NOTICE_MS = 2000;

interface RunnerView {
  readonly clock: { monotonic(): number };
  readonly output: { writeMessage(client: Client, bytes: Buffer): void };
}

interface Waiting {
  /** The client's last input had arrived by this monotonic time. It is null while a notice has no answer. */
  heardAt: number | null;
  /** `Client.netIn` at the last notice. */
  netIn: number;
}

export class WaitNotices {
  private readonly waiting = new Map<Client, Waiting>();
  private readonly runner: RunnerView;
  private readonly isTrying: (client: Client) => boolean;

  /** @param isTrying returns true while an attempt of the client's command is under way */
  constructor(runner: RunnerView, isTrying: (client: Client) => boolean) {
    this.runner = runner;
    this.isTrying = isTrying;
  }

  add(client: Client): void {
    if (client.wantsResume && client.session?.coverage === EVERYTHING)
      this.waiting.set(client, { heardAt: this.runner.clock.monotonic(), netIn: client.netIn });
  }

  delete(client: Client): void {
    this.waiting.delete(client);
  }

  cron(): void {
    const now = this.runner.clock.monotonic();
    for (const [client, waiting] of this.waiting) {
      if (client.netIn > waiting.netIn) waiting.heardAt ??= now;
      if (waiting.heardAt === null || now - waiting.heardAt < NOTICE_MS || this.isTrying(client)) continue;
      this.runner.output.writeMessage(client, push('waiting', String(Math.floor(now - waiting.heardAt))));
      [waiting.heardAt, waiting.netIn] = [null, client.netIn];
    }
  }
}
