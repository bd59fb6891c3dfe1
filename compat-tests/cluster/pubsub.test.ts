// @isolation shared
/**
 * Pub/sub on three nodes. Messages reach the subscribers of every node in their sender's order, and a
 * subscriber that hears of a write can read it at its own node.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sharedNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const MESSAGES = 500;

const threeNodes = sharedNodes({ count: 3 });

test('a client that hears of a write can read it, at any node', async () => {
  const { nodes } = await threeNodes();
  const [publisher, reader, listener] = [await nodes[0].connect(), await nodes[2].connect(), await nodes[2].connect()];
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
  await eventually(() => assert.equal(heard.length, MESSAGES));
  await Promise.all(reads);
  assert.deepEqual(
    heard,
    Array.from({ length: MESSAGES }, (_, i) => `${i}`),
  );
  assert.deepEqual(stale, []);
});

test('a subscription works as soon as it is answered, and survives the loss of another node', async () => {
  const cluster = await threeNodes();
  const { nodes } = cluster;
  const [publisher, listener] = [await nodes[0].connect(), await nodes[1].connect()];
  const heard: string[] = [];
  listener.on('pmessage', (_, channel: string, message: string) => heard.push(`${channel} ${message}`));
  for (let i = 0; i < 20; i++) {
    await listener.psubscribe(`p${i}:*`);
    assert.equal(await publisher.publish(`p${i}:x`, 'hello'), 1);
  }
  await eventually(() => assert.equal(heard.length, 20));
  assert.equal(await publisher.call('PUBSUB', 'NUMPAT'), 20);
  await nodes[0].restart();
  await cluster.settled();
  await eventually(async () => assert.equal(await nodes[0].call('PUBLISH', 'p3:y', 'again'), 1));
  await eventually(() => assert.ok(heard.includes('p3:y again')));
});
