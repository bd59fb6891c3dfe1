// @isolation simulated
/** A node that is stopped sends its clients away, and runs no write whose reply it does not send. */

import assert from 'node:assert/strict';
import { slotOf } from '../../../ring/slots.ts';
import { SERVE_MS } from '../../../server/failover/failover.ts';
import type { Machine } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { DURABLE, FailoverScene, REDIRECTING } from '../../scenes/failover-scene.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';
import { SentinelScene, switchMessage } from '../../scenes/sentinel-scene.ts';

const KEYS = Array.from({ length: 40 }, (_, i) => `key${i}`);

async function msToStop(scene: FailoverScene, machine: Machine): Promise<number> {
  const began = scene.time.monotonic();
  await scene.stop(machine);
  return scene.time.monotonic() - began;
}

test('all nodes name one successor once, and the stopping node serves for another second', () => {
  const scene = new SentinelScene(3, [['cluster-enabled', 'yes']]);
  return scene.play(async () => {
    const { master: node, others } = await scene.begin();
    const listeners = await scene.listenAt(scene.machines);
    const user = await scene.session(node, 'PING');
    const stopped = scene.stop(node);
    await scene.time.waitFor('the message', () => listeners.every(({ heard }) => heard.length > 0), 1000, 1);
    const toldAt = scene.time.monotonic();
    assert.equal(scene.probe(node, '/ready'), 'it is stopping');
    const successor = await scene.agreed(others);
    assert.ok(others.includes(successor));
    for (const machine of scene.machines)
      assert.deepEqual(await scene.hostsInMap(machine), others.map(({ host }) => host).sort());
    assert.equal(await user.send('INCR', 'n'), 1);
    await stopped;
    assert.ok(user.endedAt! - toldAt >= SERVE_MS);
    await scene.time.sleep(5000);
    await scene.heal();
    for (const { heard } of listeners) assert.deepEqual(heard, [switchMessage(node, successor)]);
  });
});

test('no node names a successor that is stopping too', () => {
  const scene = new SentinelScene(3);
  return scene.play(async () => {
    const { master, others, listeners } = await scene.begin();
    await Promise.all([scene.stop(master), scene.stop(others[0])]);
    for (const { heard } of listeners) assert.deepEqual(heard, [switchMessage(master, others[1])]);
  });
});

longTest('a command does not run if its client drops the connection because of the message', () => {
  const scene = new SentinelScene(3, [], { appendfsync: 'always' });
  return scene.play(async () => {
    const { master: node, others } = await scene.begin();
    const [listener] = await scene.listenAt([node]);
    const sessions = await Promise.all(KEYS.slice(0, 8).map(() => scene.session(node, 'PING')));
    let hasSwitched = false;
    listener.client.onMessage = () => {
      hasSwitched = true;
      for (const { client } of sessions) client.drop();
    };
    const counts = sessions.map(() => 0);
    for (const [i, { send }] of sessions.entries())
      void (async () => {
        while (!hasSwitched) if (typeof (await send('INCR', KEYS[i])) === 'number') counts[i]++;
      })();
    await scene.time.sleep(100);
    await scene.stop(node);
    assert.deepEqual(await scene.call(others[0], 'MGET', ...KEYS.slice(0, 8)), counts.map(String));
  });
});

test('a stopping node redirects every client that can follow, to a node that serves it', () => {
  const scene = new FailoverScene(3, [...REDIRECTING, ...GROUPS]);
  return scene.play(async () => {
    const [node, ...others] = scene.machines;
    const user = await scene.session(node, 'READONLY');
    const tool = await scene.session(node, 'DYNAMO', 'ALLKEYS');
    const stopped = scene.stop(node);
    await scene.time.sleep(200);
    for (const machine of scene.machines) assert.ok(!(await scene.hostsInMap(machine)).includes(node.host));
    for (const key of [...KEYS.slice(0, 12), 'balance:a']) {
      const [code, slot, address] = String(await user.send('GET', key)).split(' ');
      assert.deepEqual([code, Number(slot)], ['-MOVED', slotOf(key)]);
      assert.equal(await scene.call(others.find((other) => other.address === address)!, 'INCR', key), 1);
    }
    assert.equal(await tool.send('INCR', KEYS[0]), 2);
    await stopped;
  });
});

const SHAPES = cases<[string, number, string[][], 'always' | 'everysec']>(
  [
    ['a single node', 1, [], 'always'],
    ['a durable cluster', 3, DURABLE, 'always'],
  ],
  [
    ['five nodes', 5, [], 'everysec'],
    ['a group', 3, [['linearizable-keys', 'all', '*']], 'everysec'],
  ],
);

