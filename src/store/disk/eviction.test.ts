// @isolation simulated
/**
 * A node that is a cache: with each policy it stays within its memory, and what goes is gone from the disk as well. The
 * black-box test beside a real Redis is `compat-tests/durability/cache.test.ts`, the cluster's
 * `sim/scenarios/keys/eviction.test.ts`.
 */
import assert from 'node:assert/strict';
import { actorNumber } from '../../causality/actors.ts';
import { NONE, REGISTER } from '../../crdt/core/kinds.ts';
import { slotOf } from '../../ring/slots.ts';
import { cases, longTest, scaled, scaledTest, test } from '../../sim/effort.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { MISS } from '../keyspace/command-scope.ts';
import { REMOVES_NOTHING } from '../keyspace/removal-rules.ts';
import { CHECKPOINTING } from '../memory/stored-key.ts';
import type { Store } from '../store.ts';

const MB = 1024 * 1024;
const LIMIT = MB;
const VALUE = 'x'.repeat(300);
/** About so many keys fit. */
const FIT = 2500;

class Cache {
  readonly time = new VirtualTime();
  readonly engine = new MemoryEngine();
  selected = 0;
  store!: Store;

  static async open(policy: string, samples = 5): Promise<Cache> {
    const cache = new Cache();
    await cache.start(policy, samples);
    return cache;
  }

  async start(policy: string, samples = 5): Promise<void> {
    const { time, engine } = this;
    this.store = await this.during(
      startStore({
        engine,
        clock: time,
        timers: time,
        random: new SeededRandom(7),
        log: new QuietLog(),
        databases: 2,
        partitions: 64,
        maxSiblings: 10,
        sync: 'everysec',
      }),
    );
    this.store.setMemoryLimit(LIMIT);
    this.store.keyCache.eviction.setRules({ policy, samples, isLimited: true, logFactor: 10, decayMinutes: 1 });
  }

  during<T>(work: Promise<T>): Promise<T> {
    return this.time.during(work, 10);
  }

  get db() {
    return this.store.keys.databases[this.selected];
  }

  /** Does what a command does: again, when it needs a key from disk. */
  private async run<T>(work: () => T): Promise<T> {
    const { keys, keyCache } = this.store;
    for (;;) {
      try {
        return work();
      } catch (error) {
        if (error !== MISS) throw error;
        await this.during(keyCache.load([keys.scope.missing!]));
      }
    }
  }

  set(key: string, ttl = 0, value = VALUE): Promise<void> {
    const { keys } = this.store;
    const slot = slotOf(key);
    const bytes = Buffer.from(key + value, 'latin1');
    return this.run(() => {
      const { length } = key;
      const deadline = ttl && keys.scope.now + ttl;
      if (!keys.strings.setBytes(this.db, bytes, 0, length, slot, length, bytes.length, deadline))
        keys.strings.set(this.db, keys.objectOf(this.db, key, slot), key, slot, value, deadline);
    });
  }

  /** Reads a key, as GET does: is it there? */
  get(key: string): Promise<boolean> {
    const { keys } = this.store;
    const bytes = Buffer.from(key, 'latin1');
    return this.run(
      () => keys.findRecord(this.db, bytes, 0, bytes.length) !== 0 || keys.find(this.db, key, slotOf(key)) !== null,
    );
  }

  async count(names: Iterable<string>): Promise<number> {
    let n = 0;
    for (const name of names) if (await this.get(name)) n++;
    return n;
  }
}

const names = (prefix: string, n: number) => Array.from({ length: n }, (_, i) => `${prefix}:${i}`);

test('checkpoints start early enough for the limit of the heap, if that is below maxmemory', async () => {
  const { store } = await Cache.open('noeviction');
  const thresholdsFor = (bytes: number, objects: number) => {
    store.setMemoryLimit(bytes, objects);
    return [store.checkpointer.startBytes, store.checkpointer.politeBytes];
  };
  for (const bytes of thresholdsFor(4096 * MB, 64 * MB)) assert.ok(bytes <= 16 * MB, `${bytes} bytes`);
  assert.deepEqual(thresholdsFor(4096 * MB, 64 * MB), thresholdsFor(64 * MB, 4096 * MB));
});

