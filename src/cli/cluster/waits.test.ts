// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeStatus } from './status-model.ts';
import { largestWaits, waitsOf } from './waits.ts';

test('the advice for a node that waits for its disk does not weaken the durable profile', () => {
  const waits = waitsOf({ journal_policy: 'always', wait_disk: 'recent_count=9,recent_ms=900,recent_longest_ms=120' });
  const [{ advice }] = largestWaits([{ address: 'a:1', waits } as NodeStatus]);
  assert.match(advice ?? '', /a faster disk/);
  assert.doesNotMatch(advice ?? '', /appendfsync/);
});
