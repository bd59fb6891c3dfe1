// @isolation simulated
/** A transaction that writes keys and loads a library does both or neither, whatever fails. */

import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';

const PLACES = [
  ['one node', 1, 'k:'],
  ['three nodes', 3, 'k:'],
  ['five nodes', 5, 'k:'],
  ['a group', 3, 'balance:'],
] as const;

type Fault = (scene: GroupScene, victim: Machine) => void;
const FAULTS: Record<string, Fault> = {
  'a kill': (scene, victim) => scene.kill(victim),
  'a kill of all nodes': (scene) => scene.machines.map((m) => scene.kill(m)),
  'a power cut of all nodes': (scene) => scene.machines.map((m) => scene.powerCut(m)),
  'a cut': (scene, victim) => scene.isolate(victim),
  'a dead link': (scene, { host, index }) =>
    scene.network.partition([host], [scene.machines[(index + 1) % scene.machines.length].host]),
};

const libraryOf = (id: number) => `#!lua name=l${id}\nredis.register_function('f${id}', function() return 1 end)`;

async function transactDuring(scene: GroupScene, prefix: string, fault: Fault, rounds: number): Promise<void> {
  const replies: unknown[] = [];
  for (let round = 0; round < rounds; round++) {
    const first = replies.length;
    let isOver = false;
    const work = async (i: number) => {
      const client = scene.strictClient();
      await client.connect(scene.machines[i % scene.machines.length].address);
      for (; !isOver && client.isConnected; await scene.time.sleep(i)) {
        const id = replies.push(null) - 1;
        // The shared counter makes replicas refuse writes, and the two keys may have different replicas.
        const writes = [`${prefix}${id}`, `${prefix}shared`].map((key) => ['INCR', key]);
        const received = await client.send([['MULTI'], ...writes, ['FUNCTION', 'LOAD', libraryOf(id)], ['EXEC']]);
        replies[id] = received[4]?.reply;
      }
    };
    const workers = [1, 2, 3, 4].map(work);
    await scene.time.sleep(25 + 7 * round);
    fault(scene, prefix === 'balance:' ? scene.roles()[0] : scene.machines[round % scene.machines.length]);
    await scene.time.sleep(20);
    isOver = true;
    await scene.time.sleep(3000);
    await scene.heal();
    await Promise.all(workers);
    await scene.time.sleep(5000);
    const at = scene.machines.at(-1)!;
    for (let id = first; id < replies.length; id++) {
      const [value, called] = [
        await scene.call(at, 'GET', `${prefix}${id}`),
        await scene.call(at, 'FCALL', `f${id}`, 0),
      ];
      const outcome = `${value} ${called}`;
      const reply = replies[id];
      assert.match(
        outcome,
        Array.isArray(reply) ? /^1 1$/ : /^(1 1|null -ERR Function not found)$/,
        `${id}: ${outcome}`,
      );
      if (Array.isArray(reply)) assert.equal(reply[2], `l${id}`);
    }
  }
  assert.ok(replies.some(Array.isArray));
}

for (const [place, nodes, prefix] of PLACES)
  for (const [name, fault] of Object.entries(FAULTS)) {
    if (nodes === 1 && !name.includes('all nodes')) continue;
    const isShort = name === 'a kill of all nodes' && nodes === 1;
    (isShort ? test : longTest)(
      `a transaction keeps its writes together with its library through ${name}, on ${place}`,
      () => {
        const scene = new GroupScene(nodes, { settings: place === 'a group' ? GROUPS : [] });
        return scene.play(() => transactDuring(scene, prefix, fault, isShort ? 2 : 4));
      },
    );
  }

test('no node keeps the library of a transaction whose writes no disk has, whatever else is sent meanwhile', () => {
  const scene = new GroupScene(5, { settings: [] });
  return scene.play(async () => {
    const homes = scene.homes('k');
    const [outsider] = scene.machines.filter((m) => !homes.includes(m));
    for (const m of homes) m.disk.hang = { parts: ['journal'], onlySyncs: false };
    const client = scene.strictClient();
    await client.connect(homes[0].address);
    const sent = client.send([['MULTI'], ['INCR', 'k'], ['FUNCTION', 'LOAD', libraryOf(1)], ['EXEC']]);
    const { functions, routing } = homes[0].server!;
    for (let ms = 0; ms < 5000 && functions.find('f1') === undefined; ms++) await scene.time.sleep(1);
    assert.ok(functions.find('f1'), 'the transaction has been committed');
    // Another change and a new link each send the whole map.
    functions.keep([functions.prepare(Buffer.from(libraryOf(2)))]).catch(() => {});
    functions.map.remindPeer(routing!.cluster.peers.get(outsider.server!.nodeId));
    await scene.time.sleep(100);
    for (const m of scene.machines) scene.powerCut(m);
    for (const m of homes) m.disk.endHang();
    await scene.heal();
    await sent;
    assert.equal(await scene.call(outsider, 'GET', 'k'), null);
    assert.equal(await scene.call(outsider, 'FCALL', 'f1', 0), '-ERR Function not found');
    assert.equal(await scene.call(outsider, 'FCALL', 'f2', 0), 1);
  });
});
