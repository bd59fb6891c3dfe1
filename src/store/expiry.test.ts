// @isolation simulated
/** What falls due is gone soon after: from memory, from disk and from the counts, however far off its deadline was. */
import assert from 'node:assert/strict';
import { CLOCK_DOUBT_MS } from '../base/limits.ts';
import { hashField } from '../crdt/collections/hash.ts';
import { HASH } from '../crdt/core/kinds.ts';
import { Argv } from '../resp/argv.ts';
import { slotOf } from '../ring/slots.ts';
import { cases, longTest, scaled, scaledTest, test } from '../sim/effort.ts';
import { copyAfterCrash } from '../sim/world/crashed-engine.ts';
import { startStore } from '../sim/world/lone-store.ts';
import { QuietLog } from '../sim/world/quiet-log.ts';
import { SeededRandom } from '../sim/world/random.ts';
import { VirtualTime } from '../sim/world/time.ts';
import { MemoryEngine } from './engine/memory-engine.ts';
import { RECHECKS_PER_SECOND } from './expiry.ts';
import type { Store } from './store.ts';
import { CollectionChange } from './write/collection-change.ts';

/** Keys are gone so many ms after their deadlines. */
const SOON_MS = 3000;
const DAY_MS = 86_400_000;

class Node {
  readonly time = new VirtualTime();
  engine = new MemoryEngine();
  store!: Store;

  static async open(): Promise<Node> {
    const node = new Node();
    await node.start();
    return node;
  }

  async start(): Promise<void> {
    const { time, engine } = this;
    this.store = await time.until(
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
      60_000,
    );
  }

  /** Clients keep the server busy, so that it checkpoints every two minutes. */
  beBusy(): void {
    let commands = 0;
    this.store.scheduler.foreground.operations = () => (commands += 100_000);
  }

  get db() {
    return this.store.keys.databases[0];
  }

  /** As SET does. @param ttl 0 for none */
  set(key: string, ttl: number): void {
    const { keys } = this.store;
    keys.scope.now = this.time.now();
    const bytes = Buffer.from(`${key}value`, 'latin1');
    const deadline = ttl && keys.scope.now + ttl;
    if (!keys.strings.setBytes(this.db, bytes, 0, key.length, slotOf(key), key.length, bytes.length, deadline))
      keys.strings.set(this.db, keys.objectOf(this.db, key, slotOf(key)), key, slotOf(key), 'value', deadline);
  }

  /** As HSETEX does. */
  setFields(key: string, fields: readonly string[], ttl: number): void {
    const { keys } = this.store;
    keys.scope.now = this.time.now();
    const change = new CollectionChange(keys, this.db, Argv.from([key]), 0, HASH);
    for (const f of fields) change.put(hashField(f), 'value');
    if (ttl > 0) for (const f of fields) change.setFieldDeadline(hashField(f), keys.scope.now + ttl);
    change.done('hset');
  }

