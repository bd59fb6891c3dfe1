// @isolation simulated
/**
 * Compares the hits, scores and distances of random queries with those of a plain scan, while the documents change. The
 * scan shares no code with the index: it has a table of stems, and tries every choice of positions.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { vectorLibraryLoader } from '../../platform/vectors/library.ts';
import type { ClusterOptions } from '../../sim/cluster.ts';
import { cases, SEED, scaled, scaledTest } from '../../sim/effort.ts';
import { type Line, playSearch } from '../../sim/scenes/search-client.ts';

const STEMS: Record<string, Record<string, string>> = {
  english: { walks: 'walk', walking: 'walk', ponies: 'poni', pony: 'poni' },
  // The German stemmer leaves the other words of this test as they are.
  german: { walks: 'walk', ponies: 'poni', walker: 'walk' },
};
const stemOf = (word: string, language = 'english') => STEMS[language][word] ?? word;
const TEXT_FIELDS = [
  { name: 'a', weight: 2.5, isStemmed: true },
  { name: 'b', weight: 1, isStemmed: true },
  { name: 'c', weight: 0.5, isStemmed: false },
] as const;
const FIELDS = [
  ...['a TEXT WEIGHT 2.5', 'b TEXT', 'c TEXT WEIGHT 0.5 NOSTEM', 'n NUMERIC', 'g GEO'],
  'v VECTOR FLAT 6 TYPE FLOAT64 DIM 1 DISTANCE_METRIC L2',
];
const KM_PER_DEGREE = 111.2;

/** `b` is an array of texts in a JSON document, and one text in a hash. `g` is a longitude on the equator. */
type Plain = { a?: string[]; b?: string[][]; c?: string[]; n?: number; g?: number; v?: number };
type Token = { word: string; position: number; field: (typeof TEXT_FIELDS)[number] };
type Scanned = Plain & { key: string; tokens: Token[] };

function tokensOf({ a = [], b = [], c = [] }: Plain, isJson: boolean): Token[] {
  let position = 0;
  return [[a], isJson ? b : [b.flat()], [c]].flatMap((texts, i) => {
    const tokens = texts.flatMap((text) => {
      const some = text.map((word) => ({ word, position: position++, field: TEXT_FIELDS[i] }));
      if (texts.length > 1) position += 100;
      return some;
    });
    position++;
    return tokens;
  });
}

const sum = (list: number[]) => list.reduce((a, b) => a + b, 0);
const weightOf = (tokens: Token[]) => sum(tokens.map(({ field }) => field.weight));

interface Scan {
  all: Scanned[];
  scorer: string;
  /** The language of the query's stems, or null for none. */
  language: string | null;
}

/** Returns the score of one term, which the tokens that pass `isTerm` stand for. */
function termScore({ all, scorer }: Scan, doc: Scanned, found: Token[], isTerm: (token: Token) => boolean): number {
  const f = weightOf(found.filter(isTerm));
  if (f === 0) return 0;
  const n = all.filter(({ tokens }) => tokens.some(isTerm)).length;
  if (scorer === 'TFIDF') {
    const highest = Math.max(...doc.tokens.map(({ word }) => weightOf(doc.tokens.filter((t) => t.word === word))));
    return (f / highest) * Math.log2(1 + all.length / n);
  }
  const length = weightOf(doc.tokens) / (sum(all.map(({ tokens }) => weightOf(tokens))) / all.length);
  return (Math.log(1 + (all.length - n + 0.5) / (n + 0.5)) * f * 2.2) / (f + 1.2 * (0.25 + 0.75 * length));
}

/** `words` has the positions of each word of the query that the doc has. */
type Match = { score: number; words: number[][] };
type Clause = [text: string, match: (doc: Scanned, scan: Scan) => Match | null];

const NO_WORDS: Match = { score: 0, words: [] };
const combined = (all: Match[]): Match => ({
  score: sum(all.map(({ score }) => score)),
  words: all.flatMap(({ words }) => words),
});

