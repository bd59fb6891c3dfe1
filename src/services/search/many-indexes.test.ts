// @isolation simulated
/** A node with an index for each of many tenants. */
import assert from 'node:assert/strict';
import { IndexTotals } from '../../search/index/indexer.ts';
import { longTest, test } from '../../sim/effort.ts';
import { playSearch, SearchClient } from '../../sim/scenes/search-client.ts';

const upTo = (count: number) => Array.from({ length: count }, (_, i) => i);
const create = (i: number) => `FT.CREATE i${i} PREFIX 1 t${i}: SCHEMA name TAG`;
const write = (i: number) => `HSET t${i}:a name x`;
const search = (i: number) => `FT.SEARCH i${i} @name:{x} NOCONTENT`;
const found = (i: number) => [1, `t${i}:a`];

test('a write reaches only the indexes of its prefixes, and a start reads the keys once for all indexes', () =>
  playSearch({}, async (c, cluster) => {
    const [machine] = cluster.machines;
    const tenants = upTo(300);
    await c.run(...tenants.map(create), ...tenants.map(write), 'FT.CREATE wide PREFIX 2 t1 t12 SCHEMA name TAG');
    await cluster.stop(machine);
    await cluster.start(machine);
    const { store, searches } = machine.server!;
    const step = store.scanner.step.bind(store.scanner);
    let walks = 0;
    store.scanner.step = (db, cursor, ...rest) => {
      if (cursor === 0) walks++;
      return step(db, cursor, ...rest);
    };
    await searches.indexes.whenBuilt();
    assert.equal(walks, 1);
    const again = new SearchClient(cluster);
    assert.deepEqual(await again.pipeline(...tenants.map(search)), tenants.map(found));

    const told = new Set<string>();
    for (const name of searches.indexes.namesIn(store.keys.databases[0])) {
      const indexer = searches.indexes.get(`0 ${name}`)!;
      const note = indexer.note.bind(indexer);
      indexer.note = (...args) => told.add(name) && note(...args);
    }
    await again.run('HSET t12:b name y', 'HSET t2 name y', 'SELECT 1', 'HSET t5:b name y', 'SELECT 0');
    assert.deepEqual([...told].sort(), ['i12', 'wide']);
    assert.deepEqual(await again.run('FT.SEARCH wide @name:{y} NOCONTENT'), [1, 't12:b']);

    await again.run('HSET t3:b name y', 'FLUSHALL');
    assert.deepEqual(searches.indexes.totals, new IndexTotals());
    assert.equal(searches.indexes.definitionMemory.usedBytes, 0);
  }));

longTest('thousands of definitions survive a crash, and reach a node that was down', () =>
  playSearch({ nodes: 3 }, async (c, cluster) => {
    const [first, , last] = cluster.machines;
    const tenants = upTo(2000);
    const sample = [0, 1279, 1280, 1500, 1999];
    await cluster.stop(last);
    await c.run(...sample.map(write), ...tenants.map(create), 'FT.DROPINDEX i1998', 'FT.ALIASADD live i1999');
    const check = async (client: SearchClient) => {
      assert.equal(((await client.run('FT._LIST')) as string[]).length, 1999);
      assert.deepEqual(await client.pipeline(...sample.map(search)), sample.map(found));
      assert.deepEqual(await client.run('FT.SEARCH live * NOCONTENT'), found(1999));
    };
    await cluster.start(last);
    assert.ok(await cluster.ready(60_000));
    await check(new SearchClient(cluster, last));
    for (const machine of cluster.machines) cluster.kill(machine);
    await cluster.start(first);
    assert.equal(first.server!.searches.indexes.size, 1999);
    for (const machine of cluster.machines.slice(1)) await cluster.start(machine);
    assert.ok(await cluster.ready(60_000));
    await check(new SearchClient(cluster));
  }),
);

test('FT.INFO names a key that could not be indexed, at any node', () =>
  playSearch({ nodes: 3 }, async (c, cluster) => {
    const errorsAt = async (client: SearchClient) => {
      const info = (await client.run('FT.INFO i')) as unknown[];
      assert.equal(info[info.indexOf('cleaning') + 1], 0);
      return (info[info.indexOf('Index Errors') + 1] as unknown[]).filter((_, i) => i % 2 === 1);
    };
    await c.run('FT.CREATE i SCHEMA n NUMERIC', 'HSET good n 1');
    assert.deepEqual(await errorsAt(c), [0, 'N/A', 'N/A', 'OK']);
    await c.run('HSET bad n many', 'ACL SETUSER reader on nopass ~good +@all');
    const why = "a value of the key 'bad' does not fit the type of its field";
    for (const machine of cluster.machines)
      assert.deepEqual(await errorsAt(new SearchClient(cluster, machine)), [1, why, 'bad', 'OK']);
    await c.run('AUTH reader x');
    assert.deepEqual(await errorsAt(c), [0, 'N/A', 'N/A', 'OK']);
  }));
