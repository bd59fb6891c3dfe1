/**
 * Chooses the moment at which a party's subscribers are closed after a gap in their messages. Some programs, such as
 * Celery, then give up all their connections without reading them. An item that a blocking pop delivered at that moment
 * would be lost. So the pops that have lost their node first get their verdicts, the program gets time to read them,
 * and the next pop of each of those circuits waits until the program has had time to close it. That time begins when
 * the pop arrives, because a busy program may look at its subscriber only then.
 */
import type { Ports, Timer } from '../wire/ports.ts';
import type { Host } from './host.ts';

/** A circuit that loses its upstream connection within this many ms of a subscriber has met the same failure. */
const SAME_FAILURE_MS = 500;
/** The program gets this many ms to read its items, and then this many to close its connections. */
const READ_MS = 100;
export const CLOSE_MS = 1000;

/** A circuit that has sent a blocking pop. */
export interface Popper {
  /** When it has last lost an upstream connection. */
  readonly lostAt: number;
  /** True while it waits for verdicts. */
  readonly isResolving: boolean;
  readonly upstream: { readonly host: Host } | null;
  wake(): void;
}

export class GapNotices {
  readonly poppers = new Set<Popper>();
  /** When the first and the last of the `failed` hosts have caused a gap. The first is infinite without any. */
  private firstAt = Number.POSITIVE_INFINITY;
  private lastAt = 0;
  /** When the program has first learned of the last failure. */
  private noticedAt = Number.NEGATIVE_INFINITY;
  private readonly failed = new Set<Host>();
  private readonly due: (() => void)[] = [];
  /**
   * The circuits that have sent no pop since a notice, each with the timer of its pause, or null before its next pop.
   */
  private readonly pauses = new WeakMap<Popper, Timer | null>();

  /** Calls `notice` when the program may learn of a gap at this host. */
  tell(host: Host, ports: Ports, notice: () => void): void {
    if (this.poppers.size === 0 || (this.failed.has(host) && this.noticedAt >= this.lastAt)) {
      notice();
      return;
    }
    this.due.push(notice);
    if (this.failed.has(host)) return;
    this.lastAt = ports.now();
    if (this.failed.add(host).size > 1) return;
    this.firstAt = ports.now();
    this.look(ports, false);
  }

  /** Returns true if the circuit's next pop must wait. The circuit is woken when that may have changed. */
  holds(popper: Popper, ports: Ports): boolean {
    const { pauses } = this;
    const resume = () => pauses.delete(popper) && popper.wake();
    if (pauses.get(popper) === null) pauses.set(popper, ports.after(CLOSE_MS, resume));
    return pauses.has(popper) || this.hasMetFailure(popper);
  }

  private hasMetFailure({ lostAt }: Popper): boolean {
    return lostAt >= this.firstAt - SAME_FAILURE_MS && lostAt <= this.lastAt + SAME_FAILURE_MS;
  }

  private owePause(popper: Popper): void {
    this.pauses.get(popper)?.cancel();
    this.pauses.set(popper, null);
    popper.wake();
  }

  /** @param wasSettled true if no pop could deliver an item at the last look */
  private look(ports: Ports, wasSettled: boolean): void {
    const { poppers, due, failed } = this;
    const now = ports.now();
    const mayFail = ({ upstream, lostAt }: Popper) =>
      upstream !== null && failed.has(upstream.host) && lostAt < this.firstAt && now < this.lastAt + SAME_FAILURE_MS;
    const isSettled = ![...poppers].some(
      (popper) => (popper.isResolving && this.hasMetFailure(popper)) || mayFail(popper),
    );
    if (due.length > 0 && isSettled && wasSettled) {
      this.noticedAt = now;
      for (const notice of due.splice(0)) notice();
      for (const popper of poppers) if (this.hasMetFailure(popper)) this.owePause(popper);
    }
    if (due.length > 0 || now < this.noticedAt + CLOSE_MS) {
      ports.after(READ_MS, () => this.look(ports, isSettled));
      return;
    }
    this.firstAt = Number.POSITIVE_INFINITY;
    failed.clear();
    for (const popper of poppers) popper.wake();
  }
}
