// @isolation process
/**
 * A full disk: the server refuses writes with an error that says so, answers reads, loses nothing that it acknowledged,
 * and takes writes again when there is room. The disk is a small tmpfs. The tests are skipped if mounting it is not
 * permitted.
 */

import assert from 'node:assert/strict';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after } from 'node:test';
import { longTest, test } from '../../src/sim/effort.ts';
import { info, Pipeline, sendAll, text } from '../harness/pipeline.ts';
import { Prng } from '../harness/prng.ts';
import { killLeftovers, launch, type Server, sleep, start } from './server.ts';
import { mount, unmount } from './small-disk.ts';

after(killLeftovers);

const DISK_MB = 96;
const SMALL_DISK_MB = 60;
/** Data is written to the journal, to rows and to the logs of both, so it takes four times its size. */
const BALLAST_MB = 84;
const VALUE = 'v'.repeat(1000);
const DEPTH = 50;

/** Scatters the keys over the pages of the rows. */
const random = new Prng(1);

/** Writes unique keys until the server refuses them. Resolves with the acknowledged keys and the error. */
async function fill(server: Server, acknowledged: Set<string>): Promise<string> {
  let refusal = '';
  for (let attempt = 0; refusal === '' && attempt < 20; attempt++) {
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

async function allThere(server: Server, acknowledged: Set<string>): Promise<void> {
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

async function writesAgain(server: Server): Promise<void> {
  for (let i = 0; ; i++) {
    const client = await Pipeline.connect(server.port);
    const reply = await client.call('SET', 'again', 'yes').catch((error) => String(error));
    client.close();
    if (reply === '+OK\r\n') return;
    assert.ok(i < 100, `no writes 10 s after there was room: ${reply}`);
    await sleep(100);
  }
}

async function onSmallDisk(
  t: { skip(why: string): void; diagnostic(text: string): void },
  run: (directory: string, ballast: string, track: (server: Server) => Server) => Promise<void>,
): Promise<void> {
  const disk = mount(DISK_MB);
  if ('why' in disk) {
    t.skip(disk.why);
    return;
  }
  const servers: Server[] = [];
  try {
    const ballast = join(disk.directory, 'ballast');
    writeFileSync(ballast, Buffer.alloc(BALLAST_MB * 1024 * 1024, 1));
    await run(join(disk.directory, 'data'), ballast, (server) => {
      servers.push(server);
      return server;
    });
  } finally {
    for (const server of servers) await server.kill();
    unmount(disk.directory);
  }
}

longTest('a disk fills up under `always`', async (t) => {
  await onSmallDisk(t, async (directory, ballast, track) => {
    const server = track(await start(directory, '--appendfsync', 'always'));
    const acknowledged = new Set<string>();
    const refusal = await fill(server, acknowledged);
    assert.match(refusal, /^-MISCONF /);
    assert.ok(acknowledged.size > 1000, `only ${acknowledged.size} writes fitted`);
    t.diagnostic(`${acknowledged.size} writes before the disk was full`);

    // reads give right values, and other writes get an error
    await allThere(server, acknowledged);
    const client = await Pipeline.connect(server.port);
    // commands that free memory are accepted: at once, or when the failed batch has been written with the reserve
    let reply = await client.call('DEL', 'key');
    for (let i = 0; i < 20 && reply !== ':0\r\n'; i++) {
      await sleep(100);
      reply = await client.call('DEL', 'key');
    }
    assert.equal(reply, ':0\r\n', server.output.slice(-3000));
    assert.match(await client.call('INCR', 'counter'), /^-MISCONF /);
    assert.equal(await client.call('GET', 'counter'), '$-1\r\n');
    assert.equal(await client.call('PING'), '+PONG\r\n');
    assert.equal((await info(client, 'persistence')).get('aof_last_write_status'), 'err');
    client.close();

    rmSync(ballast);
    await writesAgain(server);
    await allThere(server, acknowledged);
    assert.equal(await server.stop(), 0, server.output.slice(-2000));
    const again = track(await start(directory, '--appendfsync', 'always'));
    await allThere(again, acknowledged);
    const reader = await Pipeline.connect(again.port);
    assert.equal(text(await reader.call('GET', 'again')), 'yes');
    reader.close();
    assert.equal(await again.stop(), 0, again.output.slice(-2000));
  });
});

test('a server is killed while its disk is full', async (t) => {
  await onSmallDisk(t, async (directory, ballast, track) => {
    const server = track(await start(directory, '--appendfsync', 'always'));
    const acknowledged = new Set<string>();
    assert.match(await fill(server, acknowledged), /^-MISCONF /);
    await server.kill();

    // with no room at all it either starts or says why it can't, and loses nothing
    const cramped = track(await launch(directory, '--appendfsync', 'always'));
    const outcome = await Promise.race([
      cramped.ended,
      cramped.ready().then(
        () => 'ready',
        () => 'ended',
      ),
    ]);
    t.diagnostic(`started on a full disk: ${outcome === 'ready' ? 'it serves' : `exit ${await cramped.ended}`}`);
    if (outcome === 'ready') await allThere(cramped, acknowledged);
    else assert.match(cramped.output, /full|SQLITE_FULL|SQLITE_IOERR|ENOSPC/i, cramped.output);
    await cramped.kill();

    assert.ok(existsSync(ballast));
    rmSync(ballast);
    const again = track(await start(directory, '--appendfsync', 'always'));
    await allThere(again, acknowledged);
    await writesAgain(again);
    assert.equal(await again.stop(), 0, again.output.slice(-2000));
  });
});

longTest(
  'a disk fills up under `everysec`: kill -9 loses nothing, the server starts again, and FLUSHALL frees the disk',
  async (t) => {
    const disk = mount(SMALL_DISK_MB);
    if ('why' in disk) {
      t.skip(disk.why);
      return;
    }
    const directory = join(disk.directory, 'data');
    const servers = [await start(directory)];
    try {
      // the reserve exists
      for (const until = Date.now() + 10_000; !existsSync(join(directory, 'reserve')); await sleep(50))
        assert.ok(Date.now() < until);
      const acknowledged = new Set<string>();
      assert.match(await fill(servers[0], acknowledged), /^-MISCONF /);
      await servers[0].kill();

      servers.push(await start(directory));
      const client = await Pipeline.connect(servers[1].port);
      await allThere(servers[1], acknowledged);
      assert.match(await client.call('SET', 'one', 'more'), /^-MISCONF /);
      assert.equal(await client.call('FLUSHALL'), '+OK\r\n');
      await writesAgain(servers[1]);
      // overwriting the same few megabytes again and again must not fill the disk with the journal
      for (let i = 0; i < 60_000; i++) {
        await client.room(DEPTH);
        client.send(['SET', `key:${i % 1000}`, VALUE + VALUE], (reply) =>
          assert.match(String(reply), /^(\+OK|-MISCONF)/),
        );
      }
      await client.drained();
      client.close();
      await writesAgain(servers[1]);

      writeFileSync(join(disk.directory, 'ballast'), Buffer.alloc(SMALL_DISK_MB * 1024 * 1024, 1), { flush: false });
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOSPC')
        throw new Error(`${(error as Error).message}\n${servers.at(-1)!.output.slice(-3000)}`, { cause: error });
      // full again, then a clean stop
      assert.equal(await servers[1].stop(), 0, servers[1].output.slice(-2000));
    } finally {
      for (const server of servers) await server.kill();
      unmount(disk.directory);
    }
  },
);
