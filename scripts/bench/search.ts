/** What an index costs at one node: memory, time for each write and at a start, and queries among many documents. */
import { Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { type Operation, operate, processorUs } from './processes.ts';
import { endServer, startServer } from './servers.ts';
import { machine, markdown, median, type Row, thousands } from './table.ts';

const DEPTH = 500;
const DIMENSIONS = 384;
const QUERY_ROUNDS = 9;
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
    const rows: Row[] = [
      ['first answer after `FT.CREATE`', `${thousands((await untilIndexed()).ms)} ms`],
      ['memory of the index for each hash', await bytesEach(port, 'i', count)],
      [`a tag with ${MATCHES} matches`, await queryTime(port, MATCHES, 'i', '@tag:{t7}')],
      [
        `a range with ${MATCHES} matches, sorted`,
        await queryTime(port, MATCHES, 'i', `@n:[1 ${MATCHES}]`, 'SORTBY', 'n'),
      ],
      ['all hashes, sorted', await queryTime(port, count, 'i', '*', 'SORTBY', 'n')],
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

async function vectorRows(count: number): Promise<Row[]> {
  const started = await startServer('gramme', 'everysec');
  try {
    const { port } = started.server;
    const vector = () => Buffer.from(new Float32Array(DIMENSIONS).map(Math.random).buffer);
    await call(
      port,
      ...`FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM ${DIMENSIONS} DISTANCE_METRIC COSINE`.split(' '),
    );
    const client = await Pipeline.connect(port);
    for (let i = 0; i < count; i++) {
      client.send(['HSET', `doc:${i}`, 'v', vector()], () => {});
      await client.room(DEPTH);
    }
    await client.drained();
    client.close();
    const knn = ['*=>[KNN 10 @v $v]', 'PARAMS', '2', 'v', vector(), 'DIALECT', '2'];
    return [
      [`memory of the index for a vector of ${DIMENSIONS} floats`, await bytesEach(port, 'i', count)],
      [`\`KNN 10\` among ${thousands(count)} of them`, await queryTime(port, 10, 'i', ...knn)],
    ];
  } finally {
    await endServer(started);
  }
}

export async function searchTable(count = 250_000): Promise<string> {
  const rows = [...(await hashRows(count)), ...(await vectorRows(count / 10))];
  const note = `${machine()}; ${thousands(count)} hashes with a tag, a number and three words; writes in processor time of the main thread; memory as \`FT.INFO\` estimates it`;
  return markdown(rows, [note], ['search at one node', '']);
}
