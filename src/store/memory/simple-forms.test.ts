// @isolation simulated
/**
 * Model-based tests of keys that are packed and unpacked while they are written, checkpointed, evicted and flushed.
 * Checkpoints may pause halfway, or fail and be retried. A plain map models what clients must see. The store's key
 * counts and memory accounting are compared with totals recomputed from all keys in memory and all rows.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ByteWriter } from '../../base/bytes.ts';
import { actorNumber } from '../../causality/actors.ts';
import { hashField } from '../../crdt/collections/hash.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import { HASH, NONE } from '../../crdt/core/kinds.ts';
import { Argv } from '../../resp/argv.ts';
import { slotOfPosition } from '../../ring/position.ts';
import { slotOf } from '../../ring/slots.ts';
import { fingerprint } from '../../sim/checkers/fingerprint.ts';
import { longTest, scaled, scaledTest, test } from '../../sim/effort.ts';
import { copyAfterCrash } from '../../sim/world/crashed-engine.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { StoppingEngine } from '../../sim/world/stopping-engine.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { decodeObject, readEntries } from '../disk/rows.ts';
import { recordOverwriteBytes } from '../journal/records.ts';
import { MISS } from '../keyspace/command-scope.ts';
import type { Store } from '../store.ts';
import { CollectionChange } from '../write/collection-change.ts';
import { applyRecord, SAID_BY_RECORD } from '../write/replica-check.ts';
import { DEAD, LISTED, LISTED_STALE } from './packed-records.ts';
import {
  CHECKPOINTING,
  COUNTED,
  COUNTED_EXPIRES,
  DIRTY,
  ROW_EXISTS,
  ROW_EXPIRES,
  ROW_LIVE,
  STALE,
  StoredKey,
} from './stored-key.ts';

const PARTITIONS = 16;
const DATABASES = 2;
/** The key names that the tests use. Only another node writes `theirs`, and `hash` holds a hash. */
const NAMES = ['', 'a', '\0\x01\xff', 'theirs', 'hash'];
const THEIRS = 3;
const HASHES = 4;
/** A TTL in ms that is long enough not to run out during a test. */
const SOON_MS = 29_000;
const THEIR_ACTOR = actorNumber('another1');

async function open(engine: StoppingEngine, time: VirtualTime, sole: boolean): Promise<Store> {
  const store = await time.during(
    startStore({
      engine,
      clock: time,
      timers: time,
      random: new SeededRandom(7),
      log: new QuietLog(),
      databases: DATABASES,
      partitions: PARTITIONS,
      maxSiblings: 10,
      sync: 'everysec',
      sole,
    }),
  );
  store.keys.scope.now = time.now();
  store.scheduler.stepsPerSlice = 0;
  store.checkpointer.transactionRows = 2;
  // Disable the packing of idle keys, so that the test's operations decide when keys are packed.
  store.keyCache.packIdleSeconds = 1e9;
  if (!sole) store.keys.dirtyLists.stale = [];
  return store;
}

type Op =
  | { op: 'set' | 'assign' | 'append'; db: number; key: number; size: number; expires: boolean }
  | { op: 'put' | 'take'; db: number; field: string; size: number }
  | { op: 'get' | 'object' | 'del' | 'expire' | 'soon' | 'persist' | 'incr'; db: number; key: number }
  | { op: 'theirs'; db: number; size: number; again: boolean }
  | { op: 'pack' | 'settle' | 'age' | 'tidy' | 'evict' | 'refresh' | 'mark' | 'go' }
  | { op: 'flush' | 'flushBelow'; db: number }
  | { op: 'fold' | 'foldOn'; calls: number; fails: boolean }
  | { op: 'wait'; ms: number };

