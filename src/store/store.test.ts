// @isolation simulated
/**
 * One node's data over the memory engine and virtual time: the fast paths against the general rules, replay,
 * checkpoint, eviction, deadlines, scans. What a real disk does is in `platform/sqlite/engine.test.ts` and the
 * black-box tests.
 */

import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteReader, ByteWriter } from '../base/bytes.ts';
import { CLOCK_LEASE_MS, CLOCK_SPARE_MS, MAX_CLOCK_DRIFT_MS } from '../base/limits.ts';
import { addLongDouble, formatLongDouble, parseLongDouble } from '../base/longdouble.ts';
import { actorNumber } from '../causality/actors.ts';
import { hlcOfMs, msOfHlc } from '../causality/clock.ts';
import type { TokenContents } from '../causality/token.ts';
import { hashField } from '../crdt/collections/hash.ts';
import { HASH, REGISTER } from '../crdt/core/kinds.ts';
import { decodeState, encodeState } from '../crdt/state/encoding.ts';
import { KeyState } from '../crdt/state/state.ts';
import { sleep } from '../ports/clock.ts';
import type { RowBatch } from '../ports/engine.ts';
import { Argv } from '../resp/argv.ts';
import { slotOfPosition } from '../ring/position.ts';
import { slotOf } from '../ring/slots.ts';
import { fingerprint } from '../sim/checkers/fingerprint.ts';
import { longTest, scaled, scaledTest, test } from '../sim/effort.ts';
import { copyAfterCrash } from '../sim/world/crashed-engine.ts';
import { startStore } from '../sim/world/lone-store.ts';
import { QuietLog } from '../sim/world/quiet-log.ts';
import { SeededRandom } from '../sim/world/random.ts';
import { VirtualTime } from '../sim/world/time.ts';
import { decodeObject, encodeObject } from './disk/rows.ts';
import { MemoryEngine } from './engine/memory-engine.ts';
import { eventOf, readRecord } from './journal/records.ts';
import { MISS } from './keyspace/command-scope.ts';
import { StoredKey } from './memory/stored-key.ts';
import type { Store } from './store.ts';
import { CollectionChange } from './write/collection-change.ts';
import { readItems } from './write/collections.ts';

async function open(engine: MemoryEngine, time: VirtualTime, options: { sole?: boolean } = {}): Promise<Store> {
  const opening = startStore({
    engine,
    clock: time,
    timers: time,
    random: new SeededRandom(7),
    log: new QuietLog(),
    databases: 4,
    partitions: 16,
    maxSiblings: 10,
    sync: 'everysec',
  });
  let opened = false;
  void opening.then(() => {
    opened = true;
  });
  while (!opened) await time.advance(0);
  const store = await opening;
  store.keys.isSoleMember = options.sole ?? true;
  store.keys.scope.now = time.now();
  return store;
}

type Op =
  | { op: 'set' | 'patch' | 'append'; key: number; value: string; offset: number; ttl: number }
  | { op: 'del' | 'incr' | 'float' | 'persist' | 'expire' | 'remember' | 'load'; key: number; by: number }
  | { op: 'dset' | 'ddel'; key: number; value: string; stale: boolean }
  | { op: 'flush' }
  | { op: 'wait'; ms: number };

