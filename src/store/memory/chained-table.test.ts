// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { ChainedTable } from './chained-table.ts';

interface Item {
  readonly hash: number;
  nextInBucket: Item | null;
}

function has(table: ChainedTable<Item>, item: Item): boolean {
  let next = table.first(item.hash);
  while (next !== null && next !== item) next = next.nextInBucket;
  return next === item;
}

test('a table holds what a set holds, whichever hashes collide and however often an object is removed', async () => {
  const hashes = fc.array(fc.constantFrom(0, 1, 256, 257, -1, 2 ** 31 - 1, -(2 ** 31)), { minLength: 8, maxLength: 8 });
  await fc.assert(
    fc.property(hashes, fc.array(fc.tuple(fc.boolean(), fc.nat(7)), { maxLength: 60 }), (chosen, steps) => {
      const items: Item[] = chosen.map((hash) => ({ hash, nextInBucket: null }));
      const [table, set] = [new ChainedTable<Item>(), new Set<Item>()];
      for (const [adds, i] of steps) {
        if (!adds) {
          table.remove(items[i]);
          set.delete(items[i]);
        } else if (!set.has(items[i])) {
          table.add(items[i]);
          set.add(items[i]);
        }
        for (const item of items) assert.equal(has(table, item), set.has(item));
        assert.equal(table.size, set.size);
        assert.equal(new Set([...set, ...table.values()]).size, table.values().length);
      }
    }),
  );
});

test('a table keeps its objects while it grows and shrinks', () => {
  const items: Item[] = Array.from({ length: 5000 }, (_, i) => ({ hash: 3 * i - 7000, nextInBucket: null }));
  const table = new ChainedTable<Item>();
  for (const item of items) table.add(item);
  assert.ok(items.every((item) => has(table, item)));
  for (const item of items.slice(5)) table.remove(item);
  assert.deepEqual(
    items.filter((item) => has(table, item)),
    items.slice(0, 5),
  );
  assert.equal(table.values().length, 5);
});
