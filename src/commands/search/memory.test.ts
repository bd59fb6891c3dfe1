// @isolation simulated
/** Checks that all memory which clients can make search use is counted, and is refused with `-OOM` beyond its limit. */
import assert from 'node:assert/strict';
import type { VectorLibrary } from '../../ports/vectors.ts';
import { Doc } from '../../search/index/doc.ts';
import { effort, longTest, test } from '../../sim/effort.ts';
import { type Line, playSearch, SearchClient } from '../../sim/scenes/search-client.ts';

const KB = 1024;
const MB = 1024 * KB;
const many = <T>(count: number, make: (i: number) => T) => Array.from({ length: count }, (_, i) => make(i));
const anyOf = (count: number, term: string) => many(count, () => term).join('|');
const search = (query: string, more = 'LIMIT 0 0') => ['FT.SEARCH', 'i', query, 'DIALECT', '2', ...more.split(' ')];
const aggregate = (steps: string) => `FT.AGGREGATE i @n:[0,0] ${steps}`;

/** The memory for queries in these tests. Each query of `GREEDY` needs more. */
const QUERY_BYTES = 64 * KB;
const WORDS = many(100, (i) => `ab${i}x`).join(' ');
const GREEDY: Record<string, Line> = {
  arguments: search('*', `PARAMS 2 p ${'x'.repeat(QUERY_BYTES)}`),
  terms: search(anyOf(100, 'x')),
  tags: search(`@g:{${anyOf(1000, 'x')}}`),
  'a parameter that is used often': search(`@g:{${anyOf(20, '$p')}}`, `PARAMS 2 p ${'x'.repeat(4 * KB)}`),
  prefixes: search(anyOf(20, 'ab*')),
  suffixes: search(anyOf(20, '*x')),
  infixes: search(anyOf(20, '*b*')),
  'fuzzy words': search(anyOf(20, '%%%ab1x%%%')),
  'prefixes in another field': search(`echo | @other:(${anyOf(20, 'ab*')})`),
  'positions of a phrase': search('"echo echo echo"'),
  'candidates of an intersection': search('@g:{t*} @g:{*x}'),
  hits: search('*', 'NOCONTENT LIMIT 0 1000'),
  'content of hits': search('@n:[0,0]', `RETURN 30 ${many(10, (i) => `pad AS p${i}`).join(' ')}`),
  paths: ['FT.SEARCH', 'j', '*', 'RETURN', '1', `$${'.a'.repeat(1000)}`],
  'paths of LOAD': ['FT.AGGREGATE', 'j', '*', 'LOAD', '1', `$${'.a'.repeat(1000)}`],
  expressions: aggregate(`APPLY ${'1+'.repeat(500)}1 AS x`),
  'values of FT.TAGVALS': 'FT.TAGVALS i g',
};

test('a query that needs more memory than is left gets an error, and keeps none', () =>
  playSearch({ nodes: effort(1, 2) }, async (c, { machines }) => {
    await c.run(
      'FT.CREATE i SCHEMA w TEXT other TEXT g TAG n NUMERIC',
      'FT.CREATE j ON JSON SCHEMA $.n AS n NUMERIC',
      ['HSET', 'k', 'n', '0', 'w', WORDS, 'pad', 'x'.repeat(8 * KB), 'g', many(3000, (i) => `t${i}x`).join()],
      ['HSET', 'echo', 'w', 'echo '.repeat(1000)],
      ...many(550, (i) => `HSET k${i} n 1`),
    );
    const budgets = machines.map(({ server }) => server!.searches.answers.queryMemory);
    await c.run(...Object.values(GREEDY));
    for (const budget of budgets) budget.limitBytes = () => QUERY_BYTES;
    for (const [what, line] of Object.entries(GREEDY)) {
      const [reply] = await c.pipeline(line);
      assert.match(String(reply), /^-OOM the running searches/, what);
      for (const { usedBytes } of budgets) assert.equal(usedBytes, 0, what);
    }
    await c.run(search('ab1*', 'LIMIT 0 10'), aggregate('APPLY 1+1 AS x'), 'FT.INFO i');
  }));