const db = fc.constantFrom(0, 0, 0, 1);
const key = fc.nat(THEIRS - 1);
const any = fc.nat(NAMES.length - 1);
const size = fc.constantFrom(0, 1, 4, 20, 20, 60, 200, 900, 1900, 3000);
const op: fc.Arbitrary<Op> = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({
      op: fc.constantFrom('set', 'set', 'set', 'assign', 'append'),
      db,
      key,
      size,
      expires: fc.boolean(),
    }),
  },
  {
    weight: 4,
    arbitrary: fc.record({ op: fc.constantFrom('put', 'put', 'take'), db, field: fc.constantFrom('', 'f', 'g'), size }),
  },
  { weight: 5, arbitrary: fc.record({ op: fc.constantFrom('get', 'object', 'object'), db, key: any }) },
  { weight: 3, arbitrary: fc.record({ op: fc.constantFrom('del', 'expire', 'persist', 'incr'), db, key }) },
  {
    weight: 2,
    arbitrary: fc.record({ op: fc.constantFrom('del', 'soon', 'expire', 'persist'), db, key: fc.constant(HASHES) }),
  },
  { weight: 2, arbitrary: fc.record({ op: fc.constant('theirs'), db, size, again: fc.boolean() }) },
  { weight: 5, arbitrary: fc.record({ op: fc.constantFrom('pack', 'pack', 'tidy', 'evict', 'refresh', 'mark') }) },
  { weight: 6, arbitrary: fc.record({ op: fc.constantFrom('settle', 'age') }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constantFrom('flush', 'flushBelow'), db }) },
  { weight: 3, arbitrary: fc.record({ op: fc.constant('fold'), calls: fc.nat(14), fails: fc.boolean() }) },
  { weight: 2, arbitrary: fc.record({ op: fc.constant('foldOn'), calls: fc.nat(3), fails: fc.boolean() }) },
  { weight: 2, arbitrary: fc.record({ op: fc.constant('go') }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constant('wait'), ms: fc.constantFrom(1, 100, 4000) }) },
) as fc.Arbitrary<Op>;
const ops = fc.array(op, { maxLength: 60, size: 'max' });

/**
 * The model of one key: the text that was written last, and the patches and increments since then. A flush deletes each
 * of these by the timestamp at which it began, so a counter that began before the flush floor is deleted with all its
 * later increments. A patch that outlasts its text keeps its offset, like a `SETRANGE` of a missing key.
 */
interface Seen {
  text: string | null;
  writtenAt: number;
  patches?: { offset: number; value: string; at: number }[];
  counted: number;
  countedFrom: number;
  /** For a hash, the value of each field and the timestamp at which the field was written. */
  fields?: Map<string, { value: string; at: number }>;
}

function shownOf({ text, patches = [], counted, countedFrom, fields }: Seen): string {
  if (fields !== undefined) return shownFields(Array.from(fields, ([field, { value }]) => [field, value]));
  const patched = patches.reduce((before, { offset, value }) => before.padEnd(offset, '\0') + value, text ?? '');
  return countedFrom === 0 ? patched : String(Number(patched) + counted);
}

const shownFields = (fields: [string, string][]) => JSON.stringify(fields.sort(([a], [b]) => (a < b ? -1 : 1)));

/** Returns the value that a client sees for an object, as text. */
function textOf(o: StoredKey): string {
  if (o.type !== HASH) return o.text();
  const fields: [string, string][] = [];
  o.state!.itemsOf(HASH)!.walk(0, 1, ({ field, data }) => fields.push([nameIn(field), data]));
  return shownFields(fields);
}

class Driver {
  readonly store: Store;
  readonly engine: StoppingEngine;
  private readonly time: VirtualTime;
  /** The expected state of each key, by database and key name. */
  readonly model = new Map<string, Seen>();
  private checkpointing: Promise<unknown> | null = null;
  private mark = 0;
  private bytes = 0;
  private readonly chains = new Map<number, { start: number; to: number }>();
  private last: Buffer | null = null;

  constructor(store: Store, engine: StoppingEngine, time: VirtualTime) {
    this.store = store;
    this.engine = engine;
    this.time = time;
  }

