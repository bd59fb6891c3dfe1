// @isolation simulated
/** Changes of the list of groups that meet slow reads, restored volumes and other rare events. */
import assert from 'node:assert/strict';
import { Cluster } from '../../../cluster/cluster.ts';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { Pods } from '../../pods.ts';
import { BYSTANDER, ListChangeScene } from '../../scenes/list-change-scene.ts';
import { WatchedScene } from '../../scenes/watched-scene.ts';
import { auditStores } from '../../watches/store-audit.ts';

longTest('a node that has begun alone on an empty volume joins a cluster whose list has changed', () => {
  const world = new Pods(1);
  return world.play(async () => {
    const pods = [0, 1, 2].map((i) => world.pod('live', i));
    const [first, ...others] = pods;
    for (const pod of pods) await world.start(pod);
    await world.whole(pods);
    await world.write(first);
    assert.equal(await world.ask(first, 'DYNAMO', 'GROUPS', 'ADD', 'all', 'key'), 'OK');
    await world.whole(pods);
    for (const pod of pods) await world.stop(pod);
    first.disk.wipe();
    world.allowFoundingAlone(first);
    await world.start(first);
    await world.ready(first);
    await world.write(first);
    for (const pod of others) await world.start(pod);
    await world.whole(pods);
    await world.sleep(2000);
    await world.check(pods);
    assert.equal(first.server!.keys.groups.text, 'all key');
  });
});

longTest('a volume from before a group was removed and added again does not disturb the new group', () => {
  const s = new ListChangeScene(3);
  return s.play(async () => {
    const [first, restored] = s.machines;
    await s.change('ADD', 'jobs', 'bull:');
    await s.change('ADD', 'jobs', 'lock:');
    await s.change('REMOVE', 'jobs', 'lock:');
    await s.time.sleep(1500);
    const snapshot = restored.disk.snapshot();
    await s.change('REMOVE', 'jobs');
    await s.change('ADD', 'jobs', 'bull:');
    assert.equal(await s.call(first, 'INCR', 'bull:n'), 1);
    s.kill(restored);
    restored.disk.copy(snapshot);
    await s.heal();
    for (const [i, m] of s.machines.entries()) assert.equal(await s.call(m, 'INCR', 'bull:n'), 2 + i);
  });
});

longTest('rows that were read before two moves do not count as damaged', () => {
  const s = new ListChangeScene(1);
  return s.play(async () => {
    const [machine] = s.machines;
    await s.call(machine, 'SET', BYSTANDER, 'value');
    const { engine, keyCache, keys, checkpointer } = machine.server!.store;
    await checkpointer.drain();
    const [db, slot] = [keys.databases[0], keys.groups.slotOf(BYSTANDER)];
    keys.shard(db, slot).complete = false;
    const range = engine.range.bind(engine);
    engine.range = async (...args) => {
      engine.range = range;
      const rows = await range(...args);
      // The first move makes room for the group, and the second gives the group its keys.
      await s.change('ADD', 'jobs', 'bull:');
      keys.shard(db, slot).complete = false;
      return rows;
    };
    await keyCache.partitions.loadPartition(db, keys.partitionOf(slot));
    assert.deepEqual(s.damage, []);
    assert.equal(await s.call(machine, 'GET', BYSTANDER), 'value');
  });
});

longTest('a flush that has waited for a group until rows are moving is refused', () => {
  const s = new ListChangeScene(3, { settings: [['linearizable-keys', 'jobs', 'lock:']] });
  return s.play(async () => {
    const [machine] = s.roles('jobs');
    for (let i = 0; i < 8; i++) await s.call(machine, 'SET', `bull:${i}`, i);
    const [{ engine }, coordinator] = [machine.server!.store, s.groupAt(machine, 'jobs').coordinator!];
    const [hold, moveRows] = [coordinator.hold.bind(coordinator), engine.moveRows.bind(engine)];
    const moving = new Promise<void>((resolve) => {
      engine.moveRows = async (...args) => {
        resolve();
        await s.time.sleep(100);
        await moveRows(...args);
      };
    });
    coordinator.hold = () => moving.then(hold);
    const flushed = s.call(machine, 'FLUSHALL');
    await s.time.sleep(20);
    await s.change('ADD', 'jobs', 'bull:');
    assert.deepEqual((await auditStores(s)).problems, []);
    assert.match(String(await flushed), /^-TRYAGAIN the command needs keys that are moving/);
    assert.equal(await s.call(machine, 'DBSIZE'), 8);
  });
});

