/**
 * More data than memory: the processor time of the whole server, and the bytes that it reads, for each operation.
 * Strings are measured beside Kvrocks where that is installed.
 *
 * The time includes the later write to `data.db`. A read goes to another thread and back, and its command runs twice,
 * because the first run finds that the key is not in memory. A write goes to the journal and to `data.db`, and reads
 * the value that it replaces. Kvrocks only appends, while SQLite changes pages all over the file.
 */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { bytesRead, type Operation, operate, processorUs } from './processes.ts';
import { endServer, isInstalled, KVROCKS, type Started, startKvrocks, startServer } from './servers.ts';
import { machine, markdown, type Row, thousands } from './table.ts';

const VALUE_BYTES = [100, 1000, 4000];
/** There is this many times as much data as memory. */
const TIMES_MEMORY = 12;
const LEAST_MEMORY_MB = 4;
const CONNECTIONS = 50;
const DEPTH = 16;
const ITEMS_A_COMMAND = 1000;
/** A server rests when it takes less than this in half a second, in µs. */
const RESTING_US = 20_000;
const DEBUG = ['--enable-debug-command', 'yes'];

/** How to fill a collection, and a command on one of its items. */
const COLLECTIONS: [add: string, item: (i: number) => string[], one: string][] = [
  ['HSET hash', (i) => [`field:${i}`, `value:${i}`], 'HGET hash field:7'],
  ['ZADD zset', (i) => [`${i}`, `member:${i}`], 'ZSCORE zset member:7'],
  ['RPUSH list', (i) => [`element:${i}`], 'LPUSH list first'],
];

interface Cost {
  us: number;
  kb: number;
}

const ask = ({ server }: Started, line: string) => operate([server.port], () => [line.split(' ')], 1, 1);

async function costOf({ server }: Started, count: number, work: () => Promise<void>): Promise<Cost> {
  const { pid } = server.child;
  const [us, bytes] = [processorUs(pid), bytesRead(pid)];
  await work();
  return { us: (processorUs(pid) - us) / count, kb: (bytesRead(pid) - bytes) / count / 1000 };
}

/** Waits until everything is in its final place on disk. */
async function settle(started: Started, command: string): Promise<void> {
  await ask(started, command);
  while ((await costOf(started, 1, () => sleep(500))).us > RESTING_US);
}

/** The costs of new keys, of reads, and of writes to keys that exist. */
async function stringCosts(started: Started, flush: string, keys: number, bytes: number): Promise<Cost[]> {
  const ports = Array<number>(CONNECTIONS).fill(started.server.port);
  const value = 'x'.repeat(bytes);
  const any = () => `key:${Math.floor(Math.random() * keys)}`;
  const measure = (operation: Operation, count: number, writes: boolean) =>
    costOf(started, count, async () => {
      await operate(ports, operation, count, DEPTH);
      if (writes) await settle(started, flush);
    });
  const get = () => measure(() => [['GET', any()]], keys / 2, false);
  const added = await measure((i) => [['SET', `key:${i}`, value]], keys, true);
  await get();
  return [added, await get(), await measure(() => [['SET', any(), value]], keys / 5, true)];
}

const cells = ({ us, kb }: Cost) => `${thousands(us)} us, ${kb.toFixed(1)} KB`;

async function stringRows(keys: number, bytes: number): Promise<Row[]> {
  const mb = Math.max(LEAST_MEMORY_MB, Math.round((keys * bytes) / TIMES_MEMORY / 2 ** 20));
  const gramme = await startServer('gramme', 'everysec', undefined, '--maxmemory', `${mb}mb`, ...DEBUG);
  const ours = await stringCosts(gramme, 'DEBUG RELOAD', keys, bytes);
  await gramme.server.terminate();
  const times = statSync(join(gramme.directory, 'data.db')).size / keys / bytes;
  await endServer(gramme);
  const kvrocks = isInstalled(KVROCKS) ? await startKvrocks(mb) : null;
  const theirs = kvrocks && (await stringCosts(kvrocks, 'FLUSHMEMTABLE', keys, bytes));
  if (kvrocks !== null) await endServer(kvrocks);
  const of = `${thousands(bytes)} bytes`;
  const rows = ['`SET` of a new key', '`GET`', '`SET` of an old key'].map((name, i) => [
    `${of}: ${name}`,
    cells(ours[i]),
    ...(theirs === null ? ['', ''] : [cells(theirs[i]), (theirs[i].us / ours[i].us).toFixed(2)]),
  ]);
  return [...rows, [`${of}: \`data.db\`, times the values`, times.toFixed(2), '', '']];
}

async function collectionRows(items: number): Promise<Row[]> {
  const gramme = await startServer('gramme', 'everysec', undefined, ...DEBUG);
  const rows: Row[] = [];
  for (const [add, item, one] of COLLECTIONS) {
    const some = (n: number) => Array.from({ length: ITEMS_A_COMMAND }, (_, i) => item(n * ITEMS_A_COMMAND + i));
    await operate([gramme.server.port], (n) => [[...add.split(' '), ...some(n).flat()]], items / ITEMS_A_COMMAND, 1);
    await settle(gramme, 'DEBUG RELOAD');
    const before = bytesRead(gramme.server.child.pid);
    const began = performance.now();
    await ask(gramme, one);
    const [ms, kb] = [performance.now() - began, (bytesRead(gramme.server.child.pid) - before) / 1000];
    const name = `the first \`${one.split(' ')[0]}\` on ${thousands(items)} items`;
    rows.push([name, `${thousands(ms)} ms in all, ${thousands(kb)} KB`, '', '']);
  }
  await endServer(gramme);
  return rows;
}

export async function coldTable(keys = 100_000): Promise<string> {
  const rows: Row[] = [];
  for (const bytes of VALUE_BYTES) rows.push(...(await stringRows(keys, bytes)));
  rows.push(...(await collectionRows(10 * keys)));
  const how = `${thousands(keys)} keys, up to ${TIMES_MEMORY} times the memory; ${CONNECTIONS} connections with ${DEPTH} under way; no compression`;
  return markdown(rows, [`${machine()}; ${how}`], ['', 'Gramme', 'Kvrocks', 'ratio']);
}