test('queries that run at once share their memory, and all uses of a vector share one copy', () =>
  playSearch({}, async (c, { machines: [{ server }] }) => {
    await c.run('FT.CREATE i SCHEMA w TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 2048 DISTANCE_METRIC L2', 'HSET k w x');
    server!.host.heapLimitBytes = () => 4 * QUERY_BYTES;
    await c.run(search(anyOf(10, '@v:[VECTOR_RANGE 1 $v]'), `PARAMS 2 v ${'a'.repeat(8 * KB)}`));
    const question = { id: '0 i', args: [anyOf(15, 'x')], access: null };
    const ask = () =>
      server!.searches.search(question).then(
        ({ total }) => total,
        ({ message }) => message,
      );
    const [first, second, third] = await Promise.all(many(3, ask));
    assert.deepEqual([first, second], [1, 1]);
    assert.match(String(third), /OOM the running searches/);
    assert.equal(await ask(), 1);
  }));

test('a query keeps neither the matches nor all words of the docs that it has passed', () =>
  playSearch({}, async (c, { machines: [{ server }] }) => {
    const text = (doc: number) => many(50, (i) => `ab${doc}x${i}x`).join(' ');
    await c.run('FT.CREATE i SCHEMA w TEXT', ...many(40, (i) => ['HSET', `k${i}`, 'w', text(i)]));
    server!.searches.answers.queryMemory.limitBytes = () => 2 * QUERY_BYTES;
    assert.deepEqual(await c.run(search(anyOf(5, 'ab*'))), [40]);
  }));

test('a cursor is charged for the names of its properties', () =>
  playSearch({}, async (c, { machines: [{ server }] }) => {
    await c.run('FT.CREATE i SCHEMA n NUMERIC', 'HSET a n 0', 'HSET b n 0');
    const { rowMemory } = server!.searches.answers;
    rowMemory.limitBytes = () => 30 * KB;
    const open = aggregate(`APPLY 1 AS ${'x'.repeat(20 * KB)} WITHCURSOR COUNT 1`);
    const [, id] = (await c.run(open)) as number[];
    await c.fails(open, /^-OOM the rows/);
    await c.run(`FT.CURSOR DEL i ${id}`);
    assert.equal(rowMemory.usedBytes, 0);
  }));

test('definitions are refused at their limit, and those that were accepted open again', () =>
  playSearch({ tamper: ({ host }) => Object.assign(host, { heapLimitBytes: () => 64 * MB }) }, async (c, cluster) => {
    const fields = (name: string) => many(100, (i) => `$.${name}${i}${'.a'.repeat(100)} TAG`).join(' ');
    const create = (i: number) => `FT.CREATE i${i} ON JSON SCHEMA ${fields('f')}`;
    const refusal = /^-OOM the definitions/;
    await c.run(...many(3, create), 'JSON.SET k $ {}');
    await c.fails(create(3), refusal);
    await c.fails(`FT.ALTER i0 SCHEMA ADD ${fields('g')}`, refusal);
    const aliases = await c.pipeline(...many(12, (i) => `FT.ALIASADD ${i}${'a'.repeat(60 * KB)} i0`));
    assert.equal(aliases[0], 'OK');
    assert.match(String(aliases.at(-1)), refusal);
    await cluster.stop(cluster.machines[0]);
    await cluster.start(cluster.machines[0]);
    const again = new SearchClient(cluster);
    for (let i = 0; i < 3; i++) assert.deepEqual(await again.run(`FT.SEARCH i${i} * NOCONTENT`), [1, 'k']);
    await again.fails(create(3), refusal);
    await again.run('FT.DROPINDEX i2', create(3));
  }));

