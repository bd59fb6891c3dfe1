// @isolation simulated @quick
/**
 * Leaves of large collections in rows: those of 0.1.0, orders beside the items, and rows that are not the
 * right ones.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteWriter } from '../../base/bytes.ts';
import { actorName } from '../../causality/actors.ts';
import { hashField } from '../../crdt/collections/hash.ts';
import { scoredField, scoreOrderOf } from '../../crdt/collections/zset.ts';
import { encodePayload } from '../../crdt/core/entry.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import { HASH, ZSET } from '../../crdt/core/kinds.ts';
import { encodeState } from '../../crdt/state/encoding.ts';
import type { EntryRow } from '../../ports/engine.ts';
import { Argv } from '../../resp/argv.ts';
import { positionOf } from '../../ring/position.ts';
import { slotOf } from '../../ring/slots.ts';
import { copyAfterCrash } from '../../sim/world/crashed-engine.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { StoppingEngine } from '../../sim/world/stopping-engine.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MISS } from '../keyspace/command-scope.ts';
import type { Store } from '../store.ts';
import { CollectionChange } from '../write/collection-change.ts';
import { readItems } from '../write/collections.ts';
import { DIRECTORY, ITEMS } from './leaf-rows.ts';
import { rowDeadline } from './rows.ts';

interface Entries {
  rows: Map<string, EntryRow>;
}

class Node {
  private readonly time = new VirtualTime();
  engine = new StoppingEngine();
  store!: Store;

  async open(): Promise<this> {
    const sizes = { databases: 1, partitions: 16, maxSiblings: 10, sync: 'everysec' as const, sole: true };
    const parts = { engine: this.engine, clock: this.time, timers: this.time, random: new SeededRandom(7) };
    this.store = await this.time.during(startStore({ ...parts, ...sizes, log: new QuietLog() }));
    this.store.keys.scope.now = this.time.now();
    return this;
  }

  /** @param harm what happens to the files meanwhile */
  async restart(harm: () => void | Promise<void> = () => {}): Promise<void> {
    await this.time.during(this.store.checkpointer.drain());
    this.engine = copyAfterCrash(this.engine, new StoppingEngine());
    await harm();
    await this.open();
  }

  async run<T>(work: () => T): Promise<T> {
    try {
      return work();
    } catch (error) {
      if (error !== MISS) throw error;
      await this.time.during(this.store.keyCache.load([this.store.keys.scope.missing!]));
      return work();
    }
  }

  change(key: string, type: number, make: (items: CollectionChange) => void): Promise<void> {
    const { keys } = this.store;
    return this.run(() => {
      const items = new CollectionChange(keys, keys.databases[0], Argv.from([key]), 0, type);
      make(items);
      items.done('test');
    });
  }

  items(key: string, type: number) {
    const { keys } = this.store;
    return this.run(() => readItems(keys, keys.databases[0], key, slotOf(key), type));
  }

  /** The rows of a key beside its own, by name. */
  rows(key: string): Map<string, EntryRow> {
    const { rows } = this.engine as unknown as { rows: { tables: Map<number, { entries: Map<string, Entries> }> } };
    return rows.tables.get(0)!.entries.get(key)!.rows;
  }
}

const fill = (items: CollectionChange, from: number, to: number) => {
  for (let i = from; i < to; i++) items.put(hashField(`f${i}`), `value ${i}`);
};

