/**
 * Leads a circuit from `waiting` to `open`: chooses a host, waits for its turn there, and gives the new upstream
 * connection its state.
 */

import type { MoveReason } from '../core/front.ts';
import type { End } from '../core/lifecycle.ts';
import type { Request } from '../core/request.ts';
import { isRefusal, restore, step, unmark } from '../core/restore.ts';
import type { Sender } from '../core/sender.ts';
import type { CircuitState } from '../core/state.ts';
import { type Step, UpstreamConnection, type UpstreamListener } from '../core/upstream-connection.ts';
import type { Findings } from '../health/health-checker.ts';
import type { Host } from '../health/host.ts';
import type { Timer } from '../wire/ports.ts';
import { NodeError } from '../wire/values.ts';

/** The longest wait while the probes have not found enough, in ms. */
const CHOOSE_MS = 20;
/**
 * The pause after all hosts have refused this circuit alone is a share of its time without an upstream connection,
 * within these ms.
 */
const PAUSE = { share: 1 / 8, leastMs: 100, mostMs: 1000 };

interface Parts extends CircuitState, UpstreamListener {
  readonly sender: Sender;
  readonly mover: { regulate(): void; beginOverlap(upstream: UpstreamConnection): void };
  readonly losses: {
    readonly reason: MoveReason | null;
    resolve(upstream: UpstreamConnection, then: () => void): void;
    giveUpIfOverdue(): void;
    onResumed(upstream: UpstreamConnection, isYoung: boolean): void;
    onOpen(upstream: UpstreamConnection): void;
  };
  readonly closer: { close(end: End, error?: Error | null): void };
  advance(): void;
}

/** What a circuit without an upstream connection waits for. */
type Wait = { readonly on: 'probes' | 'pause'; readonly timer: Timer } | { readonly on: 'turn'; readonly host: Host };

export class Dialer {
  private wait: Wait | null = null;
  private readonly circuit: Parts;

  constructor(circuit: Parts) {
    this.circuit = circuit;
  }

  /** The host of the circuit's upstream connection, or the one at which it waits for its turn. */
  get host(): Host | undefined {
    return this.circuit.upstream?.host ?? (this.wait?.on === 'turn' ? this.wait.host : undefined);
  }

  /** True if the circuit lacks an open upstream connection because no node accepts one. */
  get isInOutage(): boolean {
    const { life, choice } = this.circuit;
    if (life.phase !== 'waiting' && life.phase !== 'connecting') return false;
    return choice.hasTriedAll || (this.wait?.on === 'turn' && this.wait.host.dials.isDown);
  }

  dial(): void {
    const { circuit } = this;
    const { life, choice, tracking, ports, backend } = circuit;
    if (life.phase !== 'waiting') return;
    const host = choice.choose(tracking.receiverHost);
    // A circuit that stays with its host keeps its place in the queue.
    if (host !== this.host) this.stopWaiting();
    if (host === null) {
      this.wait = { on: 'probes', timer: ports.after(CHOOSE_MS, () => this.dial()) };
      return;
    }
    const idle = backend.pool?.take(host) ?? null;
    if (idle === null && !host.dials.admits(this, !!circuit.overlap?.old && circuit.queue.isEmpty)) {
      this.wait = { on: 'turn', host };
      return;
    }
    this.stopWaiting();
    life.moveTo('connecting');
    circuit.upstream = new UpstreamConnection(host, ports, circuit, idle);
  }

  stopWaiting(): void {
    if (this.wait?.on === 'turn') this.wait.host.dials.leave(this);
    else this.wait?.timer.cancel();
    this.wait = null;
  }

  /** Chooses again if the findings may allow a better choice. */
  review({ good }: Findings): void {
    const { wait } = this;
    if (wait?.on === 'probes' || (wait?.on === 'turn' && good.length > 0 && !good.includes(wait.host))) this.dial();
  }

  /** Lets a subscriber that has waited behind the others go first, because it has a request now. */
  hurry(): void {
    if (this.wait?.on === 'turn') this.dial();
  }

  onTurn(): void {
    this.dial();
  }

