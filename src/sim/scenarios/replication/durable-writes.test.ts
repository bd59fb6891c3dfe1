// @isolation simulated
/** With `durable-writes`, a write is acknowledged only with that many copies on other disks, however slow these are. */
import assert from 'node:assert/strict';
import { FSYNC_TIMEOUT_MS } from '../../../cluster/replication/replicator.ts';
import type { ClusterOptions, Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';
import { FAST_DISK } from '../../world/disk.ts';

const NOTHING_CHANGED = /^NOREPLICAS .*nothing was changed/;
const MAY_SHOW_UP = /^INDOUBT .*may still show up/;

/** Three nodes with a single partition, so that one node coordinates all keys. */
class Replicas extends Scene {
  coordinator!: Machine;
  others!: Machine[];

  constructor(settings: ClusterOptions['settings'], appendfsync: ClusterOptions['appendfsync'] = 'no') {
    super({ seed: 1, nodes: 3, partitions: 1, appendfsync, settings });
  }

  run(story: () => Promise<void>): Promise<void> {
    return this.cluster.play(async () => {
      [this.coordinator, ...this.others] = this.cluster.homes('k');
      await this.sleep(1000);
      await story();
      for (const machine of this.cluster.machines) machine.disk.times = FAST_DISK;
    });
  }

  /** Resolves with the reply or the error, and with the time that it took. */
  async send(at: Machine, command: string): Promise<{ text: string; ms: number }> {
    const began = this.time.monotonic();
    const outcome = await this.cluster.ask(at, command.split(' '), 60_000);
    return { text: outcome.kind === 'ok' ? String(outcome.reply) : outcome.message, ms: this.time.monotonic() - began };
  }

  slowFsyncs(machines: readonly Machine[], ms: number): void {
    for (const { disk } of machines) disk.times = { ...FAST_DISK, sync: { min: ms, mean: ms } };
  }

  /** Asserts that each of the other replicas has the value after a power cut, without help from a peer. */
  async assertOnOtherDisks(key: string, value: string): Promise<void> {
    const { cluster } = this;
    for (const machine of cluster.machines) cluster.powerCut(machine);
    for (const machine of this.others) {
      machine.disk.times = FAST_DISK;
      await cluster.start(machine);
      await this.sleep(10_000);
      assert.equal((await this.send(machine, `DYNAMO PEEK ${key}`)).text.split(',')[1], value);
      cluster.kill(machine);
    }
  }
}

const durable = (copies: number) => [['durable-writes', String(copies)]];

test('a write waits for fsyncs that take much longer than the timeout of the network', async () => {
  const s = new Replicas(durable(2));
  await s.run(async () => {
    s.slowFsyncs(s.others, 3000);
    for (const at of [s.coordinator, s.others[0]]) {
      const set = await s.send(at, `SET k ${at.index}`);
      assert.equal(set.text, 'OK');
      assert.ok(set.ms >= 3000, `${set.ms} ms`);
    }
    assert.equal((await s.send(s.others[1], 'INCR n')).text, '1');
    await s.assertOnOtherDisks('n', '1');
  });
});

test('a write is refused while too few replicas can be reached for its durable copies', async () => {
  const s = new Replicas(durable(2));
  await s.run(async () => {
    const [away, other] = s.others;
    s.cluster.pause(away);
    assert.match((await s.send(s.coordinator, 'SET first v')).text, MAY_SHOW_UP);
    await s.until('both suspect it', () => !s.trusts(s.coordinator, away) && !s.trusts(other, away));
    for (const at of [s.coordinator, other]) {
      for (const write of ['SET k v', 'INCR n']) assert.match((await s.send(at, write)).text, NOTHING_CHANGED);
      assert.match((await s.send(at, 'MSET a 1 b 2')).text, /^NOREPLICAS/);
      assert.equal((await s.send(at, 'EXISTS k n')).text, '0');
    }
    s.cluster.resume(away);
    await s.until('it is back', () => s.trusts(s.coordinator, away));
    assert.equal((await s.send(s.coordinator, 'SET k v')).text, 'OK');
  });
});

longTest('a replica that is suspected for a moment still has to store the write', async () => {
  const s = new Replicas(durable(2));
  await s.run(async () => {
    const [late] = s.others;
    s.cluster.pause(late);
    await s.until('it is suspected', () => !s.trusts(s.coordinator, late));
    const reply = s.send(s.coordinator, 'INCR n');
    await s.sleep(20);
    s.cluster.resume(late);
    assert.equal((await reply).text, '1');
    await s.assertOnOtherDisks('n', '1');
  });
});

longTest('one durable copy is made by whichever replica is left', async () => {
  for (const gone of [0, 1]) {
    const s = new Replicas(durable(1));
    await s.run(async () => {
      const [dead] = s.others.splice(gone, 1);
      const peer = s.coordinator.server!.routing!.cluster.peers.get(dead.server!.nodeId);
      s.cluster.kill(dead);
      await s.until('it is missed', () => !peer.isHealthy);
      assert.equal((await s.send(s.coordinator, 'SET k v')).text, 'OK');
      await s.assertOnOtherDisks('k', 'v');
    });
  }
});

longTest('a disk that hangs fails the write after the timeout for fsyncs', async () => {
  const s = new Replicas(durable(2));
  await s.run(async () => {
    s.slowFsyncs([s.others[0]], 2 * FSYNC_TIMEOUT_MS);
    const { text, ms } = await s.send(s.coordinator, 'SET k v');
    assert.match(text, MAY_SHOW_UP);
    assert.ok(ms > FSYNC_TIMEOUT_MS && ms < FSYNC_TIMEOUT_MS + 1000, `${ms} ms`);
  });
});

longTest('a replica that stops or whose disk fails during its fsync is not waited for', async () => {
  for (const fault of ['pause', 'disk']) {
    const s = new Replicas(durable(2));
    await s.run(async () => {
      const [victim] = s.others;
      // A simulated disk gets the first file of its journal only with a write.
      await s.send(s.coordinator, 'SET k first');
      s.slowFsyncs([victim], 1000);
      // An fsync takes effect at a random moment of its duration, so the fault must come right after its start.
      const { engine } = victim.server!.store;
      const sync = engine.syncJournal.bind(engine);
      let hasBegun = false;
      engine.syncJournal = () => {
        const synced = sync();
        if (fault === 'disk' && !hasBegun) victim.disk.failing = 'input/output error';
        hasBegun = true;
        return synced;
      };
      const reply = s.send(s.coordinator, 'SET k v');
      await s.sleep(50);
      assert.ok(hasBegun);
      if (fault === 'pause') s.cluster.pause(victim);
      const { text, ms } = await reply;
      assert.match(text, MAY_SHOW_UP);
      assert.ok(ms < 2000, `${fault}: ${ms} ms`);
      s.cluster.resume(victim);
      victim.disk.failing = null;
    });
  }
});

longTest('a minimum of copies under appendfsync always waits for slow disks too', async () => {
  const s = new Replicas([['write-min-nodes', '2']], 'always');
  await s.run(async () => {
    s.slowFsyncs(s.others, 2000);
    assert.equal((await s.send(s.coordinator, 'SET k v')).text, 'OK');
  });
});
