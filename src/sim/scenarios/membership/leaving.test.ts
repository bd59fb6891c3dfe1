// @isolation simulated
/** A node that leaves, is forgotten or is cut off neither brings deleted keys back nor hides existing ones. */
import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';

const KEYS = Array.from({ length: 40 }, (_, i) => `k${i}`);

class Leaving extends Scene {
  constructor(settings: string[][] = [], nodes = 5) {
    super({ seed: 1, nodes, partitions: 16, settings });
  }

  async call(at: Machine, ...words: string[]): Promise<string> {
    const outcome = await this.cluster.ask(at, words, 10_000);
    return outcome.kind === 'ok' ? String(outcome.reply) : `-${outcome.message}`;
  }

  /** Writes the keys, lets the last node die right after it has left the layout, and deletes the keys. */
  async dieWhileLeaving(): Promise<{ first: Machine; leaver: Machine; id: string }> {
    const { machines } = this.cluster;
    const [first, leaver] = [machines[0], machines[4]];
    const id = leaver.server!.nodeId;
    for (const key of KEYS) await this.call(first, 'SET', key, 'old');
    await this.sleep(2000);
    for (const step of ['LEAVE', 'PLAN', 'COMMIT']) await this.call(leaver, 'DYNAMO', step);
    await this.until('the layout has arrived', () => !this.parts(first).ring.isMember(id));
    this.cluster.kill(leaver);
    leaver.member = false;
    leaver.directives = [...leaver.directives, ['cluster-auto-join', 'no']];
    assert.ok(await this.cluster.ready(30_000));
    assert.equal(await this.call(first, 'DEL', ...KEYS), String(KEYS.length));
    return { first, leaver, id };
  }

  untilCollected(): Promise<void> {
    const { members } = this.cluster;
    const isCollected = () => !members.some((m) => KEYS.some((key) => this.has(m, key)));
    return this.time.waitFor('the tombstones are collected', isCollected, 200_000, 1000);
  }
}

longTest('tombstones wait for a node that died while leaving, until it has handed over', () => {
  const s = new Leaving();
  return s.cluster.play(async () => {
    const { first, leaver } = await s.dieWhileLeaving();
    await s.sleep(120_000);
    await s.cluster.start(leaver);
    const { ring, repair, self } = s.parts(leaver);
    await s.until('it has handed over', () => !ring.isOwner(self) && repair.strayPartitions === 0, 60_000);
    await s.sleep(100);
    await s.cluster.stop(leaver);
    assert.equal(await s.call(first, 'EXISTS', ...KEYS), '0');
    await s.untilCollected();
  });
});

longTest(
  'tombstones wait for a waiting node that died with a new copy, and no plan made before adds a forgotten node',
  () => {
    const s = new Leaving();
    return s.cluster.play(async () => {
      const waiting = s.cluster.addMachine();
      waiting.directives = [['cluster-auto-join', 'no']];
      waiting.member = false;
      await s.cluster.start(waiting);
      await s.sleep(5000);
      const id = waiting.server!.nodeId;
      const [first, , absent] = s.cluster.homes(KEYS[0]);
      await s.cluster.stop(absent);
      await s.sleep(3000);
      const commands = [['MULTI'], ['SELECT', '0'], ['SET', KEYS[0], 'old'], ['EXEC']];
      await s.cluster.client().pipeline(waiting.address, commands, 5000);
      assert.ok(s.has(waiting, KEYS[0]));
      await waiting.server!.store.journal.flush();
      s.cluster.kill(waiting);
      await s.cluster.start(absent);
      assert.ok(await s.cluster.ready(30_000));
      assert.equal(await s.call(first, 'DEL', KEYS[0]), '1');
      await s.sleep(120_000);
      await s.cluster.start(waiting);
      await s.sleep(10_000);
      assert.equal(await s.call(first, 'GET', KEYS[0]), 'null');

      await s.cluster.stop(waiting);
      assert.match(await s.call(first, 'DYNAMO', 'PLAN'), /joins/);
      assert.equal(await s.call(first, 'CLUSTER', 'FORGET', id), 'OK');
      assert.match(await s.call(first, 'DYNAMO', 'COMMIT'), /nothing is planned/);
    });
  },
);

longTest('a node that restarts in the middle of its handover is still leaving', () => {
  const s = new Leaving();
  return s.cluster.play(async () => {
    const [first, leaver] = s.cluster.machines;
    for (const key of KEYS) await s.call(first, 'SET', key, 'v');
    for (const step of ['LEAVE', 'PLAN', 'COMMIT']) await s.call(leaver, 'DYNAMO', step);
    await s.parts(leaver).membership.storage.saved();
    s.cluster.kill(leaver);
    leaver.directives = [...leaver.directives, ['cluster-auto-join', 'no']];
    await s.cluster.start(leaver);
    await s.sleep(20_000);
    assert.equal(await s.call(first, 'DYNAMO', 'PLAN'), 'null');
  });
});

