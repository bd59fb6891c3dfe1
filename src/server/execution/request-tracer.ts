/**
 * Follows requests until their replies are ready, and hands them to the log of slow requests. A request's trace is with
 * its client while its command is suspended, and then with whatever holds its reply: the output of a tick, a reply
 * placeholder, or an output gate.
 *
 * The replies of a tick leave together, and the log could not keep more than `MAX_SLOW_REQUESTS` of them. So further
 * requests of a tick are traced only if they have a delay of their own, which keeps pipelines cheap.
 */
import { Pool } from '../../base/pool.ts';
import { tunable } from '../../base/tunable.ts';
import type { Command, CommandTable } from '../../commands/core/table.ts';
import type { Client, ReplyPlaceholder } from '../../connection/client.ts';
import type { OutputGate } from '../../connection/output-gate.ts';
import { RequestTrace, type SlowCause } from '../../connection/request-trace.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Meters } from '../../services/stats/meters.ts';
import { MAX_SLOW_REQUESTS } from '../../services/stats/slow-requests.ts';

/** The most traces that wait with ticks and gates, and the most spare ones. */
const MAX_TRACES = tunable('request-traces', 4096, 4);
/** A command that has run for this many ms has a delay of its own. */
const LONG_RUN_MS = 1;

export class RequestTracer {
  /** The traces of the current tick, in order. */
  private first: RequestTrace | null = null;
  private last: RequestTrace | null = null;
  private inTick = 0;
  private inTicks = 0;
  /** The gates that hold replies of traced requests, oldest first. */
  private gated: { gate: OutputGate; trace: RequestTrace }[] = [];
  /** The placeholder of the current request's reply, if it has one, and what that waits for. */
  private placeholder: ReplyPlaceholder | null = null;
  private awaits: SlowCause = 'coordinator';
  /** For how many ms the current request has run, if that was measured. */
  ranMs = 0;
  private readonly pool = new Pool<RequestTrace>(MAX_TRACES, (trace) => (trace.command = 'spoilt'));
  private readonly meters: Pick<Meters, 'sla' | 'slowRequests'>;

  constructor(meters: Pick<Meters, 'sla' | 'slowRequests'>) {
    this.meters = meters;
  }

  onPlaceholder(placeholder: ReplyPlaceholder, awaits: SlowCause): void {
    if (placeholder.client.origin !== 'connection') return;
    this.placeholder = placeholder;
    this.awaits = awaits;
  }

  /**
   * Traces a request after the first run of its command.
   * @param keyed the arguments that have the request's keys, which for EXEC are those of its whole transaction
   */
  onFirstRun(client: Client, command: Command, keyed: Argv, table: CommandTable, replyAt: number): void {
    const { isWaiting, isBlocked } = client.suspension;
    const hasOwnDelay = isWaiting || this.placeholder !== null || this.ranMs >= LONG_RUN_MS;
    if (!hasOwnDelay && this.inTick >= MAX_SLOW_REQUESTS) return;
    if (!command.isTraced || isBlocked || (client.isTool && command.isPoll)) {
      this.endRun();
      return;
    }
    const { tickBeganAt } = this.meters.sla;
    const trace = this.pool.take() ?? new RequestTrace();
    const arrivedAt = client.input.buffer === null ? tickBeganAt : client.input.arrivals!.current;
    trace.begin(client, command.fullName, arrivedAt, keyed, command.onlyKey || table.firstKeyPosition(keyed));
    trace.spentUntil('input', tickBeganAt);
    trace.replyAt = replyAt;
    client.suspension.trace = trace;
    if (isWaiting) this.onSuspended(trace);
    else this.onEnded(client);
  }

  /** Notes a later run of a client's command. */
  onRetried({ suspension: { trace, isWaiting } }: Client, replyAt: number): void {
    if (trace === null) this.endRun();
    else if (isWaiting) this.onSuspended(trace);
    else trace.replyAt = replyAt;
  }

  private onSuspended(trace: RequestTrace): void {
    trace.spent('command', this.ranMs);
    trace.spentUntil('stall', this.meters.sla.now());
    this.endRun();
  }

  /** Passes the trace of a command that has ended on to what holds its reply. */
  onEnded({ suspension }: Client): void {
    const { trace } = suspension;
    const { placeholder } = this;
    suspension.trace = null;
    trace?.spent('command', this.ranMs);
    this.endRun();
    if (trace === null) return;
    if (placeholder?.client === trace.client && placeholder.bytes === null) {
      trace.awaits = this.awaits;
      placeholder.trace = trace;
    } else if (MAX_TRACES.isReachedBy(this.inTicks + this.gated.length)) this.recycle(trace);
    else {
      if (this.last === null) this.first = trace;
      else this.last.next = trace;
      this.last = trace;
      this.inTick++;
      this.inTicks++;
    }
  }

  private endRun(): void {
    this.placeholder = null;
    this.ranMs = 0;
  }

  /** Returns the first of the traces whose replies are in the current tick's output. */
  takeTick(): RequestTrace | null {
    const { first } = this;
    this.first = this.last = null;
    this.inTick = 0;
    return first;
  }

  /** Moves the trace of a held reply to the placeholder that replaces it. Returns the first of the tick's other traces. */
  onReplaced(first: RequestTrace | null, replyAt: number, placeholder: ReplyPlaceholder): RequestTrace | null {
    for (let before: RequestTrace | null = null, trace = first; trace !== null; before = trace, trace = trace.next) {
      if (trace.replyAt !== replyAt || trace.client !== placeholder.client) continue;
      if (before === null) first = trace.next;
      else before.next = trace.next;
      this.inTicks--;
      trace.spentUntil('replicas', this.meters.sla.now());
      trace.awaits = 'rerun';
      placeholder.trace = trace;
      break;
    }
    return first;
  }

  /**
   * Ends the traces of a tick whose output has been released.
   * @param heldAt when that output began to wait for `cause`, or infinity
   */
  onTickSent(first: RequestTrace | null, heldAt: number, cause: SlowCause): void {
    if (first === null) return;
    const now = this.meters.sla.now();
    for (let trace: RequestTrace | null = first, next: RequestTrace | null; trace !== null; trace = next) {
      next = trace.next;
      this.inTicks--;
      trace.spentUntil('stall', Math.min(heldAt, now));
      trace.spentUntil(cause, now);
      const gate = trace.client!.output.lastGate;
      if (gate === null || gate.isOpen) this.finish(trace, now);
      else this.gated.push({ gate, trace });
    }
  }

  /** Ends the traces whose gates have opened. A gate that never opens has only clients that are closed. */
  onGatesOpened(): void {
    if (this.gated.length === 0) return;
    const now = this.meters.sla.now();
    this.gated = this.gated.filter(({ gate, trace }) => {
      if (!gate.isOpen && !trace.client!.isClosed) return true;
      trace.spentUntil(gate.awaits, now);
      this.finish(trace, now);
      return false;
    });
  }

  onFilled(placeholder: ReplyPlaceholder): void {
    const { trace } = placeholder;
    if (trace === null) return;
    placeholder.trace = null;
    const now = this.meters.sla.now();
    trace.spentUntil(trace.awaits, now);
    this.finish(trace, now);
  }

  private finish(trace: RequestTrace, now: number): void {
    this.meters.slowRequests.onAnswered(trace, now);
    this.recycle(trace);
  }

  private recycle(trace: RequestTrace): void {
    trace.client = trace.next = null;
    this.pool.recycle(trace);
  }
}
