// @isolation simulated
/**
 * Under `appendfsync always`, the replica that no reply waits for fsyncs in batches (`cluster/quorum/partners`).
 * Nothing may wait for the timer of those batches, so most scenes stop that timer.
 */
import assert from 'node:assert/strict';
import { JOURNAL_FLUSH_MS } from '../../../base/limits.ts';
import type { Program } from '../../clients/program.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { ClientScene } from '../../scenes/client-scene.ts';

const TRIP_MS = 0.2;
const SYNC_MS = 1;
/** The time of a write whose partner is well, and of a write whose partner has to be replaced. */
const WRITE_MS = 2 * SYNC_MS;
const REPLACED_MS = 8 * SYNC_MS;

const partsOf = (machine: Machine) => machine.server!.routing!.cluster;
const journalOf = (machine: Machine) => machine.server!.store.journal;

/** The programs' node coordinates `key`. The disk of `partner` is a little faster than that of `third`. */
class Replicas extends ClientScene {
  key!: string;
  coordinator!: Machine;
  partner!: Machine;
  third!: Machine;
  writer!: Program;

  constructor(nodes = 3, settings: string[][] = []) {
    super(nodes, [['appendfsync', 'always'], ...settings]);
  }

  run(story: () => Promise<void>): Promise<void> {
    return this.play(async () => {
      const { network, machines } = this;
      const taking = (ms: number) => ({ ...network.faults, delay: { kind: 'fixed' as const, ms } });
      network.faults = taking(0);
      for (const a of machines) for (const b of machines) network.setFaults(a.host, b.host, taking(TRIP_MS / 2));
      this.writer = await this.program();
      this.coordinator = this.home;
      const { keys } = this.home.server!.store;
      const isLocal = (key: string) => partsOf(this.home).routes.coordinates(keys.partitionOf(keys.groups.slotOf(key)));
      this.key = Array.from({ length: 100 }, (_, i) => `k${i}`).find(isLocal)!;
      [this.third, this.partner] = this.homes(this.key).filter((machine) => machine !== this.home);
      for (const machine of machines) this.setSyncMs(machine, machine === this.third ? 1.2 * SYNC_MS : SYNC_MS);
      // A simulated disk gets the first file of its journal with the first write, which is no usual save.
      await this.set();
      await this.time.sleep(200);
      for (const peer of partsOf(this.home).peers.byId.values()) peer.saveMs = 0;
      await this.longestOf(100);
      await story();
    });
  }

  setSyncMs({ disk }: Machine, ms: number): void {
    disk.times = { call: { min: 0.01, mean: 0.01 }, sync: { min: ms, mean: ms } };
  }

  async timed(work: () => Promise<unknown>): Promise<number> {
    const began = this.time.monotonic();
    await work();
    return this.time.monotonic() - began;
  }

  /** Sends writes one after the other, and returns the time of the slowest. */
  async longestOf(count: number, write = () => this.set()): Promise<number> {
    let longest = 0;
    for (let i = 0; i < count; i++) longest = Math.max(longest, await this.timed(write));
    return longest;
  }

  async set(): Promise<void> {
    assert.deepEqual(await this.writer.send(`SET ${this.key} v`), ['OK']);
  }

  /** Returns how many journal batches the coordinator, the partner and the third replica store for the work. */
  async batchesOf(work: () => Promise<unknown>): Promise<number[]> {
    const count = () => [this.coordinator, this.partner, this.third].map((machine) => journalOf(machine).committed);
    const before = count();
    await work();
    return count().map((batches, i) => batches - before[i]);
  }

  /** Stops the timers of the third replica's journal, and writes until that journal has an open batch. */
  async leaveUnsynced(): Promise<void> {
    const journal = journalOf(this.third);
    journal.stop();
    await this.longestOf(5);
    for (let i = 0; i < 5 && journal.latestBatch === journal.sealed; i++) await this.set();
    assert.ok(journal.latestBatch > journal.sealed);
  }

