// @isolation shared
/** `gramme import --follow` copies a queue in a key group without a round trip for each job. */
import assert from 'node:assert/strict';
import { longTest } from '../../src/sim/effort.ts';
import { noRedis } from '../harness/releases.ts';
import { startNodes, startRedis } from '../harness/start.ts';
import { follow, interrupt, PROMPT } from './support.ts';

const JOBS = 1500;

longTest('pushes between plain writes are copied in a few batches', { skip: noRedis }, async (t) => {
  // With these directives, each round trip ends a batch of the journal.
  const directives = { 'linearizable-keys': ['jobs', 'queue'], appendfsync: 'always', 'write-min-nodes': 2 };
  const [node] = (await startNodes(t, { count: 3, mode: 'process', directives })).nodes;
  const source = await startRedis(t, { directives: PROMPT });
  const tool = follow(t, source, node);
  await tool.printed('up to date');
  const batches = async () => Number((await node.info('dynamo')).get('journal_batches'));
  const before = await batches();

  const jobs = Array.from({ length: JOBS }, (_, i) => `job:${i}`);
  const writes = (await source.connect()).pipeline();
  for (const [i, job] of jobs.entries()) {
    writes.set(job, job);
    if (i % 2 === 0) writes.rpush('queue:mail', job);
    else
      writes.eval("redis.call('INCR', KEYS[1]) redis.call('RPUSH', KEYS[2], ARGV[1])", 2, 'queued', 'queue:mail', job);
  }
  await writes.exec();
  await interrupt(tool);

  assert.deepEqual(await node.call('LRANGE', 'queue:mail', 0, -1), jobs);
  assert.deepEqual(await node.call('MGET', ...jobs), jobs);
  const needed = (await batches()) - before;
  assert.ok(needed > 0 && needed < JOBS / 4, `${needed} batches`);
});
