// @isolation shared
/** A takeover reads what Redis would read with the same directives. A real Redis confirms each expectation. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import type { Directives } from '../../src/embed/api.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import type { EmbeddedServer, ProcessNode } from '../harness/node.ts';
import { noReference, startReference } from '../harness/releases.ts';
import { startNode } from '../harness/start.ts';
import { commands, directoryWith, type Files, snapshot } from './redis-file-bytes.ts';

const REFUSED = 'refused';
const [AOF, RDB] = [{ appendonly: true }, { appendonly: false, save: '' }];
const forgiving = (bytes: number) => ({ ...AOF, 'aof-load-corrupt-tail-max-size': bytes });
const zeros = (n: number) => '\0'.repeat(n);
const [A, B] = [commands('SET a v'), commands('SET b v')];
const DUMP = snapshot(['dump']);
const WRONG_SUM = `${DUMP.slice(0, -8)}12345678`;

/** Returns a folder with these append-only files. The first is the base. */
function folder(...texts: string[]): Files {
  const lines = texts.map((_, i) => `file ${i}.aof seq ${i || 1} type ${i === 0 ? 'b' : 'i'}\n`);
  const files = Object.fromEntries(texts.map((text, i) => [`appendonlydir/${i}.aof`, text]));
  return { ...files, 'appendonlydir/appendonly.aof.manifest': lines.join('') };
}

const HALF_UPGRADED = 'file appendonly.aof seq 1 type b\n';

const CASES: Record<string, [Files, Directives, keys: string]> = {
  'a snapshot without persistence': [{ 'dump.rdb': DUMP, ...folder(A) }, RDB, 'dump'],
  'only append-only files, with appendonly no': [folder(A), { appendonly: false }, ''],
  'only a snapshot, with appendonly yes': [{ 'dump.rdb': DUMP }, AOF, ''],
  'the files of another appendfilename': [folder(A), { ...AOF, appendfilename: 'other.aof' }, ''],
  'a single file that is named like a snapshot': [{ 'a.rdb': DUMP + A }, { ...AOF, appendfilename: 'a.rdb' }, 'a,dump'],
  'an empty single file': [{ log: '' }, { ...AOF, appendfilename: 'log' }, ''],
  'an upgrade that broke off': [
    { 'appendonly.aof': A, 'appendonlydir/appendonly.aof.manifest': HALF_UPGRADED },
    AOF,
    'a',
  ],
  'an empty dbfilename': [{ 'dump.rdb': DUMP }, { ...RDB, dbfilename: '' }, ''],
  'commands behind a snapshot': [{ 'dump.rdb': DUMP + A }, RDB, 'dump'],
  'commands in place of a snapshot': [{ 'dump.rdb': A }, RDB, REFUSED],
  'a wrong checksum': [{ 'dump.rdb': WRONG_SUM }, RDB, REFUSED],
  'a wrong checksum, with rdbchecksum no': [{ 'dump.rdb': WRONG_SUM }, { ...RDB, rdbchecksum: false }, 'dump'],
  'a base with a wrong checksum, with rdbchecksum no': [folder(WRONG_SUM, A), { ...AOF, rdbchecksum: false }, 'a,dump'],
  'a cut checksum, with rdbchecksum no': [{ 'dump.rdb': DUMP.slice(0, -1) }, { ...RDB, rdbchecksum: false }, REFUSED],
  'a damaged end': [folder(A, B + zeros(20)), AOF, REFUSED],
  'a damaged end below the limit': [folder(A, B + zeros(20)), forgiving(21), 'a,b'],
  'a damaged end at the limit': [folder(A, B + zeros(20)), forgiving(20), REFUSED],
  'a damaged end, with aof-load-truncated no': [
    folder(A, `${B}junk`),
    { ...forgiving(9), 'aof-load-truncated': false },
    'a,b',
  ],
  'a cut end, with aof-load-truncated no': [
    folder(A, `${B}*3\r\n`),
    { ...forgiving(99), 'aof-load-truncated': false },
    REFUSED,
  ],
  'a last file of zeros': [folder(A, zeros(20)), forgiving(99), 'a'],
  'a damaged end of an earlier file': [folder(A + zeros(20), B), forgiving(99), REFUSED],
  'commands behind the damage': [folder(DUMP, `${A}junk\r\n${B}`), forgiving(99), 'a,dump'],
  'damage in a transaction': [folder(A, commands('MULTI', 'SET b v') + zeros(5)), forgiving(6), 'a'],
  'zeros from the end of a value on': [folder(A, B.slice(0, -2) + zeros(20)), forgiving(19), 'a,b'],
  'a cut annotation, with aof-load-truncated no': [
    folder(A, `${B}#TS:1`),
    { ...AOF, 'aof-load-truncated': false },
    'a,b',
  ],
};

async function keysOf(starting: Promise<EmbeddedServer | ProcessNode>, refusal: RegExp): Promise<string> {
  const node = await starting.catch((error: Error) => assert.match(error.message, refusal));
  if (node === undefined) return REFUSED;
  const keys = (await node.call('KEYS', '*')) as string[];
  await node.terminate();
  return keys.sort().join();
}

test('a takeover obeys the directives that say what Redis reads', async (t) => {
  for (const [name, [files, directives, keys]] of Object.entries(CASES)) {
    const starting = startNode(t, {
      directives: { ...directives, dir: directoryWith(files), 'cluster-partitions': 4 },
    });
    assert.equal(await keysOf(starting, /can't be taken over/), keys, name);
  }
});

longTest('Redis reads the same', { skip: noReference }, async (t) => {
  for (const [name, [files, directives, keys]] of Object.entries(CASES)) {
    const starting = startReference(t, { directives, directory: directoryWith(files) });
    assert.equal(await keysOf(starting, /Bad file format|Unexpected (end|EOF)|Fatal error|RDB CRC error/), keys, name);
  }
});

test('a server without persistence reads the snapshot at each start, and writes no file', async (t) => {
  const dir = directoryWith({ 'dump.rdb': DUMP });
  for (const directives of [RDB, RDB, { engine: 'memory' }] as const) {
    const node = await startNode(t, { directives: { ...directives, dir, 'cluster-partitions': 4 } });
    assert.deepEqual(await node.call('KEYS', '*'), ['dump']);
    await node.call('SET', 'later', 'v');
    await node.terminate();
    assert.deepEqual(fs.readdirSync(dir), ['dump.rdb']);
  }
});

test('a server without persistence does not start with a part of the data', async (t) => {
  const dir = directoryWith({ 'a.aof': commands('SET a v', 'LPUSH a x') });
  const starting = startNode(t, { directives: { ...RDB, dir, 'preload-file': 'aof:a.aof' } });
  await assert.rejects(starting, /1 of its keys or commands have failed/);
});
