/**
 * Logs the failed TLS handshakes of a port, at a limited rate. A client with a bad certificate reconnects many times a
 * second, and anybody who reaches the port can fail a handshake, so a line for each would flood the log.
 *
 * The limit applies to each reason separately, so that a port scanner cannot hide an expired certificate.
 */
import type { Clock } from './clock.ts';
import type { Log } from './log.ts';

/** Within a period of this many ms, a reason is logged once for each host. */
export const HANDSHAKE_LOG_MS = 60_000;
/** Within one period, a reason is logged for at most this many hosts. */
export const MAX_LOGGED_HOSTS = 5;

interface Period {
  /** When the period began, in monotonic ms. */
  since: number;
  readonly hosts: Set<string>;
  /** The number of failures since the reason's last line in the log. */
  unlogged: number;
}

export class FailedHandshakes {
  /** The current period of each reason. The reasons are a fixed set, which the other end cannot extend. */
  private readonly periods = new Map<string, Period>();
  private readonly deps: { clock: Clock; log: Log };

  constructor(deps: { clock: Clock; log: Log }) {
    this.deps = deps;
  }

  /** Logs a failed handshake unless the limit is reached. It fits `ListenOptions.onTlsFailure`. */
  readonly report = (host: string, port: number, why: string): void => {
    const now = this.deps.clock.monotonic();
    const period = this.periods.get(why) ?? { since: now, hosts: new Set(), unlogged: 0 };
    this.periods.set(why, period);
    if (now - period.since >= HANDSHAKE_LOG_MS) {
      period.since = now;
      period.hosts.clear();
    }
    if (period.hosts.has(host) || period.hosts.size >= MAX_LOGGED_HOSTS) {
      period.unlogged++;
      return;
    }
    period.hosts.add(host);
    this.deps.log.warn(
      { address: host, port, unlogged: period.unlogged || undefined },
      `a TLS handshake with ${host} failed: ${why}. Compare its TLS settings with those of this node`,
    );
    period.unlogged = 0;
  };
}
