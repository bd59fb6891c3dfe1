// @isolation simulated
/** The event `expired` waits for `expire-settle` only where a write can prolong the key late, or on request. */
import assert from 'node:assert/strict';
import { eventsIn, listening } from '../../commands/listening.ts';
import { longTest, test } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';

const EVENTS = ['notify-keyspace-events', 'Kx'];
const TWO_COPIES = ['write-min-nodes', '2'];
const TTL_MS = 5000;

/** Returns after how many whole seconds each node's subscriber hears of an expiry, and checks that it does so once. */
async function secondsLate(s: GroupScene, key: string, meanwhile = async () => {}): Promise<number[]> {
  const listeners = s.machines.map(() => s.strictClient());
  for (const [i, listener] of listeners.entries()) {
    await listener.connect(s.machines[i].address);
    await listener.send(listening(key));
  }
  const eventsOf = (listener: (typeof listeners)[0]) => eventsIn(listener.inbox.pushes).map(({ message }) => message);
  await s.call(s.machines[0], 'SET', key, 'v'.repeat(20_000), 'PX', TTL_MS);
  const due = s.time.now() + TTL_MS;
  await meanwhile();
  const late = listeners.map(async (listener) => {
    while (eventsOf(listener).length === 0 && s.time.now() < due + 10_000) await s.time.sleep(20);
    return Math.floor(Math.max(0, s.time.now() - due + 100) / 1000);
  });
  const seconds = await Promise.all(late);
  await s.time.sleep(10_000);
  for (const listener of listeners) assert.deepEqual(eventsOf(listener), ['expired']);
  return seconds;
}

test('with two copies the event comes within a second, until a command sets expire-settle', () => {
  const s = new GroupScene(3, { settings: [EVENTS, TWO_COPIES] });
  return s.play(async () => {
    assert.deepEqual(await secondsLate(s, 'a'), [0, 0, 0]);
    await s.call(s.machines[1], 'CONFIG', 'SET', 'expire-settle', 5);
    assert.deepEqual(await secondsLate(s, 'b'), [5, 5, 5]);
  });
});

for (const [name, nodes, settings, seconds] of [
  ['with two copies on five nodes', 5, [TWO_COPIES], 0],
  ['with one copy', 3, [], 5],
  ['if the files have the default value', 3, [TWO_COPIES, ['expire-settle', '5']], 5],
  ['if the files have another value', 3, [TWO_COPIES, ['expire-settle', '2']], 2],
] as const)
  longTest(`the event comes after ${seconds} s ${name}`, () => {
    const s = new GroupScene(nodes, { settings: [EVENTS, ...settings] });
    return s.play(async () => assert.deepEqual(await secondsLate(s, 'a'), Array(nodes).fill(seconds)));
  });

longTest('the event of a key that is only on disk comes within a second too', () => {
  const s = new GroupScene(3, { settings: [EVENTS, TWO_COPIES, ['maxmemory', '64kb']] });
  return s.play(async () => {
    const pushOut = async () => {
      for (let i = 0; i < 60; i++) await s.call(s.machines[0], 'SET', `other:${i}`, 'v'.repeat(20_000));
      await s.time.sleep(4000);
      for (const { node } of s.residentCopies(['a']).get('a')!) {
        const { keys, routing } = s.machines[node].server!;
        assert.notEqual(
          routing!.cluster.routeOf(keys.groups.slotOf('a')).coordinator,
          null,
          'the coordinator has the key',
        );
      }
    };
    assert.deepEqual(await secondsLate(s, 'a', pushOut), [0, 0, 0]);
  });
});
