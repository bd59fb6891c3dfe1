// @isolation simulated
/**
 * Nodes that stall for a moment, again and again, as those do that have just started or share a processor. They
 * suspect one another, so that several run commands on a key at once; and nobody is told what another has been told.
 */

import assert from 'node:assert/strict';
import { type Machine, mix, SimCluster } from '../../cluster.ts';
import { bulkSeeds, tieredTest } from '../../effort.ts';
import { SeededRandom } from '../../world/random.ts';

/** Longest moment for which a node stalls, and goes on, in ms. */
const STALL_MS = 400;
const SECONDS = 3;
const CLIENTS_PER_NODE = 5;
const KEYS = 3;
const ENOUGH_NUMBERS = 50;

for (const seed of bulkSeeds(1, 8)) {
  tieredTest(`each number is given once while nodes stutter (seed ${seed})`, async () => {
    const cluster = new SimCluster({ seed, nodes: 3, partitions: 64 });
    const { time, machines, network } = cluster;
    const random = new SeededRandom(mix(seed, 9));
    const given = new Set<string>();
    const twice: string[] = [];
    let stopping = false;
    const count = async ({ address }: Machine) => {
      const client = cluster.client();
      while (!stopping) {
        const key = `c${random.int(KEYS)}`;
        const outcome = await client.call(address, ['INCR', key], 10_000);
        if (outcome.kind !== 'ok') continue;
        const name = `${key} = ${outcome.reply}`;
        if (given.has(name)) twice.push(name);
        given.add(name);
        if (random.next() < 0.2) await time.sleep(random.next() * 5);
      }
    };
    const stutter = async (machine: Machine) => {
      while (!stopping) {
        await time.sleep(random.next() * STALL_MS);
        cluster.pause(machine);
        await time.sleep(random.next() * STALL_MS);
        cluster.resume(machine);
      }
    };
    await cluster.play(async () => {
      network.faults = { ...network.faults, delay: { kind: 'exponential', min: 0.2, mean: 10 } };
      const clients = machines.flatMap((m) => Array.from({ length: CLIENTS_PER_NODE }, () => count(m)));
      const all = [...clients, ...machines.map(stutter)];
      await time.sleep(SECONDS * 1000);
      // With some seeds the nodes are rarely awake together, and need longer for enough increments.
      if (given.size <= ENOUGH_NUMBERS) await time.sleep(SECONDS * 1000);
      stopping = true;
      await Promise.all(all);
    });
    assert.ok(given.size > ENOUGH_NUMBERS, `${given.size} numbers given`);
    assert.deepEqual(twice, []);
  });
}