  async run(list: readonly Op[]): Promise<void> {
    for (const o of list) {
      await this.step(o);
      this.checkBytes();
    }
  }

  private async step(o: Op): Promise<void> {
    const { store, time } = this;
    if (o.op === 'wait') {
      // A paused checkpoint would block the next one. That is correct, but would hang the test, so resume it.
      if (o.ms > 100) this.engine.go();
      await time.advance(o.ms);
    } else if (o.op === 'go') await this.finishCheckpoint();
    else if (o.op === 'fold') {
      await this.finishCheckpoint();
      this.engine.stopIn = o.calls;
      this.engine.fails = o.fails;
      this.checkpointing = store.checkpointer.drain().catch(() => {});
      await time.advance(5);
    } else if (o.op === 'foldOn') {
      // Resume the checkpoint, and pause it again after `o.calls` more calls to the engine.
      this.engine.fails = o.fails;
      this.engine.go(o.calls);
      await time.advance(5);
    } else if (o.op === 'flush' || o.op === 'flushBelow') {
      const d = store.keys.databasesByNumber[o.db];
      if (o.op === 'flushBelow' && (store.keys.isSoleMember || this.mark <= d.floor)) return;
      const floor = o.op === 'flush' ? Number.POSITIVE_INFINITY : this.mark;
      if (o.op === 'flush') store.keys.wholeDatabases.flush(d);
      else {
        // Load all keys first. The flush deletes all rows, so writes newer than the flush floor must be in memory.
        for (let p = 0; p < PARTITIONS; p++)
          while (!d.shards[p].complete) await time.during(store.keyCache.partitions.loadPartition(d, p));
        store.keys.wholeDatabases.flushBelow(d, floor);
      }
      for (const [name, seen] of this.model) {
        if (!name.startsWith(`${o.db}:`)) continue;
        if (seen.writtenAt <= floor) seen.text = null;
        seen.patches = seen.patches?.filter(({ at }) => at > floor);
        if (seen.countedFrom <= floor) seen.counted = seen.countedFrom = 0;
        for (const [field, { at }] of seen.fields ?? []) if (at <= floor) seen.fields!.delete(field);
        if (seen.text === null && seen.countedFrom === 0 && !seen.patches?.length && !seen.fields?.size)
          this.model.delete(name);
      }
    } else {
      for (;;) {
        store.keys.scope.now = time.now();
        try {
          this.apply(o);
          return;
        } catch (error) {
          if (error !== MISS) throw error;
          await time.during(store.keyCache.load([store.keys.scope.missing!]));
        }
      }
    }
  }

  async finishCheckpoint(): Promise<void> {
    this.engine.go();
    if (this.checkpointing !== null) await this.time.during(this.checkpointing);
    this.checkpointing = null;
  }

  private fresh(size: number): string {
    return String.fromCharCode(++this.bytes & 0xff).repeat(size);
  }

  private apply(o: Op): void {
    const { store } = this;
    const { keys, keyCache } = store;
    switch (o.op) {
      case 'pack':
        keyCache.packIdleSeconds = 0;
        keyCache.pack();
        keyCache.packIdleSeconds = 1e9;
        return;
      case 'settle':
        // Idle packing stays disabled here, so this packs only keys that are packed even while in use, such as
        // collections.
        keyCache.pack();
        return;
      case 'age':
        // Reset the access times, so that the next write does not treat the key as used within the same second.
        for (const a of this.records()) keys.packed.setUsed(a, 0);
        return;
      case 'tidy': {
        const { slab } = keys.packed;
        const inside = keys.packed as unknown as { vacate(chunk: number): void };
        for (let c = slab.words.length - 1; c > 0; c--) if (slab.bytes[c].length > 0) inside.vacate(c);
        slab.reopen();
        return;
      }
      case 'evict':
        keyCache.limit = 0;
        keyCache.unloader.idleSeconds = 0;
        keyCache.evict();
        keyCache.limit = Number.MAX_SAFE_INTEGER;
        return;
      case 'refresh':
        this.refresh();
        return;
      case 'mark':
        this.mark = store.hlc.current();
        return;
      case 'theirs':
        this.theirs(o.db, o.size, o.again);
        return;
      case 'put':
      case 'take':
        this.changeHash(o);
        return;
      default:
        if ('key' in o) this.applyToKey(o, NAMES[o.key]);
    }
  }

