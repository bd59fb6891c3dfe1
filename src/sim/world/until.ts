/** Waiting in real time, for tests with real sockets and processes. Simulated ones have `VirtualTime.waitFor`. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';

const WAIT_MS = 60_000;
const MOST_POLL_MS = 50;

/** Asks again and again, and less often as time goes by. Fails if `what` has not happened after `limitMs`. */
export async function until(what: string, holds: () => boolean | Promise<boolean>, limitMs = WAIT_MS): Promise<void> {
  const end = Date.now() + limitMs;
  for (let pollMs = 1; !(await holds()); pollMs = Math.min(pollMs + 1, MOST_POLL_MS)) {
    assert.ok(Date.now() < end, `waited in vain: ${what}`);
    await sleep(pollMs);
  }
}
