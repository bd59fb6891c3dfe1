// @isolation simulated
/**
 * Tests copying and serializing large collections in time slices. A copy must equal its source at the moment when the
 * copy is finished, even if the source changed meanwhile, and each slice must process a bounded number of items.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { AHEAD_ITEMS } from '../../base/limits.ts';
import { actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { runs, scaledTest, test } from '../../sim/effort.ts';
import { BulkItems, type BulkReader } from '../core/bulk-items.ts';
import type { Addition, KeyEvent } from '../core/event.ts';
import { namedField } from '../core/hashed-fields.ts';
import { HASH } from '../core/kinds.ts';
import { decodeState, encodeState, encodeStateInSlices, itemsOfState } from '../state/encoding.ts';
import { KeyState } from '../state/state.ts';
import { SlicedCopy } from './copy.ts';

const ME = actorNumber('actor--a');
const COUNT = 20_000;
const MAX_LEAF = 400;

function event(to: number, adds: Addition[], covers: Context | null = null): KeyEvent {
  return { actor: ME, from: to - 1, to, covers, coversGone: [], removes: [], adds };
}

const item = (i: number, data: string): Addition => ({ field: namedField('H', `n${i}`), data, num: 0, aux: '' });

function large(): KeyState {
  const s = new KeyState();
  const adds = Array.from({ length: COUNT }, (_, i) => item(i, `value ${i}`));
  s.apply({ ...event(5, [], new Context()), bulk: BulkItems.of(adds)! });
  return s;
}

scaledTest('what has changed since it was copied is copied again', async () => {
  await fc.assert(
    fc.property(fc.array(fc.record({ at: fc.nat(12), i: fc.nat(COUNT + 50), gone: fc.boolean() })), (changes) => {
      const s = large();
      const items = s.itemsOf(HASH)!;
      const copying = new SlicedCopy(items, ME, null);
      assert.equal(copying.findUncopied(), COUNT);
      let to = 10;
      let slices = 0;
      for (let more = true; more; slices++) {
        const before = copying.eventBytes;
        more = copying.step(AHEAD_ITEMS.value);
        assert.ok(copying.eventBytes - before < (AHEAD_ITEMS.value + MAX_LEAF) * 30, 'one slice copied too many bytes');
        for (const { at, i, gone } of changes) {
          if (at !== slices) continue;
          const { field } = item(i, '');
          const old = s.get(field);
          const removes = old === null ? [] : [{ field, actor: old.actor, hlc: old.hlc }];
          s.apply({ ...event(to++, gone ? [] : [item(i, `changed ${to}`)]), removes });
        }
      }
      assert.ok(slices >= COUNT / (AHEAD_ITEMS.value + MAX_LEAF));
      assert.ok(copying.findUncopied() <= changes.length * MAX_LEAF, 'only changed leaves may remain uncopied');
      const copy = new KeyState();
      copy.apply({ ...event(100, [], new Context()), bulk: copying.toBulk(new Context()) });
      const plain = new KeyState();
      const adds: Addition[] = [];
      items.walk(0, 1, ({ field, data, num }) => adds.push({ field, data, num, aux: '' }));
      plain.apply(event(100, adds));
      assert.equal(fingerprint(copy), fingerprint(plain));
      assert.equal(copy.bytes, plain.bytes);
    }),
    { numRuns: runs(15) },
  );
});

test('a leaf that is copied again counts once towards the size of the write', () => {
  const s = large();
  const sizeAfterPass = (copying: SlicedCopy) => {
    assert.ok(copying.findUncopied() > 0);
    while (copying.step(AHEAD_ITEMS.value));
    return copying.eventBytes;
  };
  const copying = new SlicedCopy(s.itemsOf(HASH)!, ME, null);
  sizeAfterPass(copying);
  s.apply(event(10, [item(COUNT, 'new')]));
  assert.equal(sizeAfterPass(copying), sizeAfterPass(new SlicedCopy(s.itemsOf(HASH)!, ME, null)));
});

test('a large state is written and read a slice at a time, and is the same', () => {
  const s = large();
  const whole = new ByteWriter();
  encodeState(whole, s, false);
  const w = new ByteWriter();
  const encoder = encodeStateInSlices(w, s);
  let slices = 1;
  while (!encoder.next().done) slices++;
  assert.ok(slices >= COUNT / (AHEAD_ITEMS.value + MAX_LEAF));
  const bytes = w.toBuffer();
  assert.ok(bytes.equals(whole.toBuffer()));
  const items: BulkReader = itemsOfState(new ByteReader(bytes))!;
  slices = 1;
  while (items.step(AHEAD_ITEMS.value)) slices++;
  assert.ok(slices >= COUNT / AHEAD_ITEMS.value);
  items.offerToNextReader();
  const r = new ByteReader(bytes);
  const read = decodeState(r);
  assert.ok(r.done);
  assert.equal(
    read.itemsOf(HASH)!.leaves.leaves().next().value,
    items.loader.leaves[0],
    'decodeState must reuse the leaves that were read in slices',
  );
  assert.equal(fingerprint(read), fingerprint(s));
});
