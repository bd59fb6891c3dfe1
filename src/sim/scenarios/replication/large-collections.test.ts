// @isolation simulated
/**
 * A large collection that is written to while nodes stall again and again: what they send one another is as large
 * as what they have missed, and not as large as the collection. Bytes are counted and not ms: in the simulator nothing
 * takes long.
 */
import assert from 'node:assert/strict';
import { checkConvergence } from '../../checkers/convergence.ts';
import { type ClusterOptions, type Machine, mix, SimCluster } from '../../cluster.ts';
import { longTest, seeds } from '../../effort.ts';
import { SeededRandom } from '../../world/random.ts';

const ITEMS = 5000;
const ITEM_BYTES = 200;
const PUSHED_AT_ONCE = 500;
const SECONDS = 5;
const CLIENTS_PER_NODE = 4;
/** Longest moment for which a node stalls, and goes on, in ms. */
const STALL_MS = 800;
/**
 * Each command goes to two replicas, and what is missed goes there again. The list has as many as five hundred of them.
 */
const BYTES_PER_COMMAND = 10 * ITEM_BYTES;
/** A seed with which replicas miss writes to the list. */
const MISSES = 2;

const item = (name: string) => name.padEnd(ITEM_BYTES, 'x');

/**
 * Clients write to the list `l`, and nodes stutter. Returns how many commands that were, and what nodes sent one
 * another.
 * @param misses the last node is away while the list is made
 */
async function play(
  options: Partial<ClusterOptions> & { seed: number },
  commandOf: (name: string, n: number) => string[],
  misses = false,
): Promise<{ commands: number; bytes: number }> {
  const cluster = new SimCluster({ nodes: 3, partitions: 16, ...options });
  const { time, machines, network } = cluster;
  const random = new SeededRandom(mix(options.seed, 9));
  const hosts = new Set(machines.map((m) => m.host));
  let bytes = 0;
  let commands = 0;
  let stopping = false;
  const work = async ({ address, name }: Machine, i: number) => {
    const client = cluster.client();
    for (let n = i; !stopping; n++) {
      if ((await client.call(address, commandOf(`${name}.${i}.${n}`, n), 10_000)).kind === 'ok') commands++;
      await time.sleep(random.next() * 10);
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
    if (misses) cluster.kill(machines[2]);
    for (let n = 0; n < ITEMS; n += PUSHED_AT_ONCE) {
      const items = Array.from({ length: PUSHED_AT_ONCE }, (_, i) => item(`${n + i}`));
      assert.equal((await cluster.ask(machines[0], ['RPUSH', 'l', ...items], 10_000)).kind, 'ok');
    }
    await time.sleep(1000);
    if (misses) await cluster.start(machines[2]);
    network.onDelivered = (from, to, { length }) => {
      if (hosts.has(from.split(':')[0]) && hosts.has(to.split(':')[0])) bytes += length;
    };
    const clients = machines.flatMap((m) => Array.from({ length: CLIENTS_PER_NODE }, (_, i) => work(m, i)));
    const all = [...clients, ...machines.map(stutter)];
    await time.sleep(SECONDS * 1000);
    stopping = true;
    await Promise.all(all);
    const counted = bytes;
    await time.sleep(20_000);
    assert.deepEqual(checkConvergence(await cluster.copies(['l', 'other'])).problems, []);
    bytes = counted;
  });
  assert.ok(commands > 100, `${commands} commands`);
  return { commands, bytes };
}

const pushOrPop = (name: string, n: number) => (n % 2 === 0 ? ['RPUSH', 'l', item(name)] : ['LPOP', 'l']);

for (const seed of [1, MISSES]) {
  longTest(`nodes that stutter tell one another what is missing of a large list (seed ${seed})`, async () => {
    const { commands, bytes } = await play({ seed }, pushOrPop);
    assert.ok(bytes < commands * BYTES_PER_COMMAND, `${bytes} bytes for ${commands} commands`);
  });
}

longTest('a node that has missed all of it gets it once', async () => {
  for (const seed of seeds(0, 2)) {
    const { commands, bytes } = await play({ seed }, pushOrPop, true);
    const most = commands * BYTES_PER_COMMAND + 1.5 * ITEMS * ITEM_BYTES;
    assert.ok(bytes < most, `${bytes} bytes for ${commands} commands`);
  }
});

longTest('so do those that lend it', async () => {
  const { commands, bytes } = await play({ seed: 1 }, (name, n) =>
    n % 4 === 0
      ? ['LMOVE', 'l', 'other', 'LEFT', 'RIGHT']
      : n % 4 === 1
        ? ['LMOVE', 'other', 'l', 'LEFT', 'RIGHT']
        : pushOrPop(name, n),
  );
  assert.ok(bytes < commands * BYTES_PER_COMMAND, `${bytes} bytes for ${commands} commands`);
});
