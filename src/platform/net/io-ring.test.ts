// @isolation shared
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { MAX_EVENT_BYTES, newRingMemory, RingReader, RingWriter } from './io-ring.ts';

const length = fc.oneof(fc.nat(20), fc.nat(MAX_EVENT_BYTES), fc.constant(MAX_EVENT_BYTES));
const step = fc.record({ length, id: fc.nat(2 ** 20 - 1), publishes: fc.boolean(), pace: fc.nat(40) });

test('a ring delivers each event once and in order, across its end and while it overflows', () => {
  fc.assert(
    fc.property(fc.array(step, { minLength: 60, maxLength: 120 }), (steps) => {
      const memory = newRingMemory();
      const writer = new RingWriter(memory);
      const bytesOf = (i: number) => Buffer.alloc(steps[i].length, `${i},`);
      let read = 0;
      const reader = new RingReader(memory, (kind, id, buf, start, end) => {
        assert.deepEqual([kind, id], [1 + read, steps[read].id]);
        assert.ok(buf.subarray(start, end).equals(bytesOf(read++)));
      });
      for (const [i, { length, id, publishes, pace }] of steps.entries()) {
        writer.add(1 + i, id, bytesOf(i), 0, length);
        if (publishes) writer.publish();
        if (pace === 0) reader.readPublished();
      }
      while (!writer.isDrained) {
        writer.publish();
        reader.readPublished();
      }
      reader.stop();
      assert.equal(read, steps.length);
    }),
    { numRuns: 20 },
  );
});
