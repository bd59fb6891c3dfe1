// @isolation simulated
/** Which nodes become one cluster and which stay apart, and whose place a node takes. */
import assert from 'node:assert/strict';
import { FALL_BACK_MS } from '../../../cluster/discovery/address-book.ts';
import { BUS_PORT } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { type Pod, Pods } from '../../pods.ts';

const seeds = (...hosts: string[]) => ['cluster-seeds', ...hosts.map((host) => `${host}:${BUS_PORT}`)];
const NO_NAME = ['cluster-announce-hostname', ''];
const library = (n: number) => `#!lua name=lib\nredis.register_function('f', function() return ${n} end)`;

function story(name: string, history: (world: Pods) => Promise<void>, define = test): void {
  define(name, async () => {
    const world = new Pods(1);
    await world.play(() => history(world));
  });
}

const longStory: typeof story = (name, history) => story(name, history, longTest);

async function running(world: Pods, set: string, count: number, ...directives: string[][]): Promise<Pod[]> {
  const pods = Array.from({ length: count }, (_, i) => world.pod(set, i, ...directives));
  for (const pod of pods) await world.start(pod);
  await world.whole(pods);
  await world.write(pods[0], 40);
  await world.whole(pods);
  return pods;
}

const membersOf = (world: Pods, pod: Pod) => world.parts(pod).ring.members.length;
const expulsions = (world: Pods) => world.said.filter((line) => line.includes('is expelled'));

// ---------------------------------------------------------------------- one cluster, or two

story('nodes that have begun alone, flushed and taken writes become one cluster with all of them', async (world) => {
  const { network } = world.cluster;
  const pods = [0, 1, 2].map((i) => world.pod('g', i, seeds('all.g'), ['cluster-founders', '1']));
  const hosts = pods.map(() => world.newAddress());
  for (const [i, host] of hosts.entries()) network.partition([host], hosts.slice(0, i));
  network.names.set('all.g', hosts);
  for (const [i, pod] of pods.entries()) {
    await world.start(pod, hosts[i]);
    await world.ready(pod);
  }
  // the oldest cluster stays, and it is the last to flush
  for (const pod of pods.toReversed()) {
    const tried = await world.write(pod);
    assert.equal(await world.ask(pod, 'FLUSHALL'), 'OK');
    world.forget(tried);
    assert.equal((await world.write(pod)).length, 8);
    await world.ask(pod, 'INCRBY', 'visits', '5');
    await world.sleep(1000);
  }
  network.healAll();
  await world.whole(pods);
  await world.check(pods);
  assert.equal(await world.ask(pods[1], 'GET', 'visits'), '15');
  for (const pod of pods) world.cluster.powerCut(pod);
  for (const [i, pod] of pods.entries()) await world.start(pod, hosts[i]);
  await world.whole(pods);
  await world.check(pods);
});

longStory('a member that has missed a flush follows it, although the floors were lifted since', async (world) => {
  const newcomer = world.pod('g', 3);
  world.configure(newcomer, null);
  await world.start(newcomer);
  const brought = await world.write(newcomer);
  await world.stop(newcomer);
  const pods = await running(world, 'g', 3);
  await world.stop(pods[2]);
  assert.equal(await world.ask(pods[0], 'FLUSHALL'), 'OK');
  world.forget([...world.written].filter((key) => !brought.includes(key)));
  world.configure(newcomer, 'g');
  await world.start(newcomer);
  await world.until('it is a member', () => world.parts(newcomer).membership.isMember);
  await world.start(pods[2]);
  await world.whole([...pods, newcomer]);
  await world.sleep(20_000);
  await world.check([...pods, newcomer]);
});

longStory("a newcomer's functions are added, and replace or delete none", async (world) => {
  const pods = await running(world, 'g', 3);
  await world.ask(pods[0], 'FUNCTION', 'LOAD', library(1));
  for (const [i, past] of [['FUNCTION', 'FLUSH'], ['PING']].entries()) {
    const pod = world.pod('g', 3 + i);
    world.configure(pod, null);
    await world.start(pod);
    await world.ask(pod, 'FUNCTION', 'LOAD', library(2));
    await world.ask(pod, ...past);
    await world.ask(
      pod,
      'FUNCTION',
      'LOAD',
      `#!lua name=own${i}\nredis.register_function('g${i}', function() return 3 end)`,
    );
    await world.stop(pod);
    world.configure(pod, 'g');
    await world.start(pod);
    pods.push(pod);
    await world.whole(pods);
    for (const at of pods) {
      assert.equal(await world.ask(at, 'FCALL', 'f', '0'), 1);
      assert.equal(await world.ask(at, 'FCALL', `g${i}`, '0'), 3);
    }
  }
});

