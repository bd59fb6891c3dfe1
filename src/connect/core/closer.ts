/** Ends a circuit, in whichever phase it is. Every write that may have run gets its `INDOUBT` before the front is told. */

import type { Host } from '../watch/host.ts';
import type { Watcher } from '../watch/watch.ts';
import { ENDS, type End } from './lifecycle.ts';
import type { Link } from './link.ts';
import type { Receiver } from './receiver.ts';
import type { RequestReader } from './request-reader.ts';
import type { CircuitState } from './state.ts';
import { answerAtClose, loseTransaction } from './unanswered.ts';

interface Parts extends CircuitState, Watcher {
  readonly reader: RequestReader;
  readonly receiver: Receiver;
  readonly dialer: { stopWaiting(): void };
  readonly mover: { stop(): void };
  readonly losses: {
    readonly lostHost: Host | null;
    lose(link: Link, reason: null, hasGap: false): void;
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
    const { life, link, party, losses } = circuit;
    if (life.hasEnded) return;
    const gapAt = end === 'gap' ? losses.lostHost : null;
    if (link !== null && ENDS[end].sparesLink && life.phase === 'open') this.spare(link);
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

  /** Puts the link into the pool, unless a reply or an invalidation may still come that is meant for this program. */
  private spare(link: Link): void {
    const { upstream, queue, tracking, settings } = this.circuit;
    if (upstream.pool === null || queue.sentCount > 0 || tracking.isReceiver || !link.isReusable) return;
    upstream.pool.add(link.host, link.release(), settings);
  }

  private leaveNodes(): void {
    const { circuit } = this;
    const { link, losses } = circuit;
    link?.close();
    circuit.overlap?.old?.close();
    circuit.overlap = null;
    circuit.dialer.stopWaiting();
    circuit.mover.stop();
    if (link !== null && link.openedAt >= 0) losses.lose(link, null, false);
    losses.decide(null);
    circuit.link = null;
    circuit.tracking.onClose();
    circuit.upstream.watch.leave(circuit);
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
