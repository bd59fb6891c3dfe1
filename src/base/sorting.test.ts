// @isolation simulated @quick
/** Strings are in the order in which a comparison of each pair puts them. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { scaled, scaledTest, test } from '../sim/effort.ts';
import { orderOf, textsOf } from './sorting.ts';

test('many strings are in the order of their bytes, and equal ones as they stand', async () => {
  const unit = fc.constantFrom('\0', 'a', 'b', '\xff');
  const text = fc.tuple(fc.constantFrom('', 'a', 'common '), fc.string({ unit, maxLength: 9 })).map((x) => x.join(''));
  await fc.assert(
    fc.property(fc.array(text, { maxLength: 400, size: 'max' }), (texts) => {
      const expected = texts.map((s, i) => ({ s, i })).sort((a, b) => (a.s < b.s ? -1 : a.s > b.s ? 1 : a.i - b.i));
      assert.deepEqual(
        [...orderOf(texts)],
        expected.map(({ i }) => i),
      );
    }),
  );
});

scaledTest('very many strings are put in order while others have their turn', () => {
  const count = scaled(30_000, 200_000);
  for (const begin of ['', 'all begin alike ']) {
    const strings = Array.from({ length: count }, (_, i) => begin + ((i * 7919) % (count - 7)));
    const work = textsOf(strings).orderInSlices();
    let slices = 0;
    let step = work.next();
    for (; !step.done; step = work.next()) slices++;
    assert.ok(slices > count / 10_000, `${slices} slices`);
    const sorted = Array.from(step.value, (i) => strings[i]);
    assert.equal(new Set(step.value).size, count);
    for (let i = 1; i < count; i++) assert.ok(sorted[i - 1] <= sorted[i]);
  }
});
