// @isolation simulated
/** A link whose queue is full drops nothing. Its messages wait, and the node slows its clients down. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_LINK_QUEUE_BYTES } from '../../../cluster/bus/wire.ts';
import { withLimits } from '../../faults/limits.ts';
import { GroupScene } from '../../scenes/group-scene.ts';

const SMALL = { 'link-queue-bytes': 8192, 'socket-buffer-bytes': 4096 };
const VALUE = 'v'.repeat(3000);
const times = <T>(n: number, item: T): T[] => new Array(n).fill(item);

function play(story: (scene: GroupScene) => Promise<void>): Promise<void> {
  return withLimits(SMALL, async () => {
    const scene = new GroupScene(3);
    const before = MAX_LINK_QUEUE_BYTES.timesReached;
    await scene.play(() => story(scene));
    assert.ok(MAX_LINK_QUEUE_BYTES.timesReached > before, 'a link was congested');
  });
}

for (const key of ['{t}', 'balance:'])
  test(`a pipeline on ${key} gets all its replies through a congested link`, () =>
    play(async (scene) => {
      const [, other] = key === '{t}' ? scene.homes(key) : scene.roles();
      const client = scene.strictClient();
      await client.connect(other.address);
      const pushed = await client.send([['set', key, VALUE], ...times(100, ['rpush', `${key}list`, VALUE])]);
      assert.equal(pushed.at(-1)!.reply, 100);
      const began = scene.time.monotonic();
      const reads = [...times(100, ['get', key]), ...times(100, ['lpop', `${key}list`])];
      const received = await client.send([['incr', `${key}n`], ...reads]);
      assert.deepEqual(
        received.map(({ reply }) => reply),
        [1, ...times(200, VALUE)],
      );
      assert.ok(scene.time.monotonic() - began < 1000, 'no command has waited for a timeout');
    }));

test('a subscriber gets every message that crosses a congested link', () =>
  play(async (scene) => {
    const [a, b] = scene.members;
    const subscriber = scene.client();
    const heard: unknown[] = [];
    subscriber.onMessage = (message) => void heard.push(message);
    await subscriber.call(b.address, ['SUBSCRIBE', 'news'], 1000);
    await scene.time.sleep(100);
    await scene.client().pipeline(a.address, times(100, ['PUBLISH', 'news', VALUE]), 5000);
    await scene.time.sleep(1000);
    assert.deepEqual(heard, times(100, ['message', 'news', VALUE]));
  }));

test('a peer that reads nothing loses its congested link, and does not hold up the clients', () =>
  play(async (scene) => {
    const [a, b] = scene.members;
    await scene.client().call(b.address, ['SUBSCRIBE', 'news'], 1000);
    await scene.time.sleep(100);
    const peer = a.server!.routing!.cluster.peers.get(b.server!.nodeId);
    scene.pause(b);
    const client = scene.client();
    const began = scene.time.monotonic();
    while (peer.link !== null) {
      assert.equal((await client.call(a.address, ['PUBLISH', 'news', VALUE], 1000)).kind, 'ok');
      assert.ok(scene.time.monotonic() - began < 2000, 'the link is closed long before its silence would close it');
    }
  }));

test('a link that breaks under its first messages is opened again, without an error', async () => {
  const scene = new GroupScene(3);
  await scene.play(async () => {
    const [a, b] = scene.machines;
    const { membership } = a.server!.routing!.cluster;
    const greet = membership.onLinkUp.bind(membership);
    let links = 0;
    membership.onLinkUp = (link) => (++links === 1 ? link.destroy() : greet(link));
    scene.kill(b);
    await scene.heal();
    assert.ok(links > 1);
  });
});
