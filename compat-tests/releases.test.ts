/**
 * Data of other releases of Redis and Valkey is imported completely, from a file and from the running server, and these
 * releases can load our exports. Snapshots that they have written are in `recorded/snapshots`, for machines without
 * them; `RECORD=1` writes these again.
 */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { after, test } from 'node:test';
import { Redis } from 'ioredis';
import { effort } from '../src/sim/effort.ts';
import { killLeftovers } from './durability/server.ts';
import { contents } from './lib/contents.ts';
import { otherReleases, type Release, startRelease } from './lib/other-releases.ts';
import { startGramme } from './lib/servers.ts';

const TOOL = path.join(import.meta.dirname, '..', 'bin', 'gramme');
const RECORDED = path.join('compat-tests', 'recorded', 'snapshots');
const LATER = Date.UTC(2200, 0);
const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-releases-'));
after(killLeftovers);
after(() => fs.rmSync(directory, { recursive: true, force: true }));

const gramme = (...args: string[]) => spawnSync(process.execPath, [TOOL, ...args], { encoding: 'utf8' });

async function fill(redis: Redis, release: Release): Promise<void> {
  const many = Array.from({ length: 700 }, (_, i) => i);
  const p = redis.pipeline();
  p.set('text', 'x'.repeat(500)).set('number', 12345).set('soon', 'gone', 'PXAT', LATER).pfadd('visitors', 'a', 'b');
  p.hset('hash', 'a', '1', 'b', '2').hset('large hash', Object.fromEntries(many.map((i) => [`f${i}`, `v${i}`])));
  for (const key of ['timed hash', 'large timed hash'])
    p.hset(key, Object.fromEntries(many.slice(0, key.startsWith('large') ? 700 : 3).map((i) => [`f${i}`, `v${i}`])));
  p.call('HPEXPIREAT', 'timed hash', LATER, 'FIELDS', 1, 'f1');
  p.call('HPEXPIREAT', 'large timed hash', LATER + 5, 'FIELDS', 2, 'f7', 'f9');
  p.rpush('list', 'a', 'b', 3, 'x'.repeat(10_000)).rpush('large list', ...many.map((i) => `${i}`.padStart(40, 'x')));
  p.sadd('numbers', 1, 2, 3)
    .sadd('set', 'a', 'b')
    .sadd('large set', ...many.map((i) => `m${i}`));
  p.zadd('scores', 1.5, 'a', '-inf', 'b').zadd('large scores', ...many.flatMap((i) => [i / 4, `m${i}`]));
  for (const i of many.slice(0, 300)) p.xadd('stream', `${i + 1}-1`, 'n', i, i % 2 === 0 ? 'even' : 'odd', 'yes');
  p.xdel('stream', '5-1').xgroup('CREATE', 'stream', 'readers', '0');
  p.xreadgroup('GROUP', 'readers', 'ann', 'COUNT', 4, 'STREAMS', 'stream', '>').xack('stream', 'readers', '2-1');
  p.call('FUNCTION', 'LOAD', "#!lua name=numbers\nredis.register_function('seven', function() return 7 end)");
  p.select(3).set('elsewhere', 'yes').select(0);
  for (const [error] of (await p.exec()) ?? []) if (error !== null) throw error;
  if (release.isValkey || release.version < 8.8) return;
  await redis.call('XNACK', 'stream', 'readers', 'FAIL', 'IDS', 1, '3-1');
  await redis.call('XCFGSET', 'stream', 'IDMP-DURATION', 100, 'IDMP-MAXSIZE', 50);
  await redis.call('XADD', 'stream', 'IDMP', 'producer', 'one', '*', 'n', 'idempotent');
}

function digests(all: Record<string, unknown>): Record<string, string> {
  const digest = (value: unknown) => createHash('sha1').update(JSON.stringify(value)).digest('hex');
  return Object.fromEntries(Object.entries(all).map(([key, value]) => [key, digest(value)]));
}

for (const name of ['redis-8.8', 'valkey-9.1'])
  test(`a recorded snapshot of ${name}`, async (t) => {
    const ours = await startGramme();
    const to = new Redis(ours.port);
    t.after(() => Promise.all([to.disconnect(), ours.stop()]));
    const { status, stderr } = gramme('import', path.join(RECORDED, `${name}.rdb`), '--port', String(ours.port));
    assert.equal(status, 0, stderr);
    assert.deepEqual(
      digests(await contents(to)),
      JSON.parse(fs.readFileSync(path.join(RECORDED, `${name}.json`), 'utf8')),
    );
  });

/** Our keys go to a file that the release loads, and then directly to its running server. */
async function wayBack(release: Release, port: number, expected: unknown): Promise<void> {
  const back = fs.mkdtempSync(path.join(directory, 'back-'));
  const exported = gramme('export', path.join(back, 'dump.rdb'), '--for', release.name, '--port', String(port));
  assert.equal(exported.status, 0, exported.stdout + exported.stderr);
  const again = await startRelease(release, back);
  const copy = new Redis(again.port);
  assert.deepEqual(await contents(copy), expected, 'from a snapshot');

  await copy.flushall();
  const returned = gramme('import', `redis://127.0.0.1:${port}`, '--port', String(again.port));
  assert.equal(returned.status, 0, returned.stdout + returned.stderr);
  assert.deepEqual(await contents(copy), expected, 'straight');
  copy.disconnect();
  await again.stop();
}

for (const release of otherReleases()) {
  test(`from ${release.name}: from its file, as its replica and key by key, and back`, async () => {
    const theirs = await startRelease(release, undefined, '--repl-diskless-sync-delay', '0');
    const from = new Redis(theirs.port);
    await fill(from, release);
    const expected = await contents(from);
    await from.save();
    const file = path.join(theirs.directory, 'dump.rdb');
    if (process.env['RECORD']) {
      const recorded = path.join(RECORDED, release.name.replace(' ', '-'));
      fs.copyFileSync(file, `${recorded}.rdb`);
      fs.writeFileSync(`${recorded}.json`, `${JSON.stringify(digests(expected), null, 2)}\n`);
    }
    for (const source of [
      [file],
      [`redis://127.0.0.1:${theirs.port}`],
      [`redis://127.0.0.1:${theirs.port}`, '--scan'],
    ]) {
      const ours = await startGramme();
      const to = new Redis(ours.port);
      const { status, stdout, stderr } = gramme('import', ...source, '--port', String(ours.port));
      assert.equal(status, 0, stdout + stderr);
      assert.deepEqual(await contents(to), expected, source.join(' '));
      assert.equal(await to.fcall('seven', 0), 7);
      if (effort(source[0] === file, true)) await wayBack(release, ours.port, expected);
      to.disconnect();
      await ours.stop();
    }
    from.disconnect();
    await theirs.stop();
  });
}
