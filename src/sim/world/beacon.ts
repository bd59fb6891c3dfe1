/**
 * The beacon of a simulated process. It runs the real `BeaconLoop` on the world's time, which goes on while the process
 * is busy. The loop runs only then: a process that is not blocked has nothing to signal, and the checks would cost
 * time.
 */
import {
  type Beacon,
  BeaconLoop,
  type BeaconPlan,
  CELL_COUNT,
  COVERED_MS,
  IS_DOZING,
  PULSED_AT,
} from '../../ports/beacon.ts';
import type { Clock, Timers } from '../../ports/clock.ts';
import { PausableTime } from '../../ports/pausable-time.ts';
import type { SimNetwork } from './network.ts';
import type { SeededRandom } from './random.ts';
import { SimSockets } from './transport.ts';

export class SimBeacon implements Beacon {
  /** False for a beacon that can't reach anybody, although it runs. */
  isHeard = true;
  private readonly cells = new Int32Array(CELL_COUNT);
  private readonly time: PausableTime;
  private readonly loop: BeaconLoop;
  private plan: BeaconPlan = { limitMs: 0, tls: null, targets: [] };
  private stopLoop = () => {};

  constructor(network: SimNetwork, host: string, world: Clock & Timers, random: SeededRandom) {
    this.time = new PausableTime(world);
    this.loop = new BeaconLoop(this.cells, new SimSockets(network, host, this.time, random), this.time);
    this.pulse();
  }

  setPlan(plan: BeaconPlan): void {
    this.plan = plan;
    this.loop.setPlan(this.isHeard ? plan : { ...plan, targets: [] });
  }

  pulse(): void {
    this.cells[PULSED_AT] = this.time.monotonic();
  }

  setDozing(isDozing: boolean): void {
    this.pulse();
    this.cells[IS_DOZING] = isDozing ? 1 : 0;
  }

  takeCoveredMs(): number {
    return Atomics.exchange(this.cells, COVERED_MS, 0);
  }

  /** The main thread is blocked from now on. */
  run(): void {
    this.setPlan(this.plan);
    this.stopLoop = this.loop.start(this.time);
  }

  /** The main thread continues, or the whole process stops. */
  halt(): void {
    this.stopLoop();
  }

  stop(): void {
    this.halt();
    this.time.kill();
  }
}