  assertWithin(ms: number, limitMs: number): void {
    assert.ok(ms < limitMs, `${ms} ms`);
  }
}

for (const nodes of [3, 5])
  (nodes === 3 ? test : longTest)(`on ${nodes} nodes, the third replica gets each write but fsyncs in batches`, () => {
    const s = new Replicas(nodes);
    return s.run(async () => {
      const { peers, replicator } = partsOf(s.coordinator);
      const { stats } = partsOf(s.third).receiver;
      const [epoch, writes, began] = [peers.epoch, stats.writes, s.time.monotonic()];
      const batches = await s.batchesOf(async () => s.assertWithin(await s.longestOf(500), WRITE_MS));
      assert.equal(stats.writes - writes, 500);
      assert.deepEqual(batches.slice(0, 2), [500, 500]);
      assert.ok(batches[2] < (1.5 * (s.time.monotonic() - began)) / JOURNAL_FLUSH_MS, `${batches[2]} batches`);

      const third = peers.get(s.third.server!.nodeId);
      while (journalOf(s.third).isSynced) await s.set();
      assert.ok(third.storedUpTo < third.nextSeq - 1, 'a copy in memory does not count as stored');
      await s.time.sleep(JOURNAL_FLUSH_MS + WRITE_MS);
      assert.equal(third.storedUpTo, third.nextSeq - 1);
      await s.time.sleep(1000);
      assert.deepEqual([peers.epoch, third.failedUpTo, replicator.stats.degraded], [epoch, 0, 0]);
    });
  });

const FAULTS: Record<string, (s: Replicas) => void> = {
  'is slow': (s) => s.setSyncMs(s.partner, 50 * SYNC_MS),
  'has a disk that hangs': (s) => (s.partner.disk.hang = { parts: ['journal'], onlySyncs: false }),
  'has a disk that fails': (s) => (s.partner.disk.failing = 'input/output error'),
  'is paused': (s) => s.pause(s.partner),
  'is killed': (s) => s.kill(s.partner),
  'is cut off': (s) => s.isolate(s.partner),
};

for (const nodes of [3, 5])
  for (const [name, fault] of Object.entries(FAULTS))
    longTest(`on ${nodes} nodes, the third replica replaces a partner that ${name}`, () => {
      const s = new Replicas(nodes);
      return s.run(async () => {
        await s.leaveUnsynced();
        fault(s);
        s.assertWithin(await s.longestOf(1), REPLACED_MS);
        assert.ok(journalOf(s.third).isSynced);
        s.assertWithin(await s.longestOf(100), name === 'is slow' ? REPLACED_MS : WRITE_MS);
        s.partner.disk.endHang();
        s.partner.disk.failing = null;
        if (name === 'is paused') s.resume(s.partner);
      });
    });

longTest('the replica whose disk has become the faster one becomes the partner', () => {
  const s = new Replicas();
  return s.run(async () => {
    s.setSyncMs(s.third, SYNC_MS / 4);
    await s.longestOf(500);
    const [, former, present] = await s.batchesOf(() => s.longestOf(200));
    assert.ok(former < 30 && present === 200, `${former} and ${present} batches`);
  });
});

longTest('a third replica with a slow disk is neither suspected nor hinted, and delays no write', () => {
  const s = new Replicas();
  return s.run(async () => {
    const { peers } = partsOf(s.coordinator);
    const { epoch } = peers;
    s.setSyncMs(s.third, 200);
    s.assertWithin(await s.longestOf(1000), WRITE_MS);
    await s.time.sleep(1000);
    assert.deepEqual([peers.epoch, peers.get(s.third.server!.nodeId).failedUpTo], [epoch, 0]);
  });
});

for (const setting of [
  ['cluster-w', '3'],
  ['durable-writes', '2'],
])
  longTest(`with ${setting.join(' ')}, all replicas fsync each write at once`, () => {
    const s = new Replicas(3, [setting]);
    return s.run(async () => {
      const batches = await s.batchesOf(async () => s.assertWithin(await s.longestOf(50), WRITE_MS));
      assert.deepEqual(batches, [50, 50, 50]);
    });
  });

