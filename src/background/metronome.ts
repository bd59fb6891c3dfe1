/**
 * Runs all periodic work of a node from one timer, and slows that timer down while the node is idle. Waking a process
 * costs far more than the checks that it then makes, and a dozen independent timers would wake it 250 times a second.
 *
 * The metronome beats every `BEAT_MS`. When nothing has stirred it for a while, it *dozes* and beats every `DOZE_MS`,
 * which is also the interval of heartbeats. Periodic work with a shorter period then runs once per beat. Whatever needs
 * that work on time must call `stir`: replies to clients, messages between nodes, and a heartbeat without a response.
 */
import type { Beacon } from '../ports/beacon.ts';
import { type Clock, DOZE_MS, type Timer, type Timers } from '../ports/clock.ts';

export const BEAT_MS = 20;
/** The metronome dozes after this many beats without a stir. */
export const AWAKE_BEATS = 10;
/** A timer of the system may fire this many ms early. */
const EARLY_MS = 1;

interface Periodic {
  readonly ms: number;
  readonly run: () => void;
  /** When it runs next, on the clock of `position`. */
  dueAt: number;
}

export class Metronome implements Timers {
  isDozing = false;
  private readonly clock: Clock;
  private readonly timers: Timers;
  private readonly beacon: Pick<Beacon, 'setDozing'>;
  private readonly all = new Set<Periodic>();
  /**
   * Aligns the beats with the wall clock. The nodes of a cluster then exchange their heartbeats at the same moment, and
   * sleep undisturbed in between.
   */
  private readonly offsetMs: number;
  private calmBeats = 0;
  private timer: Timer | null = null;

  constructor(clock: Clock, timers: Timers, beacon: Pick<Beacon, 'setDozing'>) {
    this.clock = clock;
    this.timers = timers;
    this.beacon = beacon;
    this.offsetMs = (clock.now() - clock.monotonic()) % DOZE_MS;
  }

  after(ms: number, run: () => void): Timer {
    return this.timers.after(ms, run);
  }

  endOfTick(run: () => void): void {
    this.timers.endOfTick(run);
  }

  /** Runs `run` every `ms` on average. Each run waits for the next beat. */
  every(ms: number, run: () => void): Timer {
    const grid = Math.min(ms, DOZE_MS);
    const periodic = { ms, run, dueAt: Math.ceil((this.position() + ms) / grid) * grid };
    this.all.add(periodic);
    if (this.timer === null) this.planBeat();
    return {
      cancel: () => {
        this.all.delete(periodic);
        if (this.all.size === 0) this.planBeat();
      },
    };
  }

  stir(): void {
    this.calmBeats = 0;
    if (!this.isDozing) return;
    this.setDozing(false);
    this.planBeat();
  }

  private position(): number {
    return this.clock.monotonic() + this.offsetMs + EARLY_MS;
  }

  private setDozing(isDozing: boolean): void {
    this.isDozing = isDozing;
    this.beacon.setDozing(isDozing);
  }

  private planBeat(): void {
    const ms = this.isDozing ? DOZE_MS : BEAT_MS;
    const position = this.position();
    const waitMs = (Math.floor(position / ms) + 1) * ms - position + EARLY_MS;
    this.timer?.cancel();
    this.timer = this.all.size === 0 ? null : this.timers.after(Math.ceil(waitMs), this.beat);
  }

  private readonly beat = (): void => {
    const position = this.position();
    this.timer = null;
    // The pace is settled first, because the periodic work reads it, and may stir the metronome.
    if (++this.calmBeats === AWAKE_BEATS) this.setDozing(true);
    this.planBeat();
    for (const periodic of this.all) {
      if (position < periodic.dueAt) continue;
      // As with the system's timers, missed runs are not made up for.
      periodic.dueAt += periodic.ms * (1 + Math.floor((position - periodic.dueAt) / periodic.ms));
      periodic.run();
    }
  };
}
