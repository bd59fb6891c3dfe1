/**
 * The log of slow requests (`DYNAMO SLOW`). It has the time for which a client has waited, while Redis's slow log has
 * only the time for which a command has run. In a cluster, a request is mostly slow because it waits.
 */
import { loggedText } from '../../base/logged-text.ts';
import type { Config } from '../../config/config.ts';
import type { RequestTrace, SlowCause } from '../../connection/request-trace.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Delays } from './delays.ts';

export const MAX_SLOW_REQUESTS = 128;

export interface SlowRequest {
  id: number;
  /** When the reply was ready, in ms since 1970. */
  at: number;
  usec: number;
  command: string;
  key: string | null;
  client: string;
  name: string;
  cause: SlowCause;
}

export class SlowRequests {
  /** The oldest entry is the first. */
  readonly entries: SlowRequest[] = [];
  /** The number of all entries since the start. */
  count = 0;
  /** A request is slow from this many ms on. It is infinite if the log is off. */
  slowMs = 0;
  private readonly clock: Clock;
  private readonly delays: Delays;

  constructor(config: Config, clock: Clock, delays: Delays) {
    this.clock = clock;
    this.delays = delays;
    config.follow('slow-request-ms', () => {
      const ms = config.num('slow-request-ms');
      this.slowMs = ms < 0 ? Number.POSITIVE_INFINITY : ms;
    });
  }

  /** Adds a request whose reply was ready at the monotonic time `now`, if it was slow. */
  onAnswered(trace: RequestTrace, now: number): void {
    const ms = now - trace.arrivedAt;
    if (ms < this.slowMs) return;
    const { command, key, client } = trace;
    // While this node is stalled, it can't see that the disk or another node has answered.
    const wasStalled = trace.cause !== 'command' && this.delays.stalledSince(trace.arrivedAt) > ms / 2;
    this.entries.push({
      ...{ id: this.count++, at: Math.floor(this.clock.now()), usec: Math.round(ms * 1000), command, key },
      ...{ client: client!.callerAddress, name: loggedText(client!.callerName) },
      cause: wasStalled ? 'stall' : trace.cause,
    });
    if (this.entries.length > MAX_SLOW_REQUESTS) this.entries.shift();
  }
}
