// @isolation heavy
/**
 * Every queue, batch, window and walk works with values of 3 MB in 512 MB of memory. In each row the work completes, no
 * client gets an error, and a fifth of the memory stays free. `large-copies.test.ts` may use that fifth.
 */
import { describe } from 'node:test';
import { longTest } from '../../src/sim/effort.ts';
import { needs } from '../harness/programs.ts';
import { Box, type Row } from './large-values/box.ts';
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
