// @isolation simulated @quick
/** Tests that the cache keeps the bytes of replies, whether it copies them or shares a buffer, within its memory. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReplyCache, replyBytes, UNSURE } from './reply-cache.ts';

const bytesOf = (reply: string) => replyBytes(Buffer.from(`:7${reply}\r\n`, 'latin1'), 2, 2 + reply.length);

test('a kept reply has the bytes of the original', () => {
  const integers = [':0\r\n', ':255\r\n', ':256\r\n', ':-1\r\n', ':01\r\n', ':1\r\n:2\r\n', ':123', ':\r\n'];
  for (const reply of [...integers, '', '+OK\r\n+OK\r\n', `$99\r\n${'x'.repeat(99)}\r\n`])
    assert.equal(bytesOf(reply).latin1Slice(), reply);
});

test('small integer replies share one buffer', () => {
  assert.equal(bytesOf(':1\r\n'), bytesOf(':1\r\n'));
});

test('many replies of moderate size stay within the memory of the cache', () => {
  const [maxBytes, reply] = [2 ** 20, Buffer.alloc(1000)];
  const cache = new ReplyCache(maxBytes);
  const ids = Array.from({ length: 5000 }, (_, i) => i + 1);
  for (const id of ids) cache.record(7, id, reply);
  const kept = ids.filter((id) => cache.get(7, id) === reply);
  assert.ok(kept.length * reply.length <= maxBytes, `${kept.length} replies are kept`);
  assert.deepEqual(kept.slice(-900), ids.slice(-900));
  assert.equal(cache.get(7, 1), UNSURE);
});
