// @isolation simulated
/**
 * Serving while the journal is replayed: nobody sees a partition that is behind, whatever is asked for first, and the
 * journal stays until all of it has been applied.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteReader, ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { actorNumber } from '../../causality/actors.ts';
import { hashField } from '../../crdt/collections/hash.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import { sleep, type Timers } from '../../ports/clock.ts';
import type { Engine } from '../../ports/engine.ts';
import { Argv } from '../../resp/argv.ts';
import { slotOf } from '../../ring/slots.ts';
import { runs, scaled, scaledTest, test } from '../../sim/effort.ts';
import { withLimits } from '../../sim/faults/limits.ts';
import { copyAfterCrash } from '../../sim/world/crashed-engine.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import { CompactRecord, readRecord, recordOverwrite, recordStep } from '../journal/records.ts';
import { MISS } from '../keyspace/command-scope.ts';
import { ResidentKeys } from '../keyspace/resident-keys.ts';
import type { Store } from '../store.ts';
import { CollectionChange } from '../write/collection-change.ts';
import { readItems } from '../write/collections.ts';

const KEYS = 60;
const name = (k: number) => `key:${k}`;

/** A store whose replay lets others have their turn after each partition. */
async function open(
  engine: Engine,
  time: VirtualTime,
  sole = true,
  log = new QuietLog(),
  bytes?: number,
): Promise<Store> {
  let ms = 0;
  const clock = {
    now: () => time.now(),
    monotonic: () => {
      ms += 10;
      return time.monotonic() + ms;
    },
  };
  const random = new SeededRandom(7);
  const options = { databases: 2, partitions: 16, maxSiblings: 10, sync: 'everysec' as const, sole };
  const timers: Timers = {
    after: (after, run) => time.after(after, run),
    every: (every, run) => time.every(every, run),
    endOfTick: (run) => void time.after(1, run),
  };
  const memory = bytes === undefined ? undefined : { keys: bytes, objects: bytes };
  const opening = startStore({ engine, clock, timers, random, log, memory, ...options });
  let opened = false;
  void opening.finally(() => {
    opened = true;
  });
  for (let i = 0; i < 20 && !opened; i++) await Promise.resolve();
  while (!opened) await time.advance(1);
  return opening;
}

/** What a killed process leaves. */
const left = (engine: MemoryEngine) => copyAfterCrash(engine, new MemoryEngine());

/** Runs as a command would: again, when what it needs is there. */
async function command<T>(store: Store, time: VirtualTime, run: () => T): Promise<T> {
  for (;;) {
    store.keys.scope.now = time.now();
    try {
      return run();
    } catch (error) {
      if (error !== MISS) throw error;
      await time.during(store.keyCache.load([store.keys.scope.missing!]));
    }
  }
}

const shown = (store: Store, k: number) => store.keys.peek(store.keys.databasesByNumber[0], name(k))?.text() ?? null;

type Op = { op: 'set' | 'incr' | 'del' | 'append'; key: number; value: number };

function apply(store: Store, model: Map<number, string>, { op, key, value }: Op): void {
  const { keys } = store;
  const db = keys.databasesByNumber[0];
  const slot = slotOf(name(key));
  const found = keys.peekForWrite(db, name(key), slot);
  const any = keys.objectOf(db, name(key), slot);
  const was = model.get(key);
  if (op === 'set') {
    keys.strings.set(db, any, name(key), slot, `v${value}`, 0);
    model.set(key, `v${value}`);
  } else if (op === 'del') {
    if (found !== null) keys.writer.remove(db, found);
    model.delete(key);
  } else if (op === 'append') {
    keys.strings.patch(db, name(key), slot, found?.size() ?? 0, `a${value}`);
    model.set(key, `${was ?? ''}a${value}`);
  } else if (was === undefined || /^-?\d+$/.test(was)) {
    const now = Number(was ?? 0);
    keys.strings.increment(db, any, name(key), slot, now, now + value);
    model.set(key, String(now + value));
  }
}

