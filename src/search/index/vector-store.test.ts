// @isolation shared
/**
 * Searches of vectors with the real `usearch`. An exact search must give what a plain scan gives, and a search of an
 * HNSW graph nearly that. The tests run `LocalSearch` on an index without a node, so they can write during a query.
 */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { setImmediate, setTimeout } from 'node:timers/promises';
import { Allowance, Budget } from '../../base/budget.ts';
import { formatDouble } from '../../base/double.ts';
import { NO_ROOM_FOR_QUERIES } from '../../base/errors.ts';
import { vectorLibraryLoader } from '../../platform/vectors/library.ts';
import type { Log } from '../../ports/log.ts';
import type { VectorGraph, VectorLibrary } from '../../ports/vectors.ts';
import { cases, longTest, SEED, scaled, scaledTest, test } from '../../sim/effort.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { METRICS, VECTOR_TYPES, vectorDistance } from '../core/distances.ts';
import { selectionOf } from '../query/hits.ts';
import { LocalSearch } from '../query/local-search.ts';
import { parseRequest } from '../query/request.ts';
import { Doc } from './doc.ts';
import type { Indexer, IndexerDeps } from './indexer.ts';
import { InvertedIndex } from './inverted-index.ts';
import { parseSchema, type Schema } from './schema.ts';

const SILENT: Log = { debug() {}, info() {}, warn() {}, error() {} };
const usearch = vectorLibraryLoader(SILENT)()!;
const NEEDS_USEARCH = { skip: usearch === null && 'usearch is not installed' };
/** A store opens its graph at this many rows. */
const GRAPH_ROWS = 10_000;
/** A doc's number `n` is its id modulo this. */
const CLASSES = 100;

type Found = [key: string, distance: number][];

/** An index with a vector field `v` and a numeric field `n`, and a copy of its vectors for a plain scan. */
class Scene {
  readonly vectors = new Map<number, Float32Array | Float64Array>();
  readonly warnings: string[] = [];
  readonly index: InvertedIndex;
  /** Runs whenever a query yields, which it does as often as it can. */
  onYield = () => {};
  private readonly schema: Schema;

  constructor(t: TestContext, algorithm: string, options: string, library: VectorLibrary | null = usearch) {
    const list = options.split(' ');
    this.schema = parseSchema(['SCHEMA', 'v', 'VECTOR', algorithm, `${list.length}`, ...list, 'n', 'NUMERIC']);
    const log = { ...SILENT, warn: (_: object, message: string) => this.warnings.push(message) };
    this.index = new InvertedIndex(this.schema, { vectors: () => library, log });
    t.after(() => this.index.close());
  }

  get store() {
    return this.index.vectorsOf(this.schema.fields[0]);
  }

  private get space() {
    return this.schema.fields[0].space!;
  }

  /** @param due makes the doc differ from an earlier one with the same vector */
  put(id: number, numbers: Iterable<number> | null, due = 0): void {
    const doc = numbers && new Doc(`${id}`, id, due, 2);
    const vector = new VECTOR_TYPES[this.space.type]([...(numbers ?? [])]);
    doc?.setVectors(this.schema.fields[0], vector.slice());
    doc?.setTerms(this.schema.fields[1], [id % CLASSES]);
    doc === null ? this.vectors.delete(id) : this.vectors.set(id, vector);
    this.index.put(`${id}`, id, doc);
    Array.from(this.index.sweep());
  }

  /** Returns the docs of the first `classes` classes, with the nearest first. */
  scan(numbers: number[], classes = CLASSES): Found {
    const query = new VECTOR_TYPES[this.space.type](numbers);
    const all: Found = [];
    for (const [id, vector] of this.vectors)
      if (id % CLASSES < classes) all.push([`${id}`, vectorDistance(this.space, query, vector)]);
    return all.sort((a, b) => a[1] - b[1] || (a[0] < b[0] ? -1 : 1));
  }

