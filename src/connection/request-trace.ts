/**
 * Follows one request of a client from its arrival to its reply, for the log of slow requests. A trace is cheap, because
 * nearly all requests turn out to be fast. `server/execution/request-tracer` reuses it.
 */
import { copyBytes } from '../base/bytes.ts';
import type { Argv } from '../resp/argv.ts';
import type { OutputGate } from './output-gate.ts';
import type { WaitReason } from './wait-reasons.ts';

/** A trace keeps this many bytes of its key. */
export const TRACED_KEY_BYTES = 128;

/** What a request can spend its time on. MONITORING.md explains each cause. */
export type SlowCause = 'command' | 'stall' | 'input' | 'journal' | 'replicas' | 'coordinator' | WaitReason;

/** What a trace needs of its `Client`. */
interface Client {
  readonly callerAddress: string;
  readonly callerName: string;
  readonly isClosed: boolean;
  readonly output: { readonly lastGate: OutputGate | null };
}

export class RequestTrace {
  client: Client | null = null;
  command = '';
  /** When the request arrived, in monotonic ms. */
  arrivedAt = 0;
  /** The cause of the request's longest delay so far. */
  cause: SlowCause = 'stall';
  /** What the request waits for while a placeholder stands for its reply. */
  awaits: SlowCause = 'coordinator';
  /** Where the reply begins in the output of its tick. */
  replyAt = 0;
  /** The next trace of the same tick. */
  next: RequestTrace | null = null;
  private causeMs = 0;
  /** The time up to which the request's delays have their causes. */
  private explainedUntil = 0;
  private readonly keyBytes = Buffer.allocUnsafe(TRACED_KEY_BYTES);
  /** The length of the whole key, or -1 if the command has none. */
  private keyLength = -1;

  /** @param keyAt the position of the first key in `argv`, or 0 */
  begin(client: Client, command: string, arrivedAt: number, argv: Argv, keyAt: number): void {
    this.client = client;
    this.command = command;
    this.arrivedAt = this.explainedUntil = arrivedAt;
    this.cause = 'stall';
    this.causeMs = 0;
    this.keyLength = keyAt > 0 && keyAt < argv.argc ? argv.len(keyAt) : -1;
    if (this.keyLength <= 0) return;
    const start = argv.offsets[2 * keyAt];
    copyBytes(this.keyBytes, 0, argv.buf, start, start + Math.min(this.keyLength, TRACED_KEY_BYTES));
  }

  get key(): string | null {
    const more = this.keyLength - TRACED_KEY_BYTES;
    if (more > 0) return `${this.keyBytes.latin1Slice()}... (${more} more bytes)`;
    return this.keyLength < 0 ? null : this.keyBytes.latin1Slice(0, this.keyLength);
  }

  /** Attributes this many further ms to a cause. */
  spent(cause: SlowCause, ms: number): void {
    if (ms <= 0) return;
    this.explainedUntil += ms;
    if (cause === this.cause) this.causeMs += ms;
    else if (ms > this.causeMs) {
      this.cause = cause;
      this.causeMs = ms;
    }
  }

  /** Attributes all time up to this moment that has no cause yet. */
  spentUntil(cause: SlowCause, at: number): void {
    this.spent(cause, at - this.explainedUntil);
  }
}
