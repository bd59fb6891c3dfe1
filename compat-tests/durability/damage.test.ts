// @isolation shared
/**
 * Damaged files: a server never starts on them as if nothing were missing. It names the files that it sets aside, and
 * keeps them on disk. A damaged row is an error for its own key only.
 */

import assert from 'node:assert/strict';
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { cases, longTest, scaledTest, test } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { info, sendAll, text } from '../harness/pipeline.ts';
import { type Scope, shared } from '../harness/scope.ts';
import { eventually } from '../harness/waiting.ts';
import { journalWith } from './journal-files.ts';
import { embedOn, pipelineTo, refusalOn, startOn } from './on-disk.ts';

const KEYS = 1000;
const BATCH_KEYS = 100;
const contentOf = (i: number) => `<value of key:${i}>${String.fromCharCode(97 + (i % 26)).repeat(60)}`;

/**
 * Under `appendfsync always`, each command here becomes one batch. Concurrent writes would be batched by their timing,
 * so the middle key could be in the last batch.
 */
async function write(server: TestNode): Promise<void> {
  for (let first = 0; first < KEYS; first += BATCH_KEYS) {
    const pairs = Array.from({ length: BATCH_KEYS }, (_, i) => [`key:${first + i}`, contentOf(first + i)]);
    assert.equal(await server.call('MSET', ...pairs.flat()), 'OK');
  }
}

/** A directory with all data in the journal: a backup from before the first fold. */
const journalOnly = shared(async (scope) => {
  // A fold begins 2 s after the first write. If it has come before the backup, the directory is made again.
  return eventually(async () => {
    const server = await embedOn(scope, temporaryDirectory(scope), { appendfsync: 'always' });
    const copy = join(temporaryDirectory(scope), 'copy');
    await write(server);
    assert.equal(await server.call('DYNAMO', 'BACKUP', copy), 'OK');
    await server.terminate();
    assert.ok(readFileSync(journalWith(copy)).includes(contentOf(7)), 'the journal holds what was written');
    return copy;
  });
});

/** A directory with all data in rows. */
const rowsOnly = shared(async (scope) => {
  const directory = temporaryDirectory(scope);
  const server = await embedOn(scope, directory);
  await write(server);
  assert.equal(await server.call('DEBUG', 'RELOAD'), 'OK');
  await server.terminate();
  return directory;
});

async function copyOf(scope: Scope, original: () => Promise<string>): Promise<string> {
  const copy = temporaryDirectory(scope);
  cpSync(await original(), copy, { recursive: true });
  return copy;
}

function flip(file: string, at: number, bytes = 1): Buffer {
  const content = readFileSync(file);
  for (let i = 0; i < bytes; i++) content[at + i] ^= 0xff;
  writeFileSync(file, content);
  return content;
}

/** Checks that the damaged file was set aside. Its first page may differ: opening the file can change the header. */
function isSame(aside: Buffer, damaged: Buffer): void {
  assert.equal(aside.length, damaged.length);
  assert.ok(aside.subarray(4096).equals(damaged.subarray(4096)), 'the file that was set aside is the damaged one');
}

/** Checks that the damaged file is kept under the name in the server's refusal, and returns that name. */
function wasSetAside(output: string, directory: string, name: string, damaged: Buffer): string {
  const told = new RegExp(`${name} is damaged .*set aside as (${name}\\.damaged-[\\w.-]+)`).exec(output);
  assert.ok(told, output);
  assert.ok(!existsSync(join(directory, name)));
  isSame(readFileSync(join(directory, told[1])), damaged);
  return told[1];
}

for (const [what, at] of cases<[string, (file: Buffer) => number]>(
  [['in the middle of a batch', (file: Buffer) => file.indexOf(contentOf(KEYS / 2)) + 5]],
  [
    ['in the first checksum', () => 1],
    ['in the first length', () => 12],
    ['at the end of the last batch', (file: Buffer) => file.indexOf(contentOf(KEYS - 1)) + 40],
  ],
)) {
  scaledTest(`the journal with bytes flipped ${what}`, async (t) => {
    const directory = await copyOf(t, journalOnly);
    const file = journalWith(directory);
    const place = at(readFileSync(file));
    assert.ok(place > 0);
    const damaged = flip(file, place, 2);
    // A restart must not hide the damage.
    for (let starts = 0; starts < 2; starts++) {
      const server = await embedOn(t, directory);
      await assert.rejects(server.call('GET', 'key:0'), /DATALOSS .*the journal (is damaged|has lost its end)/);
      await server.terminate();
    }
    const [aside] = readdirSync(directory).filter((name) => name.includes('.damaged-'));
    assert.ok(readFileSync(join(directory, aside)).equals(damaged));
  });
}

longTest('data.db with a damaged header', async (t) => {
  const directory = await copyOf(t, rowsOnly);
  const damaged = flip(join(directory, 'data.db'), 0, 16);
  wasSetAside(await refusalOn(t, directory), directory, 'data.db', damaged);
});

