/**
 * A node's counters and timings. They are built first, because the output, the settings and the server all use them.
 */

import type { Config } from '../../config/config.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Host } from '../../ports/host.ts';
import type { Log } from '../../ports/log.ts';
import { BusyShare } from './busy-share.ts';
import { Delays } from './delays.ts';
import { History } from './history.ts';
import { Sla } from './sla.ts';
import { SlowRequests } from './slow-requests.ts';
import { Stats } from './stats.ts';

export interface Meters {
  readonly stats: Stats;
  /** Counts requests by how long they took. */
  readonly sla: Sla;
  readonly delays: Delays;
  readonly slowRequests: SlowRequests;
  readonly busy: BusyShare;
  /** The list of notable events that operators see in `INFO events`. */
  readonly history: History;
}

export function buildMeters(config: Config, clock: Clock, log: Log, host: Host): Meters {
  const monotonic = () => clock.monotonic();
  const stats = new Stats(clock, config);
  const delays = new Delays(monotonic);
  return {
    stats,
    sla: new Sla(monotonic, () => stats.commands),
    delays,
    slowRequests: new SlowRequests(config, clock, delays),
    busy: new BusyShare(monotonic, () => host.busyMs()),
    history: new History(clock, log),
  };
}
