// @isolation shared
/**
 * Rows and hints reach their files and are read back, on this Node.js and on each in `OTHER_NODES` (paths, separated by
 * colons). `.ci/run` names the oldest that `engines` allows, because its `node:sqlite` can do less than the newest.
 *   micromamba create -p /tmp/node26 -c conda-forge nodejs=26.11
 *   OTHER_NODES=/tmp/node26/bin/node npm run test:release -- node-versions
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { tieredTest, tiers } from '../../src/sim/effort.ts';
import { stopCleanly } from '../durability/on-disk.ts';
import { Child } from '../harness/child.ts';
import type { ProcessNode } from '../harness/node.ts';
import { SERVER, TOOL } from '../harness/project.ts';
import { startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const KEYS = Array.from({ length: 20 }, (_, i) => `key:${i}`);

function shows(node: ProcessNode, field: string, value: number): Promise<void> {
  return eventually(async () => assert.equal((await node.info('everything')).get(field), String(value), field));
}

const OTHER_NODES = (process.env['OTHER_NODES'] ?? '').split(':').filter(Boolean);

for (const node of tiers([], [process.execPath], OTHER_NODES)) {
  const name = `Node.js ${execFileSync(node, ['--version'], { encoding: 'utf8' }).trim()}`;

  tieredTest(`${name} writes rows and hints, and reads them after a restart`, async (t) => {
    const env = { ...process.env, GRAMME_SQLITE: 'node:sqlite' };
    const cluster = await startNodes(t, { count: 2, mode: 'process', command: [node, SERVER], env });
    const [first, second] = cluster.nodes;
    await eventually(async () => {
      const { code, output } = await new Child(t, [node, TOOL, 'status', '--check', ...first.at]).exited();
      assert.equal(code, 0, output);
    });

    await stopCleanly(second);
    await cluster.settled();
    for (const key of KEYS) await first.call('HSET', key, 'name', key);
    await shows(first, 'hints_held', KEYS.length);
    // This folds the journal into rows.
    assert.equal(await first.call('DEBUG', 'RELOAD'), 'OK');
    await stopCleanly(first);
    assert.ok(fs.readFileSync(path.join(first.directory, 'data.db')).includes(KEYS[0]), 'the rows are in data.db');

    await first.restart();
    await shows(first, 'hints_held', KEYS.length);
    for (const key of KEYS) assert.equal(await first.call('HGET', key, 'name'), key);
    await second.restart();
    await shows(first, 'hints_held', 0);
    await stopCleanly(first);
    await cluster.settled();
    for (const key of KEYS) assert.equal(await second.call('HGET', key, 'name'), key);
    await stopCleanly(second);
  });
}