  private applyToKey(o: Extract<Op, { key: number }>, name: string): void {
    const { keys } = this.store;
    const d = keys.databasesByNumber[o.db];
    const slot = slotOf(name);
    const id = `${o.db}:${name}`;
    const bytes = Buffer.from(`<${name}>`, 'latin1');
    switch (o.op) {
      case 'get': {
        const a = keys.findRecord(d, bytes, 1, 1 + name.length);
        const found = a !== 0 ? keys.packed.toObject(a) : keys.find(d, name, slot);
        const seen = found === null ? null : textOf(found);
        const expected = this.model.get(id);
        assert.equal(seen, expected === undefined ? null : shownOf(expected));
        return;
      }
      case 'object':
        keys.objectOf(d, name, slot);
        return;
      case 'set': {
        const value = this.fresh(o.size);
        const buf = Buffer.from(`<${name}>${value}`, 'latin1');
        const at = name.length + 2;
        const deadline = o.expires ? keys.scope.now + 1e9 : 0;
        if (!keys.strings.setBytes(d, buf, 1, 1 + name.length, slot, at, buf.length, deadline))
          keys.strings.set(d, keys.objectOf(d, name, slot), name, slot, value, deadline);
        this.wrote(o.db, name, value);
        return;
      }
      case 'assign': {
        const value = this.fresh(o.size);
        keys.strings.set(d, keys.objectOf(d, name, slot), name, slot, value, 0);
        this.wrote(o.db, name, value);
        return;
      }
      case 'append': {
        const found = keys.peekForWrite(d, name, slot);
        if (o.size === 0) return;
        const value = this.fresh(o.size);
        keys.strings.patch(d, name, slot, found?.size() ?? 0, value);
        const seen = this.model.get(id) ?? { text: null, writtenAt: 0, counted: 0, countedFrom: 0 };
        const before = shownOf(seen);
        const patch = { offset: before.length, value, at: this.store.hlc.current() };
        // A patch of a counter is stored as its result.
        if (seen.countedFrom !== 0) this.wrote(o.db, name, before + value);
        else this.model.set(id, { ...seen, patches: [...(seen.patches ?? []), patch] });
        return;
      }
      case 'incr': {
        const found = keys.peekForWrite(d, name, slot);
        if (found !== null && typeof found.value !== 'number') return;
        const now = found === null ? 0 : Number(found.value);
        keys.strings.increment(d, keys.objectOf(d, name, slot), name, slot, now, now + 1);
        const seen = this.model.get(id) ?? { text: null, writtenAt: 0, counted: 0, countedFrom: 0 };
        if (seen.countedFrom === 0) seen.countedFrom = this.store.hlc.current();
        seen.counted++;
        this.model.set(id, seen);
        return;
      }
      case 'del': {
        const found = keys.peekForWrite(d, name, slot);
        assert.equal(found !== null, this.model.has(id));
        if (found !== null) keys.writer.remove(d, found);
        this.model.delete(id);
        return;
      }
      case 'expire':
      case 'soon':
      case 'persist': {
        const found = keys.peekForWrite(d, name, slot);
        if (found === null) return;
        keys.wholeKeys.setDeadline(
          d,
          found,
          o.op === 'persist' ? 0 : keys.scope.now + (o.op === 'soon' ? SOON_MS : 1e9),
        );
        // A single node rewrites a plain value together with its new expiry time. A counter keeps its run.
        const seen = this.model.get(id)!;
        if (seen.countedFrom === 0 && keys.isSoleMember) seen.writtenAt = this.store.hlc.current();
      }
    }
  }

