// @isolation exclusive
/** A node joins while clients write. Their commands may take longer, but none fails. */

import assert from 'node:assert/strict';
import { after } from 'node:test';
import { cases, effort, scaledTest } from '../../src/sim/effort.ts';
import { killLeftovers, sleep } from '../durability/server.ts';
import { Pipeline } from '../harness/pipeline.ts';
import { converged } from '../nemesis/check.ts';
import { eventually, TestCluster } from '../nemesis/cluster.ts';

const WRITERS = 6;
const SETTLE_MS = 120_000;
/** Commands that a writer has under way, and that it sends between two rests. */
const DEPTH = 20;

after(killLeftovers);

/** @param restMs without rests the writers take all the time that the nodes have */
async function join(cluster: TestCluster, keys: number, restMs: number): Promise<void> {
  const { members } = cluster;
  const wrong = new Map<string, number>();
  const not = (reply: unknown) => wrong.set(String(reply), (wrong.get(String(reply)) ?? 0) + 1);
  const connect = (i: number) => Pipeline.connect(members[i % 3].port);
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
  await cluster.add();
  await cluster.settled(SETTLE_MS);
  // former homes hand over the keys that they no longer own
  const strays = async () => {
    const left = await Promise.all(members.map((m) => m.info('dynamo')));
    return left.reduce((n, info) => n + Number(info.get('partitions_stray')), 0);
  };
  assert.ok(await eventually(SETTLE_MS, async () => (await strays()) === 0));
  over = true;
  await Promise.all(writers);
  assert.deepEqual([...wrong], []);
  for (const m of cluster.members) assert.equal(/"level":[56]0/.exec(m.server.output)?.input ?? null, null);
  await converged(cluster, SETTLE_MS);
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

for (const { partitions, keys, restMs } of cases<{ partitions: number; keys: number; restMs: number }>(
  [{ partitions: 32, keys: 600, restMs: 150 }],
  [{ partitions: 1024, keys: effort(12_000, 60_000), restMs: effort(50, 0) }],
))
  scaledTest(
    `no command fails, and nothing is lost, while a fourth node joins: ${partitions} partitions`,
    async (t) => {
      const cluster = await TestCluster.start(3, '--cluster-partitions', String(partitions));
      t.after(() => cluster.end());
      await join(cluster, keys, restMs);
    },
  );
