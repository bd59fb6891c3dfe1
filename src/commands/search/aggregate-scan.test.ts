// @isolation simulated
/**
 * Compares random aggregations with a plain scan of the documents. The scan follows Redis's documentation, and where
 * that leaves an order open, it keeps the order of keys.
 */
import assert from 'node:assert/strict';
import { formatDouble } from '../../base/double.ts';
import { cases, SEED, scaled, scaledTest } from '../../sim/effort.ts';
import { playSearch, SearchClient } from '../../sim/scenes/search-client.ts';
import type { Reply } from '../../sim/world/client.ts';
import { SeededRandom } from '../../sim/world/random.ts';

/** Undefined is a missing value, and null is `NULL`. A function stands for a random value, and checks the reply's. */
type Cell = number | string | undefined | null | Cell[] | ((reply: Reply) => void);
type Row = Record<string, Cell>;
type Word = string | Buffer;

const FIELDS = { n: 'NUMERIC', m: 'NUMERIC SORTABLE', t: 'TAG', w: 'TEXT', v: 'VECTOR FLAT 6' };
const SPACE = 'TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2';
const floats = (n: number) => Buffer.from(new Float32Array([n]).buffer);
const sum = (numbers: number[]) => numbers.reduce((a, b) => a + b, 0);
const isNumber = (cell: Cell) => typeof cell === 'number';
const mean = (numbers: number[]) => sum(numbers) / numbers.length;

/** A missing value comes last in both directions. `NULL` is the least value, and NaN the greatest number. */
function compare(a: Cell, b: Cell, isDescending: boolean): number {
  if (a === b || Object.is(a, b)) return 0;
  if (a === undefined || b === undefined) return a === undefined ? 1 : -1;
  const isLess = a === null || (b !== null && (Number.isNaN(b) || a < b));
  return isLess !== isDescending ? -1 : 1;
}

/** Builds a random command, and applies each of its steps to plain rows. */
class Scan {
  readonly words: Word[] = [];
  rows: Row[];
  /** The properties that the reply shows. */
  shown = new Set<string>();
  /** The properties that steps may use. Rounded results are not among them, since ties would be a matter of luck. */
  private numbers = ['n', 'm'];
  private texts = ['t', 'w'];
  private names = 0;
  private readonly random: SeededRandom;

  constructor(random: SeededRandom, documents: Row[]) {
    this.random = random;
    this.rows = documents.map((document) => ({ ...document }));
  }

  query(scores: ReadonlyMap<Cell, number>): void {
    const [low, center, size] = [this.random.int(6) - 3, this.random.int(9), this.random.int(12)];
    const [text, matches] = this.pick<[string, (row: Row) => boolean]>([
      ['*', () => true],
      [`@n:[${low} inf]`, ({ n }) => (n as number) >= low],
      ['-@t:{red}', ({ t }) => t !== 'red' && t !== 'Red'],
      ['@w:tea', ({ w }) => String(w).includes('tea')],
    ]);
    const kind = this.random.int(4);
    this.rows = this.rows.filter(matches);
    if (kind > 1) this.words.push(text);
    else {
      this.rows = this.rows.filter(({ v }) => v !== undefined);
      this.define('d', this.numbers, ({ v }) => ((v as number) - center) ** 2);
      const range = `@v:[VECTOR_RANGE ${size} $v]=>{$YIELD_DISTANCE_AS: d} ${text.replace('*', '')}`;
      this.words.push(kind === 0 ? range : `(${text})=>[KNN ${size} @v $v AS d]`, 'PARAMS', '2', 'v', floats(center));
      if (kind === 0) this.rows = this.rows.filter(({ d }) => (d as number) <= size);
      else this.rows = this.rows.sort((a, b) => compare(a['d'], b['d'], false)).slice(0, size);
    }
    this.say('DIALECT 2');
    if (text !== '@w:tea' || kind === 0) return;
    this.say('ADDSCORES');
    this.define('__score', [], ({ __key }) => scores.get(__key));
  }

  load(isJson: boolean): void {
    for (const name of ['__key', 'n', 't', 'x'].filter(() => this.random.int(3) === 0)) {
      this.say(name === 'x' ? `LOAD 3 ${isJson ? '$.x' : 'x'} AS x` : `LOAD 1 @${name}`);
      this.shown.add(name);
      if (name !== 'n') this.texts.push(name);
    }
  }

