// @isolation exclusive
/**
 * Every queue, batch, window and walk works with values of 3 MB in 512 MB of memory. In each row the work completes, no
 * client gets an error, and a fifth of the memory stays free. Values of half the command limit may use that fifth.
 */
import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { longTest } from '../../src/sim/effort.ts';
import { needs } from '../harness/programs.ts';
import { Box, keysOf, MB, type Row } from './large-values/box.ts';
import { REPLICATION } from './large-values/replication.ts';
import { REPLIES } from './large-values/replies.ts';
import { STORAGE } from './large-values/storage.ts';
import { TOOL } from './large-values/tool.ts';

const ROWS = [...REPLICATION, ...TOOL, ...STORAGE, ...REPLIES];

function testRow({ name, program, run }: Row): void {
  const skip = needs('Linux', process.platform === 'linux') || (program !== undefined && needs(program));
  longTest(name, { skip }, async (t) => {
    const box = new Box(t);
    await run(box);
    t.diagnostic(box.assertRoomLeft());
  });
}

describe('large values', { concurrency: 2 }, () => {
  for (const row of ROWS) if (!row.runsAlone) testRow(row);
});

for (const row of ROWS) if (row.runsAlone) testRow(row);

longTest(
  'nine clients write values of 12 MB to three nodes',
  { skip: needs('Linux', process.platform === 'linux') },
  async (t) => {
    const box = new Box(t);
    const cluster = await box.cluster(3);
    await cluster.settled();
    const value = Buffer.alloc(12 * MB, 'x');
    const write = async (prefix: string, i: number) => {
      const redis = await cluster.nodes[i % 3].connect();
      for (const key of keysOf(prefix, 3)) assert.equal(await redis.set(key, value), 'OK');
      assert.ok(value.equals((await redis.getBuffer(`${prefix}0`))!));
    };
    await Promise.all(keysOf('client', 9).map((name, i) => write(`${name}:`, i)));
    t.diagnostic(box.assertRoomLeft(0));
  },
);