for (const count of [1, 3])
  longStory(`two clusters with ${count} seeds each that swap addresses stay apart, and say so`, async (world) => {
    const hosts = [0, 1].map(() => [0, 1, 2].map(() => world.newAddress()));
    const sets = hosts.map((own, s) =>
      own.map((_, i) => world.pod(`s${s}`, i, seeds(...own.slice(0, count)), NO_NAME)),
    );
    for (const s of [0, 1]) for (const [i, pod] of sets[s].entries()) await world.start(pod, hosts[s][i]);
    for (const pods of sets) await world.whole(pods);
    for (const s of [0, 1]) await world.ask(sets[s][0], 'SET', `of ${s}`, 'x');
    for (const pod of sets.flat()) await world.stop(pod);
    for (const s of [0, 1]) for (const [i, pod] of sets[s].entries()) await world.start(pod, hosts[1 - s][i]);
    await world.sleep(60_000);
    for (const s of [0, 1])
      for (const pod of sets[s]) {
        assert.equal(membersOf(world, pod), 3);
        assert.equal(await world.ask(pod, 'EXISTS', `of ${1 - s}`), 0);
        assert.match(pod.server!.whyIncomplete ?? '', /it belongs to another cluster/);
      }
  });

longStory('a fresh node is not taken in by a cluster that dials its address', async (world) => {
  const pods = await running(world, 'g', 3);
  await world.stop(pods[2]);
  const fresh = world.pod('other', 1);
  await world.start(fresh, pods[2].host);
  await world.sleep(30_000);
  assert.match(world.parts(fresh).status.whyNotReady() ?? '', /waits to join.*other-0\.other:16379: no such name/);
  assert.equal(world.parts(pods[0]).membership.knownNodes().length, 3);
});

longStory(
  'a first node without seeds that comes back empty finds the cluster that has it as its seed',
  async (world) => {
    const host = world.newAddress();
    const pods = [0, 1, 2].map((i) => world.pod('g', i, i === 0 ? ['cluster-seeds', ''] : seeds(host), NO_NAME));
    for (const pod of pods) await world.start(pod, pod === pods[0] ? host : undefined);
    await world.whole(pods);
    await world.write(pods[0]);
    await world.whole(pods);
    await world.stop(pods[0]);
    pods[0].disk.wipe();
    await world.start(pods[0], host);
    await world.whole(pods);
    await world.check(pods);
  },
);

longStory('a first seed that has begun alone is ready, and does not say that all is well', async (world) => {
  const pods = await running(world, 'g', 3);
  await world.stop(pods[0]);
  pods[0].disk.wipe();
  const host = world.newAddress();
  world.cluster.network.partition([host], [pods[1].host, pods[2].host]);
  world.allowFoundingAlone(pods[0]);
  await world.start(pods[0], host);
  await world.ready(pods[0]);
  assert.match(String(await world.ask(pods[0], 'INFO', 'persistence')), /cluster_trouble:it has begun alone/);
  world.cluster.network.healAll();
  await world.whole(pods);
  await world.check(pods);
});

longStory('nodes that move one by one find each other although their seeds are gone', async (world) => {
  const hosts = [0, 1, 2].map(() => world.newAddress());
  const pods = hosts.map((_, i) => world.pod('g', i, seeds(...hosts), NO_NAME));
  for (const [i, pod] of pods.entries()) await world.start(pod, hosts[i]);
  for (const pod of pods) {
    await world.whole(pods);
    await world.stop(pod);
    await world.start(pod);
  }
  await world.sleep(FALL_BACK_MS + 2000);
  assert.equal(world.whyNotWhole(pods), null);
});

// ---------------------------------------------------------------------- backups

