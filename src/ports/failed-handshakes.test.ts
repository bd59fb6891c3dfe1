// @isolation simulated @quick
/** Failed TLS handshakes reach the log at a limited rate. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuietLog } from '../sim/world/quiet-log.ts';
import { FailedHandshakes, HANDSHAKE_LOG_MS, MAX_LOGGED_HOSTS } from './failed-handshakes.ts';

test('a flood of failures gives few lines, hides no other reason, and is counted in the next line', () => {
  let now = 0;
  const log = new QuietLog();
  const { report } = new FailedHandshakes({ clock: { now: () => now, monotonic: () => now }, log });
  for (let i = 0; i < 100; i++) report('one', 1, 'a scan');
  assert.equal(log.lines.length, 1);
  for (let i = 0; i < 100; i++) report(`host${i}`, 1, 'a scan');
  assert.equal(log.lines.length, MAX_LOGGED_HOSTS);
  report('one', 1, 'expired');
  assert.match(JSON.stringify(log.lines.at(-1)), /with one failed: expired/);
  now += HANDSHAKE_LOG_MS;
  report('one', 1, 'a scan');
  assert.match(JSON.stringify(log.lines.at(-1)), new RegExp(`"unlogged":${101 - MAX_LOGGED_HOSTS}\\b`));
});
