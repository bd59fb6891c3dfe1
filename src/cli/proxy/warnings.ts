/** Thousands of clients may meet the same trouble at once, so the proxy does not repeat a warning for each. */

import type { Log } from '../../ports/log.ts';
import { RareWarnings } from '../../ports/rare-warnings.ts';

/** A warning about one subject is repeated after this many ms at the earliest. */
const REPEAT_MS = 60_000;

/** @param subject one of a fixed set of names */
export type Warn = (subject: string, text: string) => void;

export function rareWarnings(log: Log): Warn {
  const warnings = new RareWarnings(REPEAT_MS);
  return (subject, text) => {
    if (warnings.isDue(performance.now(), subject)) log.warn({}, text);
  };
}
