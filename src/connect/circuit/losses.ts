/**
 * Handles the end of a circuit's upstream connection: the fate of its requests, and of the state that no other upstream
 * connection can have.
 */

import type { MoveReason } from '../core/front.ts';
import type { End } from '../core/lifecycle.ts';
import type { Move } from '../core/move.ts';
import type { Receiver } from '../core/receiver.ts';
import type { Request } from '../core/request.ts';
import { Resolution } from '../core/resolution.ts';
import { step } from '../core/restore.ts';
import type { CircuitState } from '../core/state.ts';
import { type Loss, loseTransaction, settle } from '../core/unanswered.ts';
import { SilenceError, type Step, type UpstreamConnection } from '../core/upstream-connection.ts';
import type { Host } from '../health/host.ts';
import { encode } from '../wire/values.ts';

interface Parts extends CircuitState {
  readonly receiver: Receiver;
  readonly dialer: { retry(failed: Host, error: Error | null): void };
  readonly mover: { readonly move: Move | null; stop(): void };
  readonly abandonment: { noteOutage(): void };
  readonly closer: { close(end: End, error?: Error | null): void };
}

/** The requests of a lost upstream connection that wait for a node's verdicts. */
interface Undecided {
  readonly resolution: Resolution;
  /** True for a subscriber that is closed after a gap, but first learns what has become of its writes. */
  readonly closesAfterwards: boolean;
}

export class Losses {
  /** When the last open upstream connection has ended, at which host, and why. */
  lostAt = Number.NEGATIVE_INFINITY;
  lostHost: Host | null = null;
  reason: MoveReason | null = null;
  /**
   * - `open`: the subscriber has missed messages, unless its next node replays them.
   * - `untold`: it may have missed some, and its front learns of that when it is subscribed again.
   */
  private gap: 'none' | 'open' | 'untold' = 'none';
  private undecided: Undecided | null = null;
  /** The session of a subscriber's upstream connection that has fallen silent. Its node may not know that it is closed. */
  private forsaken: string | null = null;
  private readonly circuit: Parts;

  constructor(circuit: Parts) {
    this.circuit = circuit;
  }

  get isResolving(): boolean {
    return this.undecided !== null;
  }

  /** Handles the close of the circuit's own upstream connection, and goes on to the next one. */
  onClose(upstream: UpstreamConnection): void {
    const { circuit } = this;
    const { choice, life, mover, closer } = circuit;
    const { error, host } = upstream;
    const isUnblocked = life.hasHungUp && upstream.blocker !== null;
    const reason =
      mover.move?.reason ?? (error instanceof SilenceError ? 'gone' : upstream.isSettled ? 'stopping' : 'broken');
    if (mover.move === null) host.question();
    if (upstream.hasWorked) choice.startOver();
    else choice.noteFailure(host);
    circuit.overlap?.startOver();
    if (upstream.openedAt >= 0) this.lose(upstream, reason, true);
    else this.detach();
    if (circuit.output.isTorn) closer.close('torn');
    else if (isUnblocked) closer.close('unblocked');
    else circuit.dialer.retry(host, error);
  }

  private detach(): void {
    const { circuit } = this;
    circuit.upstream = null;
    circuit.mover.stop();
    if (!circuit.life.hasEnded) circuit.life.moveTo('waiting');
  }

  /** Leaves an open upstream connection, and decides its requests unless a node must be asked about them. */
  lose(upstream: UpstreamConnection, reason: MoveReason | null, hasGap: boolean): void {
    const { circuit } = this;
    const { queue, settings, ports, life, receiver, options } = circuit;
    const { hasEnded } = life;
    this.detach();
    [this.reason, this.lostAt, this.lostHost] = [reason, ports.now(), upstream.host];
    const sent = queue.rewind();
    if (sent.length > 0 && !upstream.isSettled) circuit.abandonment.noteOutage();
    const resolution = upstream.isSettled || hasEnded || circuit.output.isTorn ? null : Resolution.of(sent, ports);
    const isForsaken = reason === 'gone' && settings.subscribed > 0 && resolution === null;
    this.forsaken = isForsaken ? upstream.session.current.token : null;
    if (settings.watch === 'active') settings.watch = 'lost';
    circuit.confirmations.onLoss();
    receiver.onLoss();
    if (!hasEnded) ports.soon(() => circuit.front.onLoss?.());
    // A program that closes the receiver of its invalidations knows that.
    if (!hasEnded || !(life.hasHungUp || receiver.hasQuit)) circuit.tracking.onLoss();
    const isInterrupted = hasGap && settings.isListening && !hasEnded;
    if (isInterrupted && this.mayResume && this.gap === 'none') this.gap = 'open';
    const isGap = isInterrupted && !this.mayResume;
    const closesAfterwards = isGap && resolution !== null && options.afterGap === 'close';
    if (resolution === null) this.answer(sent, null, upstream.isSettled);
    else this.undecided = { resolution, closesAfterwards };
    if (isGap && !closesAfterwards) this.onGap(null);
  }

