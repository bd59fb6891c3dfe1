// @isolation shared
/**
 * Data of other releases of Redis and Valkey is imported completely, from a file and from the running server, and these
 * releases can load our exports. Snapshots that they have written are in `recorded/snapshots`, for machines without
 * them; `RECORD=1` writes these again.
 */

import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import * as fs from 'node:fs';
import * as path from 'node:path';
import type { Redis } from 'ioredis';
import { cases, scaledTest, test } from '../../src/sim/effort.ts';
import { contents } from '../harness/contents.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { OTHER_RELEASES, type Release } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { succeeds } from '../harness/tool-here.ts';
import { PROMPT } from './support.ts';

const RECORDED = path.join('compat-tests', 'redis', 'recorded', 'snapshots');
const LATER = Date.UTC(2200, 0);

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
  const digest = (value: unknown) => hash('sha1', JSON.stringify(value));
  return Object.fromEntries(Object.entries(all).map(([key, value]) => [key, digest(value)]));
}

for (const name of ['redis-8.8', 'valkey-9.1'])
  test(`a recorded snapshot of ${name}`, async (t) => {
    const ours = await startNode(t);
    const to = await ours.connect();
    await succeeds('import', path.join(RECORDED, `${name}.rdb`), ...ours.at);
    assert.deepEqual(
      digests(await contents(to)),
      JSON.parse(fs.readFileSync(path.join(RECORDED, `${name}.json`), 'utf8')),
    );
  });

/** Our keys go to a file that the release loads, and then directly to its running server. */
async function wayBack(scope: Scope, release: Release, ours: TestNode, expected: unknown): Promise<void> {
  const directory = freshDirectory();
  await succeeds('export', path.join(directory, 'dump.rdb'), '--for', release.name, ...ours.at);
  const again = await startRedis(scope, { program: release.program, directory });
  const copy = await again.connect();
  assert.deepEqual(await contents(copy), expected, 'from a snapshot');

  await copy.flushall();
  await succeeds('import', ours.url, ...again.at);
  assert.deepEqual(await contents(copy), expected, 'straight');
}

type Way = 'from its file' | 'key by key' | 'as its replica';

const WAYS: Way[] = ['key by key', 'from its file', 'as its replica'];
const MOVES = OTHER_RELEASES.flatMap((release) => WAYS.map((way) => ({ release, way })));

for (const { release, way } of cases(MOVES.slice(0, 1), MOVES.slice(1)))
  scaledTest(`from ${release.name}: ${way}, and back`, { skip: release.skip }, async (t) => {
    const theirs = await startRedis(t, { program: release.program, directives: PROMPT });
    const ours = await startNode(t);
    const [from, to] = [await theirs.connect(), await ours.connect()];
    await fill(from, release);
    const expected = await contents(from);
    await from.save();
    const file = path.join(theirs.directory, 'dump.rdb');
    if (process.env['RECORD']) {
      const recorded = path.join(RECORDED, release.name.replace(' ', '-'));
      fs.copyFileSync(file, `${recorded}.rdb`);
      fs.writeFileSync(`${recorded}.json`, `${JSON.stringify(digests(expected), null, 2)}\n`);
    }
    const { url } = theirs;
    const source = { 'from its file': [file], 'key by key': [url, '--scan'], 'as its replica': [url] }[way];
    await succeeds('import', ...source, ...ours.at);
    assert.deepEqual(await contents(to), expected);
    assert.equal(await to.fcall('seven', 0), 7);
    await wayBack(t, release, ours, expected);
  });
