/**
 * Holds the unprocessed input of a link that has used up its time budget for this turn of the event loop
 * (`background/turns`), so that one link cannot starve other work. The link stops reading, which lets TCP slow the peer
 * down, and continues in the next turn.
 *
 * Requests and responses are delayed in a backlog although both nodes are healthy. A lasting backlog therefore counts
 * as busy time at both ends: this node restarts its timeouts for the peer, and sends BUSY so that the peer does the
 * same.
 */
import { BEACON_MS } from '../../ports/beacon.ts';
import type { Connection } from '../../ports/transport.ts';
import { KIND_BUSY } from './handshake.ts';
import type { Link } from './link.ts';
import type { BusListener } from './listener.ts';
import type { BusOptions } from './options.ts';

/** The part of a `Wire` that its backlog uses. */
interface BacklogOwner extends Link {
  readonly source: Connection;
  readonly bus: { readonly listener: BusListener };
  queueControlFrame(kind: number): void;
  read(buf: Buffer, start: number, end: number): void;
}

export class Backlog {
  private readonly wire: BacklogOwner;
  private readonly options: BusOptions;
  private rest: Buffer | null = null;
  /** When the backlog is reported next, in monotonic ms. It is null while the link keeps up with its input. */
  private reportAt: number | null = null;

  constructor(wire: BacklogOwner, options: BusOptions) {
    this.wire = wire;
    this.options = options;
  }

  /** Saves the bytes for the next turn if the link has used up its time budget. Returns true if it has saved them. */
  postpone(buf: Buffer, start: number, end: number): boolean {
    const { wire, options } = this;
    if (options.turns?.mustYield(wire) !== true) return false;
    this.rest = Buffer.from(buf.subarray(start, end));
    wire.source.pause();
    options.timers.endOfTick(this.resume);
    this.report(options.clock.monotonic());
    return true;
  }

  /**
   * Queues new input behind older input that is still waiting. Returns false, and queues nothing, if none is waiting.
   */
  append(buf: Buffer, start: number, end: number): boolean {
    if (this.rest === null) return false;
    this.rest = Buffer.concat([this.rest, buf.subarray(start, end)]);
    return true;
  }

  /** Removes and returns the input that is waiting. */
  take(): Buffer | null {
    const { rest } = this;
    this.rest = null;
    return rest;
  }

  private report(now: number): void {
    const { wire } = this;
    this.reportAt ??= now + BEACON_MS;
    if (now < this.reportAt) return;
    this.reportAt = now + BEACON_MS;
    wire.queueControlFrame(KIND_BUSY);
    wire.flush();
    wire.bus.listener.onBacklog(wire);
  }

  private readonly resume = (): void => {
    const rest = this.take();
    if (rest === null) return;
    this.wire.read(rest, 0, rest.length);
    if (this.rest !== null) return;
    this.wire.source.resume();
    // The socket may hold more input, so the backlog ends only if the next turn postpones nothing.
    this.options.timers.endOfTick(() => {
      if (this.rest === null) this.reportAt = null;
    });
  };
}
