/**
 * Makes a circuit leave its upstream connection when the probes' findings call for that, and ends a subscriber's
 * overlap.
 */

import type { MoveReason } from '../core/front.ts';
import { Move, type PlannedReason, reasonToMove } from '../core/move.ts';
import { Overlap } from '../core/overlap.ts';
import type { Receiver } from '../core/receiver.ts';
import type { CircuitState } from '../core/state.ts';
import { SilenceError, type UpstreamConnection } from '../core/upstream-connection.ts';
import type { Findings } from '../health/health-checker.ts';
import { SILENT_MS } from '../health/host-health.ts';
import type { Timer } from '../wire/ports.ts';

/** A subscriber's old upstream connection stays for this many ms after the new one has subscribed. */
const OVERLAP_MS = 250;

interface Parts extends CircuitState {
  readonly dialer: { dial(): void; open(upstream: UpstreamConnection): void };
  readonly losses: {
    lose(upstream: UpstreamConnection, reason: MoveReason, hasGap: boolean): void;
    onOverlapFailed(): void;
  };
  readonly receiver: Pick<Receiver, 'passMessage'>;
  advance(): void;
}

export class Mover {
  /** The planned move, which exists in the phase `moving`. */
  move: Move | null = null;
  /** True while the program is slow to read. */
  isPaused = false;
  private overlapTimer: Timer | null = null;
  private readonly circuit: Parts;

  constructor(circuit: Parts) {
    this.circuit = circuit;
  }

  /**
   * Pauses or resumes the upstream connection. One that must be left is read to its end, because its node will not
   * wait.
   */
  regulate(): void {
    const { upstream, settings } = this.circuit;
    const isLeft = this.move !== null && (this.move.reason !== 'better' || settings.isListening);
    upstream?.setPaused(this.isPaused && upstream.phase === 'open' && !isLeft);
  }

  review(findings: Findings): void {
    const { circuit } = this;
    const { upstream, ports, options, choice, party } = circuit;
    if (circuit.overlap?.isOver(ports.now())) circuit.overlap = null;
    if (upstream === null || upstream.phase === 'closed') return;
    const { host } = upstream;
    upstream.session.onProbed();
    if (upstream.hasHeard || this.isPaused) [upstream.hasHeard, upstream.heardAt] = [false, ports.now()];
    // Before it is open, an upstream connection has none of the program's requests.
    const isStuck = upstream.openedAt < 0 && host.silentMs >= SILENT_MS && findings.good.length > 0;
    if (findings.healthOf(host, options.silenceMs) === 'gone' || isStuck || upstream.heardAt < host.socketsLostAt)
      upstream.close(new SilenceError('the node does not answer'));
    else if (upstream.phase === 'open' && this.move?.reason !== 'stopping')
      this.plan(
        upstream,
        reasonToMove(circuit, upstream, findings, choice.destinationOf(host, findings), party.movesTogether),
      );
  }

  /** Begins a move, changes its reason, or with null calls it off. */
  private plan(upstream: UpstreamConnection, reason: PlannedReason | null): void {
    const { circuit, move } = this;
    if (reason === (move?.reason ?? null)) return;
    if (move === null || reason === null) circuit.life.moveTo(reason === null ? 'open' : 'moving');
    move?.cancel();
    this.move = reason && new Move(reason, circuit, upstream, () => circuit.advance());
    this.regulate();
    circuit.wake();
  }

  /** Takes the next step of a planned move, if there is one. */
  advance(): void {
    if (this.move === null) return;
    const { circuit } = this;
    const { step, reason } = this.move;
    const { settings } = circuit;
    const upstream = circuit.upstream!;
    if (step === 'hang up') upstream.hangUp();
    if (step !== 'leave') return;
    const overlaps = settings.subscribed > 0 && !settings.isMonitor && reason !== 'unwell';
    if (overlaps) {
      upstream.phase = 'leaving';
      // Only a blocked command can lack its reply, which the old upstream connection gives before it closes, if at all.
      upstream.isSettled = true;
      circuit.overlap = new Overlap(upstream);
    } else upstream.close();
    circuit.choice.startOver();
    circuit.losses.lose(upstream, reason, !overlaps);
    circuit.dialer.dial();
  }

  /** Forgets what belongs to an upstream connection that the circuit no longer has. */
  stop(): void {
    this.move?.cancel();
    this.overlapTimer?.cancel();
    this.move = this.overlapTimer = null;
  }

  /**
   * Notes that every node knows of the new upstream connection's subscriptions. The old upstream connection still gets
   * what was published before.
   */
  beginOverlap(upstream: UpstreamConnection): void {
    const overlap = this.circuit.overlap!;
    upstream.phase = 'overlapping';
    this.overlapTimer = this.circuit.ports.after(OVERLAP_MS, () => {
      overlap.isComplete = true;
      overlap.old?.hangUp();
    });
  }

  /** Handles the close of a subscriber's old upstream connection. */
  endOverlap(overlap: Overlap, old: UpstreamConnection): void {
    const { upstream, receiver, heard, ports, dialer, losses } = this.circuit;
    for (const { label, message } of overlap.end(ports.now())) receiver.passMessage(label, message);
    if (upstream?.position) heard.onPosition(upstream.position, ports);
    const isWhole = overlap.isComplete && old.error === null && upstream?.phase === 'overlapping';
    if (!isWhole) losses.onOverlapFailed();
    if (upstream?.phase === 'overlapping') dialer.open(upstream);
  }
}
