// @isolation simulated
/** Tests the B+ tree against a reference model: a plain array that is kept sorted. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import type { ByteWriter } from '../../base/bytes.ts';
import { scaled, scaledTest, test } from '../../sim/effort.ts';
import { varied } from '../../sim/world/random.ts';
import { BTree, type Codec, Cursor } from './btree.ts';

interface Thing {
  field: string;
  n: number;
}

/** Padding sizes in bytes, which make most records small, some medium, and some larger than a leaf's size limit. */
const FILL = [0, 0, 0, 3, 40, 300, 5000, 70_000];

const THINGS: Codec<Thing> = {
  fieldOf: (x) => x.field,
  write(w: ByteWriter, { n }) {
    w.u32(n);
    w.rawStr('.'.repeat(FILL[n % FILL.length]));
  },
  read(leaf, field) {
    const { buffer, fieldAt, fieldEnd, restAt, restEnd } = leaf;
    const n = buffer.readUInt32LE(restAt);
    assert.equal(restEnd - restAt - 4, FILL[n % FILL.length]);
    return { field: field ?? buffer.latin1Slice(fieldAt, fieldEnd), n };
  },
};

type Step =
  | { kind: 'put' | 'delete' | 'get' | 'rank'; field: string }
  | { kind: 'append' | 'prepend' | 'pop' | 'shift'; times: number }
  | { kind: 'at' | 'forwards' | 'backwards'; where: number };

const field = fc.string({ unit: fc.constantFrom('a', 'b', 'c', '\0', '\xff'), maxLength: 6 });
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 4, arbitrary: fc.record({ kind: fc.constantFrom('put' as const), field }) },
  { weight: 4, arbitrary: fc.record({ kind: fc.constantFrom('delete', 'get', 'rank'), field }) },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constantFrom('append', 'prepend', 'pop', 'shift'), times: fc.nat(700) }),
  },
  { weight: 2, arbitrary: fc.record({ kind: fc.constantFrom('at', 'forwards', 'backwards'), where: fc.nat(5000) }) },
) as fc.Arbitrary<Step>;

class Model {
  readonly sorted = new BTree(THINGS, new Cursor());
  readonly list: Thing[] = [];
  private n = 0;

  private bound(f: string): number {
    let [low, high] = [0, this.list.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.list[middle].field < f) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  put(f: string): void {
    const x = { field: f, n: this.n++ };
    const i = this.bound(f);
    this.list.splice(i, this.list[i]?.field === f ? 1 : 0, x);
    this.sorted.put(x);
  }

  delete(f: string): void {
    const i = this.bound(f);
    if (this.list[i]?.field === f) this.list.splice(i, 1);
    this.sorted.delete(f);
  }

  play(s: Step): void {
    const { list, sorted } = this;
    switch (s.kind) {
      case 'put':
        this.put(s.field);
        return;
      case 'delete':
        this.delete(s.field);
        return;
      case 'get':
        assert.deepEqual(sorted.get(s.field), list.find((x) => x.field === s.field) ?? null);
        return;
      case 'rank':
        assert.equal(sorted.rank(s.field), this.bound(s.field));
        return;
      case 'append':
        for (let i = 0; i < s.times; i++) this.put(`y${String(this.n).padStart(8, '0')}`);
        return;
      case 'prepend':
        for (let i = 0; i < s.times; i++) this.put(`!${String(99_999_999 - this.n)}`);
        return;
      case 'pop':
      case 'shift':
        for (let i = 0; i < s.times && list.length > 0; i++) this.delete(list.at(s.kind === 'pop' ? -1 : 0)!.field);
        return;
      case 'at':
        assert.deepEqual(sorted.at(s.where), list[s.where] ?? null);
        return;
      default: {
        const seen: Thing[] = [];
        const few = s.where % 300;
        const start = list.length === 0 ? 0 : s.where % list.length;
        sorted.walk(start, s.kind === 'forwards' ? 1 : -1, (x) => {
          seen.push(x);
          return seen.length < few;
        });
        const expected = s.kind === 'forwards' ? list.slice(start) : list.slice(0, start + 1).reverse();
        assert.deepEqual(seen, expected.slice(0, Math.max(1, few)));
      }
    }
  }
}

scaledTest('it does what an array does that is kept in order', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60, size: 'max' }), (steps) => {
      const model = new Model();
      for (const s of steps) {
        model.play(s);
        assert.equal(model.sorted.size, model.list.length);
      }
      assert.deepEqual([...model.sorted.all()], model.list);
      model.list.forEach((x, i) => {
        if (i % 97 === 0) assert.equal(model.sorted.rank(x.field), i);
      });
    }),
    { numRuns: scaled(6, 124, 300) },
  );
});

