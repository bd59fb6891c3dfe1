// @isolation simulated
/**
 * A node with millions of keys needs minutes to read its rows after a start. No client waits for that: a group goes to
 * a voter that can serve at once, and the Merkle trees that somebody waits for are built first.
 */

import assert from 'node:assert/strict';
import { reasonsNotToStop, type StopFacts } from '../../../cli/cluster/stop-reasons.ts';
import { partitionRange } from '../../../merkle/tree.ts';
import { sleep } from '../../../ports/clock.ts';
import type { Machine } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { assertCountsUp, GROUPS, GroupScene } from '../../scenes/group-scene.ts';
import { FAST_DISK } from '../../world/disk.ts';

const PARTITIONS = 32;

class LargeScene extends GroupScene {
  /** For the machines whose partitions are large, the time that it takes to read one partition's rows, in ms. */
  private readonly readMs: Map<Machine, number>;

  constructor(nodes: number, settings: string[][] = [GROUPS[0]]) {
    const readMs = new Map<Machine, number>();
    super(nodes, {
      partitions: PARTITIONS,
      settings,
      tamper: ({ engine, timers }, machine) => {
        const range = engine.range.bind(engine);
        engine.range = async (db, from, to, ...rest) => {
          const isPartition = db === 0 && to - from <= partitionRange(0, PARTITIONS).span;
          for (let ms = 0; isPartition && ms < (readMs.get(machine) ?? 0); ms += 100) await sleep(timers, 100);
          return range(db, from, to, ...rest);
        };
      },
    });
    this.readMs = readMs;
  }

  /** Stops a node, and lets it miss writes that then leave the group's log. Its next start reads slowly. */
  async stopAndMiss(machine: Machine, readMs: number): Promise<void> {
    const other = this.machines.find((m) => m !== machine)!;
    await this.call(other, 'SET', 'session', 1);
    await this.time.sleep(3000);
    await this.stop(machine);
    for (let i = 0; i < 3; i++) assert.equal(await this.call(other, 'SET', `balance:missed${i}`, i), 'OK');
    await this.time.sleep(1000);
    this.readMs.set(machine, readMs);
  }

  /** Lets the slow reads end. */
  speedUp(): void {
    this.readMs.clear();
  }

  async until(isSo: () => boolean): Promise<void> {
    for (let ms = 0; !isSo(); ms += 5) {
      assert.ok(ms < 120_000, `${isSo} has not come true`);
      await this.time.sleep(5);
    }
  }
}

const clusterAt = (machine: Machine) => machine.server!.routing!.cluster;
const NEVER = Number.POSITIVE_INFINITY;

/** The ways in which a coordinator gives up its group. */
const ENDS = {
  stops: (s: LargeScene, machine: Machine) => s.stop(machine),
  'is killed': (s: LargeScene, machine: Machine) => s.kill(machine),
  freezes: (s: LargeScene, machine: Machine) => s.pause(machine),
  'has a disk that hangs': (_: LargeScene, machine: Machine) => {
    machine.disk.hang = { parts: ['journal', 'logs'], onlySyncs: true };
  },
};

type Case = [end: keyof typeof ENDS, restarted: 1 | 2, knowsGap: boolean];
const ALL: Case[] = Object.keys(ENDS).flatMap((end) =>
  [1, 2].flatMap((restarted) => [true, false].map((knowsGap) => [end, restarted, knowsGap] as Case)),
);
const isUsual = ([end, restarted, knowsGap]: Case) => end === 'stops' && restarted === 2 && knowsGap;
const others = ALL.filter((one) => !isUsual(one));

for (const [end, which, knowsGap] of cases(ALL.filter(isUsual), others))
  scaledTest(
    `a coordinator ${end} ${knowsGap ? 'soon' : 'right'} after voter ${which} has restarted, and the whole voter takes over`,
    () => {
      const s = new LargeScene(3);
      return s.play(async () => {
        const roles = s.roles();
        const [coordinator, restarted, whole] = [roles[0], roles[which], roles[3 - which]];
        await s.stopAndMiss(restarted, NEVER);
        // Without a link to the coordinator, the restarted voter can't learn that it has missed entries.
        if (!knowsGap) s.network.partition([restarted.host], [coordinator.host]);
        await s.start(restarted);
        if (knowsGap) await s.until(() => !s.groupAt(restarted).log.head.isWhole);
        await s.until(() => clusterAt(whole).peers.isHealthy(restarted.server!.nodeId));
        if (knowsGap) await s.time.sleep(2000);
        const replies = await s.incrementDuring(
          () => whole,
          async () => {
            if (end === 'has a disk that hangs') s.network.healAll();
            await ENDS[end](s, coordinator);
            await s.time.sleep(4000);
          },
        );
        assertCountsUp(replies);
        assert.deepEqual([s.groupAt(whole).isServing, s.groupAt(restarted).log.head.isWhole], [true, false]);
        assert.equal(await s.call(restarted, 'GET', 'balance:missed2'), '2');
      });
    },
  );