function wordMatch(word: string, name: string, doc: Scanned, scan: Scan): Match | null {
  const terms = [(t: Token) => t.word === word];
  const stem = scan.language && stemOf(word, scan.language);
  if (stem && stem !== word) terms.push((t) => t.word === stem);
  if (stem) terms.push((t) => t.field.isStemmed && t.word !== stem && stemOf(t.word) === stem);
  const found = doc.tokens.filter(
    (t) => (!name || t.field.name === name) && (t.word === word || t.field.isStemmed) && terms.some((is) => is(t)),
  );
  if (found.length === 0) return null;
  return { score: sum(terms.map((is) => termScore(scan, doc, found, is))), words: [found.map((t) => t.position)] };
}

const choicesOf = (lists: number[][]) =>
  lists.reduce<number[][]>((all, list) => all.flatMap((some) => list.map((one) => [...some, one])), [[]]);

function sequence(words: string[], slop: number, isInOrder: boolean, doc: Scanned, scan: Scan): Match | null {
  const matches = words.map((word) => wordMatch(word, '', doc, scan));
  if (!matches.every((match) => match !== null)) return null;
  const all = combined(matches);
  const fits = (at: number[]) =>
    Math.max(...at) - Math.min(...at) + 1 - at.length <= slop &&
    (!isInOrder || at.every((position, i) => i === 0 || position > at[i - 1]));
  return choicesOf(all.words).some(fits) ? all : null;
}

/** Returns the divisor of a TFIDF score for words that stand apart. */
function penaltyOf(words: number[][]): number {
  const gaps = words.slice(1).map((next, i) => Math.min(...choicesOf([words[i], next]).map(([x, y]) => (x - y) ** 2)));
  return Math.max(1, Math.sqrt(sum(gaps)));
}

const word = fc.constantFrom('walk', 'walks', 'walking', 'walker', 'pony', 'ponies', 'red');
const words = (minLength: number, maxLength: number) => fc.array(word, { minLength, maxLength });
const small = fc.integer({ min: -4, max: 4 });
const plain: fc.Arbitrary<Plain> = fc.record(
  {
    a: words(1, 4),
    b: fc.array(words(1, 4), { minLength: 1, maxLength: 2 }),
    c: words(1, 3),
    n: small,
    g: small,
    v: small,
  },
  { requiredKeys: [] },
);

const { clause } = fc.letrec<{ clause: Clause }>((tie) => {
  const two = fc.tuple(tie('clause'), tie('clause'));
  return {
    clause: fc.oneof(
      { maxDepth: 3 },
      fc
        .tuple(word, fc.constantFrom('', '', 'a', 'b', 'c'))
        .map(([x, name]): Clause => [name ? `@${name}:${x}` : x, (d, scan) => wordMatch(x, name, d, scan)]),
      words(2, 2).map(
        (x): Clause => [`"${x.join(' ')}"`, (d, scan) => sequence(x, 0, true, d, { ...scan, language: null })],
      ),
      fc
        .tuple(words(2, 3), fc.constantFrom(0, 1, 2, 99, 100), fc.boolean())
        .map(
          ([x, slop, isInOrder]): Clause => [
            `(${x.join(' ')})=>{$slop: ${slop}; $inorder: ${isInOrder};}`,
            (d, scan) => sequence(x, slop, isInOrder, d, scan),
          ],
        ),
      small.map((n): Clause => [`@n>${n}`, (d) => (d.n! > n ? NO_WORDS : null)]),
      fc.nat(9).map((r): Clause => [`@v:[VECTOR_RANGE ${r} $v]`, (d) => (d.v! ** 2 <= r ? NO_WORDS : null)]),
      tie('clause').map(([a, f]): Clause => [`-(${a})`, (d, scan) => (f(d, scan) ? null : NO_WORDS)]),
      tie('clause').map(([a, f]): Clause => [`~(${a})`, (d, scan) => f(d, scan) ?? NO_WORDS]),
      fc.tuple(tie('clause'), fc.constantFrom(0, 0.5, 3)).map(
        ([[a, f], weight]): Clause => [
          `(${a})=>{$weight: ${weight}}`,
          (d, scan) => {
            const match = f(d, scan);
            return match && { ...match, score: weight * match.score };
          },
        ],
      ),
      ...[' AND ', ' | ', ' | '].map((operator) =>
        two.map(
          (both): Clause => [
            `(${both.map(([text]) => text).join(operator)})`,
            (d, scan) => {
              const matches = both.flatMap(([, f]) => f(d, scan) ?? []);
              return matches.length >= (operator === ' | ' ? 1 : 2) ? combined(matches) : null;
            },
          ],
        ),
      ),
    ),
  };
});