  onSharedFailure(error: Error | null): void {
    if (this.wait?.on !== 'turn') return;
    const { host } = this.wait;
    this.circuit.choice.noteFailure(host);
    this.retry(host, error);
    this.circuit.advance();
  }

  /**
   * Tries the next host after an upstream connection has ended or a dial has failed, or ends the circuit if nothing is
   * left to try.
   */
  retry(failed: Host, error: Error | null): void {
    const { circuit } = this;
    const { choice, options, ports, life, losses, closer } = circuit;
    losses.giveUpIfOverdue();
    if (life.hasEnded) return;
    if (!choice.hasTriedAll) this.dial();
    else if (isFinal(error)) closer.close('refused', error);
    else if (choice.downMs >= options.patienceMs && !circuit.isResolving) closer.close('unreachable', error);
    // The host paces the dials of all circuits together.
    else if (failed.dials.isFailing) this.dial();
    else {
      const ms = Math.min(PAUSE.mostMs, Math.max(PAUSE.leastMs, PAUSE.share * choice.downMs));
      this.stopWaiting();
      this.wait = { on: 'pause', timer: ports.after(ms, () => this.dial()) };
    }
  }

  /** Gives an upstream connection whose socket has opened the state of the program's connection. */
  prepare(upstream: UpstreamConnection): void {
    const { settings, tracking, life, backend, sender, options, losses, overlap } = this.circuit;
    if (life.hasBeenOpen) upstream.loaded = new Set();
    const restoration = {
      settings,
      scripts: backend.scripts,
      bytesOf: (request: Request) => sender.rewritten(upstream, request) ?? request.bytes,
      overlaps: !!overlap?.old,
      needsId: tracking.hasToldId,
      heard: this.circuit.heard,
      onDenied: (error: Error) => this.circuit.onGap(error),
      onResumed: (isYoung: boolean) => losses.onResumed(upstream, isYoung),
      // A circuit's first upstream connection opens its session behind the program's own login.
      opensSession: options.sessions && life.hasBeenOpen,
      resolve: (then: () => void) => losses.resolve(upstream, then),
    };
    upstream.ask(this.firstSteps(upstream), () => restore(upstream, restoration, () => this.onRestored(upstream)));
  }

  /** Returns the hidden commands that an upstream connection needs before any login. */
  private firstSteps(upstream: UpstreamConnection): Step[] {
    const { options, admission } = this.circuit;
    const steps = options.showsCertificate && !upstream.isReused ? [step(['RESET'])] : [];
    // Only a reply shows that a host which has failed accepts connections again.
    if (upstream.isTrial) steps.push(step(['PING'], () => true));
    return steps.concat(admission.steps());
  }

  private onRestored(upstream: UpstreamConnection): void {
    const { circuit } = this;
    const { login } = circuit.settings;
    if (upstream !== circuit.upstream) return;
    if (login !== null) circuit.backend.health.offerLogin(login);
    if (circuit.overlap?.old) circuit.mover.beginOverlap(upstream);
    else this.open(upstream);
  }

  /**
   * Lets a restored upstream connection take requests. Any older upstream connection of its subscriber must have
   * closed.
   */
  open(upstream: UpstreamConnection): void {
    const { circuit } = this;
    const { life, ports, losses } = circuit;
    unmark(upstream, () => {
      const { reason } = losses;
      life.moveTo('open');
      upstream.phase = 'open';
      upstream.watch = circuit.settings.watch;
      upstream.openedAt = ports.now();
      circuit.mover.regulate();
      circuit.tracking.wakeSenders();
      ports.soon(() => {
        if (upstream === circuit.upstream) circuit.front.onUpstream?.(upstream.host.address, reason);
      });
      losses.onOpen(upstream);
    });
  }
}

/** Returns true if waiting can't help, because the nodes refuse the program's login or one of its settings. */
function isFinal(error: Error | null): boolean {
  return (
    error instanceof NodeError && ['WRONGPASS', 'NOPERM', 'NOAUTH', 'DENIED'].some((code) => isRefusal(error, code))
  );
}