const op: fc.Arbitrary<Op> = fc.record({
  op: fc.constantFrom(
    'set' as const,
    'set' as const,
    'incr' as const,
    'incr' as const,
    'del' as const,
    'append' as const,
  ),
  key: fc.integer({ min: 0, max: KEYS - 1 }),
  value: fc.integer({ min: 1, max: 99 }),
});
const ops = fc.array(op, { maxLength: 120, size: 'max' });
/** Leaves all partitions with something to replay, which a few random runs may fail to do. */
const everyKey = Array.from({ length: KEYS }, (_, key): Op => ({ op: 'set', key, value: 1 }));

scaledTest(
  'commands between a start and the end of its replay see all that was acknowledged, and so does the start after',
  async () => {
    let everBehind = 0;
    await fc.assert(
      fc.property(
        ops,
        ops,
        ops,
        fc.boolean(),
        fc.boolean(),
        fc.boolean(),
        async (checkpointed, unwritten, during, flushed, swapped, inRounds) => {
          const time = new VirtualTime();
          const engine = new MemoryEngine();
          const model = new Map<number, string>();
          const first = await open(engine, time);
          for (const o of checkpointed) await command(first, time, () => apply(first, model, o));
          await time.advance(20_000);
          if (flushed) {
            for (const o of unwritten.slice(0, 20)) await command(first, time, () => apply(first, model, o));
            await command(first, time, () => first.keys.wholeDatabases.flush(first.keys.databasesByNumber[0]));
            model.clear();
          }
          if (swapped) first.keys.wholeDatabases.swap(0, 1);
          if (swapped) first.keys.wholeDatabases.swap(1, 0);
          for (const [i, o] of unwritten.entries()) {
            await command(first, time, () => apply(first, model, o));
            if (i % 10 === 0) await first.journal.flush();
          }
          await time.advance(30);

          const disk = left(engine);
          const second = await withLimits(inRounds ? { 'replay-round-bytes': 256 } : {}, () => open(disk, time));
          everBehind = Math.max(everBehind, second.keys.partitionsToReplay);
          for (const o of during) {
            const now = await command(second, time, () => shown(second, o.key));
            assert.equal(now, model.get(o.key) ?? null);
            await command(second, time, () => apply(second, model, o));
          }
          await second.journal.flush();
          const third = await open(left(disk), time);
          const keys = Array.from({ length: KEYS }, (_, k) => (k * 37) % KEYS);
          for (const store of [second, third]) {
            for (const k of keys) assert.equal(await command(store, time, () => shown(store, k)), model.get(k) ?? null);
            await command(store, time, () => store.keys.requireAllKeys());
            assert.equal(store.keys.databasesByNumber[0].keys, model.size, 'the count of keys');
          }
          await time.advance(20_000);
          assert.equal((await disk.size()).journal, 0, 'it is folded in the end');
        },
      ),
      { numRuns: runs(50), examples: [[[], everyKey, everyKey.slice(0, 9), false, false, false]] },
    );
    assert.ok(everBehind > 8, 'partitions were behind while commands ran');
  },
);

/** A store that is behind: 60 keys whose rows are older than the journal. */
async function behind(): Promise<{ store: Store; engine: MemoryEngine; time: VirtualTime }> {
  const time = new VirtualTime();
  const before = new MemoryEngine();
  const first = await open(before, time);
  const model = new Map<number, string>();
  const fill = async (value: number) => {
    for (let key = 0; key < KEYS; key++)
      await command(first, time, () => apply(first, model, { op: 'set', key, value }));
  };
  await fill(1);
  await time.advance(20_000);
  await fill(2);
  await time.advance(30);
  const engine = left(before);
  const store = await open(engine, time);
  assert.ok(store.keys.partitionsToReplay > 8);
  return { store, engine, time };
}

