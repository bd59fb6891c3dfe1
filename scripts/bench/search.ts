/**
 * What an index costs at one node: memory, time for each write and at a start, and queries among many documents.
 *
 * The time of a query is a median, as one client sees it. The rows on vectors use a second server and the cosine
 * distance. The vectors resemble embeddings: they have 384 dimensions, but only 24 degrees of freedom. The last row
 * searches a graph of `usearch` in this process, with the same `M` and `EF_CONSTRUCTION`, but with the library's
 * default breadth of search. The two graphs take turns.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { requireUsearch } from '../../src/platform/vectors/usearch.ts';
import { GRAPH_DEFAULTS } from '../../src/search/index/graph-feed.ts';
import { SeededRandom } from '../../src/sim/world/random.ts';
import { type Operation, operate, processorUs } from './processes.ts';
import { endServer, startServer } from './servers.ts';
import { machine, markdown, median, middleRound, type Row, thousands } from './table.ts';

const DEPTH = 500;
const DIMENSIONS = 384;
const QUERY_ROUNDS = 9;
/** The vectors have this many degrees of freedom. */
const FREEDOM = 24;
const VECTOR_QUERIES = 300;
/** The server's graph and the library's take turns for this many rounds of all queries. */
const GRAPH_ROUNDS = 3;
/** The number of vectors, as a share of the number of hashes. */
const VECTORS_SHARE = 0.4;
/** A graph is used before it has its last vectors. Adding them takes at most this share of the time so far. */
const LAST_VECTORS_SHARE = 0.1;
const POLL_MS = 500;
const RETRIES = 3;
/** So many documents have the same tag. */
const MATCHES = 100;

async function call(port: number, ...args: (string | Buffer)[]): Promise<{ ms: number; reply: string }> {
  const client = await Pipeline.connect(port);
  const began = performance.now();
  let reply = await client.call(...args);
  // on a slow machine, building takes longer than one query waits
  for (let i = 0; i < RETRIES && reply.startsWith('-TRYAGAIN'); i++) reply = await client.call(...args);
  const ms = performance.now() - began;
  client.close();
  if (reply.startsWith('-')) throw new Error(`${args[0]} was answered ${reply}`);
  return { ms, reply };
}

async function queryTime(port: number, total: number, ...args: (string | Buffer)[]): Promise<string> {
  const times: number[] = [];
  for (let i = 0; i < QUERY_ROUNDS; i++) {
    const { ms, reply } = await call(port, 'FT.SEARCH', ...args);
    if (reply.split('\r\n')[1] !== `:${total}`) throw new Error(`${args[1]} has not ${total} matches`);
    times.push(ms);
  }
  return `${median(times).toFixed(1)} ms`;
}

async function groupTime(port: number): Promise<string> {
  const times: number[] = [];
  for (let i = 0; i < QUERY_ROUNDS; i++)
    times.push((await call(port, ...'FT.AGGREGATE i * GROUPBY 1 @tag REDUCE COUNT 0'.split(' '))).ms);
  return `${median(times).toFixed(1)} ms`;
}

async function bytesEach(port: number, index: string, count: number): Promise<string> {
  const { reply } = await call(port, 'FT.INFO', index);
  return `${thousands((Number(/total_index_memory_sz_mb\s+\S+\s+(\S+)/.exec(reply)![1]) * 2 ** 20) / count)} bytes`;
}

async function hashRows(count: number): Promise<Row[]> {
  let started = await startServer('gramme', 'everysec');
  try {
    const { port } = started.server;
    const { pid } = started.server.child;
    const write =
      (prefix: string, from = 0): Operation =>
      (i) => [
        [
          'HSET',
          prefix + i,
          'tag',
          `t${i % (count / MATCHES)}`,
          'n',
          `${from + i}`,
          'text',
          `a${i % 97} b${i % 1009} c`,
        ],
      ];
    const untilIndexed = (at = port) => call(at, 'FT.SEARCH', 'i', '@tag:{t7}');
    const writeTime = async (prefix: string, after?: () => Promise<unknown>) => {
      const before = processorUs(pid, 'main');
      await operate([port], write(prefix, count), count / 5, DEPTH);
      await after?.();
      return `${((processorUs(pid, 'main') - before) / (count / 5)).toFixed(1)} µs`;
    };
    await operate([port], write('doc:'), count, DEPTH);
    await writeTime('other:');
    await call(port, 'SAVE');
    const plain = await writeTime('other:');
    await call(port, ...'FT.CREATE i PREFIX 1 doc: SCHEMA tag TAG n NUMERIC text TEXT'.split(' '));
    const built = await untilIndexed();
    // A new index goes on to sort its terms in the background, which slows queries for about half as long again.
    await sleep(built.ms);
    const rows: Row[] = [
      ['first answer after `FT.CREATE`', `${thousands(built.ms)} ms`],
      ['memory of the index for each hash', await bytesEach(port, 'i', count)],
      [`a tag with ${MATCHES} matches`, await queryTime(port, MATCHES, 'i', '@tag:{t7}')],
      [
        `a range with ${MATCHES} matches, sorted`,
        await queryTime(port, MATCHES, 'i', `@n:[1 ${MATCHES}]`, 'SORTBY', 'n'),
      ],
      ['a word in 1 of 97 hashes, ranked', await queryTime(port, Math.floor((count + 96) / 97), 'i', 'a0')],
      ['all hashes, sorted', await queryTime(port, count, 'i', '*', 'SORTBY', 'n')],
      [`all hashes, counted in ${thousands(count / MATCHES)} groups`, await groupTime(port)],
      ['`HSET` while there is no index', plain],
      ['`HSET` of a key outside of the index', await writeTime('other:')],
      ['`HSET` of a key in the index', await writeTime('doc:', untilIndexed)],
    ];
    await started.server.terminate();
    started = await startServer('gramme', 'everysec', started.directory);
    return [...rows, ['first answer after a start', `${thousands((await untilIndexed(started.server.port)).ms)} ms`]];
  } finally {
    await endServer(started);
  }
}

