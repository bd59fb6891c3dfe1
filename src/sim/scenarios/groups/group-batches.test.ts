// @isolation simulated
/** The followers of a busy group get and apply their entries in batches, and nothing that needs them waits for that. */
import assert from 'node:assert/strict';
import { STORE_MS } from '../../../cluster/consensus/applier.ts';
import { BATCH_MS } from '../../../cluster/consensus/rounds.ts';
import { BUSY_ROUNDS, ROUND_MS } from '../../../cluster/repair/anti-entropy.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';

const QUICK_DISK = { call: { min: 0.02, mean: 0.02 }, sync: { min: 0.3, mean: 0.3 } };

class BusyScene extends GroupScene {
  /** The duration of each write of the busy client, in ms. */
  readonly writeMs: number[] = [];

  constructor() {
    super(3, { settings: [GROUPS[0]] });
  }

  /** Plays a story while one client keeps writing at the first coordinator, with a pause between its writes. */
  busy(story: (roles: Machine[]) => Promise<void>, pauseMs = 0) {
    return this.play(async () => {
      const roles = this.roles();
      const client = this.client();
      let isOver = false;
      const write = async () => {
        for (; !isOver; await this.time.sleep(pauseMs))
          this.writeMs.push(await this.msOf(() => client.call(roles[0].address, ['INCR', 'balance:n'], 10_000)));
      };
      for (const { disk } of this.machines) disk.times = QUICK_DISK;
      const warmed = this.time.sleep(STORE_MS).then(() => story(roles));
      await Promise.all([write(), warmed.finally(() => (isOver = true))]);
    });
  }

  async msOf(work: () => Promise<unknown>): Promise<number> {
    const began = this.time.monotonic();
    await work();
    return this.time.monotonic() - began;
  }

  /** Returns the most decided entries that a voter has left unapplied during one interval between batches. */
  async lagOf(machine: Machine): Promise<number> {
    const { log } = this.groupAt(machine);
    let most = 0;
    for (let ms = 0; ms < STORE_MS; ms += 2, await this.time.sleep(2)) most = Math.max(most, log.decided - log.applied);
    return most;
  }

  /** Returns a function that sends commands on one connection, and resolves with their replies. */
  connect(at: Machine): (...words: (string | number)[]) => Promise<unknown> {
    const client = this.client();
    return async (...words) => {
      const outcome = await client.call(at.address, words.map(String), 10_000);
      return outcome.kind === 'ok' ? outcome.reply : `-${outcome.message}`;
    };
  }

  /** The follower that gets only batches, because its disk is made the slower one. */
  async third(): Promise<Machine> {
    const third = this.roles()[2];
    third.disk.times = { ...QUICK_DISK, sync: { min: 2, mean: 2 } };
    await this.time.sleep(3 * BATCH_MS);
    return third;
  }
}

test('a follower of a busy group applies in batches, and at once while it has a tracking client', () => {
  const s = new BusyScene();
  return s.busy(async ([, follower]) => {
    assert.ok((await s.lagOf(follower)) > 20);
    const send = s.connect(follower);
    await send('CLIENT', 'TRACKING', 'ON');
    await s.time.sleep(2 * BATCH_MS);
    assert.equal(await s.lagOf(follower), 0);
  });
});

for (const words of [
  ['CONFIG', 'SET', 'notify-keyspace-events', 'KEA'],
  ['FT.CREATE', 'index', 'ON', 'HASH', 'PREFIX', '1', 'ledger:', 'SCHEMA', 'n', 'NUMERIC'],
])
  longTest(`a follower applies at once after ${words.slice(0, 3).join(' ')}`, () => {
    const s = new BusyScene();
    return s.busy(async ([, follower]) => {
      assert.equal(await s.call(follower, ...words), 'OK');
      await s.time.sleep(2 * BATCH_MS);
      assert.equal(await s.lagOf(follower), 0);
    });
  });

longTest('a follower does not let more than 4 MB wait for a batch', () => {
  const s = new BusyScene();
  return s.busy(async ([coordinator, follower]) => {
    const { log } = s.groupAt(follower);
    const send = s.connect(coordinator);
    await s.time.waitFor('a batch', () => log.applied === log.decided, 1000, 1);
    for (let i = 0; i < 5; i++) await send('SET', `balance:${i}`, 'x'.repeat(1024 * 1024));
    await s.time.sleep(BATCH_MS);
    assert.notEqual(await s.object(follower, 'balance:3'), null);
  });
});

longTest('the followers have applied everything soon after the last write', () => {
  const s = new BusyScene();
  return s.play(async () => {
    const send = s.connect(s.roles()[0]);
    for (let i = 0; i < 20; i++) await send('INCR', 'balance:n');
    await s.time.sleep(4 * BATCH_MS);
    const { last } = s.groupAt(s.roles()[0]).log;
    for (const machine of s.machines) assert.equal(s.groupAt(machine).log.applied, last);
  });
});

