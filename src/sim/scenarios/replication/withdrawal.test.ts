// @isolation simulated
/**
 * Single steps of withdrawing and dropping. With a write goes everything that has seen it, and nothing that came before
 * it.
 */
import assert from 'node:assert/strict';
import { type ClusterOptions, type Machine, SimCluster } from '../../cluster.ts';
import { longTest, scaledTest, seeds, test } from '../../effort.ts';

type Call = (at: Machine, ...args: string[]) => Promise<unknown>;

async function play(
  options: Partial<ClusterOptions>,
  scene: (cluster: SimCluster, homes: Machine[], call: Call) => Promise<void>,
): Promise<void> {
  const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: 1, ...options });
  const call: Call = async (at, ...args) => {
    const outcome = await cluster.client().call(at.address, args, 8000);
    return outcome.kind === 'ok' ? outcome.reply : outcome.message;
  };
  await cluster.play(async () => {
    await cluster.time.sleep(2000);
    await scene(cluster, cluster.homes('k'), call);
  });
}

test('a write that the replicas have taken stands, though a later one of its tick is refused', () =>
  play({}, async (cluster, [first, second], call) => {
    assert.equal(await call(first, 'INCR', 'k'), 1);
    const [own, other] = [cluster.client(), cluster.client()];
    await own.call(first.address, ['PING'], 1000);
    await other.call(second.address, ['PING'], 1000);
    // the others take no forwarded write of it, as after a withdrawal
    for (const m of cluster.machines.filter((x) => x !== first)) m.server!.routing!.cluster.fences.has = () => true;
    cluster.pause(first);
    const mine = own.call(first.address, ['INCR', 'k'], 8000);
    await cluster.time.sleep(20);
    void other.call(second.address, ['INCR', 'k'], 8000);
    await cluster.time.sleep(20);
    cluster.resume(first);
    assert.deepEqual(await mine, { kind: 'ok', reply: 2 });
    await cluster.time.sleep(100);
    const { undone, byEvent } = first.server!.routing!.stats;
    assert.ok(undone > 0, 'the later one was taken back');
    assert.equal(byEvent, 0);
  }));

for (const [r, read, nothing] of [
  [1, ['GET', 'k'], null],
  [1, ['MGET', 'k', 'other'], [null, null]],
  [1, ['EVAL_RO', 'return redis.call("GET", "k")', '0'], null],
  [2, ['GET', 'k'], null],
] as const)
  (r === 2 ? test : longTest)(`a dropped write is not read, whoever compares: ${read[0]}, R ${r}`, () =>
    play({ r }, async (cluster, [first, ...others], call) => {
      const { network, time } = cluster;
      for (const m of others) network.cut(first.host, m.host);
      const written = call(others[0], 'SET', 'k', 'v');
      await time.sleep(50);
      for (const m of others) network.cut(m.host, first.host);
      assert.deepEqual(await call(first, ...read), nothing);
      assert.equal(first.server!.routing!.stats.dropped, 1);
      assert.equal(await written, 'OK');
    }),
  );

test('a node that was paused is not taken for the end of a dead link', () =>
  play({}, async (cluster, [first, second], call) => {
    cluster.pause(first);
    assert.equal(await call(second, 'INCR', 'k'), 1);
    cluster.resume(first);
    await cluster.time.sleep(100);
    for (const m of cluster.machines) assert.deepEqual([...m.server!.routing!.cluster.deadLinks.otherEnds()], []);
  }));

test('a command is withdrawn from a member at the other end of a dead link too', () =>
  play({ nodes: 5 }, async (cluster, homes, call) => {
    const [origin, other] = cluster.machines.filter((m) => !homes.includes(m));
    cluster.network.partition([origin.host], [other.host]);
    await cluster.time.sleep(1000);
    cluster.pause(homes[0]);
    assert.equal(await call(origin, 'INCR', 'k'), 1);
  }));

for (const seed of seeds(0, 2))
  longTest(`a read of several keys that runs again takes no other client's write with it (seed ${seed})`, () =>
    play({ seed, partitions: 64, settings: [['cluster-coordinators', 'each']] }, async (cluster, _, call) => {
      const { network, machines } = cluster;
      network.faults = { ...network.faults, delay: { kind: 'exponential', min: 0.1, mean: 2 } };
      for (let round = 0; round < 100; round++) {
        const [a, b, c] = ['a', 'b', 'c'].map((key) => key + round);
        const commands = [
          ['MSETNX', a, '1', b, '1', c, '1'],
          ['INCR', a],
          ['APPEND', b, 'x'],
        ];
        const replies = await Promise.all(machines.flatMap((m) => commands.map((words) => call(m, ...words))));
        assert.deepEqual(
          replies.filter((reply) => typeof reply !== 'number'),
          [],
        );
      }
      for (const m of machines) assert.equal(m.server!.routing!.stats.dropped + m.server!.routing!.stats.byEvent, 0);
    }),
  );

