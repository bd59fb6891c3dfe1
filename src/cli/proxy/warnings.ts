/** Thousands of clients may meet the same trouble at once, so the proxy does not repeat a warning for each. */
import type { Log } from '../../ports/log.ts';

/** A warning about one subject is repeated after this many ms at the earliest. */
const REPEAT_MS = 60_000;

/** @param subject one of a fixed set of names */
export type Warn = (subject: string, text: string) => void;

export function rareWarnings(log: Log): Warn {
  const quietUntil = new Map<string, number>();
  return (subject, text) => {
    if (performance.now() < (quietUntil.get(subject) ?? 0)) return;
    quietUntil.set(subject, performance.now() + REPEAT_MS);
    log.warn({}, text);
  };
}
