// @isolation simulated @quick
/** Tests that adding or removing items in bulk gives the same state as adding or removing them one by one. */
import '../collections/index.ts';
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { BULK_ITEMS } from '../../base/limits.ts';
import { actorNumber } from '../../causality/actors.ts';
import type { Context } from '../../causality/context.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { runs, scaled, scaledTest } from '../../sim/effort.ts';
import { placesAtEnd } from '../collections/list.ts';
import { scoreOrderOf } from '../collections/zset.ts';
import { decodeState, encodeState } from '../state/encoding.ts';
import { KeyState } from '../state/state.ts';
import { BulkItems } from './bulk-items.ts';
import { type Addition, decodeEvent, type EntryRef, encodeEvent, type KeyEvent } from './event.ts';
import { namedField } from './hashed-fields.ts';
import { HASH, LIST, ZSET } from './kinds.ts';

const [A, B] = ['actor--a', 'actor--b'].map(actorNumber);
const TIMESTAMP = 2 ** 40;

function event(actor: number, to: number, adds: Addition[], covers: Context | null = null): KeyEvent {
  return { actor, from: to - 1, to, covers, coversGone: [], removes: [], adds };
}

function roundTrip(e: KeyEvent): KeyEvent {
  const w = new ByteWriter();
  encodeEvent(w, e);
  w.u8(7);
  const r = new ByteReader(w.toBuffer());
  const read = decodeEvent(r);
  assert.equal(r.u8(), 7, 'decoding must stop at the end of the event');
  return read;
}

const kind = fc.constantFrom(HASH, LIST, ZSET);
const sizes = fc.array(fc.constantFrom(0, 1, 15, 130, 5000, 70_000), { minLength: 1, maxLength: 5 });

function additions(type: number, count: number, lengths: readonly number[], timestamp: number): Addition[] {
  const places = type === LIST ? placesAtEnd(null, false, count, A, timestamp) : [];
  return Array.from({ length: count }, (_, i) => ({
    field: type === LIST ? places[i] : namedField(type === ZSET ? 'Z' : 'H', `n${i}`),
    // Only every 40th item gets a varying length, because a few long items are enough.
    data: type === ZSET ? '' : 'x'.repeat(lengths[i % 40 === 0 ? i % lengths.length : 0] % 6000),
    num: type === ZSET ? i - 50 : 0,
    aux: i % 17 === 3 ? 'note' : '',
  }));
}

scaledTest('an event of many items, read or made in one go, is the same as one of single ones', async () => {
  await fc.assert(
    fc.property(
      kind,
      fc.integer({ min: 1, max: 3 * BULK_ITEMS.value }),
      sizes,
      fc.boolean(),
      (type, n, lengths, own) => {
        const adds = additions(type, n, lengths, own ? TIMESTAMP : TIMESTAMP - 9);
        const head: Addition = { field: `h${adds[0].field.charAt(0)}`, data: '', num: 0, aux: '' };
        const plain = new KeyState();
        plain.apply(event(B, 5, [{ ...adds[0], data: 'old' }]));
        const covers = plain.context.clone();
        const other = plain.clone();
        const third = plain.clone();
        plain.apply(event(A, TIMESTAMP, [head, ...adds], covers));
        const bulk = BulkItems.of(adds);
        assert.equal(bulk !== null, n >= BULK_ITEMS.value);
        if (bulk === null) return;
        const whole: KeyEvent = { ...event(A, TIMESTAMP, [head], covers), bulk };
        other.apply(whole);
        assert.equal(fingerprint(other), fingerprint(plain));
        assert.equal(other.bytes, plain.bytes);
        const read = roundTrip(whole);
        assert.equal(read.bulk?.count, n);
        third.apply(read);
        assert.equal(fingerprint(third), fingerprint(plain));
        // Both states must also stay equal after a further write.
        const last = adds[n - 1].field;
        for (const s of [plain, third])
          s.apply({
            ...event(B, 9, [{ field: last, data: 'y'.repeat(300), num: 0, aux: '' }]),
            removes: [{ field: last, actor: A, hlc: TIMESTAMP }],
          });
        assert.equal(fingerprint(third), fingerprint(plain));
      },
    ),
    { numRuns: runs(60) },
  );
});

scaledTest('a state of many items comes back as it was, versions of one field beside each other', async () => {
  await fc.assert(
    fc.property(
      kind,
      fc.integer({ min: BULK_ITEMS.value - 5, max: 3 * BULK_ITEMS.value }),
      sizes,
      (type, n, lengths) => {
        const s = new KeyState();
        const adds = additions(type, n, lengths, TIMESTAMP);
        s.apply(event(A, TIMESTAMP, [...adds, { field: 's', data: 'a string as well', num: 0, aux: '' }]));
        s.apply(
          event(
            B,
            7,
            adds.filter((_, i) => i % 11 === 0),
          ),
        );
        const w = new ByteWriter();
        encodeState(w, s, false);
        const back = decodeState(new ByteReader(w.toBuffer()));
        assert.equal(fingerprint(back), fingerprint(s));
        assert.equal(back.bytes, s.bytes);
      },
    ),
    { numRuns: runs(60) },
  );
});

scaledTest('many that are removed at once leave what is left when they go one by one', async () => {
  const names = fc.uniqueArray(fc.nat(2000), { minLength: BULK_ITEMS.value, maxLength: 1200, size: 'max' });
  await fc.assert(
    fc.property(kind, fc.nat(1000), names, fc.boolean(), fc.boolean(), (type, n, picked, inOrder, indexed) => {
      const adds = additions(type, n + 1, [0, 15], TIMESTAMP);
      const state = new KeyState();
      state.apply(event(A, TIMESTAMP, adds));
      // Give some items siblings. Other items are removed below before their additions have arrived.
      state.apply(
        event(
          B,
          5,
          adds.filter(({ aux }, i) => aux === '' && i % 9 === 1),
        ),
      );
      const removes: EntryRef[] = [];
      for (const i of inOrder ? picked.sort((a, b) => a - b) : picked) {
        const field = (adds[i] ?? { field: `${adds[0].field.slice(0, 9)}${i}` }).field;
        removes.push({ field, actor: i % 9 === 2 ? B : A, hlc: i % 9 === 2 ? 7 : TIMESTAMP });
      }
      if (inOrder) removes.sort((a, b) => (a.field < b.field ? -1 : 1));
      const other = state.clone();
      if (indexed && type === ZSET) scoreOrderOf(state.itemsOf(ZSET)!);
      const to = TIMESTAMP + removes.length;
      const read = roundTrip({ ...event(A, to, []), from: TIMESTAMP, removes });
      assert.equal(read.removals?.count, inOrder ? removes.length : undefined);
      state.apply(read);
      for (const [i, g] of removes.entries()) other.apply({ ...event(A, TIMESTAMP + i + 1, []), removes: [g] });
      assert.equal(fingerprint(state), fingerprint(other));
      assert.deepEqual([state.bytes, state.count], [other.bytes, other.count]);
      const items = [state, other].map((s) => s.itemsOf(type));
      assert.equal(items[0]?.size, items[1]?.size);
      if (type !== ZSET || items[0] === null) return;
      const [ranked, expected] = items.map((some) => scoreOrderOf(some!).slice(0, some!.size));
      assert.deepEqual(ranked, expected);
    }),
    { numRuns: scaled(15, 85, 1000) },
  );
});