  async search(text: string, numbers: number[]): Promise<Found> {
    const { index, schema } = this;
    const bytes = Buffer.from(new VECTOR_TYPES[this.space.type](numbers).buffer).latin1Slice();
    const options = 'SORTBY d LIMIT 0 99999 DIALECT 2 TIMEOUT 0 PARAMS 2 v'.split(' ');
    const allowance = new Allowance(new Budget(() => NO_ROOM_FOR_QUERIES));
    const request = parseRequest([text, ...options, bytes], schema, allowance);
    let now = 0;
    const endOfTick = (resume: () => void) => {
      this.onYield();
      resume();
    };
    const deps = {
      store: { time: { monotonic: () => (now += 2) }, keys: {} },
      timers: { endOfTick },
      pausedQueries: [],
    };
    const indexer = { index, schema, mustRun() {} } as Indexer;
    const search = new LocalSearch(deps as unknown as IndexerDeps, indexer, request, { isWanted: () => true });
    const { hits } = await search.best(selectionOf(request), null);
    return hits.map(({ key, distance, sortKey }) => [key, (sortKey as number | null) ?? distance]);
  }

  nearest(numbers: number[], count: number, classes = CLASSES, options = ''): Promise<Found> {
    return this.search(`${classes === CLASSES ? '*' : `@n<${classes}`}=>[KNN ${count} @v $v AS d ${options}]`, numbers);
  }

  /** Returns the share of the ten nearest docs that searches find. Each hit must be a present doc, at its distance. */
  async recall(queries: number[][], classes = CLASSES): Promise<number> {
    let right = 0;
    for (const query of queries) {
      const all = this.scan(query, classes);
      const found = await this.nearest(query, 10, classes);
      assert.equal(found.length, 10);
      for (const [key, distance] of found) assert.equal(distance, all.find(([one]) => one === key)?.[1]);
      right += found.filter(([, distance]) => distance <= all[9][1]).length;
    }
    return right / 10 / queries.length;
  }

  async built(): Promise<void> {
    while (this.store.graph!.lag > 0) {
      assert.deepEqual(this.warnings, []);
      await setTimeout(5);
    }
  }
}

const times = <T>(length: number, make: (i: number) => T) => Array.from({ length }, (_, i) => make(i));

/** Returns a source of vectors that lie in clusters, as embeddings do. */
function clustered(random: SeededRandom, dimensions: number): () => number[] {
  const centres = times(40, () => times(dimensions, () => 2 * random.next() - 1));
  return () => centres[random.int(centres.length)].map((x) => x + (random.next() - 0.5) / 2);
}

for (const type of ['FLOAT32', 'FLOAT64'])
  for (const metric of METRICS)
    scaledTest(
      `an exact search gives what a scan gives while docs change: ${type}, ${metric}`,
      NEEDS_USEARCH,
      async (t) => {
        const random = new SeededRandom(SEED);
        const pick = <T>(list: T[]) => list[random.int(list.length)];
        let [calls, writes] = [0, 0];
        const nearest: VectorLibrary['nearest'] = (...args) => {
          calls++;
          return usearch.nearest(...args);
        };
        for (const dimensions of cases([3], [1, 33])) {
          const scene = new Scene(t, 'FLAT', `TYPE ${type} DIM ${dimensions} DISTANCE_METRIC ${metric}`, {
            ...usearch,
            nearest,
          });
          const base = times(dimensions, () => random.next());
          const kinds = [
            () => times(dimensions, () => random.int(3) - 1),
            () => times(dimensions, () => random.next() - 0.5),
            // These differ by about as much as single precision can tell.
            () => base.map((x) => x + random.next() * 1e-7),
          ];
          const scales = [0, 1e-30, 1e-12, 3e-9, 1e-4, 1e4, 1e8, 1e12, 1e30];
          const vector = () => {
            const scale = random.int(5) === 0 ? pick(scales) : 1;
            return pick(kinds)().map((x) => x * scale);
          };
          const size = scaled(150, 600);
          const change = (id = random.int(size)) => {
            const same = scene.vectors.get(id) ?? null;
            scene.put(id, pick([null, same, same, vector(), vector(), vector(), [...vector(), ...vector()]]), ++writes);
          };
          for (let id = 0; id < size; id++) scene.put(id, vector());
          scene.onYield = () => times(10, () => change());
          for (let round = 0; round < scaled(10, 25); round++) {
            const [query, count, classes] = [vector(), pick([1, 3, 20]), pick([CLASSES, 50, 3])];
            const expected = scene.scan(query, classes).slice(0, count);
            assert.deepEqual(await scene.nearest(query, count, classes), expected);
            const all = scene.scan(query, classes);
            const radius = Math.max(0, all[count]?.[1] ?? 0);
            const range = `@n<${classes} @v:[VECTOR_RANGE ${formatDouble(radius)} $v]=>{$YIELD_DISTANCE_AS: d}`;
            assert.deepEqual(
              await scene.search(range, query),
              all.filter(([, distance]) => distance <= radius),
            );
          }
          for (let id = 0; id < size; id++) scene.put(id, null);
          assert.deepEqual([scene.store.size, scene.store.bytes, scene.store.others.docs], [0, 0, []]);
        }
        assert.ok(calls > 0 && writes > 0);
      },
    );

