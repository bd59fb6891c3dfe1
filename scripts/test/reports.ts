/** What a process that runs tests tells the runner: lines among its output, which begin with a mark. */
import * as fs from 'node:fs';

export const MARK = '\x1e';

/** The name of the empty test that follows each file in a shared process. */
export const END_OF_FILE = 'end of file';

export type Report =
  | { kind: 'test'; name: string; outcome: 'passed' | 'failed' | 'skipped'; ms: number; why: string }
  /** A file is over. `seconds`: the processor time of the process so far. */
  | { kind: 'end'; seconds: number };

export function lineOf(report: Report): string {
  return `${MARK}${JSON.stringify(report)}\n`;
}

/** Linux counts processor time in these units. */
const TICKS_PER_SECOND = 100;

/** The processor time of this process and, where the system tells it, of its children that have ended. */
export function processorSeconds(): number {
  const { user, system } = process.cpuUsage();
  const stat = fs.existsSync('/proc/self/stat') ? fs.readFileSync('/proc/self/stat', 'latin1') : '';
  const [childrenUser = 0, childrenSystem = 0] = stat
    .replace(/^.*\) /, '')
    .split(' ')
    .slice(13)
    .map(Number);
  return (user + system) / 1e6 + (childrenUser + childrenSystem) / TICKS_PER_SECOND;
}