test('WAIT and WAITAOF wait for no batch, and count a voter only when its store has the write', () => {
  const s = new BusyScene();
  return s.busy(async ([coordinator]) => {
    const third = await s.third();
    const send = s.connect(coordinator);
    for (let i = 0; i < 6; i++) {
      const [words, reply] =
        i % 2 === 0
          ? [['WAIT', 2, 0], 2]
          : [
              ['WAITAOF', 1, 2, 0],
              [1, 2],
            ];
      await send('SET', `balance:${i}`, 1);
      const ms = await s.msOf(async () => assert.deepEqual(await send(...words), reply));
      assert.notEqual(await s.object(third, `balance:${i}`), null);
      assert.ok(ms < 1.5 * BATCH_MS, `${ms} ms`);
    }
  });
});

longTest("WAITAOF counts the client's own node only when that voter has the write", () => {
  const s = new BusyScene();
  return s.busy(async () => {
    const third = await s.third();
    const send = s.connect(third);
    await send('SET', 'balance:a', 1);
    assert.equal(((await send('WAITAOF', 1, 0, 0)) as number[])[0], 1);
    assert.notEqual(await s.object(third, 'balance:a'), null);
  });
});

longTest('WAIT counts no voter for a write whose coordinator has failed before it could vouch', () => {
  const s = new BusyScene();
  return s.play(async () => {
    const [coordinator, follower] = s.roles();
    const send = s.connect(follower);
    for (let i = 0; i < 10; i++) await send('SET', `balance:${i}`, 1);
    s.powerCut(coordinator);
    assert.equal(await send('WAIT', 1, 500), 0);
  });
});

longTest('KEYS and a backup at the third voter have every acknowledged write, and wait for no batch', () => {
  const s = new BusyScene();
  return s.busy(async ([coordinator]) => {
    const third = await s.third();
    const [write, read] = [s.connect(coordinator), s.connect(third)];
    const { groups } = third.server!.routing!.cluster;
    await read('PING');
    for (let i = 0; i < 10; i++) {
      const key = `ledger:${i}`;
      await write('SET', key, 1);
      const list = async () => assert.deepEqual(await read('KEYS', key), [key]);
      const ms = await s.msOf(i % 2 === 0 ? list : () => groups.whenApplied());
      assert.ok(ms < BATCH_MS / 2, `${ms} ms`);
      if (i % 2 === 1) assert.notEqual(await s.object(third, key), null);
    }
  });
});

for (const i of [0, 1, 2])
  longTest(`a log that hangs at voter ${i} delays a busy client by less than the interval between batches`, () => {
    const s = new BusyScene();
    return s.busy(async (roles) => {
      await s.third();
      s.writeMs.length = 0;
      roles[i].disk.hang = { parts: ['logs'], onlySyncs: false };
      await s.time.sleep(STORE_MS);
      roles[i].disk.endHang();
      assert.ok(s.writeMs.length > 30 && s.writeMs.every((ms) => ms < BATCH_MS), `${s.writeMs}`);
    });
  });

longTest('a handover and a stop leave the followers whole, and a stopped follower has applied its log', () => {
  const s = new BusyScene();
  return s.busy(async ([coordinator, follower, other]) => {
    const logs = [follower, other].map((machine) => s.groupAt(machine).log);
    const gaps = logs.map((log) => log.gaps);
    await s.time.waitFor('a lag', () => logs[0].decided > logs[0].applied + 5, 1000, 1);
    s.groupAt(coordinator).isLeaving = true;
    await s.time.waitFor('a successor', () => logs.some((log) => log.isEstablished), 3 * BATCH_MS, 1);
    await s.time.sleep(STORE_MS / 2);
    assert.deepEqual(
      logs.map((log) => log.gaps),
      gaps,
    );
    const { log } = s.groupAt(coordinator);
    await s.stop(coordinator, { isUrgent: true });
    assert.equal(log.applied, log.decided);
  });
});

const exchanges = (s: GroupScene) =>
  s.machines.reduce((n, m) => n + m.server!.routing!.cluster.repair.stats.exchanges, 0);

test('periodic anti-entropy leaves out an active group, unless a voter is not whole', () => {
  const s = new BusyScene();
  return s.busy(async ([coordinator, follower]) => {
    await s.time.sleep(1000);
    const before = exchanges(s);
    await s.time.sleep(1.5 * ROUND_MS);
    assert.equal(exchanges(s), before);
    const peerOf = (at: Machine, of: Machine) => at.server!.routing!.cluster.peers.get(of.server!.nodeId);
    s.groupAt(follower).log.doubt();
    assert.ok(!s.groupAt(follower).isDeliveringTo(peerOf(follower, coordinator)));
  }, 15);
});

longTest('the partition of an active group is still compared now and then, for its ordinary keys', () => {
  const s = new BusyScene();
  return s.busy(async ([coordinator]) => {
    const { repair } = coordinator.server!.routing!.cluster;
    const compareRoots = repair.exchanges.compareRoots.bind(repair.exchanges);
    let comparisons = 0;
    await s.time.sleep(ROUND_MS);
    repair.exchanges.compareRoots = (peer, list) => {
      if (list.includes(s.groupAt(coordinator).partition)) comparisons++;
      return compareRoots(peer, list);
    };
    await s.time.sleep(5 * ROUND_MS);
    assert.equal(comparisons, 0);
    await s.time.waitFor('a comparison', () => comparisons > 0, BUSY_ROUNDS * ROUND_MS, 1000);
  }, 500);
});