  steps(): void {
    // Redis joins all `SORTBY`s and `LIMIT`s between two `GROUPBY`s, which `aggregate-steps.test.ts` checks.
    let last = '';
    let hasPage = false;
    for (let left = this.random.int(6); left > 0; left--) {
      const step = this.pick(['apply', 'filter', 'group', 'sort', 'limit'] as const);
      const isPage = step === 'sort' || step === 'limit';
      if (isPage && hasPage && !(step === 'sort' && last === 'sort')) continue;
      this[step]();
      hasPage = step !== 'group' && (hasPage || isPage);
      if (isPage) last = step;
    }
  }

  private apply(): void {
    const name = this.newName();
    const kind = this.random.int(3);
    const a = this.use(kind === 0 ? this.texts : this.numbers);
    const b = kind === 1 ? this.use(this.numbers) : a;
    const [text, compute] = (
      [
        [`upper(@${a})`, (x: string | null) => x?.toUpperCase() ?? null],
        [`@${a}*2-@${b}`, (x: number, y: number) => x * 2 - y],
        [`floor(@${a}/2)`, (x: number) => Math.floor(x / 2)],
      ] as [string, (x: Cell, y: Cell) => Cell][]
    )[kind];
    this.say(`APPLY ${text} AS ${name}`);
    const isKnown = (row: Row) => (kind === 0 ? row[a] !== undefined : isNumber(row[a]) && isNumber(row[b]));
    this.define(name, kind === 0 ? this.texts : this.numbers, (row) =>
      isKnown(row) ? compute(row[a], row[b]) : undefined,
    );
  }

  private filter(): void {
    const [n, t, least] = [this.use(this.numbers), this.use(this.texts), this.random.int(5) - 2];
    const [text, holds] = this.pick<[string, (row: Row) => boolean]>([
      [`@${n}>${least}||@${t}=='red'`, (row) => (isNumber(row[n]) && row[n] > least) || row[t] === 'red'],
      [
        `exists(@${t})&&@${n}<=${least + 3}`,
        (row) => typeof row[t] === 'string' && (row[n] === null || (row[n] as number) <= least + 3),
      ],
    ]);
    this.say(`FILTER ${text}`);
    this.rows = this.rows.filter(holds);
  }

  private group(): void {
    const [text, number] = [this.use(this.texts), this.use(this.numbers)];
    const keys = this.pick([[], [text], [text], [number], [text, number]]);
    this.say(['GROUPBY', keys.length, ...keys.map((key) => `@${key}`)].join(' '));
    const groups = new Map<string, Row[]>();
    for (const row of this.rows) {
      const id = keys.map((key) => String(row[key] ?? null)).join();
      groups.set(id, [...(groups.get(id) ?? []), row]);
    }
    const [numbers, texts] = [keys.filter((key) => key === number), keys.filter((key) => key === text)];
    const reductions = this.reducers(numbers, texts).map(([call, kind, reduce]) => {
      const [name, [reducer, ...args]] = [this.newName(), call.split(' ')];
      this.say(['REDUCE', reducer, args.length, ...args, 'AS', name].join(' '));
      kind.push(name);
      return { name, reduce };
    });
    this.rows = [...groups.values()].map((rows) =>
      Object.fromEntries([
        ...keys.map((key) => [key, rows[0][key] ?? null]),
        ...reductions.map((r) => [r.name, r.reduce(rows)]),
      ]),
    );
    [this.numbers, this.texts] = [numbers, texts];
    this.shown = new Set([...keys, ...reductions.map(({ name }) => name)]);
  }

