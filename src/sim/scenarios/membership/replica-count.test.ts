// @isolation simulated
/** `cluster-n` changes while the cluster serves. No command fails or shows an old value, and the copies follow. */
import assert from 'node:assert/strict';
import type { ClusterOptions, Machine } from '../../cluster.ts';
import { cases, longTest, scaledTest } from '../../effort.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';

const KEYS = Array.from({ length: 16 }, (_, i) => `k${i}`);

class Copies extends GroupScene {
  constructor(nodes: number, n: number, options: Partial<ClusterOptions> = {}) {
    super(nodes, { n, partitions: 4, settings: [GROUPS[0], ['majority-keys', 'm:*']], ...options });
  }

  ringAt(machine: Machine) {
    return machine.server!.routing!.cluster.ring;
  }

  /** The N that each member uses. */
  get used(): number[] {
    return this.members.map((machine) => this.ringAt(machine).n);
  }

  async fill(): Promise<void> {
    for (const key of KEYS) assert.equal(await this.call(this.machines[0], 'SET', key, key), 'OK');
  }

  /** Sets `cluster-n` in all nodes and in their configuration. */
  async request(n: number): Promise<void> {
    for (const machine of this.members) {
      machine.directives = [['cluster-n', String(n)]];
      assert.equal(await this.call(machine, 'CONFIG', 'SET', 'cluster-n', n), 'OK');
    }
  }

  /** Waits until all members use this N, and no partition or voter moves. */
  async reach(n: number): Promise<void> {
    const isReached = () => this.unready() === null && this.used.every((used) => used === n);
    await this.time.waitFor(`N is ${n}`, isReached, 60_000, 20);
  }

  /** Asserts that each key is at all of its `n` replicas, and soon at no other node. */
  async assertCopies(n: number): Promise<void> {
    assert.equal(this.groupAt(this.roles()[0]).log.head.configuration.voters.length, n);
    const holds = async (machine: Machine, key: string) =>
      ((await this.object(machine, key))?.contextHash() ?? 0) !== 0;
    for (const key of [...KEYS, 'balance:n']) {
      assert.equal(this.homes(key).length, n);
      for (const home of this.homes(key)) assert.ok(await holds(home, key), `${key} at ${home.name}`);
    }
    const hasNoStrays = ({ server }: Machine) => server!.routing!.cluster.repair.strayPartitions === 0;
    await this.time.waitFor('the surplus copies are deleted', () => this.members.every(hasNoStrays), 60_000, 100);
    for (const key of KEYS)
      for (const other of this.members.filter((machine) => !this.homes(key).includes(machine)))
        assert.ok(!(await holds(other, key)), `${key} at ${other.name}`);
  }

  /** Runs the work while clients read the keys, and count in a plain key, a majority key and a key of the group. */
  async underLoad(work: () => Promise<void>): Promise<void> {
    let turn = 0;
    let isOver = false;
    const wrong: string[] = [];
    const use = async (counter: string) => {
      const client = this.client();
      const call = async (...words: string[]) => {
        const outcome = await client.call(this.members[turn++ % this.members.length].address, words, 10_000);
        return outcome.kind === 'ok' ? String(outcome.reply ?? 0) : outcome.message;
      };
      const expect = async (wanted: string | number, ...words: string[]) => {
        const reply = await call(...words);
        if (reply !== String(wanted)) wrong.push(`${words.join(' ')} gave ${reply}, not ${wanted}`);
      };
      for (let i = Number(await call('GET', counter)) + 1; !isOver; i++, await this.time.sleep(50)) {
        await expect(i, 'INCR', counter);
        await expect(KEYS[i % KEYS.length], 'GET', KEYS[i % KEYS.length]);
      }
      client.drop();
    };
    await Promise.all([...['a', 'm:a', 'balance:n'].map(use), work().finally(() => (isOver = true))]);
    assert.deepEqual(wrong, []);
  }
}

for (const [nodes, quorum, first, ...others] of cases([[2, 2, 1, 2]], [[5, 3, 3, 5, 1]]))
  scaledTest(`${nodes} nodes go from ${first} to ${others.join(' and to ')} copies under load`, async () => {
    const s = new Copies(nodes, first, { r: quorum, w: quorum });
    await s.play(async () => {
      await s.fill();
      for (const n of others) {
        await s.underLoad(async () => {
          await s.request(n);
          await s.reach(n);
        });
        await s.assertCopies(n);
      }
    });
  });

longTest('a node that restarts or joins with another cluster-n uses the N of the cluster', async () => {
  const s = new Copies(3, 1);
  await s.play(async () => {
    await s.fill();
    const [first, second, last] = s.machines;
    const restart = async (machine: Machine) => {
      await s.stop(machine);
      machine.directives = [['cluster-n', '3']];
      await s.start(machine);
      assert.ok(await s.ready(60_000));
    };
    await restart(first);
    await restart(second);
    const added = await s.join();
    assert.deepEqual(added.directives, first.directives);
    assert.ok(await s.ready(60_000));
    await s.underLoad(() => s.time.sleep(1500));
    assert.deepEqual(s.used, [1, 1, 1, 1]);
    assert.match(s.members.flatMap(({ log }) => log!.last).join('\n'), /cluster-n has no effect yet.* has cluster-n 1/);
    await restart(last);
    await s.reach(3);
    await s.assertCopies(3);
  });
});

longTest('a replica that stays serves alone only after it has fetched the writes that it has missed', async () => {
  const s = new Copies(3, 3, { partitions: 1, settings: [] });
  await s.play(async () => {
    const [stays, ...go] = s.homes('k');
    const { store, routing } = stays.server!;
    await s.time.sleep(2000);
    await s.fill();
    await s.time.sleep(100);
    // The keys are now where a write is that only two of three replicas have received.
    for (const key of KEYS) store.keys.remoteEvents.forgetKey(store.keys.databases[0], (await s.object(stays, key))!);
    const { membership, ring } = routing!.cluster;
    membership.advance({ ...ring.layout!, version: ring.name.version + 1 }, 1);
    await s.request(1);
    for (const key of KEYS) assert.equal(await s.call(go[0], 'GET', key), key);
    await s.reach(1);
    assert.deepEqual(s.homes('k'), [stays]);
    for (const machine of go) s.kill(machine);
    for (const key of KEYS) assert.equal(await s.call(stays, 'GET', key), key);
  });
});

longTest('the node that has begun a change is killed', async () => {
  const [from, to] = [3, 5];
  const s = new Copies(5, from, { r: 3, w: 3, appendfsync: 'always' });
  await s.play(async () => {
    await s.fill();
    await s.call(s.machines[0], 'INCR', 'balance:n');
    await s.request(to);
    await s.time.waitFor('a peer has the layout', () => s.used.filter((n) => n === to).length > 1, 10_000, 0.1);
    const [leader, other] = s.members.toSorted((a, b) => (a.server!.nodeId < b.server!.nodeId ? -1 : 1));
    assert.ok(s.ringAt(other).n === from || s.ringAt(other).movingPartitions().length > 0);
    s.kill(leader);
    await s.time.sleep(2000);
    for (const key of KEYS) assert.equal(await s.call(other, 'SET', `m:${key}`, key), 'OK');
    for (const key of KEYS) assert.equal(await s.call(other, 'GET', key), key);
    await s.heal();
    await s.reach(to);
    await s.assertCopies(to);
  });
});
