// @isolation simulated
/**
 * Tests how Bloom filters merge after a network partition, and how they handle hostile input.
 * `compat-tests/redis/bloom.test` compares their replies with those of Redis.
 */

import assert from 'node:assert/strict';
import { firstShape, ItemHashes, USUAL_SETTINGS } from '../../crdt/collections/bloom-shape.ts';
import { hashHigh, hashLow, murmur64 } from '../../crdt/strings/murmur.ts';
import { bulkSeeds, test, tieredTest } from '../../sim/effort.ts';
import { type Race, race, Side } from '../../sim/sides.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';

const names = (prefix: string, n: number) => Array.from({ length: n }, (_, i) => prefix + i).join(' ');
const found = (key: string, items: string) => ({ [`BF.MEXISTS ${key} ${items}`]: items.split(' ').map(() => 1) });
const SMALL = 'BF.RESERVE k 0.0001 2';
/** Builds a filter so full that many bits of a new item are already set, in pages that the item need not change. */
const CROWDED = ['BF.RESERVE k 0.0001 500', `BF.MADD k ${names('old', 450)}`];

const RACES: Record<string, Race> = {
  'two items': {
    before: [SMALL],
    one: ['BF.ADD k a'],
    other: ['BF.ADD k b'],
    after: { 'BF.MEXISTS k a b c': [1, 1, 0], 'BF.CARD k': 2 },
  },
  'two items that each make the filter': {
    one: ['BF.ADD k a'],
    other: ['BF.ADD k b'],
    after: { ...found('k', 'a b'), 'BF.INFO k FILTERS': [1] },
  },
  'the same item': { one: ['BF.ADD k a'], other: ['BF.ADD k a'], after: { 'BF.ADD k a': 0, 'BF.CARD k': 2 } },
  'both grow': {
    before: [SMALL, 'BF.MADD k x y'],
    one: ['BF.MADD k a b'],
    other: ['BF.MADD k c d'],
    after: { ...found('k', 'a b c d x y'), 'BF.INFO k FILTERS': [3], 'BF.INFO k CAPACITY': [10] },
  },
  'different sizes': {
    one: ['BF.RESERVE k 0.01 1000 EXPANSION 3', 'BF.ADD k a'],
    other: ['BF.RESERVE k 0.1 10 EXPANSION 5', 'BF.ADD k b'],
    after: { ...found('k', 'a b'), 'BF.INFO k CAPACITY': [1010], 'BF.INFO k EXPANSION': [5] },
  },
  'both fill a NONSCALING filter': {
    before: [`${SMALL} NONSCALING`],
    one: ['BF.MADD k a b'],
    other: ['BF.MADD k c d'],
    after: { ...found('k', 'a b c d'), 'BF.CARD k': 4, 'BF.ADD k e': 'ERR non scaling filter is full' },
  },
  'DEL, and then an addition': {
    before: CROWDED,
    one: ['DEL k'],
    other: ['BF.ADD k b'],
    after: { ...found('k', 'b'), 'BF.INFO k CAPACITY': [500], 'BF.ADD k c': 1, ...found('k', 'b c') },
  },
  'an addition, and then DEL and a new filter': {
    before: CROWDED,
    one: ['BF.ADD k b'],
    other: ['DEL k', 'BF.ADD k a'],
    after: found('k', 'a b'),
  },
  'a deadline in the past': { before: CROWDED, one: ['PEXPIREAT k 1'], other: ['BF.ADD k b'], after: found('k', 'b') },
  RENAME: {
    before: CROWDED,
    one: ['RENAME k to'],
    other: ['BF.ADD k b'],
    after: { ...found('k', 'b'), ...found('to', names('old', 450)) },
  },
  'both copy': {
    before: ['BF.ADD k x'],
    one: ['COPY k to', 'BF.ADD to a'],
    other: ['COPY k to', 'BF.ADD to b'],
    after: { 'RENAME to last': 'OK', ...found('last', 'a b x'), 'BF.CARD last': 3 },
  },
  'DEL, and a chunk': {
    before: [SMALL],
    one: ['DEL k'],
    other: ['BF.LOADCHUNK k 3 ab'],
    after: { 'EXISTS k': 0, 'BF.ADD k a': 1 },
  },
};

for (const [name, one] of Object.entries(RACES)) test(`race: ${name}`, () => race(one));

test('an undone addition leaves the bits of others', async () => {
  const time = new VirtualTime();
  const [a, b] = [await Side.open(1, time), await Side.open(2, time)];
  a.run(`BF.MADD k ${names('a', 40)}`);
  b.run(`BF.MADD k ${names('b', 40)}`);
  a.join('k', b.state('k'));
  const before = a.run('DUMP k');
  const failing = () => {
    for (const line of ['BF.ADD k x', `BF.MADD k ${names('c', 200)}`, 'DEL k', 'BF.ADD k y']) a.reply(line);
    throw new Error('halfway');
  };
  assert.throws(() => a.store.keys.undo.allOrNothing(failing), /halfway/);
  assert.equal(a.run('DUMP k'), before);
});

for (const seed of bulkSeeds(1, 64))
  tieredTest(`seed ${seed}: three sides miss no new item that no DEL has seen`, async () => {
    const [time, random] = [new VirtualTime(), new SeededRandom(seed)];
    const sides = await Promise.all([1, 2, 3].map((n) => Side.open(n, time)));
    const seen = sides.map(() => new Set<string>());
    const deleted = new Set<string>();
    for (let step = 0; step < 200; step++) {
      await time.advance(1);
      const [i, from, what] = [random.int(3), random.int(3), random.int(20)];
      const side = sides[i];
      if (what === 0) {
        side.run('DEL k');
        for (const item of seen[i]) deleted.add(item);
      } else if (what === 1) for (const line of ['RENAME k other', 'RENAME other k']) side.run(line);
      else if (what < 6) {
        side.join('k', sides[from].state('k'));
        for (const item of seen[from]) seen[i].add(item);
      } else if (String(side.run(`BF.INSERT k CAPACITY ${[3, 300][what % 2]} ITEMS ${step}`)) === '1')
        seen[i].add(String(step));
      const live = [...seen[i]].filter((item) => !deleted.has(item));
      if (live.length > 0)
        assert.deepEqual(
          side.run(`BF.MEXISTS k ${live.join(' ')}`),
          live.map(() => 1),
        );
    }
  });

test('the bits of an item are exact in the largest layers', () => {
  const last = () => BigInt.asUintN(64, (BigInt(hashHigh) << 32n) | BigInt(hashLow >>> 0));
  for (let i = 0; i < 1075; i++) {
    const item = Buffer.from(`item ${i}`);
    murmur64(item, 0, item.length, 0xc6a4a793, 0x5bd1e995);
    const a = last();
    const hashes = new ItemHashes().of(item, 0, item.length);
    const shape = firstShape({ ...USUAL_SETTINGS, capacity: 380_000_000 - 1000 * i });
    assert.equal(hashes.bit(i, shape), Number(BigInt.asUintN(64, a + BigInt(i) * last()) % BigInt(8 * shape.bytes)));
  }
});

test('a filter that would be too large is refused', async () => {
  const side = await Side.open(1, new VirtualTime());
  for (const line of ['BF.RESERVE k 0.01 1000000000', 'BF.INSERT k CAPACITY 9999999 ERROR 1e-300 ITEMS a'])
    assert.match(String(side.run(line)), /at most 500 MB/);
  assert.equal(side.run('EXISTS k'), 0);
});
