// @isolation simulated
/** Tests that the sparse and dense HyperLogLog encodings agree, and that concurrent versions merge to their union. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { longTest, runs, scaledTest, test } from '../../sim/effort.ts';
import { race } from '../../sim/sides.ts';
import { countOf, HyperLogLog, hasCounted, isDense, unionOf } from './hyperloglog.ts';

function madeOf(elements: readonly number[], dense: boolean): HyperLogLog {
  const hll = new HyperLogLog();
  if (dense) hll.makeDense();
  for (const n of elements) {
    const bytes = Buffer.from(`element ${n}`);
    hll.add(bytes, 0, bytes.length);
  }
  return hll;
}

const NOT_ONE = 'WRONGTYPE Key is not a valid HyperLogLog string value.';
const elements = fc.array(fc.nat(5000), { maxLength: 3000, size: 'max' });

scaledTest(
  'the sparse and the dense form have the same registers, and the union has those of all elements',
  async () => {
    await fc.assert(
      fc.property(elements, elements, fc.boolean(), (a, b, dense) => {
        const x = madeOf(a, dense);
        const y = madeOf(b, false);
        assert.deepEqual(x.registers(), madeOf(a, !dense).registers());
        const union = new HyperLogLog(
          Buffer.from(
            unionOf(
              [x, y].map((h) => h.bytes.latin1Slice()),
              new Map([[5, 40]]),
            ),
            'latin1',
          ),
        );
        const both = madeOf([...a, ...b], true);
        both.raise(5, 40);
        assert.deepEqual(union.registers(), both.registers());
        const different = new Set(a).size;
        assert.ok(Math.abs(countOf(x.registers()) - different) <= 2 + different * 0.06);
      }),
      { numRuns: runs(60) },
    );
  },
);

test('hasCounted predicts whether an element changes a dense HyperLogLog', () => {
  const hll = madeOf([], true);
  const byteAt = (i: number) => hll.bytes[i];
  assert.ok(isDense(byteAt, hll.bytes.length));
  // This many elements reach every register, including the last register.
  for (let n = 0; n < 300_000; n++) {
    const element = Buffer.from(String(n));
    assert.equal(hasCounted(byteAt, element, 0, element.length), !hll.add(element, 0, element.length));
  }
  for (const at of [0, 3, 4]) assert.ok(!isDense((i) => (i === at ? 1 : byteAt(i)), hll.bytes.length));
});

test('elements added on both sides of a network partition are counted', async () => {
  const before = ['PFADD k a', 'EXPIRE k 100'];
  await race({ before, one: ['PFADD k b c'], other: ['PFADD k c d'], after: { 'PFCOUNT k': 4, 'TTL k': 100 } });
  await race({
    one: ['PFADD k b c'],
    other: ['PFADD k c d'],
    after: { 'PFADD k b d': 0, 'PFCOUNT k': 3, 'PFADD k e': 1 },
  });
  await race({ before, one: ['PFADD k b'], other: ['DEL k'], after: { 'PFCOUNT k': 1, 'TTL k': 100 } });
  await race({ before, one: ['PFADD k b'], other: ['SET k v'], after: { 'GET k': 'v' } });
});

longTest('a large one is written register by register, and comes to the same', async () => {
  const many = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => `e${from + i}`).join(' ');
  const counted = madeOf([], true);
  for (const name of many(0, 3200).split(' ')) counted.add(Buffer.from(name), 0, name.length);
  const after = { 'PFCOUNT k': counted.count(), 'TTL k': 100, 'COPY k d': 1, 'PFCOUNT d': counted.count() };
  const before = [`PFADD k ${many(0, 3000)}`, 'EXPIRE k 100'];
  const each = (from: number, to: number) =>
    many(from, to)
      .split(' ')
      .map((name) => `PFADD k ${name}`);
  await race({ before, one: each(3000, 3120), other: each(3100, 3200), after });
  await race({ before, one: [...each(3000, 3100), 'SET k v'], other: [], after: { 'GET k': 'v' } });
  await race({ before, one: each(3000, 3100), other: ['SET k v'], after: { 'GET k': 'v', 'PFADD k a': NOT_ONE } });
});
