// @isolation simulated
/** Both sides of a network partition commit a layout. When it heals, no read misses a key that is older than the cut. */

import assert from 'node:assert/strict';
import { whyNotWritable } from '../../../services/writability.ts';
import type { Machine } from '../../cluster.ts';
import { longTest } from '../../effort.ts';
import { Scene } from '../../scene.ts';

const KEYS = Array.from({ length: 64 }, (_, i) => `k${i}`);

class Rivals extends Scene {
  /** The first members. The first `losers` of them get the layout that loses. */
  old: Machine[] = [];

  /** The losing side adds six nodes, so that its members drop most of their keys. The other side adds two in turn. */
  async diverge(losers: number): Promise<void> {
    const { cluster } = this;
    this.old = [...cluster.machines];
    await cluster.client().call(this.old[0].address, ['MSET', ...KEYS.flatMap((key) => [key, 'v'])], 8000);
    const added: Machine[] = [];
    for (let i = 0; i < 8; i++) {
      added.push(cluster.addMachine());
      added[i].directives = [['cluster-auto-join', 'no']];
      await cluster.start(added[i]);
    }
    await this.sleep(4000);
    const losing = [...this.old.slice(0, losers), ...added.slice(2)];
    const winning = cluster.machines.filter((m) => !losing.includes(m));
    cluster.network.partition(
      losing.map((m) => m.host),
      winning.map((m) => m.host),
    );
    const commit = (at: Machine, omitted: Machine[]) => {
      const { planner } = this.parts(at).membership;
      planner.plan(omitted.map((m) => m.server!.nodeId));
      assert.notEqual(planner.commit([]), null);
    };
    commit(losing[0], added.slice(0, 2));
    commit(winning[0], added.slice(1));
    commit(winning[0], added.slice(2));
    await this.sleep(12_000);
  }

  /** Reads all keys at these nodes again and again. Returns every reply that is neither the value nor NOREPLICAS. */
  async falseReplies(ms: number, at: Machine[]): Promise<string[]> {
    const end = this.time.monotonic() + ms;
    const found: string[] = [];
    const read = async (m: Machine) => {
      const client = this.cluster.client();
      while (this.time.monotonic() < end) {
        const outcomes = await client.pipeline(
          m.address,
          KEYS.map((key) => ['GET', key]),
          8000,
        );
        for (const [i, o] of outcomes.entries()) {
          const reply = o.kind === 'ok' ? String(o.reply) : o.message;
          if (!/^(v$|NOREPLICAS )/.test(reply)) found.push(`${KEYS[i]} is ${reply} at ${m.name}`);
        }
        await this.sleep(40);
      }
    };
    await Promise.all(at.map(read));
    return found;
  }

  async expectAllKeys(): Promise<void> {
    for (const m of this.old) {
      const outcome = await this.cluster.client().call(m.address, ['MGET', ...KEYS], 8000);
      assert.deepEqual(outcome.kind === 'ok' ? outcome.reply : outcome.message, Array(KEYS.length).fill('v'));
    }
  }
}

// With three losers, the winning side has no replica of some keys, and asks the first one that it reaches. That
// replica may be fetching its partitions, or may not know the winning layout yet.
for (const losers of [2, 3])
  for (const seed of losers === 2 ? [1, 2] : [1, 2, 5, 11, 13, 53])
    longTest(`${losers} members get their partitions back, seed ${seed}`, () => {
      const s = new Rivals({ seed, nodes: 5, partitions: 32 });
      return s.cluster.play(async () => {
        await s.diverge(losers);
        s.cluster.network.healAll();
        assert.deepEqual(await s.falseReplies(3000, s.old), []);
        await s.expectAllKeys();
      });
    });

longTest('a member that is killed while it fetches its partitions begins again', () => {
  const s = new Rivals({ seed: 1, nodes: 5, partitions: 32 });
  return s.cluster.play(async () => {
    await s.diverge(3);
    s.cluster.network.healAll();
    const [node] = s.old;
    const isFetching = () => s.parts(node).membership.regained.size > 0;
    await s.time.waitFor('the node has the winning layout', isFetching, 10_000, 1);
    await s.parts(node).membership.storage.saved();
    assert.ok(isFetching());
    s.cluster.kill(node);
    await s.cluster.start(node);
    await s.time.waitFor('the node has the winning layout again', isFetching, 10_000, 1);
    assert.deepEqual(await s.falseReplies(3000, s.old), []);
    await s.expectAllKeys();
  });
});

