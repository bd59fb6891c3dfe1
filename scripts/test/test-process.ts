/** The runner's end of a process that runs test files: one of its own, or those that it is given (`shared-process`). */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import * as os from 'node:os';
import { createInterface } from 'node:readline';
import { testEnvironment } from '../../compat-tests/harness/environment.ts';
import { killWithDescendants } from './descendants.ts';
import { MARK, type Report } from './reports.ts';

/** A process that has timed out gets this many ms to clean up. */
const GRACE_MS = 5000;

export interface Result {
  tests: Extract<Report, { kind: 'test' }>[];
  /** What it has printed. */
  output: string;
  /** Why the process has failed, apart from its tests; null if it has not. */
  failure: string | null;
  processorSeconds: number;
}

export const hasFailed = ({ failure, tests }: Result) => failure !== null || tests.some((t) => t.outcome === 'failed');

const newResult = (): Result => ({ tests: [], output: '', failure: null, processorSeconds: 0 });

export interface ProcessOptions {
  /** It yields to other processes. The lowest priority would starve it on a machine that has other work. */
  hasLowPriority: boolean;
  /** A file that takes longer than this hangs. */
  timeoutMs: number;
  /** Further environment variables. */
  env?: NodeJS.ProcessEnv;
}

export class TestProcess {
  hasEnded = false;
  private readonly child: ChildProcessWithoutNullStreams;
  private readonly options: ProcessOptions;
  private result = newResult();
  private secondsSoFar = 0;
  private onResult = () => {};

  /** @param args those of Node.js */
  constructor(args: readonly string[], options: ProcessOptions) {
    this.options = options;
    this.child = spawn(process.execPath, args, { env: { ...testEnvironment(), ...options.env } });
    if (options.hasLowPriority) os.setPriority(this.child.pid!, os.constants.priority.PRIORITY_BELOW_NORMAL);
    for (const input of [this.child.stdout, this.child.stderr])
      createInterface({ input }).on('line', (line) => this.onLine(line));
    // the end of the process is reported below
    this.child.stdin.on('error', () => {});
    this.child.on('close', (code, signal) => {
      this.hasEnded = true;
      if (code !== 0) this.result.failure ??= `the process has ended with ${signal ?? `exit code ${code}`}`;
      this.onResult();
    });
  }

  /** Gives the process the usual priority again. Most systems allow that only for root, so it may have no effect. */
  raisePriority(): void {
    try {
      if (!this.hasEnded) os.setPriority(this.child.pid!, os.getPriority());
    } catch {
      // The files only take longer on a busy machine.
    }
  }

  /** Runs a file in a shared process. */
  async run(file: string): Promise<Result> {
    this.child.stdin.write(`${file}\n`);
    const result = await this.nextResult();
    if (this.hasEnded) result.failure ??= 'the process has ended before the tests';
    return result;
  }

  /** Resolves when the process has ended. */
  end(): Promise<Result> {
    this.child.stdin.end();
    return this.nextResult();
  }

  private async nextResult(): Promise<Result> {
    const { result, options } = this;
    const limit = setTimeout(() => {
      result.failure = `it has not ended within ${options.timeoutMs / 60_000} minutes`;
      this.stop();
    }, options.timeoutMs);
    if (!this.hasEnded) await new Promise<void>((resolve) => (this.onResult = resolve));
    clearTimeout(limit);
    this.result = newResult();
    return result;
  }

  /** Ends a process that hangs. SIGTERM lets its harness remove its directories, unless its thread is blocked. */
  private stop(): void {
    const { child } = this;
    killWithDescendants(child, 'SIGTERM');
    const timer = setTimeout(() => {
      killWithDescendants(child, 'SIGKILL');
      // A program whose parent has ended earlier may keep the pipes open.
      for (const stream of [child.stdout, child.stderr]) stream.destroy();
    }, GRACE_MS);
    child.once('close', () => clearTimeout(timer));
  }

  private onLine(line: string): void {
    const [text, json] = line.split(MARK);
    if (text !== '') this.result.output += `${text}\n`;
    if (json === undefined) return;
    const report = JSON.parse(json) as Report;
    if (report.kind === 'test') {
      this.result.tests.push(report);
      return;
    }
    this.result.processorSeconds = report.seconds - this.secondsSoFar;
    this.secondsSoFar = report.seconds;
    if (!this.child.stdin.writableEnded) this.onResult();
  }
}
