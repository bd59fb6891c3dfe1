// @isolation simulated
/** A node that starts on an old copy of its files brings back no deleted key, and is refused only if it could. */
import assert from 'node:assert/strict';
import type { ClusterOptions, Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';
import type { SimDisk } from '../../world/disk.ts';

/** Within this many ms, the tombstone of a deleted key is collected. */
const COLLECTED_MS = 55_000;
const STAYS_OUT = /^CLUSTERDOWN .*outdated copy of its files/;

class Rollback extends Scene {
  constructor(options: Partial<ClusterOptions> = {}) {
    super({ seed: 1, nodes: 3, partitions: 4, ...options });
  }

  async call(at: Machine, ...words: string[]): Promise<string> {
    const outcome = await this.cluster.client().call(at.address, words, 8000);
    return outcome.kind === 'ok' ? String(outcome.reply) : outcome.message;
  }

  /** Writes the keys `gone` and `kept`, and returns the replicas of `gone`. */
  async write(): Promise<Machine[]> {
    for (const key of ['gone', 'kept']) assert.equal(await this.call(this.cluster.machines[0], 'SET', key, 'v'), 'OK');
    await this.sleep(2000);
    return this.cluster.homes('gone');
  }

  async deleteAndCollect(): Promise<void> {
    assert.equal(await this.call(this.cluster.members[0], 'DEL', 'gone'), '1');
    const isCollected = () => this.cluster.members.every((m) => !this.has(m, 'gone'));
    await this.time.waitFor('the tombstone is collected', isCollected, COLLECTED_MS, 5);
  }

  /** Ends the machine's process, and replaces its files. With `isBackup`, they are marked as by `gramme restore`. */
  putBack(machine: Machine, files: SimDisk, isBackup = false): void {
    this.cluster.kill(machine);
    machine.disk.copy(files);
    if (!isBackup) return;
    machine.disk.values.set('restored', Buffer.from('yes'));
    machine.disk.deleteLogs();
  }

  async startAndWait(...machines: Machine[]): Promise<void> {
    await Promise.all(machines.map((m) => this.cluster.start(m)));
    await this.sleep(12_000);
  }

  /** Checks that the `outdated` nodes refuse commands, and that all others serve the right data. */
  async expectOut(...outdated: Machine[]): Promise<void> {
    for (const m of this.cluster.members.filter((x) => !outdated.includes(x)))
      assert.equal(await this.call(m, 'MGET', 'gone', 'kept'), ',v', m.name);
    for (const m of outdated) assert.match(await this.call(m, 'GET', 'gone'), STAYS_OUT);
  }

  /** Deletes another key twice a second, so that tombstones are collected all the time. */
  async keepDeleting(ms: number): Promise<void> {
    for (let i = 0; i < ms / 500; i++) {
      for (const words of [
        ['SET', `brief${i}`, 'v'],
        ['DEL', `brief${i}`],
      ])
        await this.call(this.cluster.machines[0], ...words);
      await this.sleep(500);
    }
  }
}

const GROUP = { settings: [['linearizable-keys', 'locks', 'gone']] };
const COPIES: [string, Partial<ClusterOptions>, boolean][] = [
  ['a snapshot', {}, false],
  ['a backup', {}, true],
  ['a snapshot with a key group', GROUP, false],
  ['a backup with a key group', GROUP, true],
  ['a snapshot among five nodes', { nodes: 5 }, false],
  ['a snapshot beside a single coordinator', { settings: [['cluster-coordinators', 'one']] }, false],
];
for (const [copy, options, isBackup] of COPIES)
  (copy === 'a snapshot' ? test : longTest)(`a node stays out on ${copy} from before a collected deletion`, () => {
    const s = new Rollback(options);
    return s.cluster.play(async () => {
      const [node] = await s.write();
      const old = node.disk.snapshot();
      await s.deleteAndCollect();
      await s.sleep(100);
      const latest = node.disk.snapshot();
      s.putBack(node, old, isBackup);
      await s.startAndWait(node);
      await s.expectOut(node);
      s.putBack(node, latest);
      await s.startAndWait(node);
      await s.expectOut();
    });
  });

longTest('an outdated node stays out after restarts of itself and of each peer, until its disk is replaced', () => {
  const s = new Rollback();
  return s.cluster.play(async () => {
    const [node, ...peers] = await s.write();
    const old = node.disk.snapshot();
    await s.deleteAndCollect();
    s.putBack(node, old);
    for (const peer of peers) s.cut(node, peer);
    await s.startAndWait(node);
    for (const m of [...peers, node]) {
      await s.cluster.stop(m);
      await s.startAndWait(m);
    }
    s.cluster.network.healAll();
    await s.sleep(12_000);
    await s.expectOut(node);
    s.cluster.wipe(node);
    await s.startAndWait(node);
    assert.ok(await s.cluster.ready(60_000));
    await s.expectOut();
  });
});

longTest('a node stays out on files from the time when it was a replica of the deleted key', () => {
  const s = new Rollback({ nodes: 5 });
  return s.cluster.play(async () => {
    const [node] = await s.write();
    const old = node.disk.snapshot();
    node.directives = [['cluster-auto-join', 'no']];
    node.member = false;
    s.parts(node).membership.requests.leave();
    await s.sleep(1000);
    for (const step of ['PLAN', 'COMMIT']) await s.call(s.cluster.members[0], 'DYNAMO', step);
    await s.until('the node has handed the key over', () => !s.has(node, 'gone'));
    await s.deleteAndCollect();
    s.putBack(node, old);
    await s.startAndWait(node);
    await s.expectOut(node);
  });
});

longTest('a node stays out on recent files that lack a deletion because it was cut off', () => {
  const s = new Rollback();
  return s.cluster.play(async () => {
    const [first, ...rest] = s.cluster.machines;
    const node = rest[0];
    await s.write();
    await s.keepDeleting(40_000);
    for (const peer of [first, rest[1]]) s.cut(node, peer);
    assert.equal(await s.call(first, 'DEL', 'gone'), '1');
    await s.sleep(30_000);
    const old = node.disk.snapshot();
    s.cluster.network.healAll();
    await s.time.waitFor('the tombstone is collected', () => !s.has(first, 'gone'), COLLECTED_MS, 100);
    s.putBack(node, old);
    await s.startAndWait(node);
    await s.expectOut(node);
  });
});

longTest('a node catches up from a snapshot if no tombstone was collected since', () => {
  const s = new Rollback();
  return s.cluster.play(async () => {
    const [node] = await s.write();
    await s.deleteAndCollect();
    await s.sleep(2000);
    const old = node.disk.snapshot();
    await s.sleep(120_000);
    s.putBack(node, old);
    await s.startAndWait(node);
    await s.expectOut();
  });
});

longTest(
  'a node catches up after a power cut, or from files that are seconds old, while tombstones are collected',
  () => {
    const s = new Rollback();
    return s.cluster.play(async () => {
      const node = s.cluster.machines[1];
      await s.write();
      await s.deleteAndCollect();
      await s.keepDeleting(60_000);
      const old = node.disk.snapshot();
      await s.keepDeleting(5000);
      s.putBack(node, old);
      await s.startAndWait(node);
      await s.expectOut();
      s.cluster.powerCut(node);
      await s.startAndWait(node);
      await s.expectOut();
    });
  },
);

for (const end of ['stop', 'kill', 'powerCut'] as const)
  for (const isFirst of [false, true])
    longTest(`a node stays out if it starts ${isFirst ? 'before' : 'after'} peers that were all down (${end})`, () => {
      const s = new Rollback();
      return s.cluster.play(async () => {
        const [node, ...peers] = await s.write();
        const old = node.disk.snapshot();
        await s.deleteAndCollect();
        s.putBack(node, old);
        await Promise.all(peers.map((m) => s.cluster[end](m)));
        for (const machines of isFirst ? [[node], peers] : [peers, [node]]) await s.startAndWait(...machines);
        await s.expectOut(node);
      });
    });

for (const isBusy of [false, true])
  for (const which of [0, 1, 2])
    longTest(`node ${which} stays out if all crash at the collection${isBusy ? ' of one of many keys' : ''}`, () => {
      const s = new Rollback();
      return s.cluster.play(async () => {
        const nodes = await s.write();
        const deleting = s.keepDeleting(isBusy ? 30_000 : 0);
        await s.sleep(isBusy ? 22_000 : 0);
        const old = nodes[which].disk.snapshot();
        await Promise.all([deleting, s.deleteAndCollect()]);
        for (const m of nodes) s.cluster.kill(m);
        s.putBack(nodes[which], old);
        await s.startAndWait(...nodes);
        await s.expectOut(nodes[which]);
      });
    });

longTest('a node stays out on files with a key that it has handed off, if it was down during the collection', () => {
  const s = new Rollback({ nodes: 5 });
  return s.cluster.play(async () => {
    const homes = await s.write();
    const node = s.cluster.machines.find((m) => !homes.includes(m))!;
    for (const m of s.cluster.machines) if (m !== node) s.cut(node, m);
    await s.sleep(8000);
    assert.equal(await s.call(node, 'SET', 'gone', 'again'), 'OK');
    await s.sleep(2000);
    assert.ok(s.has(node, 'gone'));
    const old = node.disk.snapshot();
    s.cluster.network.healAll();
    await s.sleep(60_000);
    assert.ok(!s.has(node, 'gone'));
    // No tombstone is collected while any ledger says that the absent node may hold a stray key.
    const knows = (m: Machine) =>
      m === node || s.parts(m).repair.tombstoneGc.census.ledger.mayHold(node.server!.nodeId, [0, 1, 2, 3]).length === 0;
    await s.time.waitFor('all know that it has none', () => s.cluster.machines.every(knows), COLLECTED_MS, 100);
    s.putBack(node, old);
    await s.sleep(5000);
    assert.equal(await s.call(homes[0], 'DEL', 'gone'), '1');
    await s.time.waitFor('the collection', () => homes.every((m) => !s.has(m, 'gone')), COLLECTED_MS, 100);
    await s.startAndWait(node);
    await s.expectOut(node);
  });
});

longTest('a whole cluster starts on snapshots of one moment', () => {
  const s = new Rollback({ nodes: 5 });
  return s.cluster.play(async () => {
    const { machines } = s.cluster;
    await s.write();
    await s.deleteAndCollect();
    await s.keepDeleting(40_000);
    const copies = machines.map((m) => m.disk.snapshot());
    await s.keepDeleting(30_000);
    for (const [i, m] of machines.entries()) s.putBack(m, copies[i]);
    await s.startAndWait(...machines);
    await s.expectOut();
  });
});

for (const isBackup of [false, true])
  longTest(
    `of copies from different moments, ${isBackup ? 'all backups start' : 'only the last snapshot starts'}`,
    () => {
      const s = new Rollback();
      return s.cluster.play(async () => {
        const { machines } = s.cluster;
        await s.write();
        await s.deleteAndCollect();
        const copies: SimDisk[] = [];
        for (const m of machines) {
          copies.push(m.disk.snapshot());
          await s.keepDeleting(60_000);
        }
        for (const [i, m] of machines.entries()) s.putBack(m, copies[i], isBackup);
        for (const m of machines.toReversed()) await s.startAndWait(m);
        await s.expectOut(...(isBackup ? [] : machines.slice(0, -1)));
      });
    },
  );

longTest('the only replica of its keys may start on a snapshot', () => {
  const s = new Rollback({ n: 1, r: 1, w: 1 });
  return s.cluster.play(async () => {
    const [node] = await s.write();
    const old = node.disk.snapshot();
    await s.deleteAndCollect();
    s.putBack(node, old);
    await s.startAndWait(node);
    for (const m of s.cluster.machines) assert.equal(await s.call(m, 'MGET', 'gone', 'kept'), 'v,v');
  });
});

for (const [i, role] of ['the coordinator', 'another replica'].entries())
  test(`a tombstone stays for as long as ${role} fails to save its watermark`, () => {
    const s = new Rollback();
    return s.cluster.play(async () => {
      const homes = await s.write();
      const { engine } = homes[i].server!.store;
      const setMeta = engine.setMeta.bind(engine);
      engine.setMeta = (name, value) => (name === 'identity' ? Promise.reject(new Error('EIO')) : setMeta(name, value));
      await s.call(homes[0], 'DEL', 'gone');
      await s.sleep(COLLECTED_MS);
      assert.ok(homes.every((m) => s.has(m, 'gone')));
      await assert.rejects(s.parts(homes[i]).outdatedFiles.saveNow(), /could not save/);
      engine.setMeta = setMeta;
      await s.until('the tombstone is collected', () => homes.every((m) => !s.has(m, 'gone')), COLLECTED_MS);
      assert.ok(s.parts(homes[2]).outdatedFiles.demands.has(homes[i].server!.nodeId));
    });
  });
