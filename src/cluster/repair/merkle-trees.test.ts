// @isolation simulated @quick
/**
 * Tests that incrementally updated Merkle trees equal trees built from scratch, while keys are written, packed,
 * unpacked, checkpointed, evicted, reloaded and flushed.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { addHash } from '../../base/hash.ts';
import { leafTerm, MerkleTree, partitionRange, TREE_BUCKETS } from '../../merkle/tree.ts';
import { firstPositionOfSlot, positionOf, slotOfPosition } from '../../ring/position.ts';
import { slotOf } from '../../ring/slots.ts';
import { scaled, scaledTest, seeds, test } from '../../sim/effort.ts';
import { withLimits } from '../../sim/faults/limits.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { decodeObject } from '../../store/disk/rows.ts';
import { MemoryEngine } from '../../store/engine/memory-engine.ts';
import { MISS } from '../../store/keyspace/command-scope.ts';
import { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import { checksumOf, MerkleTrees } from './merkle-trees.ts';

const PARTITIONS = 4;
const NAMES = Array.from({ length: 8 }, (_, i) => `key:${i}`);

class Node {
  readonly store: Store;
  readonly trees: MerkleTrees;
  /** The time between reading a page of rows for a tree and delivering it, in ms. */
  readMs = 0;
  private readonly engine: MemoryEngine;
  private readonly time: VirtualTime;
  private readonly names: readonly string[];

  private constructor(store: Store, engine: MemoryEngine, time: VirtualTime, names: readonly string[]) {
    this.names = names;
    this.store = store;
    this.engine = engine;
    this.time = time;
    this.trees = new MerkleTrees({
      keys: store.keys,
      engine: {
        keyNames: (...args) => engine.keyNames(...args),
        range: async (db, from, to, limit) => {
          const rows = await engine.range(db, from, to, limit);
          if (this.readMs > 0) await time.sleep(this.readMs);
          return rows;
        },
      },
      scheduler: store.scheduler,
      timers: time,
      log: new QuietLog(),
    });
    store.keyCache.packIdleSeconds = 1e9;
    this.trees.start();
  }

  static async open(time: VirtualTime, names = NAMES): Promise<Node> {
    const engine = new MemoryEngine();
    const opening = startStore({
      engine,
      clock: time,
      timers: time,
      random: new SeededRandom(7),
      log: new QuietLog(),
      databases: 2,
      partitions: PARTITIONS,
      maxSiblings: 10,
      sync: 'everysec',
      sole: false,
    });
    return new Node(await time.during(opening), engine, time, names);
  }

  async step(op: Op): Promise<void> {
    const { store, time } = this;
    if (op.what === 'wait') await time.advance(op.n * 100);
    else if (op.what === 'fold') await time.during(store.checkpointer.drain());
    else {
      for (;;) {
        store.keys.scope.now = time.now();
        try {
          this.apply(op);
          return;
        } catch (error) {
          if (error !== MISS) throw error;
          await time.during(store.keyCache.load([store.keys.scope.missing!]));
        }
      }
    }
  }

  private apply({ what, key, n }: Op): void {
    const { keys, keyCache } = this.store;
    const db = keys.databases[n % 2];
    const name = this.names[key];
    const slot = slotOf(name);
    if (what === 'flush') keys.wholeDatabases.flush(db);
    else if (what === 'object') keys.objectOf(db, name, slot);
    else if (what === 'refresh') this.trees.refresh(n);
    else if (what === 'set') {
      const buf = Buffer.from(name + String(n).repeat(n * 20));
      if (!keys.strings.setBytes(db, buf, 0, name.length, slot, name.length, buf.length, 0))
        keys.strings.set(db, keys.objectOf(db, name, slot), name, slot, String(n), 0);
    } else if (what === 'del') {
      const o = keys.peekForWrite(db, name, slot);
      if (o !== null) keys.writer.remove(db, o);
    } else if (what === 'pack') {
      keyCache.packIdleSeconds = 0;
      keyCache.pack();
      keyCache.packIdleSeconds = 1e9;
    } else if (what === 'evict') {
      keyCache.limit = 0;
      keyCache.unloader.idleSeconds = 0;
      keyCache.evict();
      keyCache.limit = Number.MAX_SAFE_INTEGER;
    }
  }

  /** Builds a partition's tree from scratch, from the keys in memory and the rows of all other keys. */
  async anew(p: number): Promise<MerkleTree> {
    const { keys } = this.store;
    const { first, span } = partitionRange(p, PARTITIONS);
    const tree = new MerkleTree(p, PARTITIONS);
    for (const db of keys.databases) {
      const shard = db.shards[p];
      const all = [...shard.values()];
      for (const row of await this.engine.range(db.index, first, first + span, Number.MAX_SAFE_INTEGER)) {
        if (shard.has(row.key)) continue;
        const o = new StoredKey(row.key, slotOfPosition(row.pos), db.index);
        decodeObject(keys, o, row.state, null);
        if (o.to > db.floor) all.push(o);
      }
      for (const o of all) {
        const hash = o.contextHash();
        const pos = positionOf(o.slot, o.key);
        if (hash !== 0) tree.add(pos, leafTerm(db.index, pos, hash, checksumOf(o)));
      }
    }
    return tree;
  }

  async check(): Promise<void> {
    for (let p = 0; p < PARTITIONS; p++) {
      if (!this.trees.isReady(p)) continue;
      const kept = [...this.trees.currentTree(p).bucketSums()];
      assert.deepEqual(kept, [...(await this.anew(p)).bucketSums()], `partition ${p}`);
    }
  }
}

