/** The log of a simulated process. It traces each line, keeps the last lines, and collects those that show a bug. */
import type { Log } from '../../ports/log.ts';
import type { Trace } from './trace.ts';

export class SimLog implements Log {
  readonly last: string[] = [];
  private readonly trace: Trace;
  private readonly name: string;
  /** The errors about damaged data, which only some scenes expect. */
  private readonly damage: string[];
  private readonly problems: string[];

  constructor(trace: Trace, name: string, { problems, damage }: { problems: string[]; damage: string[] }) {
    this.damage = damage;
    this.trace = trace;
    this.name = name;
    this.problems = problems;
  }

  debug(fields: object, message: string): void {
    this.line('debug', fields, message);
  }

  info(fields: object, message: string): void {
    this.line('info', fields, message);
  }

  warn(fields: object, message: string): void {
    this.line('warn', fields, message);
  }

  error(fields: object, message: string): void {
    const line = this.line('error', fields, message);
    // The simulated network never corrupts frames, so an unreadable frame is a bug of its sender.
    if (/a command failed|assertion failed|were not replicated|(Type|Reference|Range|Truncated)Error/.test(line))
      this.problems.push(line);
    if (message.includes('is damaged')) this.damage.push(line);
  }

  private line(level: string, fields: object, message: string): string {
    const line = `${this.name} ${level} ${message} ${JSON.stringify(fields)}`;
    this.trace.note(line);
    this.last.push(line);
    if (this.last.length > 200) this.last.splice(0, 100);
    return line;
  }
}