  /** Returns some reducers, each with the list of properties that its result joins. */
  private reducers(numbers: string[], texts: string[]) {
    const [n, t, quarters] = [this.use(this.numbers), this.use(this.texts), this.random.int(5)];
    const ns = (rows: Row[]) => rows.map((row) => row[n]).filter(isNumber);
    const ordered = (rows: Row[]) =>
      ns(rows)
        .filter((x) => !Number.isNaN(x))
        .sort((a, b) => compare(a, b, false));
    const ts = (rows: Row[]) => rows.map((row) => row[t] as string).filter((text) => text !== undefined);
    const deviation = (all: number[]) => Math.sqrt(sum(all.map((x) => (x - mean(all)) ** 2)) / (all.length - 1));
    const isSample = (all: string[]) => (reply: Reply) => {
      assert.equal((reply as string[]).length, Math.min(2, all.length));
      for (const value of reply as string[]) assert.ok(all.includes(value) && all.splice(all.indexOf(value), 1));
    };
    type Choice = [call: string, kind: string[], reduce: (rows: Row[]) => Cell];
    const ofText: Choice[] = [
      [`FIRST_VALUE @${t}`, texts, (rows) => rows[0][t] ?? null],
      [
        `FIRST_VALUE @${t} BY @${n} DESC`,
        texts,
        (rows) => [...rows].sort((a, b) => compare(a[n] ?? undefined, b[n] ?? undefined, true))[0][t] ?? null,
      ],
    ];
    const ofNumber: Choice[] = [
      ['COUNT', numbers, (rows) => rows.length],
      [`COUNT_DISTINCT @${t}`, numbers, (rows) => new Set(ts(rows).filter((text) => text !== null)).size],
      [`COUNT_DISTINCTISH @${n}`, numbers, (rows) => new Set(ns(rows)).size],
      [`SUM @${n}`, numbers, (rows) => (ns(rows).length === 0 ? Number.NaN : sum(ns(rows)))],
      [`MIN @${n}`, numbers, (rows) => ordered(rows)[0] ?? Infinity],
      [`MAX @${n}`, numbers, (rows) => ordered(rows).at(-1) ?? -Infinity],
      [
        `QUANTILE @${n} ${quarters / 4}`,
        numbers,
        (rows) => ordered(rows).find((_, i, all) => (i + 1) * 4 >= quarters * all.length) ?? Number.NaN,
      ],
    ];
    const final: Choice[] = [
      [`AVG @${n}`, [], (rows) => mean(ns(rows))],
      [`STDDEV @${n}`, [], (rows) => (ns(rows).length < 2 ? 0 : deviation(ns(rows)))],
      [`TOLIST @${t}`, [], (rows) => [...new Set(ts(rows))]],
      [`RANDOM_SAMPLE @${t} 2`, [], (rows) => isSample(ts(rows))],
    ];
    return [ofText, ofNumber, ofNumber, final].map((choices) => this.pick(choices));
  }

  private sort(): void {
    const keys = [this.numbers, this.texts]
      .slice(this.random.int(2))
      .map((kind) => ({ name: this.use(kind), isDescending: this.random.int(2) === 0 }));
    const max = this.pick([1, 5, 100]);
    const list = keys.map(({ name, isDescending }) => `@${name} ${isDescending ? 'DESC' : 'ASC'}`);
    this.say(`SORTBY ${2 * keys.length} ${list.join(' ')} MAX ${max}`);
    for (const { name, isDescending } of keys.reverse())
      this.rows.sort((a, b) => compare(a[name], b[name], isDescending));
    this.rows = this.rows.slice(0, max);
  }

  private limit(): void {
    const [offset, count] = [this.random.int(3), this.pick([0, 2, 7, 20, 100])];
    this.say(`LIMIT ${offset} ${count}`);
    this.rows = this.rows.slice(offset, offset + count);
  }

  private define(name: string, kind: string[], compute: (row: Row) => Cell): void {
    for (const row of this.rows) row[name] = compute(row);
    kind.push(name);
    this.shown.add(name);
  }

  /** Picks a property. A field of the schema is loaded by its use. */
  private use(kind: string[]): string {
    const name = this.pick(kind);
    this.shown.add(name);
    return name;
  }

  private newName(): string {
    return `p${this.names++}`;
  }

  private pick<T>(list: readonly T[]): T {
    return list[this.random.int(list.length)];
  }

  private say(line: string): void {
    this.words.push(...line.split(' '));
  }
}