interface Op {
  what: 'set' | 'object' | 'pack' | 'evict' | 'fold' | 'flush' | 'del' | 'refresh' | 'wait';
  key: number;
  n: number;
}

const ops = fc.array(
  fc.record({
    what: fc.oneof(
      {
        weight: 12,
        arbitrary: fc.constantFrom<Op['what'][]>('set', 'set', 'object', 'pack', 'evict', 'fold', 'refresh'),
      },
      { weight: 1, arbitrary: fc.constantFrom<Op['what'][]>('flush', 'del', 'wait') },
    ),
    key: fc.nat(NAMES.length - 1),
    n: fc.nat(9),
  }),
  { maxLength: 60, size: 'max' },
);

/**
 * A regression case: flushing another database rebuilds all trees, and a key that has not been rehashed yet is evicted
 * before the rebuild reads its row.
 */
const LEAVES_BEFORE_THE_BUILD: Op[] = [
  { what: 'set', key: 0, n: 3 },
  { what: 'fold', key: 0, n: 0 },
  { what: 'flush', key: 0, n: 0 },
  { what: 'evict', key: 0, n: 0 },
];

scaledTest('an incrementally updated tree has the same sums as one built from scratch', async () => {
  await fc.assert(
    fc.property(ops, async (list) => {
      const time = new VirtualTime();
      const node = await Node.open(time);
      await time.advance(100);
      assert.equal(node.trees.readyCount, PARTITIONS);
      for (const op of list) {
        await node.step(op);
        if (op.what === 'wait' || op.what === 'evict') await node.check();
      }
      await time.advance(5000);
      assert.equal(node.trees.readyCount, PARTITIONS);
      await node.check();
    }),
    { numRuns: scaled(15, 180, 450), examples: [[LEAVES_BEFORE_THE_BUILD]] },
  );
});

for (const change of [null, 'set', 'del', 'create'] as const)
  test(`a key that is evicted at any moment of a build is counted once (after ${change ?? 'no write'})`, () =>
    withLimits({ 'range-page-rows': 1 }, async () => {
      const time = new VirtualTime();
      const node = await Node.open(time);
      const all = async (what: Op['what'], n: number, from = 0) => {
        for (let key = from; key < NAMES.length; key++) await node.step({ what, key, n });
      };
      const evict = async () => {
        await node.step({ what: 'fold', key: 0, n: 0 });
        await node.step({ what: 'evict', key: 0, n: 0 });
      };
      node.readMs = 100;
      for (let pages = 0; pages < NAMES.length + PARTITIONS; pages++) {
        node.store.keys.wholeDatabases.flush(node.store.keys.databases[0]);
        await all('set', 2, change === 'create' ? NAMES.length / 2 : 0);
        await time.advance(2000);
        await evict();
        await all('object', 2);
        node.trees.rebuild();
        await time.advance(pages * 100 + 50);
        if (change !== null) await all(change === 'del' ? 'del' : 'set', 4);
        await evict();
        await time.advance(5000);
        assert.equal(node.trees.readyCount, PARTITIONS);
        await node.check();
      }
    }));