longTest('data.db that was cut short', async (t) => {
  const directory = await copyOf(t, rowsOnly);
  const file = join(directory, 'data.db');
  const content = readFileSync(file);
  const damaged = content.subarray(0, Math.floor(content.length / 2 / 4096) * 4096);
  writeFileSync(file, damaged);
  const server = await embedOn(t, directory).catch((error) => String(error));
  if (typeof server === 'string') {
    t.diagnostic('the server refuses to start');
    wasSetAside(server, directory, 'data.db', damaged);
    return;
  }
  // the missing half is only noticed later: each key then has its value or gives an error
  t.diagnostic('the server starts');
  let errors = 0;
  await sendAll(
    server.port,
    Array(KEYS).keys(),
    (i) => ['GET', `key:${i}`],
    (i, value) => {
      if (value?.startsWith('-')) errors++;
      else assert.equal(value, contentOf(i), `key:${i}`);
    },
  );
  assert.ok(errors > 0, 'half of the file is gone and no key says so');
  await eventually(() => assert.match(server.readLog(), /damaged|malformed|SQLITE_CORRUPT/));
});

test('data.db with damaged rows: errors for their keys, and right values for the others', async (t) => {
  const directory = await copyOf(t, rowsOnly);
  const file = join(directory, 'data.db');
  const content = readFileSync(file);
  const damaged = [3, 77, 500, KEYS - 1];
  for (const i of damaged) {
    assert.ok(content.includes(contentOf(i)));
    // one bit, somewhere in the value; a page that was split keeps old copies of its rows in its free space
    for (let place = content.indexOf(contentOf(i)); place >= 0; place = content.indexOf(contentOf(i), place + 1))
      content[place + 12 + (i % 40)] ^= 1 << (i % 8);
  }
  writeFileSync(file, content);

  const server = await embedOn(t, directory);
  for (const round of ['at first', 'again']) {
    await sendAll(
      server.port,
      Array(KEYS).keys(),
      (i) => ['GET', `key:${i}`],
      (i, value) => {
        if (damaged.includes(i)) assert.match(String(value), /^-\w+ /, `damaged key:${i} ${round}: ${value}`);
        else assert.equal(value, contentOf(i), `key:${i} ${round}`);
      },
    );
  }
  const client = await pipelineTo(t, server);
  // a write that depends on the lost value fails; one that does not may heal the key
  assert.match(await client.call('APPEND', 'key:3', 'x'), /^-\w+ /);
  // a script that has failed while it waited for a key leaves the connection no right to internal commands
  assert.match(await client.call('EVAL', 'return redis.call("get", KEYS[1])', '1', 'key:3'), /^-\w+ /);
  assert.match(await client.call('exec|body'), /^-ERR unknown command/);
  assert.match(await client.call('DBSIZE'), /^:\d+/);
  assert.ok(Number((await info(client, 'dynamo')).get('keys_damaged')) > 0);
  await server.terminate();
  for (const i of damaged) assert.ok(server.readLog().includes(`"key:${i}"`), `the log names key:${i}`);

  // a restart changes nothing
  const again = await embedOn(t, directory);
  const reader = await pipelineTo(t, again);
  for (const i of damaged) assert.match(await reader.call('GET', `key:${i}`), /^-\w+ /);
  assert.equal(text(await reader.call('GET', 'key:4')), contentOf(4));
  await again.terminate();
});

longTest('after a kill, a journal with damage in its middle does not pass for a shorter one', async (t) => {
  const directory = temporaryDirectory(t);
  const server = await startOn(t, directory, { appendfsync: 'always' });
  await write(server);
  await server.kill();
  const file = journalWith(directory, contentOf(500));
  const content = readFileSync(file);
  const place = content.indexOf(contentOf(500));
  assert.ok(place > 0);
  flip(file, place + 5);
  const lost = await lostKeys(t, directory);
  assert.ok(lost === 'refused' || lost === 'told', `${lost} acknowledged keys are gone, and nobody said so`);
});

/**
 * The result of a start on damaged files: `refused`, `told` (reported, or nothing lost), or the number of missing keys.
 */
async function lostKeys(t: Scope, directory: string): Promise<number | 'refused' | 'told'> {
  const server = await embedOn(t, directory).catch(() => null);
  if (server === null) {
    assert.ok(readdirSync(directory).some((name) => name.includes('.damaged-')));
    return 'refused';
  }
  let lost = 0;
  await sendAll(
    server.port,
    Array(KEYS).keys(),
    (i) => ['GET', `key:${i}`],
    (i, value) => {
      if (value !== contentOf(i)) lost++;
    },
  );
  await server.terminate();
  return /damaged|checksum/.test(server.readLog()) || lost === 0 ? 'told' : lost;
}

longTest('a missing lock, log or shared memory file is no damage', async (t) => {
  const directory = await copyOf(t, rowsOnly);
  for (const name of readdirSync(directory)) {
    if (/-(wal|shm)$|lock$/.test(name)) rmSync(join(directory, name));
  }
  const server = await embedOn(t, directory);
  const client = await pipelineTo(t, server);
  assert.equal(await client.call('DBSIZE'), `:${KEYS}\r\n`);
  await server.terminate();
});
