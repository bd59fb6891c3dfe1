// @isolation simulated
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BUSY_WINDOW_SECONDS, BusyShare } from './busy-share.ts';

test('the share follows the last seconds, and counts neither the start nor a long stall wrongly', () => {
  let [now, busyMs] = [5000, 4000];
  const busy = new BusyShare(
    () => now,
    () => busyMs,
  );
  const after = (seconds: number, share: number, stepMs = 100) => {
    for (let ms = 0; ms < seconds * 1000; ms += stepMs) {
      now += stepMs;
      busyMs += share * stepMs;
      busy.sample();
    }
    return Math.round(100 * busy.share);
  };
  assert.equal(busy.share, 0);
  busy.sample();
  assert.equal(after(BUSY_WINDOW_SECONDS / 2, 1), 50);
  assert.equal(after(BUSY_WINDOW_SECONDS, 0.9), 90);
  assert.equal(after(BUSY_WINDOW_SECONDS, 0.1), 10);
  assert.equal(after(60, 1, 60_000), 100);
  assert.equal(after(BUSY_WINDOW_SECONDS, 0), 0);
});