test('a scan, a count and a flush wait for what they need', async () => {
  for (const what of ['scan', 'flush', 'count'] as const) {
    const { store, time } = await behind();
    const db = store.keys.databasesByNumber[0];
    if (what === 'scan') {
      const seen = new Set<string>();
      let cursor = 0;
      do {
        const step = await time.during(Promise.resolve(store.scanner.step(db, cursor, 5)));
        for (const k of step.keys) seen.add(k);
        cursor = step.cursor;
      } while (cursor !== 0);
      assert.equal(seen.size, KEYS);
    } else if (what === 'flush') {
      assert.throws(
        () => store.keys.wholeDatabases.flush(db),
        (error) => error === MISS,
      );
      await command(store, time, () => store.keys.wholeDatabases.flush(db));
      assert.equal(db.keys, 0);
      assert.equal(await command(store, time, () => shown(store, 3)), null);
    } else {
      await command(store, time, () => store.keys.requireAllKeys());
      assert.equal(db.keys, KEYS);
    }
  }
});

test('the journal stays until all of it has been replayed', async () => {
  const { time, engine: before } = await behind();
  const engine = left(before);
  const { journal } = await engine.size();
  const load = engine.load.bind(engine);
  let holding = true;
  let release = () => {};
  const held = new Promise<void>((resolve) => {
    release = () => {
      holding = false;
      resolve();
    };
  });
  const stuck = slotOf(name(0)) >> 10;
  engine.load = async (places) => {
    // the partition of key 0 takes its time
    if (holding && Math.floor(places[1] / 2 ** 39) >> 10 === stuck) await held;
    return load(places);
  };
  const store = await open(engine, time);
  await time.advance(30_000);
  assert.ok(store.keys.partitionsToReplay > 0);
  assert.ok((await engine.size()).journal >= journal);
  release();
  await time.advance(30_000);
  assert.equal(store.keys.partitionsToReplay, 0);
  assert.equal((await engine.size()).journal, 0);
  assert.equal(await command(store, time, () => shown(store, 0)), 'v2');
});

test('a damaged row holds up no replay, and an overwrite in the journal replaces it', async () => {
  const { time, engine: before } = await behind();
  const engine = left(before);
  const load = engine.load.bind(engine);
  engine.load = async (places) =>
    (await load(places)).map((row) => {
      if (row.key !== name(0)) return row;
      const state = Buffer.from(row.state);
      state[state.length - 4] ^= 0xff;
      return { ...row, state };
    });
  const store = await open(engine, time);
  await time.advance(30_000);
  assert.equal(store.keys.partitionsToReplay, 0);
  assert.equal(store.trouble, null);
  assert.equal(store.keys.databases[0].keys, KEYS);
  for (let k = 0; k < KEYS; k++) assert.equal(await command(store, time, () => shown(store, k)), 'v2');
  await time.during(store.close());
});

scaledTest('a compact record that is read in place says what the general reader says', async () => {
  const compact = new CompactRecord();
  const actors = [actorNumber('actor--1'), actorNumber('actor--2')];
  const number = fc.oneof(
    fc.integer({ min: 0, max: 300 }),
    fc.maxSafeInteger().map((n) => Math.floor(Math.abs(n) / 2)),
  );
  const text = fc.string({ maxLength: 200 }).map((s) => Buffer.from(s, 'utf8').latin1Slice());
  const record = fc.tuple(fc.boolean(), text, fc.nat(1), fc.tuple(number, number, number), number, text, fc.double());
  await fc.assert(
    fc.property(fc.array(record, { minLength: 1, maxLength: 5 }), fc.nat(), fc.nat(255), (records, where, byte) => {
      const w = new ByteWriter();
      for (const [isStep, key, actor, timestamps, deadline, value, sum] of records) {
        const [start, from, last] = [...timestamps].sort((a, b) => a - b);
        const to = from === last ? last + 1 : last;
        if (isStep) recordStep(w, 3, Buffer.from(key, 'latin1'), 0, key.length, actors[actor], to, from, start, sum);
        else recordOverwrite(w, 3, key, actors[actor], to, from, start, deadline, value);
      }
      const bytes = w.toBuffer();
      const r = new ByteReader(bytes);
      let at = 0;
      for (let general = readRecord(r); general !== null; general = readRecord(r)) {
        assert.ok(general.kind === 'step' || general.kind === 'overwrite');
        assert.ok(compact.read(bytes, at, bytes.length));
        assert.equal(bytes.latin1Slice(compact.keyStart, compact.keyEnd), general.key);
        const { db, actor, to, from, start } = compact;
        assert.deepEqual([db, actor, to, from], [general.db, general.actor, general.to, general.from]);
        if (general.kind === 'step') assert.deepEqual([start, compact.sum], [general.runStart, general.sum]);
        else {
          assert.deepEqual([start, compact.deadline], [general.start, general.deadline]);
          assert.equal(bytes.latin1Slice(compact.valueStart, compact.end), general.value);
        }
        at = compact.end;
      }
      assert.equal(at, bytes.length);
      // whatever the bytes are, it comes to their end or says that they can't be
      bytes[where % bytes.length] = byte;
      try {
        for (at = 0; at < bytes.length; at = compact.end) {
          compact.read(bytes, at, bytes.length);
          assert.ok(compact.end > at && compact.end <= bytes.length);
        }
      } catch (error) {
        if (!(error instanceof TruncatedError)) throw error;
      }
    }),
    { numRuns: scaled(20, 197, 500) },
  );
});