  private changeHash(o: Extract<Op, { field: string }>): void {
    const { keys } = this.store;
    const name = NAMES[HASHES];
    const hash = new CollectionChange(keys, keys.databasesByNumber[o.db], Argv.from([name]), 0, HASH);
    const id = `${o.db}:${name}`;
    const seen = this.model.get(id) ?? { text: null, writtenAt: 0, counted: 0, countedFrom: 0, fields: new Map() };
    const value = this.fresh(o.size);
    if (o.op === 'put') hash.put(hashField(o.field), value);
    else hash.remove(hashField(o.field));
    hash.done();
    if (o.op === 'put') seen.fields!.set(o.field, { value, at: this.store.hlc.current() });
    else seen.fields!.delete(o.field);
    if (seen.fields!.size > 0) this.model.set(id, seen);
    else this.model.delete(id);
  }

  private wrote(db: number, name: string, value: string): void {
    this.model.set(`${db}:${name}`, { text: value, writtenAt: this.store.hlc.current(), counted: 0, countedFrom: 0 });
  }

  /** Applies an overwrite from another node: a new one, or a duplicate delivery if `again` is true. */
  private theirs(db: number, size: number, again: boolean): void {
    const { keys } = this.store;
    if (keys.isSoleMember) return;
    const name = NAMES[THEIRS];
    const d = keys.databasesByNumber[db];
    if (!keys.isResident(d, name, slotOf(name))) keys.objectOf(d, name, slotOf(name));
    if (again && this.last !== null) {
      applyRecord(keys, this.last, 0, this.last.length, SAID_BY_RECORD, false);
      return;
    }
    const to = this.store.hlc.next();
    const chain = this.chains.get(db) ?? { start: to - 1, to: to - 1 };
    this.chains.set(db, { start: chain.start, to });
    const value = this.fresh(size);
    const buf = Buffer.from(name + value, 'latin1');
    const w = new ByteWriter();
    recordOverwriteBytes(
      w,
      d.index,
      buf,
      0,
      name.length,
      THEIR_ACTOR,
      to,
      chain.to,
      chain.start,
      0,
      name.length,
      buf.length,
    );
    this.last = w.toBuffer();
    assert.equal(applyRecord(keys, this.last, 0, this.last.length, SAID_BY_RECORD, false), null);
    this.wrote(db, name, value);
  }

  /** Drains the lists of keys with stale Merkle hashes, as `cluster/repair/merkle-trees` does. */
  private refresh(): void {
    const { keys } = this.store;
    for (const o of keys.dirtyLists.stale?.splice(0) ?? []) o.flags &= ~STALE;
    for (const a of keys.dirtyLists.staleRecords.splice(0)) {
      if ((keys.packed.flags(a) & DEAD) === 0) keys.packed.setFlags(a, keys.packed.flags(a) & ~STALE);
      keys.packed.unlist(a, LISTED_STALE);
    }
  }

  /** Returns the value that a client sees for every key. */
  async visible(): Promise<Map<string, string>> {
    const { store, time } = this;
    const seen = new Map<string, string>();
    for (let n = 0; n < DATABASES; n++) {
      const d = store.keys.databasesByNumber[n];
      const places = NAMES.map((name) => ({ db: d, key: name, slot: slotOf(name) }));
      await time.during(store.keyCache.load(places));
      store.keys.scope.now = time.now();
      for (const { key: name, slot } of places) {
        const o = store.keys.shard(d, slot).peek(name);
        if (o !== undefined && store.keys.isLive(o)) seen.set(`${n}:${name}`, textOf(o));
      }
    }
    return seen;
  }

  expected(): Map<string, string> {
    return new Map([...this.model].map(([name, seen]) => [name, shownOf(seen)]));
  }

  // ---------------------------------------------------------------- accounting

  private *records(): IterableIterator<number> {
    for (const d of this.store.keys.databases) for (const s of d.shards) yield* s.records.values();
  }

