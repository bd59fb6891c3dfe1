/** The proxy's log. Thousands of clients may meet the same trouble at once, so a warning is not repeated for each. */
import { printLine, printProgress } from '../client/node-options.ts';

/** A warning about one subject is repeated after this many ms at the earliest. */
const REPEAT_MS = 60_000;

const stamped = (text: string) => `${new Date().toISOString()} ${text}`;

export class Log {
  /** Until when each subject is not mentioned again. */
  private readonly quietUntil = new Map<string, number>();

  note(text: string): void {
    printLine(stamped(text));
  }

  warn(text: string): void {
    printProgress(stamped(`warning: ${text}`));
  }

  /** @param subject one of a fixed set of names */
  warnRarely(subject: string, text: string, quietMs = REPEAT_MS): void {
    if (performance.now() < (this.quietUntil.get(subject) ?? 0)) return;
    this.quietUntil.set(subject, performance.now() + quietMs);
    this.warn(text);
  }

  warnOnce(text: string): void {
    this.warnRarely(text, text, Number.POSITIVE_INFINITY);
  }
}