for (const [what, up, down] of [
  ['counters', '"INCRBY", KEYS[1]', '"INCRBY", KEYS[2]'],
  ['fields', '"HINCRBY", KEYS[1], "f"', '"HINCRBY", KEYS[2], "f"'],
])
  longTest(`no half remains of a transfer between ${what} that reaches the homes of one key only`, () =>
    play({ nodes: 5, partitions: 64 }, async (cluster, [first, ...replicas], call) => {
      const { network, time, machines } = cluster;
      const [origin, taker] = machines.filter((m) => m !== first && !replicas.includes(m));
      const names = Array.from({ length: 500 }, (_, i) => `other${i}`);
      const other = names.find((key) => cluster.homes(key)[0] !== origin && cluster.homes(key).includes(taker))!;
      const script = `return redis.call(${up}, ARGV[1]) + redis.call(${down}, -ARGV[1])`;
      const transfer = (at: Machine, by: number) => call(at, 'EVAL', script, '2', 'k', other, `${by}`);
      assert.equal(await transfer(first, 1), 0);
      const { replicator } = first.server!.routing!.cluster;
      const { write } = replicator;
      replicator.write = (...args) => {
        replicator.write = write;
        for (const m of [origin, ...replicas]) network.cut(first.host, m.host);
        network.cut(taker.host, first.host);
        replicator.write(...args);
      };
      const moved = transfer(origin, 10);
      await time.sleep(50);
      network.partition(
        [first.host],
        machines.filter((m) => m !== first).map((m) => m.host),
      );
      assert.match(String(await moved), /may have run/);
      await time.sleep(1000);
      network.healAll();
      await time.sleep(15_000);
      for (const m of machines) assert.equal(await transfer(m, 1), 0);
    }),
  );

longTest('a dropped write is not waited for when two members are silent, though its coordinator answers', () =>
  play({ nodes: 5 }, async (cluster, [first, ...replicas], call) => {
    const origin = cluster.machines.find((m) => m !== first && !replicas.includes(m))!;
    for (const m of replicas) cluster.pause(m);
    const began = cluster.time.monotonic();
    assert.match(String(await call(origin, 'INCR', 'k')), /may have run/);
    assert.ok(cluster.time.monotonic() - began < 700, `${cluster.time.monotonic() - began} ms`);
  }),
);

for (const seed of seeds(1, 2))
  scaledTest(
    `a coordinator stops while forwarded writes wait for its replicas, and each counts once (seed ${seed})`,
    () =>
      play({ seed }, async (cluster, [first, second], call) => {
        const { network, time } = cluster;
        network.faults = { ...network.faults, delay: { kind: 'exponential', min: 1, mean: 3 } };
        const replies: unknown[] = [];
        const increments = Array.from({ length: 100 }, async (_, i) => {
          await time.sleep(i);
          replies.push(await call(second, 'INCR', 'k'));
        });
        await time.sleep(40);
        await cluster.stop(first);
        await Promise.all(increments);
        await cluster.start(first);
        assert.equal(new Set(replies.filter((reply) => typeof reply === 'number')).size, 100);
        assert.equal(await call(first, 'INCR', 'k'), 101);
      }),
  );

for (const single of ['before', 'behind'])
  longTest(`no half remains of a transfer that has a write to one of its keys ${single} it`, () =>
    play({ nodes: 5, partitions: 64 }, async (cluster, [first, ...replicas], call) => {
      const { network, time, machines } = cluster;
      const names = Array.from({ length: 500 }, (_, i) => `other${i}`);
      const isOutside = (m: Machine) => m !== first && !replicas.includes(m);
      // while its first home is down, both keys have one coordinator, which need not borrow
      const other = names.find((key) => isOutside(cluster.homes(key)[0]) && cluster.homes(key)[1] === first)!;
      const [dead, , shared] = cluster.homes(other);
      const origin = machines.find((m) => isOutside(m) && m !== dead)!;
      const script = 'return {redis.call("INCRBY", KEYS[1], ARGV[1]), redis.call("DECRBY", KEYS[2], ARGV[1])}';
      const transfer = (by: number) => call(origin, 'EVAL', script, '2', 'k', other, `${by}`);
      cluster.kill(dead);
      await time.sleep(3000);
      await transfer(100);
      // only a home of the one key is reached, and its answer is lost
      network.cut(first.host, shared.host);
      const { replicator } = first.server!.routing!.cluster;
      const { onAck } = replicator;
      replicator.onAck = () => {};
      const steps = [() => transfer(1000), () => call(origin, 'INCR', 'k')];
      const sent = (single === 'before' ? steps.reverse() : steps).map((step, i) => time.sleep(10 * i).then(step));
      await time.sleep(50);
      network.partition([first.host], [origin.host, ...replicas.map((m) => m.host)]);
      await Promise.all(sent);
      await time.sleep(1000);
      replicator.onAck = onAck;
      network.healAll();
      await cluster.start(dead);
      await time.sleep(15_000);
      const [up, down] = (await transfer(1)) as number[];
      assert.ok([0, 1].includes(up + down), `${up} and ${down}`);
    }),
  );
