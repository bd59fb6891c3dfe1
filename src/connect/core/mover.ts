/** Makes a circuit leave its link when the probes' findings call for that, and ends a subscriber's overlap. */

import { SILENT_MS } from '../watch/verdicts.ts';
import type { Findings } from '../watch/watch.ts';
import type { Timer } from '../wire/ports.ts';
import type { MoveReason } from './front.ts';
import { type Link, SilenceError } from './link.ts';
import { Move, type PlannedReason, reasonToMove } from './move.ts';
import { Overlap } from './overlap.ts';
import type { CircuitState } from './state.ts';

/** A subscriber's old link stays for this many ms after the new one has subscribed. */
const OVERLAP_MS = 250;

interface Parts extends CircuitState {
  readonly dialer: { dial(): void; open(link: Link): void };
  readonly losses: { lose(link: Link, reason: MoveReason, hasGap: boolean): void; onGap(error: null): void };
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

  /** Pauses or resumes the link. One that must be left is read to its end, because its node will not wait. */
  regulate(): void {
    const { link, settings } = this.circuit;
    const isLeft = this.move !== null && (this.move.reason !== 'better' || settings.isListening);
    link?.setPaused(this.isPaused && link.phase === 'open' && !isLeft);
  }

  review(findings: Findings): void {
    const { circuit } = this;
    const { link, ports, options, choice, party } = circuit;
    if (circuit.overlap?.isOver(ports.now())) circuit.overlap = null;
    if (link === null || link.phase === 'closed') return;
    const { host } = link;
    if (link.hasHeard || this.isPaused) [link.hasHeard, link.heardAt] = [false, ports.now()];
    // Before it is open, a link has none of the program's requests.
    const isStuck = link.openedAt < 0 && host.silentMs >= SILENT_MS && findings.good.length > 0;
    if (findings.verdictOn(host, options.silenceMs) === 'gone' || isStuck || link.heardAt < host.socketsLostAt)
      link.close(new SilenceError('the node does not answer'));
    else if (link.phase === 'open' && this.move?.reason !== 'stopping')
      this.plan(link, reasonToMove(circuit, link, findings, choice.homeOf(findings), party.movesTogether));
  }

  /** Begins a move, changes its reason, or with null calls it off. */
  private plan(link: Link, reason: PlannedReason | null): void {
    const { circuit, move } = this;
    if (reason === (move?.reason ?? null)) return;
    if (move === null || reason === null) circuit.life.moveTo(reason === null ? 'open' : 'moving');
    move?.cancel();
    this.move = reason && new Move(reason, circuit, link, () => circuit.advance());
    this.regulate();
    circuit.wake();
  }

  /** Takes the next step of a planned move, if there is one. */
  advance(): void {
    if (this.move === null) return;
    const { circuit } = this;
    const { step, reason } = this.move;
    const { settings } = circuit;
    const link = circuit.link!;
    if (step === 'hang up') link.hangUp();
    if (step !== 'leave') return;
    const overlaps = settings.subscribed > 0 && !settings.isMonitor && reason !== 'unwell';
    if (overlaps) {
      link.phase = 'leaving';
      // Only a blocked command can lack its reply, which the old link gives before it closes, if at all.
      link.isSettled = true;
      circuit.overlap = new Overlap(link);
    } else link.close();
    circuit.choice.startOver();
    circuit.losses.lose(link, reason, !overlaps);
    circuit.dialer.dial();
  }

  /** Forgets what belongs to a link that the circuit no longer has. */
  stop(): void {
    this.move?.cancel();
    this.overlapTimer?.cancel();
    this.move = this.overlapTimer = null;
  }

  /** Notes that every node knows of the new link's subscriptions. The old link still gets what was published before. */
  beginOverlap(link: Link): void {
    const overlap = this.circuit.overlap!;
    link.phase = 'overlapping';
    this.overlapTimer = this.circuit.ports.after(OVERLAP_MS, () => {
      overlap.isComplete = true;
      overlap.old?.hangUp();
    });
  }

  /** Handles the close of a subscriber's old link. */
  endOverlap(overlap: Overlap, old: Link): void {
    const { link, output, ports, dialer, losses } = this.circuit;
    for (const message of overlap.end(ports.now())) output.pass(message);
    const isWhole = overlap.isComplete && old.error === null && link?.phase === 'overlapping';
    if (link?.phase === 'overlapping') dialer.open(link);
    if (!isWhole) losses.onGap(null);
  }
}
