// @isolation simulated @quick
/** Tests the encoding of stream ids: encoded ids must sort like (ms, seq) pairs, and none is a prefix of another. */

import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { actorNumber } from '../../causality/actors.ts';
import { sortableDot } from '../../causality/dot.ts';
import { runs, scaledTest, test } from '../../sim/effort.ts';
import {
  decodeParts,
  encodeParts,
  entryField,
  generateId,
  idAfter,
  idBefore,
  idIn,
  idText,
  isEntry,
  MAX_U64,
  makeId,
  msOf,
  seqOf,
} from './stream.ts';

const u64 = fc.oneof(fc.bigInt({ min: 0n, max: MAX_U64 }), fc.bigInt({ min: 0n, max: 70_000n }));
const pair = fc.tuple(u64, u64);

scaledTest('ids sort as their numbers do, whatever stands behind them', async () => {
  await fc.assert(
    fc.property(pair, pair, (a, b) => {
      const order = a[0] - b[0] || a[1] - b[1];
      const [x, y] = [makeId(...a), makeId(...b)];
      assert.equal(x < y, order < 0n);
      assert.equal(x === y, order === 0n);
      assert.equal(`${msOf(x)}-${seqOf(x)}`, `${a[0]}-${a[1]}`);
      const field = entryField(x, sortableDot(actorNumber('somebody'), 2 ** 53 - 1));
      assert.ok(isEntry(field) && idIn(field) === x && idIn(entryField(x)) === x);
      if (order < 0n) assert.ok(field < entryField(y));
    }),
    { numRuns: runs(2000) },
  );
});

test('the ids before and after one', async () => {
  await fc.assert(
    fc.property(pair, (a) => {
      const id = makeId(...a);
      const after = idAfter(id);
      if (after === null) assert.equal(idText(id), `${MAX_U64}-${MAX_U64}`);
      else assert.ok(after > id && idBefore(after) === id);
    }),
  );
  assert.equal(idBefore(makeId(0n, 0n)), null);
  assert.equal(idText(idAfter(makeId(1n, MAX_U64))!), '2-0');
});

test('ids that two nodes make after the same one differ, and each is later than the last', async () => {
  const [a, b] = [actorNumber('actor  a'), actorNumber('actor  b')];
  await fc.assert(
    fc.property(pair, u64, fc.boolean(), (last, ms, fixed) => {
      const before = makeId(...last);
      const [x, y] = [a, b].map((actor) => generateId(before, ms, fixed, actor));
      if (x === null || y === null) return;
      assert.ok(x > before && y > before && x !== y);
      if (fixed) assert.equal(msOf(x), ms);
    }),
  );
  assert.equal(idText(generateId(makeId(5n, 5n), 5n, false, 0)!), '5-6');
  assert.equal(idText(generateId(makeId(5n, 5n), 6n, false, 0)!), '6-0');
});

test('an entry has the parts that it was made of', async () => {
  await fc.assert(
    fc.property(fc.array(fc.string({ unit: 'binary-ascii', maxLength: 300 }), { maxLength: 200 }), (parts) => {
      assert.deepEqual(decodeParts(encodeParts(parts)), parts);
    }),
  );
});
