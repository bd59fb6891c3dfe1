// @isolation shared
/**
 * A data directory is deleted or moved while the server runs: it must stop acknowledging writes, as they would be lost.
 */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { cases, scaled, scaledTest } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { startNode } from '../harness/start.ts';
import { runHere, succeeds } from '../harness/tool-here.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { journalWith } from './journal-files.ts';
import { embedOn } from './on-disk.ts';

/** Deletes a directory in which the server's threads may be creating a file. */
function remove(dir: string): void {
  try {
    fs.rmSync(dir, { recursive: true });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOTEMPTY') throw error;
    remove(dir);
  }
}

for (const [name, lose] of cases<[string, (dir: string) => void]>(
  [['deleted', remove]],
  [
    ['moved', (dir) => fs.renameSync(dir, `${dir}-elsewhere`)],
    ['deprived of a write-ahead log', (dir) => fs.rmSync(path.join(dir, 'data.db-wal'))],
    ['deprived of its journal', (dir) => fs.rmSync(journalWith(dir))],
  ],
))
  scaledTest(`a data directory that is ${name}`, async (t) => {
    const home = temporaryDirectory(t);
    const dir = path.join(home, name);
    const server = await embedOn(t, dir);
    await server.call('SET', 'before', 'yes');
    lose(dir);
    const refuses = () => assert.rejects(server.call('SET', 'after', 'no'), { message: /^MISCONF/ });
    await eventually(refuses);
    assert.equal(await server.call('GET', 'before'), 'yes');
    // The server checks its files every second, and a later check must not end the refusal.
    await sleep(scaled(0, 1500));
    await refuses();
    await eventually(() =>
      assert.match(server.readLog(), /was deleted or moved while the server runs: save its keys with 'gramme export'/),
    );

    const status = await runHere('status', '--check', ...server.at);
    assert.equal(status.code, 1);
    assert.match(status.out, /problem .* takes no writes: .* was deleted or moved/);
    const file = path.join(home, `${name}.rdb`);
    await succeeds('export', file, ...server.at);
    // A shutdown may report that the last writes can't be saved.
    await server.terminate().catch(() => {});

    const again = await startNode(t);
    await succeeds('import', file, ...again.at);
    assert.equal(await again.call('GET', 'before'), 'yes');
  });

/** The ways in which logrotate takes a file away, by their directives. */
const ROTATIONS: [string, (file: string) => void][] = [
  ['copytruncate', (file) => fs.truncateSync(file)],
  ['nocreate', (file) => fs.renameSync(file, `${file}.1`)],
  [
    'create',
    (file) => {
      fs.renameSync(file, `${file}.1`);
      fs.writeFileSync(file, '');
    },
  ],
];

for (const [how, rotate] of cases(ROTATIONS.slice(0, 1), ROTATIONS.slice(1)))
  for (const stopsAtOnce of [false, true])
    scaledTest(
      `a journal that is rotated with ${how} loses nothing at a stop ${stopsAtOnce ? 'at once' : 'after the refusal'}`,
      async (t) => {
        const dir = temporaryDirectory(t);
        const server = await embedOn(t, dir);
        await server.call('SET', 'before', 'yes');
        rotate(journalWith(dir));
        await server.call('INCR', 'count').catch(() => {});
        if (!stopsAtOnce) await eventually(() => assert.rejects(server.call('INCR', 'count'), { message: /^MISCONF/ }));
        const count = await server.call('GET', 'count');
        await server.terminate();
        assert.match(server.readLog(), /no tool may rotate/);
        const again = await embedOn(t, dir);
        assert.deepEqual([await again.call('GET', 'before'), await again.call('GET', 'count')], ['yes', count]);
        assert.equal(await again.call('SET', 'after', 'yes'), 'OK');
      },
    );
