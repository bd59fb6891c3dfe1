/** Starts the clients of `clients.ts` in a process of their own, and fetches their reports. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import type { Scope } from '../../../compat-tests/harness/scope.ts';
import type { Shape } from './data.ts';

/** Sessions, jobs and the large hash have this many clients each. A client pauses after each command. */
export const CLIENTS_PER_KIND = 2;
export const PAUSE_MS = 20;

export interface LoadOptions {
  folder: string;
  shape: Shape;
  /** True if the clients only read, and a key may be missing. A restore needs a target that nobody else writes to. */
  isRestoring: boolean;
}

/** Both requests are answered with a report. For `verify`, the clients first read their acknowledged writes again. */
export type LoadRequest = 'report' | 'verify';

/** What the clients have seen since the last report. */
export interface LoadReport {
  commands: number;
  /** The number of errors, by their texts. */
  errors: Record<string, number>;
  /** The longest time from a command to its reply, by the kind of key. */
  longestMs: Record<string, number>;
  falseValues: string[];
}

export class Load {
  private readonly child: ChildProcess;
  private readonly ended: Promise<unknown>;

  constructor(scope: Scope, options: LoadOptions) {
    this.child = fork(new URL('clients.ts', import.meta.url), [JSON.stringify(options)]);
    this.ended = once(this.child, 'exit');
    scope.after(() => this.stop());
  }

  /** Waits for the commands that are under way, so that the report has their times too. */
  async ask(request: LoadRequest): Promise<LoadReport> {
    this.child.send(request);
    const failed = this.ended.then(() => Promise.reject(new Error('the process of the clients has ended')));
    return (await Promise.race([once(this.child, 'message'), failed]))[0];
  }

  async stop(): Promise<void> {
    this.child.kill();
    await this.ended;
  }
}
