// @isolation shared @quick
/** The form of the log on a terminal. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readable } from './log.ts';

test('a line for people has the time, the message and its fields', () => {
  const line = { level: 30, time: '2030-01-02T03:04:05.678Z', pid: 7 };
  const shown = (more: object) => readable(JSON.stringify({ ...line, ...more }));
  const ready = { addresses: ['127.0.0.1:6379', '[::1]:6379'], data: '/data', msg: 'Ready' };
  assert.equal(shown(ready), '03:04:05 Ready: addresses 127.0.0.1:6379 [::1]:6379, data /data\n');
  assert.equal(shown({ level: 40, msg: 'a disk is full' }), '03:04:05 warning: a disk is full\n');
  assert.equal(shown({ level: 50, msg: 'no', why: { a: 1 }, code: '' }), '03:04:05 error: no: why {"a":1}\n');
});