test('allkeys-lru: memory and disk are bounded, what is used stays, what went does not come back', async () => {
  const cache = await Cache.open('allkeys-lru');
  const { keys } = cache.store;
  const hot = names('hot', 250);
  for (const name of hot) await cache.set(name);
  let written = 0;
  let most = 0;
  for (let round = 0; round < 60; round++) {
    for (let i = 0; i < 200; i++) await cache.set(`cold:${written++}`);
    await cache.time.advance(300);
    for (const name of hot) assert.ok(await cache.get(name), `${name} is used and has gone in round ${round}`);
    most = Math.max(most, keys.accounts.bytes);
  }
  assert.ok(most < 1.25 * LIMIT, `${most} bytes in memory`);
  assert.equal(keys.stats.evicted, hot.length + written - cache.db.keys);
  assert.ok(cache.db.keys > 0.8 * FIT && cache.db.keys < 1.3 * FIT, `${cache.db.keys} keys`);
  await cache.time.advance(5000);
  const rows = await cache.engine.range(0, 0, Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
  assert.equal(rows.length, cache.db.keys, 'what is gone has no row');
  assert.equal(keys.accounts.goneBytes, 0, 'nor takes it memory');
  // the latest are there, the first are not
  assert.equal(await cache.count(names('cold', 1000)), 0);

  const before = cache.db.keys;
  await cache.during(cache.store.close());
  await cache.start('allkeys-lru');
  assert.equal(cache.db.keys, before);
  assert.equal(await cache.count(names('cold', 1000)), 0, 'it has come back');
  assert.equal(await cache.count(hot), hot.length);
});

for (const policy of cases(
  ['allkeys-lru', 'allkeys-random', 'noeviction'],
  ['allkeys-lfu', 'allkeys-lrm', 'volatile-lru', 'volatile-lfu', 'volatile-lrm', 'volatile-ttl', 'volatile-random'],
))
  scaledTest(`${policy}: keys of one database or hash tag are compared with all keys`, async () => {
    for (const [db, prefix] of ['{shop}', 'session'].entries()) {
      const cache = await Cache.open(policy);
      const hot = names(prefix, 1100);
      for (const name of names('old', 2000)) await cache.set(name, 1_000_000);
      await cache.time.advance(5000);
      for (let round = 0; round < 8; round++) {
        cache.selected = db;
        for (const name of hot)
          if (round === 0 || ((await cache.get(name)) && policy.endsWith('lrm'))) await cache.set(name, 9_000_000, 's');
        cache.selected = 0;
        for (const name of names(`new${round}`, 200)) await cache.set(name, 1_000_000);
        await cache.time.advance(1000);
      }
      const { keys, keyCache } = cache.store;
      assert.ok(keys.stats.evicted + keyCache.evictions > 1000);
      const left = hot.filter((name) => keys.shard(keys.databases[db], slotOf(name)).has(name)).length;
      if (policy.endsWith('random')) assert.ok(left > 400 && left < 900, `${prefix}: ${left} are left`);
      else assert.deepEqual([left, keyCache.loads], [hot.length, 0], prefix);
    }
  });

for (const policy of cases(['allkeys-lrm'], ['volatile-lrm']))
  scaledTest(`${policy}: what is written stays, and what is only read goes`, async () => {
    const cache = await Cache.open(policy);
    const ttl = policy === 'volatile-lrm' ? 3_600_000 : 0;
    const [read, written] = [names('read', 100), names('written', 100)];
    await cache.set('lasting');
    for (const name of read) await cache.set(name, ttl);
    for (let round = 0; round < 30; round++) {
      assert.equal(await cache.count(written), round === 0 ? 0 : written.length, `round ${round}`);
      for (const name of [...written, ...names(`cold${round}`, 200)]) await cache.set(name, ttl);
      await cache.time.advance(300);
      await cache.count(read);
    }
    assert.equal(await cache.count(read), 0);
    assert.equal(await cache.get('lasting'), ttl > 0);
    assert.ok(cache.db.keys > 0.8 * FIT && cache.db.keys < 1.3 * FIT, `${cache.db.keys} keys`);
  });

test('unpacking evicts nothing, whether the keys are clean, dirty or in a checkpoint', async () => {
  for (const state of ['clean', 'dirty', 'checkpointing']) {
    const cache = await Cache.open('allkeys-random');
    const { keys, keyCache } = cache.store;
    const all = names('k', 0.9 * FIT);
    for (const name of all) await cache.set(name);
    if (state === 'clean') await cache.time.advance(5000);
    const objects = all.map((name) => keys.find(cache.db, name, slotOf(name))!);
    assert.ok(keys.accounts.bytes > LIMIT, state);
    if (state === 'checkpointing') {
      for (const o of objects) o.flags |= CHECKPOINTING;
      for (let step = 0; step < 3; step++) keyCache.evict();
      for (const o of objects) o.flags &= ~CHECKPOINTING;
    }
    await cache.time.advance(500);
    assert.equal(keys.stats.evicted, 0, state);
    assert.ok(keys.accounts.bytes <= LIMIT, state);
  }
});

longTest('what has been deleted pushes out nothing else before it is checkpointed', async () => {
  const cache = await Cache.open('allkeys-lru');
  const { keys, checkpointer } = cache.store;
  await checkpointer.pauseDuring(async () => {
    // short values: a deleted key takes more memory than a live one until the checkpoint has been by
    for (let i = 0; i < 20_000; i++) {
      await cache.set(`k:${i}`, 0, 'x');
      if (i % 100 === 0) await cache.time.advance(20);
    }
    await cache.time.advance(1000);
    assert.ok(keys.accounts.goneBytes > LIMIT, `${keys.accounts.goneBytes} bytes of deleted keys`);
    const live = keys.accounts.bytes - keys.accounts.goneBytes;
    assert.ok(live > 0.98 * LIMIT && live <= LIMIT, `${live} bytes of live ones`);
  });
});

longTest('whatever maxmemory-samples is, memory is bounded', async () => {
  for (const samples of [1, 64]) {
    const cache = await Cache.open('allkeys-lru', samples);
    for (let i = 0; i < 3 * FIT; i++) {
      await cache.set(`k:${i}`);
      if (i % 100 === 0) await cache.time.advance(50);
    }
    await cache.time.advance(1000);
    assert.ok(cache.db.keys > 0.8 * FIT && cache.db.keys < 1.3 * FIT, `${samples}: ${cache.db.keys} keys`);
  }
});

longTest('few and long values: one at a time', async () => {
  const cache = await Cache.open('allkeys-lru');
  for (let i = 0; i < 100; i++) {
    await cache.set(`k:${i}`, 0, 'x'.repeat(100_000));
    await cache.time.advance(1000);
  }
  assert.ok(cache.db.keys >= 6 && cache.db.keys <= 10, `${cache.db.keys} keys`);
  assert.equal(await cache.count(names('k', 100).slice(-5)), 5);
});

scaledTest('volatile-*: only keys with a deadline go; the others leave memory and stay', async () => {
  for (const policy of cases(['volatile-random'], ['volatile-lru', 'volatile-ttl', 'volatile-lfu'])) {
    const cache = await Cache.open(policy);
    const kept = names('kept', 1500);
    for (const name of kept) await cache.set(name);
    for (let i = 0; i < 6000; i++) {
      await cache.set(`gone:${i}`, 1_000_000 + i);
      if (i % 100 === 0) await cache.time.advance(50);
    }
    await cache.time.advance(10_000);
    const { evicted } = cache.store.keys.stats;
    assert.ok(evicted > 2500, `${policy} has deleted ${evicted}`);
    assert.ok(cache.store.keys.accounts.bytes < 1.25 * LIMIT, policy);
    assert.equal(cache.db.keys, kept.length + 6000 - evicted, policy);
    assert.equal(await cache.count(kept.slice(0, 100)), 100, policy);
  }
});

test('volatile-ttl: those with the nearest deadlines go first', async () => {
  const cache = await Cache.open('volatile-ttl', 10);
  for (let i = 0; i < 4000; i++) {
    const soon = i % 2 === 0;
    await cache.set(`${soon ? 'soon' : 'late'}:${i}`, soon ? 500_000 : 5_000_000);
    if (i % 50 === 0) await cache.time.advance(20);
  }
  const late = await cache.count(Array.from({ length: 2000 }, (_, i) => `late:${2 * i + 1}`));
  assert.ok(late > 1750, `${late} of the late ones are left`);
  assert.ok(cache.store.keys.stats.evicted > 1000);
});

scaledTest('allkeys-lfu: what is used often outlives what was used last', async () => {
  const cache = await Cache.open('allkeys-lfu');
  const { eviction } = cache.store.keyCache;
  const often = names('often', 250);
  for (const name of often) await cache.set(name);
  for (let n = 0; n < 50; n++) for (const name of often) await cache.get(name);
  const uses = () => {
    const { packed } = cache.store.keys;
    const a = packed.findKey(0, 'often:0');
    return eviction.useCount(packed.flags(a), packed.used(a));
  };
  assert.ok(uses() > 6 && uses() < 20, `${uses()}`);
  for (let i = 0; i < scaled(2 * FIT, 6 * FIT); i++) {
    await cache.set(`once:${i}`);
    if (i % 100 === 0) await cache.time.advance(100);
  }
  assert.ok((await cache.count(often)) > 245);
  const before = uses();
  await cache.time.advance(3 * 60_000);
  assert.equal(uses(), before - 3, 'one less for each minute');
});

longTest('where this node may not delete, cold keys leave memory and stay on disk', async () => {
  const cache = await Cache.open('allkeys-lru');
  const { keys } = cache.store;
  keys.removalRules = REMOVES_NOTHING;
  const all = names('k', 3 * FIT);
  for (const [i, name] of all.entries()) {
    await cache.set(name);
    if (i % 100 === 0) await cache.time.advance(50);
  }
  await cache.time.advance(10_000);
  assert.equal(keys.stats.evicted, 0);
  assert.ok(keys.accounts.bytes < 1.25 * LIMIT, `${keys.accounts.bytes} bytes`);
  assert.equal(cache.db.keys, all.length);
  assert.equal(await cache.count(all.slice(0, 100)), 100);
});

longTest('what is on disk alone when a policy comes goes as well, as far as there is no room for it', async () => {
  const cache = await Cache.open('noeviction');
  const all = names('k', 3 * FIT);
  for (const [i, name] of all.entries()) {
    await cache.set(name);
    if (i % 100 === 0) await cache.time.advance(50);
  }
  await cache.time.advance(5000);
  assert.equal(cache.db.keys, all.length);
  await cache.during(cache.store.close());
  await cache.start('allkeys-lru');
  await cache.time.advance(20_000);
  const { keys } = cache.store;
  assert.ok(cache.db.keys < 1.3 * FIT && cache.db.keys > 0.8 * FIT, `${cache.db.keys} keys`);
  assert.equal(keys.stats.evicted, all.length - cache.db.keys);
  assert.equal(keys.packed.size, cache.db.keys, 'and all that is left is in memory');
  const rows = await cache.engine.range(0, 0, Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
  assert.equal(rows.length, cache.db.keys);
});

test('a deletion covers what was there: a write elsewhere at that moment stays', async () => {
  const cache = await Cache.open('allkeys-lru');
  const { keys } = cache.store;
  keys.isSoleMember = false;
  await cache.set('k');
  const o = keys.objectOf(cache.db, 'k', slotOf('k'))!;
  const other = { actor: actorNumber('elsewhere'), from: o.to + 10, to: o.to + 11 };
  keys.writer.evict(cache.db, o);
  assert.equal(o.type, NONE);
  const adds = [{ field: REGISTER, data: 'theirs', num: 0, aux: '' }];
  keys.remoteEvents.replay(cache.db, 'k', { ...other, covers: null, coversGone: [], removes: [], adds });
  assert.equal(keys.peek(cache.db, 'k')?.text(), 'theirs');
});
