// @isolation shared
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { PrefixTree } from './prefix-tree.ts';

const text = fc.string({ unit: fc.constantFrom('a', 'b', '\xff'), maxLength: 5 });
const change = fc.tuple(fc.boolean(), text, fc.nat(2));

test('the tree finds what a list of prefixes finds, and is empty again after all are deleted', async () => {
  await fc.assert(
    fc.property(fc.array(change, { maxLength: 40 }), fc.array(text, { minLength: 5 }), (changes, keys) => {
      const tree = new PrefixTree<number>();
      const list = new Map<string, [prefix: string, value: number]>();
      const compare = () => {
        for (const key of keys) {
          const wanted = [...list.values()].flatMap(([prefix, value]) => (key.startsWith(prefix) ? value : []));
          const found: number[] = [];
          tree.forEachMatch(key, (value) => found.push(value));
          assert.deepEqual(found.sort(), wanted.sort());
          assert.equal(tree.matchesBytes(Buffer.from(`--${key}`, 'latin1'), 2), wanted.length > 0);
        }
      };
      for (const [adds, prefix, value] of changes) {
        tree[adds ? 'add' : 'delete'](prefix, value);
        if (adds) list.set(`${value} ${prefix}`, [prefix, value]);
        else list.delete(`${value} ${prefix}`);
      }
      compare();
      for (const [id, [prefix, value]] of list) {
        tree.delete(prefix, value);
        list.delete(id);
        compare();
      }
      assert.equal(tree['root'].children?.size ?? 0, 0);
    }),
  );
});
