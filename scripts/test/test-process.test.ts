// @isolation shared
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { needs } from '../../compat-tests/harness/programs.ts';
import { arrival } from '../../compat-tests/harness/waiting.ts';
import { longTest } from '../../src/sim/effort.ts';
import { TestProcess } from './test-process.ts';

const skip = needs('Linux', process.platform === 'linux');

longTest('a file that times out leaves no program running, even if its thread is blocked', { skip }, async (t) => {
  const listener = createServer().listen(0, '127.0.0.1');
  t.after(() => listener.close());
  await once(listener, 'listening');
  // The program lives as long as its connection.
  const program = `net.connect(${(listener.address() as AddressInfo).port}, '127.0.0.1').resume()`;
  const file = `
    process.on('SIGTERM', () => {});
    child_process.spawn(process.execPath, ['-e', "${program}"]);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);`;
  const hanging = new TestProcess(['-e', file], { hasLowPriority: false, timeoutMs: 1 });
  const [socket] = await once(listener, 'connection');
  t.after(() => socket.destroy());
  const closed = once(socket.resume(), 'close');
  assert.match((await hanging.end()).failure!, /has not ended within/);
  await arrival('the end of the program', closed);
});
