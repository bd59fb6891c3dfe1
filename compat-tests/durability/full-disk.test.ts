// @isolation shared
/**
 * A full disk: the server refuses writes with an error that says so, answers reads, loses nothing that it acknowledged,
 * and takes writes again when there is room. The disk is a small tmpfs. The tests are skipped if mounting it is not
 * permitted.
 */

import assert from 'node:assert/strict';
import { existsSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { laterTest, longTest, test, tiers } from '../../src/sim/effort.ts';
import { varied } from '../../src/sim/world/random.ts';
import type { TestNode } from '../harness/node.ts';
import { info, Pipeline, sendAll } from '../harness/pipeline.ts';
import { Prng } from '../harness/prng.ts';
import type { Scope } from '../harness/scope.ts';
import { DEADLINE_MS, eventually, sleep } from '../harness/waiting.ts';
import { embedOn, launchOn, pipelineTo, startOn, stopCleanly } from './on-disk.ts';
import { noSmallDisk, smallDisk } from './small-disk.ts';

const DISK_MB = 96;
const SMALL_DISK_MB = 60;
/** Data is written to the journal, to rows and to the logs of both, so it takes four times its size. */
const BALLAST_MB = 84;
const VALUE = 'v'.repeat(1000);
const DEPTH = 50;
const ALWAYS = { appendfsync: 'always' };
const skip = noSmallDisk;

/** Scatters the keys over the pages of the rows. */
const random = new Prng(varied(1));

/** Writes unique keys until the server refuses them. Resolves with the acknowledged keys and the error. */
async function fill(server: TestNode, acknowledged: Set<string>): Promise<string> {
  let refusal = '';
  for (const end = Date.now() + DEADLINE_MS; refusal === '' && Date.now() < end;) {
    const client = await Pipeline.connect(server.port);
    while (refusal === '' && !client.closed) {
      await client.room(DEPTH);
      const key = `key:${random.int(2 ** 31)}:${acknowledged.size}`;
      client.send(['SET', key, VALUE + key], (reply) => {
        if (reply === '+OK\r\n') acknowledged.add(key);
        else if (reply !== null) refusal = reply;
      });
    }
    await client.drained();
    client.close();
    // clients that waited for the failed batch have lost their connections, and ask again
    if (refusal === '') await sleep(20);
  }
  return refusal;
}

async function allThere(server: TestNode, acknowledged: Set<string>): Promise<void> {
  const wrong: string[] = [];
  await sendAll(
    server.port,
    acknowledged,
    (key) => ['GET', key],
    (key, value) => {
      if (value !== VALUE + key) wrong.push(`${key}: ${value?.slice(0, 60)}`);
    },
  );
  assert.deepEqual(wrong.slice(0, 5), [], `${wrong.length} of ${acknowledged.size} acknowledged writes`);
}

/** Each attempt has a new connection, because the server closes those that wait for a batch that has failed. */
function writesAgain(server: TestNode): Promise<void> {
  return eventually(async () => {
    const client = await Pipeline.connect(server.port);
    assert.equal(await client.call('SET', 'again', 'yes').finally(() => client.close()), '+OK\r\n');
  });
}

/** Makes a disk that a file of ballast has nearly filled. */
function nearlyFull(scope: Scope): { directory: string; ballast: string } {
  const disk = smallDisk(scope, DISK_MB);
  const ballast = join(disk, 'ballast');
  writeFileSync(ballast, Buffer.alloc(BALLAST_MB * 1024 * 1024));
  return { directory: join(disk, 'data'), ballast };
}

test('a disk fills up under `always`', { skip }, async (t) => {
  const { directory, ballast } = nearlyFull(t);
  const server = await embedOn(t, directory, ALWAYS);
  const acknowledged = new Set<string>();
  const refusal = await fill(server, acknowledged);
  assert.match(refusal, /^-MISCONF /);
  assert.ok(acknowledged.size > 1000, `only ${acknowledged.size} writes fitted`);
  t.diagnostic(`${acknowledged.size} writes before the disk was full`);

  // Reads give right values, and other writes get an error.
  await allThere(server, acknowledged);
  const client = await pipelineTo(t, server);
  // Commands that free memory are accepted: at once, or when the failed batch has been written with the reserve.
  await eventually(async () => assert.equal(await client.call('DEL', 'key'), ':0\r\n'));
  assert.match(await client.call('INCR', 'counter'), /^-MISCONF /);
  assert.equal(await client.call('GET', 'counter'), '$-1\r\n');
  assert.equal(await client.call('PING'), '+PONG\r\n');
  assert.equal((await info(client, 'persistence')).get('aof_last_write_status'), 'err');

  rmSync(ballast);
  await writesAgain(server);
  await allThere(server, acknowledged);
  await server.terminate();
  const again = await embedOn(t, directory, ALWAYS);
  await allThere(again, acknowledged);
  assert.equal(await again.call('GET', 'again'), 'yes');
});

longTest('a server is killed while its disk is full', { skip }, async (t) => {
  const { directory, ballast } = nearlyFull(t);
  const server = await startOn(t, directory, ALWAYS);
  const acknowledged = new Set<string>();
  assert.match(await fill(server, acknowledged), /^-MISCONF /);
  await server.kill();

  // With no room at all it either starts or says why it can't, and loses nothing.
  const cramped = await launchOn(t, directory, ALWAYS);
  const serves = await cramped.ready().then(Boolean, () => false);
  t.diagnostic(`started on a full disk: ${serves ? 'it serves' : 'it has ended'}`);
  if (serves) await allThere(cramped, acknowledged);
  else assert.match((await cramped.child.exited()).output, /full|SQLITE_FULL|SQLITE_IOERR|ENOSPC/i);
  await cramped.kill();

  rmSync(ballast);
  await server.restart();
  await allThere(server, acknowledged);
  await writesAgain(server);
  await stopCleanly(server);
});

longTest(
  'a disk fills up under `everysec`: kill -9 loses nothing, the server starts again, and FLUSHALL frees the disk',
  { skip },
  async (t) => {
    const disk = smallDisk(t, SMALL_DISK_MB);
    const directory = join(disk, 'data');
    const server = await startOn(t, directory);
    await eventually(() => assert.ok(existsSync(join(directory, 'reserve')), 'there is no reserve'));
    const acknowledged = new Set<string>();
    assert.match(await fill(server, acknowledged), /^-MISCONF /);
    // Replies precede the journal's writes by a moment. This form of WAITAOF only reports whether they are on disk.
    await eventually(async () => assert.deepEqual(await server.call('WAITAOF', 0, 0, 0), [1, 0]));

    await server.restart();
    const client = await pipelineTo(t, server);
    await allThere(server, acknowledged);
    // A start gives back more or less room, by how far the checkpoints had got. Without a reserve it takes no writes.
    if (existsSync(join(directory, 'reserve'))) assert.match(await fill(server, acknowledged), /^-MISCONF /);
    assert.match(await client.call('SET', 'one', 'more'), /^-MISCONF /);
    assert.equal(await client.call('FLUSHALL'), '+OK\r\n');
    await writesAgain(server);
    // Overwriting the same few megabytes again and again must not fill the disk with the journal.
    for (let i = 0; i < 60_000; i++) {
      await client.room(DEPTH);
      client.send(['SET', `key:${i % 1000}`, VALUE + VALUE], (reply) =>
        assert.match(String(reply), /^(\+OK|-MISCONF)/),
      );
    }
    await client.drained();
    await writesAgain(server);

    // The disk is full again when the server shuts down.
    assert.throws(() => writeFileSync(join(disk, 'ballast'), Buffer.alloc(SMALL_DISK_MB * 1024 * 1024)), /ENOSPC/);
    await stopCleanly(server);
  },
);

longTest('deleting a fifth of the keys ends a full disk, although other changes wait for room', { skip }, async (t) => {
  const disk = smallDisk(t, 6 * SMALL_DISK_MB);
  const server = await startOn(t, join(disk, 'data'));
  const keys = Array.from({ length: 1800 }, (_, i) => `key:${i}`);
  for (const key of keys) await server.call('SET', key, VALUE.repeat(100));
  // A reload makes a checkpoint, so that only the next write waits for one.
  await server.call('DEBUG', 'RELOAD');
  await server.call('SET', 'latest', 'kept');
  // A clean stop removes the write-ahead logs. A running server would give up their room, and so never be full.
  await stopCleanly(server);
  leaveFree(disk, 512 * 1024);
  await server.restart();
  await eventually(() => assert.rejects(server.call('SET', 'one', 'more'), { message: /^MISCONF/ }));
  assert.equal(await server.call('DEL', ...keys.splice(0, 400)), 400);
  await writesAgain(server);
  assert.equal(await server.call('EXISTS', 'latest', ...keys), keys.length + 1);
});

/** Fills the disk with a file, until only this many bytes are free. */
function leaveFree(disk: string, bytes: number): void {
  const { bavail, bsize } = statfsSync(disk);
  writeFileSync(join(disk, 'ballast'), Buffer.alloc(bavail * bsize - bytes));
}

for (const removal of tiers([], [['FLUSHALL'], ['DEL', 'hash']], [['FLUSHDB']]))
  laterTest(`${removal[0]} ends a full disk, although its rows are larger than the free space`, { skip }, async (t) => {
    const disk = smallDisk(t, DISK_MB);
    const server = await startOn(t, join(disk, 'data'));
    const other = await pipelineTo(t, server);
    await other.call('SELECT', '1');
    await other.call('HSET', 'other', 'a', VALUE.repeat(10), 'b', VALUE.repeat(10));
    for (let i = 0; i < 200; i++)
      await server.call('HSET', 'hash', ...Array.from({ length: 100 }, (_, j) => [`${i}:${j}`, VALUE]).flat());
    await server.call('DEBUG', 'RELOAD');
    // A clean stop removes the write-ahead logs, whose room the deletion could otherwise use.
    await stopCleanly(server);
    leaveFree(disk, 2 * 1024 * 1024);
    await server.restart();
    await eventually(() => assert.rejects(server.call('SET', 'one', 'more'), { message: /^MISCONF/ }));
    await server.call(removal[0], ...removal.slice(1));
    await writesAgain(server);
    await server.restart();
    assert.equal(await server.call('EXISTS', 'hash'), 0);
    const again = await pipelineTo(t, server);
    await again.call('SELECT', '1');
    assert.equal(await again.call('HSTRLEN', 'other', 'b'), removal[0] === 'FLUSHALL' ? ':0\r\n' : ':10000\r\n');
  });

longTest('a key that fits into the log but not into the file as well is not checkpointed', { skip }, async (t) => {
  const disk = smallDisk(t, DISK_MB);
  const server = await startOn(t, join(disk, 'data'));
  await eventually(() => assert.ok(existsSync(join(disk, 'data', 'reserve')), 'there is no reserve'));
  leaveFree(disk, 44 * 1024 * 1024);
  await server.call('SET', 'large', VALUE.repeat(20_000));
  await assert.rejects(server.call('DEBUG', 'RELOAD'), { message: /the disk is full/ });
  await server.restart();
  assert.equal(await server.call('DEL', 'large'), 1);
  await eventually(() => server.call('DEBUG', 'RELOAD'));
  await writesAgain(server);
});

longTest('the last bytes of a disk are kept for a flush', { skip }, async (t) => {
  const disk = smallDisk(t, DISK_MB);
  const server = await startOn(t, join(disk, 'data'));
  await server.call('SET', 'key', VALUE);
  await stopCleanly(server);
  rmSync(join(disk, 'data', 'reserve'));
  leaveFree(disk, 500 * 1024);
  await server.restart();
  await assert.rejects(server.call('DEL', 'key'), { message: /^MISCONF/ });
  assert.equal(await server.call('FLUSHALL'), 'OK');
});

const HUNDRED = Array.from({ length: 100 }, (_, i) => i);
/** A hundred members, fields or elements of the key, of which `n` counts the hundreds. */
const named = (n: number) => HUNDRED.map((i) => `${n}:${i}`.padEnd(1000, '.'));
const HUNDREDS = Array.from({ length: 80 }, (_, n) => n);

/** Checks that commands which leave a hundred items of a key end a full disk. `pruner.test.ts` has all types. */
async function expectRoomFrom(scope: Scope, add: (n: number) => string[], shrinks: string[][], count: string) {
  const disk = smallDisk(scope, DISK_MB);
  const directory = join(disk, 'data');
  const roomy = await embedOn(scope, directory);
  for (const n of HUNDREDS) await roomy.call(add(n)[0], ...add(n).slice(1));
  await roomy.call('DEBUG', 'RELOAD');
  await roomy.terminate();
  leaveFree(disk, 2 * 1024 * 1024);
  const full = await embedOn(scope, directory);
  await eventually(() => assert.rejects(full.call('SET', 'one', 'more'), { message: /^MISCONF/ }));
  for (const [name, ...args] of shrinks) await full.call(name, ...args);
  await writesAgain(full);
  await full.terminate();
  assert.equal(await (await embedOn(scope, directory)).call(count, 'key'), 100);
}

longTest('trimming a list that is larger than the free space ends a full disk', { skip }, (t) =>
  expectRoomFrom(t, (n) => ['RPUSH', 'key', ...named(n)], [['LTRIM', 'key', '-100', '-1']], 'LLEN'),
);

longTest('so does a removal whose items are scattered, and too many for the journal to name', { skip }, (t) => {
  const add = (n: number) => ['ZADD', 'key', ...named(n).flatMap((member) => [`${n}`, member])];
  return expectRoomFrom(t, add, [['ZREMRANGEBYRANK', 'key', '0', '-101']], 'ZCARD');
});

longTest('so do many small removals, which together are larger than the free space', { skip }, (t) => {
  const shrinks = HUNDREDS.slice(1).map((n) => ['SREM', 'key', ...named(n)]);
  return expectRoomFrom(t, (n) => ['SADD', 'key', ...named(n)], shrinks, 'SCARD');
});
