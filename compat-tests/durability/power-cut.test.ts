// @isolation shared
/** A member that loses power comes back by itself, and gets the writes that it had not fsynced from its peers. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { longTest } from '../../src/sim/effort.ts';
import { startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { journalFiles } from './journal-files.ts';
import { afterCut, firstIsMissing } from './power-cut.ts';

longTest('a member with a hole in its unsynced log reports no loss, and gets its last writes back', async (t) => {
  const directives = { appendfsync: 'no', 'background-latency-ms': 0 };
  const cluster = await startNodes(t, { count: 2, mode: 'process', directives });
  const [a, b] = cluster.nodes;
  const [log, mark] = journalFiles(a.directory);
  const keys = Array.from({ length: 3 }, (_, i) => `key:${i}`);
  // Each write takes more than a block, so that the later ones lie behind the hole.
  const contentOf = (key: string) => `<${key}>`.padEnd(4200);
  // A checkpoint fsyncs the journal. If one has come before the kill, the attempt is repeated.
  await eventually(async () => {
    await a.call('DSET', 'old', 'kept', 'W', 2);
    await a.call('SAVE');
    const [marked, synced] = [readFileSync(mark), readFileSync(log)];
    for (const key of keys) {
      await b.call('SET', key, contentOf(key));
      const { length } = synced;
      await eventually(() => assert.ok(readFileSync(log).subarray(length).includes(`<${key}>`)));
    }
    await a.kill();
    const isUnsynced = readFileSync(mark).equals(marked);
    if (isUnsynced) writeFileSync(log, afterCut(synced, readFileSync(log), firstIsMissing));
    await a.restart();
    await cluster.settled();
    assert.ok(isUnsynced);
  });
  assert.match(a.log, /incomplete behind its last known fsync/);
  assert.doesNotMatch(a.log, /damaged|lost data/);
  assert.ok(!existsSync(join(a.directory, 'data-lost')));
  await eventually(async () => assert.match(String(await a.call('INFO', 'keyspace')), /keys=4,/));
  await b.kill();
  for (const key of keys) await eventually(async () => assert.equal(await a.call('GET', key), contentOf(key)));
});