/**
 * Makes vectors that resemble embeddings, which have far fewer degrees of freedom than dimensions. Among uniformly
 * random vectors all are about equally far apart, and no graph helps.
 */
function embeddings(): () => Float32Array {
  const random = new SeededRandom(1);
  const noise = (length: number) => new Float32Array(length).map(() => random.next() - 0.5);
  const axes = Array.from({ length: FREEDOM }, () => noise(DIMENSIONS));
  return () => {
    const vector = noise(DIMENSIONS).map((x) => x / 10);
    for (const [k, weight] of noise(FREEDOM).entries())
      for (let i = 0; i < DIMENSIONS; i++) vector[i] += weight * axes[k][i];
    return vector;
  };
}

/** The median time of a search, and the keys that each query has found. */
interface Timed {
  ms: number;
  found: string[][];
}

async function timed(queries: Float32Array[], search: (query: Float32Array) => Promise<string[]> | string[]) {
  const [times, found]: [number[], string[][]] = [[], []];
  for (const query of queries) {
    const began = performance.now();
    found.push(await search(query));
    times.push(performance.now() - began);
  }
  return { ms: median(times), found };
}

function withRecall({ ms, found }: Timed, exact: string[][]): string {
  const right = found.flatMap((keys, i) => keys.filter((key) => exact[i].includes(key))).length;
  return `${ms.toFixed(2)} ms at a recall of ${(right / exact.flat().length).toFixed(2)}`;
}

/** Builds a graph with `usearch` in this process, with Gramme's options. Returns a function that searches it. */
function libraryAlone(vectors: Float32Array[]): (query: Float32Array) => string[] {
  const options = { connectivity: GRAPH_DEFAULTS.M, expansion_add: GRAPH_DEFAULTS.EF_CONSTRUCTION };
  const graph = new (requireUsearch().Index)({
    ...options,
    dimensions: DIMENSIONS,
    metric: 'cos',
    quantization: 'f32',
  });
  for (const [i, vector] of vectors.entries()) graph.add(BigUint64Array.of(BigInt(i)), vector, 1);
  return (query) => Array.from(graph.search(query, 10, 1).keys, (key) => `doc:${key}`);
}

async function vectorRows(count: number): Promise<Row[]> {
  const started = await startServer('gramme', 'everysec');
  try {
    const { port } = started.server;
    const next = embeddings();
    const [vectors, queries] = [count, VECTOR_QUERIES].map((length) => Array.from({ length }, next));
    const field = `6 TYPE FLOAT32 DIM ${DIMENSIONS} DISTANCE_METRIC COSINE`;
    const client = await Pipeline.connect(port);
    const knn = (index: string) => async (query: Float32Array) => {
      const params = ['PARAMS', '2', 'v', Buffer.from(query.buffer), 'DIALECT', '2', 'NOCONTENT'];
      return (await client.call('FT.SEARCH', index, '*=>[KNN 10 @v $v]', ...params)).match(/doc:\d+/g)!;
    };
    for (const [i, vector] of vectors.entries()) {
      client.send(['HSET', `doc:${i}`, 'v', Buffer.from(vector.buffer)], () => {});
      await client.room(DEPTH);
    }
    await client.drained();
    await call(port, ...`FT.CREATE flat SCHEMA v VECTOR FLAT ${field}`.split(' '));
    const flatBytes = await bytesEach(port, 'flat', count);
    const exact = await timed(queries, knn('flat'));
    await call(port, 'FT.DROPINDEX', 'flat');

    const began = performance.now();
    await call(port, ...`FT.CREATE graph SCHEMA v VECTOR HNSW ${field}`.split(' '));
    await call(port, 'FT.INFO', 'graph');
    // The library builds its own graph meanwhile, on another core.
    const alone = libraryAlone(vectors);
    while ((await call(port, 'FT.INFO', 'graph')).reply.includes('being built')) await sleep(POLL_MS);
    await sleep((performance.now() - began) * LAST_VECTORS_SHARE);
    const [ours, theirs]: Timed[][] = [[], []];
    for (let round = 0; round < GRAPH_ROUNDS; round++) {
      ours.push(await timed(queries, knn('graph')));
      theirs.push(await timed(queries, alone));
    }
    const [graph, library] = middleRound(ours, theirs, ({ ms }) => 1 / ms);
    client.close();
    return [
      [`memory of a \`FLAT\` index for a vector of ${DIMENSIONS} floats`, flatBytes],
      ['the same with `HNSW`', await bytesEach(port, 'graph', count)],
      [`\`KNN 10\` among ${thousands(count)} of them, \`FLAT\``, `${exact.ms.toFixed(1)} ms`],
      ['the same with `HNSW`', withRecall(graph, exact.found)],
      ['the same by `usearch` alone, without a server', withRecall(library, exact.found)],
    ];
  } finally {
    await endServer(started);
  }
}

export async function searchTable(count = 250_000): Promise<string> {
  const rows = [...(await hashRows(count)), ...(await vectorRows(count * VECTORS_SHARE))];
  const note = `${machine()}; ${thousands(count)} hashes with a tag, a number and three words; writes in processor time of the main thread; memory as \`FT.INFO\` estimates it`;
  return markdown(rows, [note], ['search at one node', '']);
}
