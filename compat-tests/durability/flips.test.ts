// @isolation shared
/**
 * One bit flips, anywhere in any file of a server that was stopped. It then refuses to start and says why, or each
 * command gives the right reply or an error that names the damage.
 */

import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { effort, longTest, SEED } from '../../src/sim/effort.ts';
import { SeededRandom } from '../../src/sim/world/random.ts';
import { freshDirectory, removeDirectory, temporaryDirectory } from '../harness/directories.ts';
import { ManualScope, shared } from '../harness/scope.ts';
import { embedOn, pipelineTo } from './on-disk.ts';

/** How many bits are flipped in a file, one at a time: this many times its share. */
const FLIPS = effort(60, 600);
const PAGE_BYTES = 4096;
const FAR = '4000000000000';
const LIBRARY = "#!lua name=kept\nredis.register_function('answer', function() return 42 end)";

const range = (n: number) => Array.from({ length: n }, (_, i) => i);
const inRows: string[][] = [
  ['FUNCTION', 'LOAD', LIBRARY],
  ...range(150).map((i) => ['SET', `string:${i}`, `value ${i}`, ...(i % 3 === 0 ? ['PXAT', FAR] : [])]),
  ...range(10).map((i) => ['HSET', `hash:${i}`, 'a', `${i}`, 'b', 'two']),
  ['RPUSH', 'list', ...range(600).map((i) => `element ${i}`)],
  ['SETRANGE', 'parts', '20000', 'the end'],
  ['INCRBY', 'counter', '7'],
  ['SELECT', '3'],
  ['SET', 'elsewhere', 'three'],
  ['SWAPDB', '3', '5'],
  ['SELECT', '0'],
];
const inJournal: string[][] = [
  ['INCR', 'counter'],
  ['DEL', 'string:1'],
  ['SAVE'],
  ['SET', 'long', 'x'.repeat(140_000)],
  ['SAVE'],
  ['HSET', 'hash:0', 'c', 'later'],
  ['SET', 'string:2', 'later'],
  ['SET', 'new', 'later'],
];
const reads: string[][] = [
  ...range(150).flatMap((i) => ['GET', 'PEXPIRETIME'].map((name) => [name, `string:${i}`])),
  ...range(10).map((i) => ['HGETALL', `hash:${i}`]),
  ...['parts', 'counter', 'long', 'new', 'missing', 'elsewhere'].map((key) => ['GET', key]),
  ['LRANGE', 'list', '0', '-1'],
  ['FCALL', 'answer', '0'],
  ['DBSIZE'],
  ['KEYS', '*'],
  ['SELECT', '5'],
  ['GET', 'elsewhere'],
  ['DBSIZE'],
];

async function run(dir: string, commands: readonly string[][]): Promise<string[]> {
  const scope = new ManualScope();
  try {
    const client = await pipelineTo(scope, await embedOn(scope, dir));
    const replies = await Promise.all(commands.map((words) => client.call(...words)));
    return replies.map((reply, i) => (commands[i][0] === 'KEYS' ? reply.split('\r\n').sort().join(' ').trim() : reply));
  } finally {
    await scope.end();
  }
}

async function withCopy<T>(original: string, use: (dir: string) => Promise<T>): Promise<T> {
  const dir = freshDirectory();
  cpSync(original, dir, { recursive: true, filter: (file) => !file.endsWith('reserve') });
  return use(dir).finally(() => removeDirectory(dir));
}

/** Most bytes are values or unused. The beginning of a page says where the others are. */
function placeIn(bytes: Buffer, random: SeededRandom): number {
  // Most of the journal is obsolete, or is the long value.
  const recent = bytes.indexOf('later');
  if (recent > 0 && random.next() < 0.5) return recent - 60 + random.int(200);
  if (random.next() < 0.25) return random.int(Math.ceil(bytes.length / PAGE_BYTES)) * PAGE_BYTES + random.int(32);
  for (;;) {
    const at = random.int(bytes.length);
    if (bytes[at] !== 0) return at;
  }
}

/** The undamaged directory, and its replies to `reads`. */
const sound = shared(async (scope) => {
  const original = temporaryDirectory(scope);
  const replies = await run(original, [...inRows, ['DEBUG', 'RELOAD'], ...inJournal]);
  assert.deepEqual(
    replies.filter((reply) => reply.startsWith('-')),
    [],
  );
  return { original, right: await withCopy(original, (dir) => run(dir, reads)) };
});

for (const [what, file, share] of [
  ['the rows', /^data\.db$/, 1.5],
  ['the journal', /^journal-/, 1],
  ['the named values', /^node\.db$/, 1],
] as const)
  longTest(`a flipped bit in ${what} never gives wrong data`, async (t) => {
    const { original, right } = await sound();
    const names = readdirSync(original).filter((x) => file.test(x) && statSync(join(original, x)).size > 0);
    const random = new SeededRandom(SEED);
    const outcomes = { refused: 0, errors: 0, harmless: 0 };
    const wrong: string[] = [];
    for (let n = 0; n < FLIPS * share; n++)
      await withCopy(original, async (dir) => {
        const name = names[n % names.length];
        const bytes = readFileSync(join(dir, name));
        const [at, bit] = [placeIn(bytes, random), 1 << random.int(8)];
        bytes[at] ^= bit;
        writeFileSync(join(dir, name), bytes);
        const replies = await run(dir, reads).catch((error: Error) => error.message);
        if (typeof replies === 'string') {
          outcomes.refused++;
          if (!replies.includes(name)) wrong.push(`bit ${bit} at ${at}: ${replies}`);
          return;
        }
        const differ = range(reads.length).filter((i) => replies[i] !== right[i]);
        outcomes[differ.length > 0 ? 'errors' : 'harmless']++;
        const i = differ.find((k) => !/-IOERR.*damaged|^-DATALOSS .*the journal/s.test(replies[k]));
        if (i !== undefined) wrong.push(`bit ${bit} at ${at}: ${reads[i].join(' ')} gives ${replies[i].slice(0, 100)}`);
      });
    t.diagnostic(JSON.stringify(outcomes));
    assert.deepEqual(wrong, []);
    assert.ok(outcomes.refused + outcomes.errors > 0, 'some flip was noticed');
  });