test('a restarted voter that wins an election passes the group to a voter that can serve at once', () => {
  const s = new LargeScene(3);
  return s.play(async () => {
    const [coordinator, restarted, whole] = s.roles();
    await s.stopAndMiss(restarted, NEVER);
    await s.start(restarted);
    await s.until(() => !s.groupAt(restarted).log.head.isWhole);
    // The whole voter starts no election until the other one is a candidate, whose disk makes that stage last.
    restarted.disk.times = { ...FAST_DISK, sync: { min: 50, mean: 1 } };
    s.groupAt(whole).isLeaving = true;
    s.kill(coordinator);
    await s.until(() => s.groupAt(restarted).log.role === 'standing');
    s.groupAt(whole).isLeaving = false;
    assert.equal(await s.call(restarted, 'GET', 'balance:missed2'), '2');
    assert.deepEqual([s.groupAt(restarted).ballots, s.groupAt(whole).isServing], [1, true]);
  });
});

longTest('a voter that wins an election passes the group on only once, and then catches up by itself', () => {
  const s = new LargeScene(3);
  return s.play(async () => {
    const [coordinator, restarted, unwilling] = s.roles();
    await s.stopAndMiss(restarted, 1000);
    await s.start(restarted);
    await s.until(() => !s.groupAt(restarted).log.head.isWhole);
    s.groupAt(unwilling).isLeaving = true;
    s.kill(coordinator);
    await s.until(() => s.groupAt(restarted).isServing);
    assert.equal(s.groupAt(restarted).ballots, 2);
    assert.equal(await s.call(restarted, 'GET', 'balance:missed2'), '2');
  });
});

test("a restarted voter builds its group's tree first, and may-stop waits for it and for the other trees", () => {
  const s = new LargeScene(3);
  return s.play(async () => {
    const [, restarted] = s.roles();
    const whyNotStop = async () => {
      const lines = String(await s.call(restarted, 'INFO', 'everything')).split('\r\n');
      const sees = { a: 'alive', b: 'alive' };
      const well = { up: true, member: true, layout: 1, hints: {}, sees, disk: '', damage: '', doubt: '' };
      const facts = {
        id: 'a',
        status: { nodes: ['a', 'b'].map((id) => ({ ...well, id, address: id })), n: 3, moving: 0 },
        infos: new Map([['b', Object.fromEntries(lines.map((line) => line.split(':')))]]),
        settings: {},
      };
      return reasonsNotToStop(facts as unknown as StopFacts).map(({ what }) => what);
    };
    await s.stopAndMiss(restarted, 3000);
    await s.start(restarted);
    const { trees, status } = clusterAt(restarted);
    const { log, partition } = s.groupAt(restarted);
    assert.ok(partition > 4, 'the order of the numbers would put the group behind other partitions');
    await s.until(() => status.whyNotReady() === null && !log.head.isWhole);
    assert.deepEqual(await whyNotStop(), ['b has built 0 of its 32 Merkle trees', 'b is catching up with 1 group']);
    await s.until(() => trees.isReady(partition));
    assert.equal(trees.isReady(partition - 1), false);
    s.speedUp();
    await s.until(() => trees.areAllReady && log.head.isWhole);
    assert.deepEqual(await whyNotStop(), []);
  });
});

longTest('WAIT has the trees of its own partitions built first', () => {
  const s = new LargeScene(3, []);
  return s.play(async () => {
    const [writer, restarted] = s.machines;
    const { keys } = writer.server!;
    const partitionOf = (name: string) => keys.partitionOf(keys.groups.slotOf(name));
    const key = Array.from({ length: 999 }, (_, i) => `k${i}`).find((name) => partitionOf(name) === PARTITIONS - 1)!;
    await s.stopAndMiss(restarted, 1000);
    await s.start(restarted);
    await s.until(() => clusterAt(writer).peers.isHealthy(restarted.server!.nodeId));
    const commands = [`SET ${key} 1`, 'WAIT 2 0'].map((line) => line.split(' '));
    const [, waited] = await s.client().pipeline(writer.address, commands, 120_000);
    assert.deepEqual([waited.kind, waited.kind === 'ok' && waited.reply], ['ok', 2]);
    assert.equal(clusterAt(restarted).trees.isReady(PARTITIONS / 2), false);
  });
});

longTest('without any load, a restarted node coordinates only when it has the trees to get in sync', () => {
  const s = new LargeScene(3, []);
  return s.play(async () => {
    const [, restarted] = s.machines;
    const coordinated = () =>
      Array.from({ length: PARTITIONS }, (_, p) => p).filter((p) => clusterAt(restarted).routes.coordinates(p));
    await s.stopAndMiss(restarted, NEVER);
    await s.start(restarted);
    await s.time.sleep(3000);
    assert.deepEqual([clusterAt(restarted).status.whyNotReady(), coordinated()], [null, []]);
    // Only a coordinator that is in sync expires and evicts keys.
    for (let p = 0; p < PARTITIONS; p++) assert.ok(s.machines.some((m) => clusterAt(m).status.mayRemove(p)));
    s.speedUp();
    await s.until(() => coordinated().length > 0);
  });
});
