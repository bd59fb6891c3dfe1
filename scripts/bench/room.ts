/** The memory and the disk that keys take at a member of three, which holds them all; and the memory in a Redis. */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { info, Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { operate } from './processes.ts';
import { endServer, startProcesses, startServer } from './servers.ts';
import { machine, markdown, type Row, thousands } from './table.ts';

const DEPTH = 200;
/** Time for the third copies to arrive, in ms. */
const SETTLE_MS = 3000;

const KINDS: [what: string, write: (i: number) => string[]][] = [
  ['a counter', (i) => ['INCR', `count:${i}`]],
  ['a string of 100 bytes', (i) => ['SET', `key:${i}`, 'x'.repeat(100)]],
  ['a string of 1,000 bytes with a TTL', (i) => ['SET', `session:${i}`, 'x'.repeat(1000), 'EX', '86400']],
  ['a hash of 4 short fields', (i) => `HSET user:${i} name ada age 36 city ulm mail ada@example.org`.split(' ')],
  ['an element of 100 bytes in a long list', () => ['RPUSH', 'list', 'x'.repeat(100)]],
  ['a member of a large sorted set', (i) => ['ZADD', 'board', String(i), `member:${i}`]],
];

/** In bytes. */
async function inGramme(fill: (port: number) => Promise<void>): Promise<{ memory: number; disk: number }> {
  const cluster = await startProcesses(3);
  try {
    const [member] = cluster.nodes;
    await fill(member.port);
    await sleep(SETTLE_MS);
    const memory = Number((await member.info('dynamo')).get('resident_bytes'));
    await operate([member.port], () => [['DEBUG', 'RELOAD']], 1, 1);
    await member.terminate();
    return { memory, disk: statSync(join(member.directory, 'data.db')).size };
  } finally {
    await cluster.stop();
  }
}

async function inRedis(fill: (port: number) => Promise<void>): Promise<number> {
  const started = await startServer('redis', 'no');
  const client = await Pipeline.connect(started.server.port);
  const used = async () => Number((await info(client, 'memory')).get('used_memory'));
  const empty = await used();
  await fill(started.server.port);
  const bytes = (await used()) - empty;
  client.close();
  await endServer(started);
  return bytes;
}

export async function roomTable(count = 100_000): Promise<string> {
  const rows: Row[] = [];
  for (const [what, write] of KINDS) {
    const fill = (port: number) => operate([port], (i) => [write(i)], count, DEPTH);
    const { memory, disk } = await inGramme(fill);
    rows.push([what, ...[memory, disk, await inRedis(fill)].map((bytes) => thousands(bytes / count))]);
  }
  const head = ['bytes for', 'in memory', 'on disk', 'in the memory of Redis'];
  return markdown(rows, [`${machine()}; ${thousands(count)} of each, with their names`], head);
}