test('many small indexes count together, and a backlog that does not fit is replaced by a scan', () =>
  playSearch({}, async (c, { machines: [{ server }] }) => {
    await c.run(...many(20, (i) => `FT.CREATE i${i} SCHEMA t TAG`), 'FT.INFO i0');
    server!.host.heapLimitBytes = () => 2 * MB;
    const { indexes } = server!.searches;
    const first = indexes.get('0 i0');
    await c.run(...many(50, (i) => `HSET ${i}${'k'.repeat(KB)} t a`));
    assert.notEqual(indexes.get('0 i0'), first);
    await c.pipeline(...many(20, (i) => `FT.INFO i${i}`));
    const replies = await c.pipeline(...many(20, (i) => `FT.SEARCH i${i} @t:{a} LIMIT 0 0`));
    assert.deepEqual(new Set(replies.map((reply) => String(reply).slice(0, 4))), new Set(['50', '-OOM']));
  }));

longTest('graphs and their threads count as memory of the indexes', () => {
  const library: VectorLibrary = {
    nearest: () => assert.fail('no vector is sought'),
    openGraph: () => ({ change: async () => {}, search: () => assert.fail('no vector is sought'), close() {} }),
    threadBytes: () => 14 * MB,
  };
  const tamper = (ports: object) => Object.assign(ports, { vectors: () => library });
  return playSearch({ tamper }, async (c, { machines: [{ server }] }) => {
    const create = (name: string) => `FT.CREATE ${name} SCHEMA v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2`;
    const { indexes } = server!.searches;
    // Writing this many keys would take seconds.
    const fill = (name: string) => {
      const indexer = indexes.get(`0 ${name}`)!;
      const { index, schema } = indexer;
      for (let id = 0; id < 10_000; id++) {
        const doc = new Doc(`${id}`, id, 0, 1);
        doc.setVectors(schema.fields[0], Float32Array.of(1));
        index.put(doc.key, doc.slot, doc);
      }
      indexer.report();
    };
    // The indexes may take 24 MB, of which one index with its graph takes about 7 MB.
    server!.host.totalMemoryBytes = () => 96 * MB;
    await c.run(create('i'), create('j'));
    fill('i');
    await c.run('FT.INFO i');
    assert.ok(server!.searches.indexes.nativeBytes > 16 * MB);
    fill('j');
    assert.match(String(await c.pipeline('FT.INFO i', 'FT.INFO j')), /OOM the index does not fit/);
    await c.run('FT.DROPINDEX i', 'FT.DROPINDEX j');
    assert.equal(server!.searches.indexes.nativeBytes, 0);
  });
});

test('FT.INFO counts the docs without visiting them', () =>
  playSearch({}, async (c, { machines: [{ server }] }) => {
    await c.run('FT.CREATE i SCHEMA n NUMERIC', 'HSET a n 1', 'HSET b n 1', 'HSET c n x', 'HSET d n 1', 'FT.INFO i');
    assert.deepEqual(await c.run('DEL a', 'HSET b n 2', search('*')), [2]);
    const { all } = server!.searches.indexes.get('0 i')!.index;
    Object.defineProperty(all, 'docs', { get: () => assert.fail('the docs were visited') });
    assert.match(String(await c.run('FT.INFO i')), /num_docs,2,.*hash_indexing_failures,1,/);
  }));

test('a page of a KNN query does not keep the content of the other neighbours', () =>
  playSearch({ nodes: effort(1, 3) }, async (c, { machines }) => {
    const vector = (x: number) => Buffer.from(Float32Array.of(x).buffer);
    await c.run(
      'FT.CREATE i SCHEMA n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2',
      ...many(80, (i) => ['HSET', `k${i}`, 'n', `${i}`, 'v', vector(i), 'pad', 'x'.repeat(8 * KB)]),
    );
    for (const { server } of machines) server!.searches.answers.queryMemory.limitBytes = () => 2 * QUERY_BYTES;
    const pages = { 'LIMIT 0 1': 'k0', 'LIMIT 3 1': 'k3', 'SORTBY n DESC LIMIT 0 1': 'k69' };
    for (const [options, key] of Object.entries(pages)) {
      const line = [...search('*=>[KNN 70 @v $v]', `${options} RETURN 1 pad PARAMS 2 v`), vector(0)];
      assert.deepEqual(await c.run(line), [70, key, ['pad', 'x'.repeat(8 * KB)]], options);
    }
  }));
