// @isolation simulated
/**
 * Tests how indexes and aliases are created, altered and dropped, and that they survive restarts and network partitions
 * and reach other sites.
 */
import assert from 'node:assert/strict';
import { cases, longTest, scaledTest, test } from '../../sim/effort.ts';
import { playSearch, SearchClient } from '../../sim/scenes/search-client.ts';
import { SiteScene } from '../../sim/site-scene.ts';
import type { Reply } from '../../sim/world/client.ts';

const CREATE = 'FT.CREATE i SCHEMA w TEXT';
const READY_MS = 120_000;

async function infoOf(c: SearchClient, name: string, entry: string): Promise<Reply> {
  const info = (await c.run(`FT.INFO ${name}`)) as Reply[];
  return info[info.indexOf(entry) + 1];
}

test('FT.INFO shows an index as it was created and altered', () =>
  playSearch({}, async (c) => {
    const vector = 'v VECTOR HNSW 10 TYPE FLOAT64 DIM 2 DISTANCE_METRIC IP M 8 EPSILON 0.5';
    await c.run(
      `FT.CREATE i PREFIX 2 a b FILTER @n>1 LANGUAGE German SCORE 0.5 STOPWORDS 0 SCHEMA ${vector} t AS u TAG SEPARATOR ; CASESENSITIVE w TEXT NOSTEM`,
      'FT.ALTER i SCHEMA ADD weight NUMERIC SORTABLE x TEXT WEIGHT 2.5',
    );
    assert.equal(
      String(await infoOf(c, 'i', 'index_definition')),
      'key_type,HASH,prefixes,a,b,filter,@n>1,default_language,german,default_score,0.5',
    );
    assert.deepEqual(await infoOf(c, 'i', 'stopwords_list'), []);
    assert.deepEqual(
      ((await infoOf(c, 'i', 'attributes')) as Reply[][]).map((facts) => facts.join(' ')),
      [
        'identifier v attribute v type VECTOR algorithm HNSW data_type FLOAT64 dim 2 distance_metric IP M 8 ef_construction 200 epsilon 0.5',
        'identifier t attribute u type TAG SEPARATOR ; CASESENSITIVE',
        'identifier w attribute w type TEXT WEIGHT 1 NOSTEM',
        'identifier weight attribute weight type NUMERIC SORTABLE',
        'identifier x attribute x type TEXT WEIGHT 2.5',
      ],
    );
  }));

test('FT.ALTER indexes the keys that exist, and FT.TAGVALS lists the tags that they have now', () =>
  playSearch({}, async (c) => {
    await c.run(CREATE, 'HSET a t Red,blue weight 3', 'HSET b t red,grey');
    await c.finds('@weight:[3 3] @t:{red}', 'a', 'FT.ALTER i SCHEMA ADD weight NUMERIC t TAG');
    await c.fails('FT.ALTER i SCHEMA ADD n NUMERIC t TEXT', /Duplicate field/);
    await c.fails('FT.ALTER none SCHEMA ADD n NUMERIC', /Unknown index name/);
    await c.fails('FT.TAGVALS i n', /No such field/);
    await c.fails('FT.TAGVALS i w', /Not a tag field/);
    assert.deepEqual(await c.run('FT.TAGVALS i t'), ['blue', 'grey', 'red']);
    assert.deepEqual(await c.run('DEL a', 'FT.TAGVALS i t'), ['grey', 'red']);
  }));

test('an alias stands for its index, and goes with it', () =>
  playSearch({}, async (c) => {
    await c.run('FT.CREATE one PREFIX 1 a SCHEMA w TEXT', 'FT.CREATE two PREFIX 1 b SCHEMA w TEXT');
    await c.finds('*', 'a', 'HSET a w x', 'HSET b w x', 'FT.ALIASADD i one');
    await c.fails('FT.ALIASADD i two', /Alias already exists/);
    await c.fails('FT.ALIASADD j i', /is an alias itself/);
    await c.fails('FT.ALIASUPDATE one two', /conflicts with an existing index/);
    await c.fails('FT.ALIASDEL one', /Alias does not exist/);
    await c.fails(CREATE, /Index already exists/);
    await c.finds('*', 'b', 'FT.ALIASUPDATE i two', 'FT.ALIASADD j two', 'FT.ALIASADD k two', 'FT.ALIASDEL k');
    assert.equal(await infoOf(c, 'i', 'index_name'), 'two');
    assert.deepEqual(await c.run('FT.ALIASLIST two'), ['i', 'j']);
    assert.deepEqual(await c.run('FT.DROPINDEX j', 'FT._LIST'), ['one']);
    assert.deepEqual(await c.run('FT.CREATE two SCHEMA w TEXT', 'FT.ALIASLIST two'), []);
  }));

