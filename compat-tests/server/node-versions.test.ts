// @isolation shared
/**
 * Rows and hints reach their files and are read back, on each Node.js in `OTHER_NODES` (paths, separated by colons), or
 * else on this one. CI names the oldest of each line in `engines`: its `node:sqlite` can do less than the newest.
 *   micromamba create -p /tmp/node22 -c conda-forge nodejs=22.13
 *   OTHER_NODES=/tmp/node22/bin/node npm test -- node-versions
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { after, type TestContext } from 'node:test';
import { Redis } from 'ioredis';
import { cases, scaledTest } from '../../src/sim/effort.ts';
import { freshDirectory, killLeftovers, Server } from '../durability/server.ts';
import { BUS_OFFSET, freePort } from '../harness/ports.ts';
import { eventually } from '../nemesis/cluster.ts';

const PATIENCE_MS = 30_000;
const KEYS = Array.from({ length: 20 }, (_, i) => `key:${i}`);

after(killLeftovers);

/** The SQLite that people have on this Node.js: its own, if it has one. */
function sqliteOf(node: string): string {
  const has = execFileSync(node, ['-p', 'require("node:module").isBuiltin("node:sqlite")'], { encoding: 'utf8' });
  return has.trim() === 'true' ? 'node:sqlite' : 'sqlite3';
}

/** Returns a function that starts one node, always on the same directory and port. */
async function starter(t: TestContext, node: string, ...directives: string[]) {
  const [directory, port, sqlite] = [freshDirectory(), await freePort(), sqliteOf(node)];
  const args = ['--port', `${port}`, '--dir', directory, '--enable-debug-command', 'yes', ...directives];
  return async (...more: string[]) => {
    const command = [`GRAMME_SQLITE=${sqlite}`, node, 'bin/gramme-server', ...args, ...more];
    const server = await new Server('env', command, port).ready();
    const client = new Redis(port, '127.0.0.1', { retryStrategy: null, commandTimeout: PATIENCE_MS });
    t.after(() => client.disconnect());
    const stop = async () => {
      client.disconnect();
      assert.equal(await server.stop(), 0, server.output);
    };
    const shows = async (line: string) => {
      const holds = async () => (await client.info('everything')).includes(`\n${line}\r`);
      assert.ok(await eventually(PATIENCE_MS, holds), `INFO has no ${line}\n${server.output}`);
    };
    return { directory, port, client, stop, shows };
  };
}

const nodes = (process.env['OTHER_NODES'] || process.execPath).split(':').filter(Boolean);
/** `npm test` takes the first whose SQLite no other test meets. */
const ownSqlite = sqliteOf(process.execPath);
const usual = nodes.find((node) => sqliteOf(node) !== ownSqlite) ?? nodes[0];
const others = nodes.filter((node) => node !== usual);

for (const node of cases([usual], others)) {
  const name = `Node.js ${execFileSync(node, ['--version'], { encoding: 'utf8' }).trim()}`;

  scaledTest(`${name} writes rows and hints, and reads them after a restart`, async (t) => {
    const cluster = ['--cluster-auto-join', 'yes', '--cluster-secret', 'sesame', '--cluster-partitions', '16'];
    const [startFirst, startSecond] = [await starter(t, node, ...cluster), await starter(t, node, ...cluster)];
    let first = await startFirst();
    const seeds = ['--cluster-seeds', `127.0.0.1:${first.port + BUS_OFFSET}`];
    let second = await startSecond(...seeds);
    // each run of the tool is a process, so it is not the one to wait
    for (const line of ['cluster_size:2', 'partitions_moving:0']) await first.shows(line);
    const status = ['bin/gramme', 'status', '--check', '--port', `${first.port}`];
    assert.ok(await eventually(PATIENCE_MS, async () => (await new Server(node, status, 0).ended) === 0));

    await second.stop();
    await first.shows('peers_alive:0');
    for (const key of KEYS) await first.client.hset(key, 'name', key);
    await first.shows(`hints_held:${KEYS.length}`);
    // this folds the journal into rows
    assert.equal(await first.client.call('DEBUG', 'RELOAD'), 'OK');
    await first.stop();
    assert.ok(fs.readFileSync(path.join(first.directory, 'data.db')).includes(KEYS[0]), 'the rows are in data.db');

    first = await startFirst();
    await first.shows(`hints_held:${KEYS.length}`);
    for (const key of KEYS) assert.equal(await first.client.hget(key, 'name'), key);
    second = await startSecond(...seeds);
    await first.shows('hints_held:0');
    await first.stop();
    for (const key of KEYS) assert.equal(await second.client.hget(key, 'name'), key);
    await second.stop();
  });
}
