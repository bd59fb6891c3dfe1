// @isolation simulated
/**
 * Tests the network cost of moving partitions, with and without concurrent writes. Only the moved keys may be sent, and
 * former replicas must not send again what the new replicas already have.
 */
import assert from 'node:assert/strict';
import { CATCHING_UP } from '../../background/task.ts';
import { type Machine, SimCluster } from '../../sim/cluster.ts';
import { longTest, scaled, scaledTest, test } from '../../sim/effort.ts';
import { withLimits } from '../../sim/faults/limits.ts';
import { SLOW_DISK } from '../../sim/world/disk.ts';

const KEYS = scaled(2000, 6000);
const VALUE = 'x'.repeat(100);
const KEY_BYTES = 'key:00000000'.length + VALUE.length;
const PIPELINE = 500;

const parts = (m: Machine) => m.server!.routing!.cluster;
const keyOf = (i: number) => `key:${String(i).padStart(8, '0')}`;

class Moves {
  readonly cluster: SimCluster;

  constructor(seed: number, nodes: number, partitions = 64) {
    this.cluster = new SimCluster({ seed, nodes, partitions, appendfsync: 'everysec' });
  }

  get up(): Machine[] {
    return this.cluster.machines.filter((m) => m.server !== null);
  }

  sum(of: (m: Machine) => number): number {
    return this.up.reduce((total, m) => total + of(m), 0);
  }

  busBytes(): number {
    return this.sum((m) => parts(m).bus.stats.bytesIn);
  }

  async fill(): Promise<void> {
    const client = this.cluster.client();
    for (let i = 0; i < KEYS; i += PIPELINE) {
      const sets = Array.from({ length: PIPELINE }, (_, k) => ['SET', keyOf(i + k), VALUE]);
      for (const reply of await client.pipeline(this.cluster.machines[0].address, sets, 20_000))
        assert.equal(reply.kind, 'ok');
    }
    await this.cluster.time.sleep(2000);
  }

  /** Waits until no partition is moving and no node holds stray keys. */
  async settled(limitMs = 60_000): Promise<void> {
    const { time } = this.cluster;
    const until = time.monotonic() + limitMs;
    const open = () => this.sum((m) => parts(m).ring.movingPartitions().length + parts(m).repair.strayPartitions);
    while (open() > 0) {
      assert.ok(time.monotonic() < until, `${open()} partitions are not where they belong`);
      await time.sleep(50);
    }
  }

  /** Starts a new node, and returns it as soon as it is a member. */
  async join(): Promise<Machine> {
    const machine = await this.cluster.join();
    const isMember = (m: Machine) => parts(m).ring.isMember(machine.server?.nodeId ?? '');
    while (!this.up.every(isMember)) await this.cluster.time.sleep(10);
    return machine;
  }

  /** Counts a machine's keys in the partitions of which it is a replica. */
  held(m: Machine): number {
    const { keys } = m.server!.store;
    const { ring } = parts(m);
    let n = 0;
    for (let p = 0; p < ring.partitions; p++)
      if (ring.homes(p).includes(m.server!.nodeId)) n += keys.databases[0].shards[p].size;
    return n;
  }

  run(work: () => Promise<void>): Promise<void> {
    return this.cluster.play(async () => {
      await this.fill();
      await work();
    });
  }
}

longTest(
  'a fourth node joins: at most twice what it gets is on the bus, and the former replicas send nothing twice',
  async () => {
    const s = new Moves(1, 3);
    await s.run(async () => {
      const before = s.busBytes();
      const began = s.cluster.time.monotonic();
      const joined = await s.join();
      await s.settled();
      const ms = s.cluster.time.monotonic() - began;
      const bytes = s.busBytes() - before;
      const held = s.held(joined);
      assert.ok(held > KEYS / 2, `it holds ${held} keys`);
      assert.ok(bytes <= 2 * held * KEY_BYTES, `${bytes} bytes for ${held * KEY_BYTES}`);
      // Every key was sent once.
      assert.equal(
        s.sum((m) => parts(m).stateTransfer.stats.sent),
        held,
      );
      assert.equal(
        s.sum((m) => parts(m).repair.stats.strays),
        held,
      );
      assert.ok(ms < 10_000, `it took ${ms} ms`);
    });
  },
);

for (const [batchKeys, backlog] of [
  [20, CATCHING_UP],
  [KEYS, 0],
])
  longTest(
    `partitions that have moved away are dropped with a backlog of ${backlog} if a batch has ${batchKeys} keys`,
    () =>
      withLimits({ 'stray-batch-keys': batchKeys }, async () => {
        const s = new Moves(1, 3, 16);
        await s.run(async () => {
          const { handoff } = s.up[0].server!.store.scheduler.tasks;
          const runPiece = handoff.runPiece.bind(handoff);
          const seen = new Set<number>();
          handoff.runPiece = (work) => {
            seen.add(handoff.backlog());
            return runPiece(work);
          };
          await s.join();
          await s.settled();
          await s.cluster.time.sleep(1000);
          assert.deepEqual([[...seen], handoff.backlog()], [[backlog], 0]);
        });
      }),
  );

