/**
 * Gives `TIME` and `XADD *` their time within a script or transaction. As in Redis, the time stands still during one
 * run, and is the time by which its keys expire. Each run reads this node's clock anew, so a script never sees an
 * earlier time than a script that has run here before it.
 *
 * A script that makes key names from the time would then need other keys in each run, and would never end. So a script
 * keeps its time once it has read the time and asked for more data in `MAX_TIMED_REQUESTS` runs.
 */
import type { Client } from '../../connection/client.ts';

const MAX_TIMED_REQUESTS = 2;

export class RunClock {
  /** The time that the current run has read, in ms since 1970. Null if it has not read the time. */
  private ms: number | null = null;
  private readonly command: { readonly now: number };

  constructor(command: { readonly now: number }) {
    this.command = command;
  }

  /** Begins a run, or continues a paused run that has read the time `ms`. */
  begin(ms: number | null = null): void {
    this.ms = ms;
  }

  read({ progress }: Client): number {
    return (this.ms ??= progress?.keptTimeMs ?? this.command.now);
  }

  /** Records that the current run ends because it needs further keys, a list of keys, or the reply of a call. */
  onRequest(client: Client): void {
    if (this.ms === null) return;
    const progress = client.keepProgress();
    if (++progress.timedRequests >= MAX_TIMED_REQUESTS) progress.keptTimeMs = this.ms;
    // One run may make several kinds of request, and counts once.
    this.ms = null;
  }
}
