// @isolation shared
/** `connect` on real clusters: stops, kills, freezes, cuts, and the preferred node. None has a Sentinel directive. */

import assert from 'node:assert/strict';
import type { GrammeClient } from '../../src/client.ts';
import { laterTest, longTest, test, tiers } from '../../src/sim/effort.ts';
import { startNodes } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { hostsOf, kept, nodeOf, open, outcome, reaches } from './clients.ts';
import { Traffic } from './traffic.ts';

test('a client leaves a killed, a frozen and a cut-off node, with its subscriber and its worker', async (t) => {
  const cluster = await startNodes(t, { count: 3 });
  const redis = await open(t, hostsOf(cluster.nodes), { silenceTimeout: 3_600_000 });
  const [subscriber, worker] = [kept(t, redis.duplicate()), kept(t, redis.duplicate())];
  const heard = new Set<string>();
  await subscriber.on('message', (_, text) => heard.add(text)).subscribe('news');
  for (const fault of ['kill', 'pause', 'cut'] as const) {
    const popped = worker.blpop('jobs', 0);
    const node = nodeOf(cluster.nodes, redis);
    await (fault === 'cut' ? cluster.cut([node]) : node[fault]());
    for (const client of [redis, subscriber, worker]) await reaches(client, (port) => port !== node.port);
    await cluster.settled();
    await redis.rpush('jobs', fault);
    assert.deepEqual(await popped, ['jobs', fault]);
    await eventually(async () => assert.ok((await redis.publish('news', fault)) > 0 && heard.has(fault)));
    await cluster.recover();
  }
});

longTest('a client stays with the only node that it reaches, since no other can speak against it', async (t) => {
  const cluster = await startNodes(t, { count: 3 });
  const redis = await open(t, hostsOf(cluster.nodes), { silenceTimeout: 3_600_000 });
  const node = nodeOf(cluster.nodes, redis);
  const [witness, third] = cluster.nodes.filter((other) => other !== node);
  await third.kill();
  await cluster.cut([witness]);
  await cluster.settled();
  const id = await redis.client('ID');
  node.pause();
  const reply = redis.client('ID');
  await sleep(2000);
  node.resume();
  assert.equal(await reply, id);
});

longTest('a client follows the preferred node, but its pinned duplicates stay', async (t) => {
  const cluster = await startNodes(t, { count: 3, directives: { 'cluster-coordinators': 'one' } });
  const lead = await cluster.preferredLead();
  const redis = await open(t, hostsOf(cluster.nodes));
  await reaches(redis, (port) => port === lead.port);
  await lead.kill();
  await cluster.settled();
  // For a moment both the client and the other nodes may still name the dead lead.
  await reaches(redis, (port) => port !== lead.port);
  await eventually(async () => assert.equal(redis.options.port, (await cluster.preferredBy())?.port));
  const next = nodeOf(cluster.nodes, redis);

  const pins: ((client: GrammeClient) => Promise<unknown>)[] = [
    (client) => client.subscribe('news'),
    (client) => client.watch('k'),
    (client) => client.client('TRACKING', 'ON'),
    async (client) => void outcome(client.blpop('never', 0)),
  ];
  const pinned = pins.map(() => kept(t, redis.duplicate()));
  await Promise.all(pins.map((pin, i) => pin(pinned[i])));
  await eventually(async () => assert.equal((await next.info('clients')).get('blocked_clients'), '1'));
  await lead.restart();
  await cluster.settled();
  const traffic = new Traffic(t, redis);
  await reaches(redis, (port) => port === lead.port);
  assert.deepEqual(await traffic.stop(cluster), []);
  const places = pinned.map(({ options: { port } }) => (port === next.port ? 'stayed' : `${port}, lead ${lead.port}`));
  assert.deepEqual(places, Array(pins.length).fill('stayed'));
  await pinned[1].unwatch();
  await reaches(pinned[1], (port) => port === lead.port);
});

for (const coordinators of tiers([], ['one'], ['each']))
  laterTest(`a rolling restart causes no error, with cluster-coordinators ${coordinators}`, async (t) => {
    const args = ['--user', 'app on >p ~* &* +@all -@admin +client|list -flushall -flushdb'];
    const directives = { 'cluster-coordinators': coordinators };
    const cluster = await startNodes(t, { count: 3, mode: 'process', args, directives });
    const redis = await open(t, hostsOf(cluster.nodes), { username: 'app', password: 'p' });
    const traffic = new Traffic(t, redis);
    for (let i = 0; i < 3; i++) {
      await traffic.progress();
      const node = nodeOf(cluster.nodes, redis);
      await node.terminate();
      await traffic.progress();
      await node.restart();
      await cluster.settled();
    }
    assert.deepEqual(await traffic.stop(cluster), []);
  });

longTest('no write runs twice if a node is killed, also during its stop, and a busy node is not left', async (t) => {
  const cluster = await startNodes(t, { count: 3, mode: 'process' });
  const redis = await open(t, hostsOf(cluster.nodes));
  const id = await redis.client('ID');
  await redis.eval('local e = os.clock() + 2 while os.clock() < e do for i = 1, 1e5 do end end', 0);
  assert.equal(await redis.client('ID'), id);

  const traffic = new Traffic(t, redis);
  for (const stoppingMs of [null, 20, 200]) {
    await traffic.progress();
    const node = nodeOf(cluster.nodes, redis);
    const stopped = stoppingMs === null ? null : node.terminate();
    await sleep(stoppingMs ?? 0);
    await Promise.all([node.kill(), stopped]);
    await traffic.progress();
    await cluster.recover();
  }
  const errors = await traffic.stop(cluster, true);
  assert.deepEqual(
    errors.filter((error) => !/INDOUBT|ABORTED/.test(error)),
    [],
  );
});

longTest('with five hosts and three probes, a client finds the preferred node and survives two deaths', async (t) => {
  const cluster = await startNodes(t, { count: 5, directives: { 'cluster-n': 5, 'cluster-coordinators': 'one' } });
  const clients = await Promise.all([1, 2, 3, 4].map(() => open(t, hostsOf(cluster.nodes))));
  for (const fault of ['kill', 'pause', null] as const) {
    await eventually(async () => {
      const preferred = await cluster.preferredBy();
      assert.ok(preferred?.state === 'up');
      for (const client of clients) assert.equal(client.options.port, preferred.port);
    });
    await Promise.all(clients.map((client) => client.get('k')));
    if (fault !== null) await nodeOf(cluster.nodes, clients[0])[fault]();
    await cluster.settled();
  }
});
