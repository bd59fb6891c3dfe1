/**
 * Drops the requests that have waited through an outage, once their program has closed. Many libraries close a
 * connection at their timeout, and repeat the command on a new one. If the old copy were sent too, the command would
 * run twice, and an old `SET` could overwrite a later one.
 *
 * A program that writes and closes at once does not wait for a reply, and is served while the nodes are well.
 */

import { ABANDONED, IN_DOUBT } from '../core/answers.ts';
import type { CircuitState } from '../core/state.ts';
import { mayHavePublished } from '../core/unanswered.ts';
import type { Host } from '../health/host.ts';
import { SILENT_MS } from '../health/host-health.ts';

/** A program that closes within this many ms of its request has not waited for the reply. */
const HASTY_MS = 50;

interface Parts extends CircuitState {
  readonly dialer: { readonly isInOutage: boolean; readonly host: Host | undefined };
}

export class Abandonment {
  /** Since when requests have waited without any being sent, or null. */
  private heldSince: number | null = null;
  /** For how many ms they had waited when the program closed. */
  private patienceMs = 0;
  private readonly circuit: Parts;

  constructor(circuit: Parts) {
    this.circuit = circuit;
  }

  /** Marks the requests that have not been sent as delayed by an outage. */
  noteOutage(): void {
    const { queue } = this.circuit;
    if (queue.last?.isDelayed === false) for (const request of queue.unsent()) request.isDelayed = true;
  }

  /** Follows each attempt to send. */
  afterSending(hasSent: boolean): void {
    const { queue, upstream, ports } = this.circuit;
    if (queue.next === undefined || upstream?.blocker) this.heldSince = null;
    else if (hasSent || this.heldSince === null) this.heldSince = ports.now();
  }

  /**
   * Notes that the program has closed its side. If it has waited for long, its node is not well, whatever the cause.
   */
  onHangUp(): void {
    this.patienceMs = this.heldSince === null ? 0 : this.circuit.ports.now() - this.heldSince;
    if (this.patienceMs >= SILENT_MS) this.noteOutage();
  }

  /** Drops the delayed requests of a program that has closed. It is called before each attempt to send. */
  review(): void {
    const { circuit } = this;
    const { queue, dialer, life } = circuit;
    if (queue.next === undefined) return;
    const isSilent = this.patienceMs >= HASTY_MS && (dialer.host?.silentMs ?? 0) >= SILENT_MS;
    if (isSilent || dialer.isInOutage) this.noteOutage();
    // The verdicts are still asked for, because that keeps a stalled node from running the requests later.
    if (!life.hasHungUp || !queue.next.isDelayed || circuit.isResolving) return;
    for (const request of queue.unsent())
      if (!request.isLocal) request.answerLocally(mayHavePublished(request) ? IN_DOUBT : ABANDONED);
  }
}
