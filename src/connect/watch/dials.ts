/**
 * Limits the links that dial one host at a time. A handshake of TLS costs both sides milliseconds, so thousands at once
 * would all reach their timeout, and would keep every other request waiting.
 */
export const MAX_DIALS = 32;

interface Dialer {
  /** Called when the circuit should try again. */
  onTurn(): void;
}

export class Dials {
  private count = 0;
  /** The circuits that wait: first those that are in a hurry, and then the idle subscribers that still have their old link. */
  private readonly queues = [new Set<Dialer>(), new Set<Dialer>()];
  private readonly soon: (run: () => void) => void;

  constructor(soon: (run: () => void) => void) {
    this.soon = soon;
  }

  /** Returns true if a circuit may dial now. Otherwise it is called when its turn has come. */
  admits(dialer: Dialer, canWait: boolean): boolean {
    if (this.count >= MAX_DIALS) this.queues[Number(canWait)].add(dialer);
    return this.count < MAX_DIALS;
  }

  begin(): void {
    this.count++;
  }

  end(): void {
    this.count--;
    if (this.queues.some(({ size }) => size > 0)) this.soon(() => this.callNext());
  }

  private callNext(): void {
    for (const queue of this.queues)
      for (const dialer of queue) {
        if (this.count >= MAX_DIALS) return;
        queue.delete(dialer);
        dialer.onTurn();
      }
  }
}