test('the cosine of very short and very long vectors is that of their directions', (t) => {
  const scene = new Scene(t, 'FLAT', 'TYPE FLOAT64 DIM 2 DISTANCE_METRIC COSINE', null);
  for (const length of [2 ** -400, 1, 2 ** 400]) {
    scene.put(1, [3 * length, 4 * length]);
    assert.deepEqual(scene.scan([length, 0]), [['1', 0.4]]);
  }
});

const FAILURE = new Error('the test has broken the graph');
const IDLE: VectorGraph = { change: async () => {}, search: () => Promise.reject(FAILURE), close() {} };
const BROKEN: Record<string, VectorLibrary['openGraph']> = {
  'does not start'() {
    throw FAILURE;
  },
  'fails to add': () => ({ ...IDLE, change: () => Promise.reject(FAILURE) }),
  'fails to search': () => IDLE,
  'fails in its thread': (options) => usearch.openGraph({ ...options, dimensions: 0 }),
};

for (const [how, openGraph] of Object.entries(BROKEN))
  longTest(`searches are exact if the graph ${how}`, NEEDS_USEARCH, async (t) => {
    const scene = new Scene(t, 'HNSW', 'TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2', { ...usearch, openGraph });
    for (let id = 0; id <= GRAPH_ROWS; id++) scene.put(id, [id, 1]);
    while (scene.warnings.length === 0 && !scene.store.hasUsableGraph) await setTimeout(5);
    assert.deepEqual(await scene.nearest([7, 1], 1), [['7', 0]]);
    scene.put(7, null);
    scene.put(8, [7, 2]);
    assert.deepEqual(await scene.nearest([7, 2], 1), [['8', 0]]);
    assert.equal(scene.warnings.length, 1);
    assert.match(scene.warnings[0], /HNSW graph of a vector field has failed/);
  });

longTest(
  'a graph is built anew when most of its rows are gone, and closed when few are left',
  NEEDS_USEARCH,
  async (t) => {
    const graphs: { rows: Set<number>; isOpen: boolean }[] = [];
    const openGraph = (): VectorGraph => {
      const graph = { rows: new Set<number>(), isOpen: true };
      graphs.push(graph);
      return {
        ...IDLE,
        async change(removed, added) {
          for (const id of removed) assert.ok(graph.rows.delete(id));
          for (const id of added) graph.rows.add(id);
        },
        close: () => (graph.isOpen = false),
      };
    };
    const scene = new Scene(t, 'HNSW', 'TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2', { ...usearch, openGraph });
    const resize = async (size: number) => {
      while (scene.vectors.size < size) scene.put(scene.vectors.size, [1]);
      while (scene.vectors.size > size) scene.put(scene.vectors.size - 1, null);
      await setImmediate();
      return graphs.map(({ rows, isOpen }) => (isOpen ? rows.size : 'closed'));
    };
    assert.deepEqual(await resize(44_000), [44_000]);
    assert.deepEqual(await resize(11_000), [11_000]);
    assert.deepEqual(await resize(10_500), ['closed', 10_500]);
    assert.deepEqual(await resize(4000), ['closed', 'closed']);
  },
);

test('a graph outlasts many times more ids than it holds at once', NEEDS_USEARCH, async (t) => {
  const graph = usearch.openGraph({ dimensions: 1, metric: 'L2', links: 16, buildBreadth: 32 });
  t.after(() => graph.close());
  const batch = (n: number) => (n < 0 ? [] : times(8, (i) => 8 * n + i));
  const random = new SeededRandom(SEED);
  await Promise.all(
    times(200, (n) =>
      graph.change(
        batch(n - 2),
        batch(n),
        Float32Array.from(batch(n), () => random.next()),
      ),
    ),
  );
  const { ids } = await graph.search(Float32Array.of(0), 100);
  assert.deepEqual(new Set(ids), new Set([...batch(198), ...batch(199)]));
});

