/**
 * Servers that are killed, fail to start, and are started again on their old directory. Unlike those of `lib/servers`,
 * their data belongs to the test. Every process started here ends with the test's process, and no other process gets a
 * signal.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { freePort } from '../harness/ports.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const READY = 'Ready to accept connections';
const START_TIMEOUT_MS = 30_000;
const STOP_TIMEOUT_MS = 30_000;

/** Tests with fixed seeds save processor time. Searches, benchmarks and the soak test run a server as people do. */
export const IS_THRIFTY = ['usual', 'long'].includes(process.env['TEST_EFFORT'] ?? '');

/**
 * Options of Node.js for a server. One that lives for seconds spends a quarter of its time on optimising code that it
 * hardly runs again, so only the hottest code is optimised. Later versions of Node.js lack that option.
 */
export const NODE_FLAGS = [
  '--max-semi-space-size=32',
  ...(process.env['TEST_EFFORT'] === 'usual' ? ['--no-turbo-inlining'] : []),
  ...(IS_THRIFTY && process.version.startsWith('v20.') ? ['--interrupt-budget=1000000'] : []),
];

/** The first directives of a node. Each partition costs time at every start, and when it moves. */
export const FEW_PARTITIONS = IS_THRIFTY ? ['--cluster-partitions', '32'] : [];

const running = new Set<ChildProcess>();
const directories = new Set<string>();
process.once('exit', () => {
  for (const child of running) child.kill('SIGKILL');
  for (const directory of directories) rmSync(directory, { recursive: true, force: true });
});
// a test that gets a signal cleans up as well
for (const signal of ['SIGTERM', 'SIGINT'] as const) process.once(signal, () => process.exit(1));

/** For `after`: kills servers that a failed test has left, as they would keep its process running. */
export async function killLeftovers(): Promise<void> {
  for (const child of running) {
    child.kill('SIGKILL');
    await new Promise((resolve) => child.once('exit', resolve));
  }
}

/** Makes a directory that is removed after the test. */
export function freshDirectory(prefix = 'gramme-durability-'): string {
  const directory = mkdtempSync(join(tmpdir(), prefix));
  directories.add(directory);
  return directory;
}

export function removeDirectory(directory: string): void {
  directories.delete(directory);
  rmSync(directory, { recursive: true, force: true });
}

/** A server process, which may have failed to start. */
export class Server {
  readonly child: ChildProcess;
  readonly port: number;
  /** Its whole output. */
  output = '';
  /** Its exit code; null if a signal ended it. */
  readonly ended: Promise<number | null>;

  constructor(command: string, args: string[], port: number) {
    this.port = port;
    this.child = spawn(command, args, { cwd: ROOT, stdio: ['ignore', 'pipe', 'pipe'] });
    running.add(this.child);
    this.ended = new Promise((resolve) => {
      this.child.once('exit', (code) => {
        running.delete(this.child);
        resolve(code);
      });
    });
    for (const stream of [this.child.stdout, this.child.stderr]) {
      stream?.on('data', (chunk: Buffer) => {
        this.output = (this.output + chunk).slice(-200_000);
      });
    }
  }

  get pid(): number {
    return this.child.pid ?? 0;
  }

  /** Resolves when it accepts connections. Rejects when it ends or takes too long. */
  async ready(timeoutMs = START_TIMEOUT_MS): Promise<this> {
    const deadline = Date.now() + timeoutMs;
    let code: number | null | undefined;
    void this.ended.then((c) => {
      code = c;
    });
    while (!this.output.includes(READY)) {
      if (code !== undefined) throw new Error(`the server ended with ${code}:\n${this.output}`);
      if (Date.now() > deadline) {
        await this.kill();
        throw new Error(`the server did not start:\n${this.output}`);
      }
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
    return this;
  }

  /** Sends SIGKILL. Unlike in a power cut, writes that the operating system has taken are safe. */
  async kill(): Promise<void> {
    this.child.kill('SIGKILL');
    await this.ended;
  }

  /** Sends SIGTERM. Resolves with the exit code. */
  async stop(): Promise<number | null> {
    this.child.kill('SIGTERM');
    const killer = setTimeout(() => this.child.kill('SIGKILL'), STOP_TIMEOUT_MS);
    const code = await this.ended;
    clearTimeout(killer);
    return code;
  }

  /** Resident memory, in bytes; 0 once it has ended. */
  rss(): number {
    try {
      return Number(readFileSync(`/proc/${this.pid}/statm`, 'latin1').split(' ')[1]) * 4096;
    } catch {
      return 0;
    }
  }
}

/** Starts a server on a directory, and does not wait for it. */
export async function launch(directory: string, ...directives: string[]): Promise<Server> {
  const port = await freePort();
  const args = [...NODE_FLAGS, join(ROOT, 'bin/gramme-server')];
  args.push('--bind', '127.0.0.1', '--port', String(port), '--dir', directory, ...directives);
  return new Server(process.execPath, args, port);
}

/** Starts a server, and waits until it accepts connections. */
export async function start(directory: string, ...directives: string[]): Promise<Server> {
  return (await launch(directory, ...directives)).ready();
}

/** Starts a server that should fail to start. Resolves with its exit code and output. */
export async function refused(
  directory: string,
  ...directives: string[]
): Promise<{ code: number | null; output: string }> {
  const server = await launch(directory, ...directives);
  const killer = setTimeout(() => server.child.kill('SIGKILL'), START_TIMEOUT_MS);
  const code = await server.ended;
  clearTimeout(killer);
  // the last output may still be in the pipes when the process has ended
  await new Promise((resolve) => setTimeout(resolve, 20));
  return { code, output: server.output };
}

export const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));