longStory('the backups of a cluster are a cluster again, at other addresses and without an operator', async (world) => {
  const pods = await running(world, 'g', 5);
  const [token] = (await world.ask(pods[0], 'DGET', 'cart')) as string[];
  const copies = pods.map((_, i) => world.pod('drill', i, ['cluster-auto-join', 'no']));
  for (const [i, copy] of copies.entries()) world.restore(pods[i], copy);
  for (const copy of copies) await world.start(copy);
  await world.whole(copies);
  await world.check(copies);
  assert.match(String(await world.ask(copies[3], 'DSET', 'cart', 'x', 'CONTEXT', token)), /^g1\./);
  assert.equal(await world.ask(copies[0], 'FLUSHALL'), 'OK');
  await world.sleep(30_000);
  assert.equal(world.whyNotWhole(pods), null);
  await world.check(pods);
});

longStory('one backup of five that runs alone says that it lacks keys; one of three has them all', async (world) => {
  for (const [count, doubt] of [[5, /lacks keys/] as const, [3, /^$/] as const]) {
    const [original] = await running(world, `of${count}`, count);
    const copy = world.pod('drill', count);
    world.restore(original, copy);
    world.configure(copy, null);
    await world.start(copy);
    assert.match(copy.server!.whyIncomplete ?? '', doubt);
  }
});

story('a backup that is put back in its place is the member that it was, and follows a flush', async (world) => {
  const pods = await running(world, 'g', 3);
  const { nodeId } = pods[1].server!;
  const backup = world.cluster.addMachine();
  world.restore(pods[1], backup);
  assert.equal(await world.ask(pods[0], 'FLUSHALL'), 'OK');
  world.forget(world.written);
  await world.sleep(3000);
  await world.write(pods[0]);
  await world.stop(pods[1]);
  world.restore(backup, pods[1]);
  await world.start(pods[1]);
  await world.whole(pods);
  await world.check(pods);
  assert.equal(pods[1].server!.nodeId, nodeId);
});

// ---------------------------------------------------------------------- whose place a node takes

for (const [name, directives] of Object.entries({
  'its seed': () => [NO_NAME],
  'its cluster-host': (i: number) => [NO_NAME, seeds('g-0.g'), ['cluster-host', `machine ${i}`]],
}))
  (name === 'its seed' ? story : longStory)(
    `an empty node replaces the member with ${name}, and answers PING when it has the data`,
    async (world) => {
      const pods = [0, 1, 2].map((i) => world.pod('g', i, ...directives(i)));
      for (const pod of pods) await world.start(pod);
      await world.whole(pods);
      await world.write(pods[0], 200);
      await world.sleep(2000);
      await world.stop(pods[2]);
      pods[2].disk.wipe();
      await world.start(pods[2]);
      while ((await world.ask(pods[2], 'PING')) !== 'PONG') await world.sleep(5);
      assert.equal(pods[2].server!.keys.databases[0].keys, 200);
      await world.whole(pods);
    },
  );

longStory('a node at the address of a member that is down takes nobody’s place', async (world) => {
  const pods = await running(world, 'g', 4, NO_NAME);
  await world.stop(pods[3]);
  const newcomer = world.pod('g', 4, NO_NAME);
  await world.start(newcomer, pods[3].host);
  await world.sleep(30_000);
  await world.start(pods[3]);
  await world.whole([...pods, newcomer]);
  assert.deepEqual(expulsions(world), []);
});

longStory('a member that answers is not replaced, even if only others hear it', async (world) => {
  const pods = await running(world, 'g', 3);
  const [contact, , namesake] = pods.toSorted((a, b) => (a.server!.nodeId < b.server!.nodeId ? -1 : 1));
  world.cluster.network.partition([contact.host], [namesake.host]);
  await world.sleep(20_000);
  const newcomer = world.pod('g', 3, ['cluster-announce-hostname', namesake.dnsName]);
  await world.start(newcomer);
  await world.until('it is a member', () => world.parts(newcomer).membership.isMember);
  world.cluster.network.healAll();
  await world.whole([...pods, newcomer]);
  assert.deepEqual(expulsions(world), []);
});

longStory('nor is one that has the last copy of a partition', async (world) => {
  const one = ['n', 'r', 'w'].map((x) => [`cluster-${x}`, '1']);
  const pods = await running(world, 'g', 3, ...one);
  await world.stop(pods[2]);
  const newcomer = world.pod('g', 2, ...one);
  await world.start(newcomer);
  await world.sleep(30_000);
  assert.match(
    world.parts(newcomer).status.whyNotReady() ?? '',
    /some of its partitions have too few other replicas that are up/,
  );
  await world.stop(newcomer);
  await world.start(pods[2]);
  await world.whole(pods);
  await world.check(pods);
});
