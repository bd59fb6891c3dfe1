// @isolation simulated
/** Groups of keys whose voters' disks are rolled back or full. */

import assert from 'node:assert/strict';
import type { Engine } from '../../../ports/engine.ts';
import { PausableTime } from '../../../ports/pausable-time.ts';
import type { ClusterOptions, Machine } from '../../cluster.ts';
import { longTest, seeds, test } from '../../effort.ts';
import { GroupScene } from '../../scenes/group-scene.ts';
import { SimDisk, SimEngine } from '../../world/disk.ts';
import { planted } from '../../world/planted.ts';
import { SeededRandom } from '../../world/random.ts';

const LIMIT_MS = 30_000;
const NO_MAJORITY = /^-TRYAGAIN no coordinator/;
const MISCONF = /^-MISCONF/;

const logIdsOf = (s: GroupScene) => s.machines.map((m) => s.groupAt(m).log.head.disk);

// ---------------------------------------------------------------------- rollbacks

function snapshotOf({ disk }: Machine): SimDisk {
  const snapshot = new SimDisk(disk.random);
  snapshot.copy(disk);
  return snapshot;
}

interface Rollback {
  /** The positions in `GroupScene.roles` of the voter that is rolled back, and of the one that is up with it. */
  restored: number;
  witness: number;
  /** The witness stops before anything is written after the snapshot. */
  isUnseen?: boolean;
  /** The operator deletes `groups.db` from the restored volume. */
  deletesLogs?: boolean;
}

/** A voter is rolled back while the only other voter that has its latest writes is down. */
function rollBack({ isUnseen = false, deletesLogs = false, ...at }: Rollback): Promise<void> {
  const s = new GroupScene(3);
  return s.play(async () => {
    const roles = s.roles();
    const [restored, witness] = [roles[at.restored], roles[at.witness]];
    const third = roles.find((m) => m !== restored && m !== witness)!;
    await s.call(restored, 'SET', 'balance:a', 100);
    await s.time.sleep(1000);
    const snapshot = snapshotOf(restored);
    if (!isUnseen) await s.call(restored, 'INCR', 'balance:visits');
    await s.time.sleep(1000);
    s.powerCut(witness);
    await s.msUntilWritable(restored);
    assert.equal(await s.call(restored, 'DECRBY', 'balance:a', 100), 0);
    for (const m of [restored, third]) s.kill(m);
    restored.disk.copy(snapshot);
    if (deletesLogs) restored.disk.deleteLogs();
    for (const m of [restored, witness]) await s.start(m);
    await s.time.sleep(3000);
    assert.match(String(await s.call(witness, 'GET', 'balance:a')), NO_MAJORITY);
    await s.heal();
    for (const m of s.machines) assert.equal(await s.call(m, 'GET', 'balance:a'), '0');

    // The restored node votes again, so the group outlives the loss of another voter.
    await s.time.sleep(1000);
    s.kill(third);
    await s.msUntilWritable(restored);
    assert.equal(await s.call(restored, 'INCR', 'balance:a'), 1);
  });
}

test('a follower whose disk was rolled back has no vote until a new term takes it in', () =>
  rollBack({ restored: 1, witness: 2 }));

longTest('a rollback is also found between a coordinator and a follower', async () => {
  await rollBack({ restored: 0, witness: 1 });
  await rollBack({ restored: 1, witness: 0 });
});

longTest('the planted bug votesAfterRollback shows a balance that was spent', () =>
  assert.rejects(
    planted('votesAfterRollback', () => rollBack({ restored: 1, witness: 2 })),
    /'100'/,
  ),
);

longTest('a rollback that no running peer can see is safe if the operator deletes groups.db', async () => {
  await rollBack({ restored: 1, witness: 2, isUnseen: true, deletesLogs: true });
  await assert.rejects(rollBack({ restored: 1, witness: 2, isUnseen: true }), /'100'/);
});

longTest('a group begins again by itself when all volumes are restored without their logs', () => {
  const s = new GroupScene(3);
  return s.play(async () => {
    const snapshots: SimDisk[] = [];
    for (const m of s.machines) {
      await s.call(m, 'INCR', 'balance:n');
      await s.time.sleep(1000);
      snapshots.push(snapshotOf(m));
    }
    for (const [i, m] of s.machines.entries()) {
      s.kill(m);
      m.disk.copy(snapshots[i]);
      m.disk.deleteLogs();
    }
    await s.heal();
    await s.msUntilWritable(s.machines[0]);
    assert.equal(await s.call(s.machines[0], 'GET', 'balance:n'), '3');
  });
});

test('a log from before all volumes were restored does not stop the group that has begun again', () => {
  const s = new GroupScene(3);
  return s.play(async () => {
    const restartWithoutLogs = async (machines: readonly Machine[]) => {
      for (const m of machines) {
        s.kill(m);
        m.disk.deleteLogs();
      }
      await s.heal();
      await s.msUntilWritable(s.machines[0]);
      await s.time.sleep(2000);
    };
    await restartWithoutLogs([s.machines[2]]);
    const snapshots = s.machines.map(snapshotOf);
    await restartWithoutLogs(s.machines);
    const [coordinator, follower] = s.roles();
    assert.equal(await s.call(coordinator, 'INCR', 'balance:n'), 1);
    s.kill(follower);
    follower.disk.copy(snapshots[s.machines.indexOf(follower)]);
    await s.start(follower);
    await s.time.sleep(3000);
    for (const m of s.machines) assert.equal(await s.call(m, 'GET', 'balance:n'), '1');
  });
});

