// @isolation simulated
/** The event `expired` belongs to the removal of a key, whatever becomes of the command that has found the key. */
import assert from 'node:assert/strict';
import type { Machine, SimCluster } from '../../cluster.ts';
import { eventsIn, listening } from '../../commands/listening.ts';
import { longTest, test } from '../../effort.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';

const KEY = 'lock:a';
const EVENTS = ['notify-keyspace-events', 'Kx'];

/** Subscribes at a node, and returns a function that tells the events that have arrived. */
async function listenAt(cluster: SimCluster, machine: Machine): Promise<() => string[]> {
  const listener = cluster.strictClient();
  await listener.connect(machine.address);
  await listener.send(listening(KEY));
  return () => eventsIn(listener.inbox.pushes).map(({ message }) => message);
}

test('a group publishes an expiry although the script that has found the key runs again', () => {
  const s = new GroupScene(3, { settings: [...GROUPS, EVENTS] });
  return s.play(async () => {
    const [coordinator, other] = s.roles('locks');
    const events = await listenAt(s, other);
    await s.call(coordinator, 'DEBUG', 'SET-ACTIVE-EXPIRE', 0);
    for (const key of [KEY, 'lock:b']) await s.call(other, 'SET', key, 'v', 'PX', 50);
    await s.time.sleep(100);
    // The second key is not named and has expired too, so the first run of the script is undone.
    assert.equal(await s.call(other, 'EVAL', "return redis.call('incr', 'lock:b')", 1, KEY), 1);
    await s.time.sleep(100);
    assert.deepEqual(events(), ['expired']);
  });
});

longTest('a group publishes no expiry whose removal its log does not commit', () => {
  const s = new GroupScene(3, { settings: [...GROUPS, EVENTS] });
  return s.play(async () => {
    const [coordinator] = s.roles('locks');
    const events = await listenAt(s, coordinator);
    await s.call(coordinator, 'SET', KEY, 'v', 'PX', 50);
    s.isolate(coordinator);
    await s.time.sleep(5000);
    assert.deepEqual(events(), []);
    await s.heal();
    assert.equal(await s.call(coordinator, 'GET', KEY), null);
  });
});

test('a single node publishes an expiry although the command that has found the key must wait for the disk', () => {
  const s = new GroupScene(1, { settings: [EVENTS, ['maxmemory', '64kb']] });
  return s.play(async () => {
    const [node] = s.machines;
    const events = await listenAt(s, node);
    const cold = Array.from({ length: 20 }, (_, i) => `cold:${i}`);
    await s.call(node, 'DEBUG', 'SET-ACTIVE-EXPIRE', 0);
    for (const key of cold) await s.call(node, 'SET', key, 'v'.repeat(20_000));
    await s.time.sleep(5000);
    await s.call(node, 'SET', KEY, 'v', 'PX', 50);
    await s.time.sleep(100);
    assert.equal(await s.call(node, 'EXISTS', KEY, ...cold), cold.length);
    await s.time.sleep(100);
    assert.deepEqual(events(), ['expired']);
  });
});