longTest('a member whose fetch keeps failing refuses commands and comparisons, until it has its keys', () => {
  const s = new Rivals({ seed: 1, nodes: 5, partitions: 32 });
  return s.cluster.play(async () => {
    assert.equal(whyNotWritable(s.cluster.machines[0].server!), null);
    await s.diverge(3);
    const [node] = s.old;
    const { repair, membership } = s.parts(node);
    const { fetchAll } = repair.transfers;
    repair.transfers.fetchAll = () => Promise.reject(new Error('the transfer was interrupted'));
    s.cluster.network.healAll();
    await s.time.waitFor('the node has the winning layout', () => membership.regained.size > 0, 10_000, 1);
    const commands = ['GET k1', 'SET k1 other', 'MGET k1 k2', 'PUBSUB NUMPAT'];
    const call = (line: string) => s.cluster.client().call(node.address, line.split(' '), 8000);
    const walks = Promise.all(['DBSIZE', 'KEYS *', 'SCAN 0 COUNT 1000'].map(call));
    for (const [i, outcome] of (await Promise.all(commands.map(call))).entries())
      assert.match(outcome.kind === 'ok' ? String(outcome.reply) : outcome.message, /^TRYAGAIN /, commands[i]);
    // The node leaves its partitions to other replicas. If each has one that serves, a walk finds all keys.
    for (const outcome of await walks)
      if (outcome.kind !== 'ok') assert.match(outcome.message, /^TRYAGAIN /);
      else assert.equal(String(outcome.reply).match(/k\d+/g)?.length ?? outcome.reply, KEYS.length);
    assert.equal(whyNotWritable(node.server!), 'it fetches its partitions again');
    const [p] = membership.regained.keys();
    const other = s.parts(s.old[4]);
    const differing = await other.repair.exchanges.compareRoots(other.peers.get(node.server!.nodeId), [p]);
    assert.equal(
      await other.repair.exchanges.exchange(other.peers.get(node.server!.nodeId), p).catch(() => false),
      false,
    );
    assert.equal(differing.size, 1);
    repair.transfers.fetchAll = fetchAll;
    await s.until('the node serves', () => s.parts(node).readiness.node() === 'serving');
    assert.deepEqual(await s.falseReplies(3000, s.old), []);
    await s.expectAllKeys();
  });
});

for (const end of ['return', 'are forgotten'])
  longTest(`members refuse commands while the nodes that have their keys are down, until these ${end}`, () => {
    const s = new Rivals({ seed: 1, nodes: 5, partitions: 32 });
    return s.cluster.play(async () => {
      await s.diverge(3);
      const holders = s.cluster.machines.slice(7);
      const ids = holders.map((m) => m.server!.nodeId);
      for (const m of holders) s.cluster.kill(m);
      s.cluster.network.healAll();
      await s.time.waitFor('the heal', () => s.parts(s.old[0]).membership.regained.size > 0, 10_000, 1);
      await s.sleep(8000);
      const wrong = await s.falseReplies(1000, s.old);
      assert.deepEqual(
        wrong.filter((reply) => !reply.includes('TRYAGAIN this node fetches')),
        [],
      );
      const call = (...words: string[]) => s.cluster.client().call(s.old[3].address, words, 8000);
      if (end === 'return') await Promise.all(holders.map((m) => s.cluster.start(m)));
      else for (const id of ids) assert.deepEqual(await call('CLUSTER', 'FORGET', id), { kind: 'ok', reply: 'OK' });
      await s.until('all serve', () => s.old.every((m) => s.parts(m).readiness.node() === 'serving'), 40_000);
      if (end === 'return') await s.expectAllKeys();
    });
  });

longTest('a node that has handed a partition off does not vouch for it', () => {
  const s = new Rivals({ seed: 1, nodes: 5, partitions: 32 });
  return s.cluster.play(async () => {
    const [asker, ...others] = s.cluster.machines;
    const { repair, peers, ring } = s.parts(asker);
    for (const { server } of others) {
      const all = Array.from({ length: 32 }, (_, p) => p);
      const differing = await repair.exchanges.compareRoots(peers.get(server!.nodeId), all);
      assert.deepEqual(
        [...differing],
        all.filter((p) => !ring.homes(p).includes(server!.nodeId)),
      );
    }
  });
});

longTest('a quorum read does not count replicas that may have handed the key off', () => {
  const s = new Rivals({ seed: 1, nodes: 5, partitions: 32 });
  return s.cluster.play(async () => {
    const homes = s.cluster.homes('k').map((m) => s.parts(m));
    const asker = s.cluster.machines.find((m) => !s.cluster.homes('k').includes(m))!;
    const place = s.place(asker, 'k');
    const read = () => s.parts(asker).reads.read(place, { r: 2, min: 1, timeoutMs: 0 });
    await read();
    const partition = asker.server!.keys.partitionOf(place.slot);
    for (const { membership } of homes) membership.regained.set(partition, []);
    await assert.rejects(read(), { message: /^NOREPLICAS / });
    for (const { membership } of homes) membership.regained.clear();
    await read();
    for (const { fetcher } of homes) Object.assign(fetcher, { isCarried: () => true });
    await assert.rejects(read(), { message: /^NOREPLICAS / });
  });
});