test("the flush of one database visits another one's keys partition by partition, and not in one step", async (t) => {
  const time = new VirtualTime();
  const node = await Node.open(time);
  const { keys } = node.store;
  await time.advance(100);
  for (let key = 0; key < NAMES.length; key++) await node.step({ what: 'set', key, n: 2 });
  await node.check();
  const [first] = keys.databases[0].shards.filter(({ size }) => size > 0);
  assert.ok(first.size < NAMES.length / 2);
  const { mock } = t.mock.method(keys.packed, 'setFlags');
  const visitsAtAdds: number[] = [];
  for (let p = 0; p < PARTITIONS; p++) {
    const tree = node.trees.tree(p);
    const add = tree.add.bind(tree);
    tree.add = (pos, term) => {
      visitsAtAdds.push(new Set(mock.calls.map((call) => call.arguments[0])).size);
      add(pos, term);
    };
  }
  await node.step({ what: 'flush', key: 0, n: 1 });
  await time.advance(1000);
  assert.deepEqual([visitsAtAdds[0], visitsAtAdds.length], [first.size, NAMES.length]);
  await node.check();
});

/** With these limits a few hundred keys of one slot are a large set. */
const SMALL_STEPS = {
  'merkle-leaf-keys': 1,
  'merkle-step-rows': 8,
  'large-shard-keys': 16,
  'key-order-step-names': 4,
  'range-page-rows': 16,
};
const TAGGED = Array.from({ length: 200 }, (_, i) => `{x}${i}`);
const TAGGED_PARTITION = Math.floor(slotOf('{x}') / (16_384 / PARTITIONS));

/** Lets every step of the trees' work wait for a ms, and returns a function that counts those waits. */
function slowDown({ store }: Node, time: VirtualTime): () => number {
  let turns = 0;
  store.scheduler.tasks.trees.mustYield = () => true;
  store.scheduler.tasks.trees.turn = () => time.sleep(1).then(() => void turns++);
  return () => turns;
}

scaledTest('a tree is built and grows while its keys are written, packed and evicted, and its leaves are exact', () =>
  withLimits(SMALL_STEPS, async () => {
    for (const seed of seeds(2, 4)) {
      const [time, random, p] = [new VirtualTime(), new SeededRandom(seed), TAGGED_PARTITION];
      const node = await Node.open(time, TAGGED);
      for (let key = 0; key < TAGGED.length; key++) await node.step({ what: 'set', key, n: key % 2 });
      slowDown(node, time);
      node.readMs = 2;
      node.trees.rebuild();
      const kinds: Op['what'][] = ['set', 'set', 'set', 'object', 'del', 'refresh', 'pack'];
      for (let i = 0; i < 1200; i++, await time.advance(1)) {
        const rare = seed % 2 === 0 ? 'evict' : 'pack';
        const what = i % 100 === 50 ? 'fold' : i % 100 === 51 ? rare : kinds[random.int(kinds.length)];
        await node.step({ what, key: random.int(TAGGED.length), n: random.int(10) });
      }
      const tree = node.trees.tree(p);
      const [span, slot] = [tree.span / TREE_BUCKETS / 256, slotOf('{x}')];
      // Only an eviction during the read of a page can make a growth fail, which is then repeated.
      if (seed % 2 === 0) await time.advance(10_000);
      assert.notEqual(tree.range(firstPositionOfSlot(slot), span), null, `seed ${seed}`);
      for (let key = 0; key < TAGGED.length; key += 3) await node.step({ what: 'set', key, n: 5 });
      await node.check();
      for (let from = firstPositionOfSlot(slot); from < firstPositionOfSlot(slot + 1); from += span) {
        const rows = await time.during(node.trees.scan(p, from, from + span));
        const sum = rows.reduce((all, x) => addHash(all, leafTerm(x.db, x.pos, x.contextHash, x.checksum)), 0);
        assert.deepEqual(tree.range(from, span), { sum, count: rows.length }, `seed ${seed}`);
      }
    }
  }),
);

test('a scan of a large shard sorts and lists its keys in many time slices, and misses none that is repacked', () =>
  withLimits({ ...SMALL_STEPS, 'merkle-leaf-keys': 128 }, async () => {
    const time = new VirtualTime();
    const node = await Node.open(time, TAGGED);
    for (let key = 0; key < TAGGED.length; key++) await node.step({ what: 'set', key, n: 2 });
    await time.advance(1000);
    const turns = slowDown(node, time);
    const { first, span } = node.trees.tree(TAGGED_PARTITION);
    const scan = () => node.trees.scan(TAGGED_PARTITION, first, first + span);
    const sorting = scan();
    for (let key = 0; key < 20; key++, await time.advance(1))
      await node.step({ what: key === 10 ? 'pack' : 'object', key, n: 0 });
    assert.deepEqual((await time.during(sorting)).map(({ key }) => key).sort(), TAGGED.toSorted());
    const withSort = turns();
    await time.during(scan());
    const withoutSort = turns() - withSort;
    assert.ok(withoutSort >= TAGGED.length / 16 && withSort >= withoutSort + TAGGED.length / 4, `${withSort} turns`);
  }));