test('graphs share a thread, which outlasts the failure of one and ends with the last', NEEDS_USEARCH, async () => {
  const library = vectorLibraryLoader(SILENT, 1)()!;
  const open = (dimensions: number) => library.openGraph({ dimensions, metric: 'L2', links: 16, buildBreadth: 32 });
  const first = open(1);
  const oneThread = library.threadBytes();
  const [second, broken] = [open(1), open(0)];
  try {
    assert.ok(oneThread > 0 && library.threadBytes() === oneThread);
    await assert.rejects(broken.change([], [3], Float32Array.of(1)));
    await Promise.all([first.change([], [1], Float32Array.of(1)), second.change([], [2], Float32Array.of(1))]);
    assert.deepEqual((await first.search(Float32Array.of(0), 5)).ids, [1]);
    const waiting = first.search(Float32Array.of(0), 5);
    first.close();
    await assert.rejects(waiting, /closed/);
    assert.deepEqual((await second.search(Float32Array.of(0), 5)).ids, [2]);
  } finally {
    for (const graph of [first, second, broken]) graph.close();
  }
  assert.equal(library.threadBytes(), 0);
});

longTest(
  'a graph finds the nearest docs, with filters and after all docs have been replaced',
  NEEDS_USEARCH,
  async (t) => {
    const random = new SeededRandom(SEED);
    let vector = clustered(random, 16);
    let searches = 0;
    const openGraph: VectorLibrary['openGraph'] = (options) => {
      const graph = usearch.openGraph(options);
      const search = graph.search.bind(graph);
      graph.search = (query, count) => {
        searches++;
        return search(query, count);
      };
      return graph;
    };
    const options = 'TYPE FLOAT32 DIM 16 DISTANCE_METRIC COSINE';
    const scene = new Scene(t, 'HNSW', options, { ...usearch, openGraph });
    const mustFind = async (least: number, usesGraph: boolean, classes = CLASSES) => {
      searches = 0;
      const recall = await scene.recall(times(10, vector), classes);
      assert.ok(recall >= least, `the recall is ${recall} among ${classes} classes`);
      assert.equal(searches > 0, usesGraph);
    };
    for (let id = 0; id < GRAPH_ROWS; id++) scene.put(id, vector());
    assert.equal(scene.store.hasUsableGraph, false);
    await mustFind(1, false);
    await scene.built();
    await mustFind(0.95, true);
    await mustFind(0.95, true, 50);
    await mustFind(0.95, true, 12);
    await mustFind(1, false, 5);
    searches = 0;
    const query = vector();
    assert.deepEqual(await scene.nearest(query, 10, 50, 'HYBRID_POLICY ADHOC_BF'), scene.scan(query, 50).slice(0, 10));
    assert.equal(searches, 0);

    // The graph has not heard of these changes when the search begins.
    for (let id = 0; id < 20; id++) {
      const fresh = times(16, () => random.next());
      scene.put(id, fresh);
      assert.deepEqual(await scene.nearest(fresh, 1), [[`${id}`, 0]]);
      scene.put(id, null);
      assert.notEqual((await scene.nearest(fresh, 1))[0][0], `${id}`);
    }

    // A search sees the docs as they were at its start.
    const before = await scene.nearest(query, 10);
    const running = scene.nearest(query, 10);
    for (const [i, [key]] of before.entries()) scene.put(+key, [null, vector(), scene.vectors.get(+key)!][i % 3], 1);
    assert.deepEqual(await running, before);

    // As in a cache, the oldest docs give way to new ones about other subjects.
    for (let id = 0; id < 2 * GRAPH_ROWS; id++) {
      if (id % GRAPH_ROWS === 0) vector = clustered(random, 16);
      scene.put(id, null);
      scene.put(id + GRAPH_ROWS, vector());
      if (id % 500 === 499) await scene.built();
      if (id % 5000 === 4999) await mustFind(0.95, true);
    }
  },
);
