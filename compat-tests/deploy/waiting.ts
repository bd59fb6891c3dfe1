/** Waiting for what containers do by themselves. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Container } from './container.ts';

const PATIENCE_MS = 90_000;
const PAUSE_MS = 100;

/**
 * Repeats a check until it throws no more. If it does not come to that, its last error is the test's.
 * @param needed containers without which there is no use in waiting
 */
export async function eventually(check: () => unknown, needed: Container[] = []): Promise<void> {
  const deadline = Date.now() + PATIENCE_MS;
  for (;;) {
    for (const { isRunning, spec, log } of needed) assert.ok(isRunning, `${spec.hostname} has ended: ${log}`);
    try {
      await check();
      return;
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await sleep(PAUSE_MS);
  }
}

/** Waits until the operator's tool says that all is well, and that these are the members. No hint waits then. */
export function allIsWell(containers: Container[]): Promise<void> {
  return eventually(async () => {
    const { nodes } = JSON.parse(await containers[0].succeeds('gramme', 'status', '--check', '--json')) as {
      nodes: { address: string; member: boolean; hints: Record<string, number> }[];
    };
    const members = nodes.filter((node) => node.member);
    assert.deepEqual(
      members.map((node) => node.address.split(':')[0]).sort(),
      containers.map((container) => container.address).sort(),
    );
    for (const { address, hints } of members) assert.deepEqual(hints, {}, `hints wait at ${address}`);
  }, containers);
}