test('a flush of another database between two writes: nobody sees a hash as the first had left it', async () => {
  const time = new VirtualTime();
  const engine = new MemoryEngine();
  const first = await open(engine, time);
  const put = (store: Store, index: number, k: number, field: string) =>
    command(store, time, () => {
      const hash = new CollectionChange(store.keys, store.keys.databasesByNumber[index], Argv.from([name(k)]), 0, HASH);
      hash.put(hashField(field), 'v');
      hash.done();
    });
  for (let k = 0; k < KEYS; k++) await put(first, 0, k, 'a');
  await put(first, 1, 0, 'a');
  first.keys.wholeDatabases.flush(first.keys.databasesByNumber[1]);
  for (let k = 0; k < KEYS; k++) await put(first, 0, k, 'b');
  await first.journal.flush();

  const store = await open(left(engine), time);
  assert.ok(store.keys.partitionsToReplay > 8);
  const db = store.keys.databasesByNumber[0];
  for (let k = 0; k < KEYS; k++) {
    // what is done every few ms
    store.keyCache.pack();
    const size = await command(store, time, () => readItems(store.keys, db, name(k), slotOf(name(k)), HASH)?.size);
    assert.equal(size, 2, name(k));
  }
  await command(store, time, () => store.keys.requireAllKeys());
  const names = db.shards.flatMap((shard) => [...shard.names()]);
  assert.deepEqual([names.length, db.keys], [KEYS, KEYS]);
});

test("another node's flush takes no row with it that is newer", async () => {
  const time = new VirtualTime();
  const engine = new MemoryEngine();
  const store = await open(engine, time, false);
  const { keys } = store;
  const db = keys.databasesByNumber[0];
  const set = (k: number) =>
    keys.strings.set(db, keys.objectOf(db, name(k), slotOf(name(k))), name(k), slotOf(name(k)), 'v', 0);
  set(1);
  const floor = store.hlc.next();
  set(2);
  await time.during(store.checkpointer.drain());
  keys.wholeDatabases.flushBelow(db, floor);
  assert.deepEqual([shown(store, 1), shown(store, 2)], [null, 'v']);
  await time.during(store.journal.flush());

  const again = await open(left(engine), time, false);
  for (const [k, value] of [
    [1, null],
    [2, 'v'],
  ] as const)
    assert.equal(await command(again, time, () => shown(again, k)), value, name(k));
  await time.during(again.checkpointer.drain());
  assert.equal(await command(again, time, () => shown(again, 2)), 'v', 'once its row has been written anew');
});

