// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteQueue, CHUNK_BYTES } from './byte-queue.ts';

test('a frame stays whole across the ends of chunks, while earlier frames are dropped', () => {
  const lengths = [15, CHUNK_BYTES - 15, CHUNK_BYTES, 1, 3 * CHUNK_BYTES + 7, 100, CHUNK_BYTES - 1, 2];
  for (const keptFrames of [0, 1, 3]) {
    const queue = new ByteQueue();
    const kept: { position: number; frame: Buffer }[] = [];
    for (const [i, length] of [...lengths, ...lengths].entries()) {
      const input = Buffer.alloc(length + 2, `frame ${i} of ${length};`);
      kept.push({ position: queue.append(input, 1, length + 1), frame: input.subarray(1, -1) });
      for (const { position, frame } of kept) assert.ok(queue.read(position, frame.length).equals(frame));
      if (kept.length <= keptFrames) continue;
      const { position, frame } = kept.shift()!;
      queue.dropUpTo(position + frame.length);
    }
  }
});