test('commands that need no key are served while keys move', () => {
  const s = new ListChangeScene(1);
  return s.play(async () => {
    const [machine] = s.machines;
    await s.call(machine, 'SET', 'bull:n', 1);
    const { store } = machine.server!;
    const begun = s.call(machine, 'DYNAMO', 'GROUPS', 'ADD', 'jobs', 'bull:');
    await s.time.waitFor('the move', () => store.keys.frozen !== null, 1000, 0.01);
    machine.disk.hang = { parts: ['rows'], onlySyncs: false };
    assert.equal(await begun, 'OK');
    assert.notEqual(store.keys.frozen, null);
    assert.equal(await s.call(machine, 'PING'), 'PONG');
    assert.equal(await s.call(machine, 'FUNCTION', 'FLUSH'), 'OK');
    assert.equal(await s.call(machine, 'FT.CREATE', 'all', 'SCHEMA', 'text', 'TEXT'), 'OK');
    assert.deepEqual(await s.call(machine, 'FT._LIST'), ['all']);
    const waiting = s.call(machine, 'FT.TAGVALS', 'none', 'text');
    await s.time.sleep(100);
    machine.disk.endHang();
    assert.doesNotMatch(String(await waiting), /TRYAGAIN/);
  });
});

longTest('a change ends although the node that has founded the new group is lost', () => {
  const s = new ListChangeScene(4);
  return s.play(async () => {
    await s.call(s.machines[0], 'SET', 'bull:n', 1);
    await s.time.sleep(1500);
    assert.equal(await s.call(s.machines[0], 'DYNAMO', 'GROUPS', 'ADD', 'jobs', 'bull:'), 'OK');
    const votersAt = (m: Machine) => s.groupAt(m, 'jobs')?.log.head.configuration.voters ?? [];
    await s.time.waitFor('the first configuration', () => s.machines.every((m) => votersAt(m).length > 0), 5000, 0.1);
    const [{ id }, ...others] = votersAt(s.machines[0]);
    assert.deepEqual(others, []);
    const founder = s.machines.find((m) => m.server!.nodeId === id)!;
    s.kill(founder);
    founder.member = false;
    await s.time.sleep(5000);
    assert.ok(await s.expel(id, 10_000));
    await s.ended();
    assert.equal(s.list, 'jobs bull:');
    assert.equal(await s.call(s.running[0], 'INCR', 'bull:n'), 2);
  });
});

longTest('a node that has lost its vote with a restored volume does not abandon a move that is decided', () =>
  WatchedScene.play({ settings: [['linearizable-keys', 'counters', 'x']] }, async (s) => {
    const [first, unreached, restored] = s.machines;
    await s.sleep(500);
    const snapshot = restored.disk.snapshot();
    void s.request(first, ['ADD', 'counters', 'c']);
    await s.whenReports(restored, 'voted');
    s.cluster.pause(restored, false);
    await s.sleep(500);
    s.cluster.kill(restored);
    restored.disk.copy(snapshot);
    s.cut(restored, unreached);
    await s.cluster.start(restored);
    await s.sleep(4000);
    s.heal(restored, unreached);
    await s.until('the end of the change', () => !first.server!.listChanges.isUnderWay);
    assert.equal(first.server!.keys.groups.text, 'counters c x');
  }),
);

longTest('a node that is still starting reports the state of a change', () => {
  const s = new ListChangeScene(3);
  return s.play(async () => {
    const [, machine] = s.machines;
    await s.change('ADD', 'jobs', 'bull:');
    s.kill(machine);
    // The node is asked at the last moment before its cluster starts.
    const goals: unknown[] = [];
    const { start } = Cluster.prototype;
    Cluster.prototype.start = function (this: Cluster) {
      goals.push(this.listChanges.status.goal);
      return start.call(this);
    };
    await s.start(machine).finally(() => (Cluster.prototype.start = start));
    assert.deepEqual(goals, [null]);
  });
});

test('a change and its plan are refused if the disk fails during the count of the keys', () => {
  const s = new ListChangeScene(1);
  return s.play(async () => {
    const [machine] = s.machines;
    for (const words of [['ADD'], ['PLAN', 'ADD']]) {
      await s.call(machine, 'SET', 'bull:n', 1);
      await s.time.sleep(1500);
      machine.disk.failing = 'the disk is full';
      const reply = await s.call(machine, 'DYNAMO', 'GROUPS', ...words, 'jobs', 'bull:');
      assert.match(String(reply), /the list of groups is not changed: the disk is full/);
      machine.disk.failing = null;
      await s.time.sleep(3000);
    }
    await s.change('ADD', 'jobs', 'bull:');
  });
});

longTest('a change waits for a node that died while leaving, which would serve the keys by their old rules', () => {
  const s = new ListChangeScene(4);
  return s.play(async () => {
    const [first, , , leaver] = s.machines;
    const id = leaver.server!.nodeId;
    for (const step of ['LEAVE', 'PLAN', 'COMMIT']) await s.call(leaver, 'DYNAMO', step);
    await s.time.waitFor('the layout', () => !first.server!.routing!.cluster.ring.isMember(id), 1000, 0.1);
    s.kill(leaver);
    leaver.member = false;
    await s.time.sleep(20_000);
    assert.match(String(await s.call(first, 'DYNAMO', 'GROUPS', 'ADD', 'jobs', 'bull:')), /is down/);
    assert.equal(await s.call(first, 'CLUSTER', 'FORGET', id), 'OK');
    await s.time.sleep(1000);
    await s.change('ADD', 'jobs', 'bull:');
  });
});
