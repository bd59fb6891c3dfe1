/**
 * Limits how many client commands a cluster node has in flight (admission control with an adaptive window).
 *
 * If clients send commands faster than the cluster can run them, the excess must queue somewhere. Queues between the
 * nodes would cause congestion collapse: forwarded commands would miss their deadlines and be sent again, which adds
 * even more load. So the excess stays in the clients' sockets. A node admits as many commands as it can finish in
 * `INTAKE_MS`. While that many are in flight it stops reading, and TCP slows the clients down.
 *
 * A command is in flight from its admission until its reply may be sent. A forwarded command is in flight until the
 * other node has answered. A large command counts as several commands.
 */
import { tunable } from '../../base/tunable.ts';

/**
 * The target time for finishing all commands in flight, in ms. It is well below the deadline by which a forwarded
 * command must begin.
 */
const INTAKE_MS = 80;
/**
 * The smallest window, in commands. With distant nodes, few commands finish within `INTAKE_MS`, and a window based on
 * that rate alone would be too small.
 */
const MIN_WINDOW = tunable('intake-least-commands', 512, 4);
const MAX_WINDOW = tunable('intake-commands', 32_768, 4);
/** Reading resumes when this share of the window is free. Resuming after every finished command would cost too much. */
const FREE_SHARE = 0.25;
/** The interval at which the throughput is sampled, in ms. The previous average counts half as much as a new sample. */
const SAMPLE_MS = 100;

/** Each multiple of this many bytes in a command counts as one more command in flight. */
const COMMAND_BYTES = 4096;

/** Returns how many additional commands a command of this size counts as. */
export function weightOf(bytes: number): number {
  return Math.floor(bytes / COMMAND_BYTES);
}

export class Backpressure {
  /** The total number of commands that this node has admitted from its clients. */
  admitted = 0;
  /** The number of admitted commands whose replies have been sent, or wait only for another node's response. */
  released = 0;
  /** The number of times that a client's input was held back because the window was full. */
  timesHeld = 0;
  private window = MIN_WINDOW.value;
  private isCongested = false;
  private perMs = 0;
  private sampledAt = 0;
  private releasedAtSample = 0;
  private readonly forwarded: () => number;

  /** @param forwarded Returns the number of commands that still wait for a response from other nodes. */
  constructor(forwarded: () => number) {
    this.forwarded = forwarded;
  }

  /** The number of commands in flight. */
  get underWay(): number {
    return this.admitted - this.released + this.forwarded();
  }

  /** True if the window is full, so that no more commands may be admitted. */
  get isFull(): boolean {
    return MIN_WINDOW.countIf(this.underWay >= this.window) || this.isCongested;
  }

  /** True if enough of the window is free to resume reading from clients. */
  get hasRoom(): boolean {
    return this.underWay <= this.window * (1 - FREE_SHARE) && !this.isCongested;
  }

  /**
   * Measures the throughput and resizes the window. The cluster's periodic check calls this every few ms.
   * @param isCongested true if a link to a peer is congested (`cluster/bus/congestion`), which closes the window
   */
  sweep(now: number, isCongested = false): void {
    this.isCongested = isCongested;
    const ms = now - this.sampledAt;
    if (ms < SAMPLE_MS) return;
    this.perMs = (this.perMs + (2 * (this.released - this.releasedAtSample)) / ms) / 3;
    this.sampledAt = now;
    this.releasedAtSample = this.released;
    this.window = MAX_WINDOW.cap(Math.max(MIN_WINDOW.value, Math.floor(this.perMs * INTAKE_MS)));
  }
}