/** A query, with the options that belong to it. */
const query = fc.oneof(
  { weight: 4, arbitrary: clause.map((one): [Clause, string] => [one, '']) },
  fc
    .tuple(words(2, 3), fc.nat(3), fc.boolean())
    .map(([x, slop, isInOrder]): [Clause, string] => [
      [x.join(' the '), (d, scan) => sequence(x, slop, isInOrder, d, scan)],
      `SLOP ${slop} ${isInOrder ? 'INORDER' : ''}`,
    ]),
);

const sometimes = <T>(arbitrary: fc.Arbitrary<T>) => fc.oneof({ weight: 4, arbitrary: fc.constant(null) }, arbitrary);
const write = fc.tuple(fc.integer({ min: 10, max: 40 }), fc.option(plain));
const step = fc.record({
  writes: fc.array(write, { maxLength: 3 }),
  query,
  scorer: fc.constantFrom('BM25STD', 'TFIDF'),
  language: fc.constantFrom('english', 'english', 'german', null),
  above: sometimes(small),
  around: sometimes(small),
  radius: sometimes(fc.nat(16)),
  nearest: sometimes(fc.nat(8)),
});
type Step = typeof step extends fc.Arbitrary<infer T> ? T : never;

const double = (n: number) => Buffer.from(Float64Array.of(n).buffer);

function writesOf(id: number, { a, b, c, n, g, v }: Plain): Line[] {
  const common = { id: `${id}`, a: a?.join(' of '), c: c?.join(', '), g: g === undefined ? g : `${g},0` };
  const hash = { ...common, b: b?.flat().join(' '), n: n?.toString(), v: v === undefined ? v : double(v) };
  const json = { ...common, b: b?.map((text) => text.join(' ')), n, v: v === undefined ? v : [v] };
  return [
    ['HSET', `h${id}`, ...Object.entries(hash).flatMap(([name, value]) => (value ? [name, value] : []))],
    ['JSON.SET', `j${id}`, '$', JSON.stringify(json)],
  ];
}

function argumentsOf({ query: [[clause], more], scorer, language, above, around, radius, nearest }: Step): string[] {
  const range = radius === null ? '' : ` @v:[VECTOR_RANGE ${radius} $v]=>{$YIELD_DISTANCE_AS: far}`;
  const options = [
    more,
    scorer === 'TFIDF' && 'SCORER TFIDF',
    language === null ? 'VERBATIM' : language === 'german' && 'LANGUAGE German',
    above !== null && `FILTER n (${above} +inf`,
    around !== null && `GEOFILTER g ${around} 0 ${2.5 * KM_PER_DEGREE} km`,
    radius !== null && nearest === null && 'SORTBY far',
    'WITHSCORES RETURN 2 far __v_score LIMIT 0 99 DIALECT 2 PARAMS 2 v',
  ];
  const text = `(${clause}${range})${nearest === null ? '' : `=>[KNN ${nearest} @v $v]`}`;
  return [text, ...options.filter(Boolean).join(' ').split(/ +/)];
}

