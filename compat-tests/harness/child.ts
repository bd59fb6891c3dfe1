/**
 * A child process: a server, the tool or a client program. It is killed when its scope ends, and at the latest when
 * this process exits. No other process ever gets a signal.
 */
import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { basename } from 'node:path';
import { showOnFailure } from './logs.ts';
import { ROOT } from './project.ts';
import { atEnd, type Scope } from './scope.ts';
import { arrival } from './waiting.ts';

/** Only the last so many characters of the output are kept. */
const MAX_OUTPUT = 1_000_000;
const PAGE_BYTES = 4096;

/** Tests with fixed seeds save processor time. Searches, benchmarks and the soak test run a server as people do. */
export const IS_THRIFTY = ['usual', 'long', 'release'].includes(process.env['TEST_EFFORT'] ?? '');

/** The options of Node.js that save processor time. A process that lives for seconds gains little from optimised code. */
export const THRIFTY_FLAGS = IS_THRIFTY ? ['--no-parallel-scavenge', '--no-turbo-inlining'] : [];

/** Options of Node.js for a server or the tool. */
export const NODE_FLAGS = ['--max-semi-space-size=32', ...THRIFTY_FLAGS];

const running = new Set<ChildProcess>();
// This listener comes first, so that processes end before their directories are removed.
process.prependOnceListener('exit', () => {
  for (const child of running) child.kill('SIGKILL');
});
for (const signal of ['SIGTERM', 'SIGINT'] as const) process.once(signal, () => process.exit(1));

export interface ChildOptions extends Pick<SpawnOptions, 'env' | 'cwd'> {
  /** What failures call it. */
  name?: string;
  /** Gives it a pipe as its standard input (`process.stdin`). */
  hasInput?: boolean;
}

export class Child {
  readonly name: string;
  readonly process: ChildProcess;
  /** Its standard output and standard error, as a terminal shows them. */
  log = '';
  hasEnded = false;
  /** Resolves with the exit code once all output is read, or with null after a signal. It has no timeout. */
  readonly ended: Promise<number | null>;

  /** @param command the program and its arguments */
  constructor(scope: Scope, command: readonly string[], { name, hasInput, ...options }: ChildOptions = {}) {
    const [program, ...args] = command;
    this.name = name ?? basename(program);
    this.process = spawn(program, args, {
      cwd: ROOT,
      ...options,
      stdio: [hasInput ? 'pipe' : 'ignore', 'pipe', 'pipe'],
    });
    this.process.stdin?.on('error', () => {});
    running.add(this.process);
    const append = (text: string) => {
      this.log += text;
      if (this.log.length > 2 * MAX_OUTPUT) this.log = this.log.slice(-MAX_OUTPUT);
    };
    for (const stream of [this.process.stdout!, this.process.stderr!]) stream.setEncoding('utf8').on('data', append);
    this.process.on('error', (error) => append(`${error.message}\n`));
    const hide = showOnFailure(this);
    this.ended = new Promise((resolve) => {
      this.process.once('close', (code) => {
        running.delete(this.process);
        this.hasEnded = true;
        // The log of a process that has failed by itself may explain why a later wait fails.
        if (code === 0 || this.process.killed) hide();
        resolve(code);
      });
    });
    atEnd(scope, async () => {
      await this.kill();
      hide();
    });
  }

  get pid(): number {
    return this.process.pid ?? 0;
  }

  /** Waits until it has printed this text. Fails at once if it ends without it. */
  async printed(text: string | RegExp, timeoutMs?: number): Promise<void> {
    const streams = [this.process.stdout!, this.process.stderr!];
    let look = () => {};
    // This does not poll, because benchmarks measure how long a start takes.
    const seen = new Promise<void>((resolve, reject) => {
      look = () => (typeof text === 'string' ? this.log.includes(text) : text.test(this.log)) && resolve();
      void this.ended.then(() => reject(new Error(`${this.name} has ended without printing ${text}:\n${this.log}`)));
    });
    for (const stream of streams) stream.on('data', look);
    look();
    try {
      await arrival(`${this.name} to print ${text}`, seen, timeoutMs);
    } finally {
      for (const stream of streams) stream.off('data', look);
    }
  }

  /** Waits until it ends by itself. */
  async exited(timeoutMs?: number): Promise<{ code: number | null; output: string }> {
    const code = await arrival(`the end of ${this.name}`, this.ended, timeoutMs);
    return { code, output: this.log };
  }

  signal(signal: NodeJS.Signals): void {
    this.process.kill(signal);
  }

  /** Sends SIGKILL. Unlike in a power cut, writes that the operating system has taken are safe. */
  async kill(): Promise<void> {
    if (this.hasEnded) return;
    // Its own children may keep the pipes open.
    const closePipes = () => {
      for (const stream of [this.process.stdout!, this.process.stderr!]) stream.destroy();
    };
    if (this.process.exitCode !== null || this.process.signalCode !== null) closePipes();
    else this.process.once('exit', () => setImmediate(closePipes));
    this.signal('SIGKILL');
    await this.ended;
  }

  /** Sends SIGTERM, and resolves with the exit code. */
  async terminate(): Promise<number | null> {
    this.signal('SIGTERM');
    return (await this.exited()).code;
  }

  /** Its resident memory in bytes, or 0 once it has ended. */
  rss(): number {
    try {
      return Number(readFileSync(`/proc/${this.pid}/statm`, 'latin1').split(' ')[1]) * PAGE_BYTES;
    } catch {
      return 0;
    }
  }
}