  private *objects(): IterableIterator<StoredKey> {
    for (const d of this.store.keys.databases) for (const s of d.shards) yield* s.objects.values();
  }

  /**
   * Checks that the memory accounting matches the keys in memory, and that every allocated record belongs to a key or
   * to a dirty list.
   */
  checkBytes(): void {
    const { keys, checkpointer } = this.store;
    const { packed } = keys;
    let cost = 0;
    let gone = 0;
    for (const o of this.objects()) {
      cost += o.cost;
      if ((o.flags & COUNTED) === 0) gone += o.cost;
    }
    const records = new Set<number>();
    for (const a of this.records()) {
      cost += packed.cost(a);
      assert.equal(packed.flags(a) & DEAD, 0, 'a key has a dead record');
      records.add(a);
    }
    assert.deepEqual(
      [keys.accounts.bytes, keys.accounts.goneBytes],
      [cost, gone],
      'the accounted bytes match the keys in memory',
    );
    for (const a of [...keys.dirtyLists.dirtyRecords, ...keys.dirtyLists.staleRecords]) {
      assert.notEqual(packed.flags(a), 0, 'a list refers to a freed record');
      records.add(a);
    }
    if (checkpointer.running) return;
    let room = 0;
    for (const a of records) room += packed.slab.room(a);
    assert.equal(packed.slab.recordBytes, room, 'every allocated record belongs to a key or a list');
  }

  /** Checkpoints all keys. Then checks that no key has pending work, and that rows and counts match the memory. */
  async checkSettled(): Promise<void> {
    const { store, time, engine } = this;
    const { keys, checkpointer } = store;
    await this.finishCheckpoint();
    await time.advance(1500);
    await time.during(checkpointer.drain());
    this.refresh();
    assert.deepEqual(
      [keys.dirtyLists.dirty.length, keys.dirtyLists.dirtyRecords.length, keys.dirtyLists.staleRecords.length],
      [0, 0, 0],
    );
    this.checkBytes();
    for (const a of this.records()) {
      const flags = keys.packed.flags(a);
      assert.equal(flags & (LISTED | DIRTY | STALE | CHECKPOINTING), 0, `flags ${flags} of ${keys.packed.key(a)}`);
    }
    const rows = new Map<string, StoredKey>();
    for (let n = 0; n < DATABASES; n++) {
      const d = keys.databases[n];
      let live = 0;
      let expiring = 0;
      for (const row of await engine.range(n, 0, Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER)) {
        const o = new StoredKey(row.key, slotOfPosition(row.pos), n);
        decodeObject(keys, o, row.state, await readEntries(engine, row));
        if (o.type !== NONE) live++;
        if (o.type !== NONE && o.deadline !== 0) expiring++;
        rows.set(`${n}:${row.key}`, o);
      }
      assert.deepEqual(
        [checkpointer.meta.keys[n], checkpointer.meta.expires[n]],
        [live, expiring],
        'the persistent counts',
      );
      assert.deepEqual([d.keys, d.expires], [live, expiring], 'the key counts match the keys');
    }
    for (const shard of keys.databases.flatMap((d) => d.shards)) {
      for (const o of shard.values()) {
        const row = rows.get(`${o.db}:${o.key}`);
        assert.equal(o.flags & (DIRTY | CHECKPOINTING), 0, `flags ${o.flags} of ${o.key}`);
        assert.equal((o.flags & ROW_EXISTS) !== 0, row !== undefined, 'ROW_EXISTS matches the row');
        assert.equal((o.flags & ROW_LIVE) !== 0, row !== undefined && row.type !== NONE, 'ROW_LIVE matches the row');
        assert.equal((o.flags & ROW_EXPIRES) !== 0, row !== undefined && row.type !== NONE && row.deadline !== 0);
        assert.equal((o.flags & COUNTED) !== 0, o.type !== NONE);
        assert.equal((o.flags & COUNTED_EXPIRES) !== 0, o.type !== NONE && o.deadline !== 0);
        if (row !== undefined)
          assert.equal(fingerprint(row.toState()), fingerprint(o.toState()), 'the row matches the key');
      }
    }
  }
}