for (const seed of seeds(0, 2))
  longTest(`no voter loses its vote to kills and power cuts in the middle of writes (seed ${seed})`, () => {
    const s = new GroupScene(3, { seed });
    const random = new SeededRandom(seed);
    return s.play(async () => {
      const before = logIdsOf(s);
      const crashAll = async () => {
        for (const count of [1, 3, 2, 3]) {
          await s.time.sleep(100 + random.int(100));
          const first = random.int(3);
          for (let i = 0; i < count; i++) s[random.int(2) === 0 ? 'kill' : 'powerCut'](s.machines[(first + i) % 3]);
          await s.heal();
        }
      };
      await s.incrementDuring(() => s.machines[random.int(3)], crashAll);
      assert.deepEqual(logIdsOf(s), before);
    });
  });

longTest('a voter keeps its vote when a power cut follows a start that has found a step which was not fsynced', () => {
  const s = new GroupScene(3);
  return s.play(async () => {
    const [coordinator, ...others] = s.roles();
    const voter = others.find((m) => m !== s.roles('locks')[0])!;
    await s.time.sleep(1000);
    const before = logIdsOf(s);
    s.kill(voter);
    const time = new PausableTime(s.time);
    const engine = new SimEngine(voter.disk, time);
    const last = (await engine.readLogs()).findLast(({ group }) => group === s.groupAt(coordinator).name)!;
    const first = (await engine.readLogs()).find(({ group }) => group === last.group)!;
    await planted('repliesBeforeSync', () => engine.appendLog({ ...last, seq: last.seq + 1 }, first.seq));
    time.kill();
    await s.heal();
    await s.time.sleep(1000);
    s.powerCut(voter);
    await s.heal();
    await s.msUntilWritable(coordinator);
    assert.deepEqual(logIdsOf(s), before);
  });
});

// ---------------------------------------------------------------------- full disks

const MB = 1024 * 1024;

/** A scene whose disks report little room while they are in `full`. They then still have their reserves. */
function sceneWithDisks(options: Partial<ClusterOptions> = {}) {
  const full = new Set<Machine>();
  const tamper: ClusterOptions['tamper'] = (ports, machine) => {
    const engine: Engine = ports.engine;
    engine.keepRoom = async () => ({ reserved: MB, free: full.has(machine) ? 0 : 1024 * MB });
  };
  const s = new GroupScene(3, { ...options, tamper });
  const setFull = async (...machines: Machine[]) => {
    full.clear();
    for (const m of machines) full.add(m);
    await s.time.sleep(2500);
  };
  return { s, setFull };
}

test('scripts and transactions on ordinary keys add no data to full disks', () => {
  const { s, setFull } = sceneWithDisks();
  return s.play(async () => {
    const [at] = s.machines;
    await s.call(at, 'MSET', '{k}a', 1, '{k}b', 2);
    await setFull(...s.machines);
    assert.match(String(await s.call(at, 'EVAL', "return redis.call('set', KEYS[1], 3)", 1, '{k}c')), /MISCONF/);
    const transaction = [['MULTI'], ['DEL', '{k}a'], ['SET', '{k}c', '3'], ['EXEC']];
    assert.match(JSON.stringify((await s.client().pipeline(at.address, transaction, 5000))[3]), /EXECABORT .* MISCONF/);
    assert.deepEqual(await s.call(at, 'MGET', '{k}a', '{k}b', '{k}c'), ['1', '2', null]);
  });
});

longTest('when all disks are full a group serves reads and deletes, also after a failover', () => {
  const { s, setFull } = sceneWithDisks();
  return s.play(async () => {
    await s.call(s.machines[0], 'MSET', 'balance:a', 1, 'balance:b', 2, 'balance:c', 3);
    await setFull(...s.machines);
    const [first, second] = s.roles();
    assert.equal(await s.call(second, 'GET', 'balance:a'), '1');
    assert.equal(await s.call(second, 'DEL', 'balance:a'), 1);
    for (const at of [first, second]) assert.match(String(await s.call(at, 'INCR', 'balance:b')), MISCONF);
    const move = "redis.call('del', KEYS[1]) return redis.call('set', KEYS[2], 2)";
    assert.match(String(await s.call(second, 'EVAL', move, 2, 'balance:b', 'balance:a')), MISCONF);
    assert.equal(await s.call(second, 'EVAL', "return redis.call('del', KEYS[1])", 1, 'balance:c'), 1);

    s.kill(first);
    await s.time.sleep(1000);
    assert.deepEqual(await s.call(second, 'MGET', 'balance:a', 'balance:b', 'balance:c'), [null, '2', null]);
    assert.equal(await s.call(second, 'FLUSHALL'), 'OK');
    assert.equal(await s.call(second, 'GET', 'balance:b'), null);
    await setFull();
    assert.equal(await s.call(second, 'INCR', 'balance:b'), 1);
  });
});