  private get mayResume(): boolean {
    const { heard, settings, options } = this.circuit;
    return heard.position !== null && !settings.isMonitor && options.afterGap !== 'forget';
  }

  /** Handles a subscriber's old upstream connection that has closed before the new one had taken over. */
  onOverlapFailed(): void {
    if (this.mayResume) this.gap = 'open';
    else this.onGap(null);
  }

  /** Handles a node's reply to `DYNAMO RESUME`, which precedes the messages that it replays. */
  onResumed(upstream: UpstreamConnection, isYoung = false): void {
    if (this.gap !== 'open' || upstream.resumption === 'complete') return;
    if (isYoung && this.circuit.choice.hasOtherThan(upstream.host)) {
      upstream.close(new Error('the node has started too recently to have the missed messages'));
      return;
    }
    this.gap = 'none';
    this.onGap(null);
  }

  /** Handles an upstream connection that has got all of the program's state. */
  onOpen(upstream: UpstreamConnection): void {
    const { ports, front, settings } = this.circuit;
    if (settings.subscribed > 0) this.onResumed(upstream);
    if (this.gap === 'untold') ports.soon(() => front.onGap?.());
    this.gap = 'none';
  }

  /** Asks the node of a new upstream connection for the verdicts that are due, and then calls back. */
  resolve(upstream: UpstreamConnection, then: () => void): void {
    const { health } = this.circuit.backend;
    const isOffered = () => health.findings.good.some((host) => host !== upstream.host && host.sessions);
    const steps = this.undecided?.resolution.stepsFor(upstream, isOffered, (verdicts) => this.decide(verdicts));
    if (upstream.phase !== 'closed') upstream.ask(steps ?? this.stepsToForsake(upstream), then);
  }

  /**
   * Ends the session of a silent upstream connection, because its subscriptions would go on counting. That is needed only
   * if the cluster still hears its node.
   */
  private stepsToForsake({ session, host }: UpstreamConnection): Step[] {
    const token = this.forsaken;
    if (token === null || session.current.token === null || host.report?.lost.includes(this.lostHost!.id)) return [];
    return [step(['DYNAMO', 'RESOLVE', token, '1', '0', encode(['PING']).toString('latin1')], () => true)];
  }

  giveUpIfOverdue(): void {
    if (this.undecided?.resolution.isOverdue) this.decide(null);
  }

  /** Ends the wait for verdicts, if there is one. With null the requests are decided without any. */
  decide(verdicts: Loss['verdicts']): void {
    const { undecided } = this;
    if (undecided === null) return;
    this.undecided = null;
    this.answer(undecided.resolution.sent, verdicts, false);
    if (undecided.closesAfterwards) this.onGap(null);
  }

  /** Answers those requests of a lost upstream connection that are not sent again. */
  private answer(sent: readonly Request[], verdicts: Loss['verdicts'], isSettled: boolean): void {
    const { queue, settings, options, ports, front, output, receiver, life } = this.circuit;
    const lackedSession = options.sessions && this.lostHost!.hasSuspendedSessions;
    const loss = { verdicts, isSettled, resends: options.resends, hasEnded: life.hasEnded, lackedSession };
    const { doubts, cut } = settle(sent, loss);
    const tooLarge = settings.transaction?.queued === null ? settings.transaction : null;
    for (const lost of [cut, tooLarge]) if (lost !== null) loseTransaction(lost, queue.all());
    if (doubts > 0) ports.soon(() => front.onDoubts?.(doubts));
    if (!output.isTorn) receiver.answerLocals();
  }

  /** Handles the loss of messages, or with an error the loss of a subscription or of the tracking. */
  onGap(error: Error | null): void {
    const { options, closer, ports, front, upstream, settings } = this.circuit;
    if (options.afterGap === 'close') closer.close(error === null ? 'gap' : 'refused', error);
    else if (error !== null) ports.soon(() => front.onWarning?.(error));
    else if (options.afterGap === 'forget' && upstream === null) settings.forgetSubscriptions();
    else if (upstream?.phase === 'open') ports.soon(() => front.onGap?.());
    else this.gap = 'untold';
  }
}