test('a stop ends the replay, and the next start has everything', async () => {
  const time = new VirtualTime();
  const engine = new MemoryEngine();
  const store = await open(engine, time);
  const { keys } = store;
  for (let k = 0; k < KEYS; k++) keys.strings.set(keys.databasesByNumber[0], null, name(k), slotOf(name(k)), 'v', 0);
  await time.during(store.journal.flush());

  const log = new QuietLog();
  const killed = left(engine);
  const stopped = await open(killed, time, true, log);
  const { partitionsToReplay } = stopped.keys;
  assert.ok(partitionsToReplay > 8);
  const all = assert.rejects(stopped.replay.catchUpAll(), /closed/);
  await time.during(stopped.close());
  await all;
  assert.ok(stopped.keys.partitionsToReplay >= partitionsToReplay - 1, 'only the partition under way is finished');
  assert.deepEqual(
    log.lines.filter((line) => line.level === 'error'),
    [],
  );

  const again = await open(left(killed), time);
  for (let k = 0; k < KEYS; k++) assert.equal(await command(again, time, () => shown(again, k)), 'v', name(k));
});

test('a checkpoint that is asked for during the replay drops no batch that is not applied yet', async () => {
  const { store, engine, time } = await behind();
  await time.during(store.checkpointer.drain());
  const again = await open(left(engine), time);
  for (let k = 0; k < KEYS; k++) assert.equal(await command(again, time, () => shown(again, k)), 'v2', name(k));
});

const LIMIT_BYTES = 1024 * 1024;
const LONG = 'x'.repeat(100_000);
/** Names keys that are all in one partition. */
const tagged = (k: number) => `{tag}${k}`;
const TAG_SLOT = slotOf(tagged(0));

function putField({ keys }: Store, k: number, field: string, value: string): void {
  const hash = new CollectionChange(keys, keys.databasesByNumber[0], Argv.from([tagged(k)]), 0, HASH);
  hash.put(hashField(field), value);
  hash.done();
}

const fieldCount = ({ keys }: Store, k: number) =>
  readItems(keys, keys.databasesByNumber[0], tagged(k), TAG_SLOT, HASH)?.size ?? 0;
const objectOf = ({ keys }: Store, k: number) => keys.objectOf(keys.databasesByNumber[0], tagged(k), TAG_SLOT);

function setString(store: Store, k: number, value: string): void {
  store.keys.strings.set(store.keys.databasesByNumber[0], objectOf(store, k), tagged(k), TAG_SLOT, value, 0);
}

/** Ways in which short records name long rows. `touch` makes such a record, and `check` asserts its effect. */
const SHORT_RECORDS = {
  'appends to strings, checkpointed while the journal is kept': {
    isCheckpointed: true,
    fill: (store: Store, k: number) => setString(store, k, LONG),
    touch: ({ keys }: Store, k: number) =>
      keys.strings.patch(keys.databasesByNumber[0], tagged(k), TAG_SLOT, LONG.length, 'y'),
    check: (store: Store, k: number) => assert.ok(objectOf(store, k)?.text() === `${LONG}y`),
  },
  'overwrites of strings': {
    isCheckpointed: false,
    fill: (store: Store, k: number) => setString(store, k, LONG),
    touch: (store: Store, k: number) => setString(store, k, 'short'),
    check: (store: Store, k: number) => assert.ok(objectOf(store, k)?.text() === 'short'),
  },
  'new fields beside long ones': {
    isCheckpointed: false,
    fill: (store: Store, k: number) => {
      for (let i = 0; i < 5; i++) putField(store, k, `long${i}`, LONG.slice(0, 20_000));
      putField(store, k, 'short', '0');
    },
    touch: (store: Store, k: number) => putField(store, k, 'new', '1'),
    check: (store: Store, k: number) => assert.equal(fieldCount(store, k), 7),
  },
};