/** Returns the hits in the order of their keys, or else of their distances. */
function scanned(all: Scanned[], { query: [[, match]], scorer, language, above, around, radius, nearest }: Step) {
  const hits = all.flatMap((doc) => {
    const found = match(doc, { all, scorer, language });
    const distance = doc.v! ** 2;
    const isInside = (above === null || doc.n! > above) && (around === null || Math.abs(doc.g! - around) <= 2.5);
    const isNear = (radius === null && nearest === null) || distance <= (radius ?? Infinity);
    if (found === null || !isInside || !isNear) return [];
    const names = [...(nearest === null ? [] : ['__v_score']), ...(radius === null ? [] : ['far'])];
    const score = found.score / (scorer === 'TFIDF' ? penaltyOf(found.words) : 1);
    return { key: doc.key, distance, score, fields: names.flatMap((name) => [name, `${distance}`]) };
  });
  if (radius !== null || nearest !== null) hits.sort((x, y) => x.distance - y.distance);
  return hits.slice(0, nearest ?? Infinity);
}

const addUsearch: ClusterOptions['tamper'] = (ports) => {
  ports.vectors = vectorLibraryLoader(ports.log);
};

for (const nodes of cases([1], [1, 3, 5]))
  scaledTest(`hits, scores and distances are those of a plain scan, on ${nodes}`, () =>
    playSearch({ nodes, tamper: nodes === 5 ? addUsearch : undefined }, async (c) => {
      await c.run(`FT.CREATE h SCHEMA ${FIELDS.join(' ')}`);
      await c.run(`FT.CREATE j ON JSON SCHEMA ${FIELDS.map((field) => `$.${field[0]} AS ${field}`).join(' ')}`);
      const model = new Map<number, Plain>();
      const sample = <T>(arbitrary: fc.Arbitrary<T>, numRuns: number, seed: number) =>
        fc.sample<T>(arbitrary, { numRuns, seed, plugins: [fc.unbiased()] });
      const steps = await sample(step, scaled(30, 100, 1000), SEED + nodes);
      steps[0].writes = await sample(write, 30, SEED);
      let scored = 0;
      for (const one of steps) {
        const lines = one.writes.flatMap(([id, d]) => [`DEL h${id} j${id}`, ...(d === null ? [] : writesOf(id, d))]);
        for (const [id, d] of one.writes) d === null ? model.delete(id) : model.set(id, d);
        const args = argumentsOf(one);
        for (const index of 'hj') {
          const all = [...model]
            .sort(([x], [y]) => x - y)
            .map(([id, d]) => ({ ...d, key: index + id, tokens: tokensOf(d, index === 'j') }));
          const expected = scanned(all, one);
          const [total, ...reply] = (await c.run(...lines.splice(0), [
            'FT.SEARCH',
            index,
            ...args,
            double(0),
          ])) as string[];
          const found = reply.flatMap((key, i) =>
            i % 3 ? [] : { key, score: Number(reply[i + 1]), fields: reply[i + 2] },
          );
          const scores = new Map(found.map(({ key, score }) => [key, score]));
          for (const { key, score } of expected)
            assert.ok(
              Math.abs(scores.get(key)! - score) < 1e-9,
              `${args.join(' ')}: ${key} has ${scores.get(key)}, not ${score}`,
            );
          // The reply's own scores decide the order, because rounding may part two scores that the scan finds equal.
          if (one.radius === null && one.nearest === null)
            expected.sort((x, y) => scores.get(y.key)! - scores.get(x.key)!);
          assert.deepEqual(
            [args, total, found.map(({ key, fields }) => [key, fields])],
            [args, expected.length, expected.map(({ key, fields }) => [key, fields])],
          );
          scored += found.filter(({ score }) => score > 0).length;
        }
      }
      assert.ok(scored > steps.length, `only ${scored} hits had a score`);
    }),
  );