test('a leaf that is compacted after removals keeps its records, and leaves its snapshots unchanged', () => {
  const tree = new BTree(THINGS, new Cursor());
  const thing = (i: number) => ({ field: `thing ${String(i).padStart(4, '0')}`, n: i * FILL.length });
  const things = (from: number) => Array.from({ length: 150 }, (_, i) => thing(from + i));
  const replace = (from: number, to: number) => {
    for (let i = from; i < to; i++) {
      tree.delete(thing(i).field);
      tree.put(thing(i + 150));
    }
  };
  for (const x of things(0)) tree.put(x);
  replace(0, 200);
  const { buffer } = tree.onlyLeaf!;
  replace(200, 400);
  assert.equal(tree.onlyLeaf!.buffer, buffer);
  const snapshot = new BTree(THINGS, new Cursor(), tree.onlyLeaf!.share());
  replace(400, 600);
  assert.deepEqual([[...snapshot.all()], [...tree.all()]], [things(400), things(600)]);
});

test('things that come in any order and go in another', () => {
  let seed = varied(1);
  const next = () => (seed = (Math.imul(seed, 1103515245) + 12345) >>> 0);
  const sorted = new BTree(THINGS, new Cursor());
  const fields = Array.from({ length: 40_000 }, () => next().toString(36));
  for (const f of fields) sorted.put({ field: f, n: 0 });
  const kept = new Set(fields);
  fields.forEach((f, i) => {
    if (i % 3 === 0) return;
    sorted.delete(f);
    kept.delete(f);
  });
  assert.deepEqual(
    Array.from(sorted.all(), (x) => x.field),
    [...kept].sort(),
  );
});

scaledTest('fields are found however they are spread, and whatever was looked for before', () => {
  let seed = varied(1);
  const below = (n: number) => Math.floor(((seed = (Math.imul(seed, 1103515245) + 12345) >>> 0) / 2 ** 32) * n);
  const word = (n: number) => String.fromCharCode(n >>> 24, (n >>> 16) & 255, (n >>> 8) & 255, n & 255);
  const spreads = [
    () => word(below(2 ** 32)),
    () => word(below(2 ** below(33))),
    () => word(below(2 ** 32)).slice(below(5)) + '\0'.repeat(below(6)),
    () => 'p'.repeat(below(9)) + word(below(5000)),
    () => word(below(50) << 20) + 'q'.repeat(118 + below(4)) + word(below(5000)),
  ];
  for (const any of spreads) {
    const sorted = new BTree(THINGS, new Cursor());
    const fields = Array.from({ length: scaled(3000, 30_000) }, any);
    const kept = new Set(fields.slice(0, (2 * fields.length) / 3));
    for (const field of kept) sorted.put({ field, n: 0 });
    const inOrder = [...new Set(fields)].sort();
    let rank = 0;
    const ranks = new Map(inOrder.map((f) => [f, kept.has(f) ? rank++ : rank]));
    for (const f of [...fields, ...inOrder, ...[...inOrder].reverse()]) {
      assert.equal(sorted.find(Buffer.from(`<${f}>`, 'latin1'), 1, f.length + 1) !== null, kept.has(f));
      assert.equal(sorted.rank(f), ranks.get(f));
    }
  }
});
