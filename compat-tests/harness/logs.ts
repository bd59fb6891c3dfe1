/** Keeps track of the logs of running servers, so that a failed wait can show them. */

/** A failure shows this many of the last lines of each log. */
const SHOWN_LINES = 30;

export interface LogSource {
  readonly name: string;
  readonly log: string;
}

const sources = new Set<LogSource>();

/** Includes a log in failures until the returned function is called. */
export function showOnFailure(source: LogSource): () => void {
  sources.add(source);
  return () => sources.delete(source);
}

export function recentLogs(): string {
  const tailOf = (log: string) => log.trimEnd().split('\n').slice(-SHOWN_LINES).join('\n');
  return [...sources].map(({ name, log }) => `\n----- log of ${name}\n${tailOf(log)}`).join('');
}
