// @isolation simulated @quick
/** Tests that `replyBytes` returns the bytes that it was given, whether it copies them or shares a buffer. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { replyBytes } from './reply-cache.ts';

const bytesOf = (reply: string) => replyBytes(Buffer.from(`:7${reply}\r\n`, 'latin1'), 2, 2 + reply.length);

test('a kept reply has the bytes of the original', () => {
  const integers = [':0\r\n', ':255\r\n', ':256\r\n', ':-1\r\n', ':01\r\n', ':1\r\n:2\r\n', ':123', ':\r\n'];
  for (const reply of [...integers, '', '+OK\r\n+OK\r\n', `$99\r\n${'x'.repeat(99)}\r\n`])
    assert.equal(bytesOf(reply).latin1Slice(), reply);
});

test('small integer replies share one buffer', () => {
  assert.equal(bytesOf(':1\r\n'), bytesOf(':1\r\n'));
});
