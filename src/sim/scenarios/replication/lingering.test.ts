// @isolation simulated
/** The replica that no reply waits for exchanges fewer and fuller socket writes (`cluster/quorum/partners`). */
import assert from 'node:assert/strict';
import { LINGER_MS } from '../../../cluster/bus/link.ts';
import { SWEEP_MS } from '../../../cluster/bus/waiting-clocks.ts';
import { type Machine, SimCluster } from '../../cluster.ts';
import { test } from '../../effort.ts';

const TRIP_MS = 0.25;
const WRITES = 200;

for (const { w, most } of [
  { w: 2, most: 2.5 },
  { w: 3, most: 4.2 },
])
  test(`with W = ${w} a write takes one round trip, and at most ${most} writes to sockets`, async (t) => {
    const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: 32, settings: [['cluster-w', String(w)]] });
    const { time, network, machines } = cluster;
    await cluster.play(async () => {
      const taking = (ms: number) => ({ ...network.faults, delay: { kind: 'fixed' as const, ms } });
      network.faults = taking(0);
      for (const a of machines) for (const b of machines) network.setFaults(a.host, b.host, taking(TRIP_MS / 2));
      await time.sleep(3000);
      const [coordinator, ...replicas] = cluster.homes('key');
      const parts = machines.map((m) => m.server!.routing!.cluster);
      const socketWrites = () => parts.reduce((n, { bus }) => n + bus.stats.writes, 0);
      const client = cluster.client();
      const longestOf = async (count: number) => {
        let longest = 0;
        for (let i = 0; i < count; i++) {
          const began = time.monotonic();
          assert.equal((await client.call(coordinator.address, ['SET', 'key', String(i)], 1000)).kind, 'ok');
          longest = Math.max(longest, time.monotonic() - began);
        }
        return longest;
      };

      const before = socketWrites();
      assert.ok((await longestOf(WRITES)) < 2 * TRIP_MS);
      await time.sleep(LINGER_MS);
      assert.equal(
        parts.reduce((n, { receiver }) => n + receiver.stats.writes, 0),
        2 * WRITES,
      );
      const each = (socketWrites() - before) / WRITES;
      t.diagnostic(`${each} writes`);
      assert.ok(each <= most, `${each} writes`);

      for (const replica of w === 2 ? replicas : []) {
        await longestOf(3);
        cluster.pause(replica);
        assert.ok((await longestOf(10)) < LINGER_MS + 2 * TRIP_MS, 'the other replica answers in its place');
        assert.ok((await longestOf(10)) < 2 * TRIP_MS, 'and then at once');
        cluster.resume(replica);
        await time.sleep(100);
      }
    });
  });

for (const { w, acks } of [
  { w: 2, acks: 1 },
  { w: 3, acks: 2 },
])
  test(`with W = ${w}, ${acks} of 2 replicas acknowledge a forwarded write at once`, () => {
    const cluster = new SimCluster({
      seed: 1,
      nodes: 3,
      partitions: 32,
      settings: [['cluster-w', String(w)]],
    });
    const { time, network, machines } = cluster;
    return cluster.play(async () => {
      const taking = (ms: number) => ({ ...network.faults, delay: { kind: 'fixed' as const, ms } });
      network.faults = taking(0);
      for (const a of machines) for (const b of machines) network.setFaults(a.host, b.host, taking(TRIP_MS / 2));
      await time.sleep(3000);
      const [coordinator, door, third] = cluster.homes('key');
      const partsOf = (m: Machine) => m.server!.routing!.cluster;
      const { peers } = partsOf(coordinator);
      const ackCount = () => [...peers.byId.values()].filter(({ unacked }) => unacked.length === 0).length;
      const client = cluster.client();
      const counts: number[] = [];
      for (let i = 1; i <= 15; i++) {
        assert.equal((await client.call(door.address, ['SET', 'key', String(i)], 1000)).kind, 'ok');
        assert.equal(partsOf(third).receiver.stats.writes, i, 'the third copy is not delayed');
        await time.sleep(2 * TRIP_MS);
        counts.push(ackCount());
        await time.sleep(SWEEP_MS + TRIP_MS);
        assert.equal(ackCount(), 2, 'the next periodic check sends the other acknowledgement');
      }
      // Now and then a heartbeat or a periodic check takes the acknowledgement along at once.
      assert.equal(counts.sort()[counts.length >> 1], acks);
      assert.equal(counts[0], acks);
    });
  });