/**
 * A regression case: a hash is written while a checkpoint that lists its record is running. The checkpoint encodes the
 * new value and then fails.
 */
const WRITTEN_AND_FAILED: Op[] = [
  { op: 'put', db: 0, field: 'f', size: 4 },
  { op: 'settle' },
  { op: 'age' },
  { op: 'fold', calls: 0, fails: false },
  { op: 'put', db: 0, field: 'f', size: 4 },
  { op: 'foldOn', calls: 0, fails: true },
];

/**
 * A regression case: a deleted key is checkpointed and leaves memory while the next checkpoint still lists it. That
 * checkpoint fails, and the key is then written again.
 */
const CHECKPOINTED_AND_GONE: Op[] = [
  { op: 'set', db: 0, key: 2, size: 0, expires: false },
  { op: 'fold', calls: 0, fails: false },
  { op: 'del', db: 0, key: 2 },
  { op: 'fold', calls: 0, fails: true },
  { op: 'assign', db: 0, key: 2, size: 0, expires: false },
];

/** A flush deletes a text, and leaves the patch that came after the flush floor. */
const PATCHED_AFTER_FLUSH: Op[] = [
  { op: 'set', db: 0, key: 2, size: 1, expires: false },
  { op: 'mark' },
  { op: 'append', db: 0, key: 2, size: 20, expires: false },
  { op: 'flushBelow', db: 0 },
];

for (const sole of [true, false]) {
  const where = sole ? 'a store that is alone' : 'a store of a cluster';

  scaledTest(
    `${where}: keys change their form at any moment of a checkpoint, and the accounting is right`,
    async () => {
      await fc.assert(
        fc.property(ops, async (list) => {
          const time = new VirtualTime();
          const engine = new StoppingEngine();
          const driver = new Driver(await open(engine, time, sole), engine, time);
          await driver.run(list);
          assert.deepEqual(await driver.visible(), driver.expected());
          await driver.checkSettled();
          assert.deepEqual(await driver.visible(), driver.expected());
        }),
        {
          numRuns: scaled(12, 118, 300),
          examples: [[CHECKPOINTED_AND_GONE], [WRITTEN_AND_FAILED], [PATCHED_AFTER_FLUSH]],
        },
      );
    },
  );

  scaledTest(`${where}: a crash at any moment of a checkpoint loses nothing that was in the journal`, async () => {
    await fc.assert(
      fc.property(ops, async (list) => {
        const time = new VirtualTime();
        const engine = new StoppingEngine();
        const driver = new Driver(await open(engine, time, sole), engine, time);
        await driver.run(list);
        await time.advance(30);
        const copy = copyAfterCrash(engine, new StoppingEngine());
        const back = new Driver(await open(copy, time, sole), copy, time);
        assert.deepEqual(await back.visible(), driver.expected());
        await back.checkSettled();
        assert.deepEqual(await back.visible(), driver.expected());
      }),
      { numRuns: scaled(8, 79, 200) },
    );
  });
}

test('a collection with a long item is not packed, written or not', async () => {
  const time = new VirtualTime();
  const store = await open(new StoppingEngine(), time, true);
  const { keys } = store;
  const d = keys.databasesByNumber[0];
  const put = (name: string, value: string) => {
    const hash = new CollectionChange(keys, d, Argv.from([name]), 0, HASH);
    hash.put(hashField('f'), value);
    hash.done();
  };
  put('short', 'x'.repeat(5000));
  put('long', 'x'.repeat(2_000_000));
  store.keyCache.packIdleSeconds = 0;
  while (keys.packed.size === 0) store.keyCache.pack();
  for (let i = 0; i < 100; i++) store.keyCache.pack();
  assert.deepEqual([keys.shard(d, slotOf('short')).recordOf('short') !== 0, keys.packed.size], [true, 1]);
});