const WAITS: Record<string, (s: Replicas) => Promise<unknown>> = {
  WAITAOF: async (s) => assert.deepEqual(await s.writer.send('WAITAOF 1 2 0'), [[1, 2]]),
  'a read that the third replica compares': (s) => {
    s.kill(s.partner);
    return s.writer.send(`GET ${s.key}`);
  },
  "a reply to the third replica's own client": (s) => s.ask(s.third, ['GET', s.key]),
  'work that needs all acknowledgements': async (s) => partsOf(s.coordinator).replicator.whenAcknowledged(),
  'the transfer of a key that completes a write': (s) => {
    const { peers, stateTransfer } = partsOf(s.coordinator);
    const { store } = s.coordinator.server!;
    const place = store.placeOf(store.keys.databases[0], s.key);
    return stateTransfer.sendToAll([peers.get(s.third.server!.nodeId)], place, true);
  },
  'a flush behind a running fsync, as for a verdict or a backup,': async (s) => {
    s.setSyncMs(s.third, 3 * SYNC_MS);
    const journal = journalOf(s.third);
    void journal.flush();
    await s.set();
    assert.equal(journal.latestBatch, journal.committed + 2);
    await journal.flush();
  },
};

for (const [name, wait] of Object.entries(WAITS))
  longTest(`${name} makes the third replica fsync at once`, () => {
    const s = new Replicas();
    return s.run(async () => {
      await s.leaveUnsynced();
      s.assertWithin(await s.timed(() => wait(s)), REPLACED_MS);
      assert.ok(journalOf(s.third).isSynced);
    });
  });

longTest('WAIT and a handover do not wait for the fsync of the third replica', () => {
  const s = new Replicas();
  return s.run(async () => {
    await s.leaveUnsynced();
    s.assertWithin(await s.timed(async () => assert.deepEqual(await s.writer.send('WAIT 2 0'), [2])), REPLACED_MS);
    const written = s.set();
    await s.time.sleep(TRIP_MS);
    s.assertWithin(await s.timed(() => partsOf(s.coordinator).handover.release([])), REPLACED_MS);
    await written;
  });
});

longTest('a session gets its verdict on a write that only the third replica has', () => {
  const s = new Replicas();
  return s.run(async () => {
    await s.leaveUnsynced();
    const kill = s.doom([s.partner]);
    const reply = s.writer.send('INCR n');
    await s.time.sleep(TRIP_MS);
    assert.ok(!journalOf(s.third).isSynced);
    kill();
    assert.deepEqual([await reply, await s.writer.send('GET n')], [[1], ['1']]);
  });
});

longTest('a replica that forwards writes is their partner', () => {
  const s = new Replicas();
  return s.run(async () => {
    const client = s.client();
    const set = async () => assert.equal((await client.call(s.third.address, ['SET', s.key, 'v'], 1000)).kind, 'ok');
    await s.longestOf(5, set);
    const [, other, door] = await s.batchesOf(async () => s.assertWithin(await s.longestOf(200, set), WRITE_MS));
    assert.ok(other < 30 && door === 200, `${other} and ${door} batches`);
  });
});

longTest('a read that follows a write waits for no further fsync', () => {
  const s = new Replicas();
  return s.run(async () => {
    for (const slower of [s.third, s.partner]) {
      for (const machine of s.others) s.setSyncMs(machine, machine === slower ? 1.2 * SYNC_MS : SYNC_MS);
      await s.longestOf(1000);
      await s.writer.send(`GET ${s.key}`);
      for (let i = 0; i < 20; i++) {
        await s.set();
        s.assertWithin(await s.timed(() => s.writer.send(`GET ${s.key}`)), SYNC_MS);
      }
    }
  });
});