for (const [name, nodes, settings, appendfsync] of SHAPES)
  scaledTest(`in ${name}, a stop answers every request as a whole or runs none of it`, () => {
    const scene = new FailoverScene(nodes, settings, { appendfsync });
    return scene.play(async () => {
      const [node] = scene.machines;
      const incr = (key: string) => ['incr', key];
      const requests = [
        (key: string) => [incr(key)],
        (key: string) => [incr(key), ['get', 'other'], incr(key), incr(key)],
        (key: string) => [['multi'], incr(key), incr(key), ['exec']],
        (key: string) => [['eval', "return redis.call('incr', KEYS[1])", '1', key], ['wait', '0', '0'], incr(key)],
      ];
      const work = async (key: string, i: number) => {
        const client = scene.strictClient();
        const commands = requests[i % requests.length](key);
        let count = 0;
        await client.connect(node.address);
        for (;;) {
          const replies = await client.send(commands);
          if (replies.length === 0) return String(count);
          assert.equal(replies.length, commands.length);
          count = Number([replies.at(-1)!.reply].flat().at(-1));
          await scene.time.sleep(i < requests.length ? 2 : 40);
        }
      };
      const keys = KEYS.slice(0, 2 * requests.length);
      const counts = Promise.all(keys.map(work));
      await scene.time.sleep(100);
      await scene.stop(node);
      await scene.heal();
      assert.deepEqual(await scene.call(node, 'MGET', ...keys), await counts);
    });
  });

test('only clients that can move delay a stop, and for a bounded time', () => {
  const scene = new FailoverScene(3);
  return scene.play(async () => {
    const [node, other] = scene.machines;
    assert.ok((await msToStop(scene, node)) < 100, 'without clients');
    await scene.heal();

    const waiting = await Promise.all([0, 1, 2].map(() => scene.session(node, 'PING')));
    void waiting[0].send('BLPOP', 'list', '0');
    void waiting[1].send('WAIT', '9', '0');
    await waiting[2].send('SUBSCRIBE', 'news');
    const publishing = scene.time.every(5, () => void other.server!.channels.outbox.notify(0, 'news', 'text'));
    assert.ok((await msToStop(scene, node)) < SERVE_MS + 200, 'with blocked clients and subscribers');
    publishing.cancel();
    await scene.heal();

    await scene.session(node, 'MULTI');
    await scene.call(other, 'SET', 'large', 'v'.repeat(400_000));
    const deaf = scene.strictClient();
    await deaf.connect(node.address);
    const unread = deaf.send([['get', 'large']], { stallMs: 20_000, hangUpMs: 20_000 });
    await scene.time.sleep(100);
    assert.ok((await msToStop(scene, node)) < SERVE_MS + 5200, 'with a client that reads nothing');
    await unread;
    await scene.heal();

    for (const words of [['SHUTDOWN'], ['SHUTDOWN', 'NOW']]) {
      if (words.length > 1) await scene.session(node, 'PING');
      const began = scene.time.monotonic();
      assert.equal(await scene.call(node, ...words), '-connection lost');
      assert.equal(node.state, 'down');
      assert.ok(scene.time.monotonic() - began < 200, words.join(' '));
      await scene.heal();
    }
  });
});

test('a single node stops at once, with clients too', () => {
  const scene = new FailoverScene(1);
  return scene.play(async () => {
    await scene.session(scene.machines[0], 'PING');
    assert.ok((await msToStop(scene, scene.machines[0])) < 100);
  });
});

for (const nodes of [1, 3])
  test(`a stop of ${nodes} nodes keeps every acknowledged write, whenever its command ends its wait`, () => {
    const scene = new GroupScene(nodes, { settings: [] });
    return scene.play(async () => {
      const keys = Array.from({ length: 200 }, (_, i) => `key${i}`);
      await scene.call(scene.machines[0], 'MSET', ...keys.flatMap((key) => [key, 1]));
      await scene.time.sleep(100);
      // Every read from disk takes a little longer than the one before, so that reads end in each phase of the stop.
      let ms = 200;
      for (const { server } of scene.machines) {
        const { store } = server!;
        await store.reload();
        const load = store.keyCache.loadForUse.bind(store.keyCache);
        store.keyCache.loadForUse = (...args) => load(...args).then(() => scene.time.sleep((ms += 0.5)));
      }
      const replies = Promise.all(keys.map((key) => scene.call(scene.machines[0], 'INCR', key)));
      await scene.time.sleep(10);
      await Promise.all(scene.machines.map((machine) => scene.stop(machine, { isUrgent: true })));
      const acknowledged = (await replies).flatMap((reply, i) => (reply === 2 ? [keys[i]] : []));
      assert.ok(acknowledged.length > 0);
      await scene.heal();
      for (const key of acknowledged) assert.equal(await scene.call(scene.machines[0], 'GET', key), '2', key);
    });
  });
