/**
 * Paces the upstream connections that dial one host. A handshake of TLS costs both sides milliseconds, so thousands at
 * once would all reach their timeout, and would keep every other request waiting.
 *
 * After a failure only one upstream connection dials at a time, with a growing pause. Its outcome counts for all
 * circuits that wait.
 */
import type { Ports, Timer } from '../wire/ports.ts';

export const MAX_DIALS = 32;
/** The pause after the first failure, in ms. It doubles with each further one, up to the second value. */
const FIRST_PAUSE_MS = 25;
export const MAX_PAUSE_MS = 1000;

interface Waiter {
  /** Called when the circuit should try again. */
  onTurn(): void;
  /** Called when the dial of another circuit has failed, as this one's would have. */
  onSharedFailure(error: Error | null): void;
}

export class Dials {
  private count = 0;
  /**
   * The number of failures since an upstream connection or a new probe last had an answer, and the time of the next
   * dial.
   */
  private failures = 0;
  private retryAt = 0;
  private timer: Timer | null = null;
  /**
   * The circuits that wait: first those that are in a hurry, and then the idle subscribers that still have their old
   * upstream connection.
   */
  private readonly queues = [new Set<Waiter>(), new Set<Waiter>()];
  private readonly ports: Ports;

  constructor(ports: Ports) {
    this.ports = ports;
  }

  get isFailing(): boolean {
    return this.failures > 0;
  }

  /** True if the host has just failed again. A single failure may have been an accident. */
  get isDown(): boolean {
    return this.failures > 1 && this.ports.now() < this.retryAt;
  }

  private get hasRoom(): boolean {
    return this.isFailing ? this.count === 0 && this.ports.now() >= this.retryAt : this.count < MAX_DIALS;
  }

  private get hasWaiters(): boolean {
    return this.queues.some(({ size }) => size > 0);
  }

  /** Returns true if a circuit may dial now. Otherwise it is called when its turn has come. */
  admits(waiter: Waiter, canWait: boolean): boolean {
    if (this.hasRoom) return true;
    this.queues[Number(canWait)].add(waiter);
    this.awaitPause();
    return false;
  }

  leave(waiter: Waiter): void {
    for (const queue of this.queues) queue.delete(waiter);
    if (this.hasWaiters) return;
    this.timer?.cancel();
    this.timer = null;
  }

  begin(): void {
    this.count++;
  }

  end(): void {
    this.count--;
    this.callSoon();
  }

  onSuccess(): void {
    if (!this.isFailing) return;
    this.failures = 0;
    this.callSoon();
  }

  /** Notes the failure of a dial that has ended. Dials that were under way together count as one. */
  onFailure(error: Error | null): void {
    if (this.isFailing && this.count > 0) return;
    this.retryAt = this.ports.now() + Math.min(MAX_PAUSE_MS, FIRST_PAUSE_MS * 2 ** this.failures++);
    if (this.failures === 1) return;
    const waiters = new Set(this.queues.flatMap((queue) => [...queue]));
    this.ports.soon(() => {
      for (const waiter of waiters) if (this.queues.some((queue) => queue.has(waiter))) waiter.onSharedFailure(error);
    });
  }

  private callSoon(): void {
    if (this.hasWaiters) this.ports.soon(() => this.callNext());
  }

  private callNext(): void {
    for (const queue of this.queues)
      for (const waiter of queue) {
        if (!this.hasRoom) break;
        queue.delete(waiter);
        waiter.onTurn();
      }
    if (this.hasWaiters) this.awaitPause();
  }

  private awaitPause(): void {
    if (!this.isFailing || this.count > 0 || this.timer !== null) return;
    this.timer = this.ports.after(Math.max(1, Math.ceil(this.retryAt - this.ports.now())), () => {
      this.timer = null;
      this.callNext();
    });
  }
}