for (const [what, { isCheckpointed, fill, touch, check }] of Object.entries(SHORT_RECORDS))
  for (const sole of [true, false])
    test(`the replay of ${sole ? 'a single node' : 'a member'} does not hold all rows: ${what}`, async (t) => {
      const time = new VirtualTime();
      const engine = new MemoryEngine();
      const first = await open(engine, time, sole);
      for (let k = 0; k < KEYS; k++) await command(first, time, () => fill(first, k));
      await time.during(first.checkpointer.drain());
      engine.dropJournal = async () => {};
      for (let k = 0; k < KEYS; k++) await command(first, time, () => touch(first, k));
      await time.during(isCheckpointed ? first.checkpointer.drain() : first.journal.flush());

      let peak = 0;
      const { addPackedIfPossible: add } = ResidentKeys.prototype;
      function measure(this: ResidentKeys, ...args: Parameters<typeof add>): void {
        add.apply(this, args);
        peak = Math.max(peak, this['keys'].accounts.bytes);
      }
      const watch = t.mock.method(ResidentKeys.prototype, 'addPackedIfPossible', measure);
      const store = await withLimits({ 'load-batch-bytes': LONG.length }, async () => {
        const store = await open(left(engine), time, sole, new QuietLog(), LIMIT_BYTES);
        await time.during(store.replay.catchUpAll());
        return store;
      });
      watch.mock.restore();
      assert.ok(peak < (KEYS * LONG.length) / 2, `the keys have taken ${peak} bytes`);
      for (let k = 0; k < KEYS; k++) await command(store, time, () => check(store, k));
      assert.equal(store.keys.databases[0].keys, KEYS);
    });

test('a partition goes on after a failed read between its pieces, and applies each record once', async () => {
  for (const isHidden of [false, true]) {
    const time = new VirtualTime();
    const engine = new MemoryEngine();
    const first = await open(engine, time);
    const append = (store: Store, k: number, text: string) =>
      command(store, time, () => {
        const size = objectOf(store, k)?.size() ?? 0;
        store.keys.strings.patch(store.keys.databasesByNumber[0], tagged(k), TAG_SLOT, size, text);
      });
    // The odd keys have no row.
    for (let k = 0; k < KEYS; k += 2) await append(first, k, 'a');
    await time.during(first.checkpointer.drain());
    for (let k = 0; k < KEYS; k++) await append(first, k, k % 2 === 0 ? 'b' : 'ab');
    if (isHidden) first.keys.wholeDatabases.flush(first.keys.databasesByNumber[1]);
    for (let k = 0; k < KEYS; k++) await append(first, k, 'c');
    await time.during(first.journal.flush());

    const disk = left(engine);
    const load = disk.load.bind(disk);
    let loads = 0;
    const failingLoad = (isHidden ? KEYS : 0) + KEYS / 2;
    disk.load = (places) => (++loads === failingLoad ? Promise.reject(new Error('EIO')) : load(places));
    await withLimits({ 'load-batch-bytes': 64, 'replay-fetch-keys': 1 }, async () => {
      const store = await open(disk, time);
      await time.advance(100);
      assert.deepEqual([loads, store.keys.partitionsToReplay], [failingLoad, 1]);
      for (let k = 0; k < KEYS; k++) await append(store, k, 'd');
      await time.during(store.journal.flush());
      for (const each of [store, await open(left(disk), time)]) {
        for (let k = 0; k < KEYS; k++) assert.equal(await command(each, time, () => objectOf(each, k)?.text()), 'abcd');
        assert.equal(each.keys.databases[0].keys, KEYS);
      }
    });
  }
});

test('a key that the last round of a replay creates is not taken as missing', async () => {
  const time = new VirtualTime();
  const engine = new MemoryEngine();
  const first = await open(engine, time);
  setString(first, 0, LONG);
  await time.during(first.journal.flush());
  setString(first, 1, 'new');
  await time.during(first.journal.flush());

  const disk = left(engine);
  const load = disk.load.bind(disk);
  disk.load = (places) => sleep(time, 50).then(() => load(places));
  const store = await withLimits({ 'replay-round-bytes': 256 }, () => open(disk, time));
  assert.equal(store.keys.partitionsToReplay, 1);
  assert.equal(await command(store, time, () => objectOf(store, 1)?.text()), 'new');
});