test('a collection that 0.1.0 has written, a row an item, is read, and written anew with its next change', async () => {
  const node = await new Node().open();
  await node.change('h', HASH, (h) => fill(h, 0, 1000));
  await node.restart();
  await node.items('h', HASH);
  const o = node.store.keys.objectOf(node.store.keys.databases[0], 'h', slotOf('h'))!;
  const w = new ByteWriter();
  const put = (write: () => void) => {
    const at = w.pos;
    write();
    return [at, w.pos - at];
  };
  const place = [0, positionOf(o.slot, 'h'), ...put(() => w.rawStr('h'))];
  const entryPuts = [...o.state!.entries()].map((e) => {
    const field = put(() => w.rawStr(e.field));
    const [actor] = put(() => w.rawStr(actorName(e.actor)));
    return [...place, ...field, actor, e.hlc, ...put(() => encodePayload(w, e.data, e.num, e.aux))];
  });
  const puts = [[...place, rowDeadline(o), ...put(() => encodeState(w, o.state!, true)), 1]];
  await node.restart(async () => {
    await node.engine.beginRows();
    const none = { deletes: [], entryDeletes: [] };
    await node.engine.writeRows({ bytes: w.toBuffer(), puts, entryPuts, entryClears: [place], ...none });
    await node.engine.commitRows({});
  });
  assert.equal((await node.items('h', HASH))!.size, 1000);
  assert.equal(node.rows('h').size, 1001);
  await node.change('h', HASH, (h) => fill(h, 999, 1001));
  await node.restart();
  const items = (await node.items('h', HASH))!;
  assert.equal(items.size, 1001);
  for (const i of [0, 500, 1000]) assert.equal(items.get(hashField(`f${i}`))?.data, `value ${i}`);
  assert.ok(node.rows('h').size < 50, 'many items are in one row');
});

test('a change writes the leaves that it is in, and no others', async () => {
  const node = await new Node().open();
  await node.change('h', HASH, (h) => fill(h, 0, 3000));
  await node.restart();
  const before = new Map(node.rows('h'));
  await node.change('h', HASH, (h) => fill(h, 7, 8));
  await node.restart();
  const changed = [...node.rows('h')].filter(([name, row]) => before.get(name)?.payload.equals(row.payload) !== true);
  // the leaf, and the page of the directory that has its version
  assert.deepEqual(changed.map(([, row]) => row.field.charAt(0)).sort(), [ITEMS, DIRECTORY]);
});

test('the order of a sorted set is there after a start, and goes on', async () => {
  const node = await new Node().open();
  const scores = new Map<string, number>();
  const random = new SeededRandom(3);
  const ranked = async () => {
    const items = (await node.items('z', ZSET))!;
    return {
      items,
      names: scoreOrderOf(items)
        .slice(0, items.size)
        .map((item) => nameIn(item.field)),
    };
  };
  for (let round = 0; round < 6; round++) {
    await node.change('z', ZSET, (z) => {
      for (let n = 0; n < 700; n++) {
        const name = `a member ${Math.floor(random.next() * 2000)}`.padEnd(20);
        if (scores.has(name) && random.next() < 0.3) {
          z.remove(scoredField(name));
          scores.delete(name);
          continue;
        }
        const score = Math.floor(random.next() * 100) - 50;
        z.put(scoredField(name), '', score);
        scores.set(name, score);
      }
    });
    const expected = [...scores].sort(([a, x], [b, y]) => x - y || (a < b ? -1 : 1)).map(([name]) => name);
    assert.deepEqual((await ranked()).names, expected);
    await node.restart();
    const { items, names } = await ranked();
    assert.deepEqual(names, expected);
    assert.ok(
      [...items.order!.leaves()].every((leaf) => leaf.row !== 0),
      'it was read, and not made',
    );
  }
});

for (const what of ['lost', 'changed', 'that of an earlier write'])
  test(`a leaf's row that is ${what} is damage`, async () => {
    const node = await new Node().open();
    await node.change('h', HASH, (h) => fill(h, 0, 1000));
    await node.restart();
    const before = new Map(node.rows('h'));
    await node.change('h', HASH, (h) => fill(h, 0, 1000));
    await node.restart(() => {
      const rows = node.rows('h');
      const name = [...rows.keys()].find((n) => n.startsWith('\0'))!;
      const row = rows.get(name)!;
      const payload = Buffer.from(row.payload);
      payload[40] ^= 1;
      if (what === 'lost') rows.delete(name);
      else rows.set(name, what === 'changed' ? { ...row, payload } : before.get(name)!);
    });
    await assert.rejects(node.items('h', HASH), /damaged/);
  });
