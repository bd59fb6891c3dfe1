/** Logs trouble with links. An address is dialled again and again, so the same trouble is logged once a minute. */
import type { Clock } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';

/**
 * Trouble with an address is logged again when it comes back after this long, in ms; and for how many addresses that is
 * remembered.
 */
export const COMPLAINT_MS = 60_000;
const MAX_COMPLAINTS = 1024;

export class Complaints {
  private readonly loggedAt = new Map<string, number>();
  private readonly deps: { clock: Clock; log: Log };

  constructor(o: { clock: Clock; log: Log }) {
    this.deps = o;
  }

  log(about: string, level: 'warn' | 'debug', message: string, fields: object = {}): void {
    const now = this.deps.clock.monotonic();
    if (level === 'warn') {
      const last = this.loggedAt.get(`${about} ${message}`);
      if (this.loggedAt.size >= MAX_COMPLAINTS) this.loggedAt.clear();
      this.loggedAt.set(`${about} ${message}`, now);
      if (last !== undefined && now - last < COMPLAINT_MS) return;
    }
    this.deps.log[level]({ address: about, ...fields }, message);
  }
}
