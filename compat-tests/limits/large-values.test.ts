// @isolation exclusive
/**
 * Every queue, batch, window and walk works with values of 3 MB in 512 MB of memory. In each row the work completes, no
 * client gets an error, and a fifth of the memory stays free. `large-copies.test.ts` may use that fifth.
 *
 * Only one row runs at a time, and nothing beside it. A server frees buffers and writes its files on other threads, so
 * its peak rises when other processes take the cores and the disk from those threads.
 */
import { tieredTest, tiers } from '../../src/sim/effort.ts';
import { needs } from '../harness/programs.ts';
import { Box } from './large-values/box.ts';
import { REPLICATION } from './large-values/replication.ts';
import { REPLIES } from './large-values/replies.ts';
import { STORAGE } from './large-values/storage.ts';
import { TOOL } from './large-values/tool.ts';

const ROWS = [...REPLICATION, ...TOOL, ...STORAGE, ...REPLIES];
/** The long tests have the first rows of two files, and the release tier has the others. */
const LONG = [REPLICATION[0], REPLIES[0]];
const OTHERS = ROWS.filter((row) => !LONG.includes(row));

for (const { name, program, run } of tiers([], LONG, OTHERS)) {
  const skip = needs('Linux', process.platform === 'linux') || (program !== undefined && needs(program));
  tieredTest(name, { skip }, async (t) => {
    const box = new Box(t);
    await run(box);
    t.diagnostic(box.assertRoomLeft());
  });
}
