// @isolation simulated
/**
 * Tests hashes and lists that are written while they are checkpointed, evicted, flushed and recovered after crashes.
 * Checkpoints may stop halfway, or fail and be retried. A model of plain arrays and maps gives the expected contents.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { hashField } from '../../crdt/collections/hash.ts';
import { placesAtEnd } from '../../crdt/collections/list.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import { HASH, LIST } from '../../crdt/core/kinds.ts';
import { Argv } from '../../resp/argv.ts';
import { slotOf } from '../../ring/slots.ts';
import { scaled, scaledTest } from '../../sim/effort.ts';
import { copyAfterCrash } from '../../sim/world/crashed-engine.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { StoppingEngine } from '../../sim/world/stopping-engine.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MISS } from '../keyspace/command-scope.ts';
import type { Store } from '../store.ts';
import { CollectionChange } from './collection-change.ts';
import { deadlineOf, readItems } from './collections.ts';

type Op =
  | { op: 'put' | 'remove'; key: number; from: number; count: number; bytes: number }
  | { op: 'push' | 'pop'; key: number; left: boolean; count: number; bytes: number }
  | { op: 'date'; key: number; from: number; count: number; ms: number }
  | { op: 'wait'; ms: number }
  | { op: 'read' | 'del' | 'expire' | 'copy'; key: number }
  | { op: 'evict' | 'go' | 'crash' | 'flush' }
  | { op: 'fold'; calls: number; fails: boolean };

const key = fc.nat(2);
// A few hundred short items are near the size limit of a single row, so keys fall on both sides of that limit.
const count = fc.constantFrom(1, 1, 3, 40, 300);
const bytes = fc.constantFrom(0, 5, 60);
const op: fc.Arbitrary<Op> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({ op: fc.constantFrom('put', 'put', 'remove'), key, from: fc.nat(300), count, bytes }),
  },
  {
    weight: 6,
    arbitrary: fc.record({ op: fc.constantFrom('push', 'push', 'pop'), key, left: fc.boolean(), count, bytes }),
  },
  {
    weight: 5,
    arbitrary: fc.record({
      op: fc.constant('date'),
      key,
      from: fc.nat(300),
      count,
      ms: fc.constantFrom(0, 3, 20, 1e6),
    }),
  },
  { weight: 3, arbitrary: fc.record({ op: fc.constant('wait'), ms: fc.constantFrom(1, 5, 30) }) },
  { weight: 4, arbitrary: fc.record({ op: fc.constantFrom('read', 'read', 'del', 'expire', 'copy'), key }) },
  { weight: 4, arbitrary: fc.record({ op: fc.constantFrom('evict', 'evict', 'go', 'crash', 'crash') }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constant('flush') }) },
  { weight: 4, arbitrary: fc.record({ op: fc.constant('fold'), calls: fc.nat(14), fails: fc.boolean() }) },
) as fc.Arbitrary<Op>;

class World {
  private readonly time = new VirtualTime();
  private readonly sole: boolean;
  private engine = new StoppingEngine();
  private store!: Store;
  private folding: Promise<void> | null = null;
  private written = 0;
  private readonly hashes = new Map<string, Map<string, string>>();
  private readonly lists = new Map<string, string[]>();
  private readonly deadlines = new Map<string, number>();
  /** The expiry times of hash fields, by key and field. */
  private readonly dates = new Map<string, Map<string, number>>();

  constructor(sole: boolean) {
    this.sole = sole;
  }

  async open(): Promise<void> {
    const sizes = { databases: 1, partitions: 16, maxSiblings: 10 };
    const parts = { engine: this.engine, clock: this.time, timers: this.time, random: new SeededRandom(7) };
    const rest = { log: new QuietLog(), sync: 'everysec' as const, sole: this.sole };
    this.store = await this.time.during(startStore({ ...parts, ...sizes, ...rest }));
    this.store.keys.scope.now = this.time.now();
  }

  /** Runs `work` as the server runs a command: after a cache miss it loads the keys and runs `work` again. */
  private async run<T>(work: () => T): Promise<T> {
    for (;;) {
      this.store.keys.scope.now = this.time.now();
      try {
        return work();
      } catch (error) {
        if (error !== MISS) throw error;
        await this.time.during(this.store.keyCache.load([this.store.keys.scope.missing!]));
      }
    }
  }

  private change(name: string, type: number): CollectionChange {
    const { keys } = this.store;
    return new CollectionChange(keys, keys.databases[0], Argv.from([name]), 0, type);
  }

  private value(bytes: number): string {
    return `${++this.written}`.padEnd(bytes, '.');
  }

  async step(o: Op): Promise<void> {
    const { keys } = this.store;
    const db = keys.databases[0];
    switch (o.op) {
      case 'put':
      case 'remove': {
        const name = `h${o.key}`;
        const model = this.hashes.get(name) ?? new Map<string, string>();
        const pairs = Array.from({ length: o.count }, (_, i) => [`f${(o.from + i) % 400}`, this.value(o.bytes)]);
        await this.run(() => {
          const hash = this.change(name, HASH);
          for (const [f, v] of pairs) {
            if (o.op === 'put') hash.put(hashField(f), v);
            else hash.remove(hashField(f));
          }
          hash.done('test');
        });
        this.fallDue(name);
        for (const [f, v] of pairs) {
          if (o.op === 'put') model.set(f, v);
          else model.delete(f);
          this.dates.get(name)?.delete(f);
        }
        this.keep(this.hashes, name, model, model.size);
        return;
      }
      case 'date': {
        const name = `h${o.key}`;
        const fields = Array.from({ length: o.count }, (_, i) => `f${(o.from + i) % 400}`);
        const dated = await this.run(() => {
          const hash = this.change(name, HASH);
          const found = fields.filter((f) => hash.get(hashField(f)) !== null);
          const deadline = o.ms === 0 ? 0 : keys.scope.now + o.ms;
          for (const f of found) hash.setFieldDeadline(hashField(f), deadline);
          hash.done('test');
          return { found, deadline };
        });
        this.fallDue(name);
        assert.deepEqual(
          dated.found,
          fields.filter((f) => this.hashes.get(name)?.has(f)),
        );
        const dates = this.dates.get(name) ?? new Map<string, number>();
        for (const f of dated.found) {
          if (o.ms === 0) dates.delete(f);
          else dates.set(f, dated.deadline);
        }
        this.dates.set(name, dates);
        return;
      }
      case 'wait':
        await this.time.advance(o.ms);
        return;
      case 'push': {
        const name = `l${o.key}`;
        const model = this.lists.get(name) ?? [];
        const values = Array.from({ length: o.count }, () => this.value(o.bytes));
        await this.run(() => {
          const list = this.change(name, LIST);
          const places = placesAtEnd(list.endBytes(o.left), o.left, values.length, keys.actor, list.drawTimestamp());
          values.forEach((v, i) => {
            list.put(places[i], v);
          });
          list.done('test');
        });
        const next = o.left ? [...values, ...model] : [...model, ...values];
        this.keep(this.lists, name, next, next.length);
        return;
      }
      case 'pop': {
        const name = `l${o.key}`;
        const model = this.lists.get(name) ?? [];
        await this.run(() => {
          const list = this.change(name, LIST);
          const size = list.size;
          for (let i = 0; i < Math.min(o.count, size); i++)
            list.remove(list.items!.at(o.left ? i : size - 1 - i)!.field);
          list.done('test');
        });
        const next = o.left ? model.slice(o.count) : model.slice(0, Math.max(0, model.length - o.count));
        this.keep(this.lists, name, next, next.length);
        return;
      }
      case 'read':
        await this.check(`h${o.key}`);
        await this.check(`l${o.key}`);
        return;
      case 'del':
      case 'expire':
        for (const name of [`h${o.key}`, `l${o.key}`]) {
          const deadline = this.time.now() + 1_000_000;
          const found = await this.run(() => {
            const x = keys.peekForWrite(db, name, slotOf(name));
            if (x !== null && o.op === 'del') keys.writer.remove(db, x);
            else if (x !== null) keys.wholeKeys.setDeadline(db, x, deadline);
            return x !== null;
          });
          this.fallDue(name);
          assert.equal(found, this.hashes.has(name) || this.lists.has(name));
          if (o.op === 'del') this.forget(name);
          else if (found) this.deadlines.set(name, deadline);
        }
        return;
      case 'copy': {
        const [from, to] = [`h${o.key}`, `h${(o.key + 1) % 3}`];
        const found = await this.run(() => {
          const x = keys.peek(db, from);
          keys.objectOf(db, to, slotOf(to));
          if (x !== null) keys.wholeKeys.copyTo(x, db, to, slotOf(to));
          return x !== null;
        });
        this.fallDue(from);
        assert.equal(found, this.hashes.has(from));
        if (!found) return;
        this.forget(to);
        this.hashes.set(to, new Map(this.hashes.get(from)));
        this.dates.set(to, new Map(this.dates.get(from)));
        const deadline = this.deadlines.get(from);
        if (deadline !== undefined) this.deadlines.set(to, deadline);
        return;
      }
      case 'fold':
        if (this.folding !== null) return;
        this.engine.stopIn = o.calls;
        this.engine.fails = o.fails;
        this.folding = this.store.checkpointer.drain().catch(() => {});
        await this.time.advance(3);
        return;
      case 'go':
        await this.finishCheckpoint();
        return;
      case 'evict': {
        const { keyCache } = this.store;
        keyCache.limit = 0;
        keyCache.unloader.idleSeconds = 0;
        keyCache.evict();
        keyCache.limit = Number.MAX_SAFE_INTEGER;
        return;
      }
      case 'flush':
        await this.run(() => keys.wholeDatabases.flush(db));
        for (const name of [...this.hashes.keys(), ...this.lists.keys()]) this.forget(name);
        return;
      case 'crash':
        await this.time.during(this.store.journal.flush());
        this.engine = copyAfterCrash(this.engine, new StoppingEngine());
        this.folding = null;
        await this.open();
    }
  }

  private async finishCheckpoint(): Promise<void> {
    this.engine.go();
    if (this.folding !== null) await this.time.during(this.folding);
    this.folding = null;
  }

  private keep<T>(models: Map<string, T>, name: string, model: T, size: number): void {
    if (size > 0) models.set(name, model);
    else this.forget(name);
  }

  private forget(name: string): void {
    this.hashes.delete(name);
    this.lists.delete(name);
    this.deadlines.delete(name);
    this.dates.delete(name);
  }

  /** Removes expired fields from the model. Removing the last field deletes the key. */
  private fallDue(name: string): void {
    const model = this.hashes.get(name);
    const dates = this.dates.get(name);
    if (model === undefined || dates === undefined) return;
    for (const [f, deadline] of dates) {
      if (deadline > this.time.now()) continue;
      dates.delete(f);
      model.delete(f);
    }
    if (model.size === 0) this.forget(name);
  }

  private async check(name: string): Promise<void> {
    const { keys } = this.store;
    const db = keys.databases[0];
    const isHash = name.startsWith('h');
    const seen = await this.run(() => {
      const items = readItems(keys, db, name, slotOf(name), isHash ? HASH : LIST);
      const all: [string, string][] = [];
      items?.walk(0, 1, ({ field, data }) => all.push([nameIn(field), data]));
      const o = keys.peek(db, name);
      assert.equal(o === null, items === null);
      return { all, deadline: o === null ? 0 : deadlineOf(o), size: items?.size ?? 0 };
    });
    this.fallDue(name);
    if (isHash) assert.deepEqual(new Map(seen.all), this.hashes.get(name) ?? new Map());
    else {
      const values = seen.all.map(([, data]) => data);
      assert.deepEqual(values, this.lists.get(name) ?? []);
    }
    assert.equal(seen.size, seen.all.length);
    assert.equal(seen.deadline, this.deadlines.get(name) ?? 0);
  }

  /** Checkpoints everything, and checks the keys as they are read back from their rows. */
  async end(): Promise<void> {
    await this.finishCheckpoint();
    await this.time.during(this.store.checkpointer.drain());
    await this.step({ op: 'crash' });
    for (let k = 0; k < 3; k++) await this.step({ op: 'read', key: k });
    const { keys } = this.store;
    // Expired keys are still counted until they are removed.
    const [db] = keys.databases;
    for (let k = 0; k < 3; k++)
      await this.run(() => keys.writer.clearHidden(db, keys.objectOf(db, `h${k}`, slotOf(`h${k}`))));
    for (let k = 0; k < 3; k++) this.fallDue(`h${k}`);
    assert.equal(keys.databases[0].keys, this.hashes.size + this.lists.size);
    assert.equal(this.store.damage.unreplacedRows().length, 0);
  }
}

for (const sole of [true, false]) {
  scaledTest(
    `collections are what was written, ${sole ? 'alone' : 'in a cluster'}, whatever happens to their rows`,
    async () => {
      await fc.assert(
        fc.property(fc.array(op, { maxLength: 40, size: 'max' }), async (ops) => {
          const world = new World(sole);
          await world.open();
          for (const o of ops) await world.step(o);
          await world.end();
        }),
        { numRuns: scaled(6, 59, 150) },
      );
    },
  );
}
