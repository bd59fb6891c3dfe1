/** Leads a circuit from `waiting` to `open`: chooses a host, waits for its turn there, and gives the new link its state. */

import type { Host } from '../watch/host.ts';
import type { Findings } from '../watch/watch.ts';
import type { Timer } from '../wire/ports.ts';
import { NodeError } from '../wire/values.ts';
import type { MoveReason } from './front.ts';
import type { End } from './lifecycle.ts';
import { Link, type LinkListener, type Step } from './link.ts';
import type { Request } from './request.ts';
import { isRefusal, restore, step, unmark } from './restore.ts';
import type { Sender } from './sender.ts';
import type { CircuitState } from './state.ts';

/** The longest wait while the probes have not found enough, in ms. */
const CHOOSE_MS = 20;
/** The pause after all hosts have refused this circuit alone is a share of its time without a link, within these ms. */
const PAUSE = { share: 1 / 8, leastMs: 100, mostMs: 1000 };

interface Parts extends CircuitState, LinkListener {
  readonly sender: Sender;
  readonly mover: { regulate(): void; beginOverlap(link: Link): void };
  readonly losses: {
    readonly reason: MoveReason | null;
    resolve(link: Link, then: () => void): void;
    giveUpIfOverdue(): void;
    onGap(error: Error): void;
  };
  readonly closer: { close(end: End, error?: Error | null): void };
  advance(): void;
}

/** What a circuit without a link waits for. */
type Wait = { readonly on: 'probes' | 'pause'; readonly timer: Timer } | { readonly on: 'turn'; readonly host: Host };

export class Dialer {
  private wait: Wait | null = null;
  private readonly circuit: Parts;

  constructor(circuit: Parts) {
    this.circuit = circuit;
  }

  /** The host of the circuit's link, or the one at which it waits for its turn. */
  get host(): Host | undefined {
    return this.circuit.link?.host ?? (this.wait?.on === 'turn' ? this.wait.host : undefined);
  }

  /** True if the circuit lacks an open link because no node accepts one. */
  get isInOutage(): boolean {
    const { life, choice } = this.circuit;
    if (life.phase !== 'waiting' && life.phase !== 'connecting') return false;
    return choice.hasTriedAll || (this.wait?.on === 'turn' && this.wait.host.dials.isDown);
  }

  dial(): void {
    const { circuit } = this;
    const { life, choice, tracking, ports, upstream } = circuit;
    if (life.phase !== 'waiting') return;
    const host = choice.choose(tracking.receiverHost);
    // A circuit that stays with its host keeps its place in the queue.
    if (host !== this.host) this.stopWaiting();
    if (host === null) {
      this.wait = { on: 'probes', timer: ports.after(CHOOSE_MS, () => this.dial()) };
      return;
    }
    const idle = upstream.pool?.take(host) ?? null;
    if (idle === null && !host.dials.admits(this, !!circuit.overlap?.old && circuit.queue.isEmpty)) {
      this.wait = { on: 'turn', host };
      return;
    }
    this.stopWaiting();
    life.moveTo('connecting');
    circuit.link = new Link(host, ports, circuit, idle);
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

  /** Tries the next host after a link has ended or a dial has failed, or ends the circuit if nothing is left to try. */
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

  /** Gives a link whose socket has opened the state of the program's connection. */
  prepare(link: Link): void {
    const { settings, tracking, life, upstream, sender, options, losses, overlap } = this.circuit;
    if (life.hasBeenOpen) link.loaded = new Set();
    const restoration = {
      settings,
      scripts: upstream.scripts,
      bytesOf: (request: Request) => sender.withScript(link, request) ?? request.bytes,
      overlaps: !!overlap?.old,
      needsId: tracking.hasToldId,
      onDenied: (error: Error) => losses.onGap(error),
      // A circuit's first link opens its session behind the program's own login.
      opensSession: options.sessions && life.hasBeenOpen,
      resolve: (then: () => void) => losses.resolve(link, then),
    };
    link.ask(this.firstSteps(link), () => restore(link, restoration, () => this.onRestored(link)));
  }

  /** Returns the hidden commands that a link needs before any login. */
  private firstSteps(link: Link): Step[] {
    const { options, admission } = this.circuit;
    const steps = options.showsCertificate && !link.isReused ? [step(['RESET'])] : [];
    // Only a reply shows that a host which has failed accepts connections again.
    if (link.isTrial) steps.push(step(['PING'], () => true));
    return steps.concat(admission.steps());
  }

  private onRestored(link: Link): void {
    const { circuit } = this;
    const { login } = circuit.settings;
    if (link !== circuit.link) return;
    if (login !== null) circuit.upstream.watch.offerLogin(login);
    if (circuit.overlap?.old) circuit.mover.beginOverlap(link);
    else this.open(link);
  }

  /** Lets a restored link take requests. Any older link of its subscriber must have closed. */
  open(link: Link): void {
    const { circuit } = this;
    const { life, ports, losses } = circuit;
    unmark(link, () => {
      const { reason } = losses;
      life.moveTo('open');
      link.phase = 'open';
      link.watch = circuit.settings.watch;
      link.openedAt = ports.now();
      circuit.mover.regulate();
      circuit.tracking.wakeSenders();
      ports.soon(() => {
        if (link === circuit.link) circuit.front.onLink?.(link.host.address, reason);
      });
    });
  }
}

/** Returns true if waiting can't help, because the nodes refuse the program's login or one of its settings. */
function isFinal(error: Error | null): boolean {
  return (
    error instanceof NodeError && ['WRONGPASS', 'NOPERM', 'NOAUTH', 'DENIED'].some((code) => isRefusal(error, code))
  );
}
