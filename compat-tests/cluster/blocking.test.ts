// @isolation shared
/**
 * Blocked clients on three nodes: an element that is pushed at any node goes to exactly one of the clients
 * that wait at any node, and soon. Nothing is lost when a waiting client leaves.
 */
import assert from 'node:assert/strict';
import { scaled, scaledTest, test } from '../../src/sim/effort.ts';
import { sleep } from '../durability/server.ts';
import { NODES, ThreeNodes } from '../harness/three-nodes.ts';
import { eventually } from '../nemesis/cluster.ts';

const JOBS = scaled(60, 300);
const WORKERS_PER_NODE = 3;
/** Longer than a worker's last wait. */
const CALL_MS = 60_000;

const nodes = new ThreeNodes();
const connect = (node: number) => nodes.connect(node, CALL_MS);

scaledTest('each job goes to one worker, whatever nodes they use', async () => {
  const done: string[] = [];
  let over = false;
  const workers = NODES.flatMap((i) =>
    Array.from({ length: WORKERS_PER_NODE }, async () => {
      const redis = await connect(i);
      while (!over) {
        const job = await redis.blmove('queue', 'taken', 'LEFT', 'RIGHT', 1);
        if (job !== null) done.push(String(job));
      }
    }),
  );
  const producers = await Promise.all(NODES.map(connect));
  for (let i = 0; i < JOBS; i++) {
    await producers[i % producers.length].rpush('queue', `job ${i}`);
    if (i % 50 === 0) await sleep(100);
  }
  assert.ok(await eventually(20_000, async () => done.length >= JOBS), `${done.length} of ${JOBS} were done`);
  over = true;
  await Promise.all(workers);
  const jobs = Array.from({ length: JOBS }, (_, i) => `job ${i}`).sort();
  assert.deepEqual(done.sort(), jobs);
  assert.deepEqual((await producers[1].lrange('taken', 0, -1)).sort(), jobs);
  assert.equal(await producers[2].exists('queue'), 0);
});

test('a job that is pushed after a worker has left goes to the next one', async () => {
  for (let i = 0; i < 10; i++) {
    const leaving = await connect(i % 3);
    leaving.blpop('few', 0).catch(() => {});
    await sleep(30);
    leaving.disconnect();
    const staying = await connect((i + 1) % 3);
    const waits = staying.blpop('few', 10);
    await sleep(i % 2 === 0 ? 30 : 0);
    await nodes.call(0, 'RPUSH', 'few', `x${i}`);
    assert.deepEqual(await waits, ['few', `x${i}`]);
  }
});

test('CLIENT UNBLOCK works on a client that has just begun to wait', async () => {
  const [waiting, other] = [await connect(1), await connect(1)];
  const id = await waiting.client('ID');
  for (let i = 0; i < 20; i++) {
    await waiting.ping();
    const popped = waiting.blpop(`unblocked:${i}`, 0);
    // sent without a pause, so that it often arrives while the client's command still looks for an element
    const said = () => other.client('LIST', 'ID', id);
    while (!String(await said()).includes('cmd=blpop'));
    assert.equal(await other.client('UNBLOCK', id), 1);
    assert.equal(await popped, null);
  }
  const popped = waiting.blpop('full', 0);
  await other.rpush('full', 'x');
  assert.deepEqual(await popped, ['full', 'x']);
});

test('waiting clients are served after the coordinator of their key dies', async () => {
  const coordinator = await nodes.coordinatorOf('orders');
  const others = NODES.filter((node) => node !== coordinator);
  const waiting = await connect(others[0]);
  const waits = waiting.blpop('orders', 30);
  await sleep(100);
  nodes.cluster.kill(coordinator);
  const producer = await connect(others[1]);
  await producer.rpush('orders', 'one');
  assert.deepEqual(await waits, ['orders', 'one']);
});
