/**
 * Ends a circuit, in whichever phase it is. Every write that may have run gets its `INDOUBT` before the front is told.
 */

import { ENDS, type End } from '../core/lifecycle.ts';
import type { Receiver } from '../core/receiver.ts';
import type { RequestReader } from '../core/request-reader.ts';
import type { CircuitState } from '../core/state.ts';
import { answerAtClose, loseTransaction } from '../core/unanswered.ts';
import type { UpstreamConnection } from '../core/upstream-connection.ts';
import type { HealthObserver } from '../health/health-checker.ts';
import type { Host } from '../health/host.ts';

interface Parts extends CircuitState, Pick<HealthObserver, 'review'> {
  readonly reader: RequestReader;
  readonly receiver: Receiver;
  readonly dialer: { stopWaiting(): void };
  readonly mover: { stop(): void };
  readonly losses: {
    readonly lostHost: Host | null;
    lose(upstream: UpstreamConnection, reason: null, hasGap: false): void;
    decide(verdicts: null): void;
  };
}

export class Closer {
  private readonly circuit: Parts;

  constructor(circuit: Parts) {
    this.circuit = circuit;
  }

  /** @param cause the error that a node or a socket has given */
  close(end: End, cause: Error | null = null): void {
    const { circuit } = this;
    const { life, upstream, party, losses } = circuit;
    if (life.hasEnded) return;
    const gapAt = end === 'gap' ? losses.lostHost : null;
    if (upstream !== null && ENDS[end].sparesUpstream && life.phase === 'open') this.spare(upstream);
    life.moveTo(gapAt === null ? 'closing' : 'withholding');
    life.error = cause ?? ENDS[end].error?.() ?? null;
    this.leaveNodes();
    this.answerRest();
    party.order.leave(circuit);
    party.gaps.poppers.delete(circuit);
    circuit.wake();
    if (gapAt !== null) party.gaps.tell(gapAt, circuit.ports, () => this.reveal());
  }

  /** Lets the front learn of an end that was withheld. */
  reveal(): void {
    if (this.circuit.life.phase !== 'withholding') return;
    this.circuit.life.moveTo('closing');
    this.circuit.wake();
  }

  /**
   * Puts the upstream connection into the pool, unless a reply or an invalidation may still come that is meant for this
   * program.
   */
  private spare(upstream: UpstreamConnection): void {
    const { backend, queue, tracking } = this.circuit;
    if (backend.pool === null || queue.sentCount > 0 || tracking.isReceiver || !upstream.isReusable) return;
    backend.pool.add(upstream.host, upstream.release());
  }

  private leaveNodes(): void {
    const { circuit } = this;
    const { upstream, losses } = circuit;
    upstream?.close();
    circuit.overlap?.old?.close();
    circuit.overlap = null;
    circuit.dialer.stopWaiting();
    circuit.mover.stop();
    if (upstream !== null && upstream.openedAt >= 0) losses.lose(upstream, null, false);
    losses.decide(null);
    circuit.upstream = null;
    circuit.tracking.onClose();
    circuit.backend.health.leave(circuit);
  }

  private answerRest(): void {
    const { queue, reader, receiver, settings, output, options } = this.circuit;
    reader.end();
    // Nothing may follow half a reply, or the reply to `QUIT`.
    if (!output.isTorn && !receiver.hasQuit) {
      if (settings.transaction !== null) loseTransaction(settings.transaction, queue.all());
      answerAtClose(queue.all(), options.resends);
      receiver.answerLocals();
    }
    queue.clear();
  }
}