for (const nodes of cases([1], [5]))
  scaledTest(`the FILTER of an index follows writes and fields that expire, on ${nodes}`, () =>
    playSearch({ nodes }, async (c, { time }) => {
      await c.run("FT.CREATE i FILTER @age>=18&&!exists(@ban)&&!startswith(@__key,'x') SCHEMA w TEXT");
      await c.finds('*', 'a', 'HSET a age 100', 'HSET b age 9', 'HSET c age 20 ban 1', 'HSET d w 1', 'HSET x age 20');
      await c.finds('*', 'a b', 'HINCRBY b age 9', 'HPEXPIRE a 500 FIELDS 1 age', 'HPEXPIRE c 500 FIELDS 1 ban');
      assert.deepEqual([await infoOf(c, 'i', 'num_docs'), await infoOf(c, 'i', 'hash_indexing_failures')], [2, 0]);
      await time.sleep(501);
      await c.finds('*', 'b c');
      assert.deepEqual(await c.run('EXPIRE x 99', 'FT.DROPINDEX i DD', 'EXISTS d x b c'), 2);
      await c.run('FT.CREATE i ON JSON FILTER @n>1 SCHEMA $.a.n AS n NUMERIC');
      await c.finds('*', 'k', 'JSON.SET j $ {"a":{"n":1}}', 'JSON.SET k $ {"a":{"n":2}}');
      await c.fails('FT.CREATE j FILTER @n> SCHEMA w TEXT', /Syntax error/);
    }),
  );

for (const nodes of [1, 5])
  longTest(`DD also deletes a key that is too large for the index, on ${nodes}`, () =>
    playSearch({ nodes }, async (c) => {
      await c.run('FT.CREATE i PREFIX 1 d SCHEMA w TEXT t TAG', 'HSET d1 w x', 'HSET other w x');
      await c.run(`HSET d2 w ${'x'.repeat(1_100_000)}`);
      for (const line of ['FT.AGGREGATE i *', 'FT.TAGVALS i t']) await c.fails(line, /'d2' is too large/);
      assert.deepEqual(await c.run('FT.DROPINDEX i DD', 'KEYS *'), ['other']);
    }),
  );

for (const nodes of [1, 3])
  longTest(`aliases and added fields go with their database, also through a restart, on ${nodes}`, () =>
    playSearch({ nodes, appendfsync: 'always' }, async (c, cluster) => {
      const define = ['FT.CREATE real FILTER @weight>1 SCHEMA w TEXT', 'FT.ALIASADD i real'];
      await c.run('SELECT 1', ...define, 'FT.ALTER i SCHEMA ADD weight NUMERIC', 'HSET a weight 2', 'HSET b weight 1');
      await c.run('SELECT 0', ...define, 'FT.ALIASADD gone real', 'FLUSHDB');
      // A cluster refuses SWAPDB.
      if (nodes === 1) await c.finds('@weight:[0 9]', 'a', 'SWAPDB 0 1');
      for (const machine of cluster.machines) cluster.powerCut(machine);
      assert.ok(await cluster.startAll());
      const [full, empty] = nodes === 1 ? [0, 1] : [1, 0];
      for (const machine of cluster.machines) {
        const again = new SearchClient(cluster, machine);
        await again.finds('@weight:[0 9]', 'a', `SELECT ${full}`);
        assert.deepEqual(await again.run(`SELECT ${empty}`, 'FT._LIST'), []);
        await again.fails('FT.ALIASDEL gone', /Alias does not exist/);
      }
    }),
  );

longTest('after a cut, the later change of a name wins, and an alias of a dropped index is free', () =>
  playSearch({ nodes: 3 }, async (c, cluster) => {
    const { machines, network, time } = cluster;
    const apart = new SearchClient(cluster, machines[2]);
    await c.run(CREATE, 'FT.CREATE old SCHEMA w TEXT', 'HSET k a x b y');
    for (const { host } of machines.slice(0, 2)) {
      network.cut(host, machines[2].host);
      network.cut(machines[2].host, host);
    }
    await time.sleep(5000);
    await c.run('FT.ALTER i SCHEMA ADD a TAG', 'FT.DROPINDEX old', 'FT.CREATE both SCHEMA w TEXT');
    await apart.run('FT.ALTER i SCHEMA ADD b TAG', 'FT.ALIASADD lost old', 'FT.ALIASADD both i');
    network.healAll();
    assert.ok(await cluster.ready(READY_MS));
    for (const client of [c, apart]) {
      assert.deepEqual(await client.run('FT.TAGVALS both b'), ['y']);
      assert.deepEqual(await client.run('FT._LIST'), ['i']);
      await client.fails('FT.TAGVALS i a', /No such field/);
      await client.fails('FT.SEARCH lost *', /no such index/);
    }
    await c.run('FT.ALIASADD lost i');
  }),
);

longTest('added fields and aliases reach another site, and so does their end', () => {
  const scene = new SiteScene({ seed: 1, sizes: [1, 2], partitions: 16 });
  return scene.play(async () => {
    await scene.startAll();
    const [a, b] = scene.sites.map((site) => new SearchClient(site));
    await a.run('FT.CREATE i FILTER @n>1 SCHEMA w TEXT', 'HSET k t x n 2');
    await scene.time.sleep(1000);
    scene.cut(scene.sites[0]);
    await a.run('FT.ALTER i SCHEMA ADD t TAG');
    await b.run('FT.ALIASADD alias i', 'HSET l t y n 2', 'HSET m t z n 1');
    await scene.heal();
    await scene.time.sleep(3000);
    await scene.expectEverywhere(['x', 'y'], 'FT.TAGVALS', 'alias', 't');
    await scene.restart(scene.sites[1]);
    await scene.expectEverywhere([2, ['t', 'x'], ['t', 'y']], 'FT.AGGREGATE', 'alias', '*', 'LOAD', 1, 't');
    await a.run('FT.DROPINDEX alias');
    await scene.time.sleep(3000);
    await scene.expectEverywhere('-Alias does not exist', 'FT.ALIASDEL', 'alias');
  });
});
