// @isolation exclusive
/**
 * Every queue, batch, window and walk works with values of 3 MB in 512 MB of memory. In each row the work completes, no
 * client gets an error, and a fifth of the memory stays free.
 */
import { longTest } from '../../src/sim/effort.ts';
import { Box } from './large-values/box.ts';
import { REPLICATION } from './large-values/replication.ts';
import { REPLIES } from './large-values/replies.ts';
import { STORAGE } from './large-values/storage.ts';

for (const row of [...REPLIES, ...REPLICATION, ...STORAGE])
  longTest(`large values: ${row.name}`, { skip: process.platform !== 'linux' && 'needs Linux' }, async (t) => {
    const box = new Box(t);
    await row.run(box);
    t.diagnostic(box.assertRoomLeft());
  });
