// @isolation simulated @quick
/** Queries beside a plain filter over all documents; the work that they take; and texts that are no queries. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { Allowance, Budget } from '../../base/budget.ts';
import { NO_ROOM_FOR_QUERIES, ReplyError } from '../../base/errors.ts';
import { cases, runs, scaled, scaledTest, test } from '../../sim/effort.ts';
import { type Line, playSearch } from '../../sim/scenes/search-client.ts';
import { Meter } from '../core/meter.ts';
import { Doc } from '../index/doc.ts';
import { InvertedIndex, isIn } from '../index/inverted-index.ts';
import { parseSchema } from '../index/schema.ts';
import { parseRequest, type Request } from './request.ts';
import { rankingOf, statisticsOf } from './scoring.ts';

type Plain = { t?: string[]; n?: number; w?: string[]; v?: number };
type Filter = [text: string, test: (d: Plain) => boolean];

const word = fc.constantFrom<string>('ab', 'abc', 'bc', 'éa', 'x1');
const words = fc.array(word, { minLength: 1, maxLength: 4 });
const number = fc.integer({ min: -6, max: 6 }).map((n) => n / 2);
const plain: fc.Arbitrary<Plain> = fc.record({ t: words, n: number, w: words, v: number }, { requiredKeys: [] });

const { filter } = fc.letrec<{ filter: Filter }>((tie) => {
  const two = fc.tuple(tie('filter'), tie('filter'));
  return {
    filter: fc.oneof(
      { maxDepth: 4 },
      words.map((list): Filter => [`@t:{${list.join('|')}}`, ({ t = [] }) => t.some((x) => list.includes(x))]),
      word.map((x): Filter => [x, ({ w = [] }) => w.includes(x)]),
      word.map((x): Filter => [`@w:${x}*`, ({ w = [] }) => w.some((y) => y.startsWith(x))]),
      word.map((x): Filter => [`@t:{*${x}}`, ({ t = [] }) => t.some((y) => y.endsWith(x))]),
      fc.tuple(word, word).map((x): Filter => [`"${x.join(' ')}"`, ({ w }) => `,${w},`.includes(`,${x},`)]),
      fc.tuple(number, number).map(([a, b]): Filter => [`@n:[(${a} ${b}]`, ({ n }) => n! > a && n! <= b]),
      number.map((a): Filter => [`@n<${a}`, ({ n }) => n! < a]),
      tie('filter').map(([a, f]): Filter => [`-${a}`, (d) => !f(d)]),
      two.map(([[a, f], [b, g]]): Filter => [`(${a} ${b})`, (d) => f(d) && g(d)]),
      two.map(([[a, f], [b, g]]): Filter => [`(${a}|${b})`, (d) => f(d) || g(d)]),
    ),
  };
});

const float = (n: number) => Buffer.from(new Float32Array([n]).buffer);
const FIELDS = ['t TAG', 'n NUMERIC', 'w TEXT', 'v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2'];

function writesOf(id: number, { t, n, w, v }: Plain): Line[] {
  const text = w?.join(', the ').toUpperCase();
  const fields = { id: `${id}`, t: t?.join(), n: n?.toString(), w: text, v: v === undefined ? v : float(v) };
  return [
    ['HSET', `h${id}`, ...Object.entries(fields).flatMap(([name, value]) => (value ? [name, value] : []))],
    ['JSON.SET', `j${id}`, '$', JSON.stringify({ t, n, w: text, v: v === undefined ? null : [v] })],
  ];
}

const step = fc.record({
  writes: fc.array(fc.tuple(fc.integer({ min: 10, max: 50 }), fc.option(plain)), { maxLength: 4 }),
  filter,
  nearest: fc.option(fc.nat(8), { freq: 2 }),
  sign: fc.constantFrom(0, 1, -1),
  offset: fc.nat(3),
  count: fc.nat(30),
});

for (const nodes of cases([1], [5]))
  scaledTest(`a search gives what a plain filter gives, on ${nodes}`, () =>
    playSearch({ nodes }, async (c) => {
      await c.run(`FT.CREATE h SCHEMA ${FIELDS.join(' ')}`);
      await c.run(`FT.CREATE j ON JSON SCHEMA ${FIELDS.map((field) => `$.${field[0]} AS ${field}`).join(' ')}`);
      const model = new Map<number, Plain>();
      for (const { writes, filter, nearest, sign, offset, count } of await fc.sample(step, {
        numRuns: scaled(40, 394, 1000),
      })) {
        const lines = writes.flatMap(([id, d]) => [`DEL h${id} j${id}`, ...(d === null ? [] : writesOf(id, d))]);
        for (const [id, d] of writes) d === null ? model.delete(id) : model.set(id, d);
        let hits = [...model]
          .map(([id, d]) => ({ id, ...d }))
          .filter(filter[1])
          .sort((a, b) => a.id - b.id);
        if (nearest !== null)
          hits = hits
            .filter(({ v }) => v !== undefined)
            .sort((a, b) => a.v! ** 2 - b.v! ** 2)
            .slice(0, nearest);
        if (sign < 0) hits.reverse();
        const rank = ({ n }: Plain) => (n === undefined ? 99 : sign * n);
        if (sign !== 0) hits.sort((a, b) => rank(a) - rank(b));
        const query = nearest === null ? filter[0] : `${filter[0]}=>[KNN ${nearest} @v $v]`;
        // DOCSCORE gives all hits the same score, so they come in the order of their keys.
        const order = sign === 0 ? 'SCORER DOCSCORE ' : `SORTBY n ${sign > 0 ? 'ASC' : 'DESC'} `;
        const options = `${order}LIMIT ${offset} ${count} RETURN 1 n DIALECT 2 PARAMS 2 v`.split(' ');
        for (const index of 'hj') {
          const page = hits.slice(offset, offset + count);
          const expected = page.flatMap(({ id, n }) => [index + id, n === undefined ? [] : ['n', `${n}`]]);
          const found = await c.run(...lines.splice(0), ['FT.SEARCH', index, query, ...options, float(0)]);
          assert.deepEqual({ query, options, found }, { query, options, found: [hits.length, ...expected] });
        }
      }
    }),
  );

const schema = parseSchema(`SCHEMA ${FIELDS.join(' ')}`.split(' '));
const deps = { vectors: () => null, log: console };
const allowance = new Allowance(new Budget(() => NO_ROOM_FOR_QUERIES));
const candidatesOf = (index: InvertedIndex, query: string) =>
  parseRequest([query], schema, allowance).condition.candidates(index, new Meter());

function put(index: InvertedIndex, id: number, n: number): void {
  const doc = new Doc(`${id}`, id, 0, FIELDS.length);
  doc.setTerms(schema.fields[0], ['all', `t${id % 1000}`, 'all']);
  doc.setTerms(schema.fields[1], [n]);
  index.put(doc.key, id, doc);
}

test('a query looks only at the docs of its narrowest part', () => {
  const index = new InvertedIndex(schema, deps);
  for (let id = 0; id < 10_000; id++) put(index, id, id);
  Array.from(index.sortTerms());
  for (const query of ['@t:{t7}', '@n:[1 10]', '@t:{all} @n:[1 10]', '@n:[0 inf] @t:{t777*} -@t:{x}']) {
    const lists = [...candidatesOf(index, query)];
    assert.equal(lists.flat().length, 10, query);
    assert.ok(lists.length < 40, query);
  }
});

test('a range misses no doc while the terms of a new index are being sorted', () => {
  for (const termsPerList of [0, 1, 7]) {
    const index = new InvertedIndex(schema, deps);
    for (let id = 0; id < 3000; id++) put(index, id, id >> 1);
    const sorting = index.sortTerms();
    const seen = new Set<Doc>();
    for (const docs of candidatesOf(index, '@n:[100 1099]')) {
      for (const doc of docs) seen.add(doc);
      for (let i = 0; i < termsPerList; i++) sorting.next();
    }
    assert.equal(seen.size, 2000);
    for (let id = 0; id < 3000; id++) index.put(`${id}`, id, null);
    assert.deepEqual([index.heapBytes, index.termCount], [0, 0]);
  }
});

test('a query sees each doc once while all are replaced, and nothing is left of them afterwards', () => {
  const index = new InvertedIndex(schema, deps);
  for (let id = 0; id < 500; id++) put(index, id, id);
  Array.from(index.sortTerms());
  const snapshot = index.openSnapshot();
  const seen: number[] = [];
  for (const docs of candidatesOf(index, '@n:[0 inf]'))
    for (const doc of docs.filter((one) => isIn(snapshot, one))) {
      put(index, 500 - seen.push(doc.terms(schema.fields[1])[0] as number), seen.length * 1.5);
      Array.from(index.sweep());
    }
  assert.deepEqual(seen, [...Array(500).keys()]);
  index.closeSnapshot(snapshot);
  Array.from(index.sweep());
  for (let id = 0; id < 500; id++) index.put(`${id}`, id, null);
  assert.deepEqual([index.heapBytes, index.termCount, index.all.docs], [0, 0, []]);
});

scaledTest('any text gets an error reply, or is a query whose candidates include its matches', async () => {
  const index = new InvertedIndex(schema, deps);
  for (const [id, text] of ['x', 'x runs 1 x', 'running', ''].entries()) {
    const doc = new Doc(`${id}`, id, 0, FIELDS.length);
    const terms = text.match(/\w+/g) ?? [];
    doc.setTerms(schema.fields[0], [...terms]);
    doc.setTerms(schema.fields[1], [id]);
    doc.setTerms(schema.fields[2], [...terms]);
    if (id > 0) doc.setVectors(schema.fields[3], Float32Array.of(id));
    doc.length = terms.length;
    index.put(doc.key, id, doc);
  }
  const tokens = [
    ...'()[]{}|-*%"\'\\ ,:;~1x\xff',
    ...['@t:', '@n', '@w:', '@v', '$p', '=>', '[KNN 1', 'ismissing(', '>=', '[VECTOR_RANGE', '=>{', '$slop:'],
  ];
  const clauses = [
    ...['x ', 'run ', '"x run" ', 'ru* ', '%x% ', '(x 1)', '(x|runs)', '~', '-', '|', '@t:{x}', '@n:[1 2]'],
    ...['@v:[VECTOR_RANGE 4 $p]', '=>{$yield_distance_as:d}', '=>[KNN 1 @v $p]'],
    ...['=>{$weight:0}', '=>{$slop:1;$inorder:true}'],
  ];
  const texts = (units: string[], maxLength: number) => fc.string({ unit: fc.constantFrom(...units), maxLength });
  const text = fc.oneof(texts(tokens, 12), texts([...tokens, ...clauses], 6), texts(clauses, 6));
  const option = fc.constantFrom('VERBATIM', 'SLOP 0', 'INORDER', 'SCORER TFIDF', 'FILTER n (0 2', 'LANGUAGE german');
  let matches = 0;
  const property = fc.property(text, fc.constantFrom('1', '2'), option, (query, dialect, more) => {
    let request: Request;
    try {
      const options = `DIALECT ${dialect} PARAMS 2 p 1234 WITHSCORES ${more}`;
      request = parseRequest([query, ...options.split(' ')], schema, allowance);
    } catch (error) {
      if (error instanceof ReplyError) return;
      throw error;
    }
    const { condition, scorer } = request;
    const ranking = rankingOf(scorer!, condition, schema, statisticsOf(index.text, undefined, allowance));
    const candidates = [...condition.candidates(index, new Meter())].flat();
    for (const doc of index.all.docs) {
      if (!condition.test(doc, new Meter())) continue;
      const score = ranking(doc, new Meter());
      assert.ok(candidates.includes(doc) && score >= 0 && score < Infinity);
      matches++;
    }
  });
  await fc.assert(property, { numRuns: runs(30_000) });
  assert.ok(matches > 100);
});