test('the packer rests between its rounds, and still packs a string soon after it has become idle', async () => {
  const { keys, keyCache } = await open(new StoppingEngine(), new VirtualTime(), true);
  keyCache.packIdleSeconds = 10;
  const o = keys.strings.set(keys.databasesByNumber[0], null, 'k', slotOf('k'), 'v', 0);
  const packAfter = (seconds: number) => {
    keys.scope.seconds = o.used + seconds;
    for (let i = 0; i < 10; i++) keyCache.pack();
    return keys.packed.size;
  };
  assert.deepEqual([9, 13, 14].map(packAfter), [0, 0, 1]);
});

longTest('hashes that are written again and again between two checkpoints do not use up memory', async () => {
  const { keys, keyCache } = await open(new StoppingEngine(), new VirtualTime(), false);
  const d = keys.databasesByNumber[0];
  const { slab } = keys.packed;
  let once = 0;
  for (let round = 0; round < 50; round++) {
    for (let k = 0; k < 200; k++) {
      const hash = new CollectionChange(keys, d, Argv.from([`h${k}`]), 0, HASH);
      hash.put(hashField('f'), 'v'.repeat(1000));
      hash.done();
    }
    keyCache.pack();
    keys.scope.seconds++;
    once ||= slab.recordBytes;
  }
  assert.equal(keys.packed.size, 200);
  assert.ok(slab.recordBytes < 3 * once, `${slab.recordBytes} bytes for ${once}`);
});

test('a hidden partition shows no keys, even if keys are packed afterwards', async () => {
  const time = new VirtualTime();
  const { keys, keyCache } = await open(new StoppingEngine(), time, true);
  const d = keys.databasesByNumber[0];
  const slot = slotOf('hash');
  const hash = new CollectionChange(keys, d, Argv.from(['hash']), 0, HASH);
  hash.put(hashField('f'), 'v');
  hash.done();
  keyCache.pack();
  keys.scope.seconds++;
  const hidden = keys.shard(d, slot);
  keys.residents.hideShard(d, keys.partitionOf(slot));
  keyCache.pack();
  assert.deepEqual([keys.shard(d, slot).has('hash'), hidden.has('hash')], [false, true]);
});

for (const hand of ['pack', 'evict'] as const) {
  longTest(`a flush between two steps of ${hand}: the flushed keys are not visited again`, async () => {
    const time = new VirtualTime();
    const store = await open(new StoppingEngine(), time, true);
    const { keys, keyCache } = store;
    const d = keys.databasesByNumber[0];
    const names = Array.from({ length: 5000 }, (_, i) => `{same}${i}`);
    const slot = slotOf('{same}');
    const put = (name: string, value: string) =>
      keys.strings.set(d, keys.objectOf(d, name, slot), name, slot, value, 0);
    for (const name of names) put(name, 'old');
    await time.during(store.checkpointer.drain());
    keyCache.unloader.idleSeconds = 0;
    const step = () => {
      if (hand === 'pack') {
        keyCache.packIdleSeconds = 0;
        keyCache.pack();
        keyCache.packIdleSeconds = 1e9;
      } else {
        keyCache.limit = keys.accounts.bytes - 100_000;
        keyCache.evict();
        keyCache.limit = Number.MAX_SAFE_INTEGER;
      }
    };
    const before = d.shards.reduce((n, s) => n + s.objects.size, 0);
    step();
    const after = d.shards.reduce((n, s) => n + s.objects.size, 0);
    assert.ok(after < before && after > 0, 'the pass stopped partway');
    keys.wholeDatabases.flush(d);
    for (const name of names) put(name, 'new');
    step();
    for (const name of names) assert.equal(keys.peek(d, name, slot)?.text(), 'new');
    assert.equal(d.keys, names.length);
  });
}
