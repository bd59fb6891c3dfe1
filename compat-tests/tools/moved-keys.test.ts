// @isolation shared
/**
 * An import has unfinished work on some keys: it reads a key again that has expired too early at the target, and it
 * restores a TTL that it has shifted. That work must follow a key that the source moves meanwhile.
 */

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { addressIn } from '../../src/cli/client/node-options.ts';
import { login } from '../../src/cli/copy/key-reader.ts';
import { TargetWriter } from '../../src/cli/copy/target-writer.ts';
import { cases, scaledTest, test } from '../../src/sim/effort.ts';
import { ALL_RELEASES } from '../harness/releases.ts';
import { atEnd } from '../harness/scope.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { succeeds } from '../harness/tool-here.ts';
import { linesOf } from './random-writes.ts';
import { follow, interrupt, PROMPT, say } from './support.ts';

/** The ways to move the key k of database 1. */
const MOVES = [
  'SWAPDB 0 1',
  'MOVE k 0',
  'SWAPDB 1 2',
  'SWAPDB 1 2; SWAPDB 2 3',
  'SWAPDB 1 2; SWAPDB 1 2',
  'SWAPDB 1 2; SELECT 2; RENAME k other',
  'RENAME k other',
  'RENAMENX k other; SWAPDB 1 0',
  'COPY k other DB 0; DEL k',
];
const TTL_MS = 500;
const { program, skip } = ALL_RELEASES[1] ?? ALL_RELEASES[0];

// Behind a long value the move arrives only after the tool has read the key again.
for (const bytesBetween of cases([], [0, 4_000_000]))
  scaledTest(`a key that expired too early is moved ${bytesBetween} bytes later`, { skip }, async (t) => {
    const directives = { databases: 4 * MOVES.length };
    const source = await startRedis(t, { program, directives: { ...PROMPT, ...directives } });
    const target = await startNode(t, { directives });
    const tool = follow(t, source, target);
    await tool.printed('up to date');
    /** Runs commands in the four databases of one case. */
    const run = (i: number, lines: string) =>
      say(
        source,
        `SELECT 1; ${lines}`.replace(/\b\d\b/g, (db) => String(4 * i + Number(db))),
      );

    tool.signal('SIGSTOP');
    for (const i of MOVES.keys()) await run(i, `MULTI; SET k a PX ${TTL_MS}; PERSIST k; APPEND k b; EXEC`);
    await source.call('SET', 'filler', 'x'.repeat(bytesBetween));
    for (const [i, move] of MOVES.entries()) await run(i, move);
    await sleep(TTL_MS);
    tool.signal('SIGCONT');
    await interrupt(tool);
    await succeeds('compare', source.url, target.url);
  });

test('a key gets its real TTL back although it is moved behind the scan', async (t) => {
  const target = await startNode(t);
  const connections = await Promise.all([0, 1].map(() => login(addressIn(target.url)!)));
  for (const connection of connections) atEnd(t, () => connection.drop());
  const [replaying, scanning] = connections;
  const deadline = Date.now() + 3_600_000;
  for (const move of MOVES) {
    const writer = new TargetWriter(replaying, false, null);
    const replay = async (lines: string) => {
      for (const line of linesOf(lines)) await writer.change(line.split(' '));
      await writer.pipeline.idle();
    };
    writer.ttlShift.begin();
    await replay(`FLUSHALL; SELECT 1; SET k v PXAT ${deadline}`);
    writer.ttlShift.end();
    let moved: Promise<void> | undefined;
    const call: typeof scanning.call = async (...args) => {
      if (args[0] === 'PEXPIRETIME') moved ??= replay(move);
      await moved;
      return scanning.call(...args);
    };
    await writer.ttlShift.moveBack({ call }, () => true, writer.pipeline);

    const deadlines: unknown[] = [];
    for (const db of [0, 1, 2, 3]) {
      await target.call('SELECT', db);
      for (const key of (await target.call('KEYS', '*')) as string[])
        deadlines.push(await target.call('PEXPIRETIME', key));
    }
    assert.deepEqual([deadlines, writer.failed, moved !== undefined], [[deadline], 0, true], move);
  }
});