longTest('a node leaves: its keys are sent once to their new replicas', async () => {
  const s = new Moves(2, 4);
  await s.run(async () => {
    const [leaver, other] = s.cluster.machines;
    const held = s.held(leaver);
    const before = s.busBytes();
    parts(leaver).membership.requests.leave();
    const { membership } = parts(other);
    while (!membership.isLeaving(leaver.server!.nodeId)) await s.cluster.time.sleep(100);
    assert.ok(membership.planner.plan() !== null && membership.planner.commit([]) !== null);
    leaver.member = false;
    await s.cluster.time.sleep(1000);
    await s.settled();
    const bytes = s.busBytes() - before;
    assert.ok(held > KEYS / 2, `it held ${held} keys`);
    assert.ok(bytes <= 2 * held * KEY_BYTES, `${bytes} bytes for ${held * KEY_BYTES}`);
    assert.equal(
      s.sum((m) => parts(m).stateTransfer.stats.sent),
      held,
    );
    assert.equal(s.held(leaver), 0);
    for (const m of s.cluster.machines.slice(1)) assert.equal(s.held(m), KEYS);
  });
});

longTest('with writes during a move, only the changed keys are sent again', async () => {
  const s = new Moves(3, 3);
  await s.run(async () => {
    const [at] = s.cluster.machines;
    const client = s.cluster.client();
    let writes = 0;
    let stopped = false;
    const writing = (async () => {
      while (!stopped) {
        const reply = await client.call(at.address, ['SET', keyOf((writes * 7) % KEYS), `${VALUE}${writes}`], 20_000);
        assert.equal(reply.kind, 'ok');
        writes++;
        await s.cluster.time.sleep(5);
      }
    })();
    const joined = await s.join();
    await s.settled();
    const sent = s.sum((m) => parts(m).stateTransfer.stats.sent);
    stopped = true;
    await writing;
    const held = s.held(joined);
    assert.ok(writes > 100, `${writes} writes`);
    // A key written during the move may be sent once to the new replica, and as a stray key to three replicas.
    assert.ok(sent <= held + 4 * writes, `${sent} states for ${held} keys and ${writes} writes`);
    await s.cluster.ready(60_000);
    for (let i = 0; i < Math.min(writes, KEYS); i += 97) {
      const key = keyOf((i * 7) % KEYS);
      const copies = s.cluster.residentCopies([key]).get(key)!;
      assert.equal(new Set(copies.filter((c) => c.context).map((c) => c.context)).size, 1, key);
    }
  });
});

test('a new replica does not confirm a partition whose repairs have failed', async () => {
  const s = new Moves(5, 2, 1);
  await s.run(async () => {
    const joined = await s.cluster.join();
    while (joined.server === null) await s.cluster.time.sleep(1);
    const { repair } = parts(joined);
    const transfers = repair['transfers'];
    // The first bulk fetch brings nothing, as if all keys had been written after it, and every repair fails.
    transfers.fetchAll = async () => void Reflect.deleteProperty(transfers, 'fetchAll');
    repair['exchanges'].exchange = async () => false;
    while (parts(joined).repair.stats.transferred === 0) await s.cluster.time.sleep(1);
    assert.equal(s.held(joined), KEYS);
  });
});

scaledTest('a move that is interrupted goes on with what is missing', async () => {
  const s = new Moves(4, 2, 1);
  await s.run(async () => {
    const joined = await s.join();
    const sent = () => s.sum((m) => parts(m).stateTransfer.stats.sent);
    while (parts(joined).stateTransfer.stats.received < KEYS / 2) await s.cluster.time.sleep(0.1);
    // Break the new node's links while the second half of the keys is in flight.
    while (sent() < (KEYS * 3) / 4) await s.cluster.time.sleep(0.1);
    assert.equal(parts(joined).ring.movingPartitions().length, 1);
    for (const m of s.cluster.machines.slice(0, 2)) parts(joined).peers.get(m.server!.nodeId).link?.destroy();
    await s.cluster.time.sleep(3000);
    await s.settled();
    assert.equal(s.held(joined), KEYS);
    // Any number of states may have been in flight. Only those of a bucket that was cut in two arrive twice.
    const { received } = parts(joined).stateTransfer.stats;
    assert.ok(received >= KEYS && received < 1.02 * KEYS, `${received} states for ${KEYS} keys`);
  });
});

longTest(
  'a fallback node hands off all its hashes when the replica returns, however slowly the replicas respond',
  async () => {
    const cluster = new SimCluster({ seed: 7, nodes: 3, n: 2, r: 1, w: 1, partitions: 1 });
    const { time } = cluster;
    await cluster.play(async () => {
      const [owner, other] = cluster.homes('any');
      const fallback = cluster.machines.find((m) => m !== owner && m !== other)!;
      // Every Merkle bucket also holds keys that the fallback node lacks, so it must ask about each of its keys.
      const sets = Array.from({ length: 2000 }, (_, i) => ['SET', keyOf(i), 'v']);
      await cluster.client().pipeline(owner.address, sets, 20_000);
      await time.sleep(2500);
      cluster.kill(owner);
      for (let i = 0; i < 20; i++) {
        const reply = await cluster.client().call(fallback.address, ['HSET', `hash:${i}`, 'f', 'v'], 20_000);
        assert.equal(reply.kind, 'ok');
      }
      await time.sleep(2500);
      const held = () => parts(fallback).repair.strayPartitions;
      assert.equal(held(), 1);
      // The fallback node keeps the stray keys until both replicas are healthy. No client uses them meanwhile.
      cluster.kill(other);
      await cluster.start(owner);
      await time.sleep(15_000);
      for (const m of [owner, other]) m.disk.times = { ...SLOW_DISK, sync: { min: 100, mean: 1 } };
      await cluster.start(other);
      // The replicas confirm the keys only when everything that they have received is on disk.
      const until = time.monotonic() + 10_000;
      for (let i = 0; held() > 0; i++) {
        await cluster.client().call(owner.address, ['SET', keyOf(i), 'w'], 20_000);
        await time.sleep(5);
        assert.ok(time.monotonic() < until, 'the fallback node still has stray keys');
      }
    });
  },
);
