// @isolation simulated
/** With `cluster-enabled`, what the masters of a client's map list adds up to all keys, or the client gets an error. */
import assert from 'node:assert/strict';
import { slotOf } from '../../../ring/slots.ts';
import type { Machine } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';
import type { SimClient } from '../../world/client.ts';

type Slots = [start: number, end: number, master: [host: string]][];

/** A cluster with this many keys, and a client. */
async function play(nodes: number, keys: number, story: (s: Scene, client: Asker) => Promise<void>): Promise<void> {
  const s = new Scene({ seed: 5, nodes, partitions: 64, settings: [['cluster-enabled', 'yes']] });
  await s.play(async () => {
    const client = new Asker(s);
    await client.write(s.cluster.machines[0], 0, keys);
    await s.sleep(2000);
    await story(s, client);
  });
}

class Asker {
  private readonly scene: Scene;
  private readonly client: SimClient;

  constructor(scene: Scene) {
    this.scene = scene;
    this.client = scene.cluster.client();
  }

  send(at: Machine, ...args: string[]) {
    return this.client.call(at.address, args, 20_000);
  }

  async call<T>(at: Machine, ...args: string[]): Promise<T> {
    const outcome = await this.send(at, ...args);
    assert.ok(outcome.kind === 'ok', `${args[0]}: ${JSON.stringify(outcome)}`);
    return outcome.reply as T;
  }

  async write(at: Machine, from: number, to: number): Promise<void> {
    for (let first = from; first < to; first += 1000) {
      const names = Array.from({ length: Math.min(1000, to - first) }, (_, i) => `k${first + i}`);
      await this.call(at, 'MSET', ...names.flatMap((name) => [name, 'x']));
    }
  }

  async masterOf(at: Machine, slot: number): Promise<Machine> {
    const [, , [host]] = (await this.call<Slots>(at, 'CLUSTER', 'SLOTS')).find(([, end]) => slot <= end)!;
    return this.scene.cluster.machines.find((m) => m.host === host)!;
  }

  async map(at: Machine): Promise<Machine[]> {
    const hosts = (await this.call<Slots>(at, 'CLUSTER', 'SLOTS')).map(([, , [host]]) => host);
    return this.scene.cluster.machines.filter((m) => hosts.includes(m.host));
  }

  async expect(masters: readonly Machine[], keys: number, when: string): Promise<void> {
    let count = 0;
    const listed: string[] = [];
    for (const m of masters) {
      count += await this.call<number>(m, 'DBSIZE');
      listed.push(...(await this.call<string[]>(m, 'KEYS', '*')));
    }
    assert.deepEqual([count, listed.length, new Set(listed).size], [keys, keys, keys], when);
  }
}

async function away(s: Scene, machine: Machine): Promise<void> {
  s.cluster.kill(machine);
  await s.sleep(2000);
}

async function back(s: Scene, machine: Machine): Promise<void> {
  await s.cluster.start(machine);
  await s.until('it serves', () => !s.parts(machine).readiness.isStarting);
}

// above 10,000 keys a node does not walk them to count
for (const [nodes, keys] of cases(
  [[5, 501]],
  [
    [3, 10_501],
    [5, 10_501],
  ],
))
  scaledTest(`old and new maps of ${nodes} nodes count ${keys} keys exactly`, () =>
    play(nodes, keys, async (s, client) => {
      const { machines } = s.cluster;
      const [first, second] = machines;
      await client.expect(await client.map(first), keys, 'calm');
      await away(s, second);
      const old = await client.map(first);
      assert.equal(old.length, nodes - 1);
      await client.write(first, keys, keys + 199);
      await client.expect(old, keys + 199, 'one is away');
      await back(s, second);
      await client.expect(old, keys + 199, 'it is just back');
      await s.sleep(10_000);
      await client.expect(old, keys + 199, 'the old map');
      assert.deepEqual(await client.map(second), machines);
      await client.expect(machines, keys + 199, 'a new map');
    }),
  );

test('a node lists its own slots until one is missed, and the keys of its hash tags always', () =>
  play(3, 300, async (s, client) => {
    const [first] = s.cluster.machines;
    await client.call(first, 'SET', 'cart:{7}:a', 'x');
    const master = await client.masterOf(first, slotOf('{7}'));
    assert.ok((await client.call<string[]>(master, 'KEYS', '*')).includes('cart:{7}:a'));
    await away(s, master);
    await back(s, master);
    await s.sleep(3000);
    const again = new Asker(s);
    assert.deepEqual(await again.call(master, 'KEYS', '*'), []);
    assert.deepEqual(await again.call(master, 'KEYS', 'cart:{7}:*'), ['cart:{7}:a']);
    assert.deepEqual(await again.call(master, 'SCAN', '0', 'MATCH', '*{7}*', 'COUNT', '1000'), ['0', ['cart:{7}:a']]);
    assert.notEqual(await again.call(master, 'RANDOMKEY'), null);
    await again.call(master, 'DYNAMO', 'ALLKEYS');
    await again.expect([master], 301, 'ALLKEYS');
  }));

longTest('a scan fails when the keys are divided anew under it', () =>
  play(3, 300, async (s, client) => {
    const [first, second] = s.cluster.machines;
    const [cursor] = await client.call<[string]>(first, 'SCAN', '0');
    await away(s, second);
    assert.match(JSON.stringify(await client.send(first, 'SCAN', cursor)), /begin again with cursor 0/);
    await client.call(first, 'SCAN', '0');
  }),
);

longTest('a client that has slept through the restarts of all its masters is told to ask for a new map', () =>
  play(3, 300, async (s, client) => {
    const { machines } = s.cluster;
    await away(s, machines[2]);
    const old = await client.map(machines[0]);
    await back(s, machines[2]);
    for (const machine of old) {
      await away(s, machine);
      await back(s, machine);
    }
    assert.match(JSON.stringify(await client.send(old[0], 'DBSIZE')), /CLUSTERDOWN .* ask CLUSTER SLOTS again/);
    await client.expect(await client.map(old[0]), 300, 'a new map');
  }),
);