const ENDS: Record<string, (id: string) => string[][]> = {
  'CLUSTER FORGET': (id) => [['CLUSTER', 'FORGET', id]],
  'a plan': (id) => [
    ['DYNAMO', 'PLAN', 'REMOVE', id],
    ['DYNAMO', 'COMMIT'],
  ],
  'tombstone-grace': () => [],
};
for (const [how, commands] of Object.entries(ENDS))
  longTest(`${how} expels a node that died while leaving`, () => {
    const s = new Leaving([['tombstone-grace', how === 'tombstone-grace' ? '60' : '0']]);
    return s.cluster.play(async () => {
      const { first, leaver, id } = await s.dieWhileLeaving();
      for (const words of commands(id)) assert.doesNotMatch(await s.call(first, ...words), /^-/);
      await s.untilCollected();
      await s.cluster.start(leaver);
      await s.until('it knows', () => s.parts(leaver).membership.isExpelled);
      await s.sleep(10_000);
      assert.equal(await s.call(first, 'EXISTS', ...KEYS), '0');
    });
  });

const BORROWERS = {
  'a lease': [['MULTI'], ['SELECT', '0'], ['SETNX', KEYS[0], 'new'], ['EXEC']],
  'a read': [['MULTI'], ['SELECT', '0'], ['GET', KEYS[0]], ['EXEC']],
};
for (const [how, commands] of Object.entries(BORROWERS))
  longTest(`tombstones wait for a waiting node that got a copy by ${how}, and could send nothing afterwards`, () => {
    const s = new Leaving();
    return s.cluster.play(async () => {
      const { network, members } = s.cluster;
      const waiting = s.cluster.addMachine();
      waiting.directives = [['cluster-auto-join', 'no']];
      waiting.member = false;
      await s.cluster.start(waiting);
      await s.call(members[0], 'SET', KEYS[0], 'old');
      await s.sleep(5000);
      for (const { host } of members) network.clog(host, waiting.host);
      void s.cluster.client().pipeline(waiting.address, commands, 5000);
      await s.sleep(10);
      for (const { host } of members) {
        network.clog(waiting.host, host);
        network.unclog(host, waiting.host);
      }
      await s.sleep(10);
      assert.ok(s.has(waiting, KEYS[0]));
      await waiting.server!.store.journal.flush();
      s.cluster.kill(waiting);
      await s.sleep(10_000);
      assert.equal(await s.call(members[0], 'DEL', KEYS[0]), '1');
      await s.sleep(120_000);
      for (const { host } of members) network.unclog(waiting.host, host);
      await s.cluster.start(waiting);
      await s.sleep(10_000);
      assert.equal(await s.call(members[0], 'GET', KEYS[0]), 'null');
    });
  });

/** The number of members, how many of them the committing node reaches, and how many of the others its plan removes. */
const COMMITS = [
  [5, 1, 0, false],
  [4, 2, 0, false],
  [5, 1, 1, false],
  [5, 1, 2, false],
  [5, 3, 0, true],
  [5, 2, 1, false],
  [4, 2, 1, false],
  [3, 1, 1, false],
  [5, 3, 1, true],
  [4, 2, 2, true],
  [3, 1, 2, true],
  [2, 1, 1, true],
  [2, 1, 0, true],
] as const;
for (const [nodes, reached, removed, mayCommit] of COMMITS)
  test(`a side of ${reached} in ${nodes} that removes ${removed} ${mayCommit ? 'commits' : 'refuses'} a layout`, () => {
    const s = new Leaving([], nodes);
    return s.cluster.play(async () => {
      const [near, far] = [s.cluster.machines.slice(0, reached), s.cluster.machines.slice(reached)];
      for (const one of near) for (const other of far) s.cut(one, other);
      await s.sleep(10_000);
      const ids = far.slice(0, removed).map((m) => m.server!.nodeId);
      if (removed === 0) await s.call(near[0], 'DYNAMO', 'LEAVE');
      const plan = await s.call(near[0], 'DYNAMO', 'PLAN', ...(removed === 0 ? [] : ['REMOVE', ...ids]));
      assert.equal(plan.includes('may still be alive'), removed > 0 && 2 * reached <= nodes);
      assert.match(await s.call(near[0], 'DYNAMO', 'COMMIT'), mayCommit ? /^\d+$/ : /no majority of the members/);
    });
  });

test('half of the members gain no majority by removing one of their own', () => {
  const s = new Leaving([], 4);
  return s.cluster.play(async () => {
    const [first, second, ...far] = s.cluster.machines;
    for (const one of [first, second]) for (const other of far) s.cut(one, other);
    await s.sleep(10_000);
    await s.call(first, 'DYNAMO', 'PLAN', 'REMOVE', second.server!.nodeId);
    assert.match(await s.call(first, 'DYNAMO', 'COMMIT'), /no majority of the members/);
  });
});

longTest('a forgotten node that joins again is a member like any other', () => {
  const s = new Leaving();
  return s.cluster.play(async () => {
    const [first, leaver] = s.cluster.machines;
    const id = leaver.server!.nodeId;
    assert.ok(await s.cluster.leave(leaver, 60_000));
    assert.equal(await s.call(first, 'CLUSTER', 'FORGET', id), 'OK');
    leaver.member = true;
    for (let start = 0; start < 2; start++) {
      await s.cluster.start(leaver);
      assert.ok(await s.cluster.ready(60_000));
      await s.sleep(3000);
      assert.equal(await s.call(first, 'DYNAMO', 'PLAN'), 'null');
      await s.cluster.stop(leaver);
    }
  });
});