const key = fc.integer({ min: 0, max: 3 });
const value = fc.oneof(
  fc.constantFrom('', '0', '10', '-7', '3.5', 'abc', '9007199254740993'),
  fc.string({ maxLength: 12 }).map(latin1),
);
const op: fc.Arbitrary<Op> = fc.oneof(
  {
    weight: 4,
    arbitrary: fc.record({
      op: fc.constantFrom('set' as const, 'patch' as const, 'append' as const),
      key,
      value,
      offset: fc.constantFrom(0, 1, 5, 4090, 9000),
      ttl: fc.constantFrom(0, 0, 50, 100_000),
    }),
  },
  {
    weight: 5,
    arbitrary: fc.record({
      op: fc.constantFrom(
        'del' as const,
        'incr' as const,
        'incr' as const,
        'float' as const,
        'persist' as const,
        'expire' as const,
        'remember' as const,
      ),
      key,
      by: fc.integer({ min: -5, max: 100 }),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      op: fc.constantFrom('dset' as const, 'dset' as const, 'ddel' as const),
      key,
      value,
      stale: fc.boolean(),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.oneof(
      fc.constant({ op: 'flush' as const }),
      fc.record({ op: fc.constant('wait' as const), ms: fc.constantFrom(1, 60, 3000) }),
    ),
  },
);
const ops = fc.array(op, { maxLength: 60, size: 'max' });

function latin1(s: string): string {
  return Buffer.from(s, 'utf8').latin1Slice();
}

function seenOf(o: StoredKey | null): TokenContents {
  const state = o?.toState() ?? new KeyState();
  const sums = new Map<string, { hlc: number; sum: string }>();
  for (const e of state.entries())
    if (e.field[0] === 'i') sums.set(e.field.slice(1), { hlc: e.hlc, sum: e.data === '' ? String(e.num) : e.data });
  return { context: o?.context() ?? new KeyState().context, gone: state.listRememberedRemovals(), sums };
}

/** Runs operations as commands would. */
class Driver {
  readonly store: Store;
  readonly time: VirtualTime;
  private readonly remembered = new Map<string, TokenContents>();

  constructor(store: Store, time: VirtualTime) {
    this.store = store;
    this.time = time;
  }

  async run(list: Op[]): Promise<void> {
    for (const o of list) {
      if (o.op === 'wait') await this.time.advance(o.ms);
      else await this.now(o);
    }
  }

  private async now(o: Op): Promise<void> {
    for (;;) {
      this.store.keys.scope.now = this.time.now();
      try {
        this.apply(o);
        return;
      } catch (error) {
        if (error !== MISS) throw error;
        const loaded = this.store.keyCache.load([this.store.keys.scope.missing!]);
        await this.time.advance(1);
        await loaded;
      }
    }
  }

  private apply(o: Op): void {
    const { keys } = this.store;
    const db = keys.databasesByNumber[0];
    if (o.op === 'flush') {
      keys.wholeDatabases.flush(db);
      return;
    }
    if (o.op === 'wait') return;
    const name = `key:${o.key}`;
    const slot = slotOf(name);
    const found = keys.peekForWrite(db, name, slot);
    const any = keys.objectOf(db, name, slot);
    switch (o.op) {
      case 'set':
        keys.strings.set(db, any, name, slot, o.value, o.ttl === 0 ? 0 : keys.scope.now + o.ttl);
        break;
      case 'patch':
        if (o.value !== '') keys.strings.patch(db, name, slot, o.offset, o.value);
        break;
      case 'append':
        if (o.value !== '') keys.strings.patch(db, name, slot, found?.size() ?? 0, o.value);
        break;
      case 'del':
        if (found !== null) keys.writer.remove(db, found);
        break;
      case 'incr': {
        const now = found === null ? 0 : Number(found.text());
        if (!Number.isSafeInteger(now) || (found !== null && String(now) !== found.text())) break;
        keys.strings.increment(db, any, name, slot, now, now + o.by);
        break;
      }
      case 'float': {
        const now = parseLongDouble(found === null ? '0' : found.text());
        if (now === null) break;
        const delta = `${o.by}.5`;
        keys.strings.incrementBy(
          db,
          any,
          name,
          slot,
          delta,
          formatLongDouble(addLongDouble(now, parseLongDouble(delta)!)),
        );
        break;
      }
      case 'persist':
      case 'expire':
        if (found !== null)
          keys.wholeKeys.setDeadline(db, found, o.op === 'expire' ? keys.scope.now + 100_000 + o.by : 0);
        break;
      case 'remember':
        this.remembered.set(name, seenOf(any));
        break;
      case 'dset':
      case 'ddel': {
        const seen = o.stale ? (this.remembered.get(name) ?? null) : seenOf(any);
        try {
          if (o.op === 'dset') keys.siblings.putSibling(db, name, slot, o.value, 0, seen);
          else if (seen !== null) keys.siblings.removeSeen(db, name, slot, seen);
        } catch (error) {
          if (!String((error as { message: string }).message).startsWith('TOOMANYSIBLINGS')) throw error;
        }
        break;
      }
      default:
        break;
    }
  }

  /** What a client would see of every key. */
  visible(): string[] {
    this.store.keys.scope.now = this.time.now();
    const db = this.store.keys.databasesByNumber[0];
    return [0, 1, 2, 3].map((k) => {
      const o = this.store.keys.peek(db, `key:${k}`);
      return o === null ? '-' : JSON.stringify([o.type, o.text(), o.deadline, o.size()]);
    });
  }
}

scaledTest(
  'the fast paths make what the general rules make: the journal, replayed event by event, gives the same states',
  async () => {
    await fc.assert(
      fc.property(ops, async (list) => {
        const time = new VirtualTime();
        const store = await open(new MemoryEngine(), time, { sole: false });
        const states = new Map<string, KeyState>();
        const batches: Buffer[] = [];
        const append = store.engine.append.bind(store.engine);
        store.engine.append = async (seq, bytes, length) => {
          batches.push(Buffer.from(bytes.subarray(0, length)));
          await append(seq, bytes, length);
        };
        const driver = new Driver(store, time);
        // a flush is a floor and not an event
        await driver.run(list.filter((o) => o.op !== 'flush'));
        await time.advance(50);
        for (const batch of batches) {
          const r = new ByteReader(batch);
          for (let record = readRecord(r); record !== null; record = readRecord(r)) {
            assert.ok(record.kind === 'event' || record.kind === 'overwrite' || record.kind === 'step');
            const name = `${record.db}:${record.key}`;
            if (!states.has(name)) states.set(name, new KeyState());
            states.get(name)!.apply(eventOf(record));
          }
        }
        for (const db of store.keys.databases) {
          for (const shard of db.shards) {
            for (const o of shard.values()) {
              const expected = states.get(`${db.index}:${o.key}`);
              assert.equal(fingerprint(o.toState()), fingerprint(expected ?? new KeyState()), o.key);
            }
          }
        }
      }),
      { numRuns: scaled(10, 99, 250) },
    );
  },
);

scaledTest('a crash at any moment, with any part of the journal checkpointed, shows the same keys', async () => {
  await fc.assert(
    fc.property(ops, ops, fc.boolean(), async (before, after, sole) => {
      const time = new VirtualTime();
      const engine = new MemoryEngine();
      const first = await open(engine, time, { sole });
      const driver = new Driver(first, time);
      await driver.run(before);
      await time.advance(5000);
      await driver.run(after);
      await time.advance(30);
      const want = driver.visible();
      const keysBefore = first.keys.databases[0].keys;
      const copy = cloneEngine(engine);
      const second = await open(copy, time, { sole });
      const back = new Driver(second, time);
      await load(second, time);
      assert.deepEqual(back.visible(), want);
      assert.equal(second.keys.databases[0].keys, keysBefore, 'the count of keys');
    }),
    { numRuns: scaled(6, 59, 150) },
  );
});

async function load(store: Store, time: VirtualTime): Promise<void> {
  const db = store.keys.databases[0];
  const done = store.keyCache.load([0, 1, 2, 3].map((k) => ({ db, key: `key:${k}`, slot: slotOf(`key:${k}`) })));
  await time.advance(2);
  await done;
}

/** What a killed process leaves. */
const cloneEngine = (engine: MemoryEngine) => copyAfterCrash(engine, new MemoryEngine());

scaledTest('keys that leave memory come back as they were', async () => {
  await fc.assert(
    fc.property(ops, async (list) => {
      const time = new VirtualTime();
      const store = await open(new MemoryEngine(), time);
      const driver = new Driver(store, time);
      // the clock is about to run far ahead
      await driver.run(list.filter((o) => o.op !== 'expire').map((o) => ('ttl' in o ? { ...o, ttl: 0 } : o)));
      await time.advance(6000);
      const want = driver.visible();
      store.setMemoryLimit(1);
      for (let i = 0; i < 20; i++) {
        time.skewMs += 100_000;
        await time.advance(200);
      }
      time.skewMs = 0;
      const resident = store.keys.databases[0].shards.reduce((n, s) => n + s.size, 0);
      assert.equal(resident, 0, 'something clean stayed in memory');
      store.setMemoryLimit(1e9);
      await load(store, time);
      assert.deepEqual(driver.visible(), want);
    }),
    { numRuns: scaled(5, 39, 100) },
  );
});

scaledTest('a reload takes everything out of memory at once, and shows what was there', async () => {
  await fc.assert(
    fc.property(ops, async (list) => {
      const time = new VirtualTime();
      const store = await open(new MemoryEngine(), time);
      const driver = new Driver(store, time);
      await driver.run(list.map((o) => ('ttl' in o ? { ...o, ttl: 0 } : o)).filter((o) => o.op !== 'expire'));
      const want = driver.visible();
      let isOver = false;
      void store.reload().then(() => {
        isOver = true;
      });
      while (!isOver) await time.advance(1);
      const resident = store.keys.databases[0].shards.reduce((n, s) => n + s.size, 0);
      assert.equal(resident, 0);
      await load(store, time);
      assert.deepEqual(driver.visible(), want);
    }),
    { numRuns: scaled(5, 39, 100) },
  );
});

scaledTest('the direct row codec and the general one agree to the byte', async () => {
  await fc.assert(
    fc.property(ops, async (list) => {
      const time = new VirtualTime();
      const store = await open(new MemoryEngine(), time);
      await new Driver(store, time).run(list);
      for (const shard of store.keys.databases[0].shards) {
        for (const o of shard.values()) {
          const direct = new ByteWriter();
          const general = new ByteWriter();
          encodeObject(direct, o, false);
          encodeState(general, o.toState(), false);
          assert.deepEqual(direct.toBuffer(), general.toBuffer());
          const back = new StoredKey(o.key, o.slot, o.db);
          decodeObject(store.keys, back, direct.toBuffer(), null);
          assert.equal(fingerprint(back.toState()), fingerprint(o.toState()));
          assert.equal(fingerprint(decodeState(new ByteReader(direct.toBuffer()))), fingerprint(o.toState()));
          assert.deepEqual([back.type, back.text(), back.deadline], [o.type, o.text(), o.deadline]);
        }
      }
    }),
    { numRuns: scaled(6, 59, 150) },
  );
});

test('a scan sees every key that is there throughout, while others come, go and are checkpointed and evicted', async () => {
  const time = new VirtualTime();
  const store = await open(new MemoryEngine(), time);
  const db = store.keys.databasesByNumber[0];
  const random = new SeededRandom(3);
  const put = (name: string) =>
    store.keys.strings.set(db, store.keys.objectOf(db, name, slotOf(name)), name, slotOf(name), 'v', 0);
  const stable = Array.from({ length: 500 }, (_, i) => `stable:${i}`);
  for (const name of stable) put(name);
  for (const limit of [1e9, 1]) {
    store.setMemoryLimit(limit);
    await time.advance(20_000);
    time.skewMs += 1_000_000;
    await time.advance(20_000);
    const seen = new Set<string>();
    let cursor = 0;
    do {
      const step = store.scanner.step(db, cursor, 7);
      let done = false;
      const both = Promise.resolve(step).then((s) => {
        done = true;
        return s;
      });
      for (let i = 0; i < 50 && !done; i++) await time.advance(1);
      const { keys, cursor: next } = await both;
      for (const k of keys) seen.add(k);
      cursor = next;
      try {
        put(`coming:${random.int(1000)}`);
      } catch (error) {
        if (error !== MISS) throw error;
      }
      if (random.int(3) === 0) await time.advance(2500);
    } while (cursor !== 0);
    assert.deepEqual(
      stable.filter((k) => !seen.has(k)),
      [],
    );
  }
});

test('keys past their deadlines are hidden at once and removed soon', async () => {
  const time = new VirtualTime();
  const store = await open(new MemoryEngine(), time);
  const db = store.keys.databasesByNumber[0];
  const expired: string[] = [];
  store.keys.listener.notify = (_, event, name) => void (event === 'expired' && expired.push(name));
  for (const [name, ttl] of [
    ['short', 300],
    ['long', 60_000],
  ] as const) {
    store.keys.strings.set(db, null, name, slotOf(name), 'v', time.now() + ttl);
  }
  await time.advance(301);
  store.keys.scope.now = time.now();
  assert.equal(store.keys.peek(db, 'short'), null);
  await time.advance(1000);
  assert.deepEqual(expired, ['short']);
  assert.equal(db.keys, 1);
  await time.advance(60_000);
  assert.deepEqual(expired, ['short', 'long']);
  assert.equal(db.keys, 0);
  assert.equal(db.expires, 0);
});

class FailingEngine extends MemoryEngine {
  /** If set, writes of the journal and of the rows fail with this message. */
  failing: string | null = null;

  override async append(seq: number, bytes: Buffer, length: number): Promise<void> {
    if (this.failing !== null) throw new Error(this.failing);
    return super.append(seq, bytes, length);
  }

  override async writeRows(batch: RowBatch): Promise<void> {
    if (this.failing !== null) throw new Error(this.failing);
    return super.writeRows(batch);
  }
}

test('a disk that refuses: writes are kept and go out when it takes them again', async () => {
  const time = new VirtualTime();
  const engine = new FailingEngine();
  const store = await open(engine, time);
  const db = store.keys.databasesByNumber[0];
  engine.failing = 'SQLITE_FULL: database or disk is full';
  store.keys.strings.set(db, null, 'a', slotOf('a'), '1', 0);
  await time.advance(100);
  assert.match(store.journal.failure ?? '', /FULL/);
  engine.failing = null;
  await time.advance(1000);
  assert.equal(store.journal.failure, null);
  const copy = cloneEngine(engine);
  const second = await open(copy, time);
  await load(second, time);
  assert.equal(second.keys.peek(second.keys.databasesByNumber[0], 'a')?.text(), '1');
});

test('on a full disk the reply to a removal waits for the journal; behind a refused batch no reply waits', async () => {
  const time = new VirtualTime();
  const engine = Object.assign(new FailingEngine(), { keepRoom: async () => ({ reserved: 1e6, free: 0 }) });
  const { journal, keys } = await open(engine, time);
  assert.match(journal.failure ?? '', /the disk is full/, 'known before the first command');
  await journal.setPolicy('always');
  engine.failing = 'SQLITE_FULL: database or disk is full';
  keys.wholeDatabases.flush(keys.databasesByNumber[0]);
  assert.equal(journal.tickEnd(), journal.committed + 1);
  journal.room.reserved = 0;
  await time.advance(100);
  assert.ok(journal.unwrittenBytes > 0);
  assert.equal(journal.tickEnd(), 0);
});

test('a flush makes room on a full disk, also in the middle of a checkpoint: the journal of flushed keys is deleted', async () => {
  const time = new VirtualTime();
  const engine = new MemoryEngine();
  const store = await open(engine, time);
  Object.assign(engine, {
    keepRoom: async () => {
      await time.sleep(50);
      return { reserved: 0, free: 1e6 };
    },
  });
  const db = store.keys.databasesByNumber[0];
  await time.advance(1500);
  for (let i = 0; i < 100; i++) {
    const key = `k${i}`;
    store.keys.strings.setBytes(db, Buffer.from(`${key}v`), 0, key.length, slotOf(key), key.length, key.length + 1, 0);
  }
  while (!store.checkpointer.running) await time.advance(10);
  store.keys.wholeDatabases.flush(db);
  await time.advance(10_000);
  assert.equal(store.checkpointer.failure, null);
  assert.equal((await engine.size()).journal, 0);
});

test('with much memory the journal takes more before it is checkpointed, and a stop leaves it as it is', async () => {
  const time = new VirtualTime();
  const engine = new MemoryEngine();
  const store = await open(engine, time);
  const starts = [64, 512, 1024, 1536, 4096].map((mb) => {
    store.setMemoryLimit(mb * 2 ** 20);
    assert.ok(store.checkpointer.startBytes < store.checkpointer.politeBytes);
    return store.checkpointer.startBytes / 2 ** 20;
  });
  assert.deepEqual(starts, [8, 64, 128, 512, 1024]);
  store.keys.strings.set(store.keys.databasesByNumber[0], null, 'a', slotOf('a'), '1', 0);
  await time.until(store.close(), 1000);
  assert.ok((await engine.size()).journal > 0);
  const again = await open(cloneEngine(engine), time);
  await load(again, time);
  assert.equal(again.keys.peek(again.keys.databasesByNumber[0], 'a')?.text(), '1');
});

longTest(
  'a checkpoint waits while the machine is busy, but not for ever, and writes in order of place over its transactions',
  async () => {
    const time = new VirtualTime();
    const engine = new MemoryEngine();
    const store = await open(engine, time);
    const { keys, checkpointer } = store;
    const db = keys.databasesByNumber[0];
    const slots: number[] = [];
    const { writeRows } = engine;
    engine.writeRows = (batch) => {
      for (const [, pos] of batch.puts) slots.push(slotOfPosition(pos));
      return writeRows.call(engine, batch);
    };
    const write = (count = 10_000) => {
      for (let i = 0; i < count; i++)
        keys.strings.set(db, keys.objectOf(db, `k${i}`, slotOf(`k${i}`)), `k${i}`, slotOf(`k${i}`), 'v', 0);
    };
    let idle = 0;
    store.scheduler.foreground.idleShare = () => idle;
    write();
    /** Lets time pass while a client goes on writing one key. */
    const keepWriting = async (seconds: number) => {
      for (let s = 0; s < seconds; s += 5) await time.advance(5000).then(() => write(1));
    };
    await keepWriting(60);
    assert.equal(checkpointer.rows, 0);
    await keepWriting(120);
    assert.equal(checkpointer.rows, 10_000, 'its time has come');
    assert.deepEqual(
      slots,
      slots.slice().sort((a, b) => a - b),
    );
    await time.advance(20_000);
    assert.equal(checkpointer.rows, 10_001, 'the writes have ended');
    idle = 1;
    await time.advance(5000);
    write();
    await time.advance(5000);
    assert.equal(checkpointer.rows, 20_001, 'nobody needs the machine');
  },
);

/** A hash with one field. @param anew in place of whatever is there: that makes an object */
function putHash({ keys }: Store, name: string, value: string, anew = false): void {
  const hash = new CollectionChange(keys, keys.databasesByNumber[0], Argv.from([name]), 0, HASH, anew);
  hash.put(hashField('f'), value);
  hash.done();
}

test('a small collection is packed, however often it is read and written', async () => {
  const time = new VirtualTime();
  const store = await open(new MemoryEngine(), time);
  const { keys } = store;
  const db = keys.databasesByNumber[0];
  const slot = slotOf('h');
  const isPacked = () => keys.shard(db, slot).recordOf('h') !== 0;
  const read = () => readItems(keys, db, 'h', slot, HASH)?.get(hashField('f'))?.data;
  putHash(store, 'h', 'v');
  assert.equal(isPacked(), true);
  for (let i = 0; i < 3; i++) assert.equal(read(), 'v');
  const name = Buffer.from('h');
  assert.equal(keys.packed.type(keys.findRecordWithoutUse(db, name, 0, 1)), HASH);
  assert.equal(isPacked(), true);
  for (const value of ['w', 'x', 'y']) {
    putHash(store, 'h', value);
    assert.equal(isPacked(), true, value);
    assert.equal(read(), value);
  }
  // what takes an object is packed a moment later, or by the next write
  for (const rest of [() => time.advance(100), () => putHash(store, 'h', 'z')]) {
    putHash(store, 'h', 'z', true);
    assert.equal(isPacked(), false);
    await rest();
    assert.equal(isPacked(), true);
    assert.equal(read(), 'z');
  }
});

test('objects take no more of the heap than they may, however large maxmemory is', async () => {
  const time = new VirtualTime();
  const store = await open(new MemoryEngine(), time);
  const { keys, keyCache } = store;
  store.setMemoryLimit(1e9, 500_000);
  for (let i = 0; i < 2000; i++) putHash(store, `small${i}`, String(i), true);
  assert.ok(keys.accounts.objectBytes > 2_000_000 && store.isOverloaded());
  await time.advance(1000);
  assert.ok(keys.accounts.objectBytes <= 500_000 && !store.isOverloaded());
  assert.equal(keyCache.evictions, 0, 'they are packed');
  // what can't be packed is on disk alone
  for (let i = 0; i < 100; i++) putHash(store, `large${i}`, String(i).repeat(10_000));
  await time.advance(5000);
  assert.ok(keys.accounts.objectBytes <= 500_000 && keyCache.evictions > 0);
  const places = [...Array(100).keys()].map((i) => ({
    db: keys.databasesByNumber[0],
    key: `large${i}`,
    slot: slotOf(`large${i}`),
  }));
  // read at once, as a command does: they are too many to stay
  const valueAt = (p: (typeof places)[0]) => readItems(keys, p.db, p.key, p.slot, HASH)?.get(hashField('f'))?.data;
  const values = keyCache.load(places).then(() => places.map(valueAt));
  await time.advance(100);
  assert.deepEqual(
    await values,
    places.map((_, i) => String(i).repeat(10_000)),
  );
});

longTest('whoever drains the journal does not wait for a checkpoint that gives way to others', async () => {
  const time = new VirtualTime();
  const engine = new MemoryEngine();
  const { writeRows } = engine;
  engine.writeRows = async (batch) => {
    await sleep(time, 10);
    return writeRows.call(engine, batch);
  };
  const store = await open(engine, time);
  const { keys, checkpointer } = store;
  for (let i = 0; i < 20_000; i++) keys.strings.set(keys.databasesByNumber[0], null, `k${i}`, slotOf(`k${i}`), 'v', 0);
  // clients are asking
  Object.assign(store.scheduler.foreground, { operations: () => time.monotonic(), ceilingMs: () => 150 });
  for (let i = 0; i < 500 && !checkpointer.running; i++) await time.advance(10);
  assert.ok(checkpointer.running);
  await time.advance(100);
  const { rows } = checkpointer;
  assert.ok(rows < 20_000);
  let drained = false;
  void checkpointer.drain().then(() => {
    drained = true;
  });
  await time.advance(1500);
  assert.ok(drained, `${checkpointer.rows} rows, ${rows} before`);
});

test('two writes with the same old context stay side by side; one that has seen both settles them', async () => {
  const time = new VirtualTime();
  const store = await open(new MemoryEngine(), time);
  const { keys } = store;
  const db = keys.databasesByNumber[0];
  const s = slotOf('k');
  keys.strings.set(db, null, 'k', s, 'base', 0);
  const seen = seenOf(keys.objectOf(db, 'k', s));
  keys.siblings.putSibling(db, 'k', s, 'x', 0, seen);
  keys.siblings.putSibling(db, 'k', s, 'y', 0, seen);
  const o = keys.peek(db, 'k')!;
  assert.equal(o.toState().count, 2);
  assert.equal(o.text(), 'y');
  keys.siblings.putSibling(db, 'k', s, 'z', 0, seenOf(o));
  assert.equal(keys.peek(db, 'k')!.toState().count, 1);
  for (let i = 0; i < 9; i++) keys.siblings.putSibling(db, 'k', s, `${i}`, 0, null);
  assert.throws(() => keys.siblings.putSibling(db, 'k', s, 'one more', 0, null), { message: /^TOOMANYSIBLINGS/ });
});

longTest('a node that crashes again and again does not run away from the wall clock', async () => {
  const time = new VirtualTime();
  let engine = new MemoryEngine();
  let last = 0;
  for (let crash = 0; crash < 30; crash++) {
    const { keys, hlc } = await open(engine, time);
    keys.strings.set(keys.databasesByNumber[0], null, 'k', slotOf('k'), `${crash}`, 0);
    assert.ok(hlc.current() > last, 'no stamp comes twice');
    last = hlc.current();
    assert.ok(msOfHlc(last) - time.now() <= CLOCK_LEASE_MS + CLOCK_SPARE_MS, `${msOfHlc(last) - time.now()} ms ahead`);
    await time.advance(CLOCK_SPARE_MS);
    engine = cloneEngine(engine);
  }
});

test('a clock that has followed another one far ahead does not go back in a crash', async () => {
  const time = new VirtualTime();
  const engine = new MemoryEngine();
  const { hlc } = await open(engine, time);
  const ahead = hlcOfMs(time.now() + 2 * CLOCK_LEASE_MS);
  hlc.observe(ahead);
  await time.advance(100);
  assert.ok((await open(cloneEngine(engine), time)).hlc.next() > ahead);
});

test('a flush voids what a clock has timestamped that is far ahead', async () => {
  const time = new VirtualTime();
  const store = await open(new MemoryEngine(), time, { sole: false });
  const { keys } = store;
  const db = keys.databasesByNumber[0];
  const ahead = hlcOfMs(time.now() + 2 * MAX_CLOCK_DRIFT_MS);
  const event = { covers: null, coversGone: [], removes: [], adds: [{ field: REGISTER, data: 'v', num: 0, aux: '' }] };
  keys.remoteEvents.replay(db, 'k', { actor: actorNumber('another'), from: 0, to: ahead, ...event });
  keys.strings.set(db, null, 'mine', slotOf('mine'), 'v', 0);
  assert.equal(keys.peek(db, 'k')!.text(), 'v');
  keys.wholeDatabases.flush(db);
  assert.deepEqual([keys.peek(db, 'k'), keys.peek(db, 'mine'), db.keys], [null, null, 0]);
});

test('reads are counted by the versions that they find', async () => {
  const time = new VirtualTime();
  const store = await open(new MemoryEngine(), time);
  const { keys } = store;
  const db = keys.databasesByNumber[0];
  /** What one read adds, by number of versions. */
  const read = (key: string): Record<number, number> => {
    const before = [...keys.stats.siblings];
    keys.findString(db, key, slotOf(key));
    return Object.fromEntries(
      keys.stats.siblings.flatMap((n, i) => (n > before[i] ? [[i, n - before[i]] as [number, number]] : [])),
    );
  };
  const put = (value: string, deadline = 0, seen: TokenContents | null = null) =>
    keys.siblings.putSibling(db, 'k', slotOf('k'), value, deadline, seen);
  assert.deepEqual(read('k'), {}, 'a key that is not there has no versions');
  keys.strings.set(db, null, 'plain', slotOf('plain'), 'v', 0);
  assert.deepEqual(read('plain'), { 1: 1 });
  keys.strings.incrementBy(db, null, 'counter', slotOf('counter'), '1', '1');
  assert.deepEqual(read('counter'), { 1: 1 });
  for (let n = 1; n <= 10; n++) {
    put(`v${n}`);
    assert.deepEqual(read('k'), { [n]: 1 });
  }
  keys.maxSiblings = 20;
  for (let n = 11; n <= 13; n++) put(`v${n}`);
  assert.deepEqual(read('k'), { 10: 1 }, 'ten or more');
  // a write that has seen them all settles them
  put('one', 0, seenOf(keys.objectOf(db, 'k', slotOf('k'))));
  assert.deepEqual(read('k'), { 1: 1 });
  // a version past its deadline is shown to nobody
  put('short', keys.scope.now + 100);
  assert.deepEqual(read('k'), { 2: 1 });
  keys.scope.now += 101;
  assert.deepEqual(read('k'), { 1: 1 });
  // looks that are no reads of the value
  const counts = [...keys.stats.siblings];
  keys.peek(db, 'k');
  keys.find(db, 'k', slotOf('k'));
  keys.findStringForWrite(db, 'k', slotOf('k'));
  assert.deepEqual(keys.stats.siblings, counts);
});
