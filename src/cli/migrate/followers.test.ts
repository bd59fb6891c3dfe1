// @isolation shared @quick
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { longTest, test } from '../../sim/effort.ts';
import { Followers } from './followers.ts';
import type { Source } from './sources.ts';

test('all sources must have been heard since the last one caught up', (t) => {
  const write = t.mock.method(process.stderr, 'write', () => true);
  const said = () => write.mock.calls.map((call) => String(call.arguments[0]).split(/[:,]/)[0]).join();
  const [a, b] = ['a', 'b'].map((host) => ({ address: { host, port: 1 }, slots: null }) as Source);
  const followers = new Followers([a, b]);
  const now = performance.now();
  // A confirmation counts only while it is fresh, so the clock is stopped.
  const clock = t.mock.method(performance, 'now', () => now);
  followers.onCaughtUp(a, now - 2);
  followers.onCaughtUp(b, now - 1);
  assert.equal(said(), '');
  followers.onCaughtUp(a, now);
  assert.equal(said(), 'up to date');
  followers.fallBehind(a);
  followers.onCaughtUp(b, now);
  // This confirmation is old, because the changes before it have only now been copied.
  followers.onCaughtUp(a, now - 60_000);
  clock.mock.restore();
  assert.equal(said(), 'up to date,behind a');
});

longTest('a signal just after the end leaves the tool time to print its result', async () => {
  const program = `
    import { Followers } from '${new URL('followers.ts', import.meta.url)}';
    await new Followers([]).run();
    process.kill(process.pid, 'SIGINT');
    setImmediate(() => console.log('the result'));`;
  const args = ['--input-type=module', '-e', program];
  assert.deepEqual(await promisify(execFile)(process.execPath, args), { stdout: 'the result\n', stderr: '' });
});
