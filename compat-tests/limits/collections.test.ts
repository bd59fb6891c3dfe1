// @isolation process
/** A server whose heap is small and stays level needs hardly any full garbage collection. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { longTest } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { SERVER } from '../harness/project.ts';
import { startNode } from '../harness/start.ts';

const [WRITERS, WRITES] = [64, 100_000];

longTest('durable writes to a few keys do not start one full collection after another', async (t) => {
  const file = `${temporaryDirectory(t)}/collections`;
  writeFileSync(file, '');
  const counter = `
    import { appendFileSync } from 'node:fs';
    import { constants, PerformanceObserver } from 'node:perf_hooks';
    new PerformanceObserver((list) => {
      for (const { detail } of list.getEntries())
        if (detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR) appendFileSync(${JSON.stringify(file)}, '.');
    }).observe({ entryTypes: ['gc'] });
    process.on('SIGUSR2', () => gc());`;
  const flags = [
    '--max-semi-space-size=32',
    '--expose-gc',
    `--import=data:text/javascript,${encodeURIComponent(counter)}`,
  ];
  const command = [process.execPath, ...flags, SERVER];
  const node = await startNode(t, { mode: 'process', command, directives: { appendfsync: 'always' } });
  const redis = await node.connect();
  const countDuringWrites = async () => {
    const before = readFileSync(file).length;
    let n = 0;
    const write = async () => {
      while (n < WRITES) await redis.set(`page:${n++ % 5000}`, 'x'.repeat(400), 'EX', 600);
    };
    await Promise.all(Array.from({ length: WRITERS }, write));
    return readFileSync(file).length - before;
  };
  await countDuringWrites();
  // Only the first full collection fits the heap's limit to its size.
  process.kill(node.child.pid, 'SIGUSR2');
  const count = await countDuringWrites();
  assert.ok(count >= 1 && count <= 5, `${count} full collections`);
});