function checkRow(reply: Reply[], row: Row, shown: ReadonlySet<string>): void {
  const names = reply.filter((_, i) => i % 2 === 0 && reply[i + 1] !== null);
  assert.deepEqual([...names].sort(), [...shown].filter((name) => (row[name] ?? null) !== null).sort());
  for (let i = 0; i < reply.length; i += 2) {
    const [actual, expected] = [reply[i + 1], row[reply[i] as string]];
    if (typeof expected === 'function') expected(actual);
    else if (typeof expected !== 'number') assert.deepEqual(actual, expected ?? null);
    else if (!Number.isFinite(expected)) assert.equal(actual, formatDouble(expected));
    else assert.ok(Math.abs(Number(actual) - expected) < 1e-9 * (1 + Math.abs(expected)), `${actual} != ${expected}`);
  }
}

async function readRows(c: SearchClient, command: Word[], batch: number): Promise<Reply[]> {
  if (batch === 0) return ((await c.run(command)) as Reply[]).slice(1);
  const rows: Reply[] = [];
  for (let next = [...command, 'WITHCURSOR', 'COUNT', String(batch)]; ;) {
    const [[, ...some], id] = (await c.run(next)) as [Reply[], number];
    rows.push(...some);
    assert.ok(id === 0 ? some.length <= batch : some.length === batch);
    if (id === 0) return rows;
    next = ['FT.CURSOR', 'READ', 'i', String(id)];
  }
}

function randomDocument(random: SeededRandom): Row {
  const pick = (words: string) => words.split(',')[random.int(words.split(',').length)];
  // Quarters add up without rounding.
  const all = { n: random.int(40) / 4 - 4, m: random.int(4), v: random.int(9), t: pick('red,Red,blue,grey') };
  const texts = { w: pick('tea,Green tea,tea tea cake,cake'), x: pick('one,two,') };
  return Object.fromEntries(Object.entries({ ...all, ...texts }).filter(([name]) => name === 'm' || random.int(6) > 0));
}

function writeOf(key: string, { v, ...rest }: Row, isJson: boolean): Word[] {
  if (isJson) return ['JSON.SET', key, '$', JSON.stringify({ ...rest, v: v === undefined ? v : [v] })];
  return [
    'HSET',
    key,
    ...Object.entries(rest).flat().map(String),
    ...(v === undefined ? [] : ['v', floats(Number(v))]),
  ];
}

for (const nodes of cases([1], [3, 5]))
  for (const type of ['HASH', 'JSON'])
    scaledTest(`aggregations of ${type} keys on ${nodes} give what a scan gives`, () =>
      playSearch({ nodes, seed: SEED }, async (c, cluster) => {
        const random = new SeededRandom(SEED + 10 * nodes + type.charCodeAt(0));
        const isJson = type === 'JSON';
        const fields = Object.entries(FIELDS).map(([name, rest]) => `${isJson ? `$.${name} AS ` : ''}${name} ${rest}`);
        await c.run(`FT.CREATE i ON ${type} SCHEMA ${fields.join(' ')} ${SPACE}`);
        const clients = cluster.machines.map((machine) => new SearchClient(cluster, machine));
        const documents = new Map<string, Row>();
        for (let round = 0; round < scaled(1, 3); round++) {
          for (let i = 0; i < 30; i++) {
            const [key, document] = [`k${random.int(50)}`, randomDocument(random)];
            await c.run(`DEL ${key}`, writeOf(key, document, isJson));
            documents.set(key, { ...document, __key: key });
          }
          const inOrder = [...documents.keys()].sort().map((key) => documents.get(key)!);
          const hits = (await c.run('FT.SEARCH i @w:tea WITHSCORES NOCONTENT LIMIT 0 99')) as string[];
          const scores = new Map(hits.map((key, i) => [key, Number(hits[i + 1])]));
          for (let i = 0; i < 50; i++) {
            const scan = new Scan(random, inOrder);
            scan.query(scores);
            scan.load(isJson);
            scan.steps();
            const rows = await readRows(clients[i % nodes], ['FT.AGGREGATE', 'i', ...scan.words], i % 4 ? 0 : 7);
            try {
              assert.equal(rows.length, scan.rows.length);
              for (const [at, row] of scan.rows.entries()) checkRow(rows[at] as Reply[], row, scan.shown);
            } catch (cause) {
              throw new Error(`${scan.words.join(' ')}: ${cause}`, { cause });
            }
          }
        }
        for (const { server } of cluster.machines) assert.equal(server!.searches.answers.rowMemory.usedBytes, 0);
      }),
    );
