// @isolation simulated @quick
/** Tests that the cache keeps the bytes of replies, whether it copies them or shares a buffer, within its memory. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Fences, MIN_SESSION_FENCE_MS, SESSION_FENCE_MS } from './fences.ts';
import { FINAL, REMEMBER_MS, ReplyCache, replyBytes, TAKEN, UNSURE } from './reply-cache.ts';

const bytesOf = (reply: string) => replyBytes(Buffer.from(`:7${reply}\r\n`, 'latin1'), 2, 2 + reply.length);

test('a kept reply has the bytes of the original', () => {
  const integers = [':0\r\n', ':255\r\n', ':256\r\n', ':-1\r\n', ':01\r\n', ':1\r\n:2\r\n', ':123', ':\r\n'];
  for (const reply of [...integers, '', '+OK\r\n+OK\r\n', `$99\r\n${'x'.repeat(99)}\r\n`])
    assert.equal(bytesOf(reply).latin1Slice(), reply);
});

test('small integer replies share one buffer', () => {
  assert.equal(bytesOf(':1\r\n'), bytesOf(':1\r\n'));
});

const MB = 2 ** 20;

test('the cache stays within its memory, and lacks no record since the time that it names', () => {
  let now = 0;
  const cache = new ReplyCache(() => now, MB);
  for (now = 1; now <= 5000; now++) {
    cache.record(7, now % 2, now, TAKEN, Buffer.alloc(1000, now));
    if (now % 100 === 0) cache.sweep();
  }
  assert.ok(cache.bytes <= MB, `the cache has ${cache.bytes} bytes`);
  const kept = [...cache.find(7, 0, 0), ...cache.find(7, 1, 0)].sort((a, b) => a.id - b.id);
  assert.ok(kept.length > 900 && kept[0].id <= cache.completeSince + 1, `the first of ${kept.length} is ${kept[0].id}`);
  for (const [i, { id, at, reply }] of kept.entries())
    assert.deepEqual([id, at <= id, reply], [kept[0].id + i, true, Buffer.alloc(1000, id)]);
  assert.deepEqual([cache.find(8, 0, 0), cache.find(7, 2, 0), cache.find(7, 0, 5001)], [[], [], []]);
  now += REMEMBER_MS + 1;
  cache.sweep();
  assert.deepEqual([cache.bytes, cache.completeSince], [0, 5000]);
});

test('large replies evict only the replies of other large ones', () => {
  const cache = new ReplyCache(() => 0, MB);
  const replies = [Buffer.from(':1\r\n'), ...[1, 2, 3].map((n) => Buffer.alloc(MB / 2, n))];
  for (const [id, reply] of replies.entries()) cache.record(7, 1, id, FINAL, reply);
  assert.deepEqual(
    cache.find(7, 1, 0).map(({ reply }) => reply),
    replies.with(1, UNSURE),
  );
});

test('a full table of fences refuses a further one, and drops none that is young', () => {
  let now = 0;
  const fences = new Fences(() => now, 200, true);
  assert.deepEqual(
    [1, 2, 3, 1].map((serial) => fences.addSession(7, serial)),
    [true, true, false, true],
  );
  now += MIN_SESSION_FENCE_MS + 1;
  assert.deepEqual([fences.completeSince, fences.addSession(7, 3), fences.completeSince], [-Infinity, true, 0]);
  now += SESSION_FENCE_MS - 1;
  fences.sweep();
  assert.deepEqual([...fences.sessionsOf(7)], [3]);
});