longTest('disks that fill one after the other keep their reserves, and the coordinator changes only once', () => {
  const { s, setFull } = sceneWithDisks();
  return s.play(async () => {
    const [first] = s.roles();
    await setFull(first);
    const [second] = s.roles();
    const third = s.machines.find((m) => m !== first && m !== second)!;
    assert.notEqual(second, first);
    const journaled = first.server!.store.journal.latestBatch;
    for (let i = 1; i <= 5; i++) assert.equal(await s.call(first, 'INCR', 'balance:n'), i);
    await s.time.sleep(1000);
    await s.call(first, 'DYNAMO', 'REPAIR');
    assert.equal(first.server!.store.journal.latestBatch, journaled, 'the full disk takes no entries and no repairs');

    // The coordinator still has room, and no majority has.
    await setFull(first, third);
    assert.match(String(await s.call(second, 'INCR', 'balance:n')), MISCONF);
    const { ballots } = s.groupAt(second);
    await setFull(...s.machines);
    assert.equal(await s.call(first, 'GET', 'balance:n'), '5');
    assert.deepEqual([s.roles()[0], s.groupAt(second).ballots], [second, ballots]);

    // The first disk has missed writes and can't be repaired, so it must leave the ballot to the third.
    s.groupAt(third).isLeaving = true;
    s.kill(second);
    await s.time.waitFor('the first is elected', () => s.groupAt(first).coordinator !== null, LIMIT_MS, 1);
    s.groupAt(third).isLeaving = false;
    await s.time.waitFor('the third serves', () => s.groupAt(third).isServing, LIMIT_MS, 10);
    assert.equal(await s.call(first, 'GETDEL', 'balance:n'), '5');
    await setFull();
    await s.heal();
    assert.equal(await s.call(first, 'INCR', 'balance:n'), 1);
  });
});

longTest('a write that is too large for the disks of a majority is refused, and the group goes on', () => {
  const tamper: ClusterOptions['tamper'] = (ports) => {
    const engine: Engine = ports.engine;
    engine.keepRoom = async () => ({ reserved: MB / 8, free: MB });
  };
  const s = new GroupScene(3, { tamper });
  return s.play(async () => {
    const [, other] = s.roles();
    assert.equal(await s.call(other, 'SET', 'balance:a', 'small'), 'OK');
    assert.match(String(await s.call(other, 'SET', 'balance:a', 'x'.repeat(MB / 2))), MISCONF);
    assert.equal(await s.call(other, 'GETSET', 'balance:a', 'next'), 'small');
  });
});

longTest('a coordinator goes on reading when the disks of the other voters take nothing', () => {
  const s = new GroupScene(3);
  return s.play(async () => {
    const [coordinator, ...others] = s.roles();
    await s.call(coordinator, 'SET', 'balance:a', 1);
    await s.time.sleep(1000);
    for (const m of others) m.disk.failing = 'SQLITE_FULL: database or disk is full';
    await s.call(coordinator, 'SET', 'plain', 1);
    await s.time.sleep(2000);
    assert.match(String(await s.call(coordinator, 'DEL', 'balance:a')), MISCONF);
    assert.equal(await s.call(coordinator, 'GET', 'balance:a'), '1');
  });
});

test('a damaged key of a group is not replaced while the voter with its last write may be the one that is down', () => {
  const s = new GroupScene(3);
  return s.play(async () => {
    const [first, second, third] = s.roles();
    await s.call(first, 'SET', 'balance:a', 100);
    await s.call(first, 'SET', 'plain', 100);
    await s.time.sleep(1000);
    const { store, routing } = second.server!;
    const copiesOf = (key: string) => routing!.cluster.reads.copiesOf(store.placeOf(store.keys.databases[0], key));
    assert.equal((await copiesOf('balance:a')).length, 2);
    s.kill(third);
    await assert.rejects(copiesOf('balance:a'), { message: /NOREPLICAS/ });
    assert.equal((await copiesOf('plain')).length, 1);
  });
});

longTest('a group without any voter is forced only at a node that holds its keys', () => {
  const s = new GroupScene(4);
  return s.play(async () => {
    const voters = s.roles().slice(0, 3);
    const other = s.machines.find((m) => !voters.includes(m))!;
    await s.call(other, 'SET', 'balance:a', 100);
    await s.time.sleep(1000);
    for (const m of voters) s.kill(m);
    for (const m of voters) m.disk.deleteLogs();
    for (const m of voters) await s.start(m);
    await s.time.sleep(5000);
    assert.match(String(await s.call(other, 'DYNAMO', 'GROUPS', 'FORCE', 'money')), /no voter is left/);
    assert.match(String(await s.call(voters[0], 'DYNAMO', 'GROUPS', 'FORCE', 'money')), /^OK/);
    await s.msUntilWritable(other);
    assert.equal(await s.call(other, 'GET', 'balance:a'), '100');
  });
});
