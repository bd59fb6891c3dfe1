/**
 * What a run prints: its progress, each failure in full, its slowest files, and one summary. On a terminal the progress
 * is a single line that is rewritten. Elsewhere, and with `--verbose`, each file gets a line.
 */
import { stripVTControlCharacters } from 'node:util';
import type { Effort } from './files.ts';
import type { RunListener } from './lanes.ts';
import { processorSeconds } from './reports.ts';
import { hasFailed, type Result } from './test-process.ts';

/** The summary lists this many of the slowest files, and `--verbose` as many of the most costly. */
const LISTED_FILES = 20;
const CLEAR_LINE = '\r\x1b[K';
const COMMANDS = {
  usual: 'npm test',
  long: 'npm run test:long',
  release: 'npm run test:release',
  search: 'npm run test:search',
};

export interface Terminal {
  write(text: string): unknown;
  isTTY?: boolean;
  columns?: number;
}

export interface OutputOptions {
  effort: Effort;
  /** The number of files. */
  total: number;
  isVerbose: boolean;
  /** The only reasons for which a test may be skipped. If absent, any reason will do. */
  allowedSkips?: readonly string[];
}

const plural = (n: number, word: string) => `${n} ${word}${n === 1 ? '' : 's'}`;
const testsOf = ({ tests }: Result, outcome: string) => tests.filter((test) => test.outcome === outcome);

export class Output implements RunListener {
  private readonly terminal: Terminal;
  private readonly options: OutputOptions;
  private readonly results = new Map<string, Result>();
  /** The files that are running, with the times at which they began. */
  private readonly running = new Map<string, number>();
  /** How long each finished file has taken, in seconds. */
  private readonly seconds = new Map<string, number>();
  /** Rewrites the progress line; null if there is none. */
  private readonly ticker: NodeJS.Timeout | null;

  constructor(terminal: Terminal, options: OutputOptions) {
    this.terminal = terminal;
    this.options = options;
    this.ticker = terminal.isTTY && !options.isVerbose ? setInterval(() => this.showProgress(), 250).unref() : null;
  }

  private print(line = ''): void {
    this.terminal.write(`${this.ticker === null ? '' : CLEAR_LINE}${line}\n`);
  }

  private get progress(): string {
    const total = String(this.options.total);
    return `[${String(this.results.size).padStart(total.length)}/${total}]`;
  }

  private count(outcome: string): number {
    return [...this.results.values()].reduce((sum, result) => sum + testsOf(result, outcome).length, 0);
  }

  private showProgress(): void {
    const [oldest = ''] = this.running.keys();
    const line = `${this.progress} ${this.count('passed')} passed in ${process.uptime().toFixed(0)} s  ${oldest}`;
    this.terminal.write(CLEAR_LINE + line.slice(0, (this.terminal.columns || 80) - 1));
  }

  onStart(file: string): void {
    this.running.set(file, performance.now());
  }

  /** Returns the result with each skip that is not allowed turned into a failure. */
  private judgeSkips(result: Result): Result {
    const { allowedSkips } = this.options;
    if (allowedSkips === undefined) return result;
    const tests = result.tests.map((test) => {
      if (test.outcome !== 'skipped' || allowedSkips.includes(test.why)) return test;
      const why = `The test was skipped (${test.why}), which scripts/test/expected-skips.ts does not allow in CI.`;
      return { ...test, outcome: 'failed' as const, why };
    });
    return { ...result, tests };
  }

  onResult(file: string, reported: Result): void {
    const result = this.judgeSkips(reported);
    const now = performance.now();
    const seconds = (now - (this.running.get(file) ?? now)) / 1000;
    this.running.delete(file);
    this.seconds.getOrInsert(file, seconds);
    this.results.set(file, result);
    if (this.ticker !== null && !hasFailed(result)) return;
    const line = `${this.progress} ${hasFailed(result) ? 'FAIL' : 'ok  '} ${file}`;
    if (!this.options.isVerbose) {
      this.print(line);
      return;
    }
    this.print(`${line}: ${result.processorSeconds.toFixed(1)} s of processor time in ${seconds.toFixed(1)} s`);
    for (const { name, outcome, ms } of result.tests)
      this.print(`       ${(ms / 1000).toFixed(1)} s, ${outcome}: ${name}`);
  }

  private printFailure(file: string, result: Result): void {
    const failures = testsOf(result, 'failed').map(({ name, why }) => `✖ ${name}\n${why}\n`);
    this.print(
      stripVTControlCharacters(`\n===== ${file}\n${result.output}${failures.join('\n')}${result.failure ?? ''}`),
    );
  }

  private printTimes(): void {
    const files = [...this.results].map(([file, { processorSeconds }]) => ({
      file,
      seconds: this.seconds.get(file)!,
      processorSeconds,
    }));
    const column = (seconds: number) => `${seconds.toFixed(1).padStart(7)} s`;
    const list = (title: string, by: 'seconds' | 'processorSeconds') => {
      this.print(`\n${title} (elapsed time, processor time):`);
      for (const { file, seconds, processorSeconds } of files.sort((a, b) => b[by] - a[by]).slice(0, LISTED_FILES))
        this.print(`${column(seconds)} ${column(processorSeconds)}  ${file}`);
    };
    if (files.length > 1) list('The slowest files', 'seconds');
    if (this.options.isVerbose) list('The most costly files', 'processorSeconds');
  }

  /** Lists the skipped tests under their reasons, which name the missing programs. */
  private printSkipped(): void {
    const byReason = new Map<string, string[]>();
    for (const [file, result] of this.results)
      for (const { name, why } of testsOf(result, 'skipped'))
        byReason.getOrInsertComputed(why, () => []).push(`${file}: ${name}`);
    if (byReason.size === 0) return;
    this.print('\nSkipped (docs/internals/TESTING.md says how to install these programs):');
    for (const [reason, tests] of byReason) {
      this.print(`  ${reason}`);
      for (const test of tests) this.print(`      ${test}`);
    }
  }

  private commandFor(file: string): string {
    const seed = process.env['TEST_SEED'];
    return `${seed === undefined ? '' : `TEST_SEED=${seed} `}${COMMANDS[this.options.effort]} -- ${file}`;
  }

  /** Prints the failures and the summary. Returns true if the run has succeeded. */
  summarise(): boolean {
    if (this.ticker !== null) clearInterval(this.ticker);
    const failed = [...this.results].filter(([, result]) => hasFailed(result));
    for (const [file, result] of failed) this.printFailure(file, result);
    this.printTimes();
    this.printSkipped();
    if (failed.length > 0) this.print('\nFailed:');
    for (const [file, result] of failed) {
      for (const { name } of testsOf(result, 'failed')) this.print(`  ✖ ${name}`);
      if (testsOf(result, 'failed').length === 0) this.print(`  ✖ ${result.failure}`);
      this.print(`    Repeat it with: ${this.commandFor(file)}`);
    }
    const failures = failed.reduce((sum, [, result]) => sum + Math.max(1, testsOf(result, 'failed').length), 0);
    const [passed, skipped] = ['passed', 'skipped'].map((outcome) => this.count(outcome));
    const times = `${process.uptime().toFixed(0)} s (${processorSeconds().toFixed(0)} s of processor time)`;
    this.print(`\n${plural(passed, 'test')} passed, ${failures} failed and ${skipped} skipped, in ${times}`);
    return failures === 0 && passed + skipped > 0;
  }
}
