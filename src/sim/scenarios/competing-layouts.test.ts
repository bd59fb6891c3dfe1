// @isolation simulated
/** Both sides of a network partition commit a layout. When it heals, no read misses a key that is older than the cut. */
import assert from 'node:assert/strict';
import type { Machine } from '../cluster.ts';
import { longTest, test } from '../effort.ts';
import { Scene } from '../scene.ts';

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

for (const losers of [2, 3])
  for (const seed of [1, 2, 3])
    (losers === 3 && seed === 1 ? test : longTest)(`${losers} members get their partitions back, seed ${seed}`, () => {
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
