// @isolation shared
/**
 * Pub/sub on three nodes. Messages reach the subscribers of every node in their sender's order, and a
 * subscriber that hears of a write can read it at its own node.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ThreeNodes } from '../harness/three-nodes.ts';
import { eventually } from '../nemesis/cluster.ts';

const MESSAGES = 500;

const nodes = new ThreeNodes();

test('a client that hears of a write can read it, at any node', async () => {
  const [publisher, reader, listener] = [await nodes.connect(0), await nodes.connect(2), await nodes.connect(2)];
  const heard: string[] = [];
  const stale: string[] = [];
  const reads: Promise<void>[] = [];
  listener.on('message', (_, id: string) => {
    heard.push(id);
    reads.push(
      reader.get(`job:${id}`).then((value) => {
        if (value !== `data ${id}`) stale.push(`job:${id} was ${value}`);
      }),
    );
  });
  await listener.subscribe('jobs');
  const replies: Promise<unknown>[] = [];
  for (let i = 0; i < MESSAGES; i++)
    replies.push(publisher.set(`job:${i}`, `data ${i}`), publisher.publish('jobs', `${i}`));
  const counts = (await Promise.all(replies)).filter((_, i) => i % 2 === 1);
  assert.deepEqual([...new Set(counts)], [1]);
  assert.ok(await eventually(5000, async () => heard.length === MESSAGES), `${heard.length} were heard`);
  await Promise.all(reads);
  assert.deepEqual(
    heard,
    Array.from({ length: MESSAGES }, (_, i) => `${i}`),
  );
  assert.deepEqual(stale, []);
});

test('a subscription works as soon as it is answered, and survives the loss of another node', async () => {
  const [publisher, listener] = [await nodes.connect(0), await nodes.connect(1)];
  const heard: string[] = [];
  listener.on('pmessage', (_, channel: string, message: string) => heard.push(`${channel} ${message}`));
  for (let i = 0; i < 20; i++) {
    await listener.psubscribe(`p${i}:*`);
    assert.equal(await publisher.publish(`p${i}:x`, 'hello'), 1);
  }
  assert.ok(await eventually(2000, async () => heard.length === 20));
  assert.equal(await publisher.call('PUBSUB', 'NUMPAT'), 20);
  nodes.cluster.kill(0);
  await nodes.cluster.restart(0);
  const back = await nodes.connect(0);
  assert.ok(await eventually(5000, async () => (await back.publish('p3:y', 'again')) === 1));
  assert.ok(await eventually(2000, async () => heard.includes('p3:y again')));
});
