// @isolation exclusive
/**
 * A process joins while clients write. Their commands may take longer, but none fails. In `npm test` the simulator
 * covers this (`src/sim/scenarios/membership/joining.test.ts`).
 */

import assert from 'node:assert/strict';
import { effort, laterTest, longTest, tiers } from '../../src/sim/effort.ts';
import type { ProcessCluster } from '../harness/cluster.ts';
import { Pipeline } from '../harness/pipeline.ts';
import { startNodes } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { ABOUT_ALL, differences, startSingle } from './differences.ts';

const WRITERS = 6;
const SETTLE_MS = 120_000;
/** Commands that a writer has under way, and that it sends between two rests. */
const DEPTH = 20;

/** @param restMs without rests the writers take all the time that the nodes have */
async function join(cluster: ProcessCluster, keys: number, restMs: number): Promise<void> {
  const wrong = new Map<string, number>();
  const not = (reply: unknown) => wrong.set(String(reply), (wrong.get(String(reply)) ?? 0) + 1);
  const connect = (i: number) => Pipeline.connect(cluster.node(i % 3).port);
  const clients = await Promise.all(Array.from({ length: WRITERS }, (_, i) => connect(i)));
  const value = 'v'.repeat(100);
  const written: number[] = new Array(WRITERS).fill(0);
  const write = async (c: number, until: () => boolean, restMs = 0) => {
    while (!until()) {
      const i = written[c]++;
      clients[c].send(['SET', `k:${c}:${i}`, `${i}${value}`], (reply) => reply === '+OK\r\n' || not(reply));
      clients[c].send(['INCR', `n:${c}:${i % 50}`], (reply) => (reply ?? '').startsWith(':') || not(reply));
      await clients[c].room(DEPTH);
      if (restMs > 0 && (2 * i) % DEPTH === 0) await sleep(restMs);
    }
    await clients[c].drained();
  };
  await Promise.all(clients.map((_, c) => write(c, () => written[c] >= keys / WRITERS)));
  let over = false;
  const writers = clients.map((_, c) => write(c, () => over, restMs));
  try {
    await cluster.add();
    await cluster.settled(SETTLE_MS);
    // Former replicas hand over the keys that they no longer own.
    await eventually(async () => {
      for (const node of cluster.nodes) assert.equal((await node.info('dynamo')).get('partitions_stray'), '0');
    }, SETTLE_MS);
  } finally {
    over = true;
    await Promise.all(writers);
  }
  assert.deepEqual([...wrong], []);
  for (const node of cluster.nodes) assert.doesNotMatch(node.log, /"level":[56]0/);
  await cluster.converged(SETTLE_MS);
  for (const c of written.keys()) {
    for (let i = 0; i < written[c]; i++)
      clients[c].send(
        ['GET', `k:${c}:${i}`],
        (reply) => reply === `$${`${i}${value}`.length}\r\n${i}${value}\r\n` || not(reply),
      );
    for (let k = 0; k < 50; k++) {
      const n = Math.ceil((written[c] - k) / 50);
      clients[c].send(['GET', `n:${c}:${k}`], (reply) => reply === `$${String(n).length}\r\n${n}\r\n` || not(reply));
    }
  }
  await Promise.all(clients.map((client) => client.drained()));
  for (const client of clients) client.close();
  assert.deepEqual([...wrong], []);
}

for (const { partitions, keys, restMs } of tiers(
  [],
  [{ partitions: 32, keys: 600, restMs: 150 }],
  [{ partitions: 1024, keys: effort(12_000, 60_000), restMs: effort(150, 0) }],
))
  laterTest(`no command fails, and nothing is lost, while a fourth node joins: ${partitions} partitions`, async (t) => {
    const cluster = await startNodes(t, {
      count: 3,
      mode: 'process',
      directives: { 'cluster-partitions': partitions },
    });
    await join(cluster, keys, restMs);
  });

longTest(
  'pipelines get the replies of a single server while a node joins, at an old node and the new one',
  async (t) => {
    const cluster = await startNodes(t, { count: 3, mode: 'process' });
    const single = await startSingle(t);
    const meanwhile = async () => {
      await cluster.add();
      await cluster.settled();
    };
    assert.deepEqual(
      await differences(cluster.node(0), single, { seed: 41, window: 16, without: ABOUT_ALL, meanwhile }),
      [],
    );
    // With more nodes than replicas DBSIZE is an estimate.
    const without = new Set(['DBSIZE']);
    for (const node of [cluster.node(0), cluster.node(3)])
      assert.deepEqual(await differences(node, single, { seed: 42, window: 16, without }), [], node.name);
  },
);