  /** Nothing is left of any key but of those that stay. */
  async holds(keys: number, expires = 0): Promise<void> {
    const { db } = this;
    assert.deepEqual([db.keys, db.expires], [keys, expires], 'the counts');
    assert.equal(
      db.shards.reduce((n, shard) => n + shard.size, 0),
      keys,
      'in memory',
    );
    const rows = await this.engine.range(0, 0, Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
    assert.equal(rows.length, keys, 'on disk');
  }
}

for (const ttl of cases([100, 34_000], [5000, 100_000, 2_000_000]))
  scaledTest(`keys that live for ${ttl / 1000} s are gone soon after, on a busy server too`, async () => {
    const node = await Node.open();
    node.set('stays', 0);
    await node.time.advance(5000);
    node.beBusy();
    for (let i = 0; i < 5000; i++) node.set(`key:${i}`, ttl + (i % 100) * 30);
    await node.time.advance(ttl - 1);
    assert.equal(node.db.keys, 5001);
    await node.time.advance(3000 + SOON_MS);
    await node.holds(1);
    assert.equal(node.store.keys.stats.expired, 5000);
  });

longTest('what has been written anew, or is to stay, is looked at by its new deadline', async () => {
  const node = await Node.open();
  const { time, store } = node;
  for (const key of ['later', 'sooner', 'stays', 'again']) node.set(key, 60_000);
  await time.advance(10_000);
  assert.equal(store.expiry.averageTtl(node.db), 50_000);
  node.set('later', 600_000);
  node.set('sooner', 5000);
  node.set('stays', 0);
  for (let i = 0; i < 40; i++) {
    node.set('again', 60_000);
    await time.advance(1000);
  }
  assert.equal(node.db.keys, 3);
  await time.advance(60_000 + SOON_MS);
  assert.ok(!store.keys.shard(node.db, slotOf('again')).has('again'));
  await node.holds(2, 1);
  await time.advance(600_000);
  await node.holds(1);
});

scaledTest('fields of hashes go as soon, however many of one', async () => {
  const node = await Node.open();
  const { time } = node;
  node.beBusy();
  const names = (n: number) => Array.from({ length: n }, (_, i) => `field:${i}`);
  const [hashes, fields] = [scaled(20, 500), scaled(1500, 30_000)];
  for (let i = 0; i < hashes; i++) node.setFields(`hash:${i}`, names(5), 100_000);
  node.setFields('large', names(fields), 100_000);
  node.setFields('large', ['stays'], 0);
  await time.advance(99_999);
  assert.equal(node.db.keys, hashes + 1);
  await time.advance(SOON_MS);
  await node.holds(1);
  assert.equal(node.store.keys.stats.expiredFields, 5 * hashes + fields);
});

longTest('removal keeps up with clients that set thousands of deadlines in each tick', async () => {
  const node = await Node.open();
  const [tickMs, perTick] = [100, 3000];
  node.time.endOfTick = (run) => void node.time.after(tickMs, run);
  for (let tick = 0; tick < 40; tick++) {
    for (let i = 0; i < perTick; i++) node.set(`key:${tick}:${i}`, 1);
    await node.time.advance(tickMs);
    assert.ok(node.db.keys <= 10 * perTick, `${node.db.keys} keys are more than were written in a second`);
  }
});

test('a clock that is set delays nothing, unless it leaps ahead by more than a minute', async () => {
  const node = await Node.open();
  const { time } = node;
  for (let i = 0; i < 100; i++) node.set(`key:${i}`, 100_000);
  await time.advance(1000);
  for (const skew of [50_000, 0, -5000, -DAY_MS]) {
    time.skewMs = skew;
    node.set('another', 5000);
    await time.advance(5000 + SOON_MS);
    assert.equal(node.db.keys, 100, `${skew}`);
  }
  time.skewMs = DAY_MS;
  await time.advance(CLOCK_DOUBT_MS - SOON_MS);
  assert.equal(node.db.keys, 100);
  await time.advance(2 * SOON_MS + 1000);
  await node.holds(0);
});

test('keys on disk alone go as soon', async () => {
  const node = await Node.open();
  const { time, store } = node;
  node.set('stays', 0);
  for (let i = 0; i < 5000; i++) node.set(`key:${i}`, 100_000);
  await time.until(store.reload(), 60_000);
  assert.equal(
    node.db.shards.reduce((n, shard) => n + shard.size, 0),
    0,
  );
  node.beBusy();
  await time.advance(100_000 + SOON_MS);
  assert.deepEqual([node.db.keys, node.db.expires], [1, 0]);
  assert.equal(store.keys.stats.expired, 5000);
  const rows = await node.engine.range(0, 0, Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
  assert.equal(rows.length, 1);
});

longTest('after a crash, what has fallen due meanwhile goes at once', async () => {
  const node = await Node.open();
  const { time } = node;
  node.beBusy();
  node.set('stays', 0);
  for (let i = 0; i < 5000; i++) node.set(`key:${i}`, 50_000);
  await time.advance(1000);
  node.store.expiry.stop();
  node.engine = copyAfterCrash(node.engine, new MemoryEngine());
  await time.advance(100_000);
  await node.start();
  await time.advance(SOON_MS);
  await node.holds(1);
});

longTest('keys that have fallen due and come again are as simple after a crash as before', async () => {
  const node = await Node.open();
  const { time } = node;
  node.beBusy();
  const write = (ttl: number) => {
    for (let i = 0; i < 1000; i++) node.set(`key:${i}`, ttl);
  };
  // some have rows by then, some not
  write(5000);
  await time.advance(5000 + SOON_MS);
  write(0);
  await time.until(node.store.checkpointer.drain(), 10_000);
  write(5000);
  await time.advance(5000 + SOON_MS);
  await node.holds(0);
  write(100_000);
  await time.advance(100);
  assert.equal(node.store.keys.packed.size, 1000);
  node.store.expiry.stop();
  node.engine = copyAfterCrash(node.engine, new MemoryEngine());
  await node.start();
  await time.until(node.store.keys.catchUpAll(), 10_000);
  assert.deepEqual([node.db.keys, node.db.expires], [1000, 1000]);
  // what nobody uses is packed, if it is simple
  await time.advance(20_000);
  assert.equal(node.store.keys.packed.size, 1000);
  await time.advance(100_000 + SOON_MS);
  await node.holds(0);
});

test('a damaged row does not stop the expiry of the other keys on disk', async () => {
  const node = await Node.open();
  const { time, store, engine } = node;
  node.set('key:0', 9000);
  for (let i = 1; i <= 3000; i++) node.set(`key:${i}`, 10_000);
  await time.advance(3000);
  await time.during(store.reload());
  const load = engine.load.bind(engine);
  engine.load = async (places) =>
    (await load(places)).map((row) => (row.key === 'key:0' ? { ...row, state: Buffer.alloc(0) } : row));
  await time.advance(7000 + SOON_MS);
  assert.equal(store.trouble, 'the key "key:0" is damaged on disk');
  assert.equal(store.keys.stats.expired, 3000);
});

longTest('keys that wait for their coordinator are checked at a limited rate, and go when they may', async () => {
  const node = await Node.open();
  const { keys } = node.store;
  const count = 3 * RECHECKS_PER_SECOND;
  node.beBusy();
  keys.removals.mayRemove = () => false;
  for (let i = 0; i < count; i++) node.set(`k${i}`, 1000);
  const pass = (ms: number) => node.time.until(node.time.sleep(ms), 2 * ms);
  await pass(2000);
  let checks = 0;
  keys.removals.mayRemove = () => ++checks < 0;
  const seconds = 6;
  await pass(1000 * seconds);
  assert.ok(checks > count && checks <= (seconds + 1) * RECHECKS_PER_SECOND, `${checks} checks`);
  keys.removals.mayRemove = () => true;
  await pass(1000 * seconds);
  assert.equal(node.db.keys, 0);
});
