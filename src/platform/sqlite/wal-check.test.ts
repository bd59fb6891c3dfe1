// @isolation shared
/**
 * A write-ahead log counts as damaged only when committed transactions can't be read. The logs are real: copying the
 * files of an open database gives what a crash leaves.
 */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { after, test } from 'node:test';
import type { Connection } from './connection.ts';
import { sqliteDriver } from './libraries.ts';
import { findBadFrame } from './wal-check.ts';

const base = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-wal-'));
after(() => fs.rmSync(base, { recursive: true, force: true }));

let files = 0;

async function open(file: string): Promise<Connection> {
  const connection = (await sqliteDriver()).connection();
  await connection.open(file, 'writer');
  // with a small cache a transaction writes to the log before its commit
  await connection.exec('PRAGMA journal_mode = WAL; PRAGMA cache_size = 5; PRAGMA wal_autocheckpoint = 0');
  await connection.exec('CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, bytes BLOB)');
  return connection;
}

/** Copies the files as they are now, as `kill -9` would leave them. */
function crash(file: string): string {
  const copy = path.join(base, `${files++}.db`);
  for (const suffix of ['', '-wal']) fs.copyFileSync(file + suffix, copy + suffix);
  return copy;
}

const insert = (rows: number) =>
  `INSERT INTO t (bytes) WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${rows}) SELECT randomblob(1000) FROM n`;

test('the rest of an interrupted transaction is no damage', async () => {
  const first = await open(path.join(base, `${files++}.db`));
  await first.exec(insert(10));
  await first.exec('BEGIN');
  await first.exec(insert(500));
  const killed = crash(path.join(base, '0.db'));
  assert.equal(await findBadFrame(`${killed}-wal`), null);
  // the next server overwrites part of it
  const second = await open(killed);
  await second.exec(insert(20));
  const again = crash(killed);
  assert.ok(fs.statSync(`${again}-wal`).size > 500_000, 'the log has frames of both');
  assert.equal(await findBadFrame(`${again}-wal`), null);
  await first.close();
  await second.close();
});

test('a bad frame with transactions behind it is damage, and SQLite stops at the place that is reported', async () => {
  const file = path.join(base, `${files++}.db`);
  const connection = await open(file);
  for (let i = 0; i < 5; i++) await connection.exec(insert(100));
  const copy = crash(file);
  await connection.close();
  const log = fs.readFileSync(`${copy}-wal`);
  const frame = 24 + log.readUInt32BE(8);
  const at = 32 + frame * Math.floor((log.length - 32) / frame / 2);
  log[at + 100] ^= 1;
  fs.writeFileSync(`${copy}-wal`, log);
  const bad = await findBadFrame(`${copy}-wal`);
  assert.ok(bad !== null);
  assert.equal(bad.at, at);
  assert.ok(bad.commits >= 2, String(bad.commits));
  fs.truncateSync(`${copy}-wal`, bad.at);
  assert.equal(await findBadFrame(`${copy}-wal`), null);
});

test('an incomplete last transaction is no damage, as after a power cut', async () => {
  const file = path.join(base, `${files++}.db`);
  const connection = await open(file);
  for (let i = 0; i < 3; i++) await connection.exec(insert(50));
  const copy = crash(file);
  await connection.close();
  const { size } = fs.statSync(`${copy}-wal`);
  fs.truncateSync(`${copy}-wal`, size - 5000);
  assert.equal(await findBadFrame(`${copy}-wal`), null);
  fs.writeFileSync(`${copy}-wal`, Buffer.alloc(4096));
  assert.equal(await findBadFrame(`${copy}-wal`), null);
});

test('a log may be longer than one read', async () => {
  const file = path.join(base, `${files++}.db`);
  const connection = await open(file);
  await connection.exec(insert(100));
  const copy = crash(file);
  await connection.close();
  fs.truncateSync(`${copy}-wal`, 3 * 1024 ** 3);
  assert.equal(await findBadFrame(`${copy}-wal`), null);
});

test('damaged salts and a wiped stretch of frames do not pass for the end of the log', async () => {
  const file = path.join(base, `${files++}.db`);
  const connection = await open(file);
  for (let i = 0; i < 5; i++) await connection.exec(insert(20));
  const wal = `${crash(file)}-wal`;
  await connection.close();
  const sound = fs.readFileSync(wal);
  const frame = 24 + sound.readUInt32BE(8);
  const [middle, last] = [32 + 10 * frame, sound.length - frame];
  for (const [at, from, to] of [
    [middle, 8, 16],
    [last, 8, 16],
    [middle, 100, 3 * frame],
  ]) {
    fs.writeFileSync(wal, Buffer.from(sound).fill(0x55, at + from, at + to));
    assert.equal((await findBadFrame(wal))?.at, at);
  }
});
