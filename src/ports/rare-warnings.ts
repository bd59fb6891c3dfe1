/** Keeps a trouble that recurs, or that many clients meet at once, from flooding the log. */

export class RareWarnings {
  private readonly latest = new Map<string, { reason: string; at: number }>();
  private readonly intervalMs: number;

  constructor(intervalMs: number) {
    this.intervalMs = intervalMs;
  }

  /**
   * Returns true if a warning is to be logged now: it is the first about its subject for the interval, or has another
   * reason than the last one.
   * @param now the time of a monotonic clock, in ms
   * @param subject one of a limited set of names, because none is ever forgotten
   */
  isDue(now: number, subject = '', reason = ''): boolean {
    const last = this.latest.get(subject);
    if (last?.reason === reason && now - last.at < this.intervalMs) return false;
    this.latest.set(subject, { reason, at: now });
    return true;
  }
}
