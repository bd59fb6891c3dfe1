/** Waiting for what containers do by themselves. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Container } from './container.ts';

const PATIENCE_MS = 90_000;
/** The pause between two checks is as long as the last one took, and at least this. */
const PAUSE_MS = 100;

/**
 * Repeats a check until it throws no more. If it does not come to that, its last error is the test's.
 * @param needed containers without which there is no use in waiting
 */
export async function eventually(check: () => unknown, needed: Container[] = []): Promise<void> {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    for (const { isRunning, spec, log } of needed) assert.ok(isRunning, `${spec.hostname} has ended: ${log}`);
    const began = Date.now();
    try {
      await check();
      return;
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await sleep(Math.max(PAUSE_MS, Date.now() - began));
  }
}
