// @isolation shared @quick

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ByteStream } from './byte-stream.ts';

const bytes = (n: number) => Buffer.alloc(n, 1);

test('a long value is read although nothing follows it', async () => {
  async function* chunks() {
    yield bytes(60_000);
    yield bytes(5000);
    await new Promise(() => {});
  }
  const stream = new ByteStream(chunks());
  assert.equal(await stream.parse((r) => r.skip(65_000)), 0);
});

test('bytes that come later are neither lost nor read twice', async () => {
  async function* chunks() {
    for (let i = 0; i < 20; i++) {
      yield Buffer.alloc(100, i);
      if (i % 3 === 0) await sleep(40);
    }
  }
  const stream = new ByteStream(chunks());
  const read: Buffer[] = [await stream.parse((r) => r.buf.subarray(r.skip(950), r.pos))];
  for await (const rest of stream.rest()) read.push(rest);
  assert.deepEqual(Buffer.concat(read), Buffer.concat(Array.from({ length: 20 }, (_, i) => Buffer.alloc(100, i))));
});

test('a failure of the stream is thrown to the read that needs more bytes', async () => {
  async function* chunks() {
    yield bytes(10);
    await sleep(30);
    throw new Error('the link is gone');
  }
  const stream = new ByteStream(chunks());
  await stream.parse((r) => r.skip(5));
  await assert.rejects(
    stream.parse((r) => r.skip(50)),
    /the link is gone/,
  );
});
