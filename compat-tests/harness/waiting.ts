/** Waiting in real time. A test waits for a condition, and never for a fixed time that is meant to be long enough. */
import { setTimeout as pause } from 'node:timers/promises';
import { recentLogs } from './logs.ts';

/** The timeout of every wait, in ms. Only a failing test reaches it, so it is generous. */
export const DEADLINE_MS = 60_000;
/** The pause between two attempts grows to this, in ms, or to the duration of an attempt if that is longer. */
const MAX_POLL_MS = 50;

/** Thrown within `eventually` to fail at once, when further attempts can't succeed. */
export class GiveUp extends Error {}

export function reasonOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Resolves like `work`, or rejects after the timeout. `describe` is called then, and says what has not happened. */
async function withTimeout<T>(work: Promise<T>, timeoutMs: number, describe: () => Error): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => (timer = setTimeout(() => reject(describe()), timeoutMs)));
  try {
    return await Promise.race([work, late]);
  } finally {
    clearTimeout(timer);
  }
}

/**
 * Repeats `check` until it does not throw, and resolves with its result. After the timeout it throws an error that has
 * the last error of `check` and the logs of all running servers.
 *
 *     await eventually(async () => assert.equal(await node.call('GET', 'k'), 'x'));
 *
 * `check` must assert. If it returns a boolean, that is probably a condition that nothing tests, and the wait fails.
 */
export async function eventually<T>(check: () => T | Promise<T>, timeoutMs = DEADLINE_MS): Promise<T> {
  // This error is created here, so that its stack names the caller.
  const failure = new Error();
  let last: unknown = 'the check has not returned';
  const fail = (summary: string) => {
    const message = `${summary}: ${reasonOf(last)}${recentLogs()}`;
    const stack = failure.stack?.replace(/^.*/, () => `Error: ${message}`);
    return Object.assign(failure, { message, stack, cause: last });
  };
  const timedOut = () => fail(`still failing after ${timeoutMs} ms`);
  const deadline = performance.now() + timeoutMs;
  for (let pollMs = 1; ; pollMs = Math.min(2 * pollMs, MAX_POLL_MS)) {
    const began = performance.now();
    try {
      const result = await withTimeout((async () => check())(), Math.max(deadline - began, MAX_POLL_MS), timedOut);
      if (typeof result === 'boolean') throw new GiveUp('the check must assert, and not return a boolean');
      return result;
    } catch (error) {
      if (error === failure) throw error;
      last = error;
      if (error instanceof GiveUp) throw fail('waiting is of no use');
      if (performance.now() >= deadline) throw timedOut();
    }
    await pause(Math.max(pollMs, Math.min(performance.now() - began, deadline - performance.now())));
  }
}

/**
 * Waits for an event, such as a message or the end of a process. After the timeout it throws with the servers' logs.
 */
export function arrival<T>(what: string, event: Promise<T>, timeoutMs = DEADLINE_MS): Promise<T> {
  return withTimeout(event, timeoutMs, () => new Error(`waited ${timeoutMs} ms for ${what}${recentLogs()}`));
}

/**
 * Lets time pass. Use it only where elapsed time is the subject, such as a TTL that must run out or the pace of a load,
 * and where the test also passes if the sleep takes much longer.
 */
export const sleep = (ms: number): Promise<void> => pause(ms);
