/**
 * A node's counters and timings. They are built first, because the output, the settings and the server all use them.
 */
import type { Config } from '../../config/config.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import { Delays } from './delays.ts';
import { History } from './history.ts';
import { Sla } from './sla.ts';
import { Stats } from './stats.ts';

export interface Meters {
  readonly stats: Stats;
  /** Counts requests by how long they took. */
  readonly sla: Sla;
  readonly delays: Delays;
  /** The list of notable events that operators see in `INFO events`. */
  readonly history: History;
}

export function buildMeters(config: Config, clock: Clock, log: Log): Meters {
  const monotonic = () => clock.monotonic();
  const stats = new Stats(clock, config);
  return {
    stats,
    sla: new Sla(monotonic, () => stats.commands),
    delays: new Delays(monotonic),
    history: new History(clock, log),
  };
}
