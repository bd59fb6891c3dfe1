// @isolation simulated
/**
 * Each rule of a change of the list of groups has a planted bug. Each test plays one scene twice: the checkers must
 * complain with the bug, and must pass without it.
 */

import assert from 'node:assert/strict';
import type { Break } from '../../../base/planted-bugs.ts';
import { planOf } from '../../../cluster/list/list-plan.ts';
import { KeyGroups } from '../../../ring/key-groups.ts';
import type { ClusterOptions, Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { WatchedScene } from '../../scenes/watched-scene.ts';
import { planted } from '../../world/planted.ts';

async function isCaught(
  bug: Break,
  complaint: RegExp,
  options: Partial<ClusterOptions>,
  story: (s: WatchedScene) => Promise<void>,
): Promise<void> {
  await assert.rejects(
    planted(bug, () => WatchedScene.play(options, story)),
    complaint,
  );
  await WatchedScene.play(options, story);
}

/** Restarts a node where the others can't tell it of a move. */
async function restartAlone(s: WatchedScene, machine: Machine): Promise<void> {
  s.cluster.kill(machine);
  machine.disk.endHang();
  for (const other of s.machines) if (other !== machine) s.cut(machine, other);
  await s.cluster.start(machine);
  await s.sleep(300);
}

const [ADD, REMOVE] = [
  ['ADD', 'counters', 'c'],
  ['REMOVE', 'counters'],
];
const WITH_GROUP = [['linearizable-keys', 'counters', 'c']];
const ONE_COPY = { n: 1, r: 1, w: 1, settings: WITH_GROUP };

longTest('planted: a node serves the keys that move', () =>
  isCaught('servesMovingKeys', /order when calm:/, { nodes: 4, ...ONE_COPY }, async (s) => {
    s.orderly = true;
    await s.count();
    // One node can't move its rows, so no key is handed to its new replica.
    const slow = s.machines.find((m) => m !== s.homeOfGroup('counters'))!;
    const requested = s.request(s.machines[0], REMOVE);
    await s.whenReports(slow, 'holding');
    slow.disk.hang = { parts: ['rows'], onlySyncs: false };
    assert.ok(await requested);
    await s.sleep(500);
    await s.count();
  }),
);

test('planted: a node moves its keys without the votes of all members', () =>
  isCaught('movesWithoutVotes', /one rule for each key:/, {}, async (s) => {
    const [first, , last] = s.machines;
    void s.request(first, ADD);
    await s.whenReports(last, 'holding');
    // The node can't store its vote.
    last.disk.hang = { parts: ['node'], onlySyncs: false };
    await s.sleep(500);
    await restartAlone(s, last);
  }));

longTest('planted: a node forgets its vote', () =>
  isCaught('forgetsVote', /one rule for each key:/, {}, async (s) => {
    const [first, , last] = s.machines;
    void s.request(first, ADD);
    await s.whenReports(last, 'voted');
    s.cluster.pause(last, false);
    await s.sleep(500);
    await restartAlone(s, last);
  }),
);

longTest('planted: two nodes hand a key to each other while they place it by different lists', () =>
  isCaught('handsOverWhileMoving', /increments:/, { nodes: 2, n: 1, r: 1, w: 1 }, async (s) => {
    await s.count();
    const slow = s.homeOfGroup('counters');
    // The new replica can't make the group's log, and keeps the former list meanwhile.
    slow.disk.hang = { parts: ['logs'], onlySyncs: false };
    // Its fsync outlasts two rounds of handoff, so it hands the keys back before it has confirmed them.
    slow.disk.times = { call: { min: 0.5, mean: 1 }, sync: { min: 2200, mean: 2250 } };
    void s.request(s.machines[0], ADD);
    await s.sleep(40_000);
  }),
);

longTest('planted: a change ends before the keys have reached their new replicas', () =>
  isCaught('endsMoveEarly', /order when calm:/, ONE_COPY, async (s) => {
    s.orderly = true;
    await s.count();
    // The keys leave their old replica only after seconds, so no periodic handoff comes before the next commands.
    const { trees } = s.homeOfGroup('counters').server!.routing!.cluster;
    const keysOf = trees.keysOf.bind(trees);
    const late = s.sleep(5000);
    trees.keysOf = (...args) => late.then(() => keysOf(...args));
    await s.change(s.machines[0], REMOVE);
    await s.count();
  }),
);

longTest('planted: the votes for one change count for another', () =>
  isCaught('countsRivalVotes', /one rule for each key:/, { settings: WITH_GROUP }, async (s) => {
    // Both changes begin before either node has heard of the other, because their plans take no time.
    for (const { server } of s.machines) server!.listChanges.plan = async () => planOf([]);
    const begin = (prefix: string, i: number) =>
      s.machines[i].server!.listChanges.begin(new KeyGroups(`counters c ${prefix}`));
    await s.sleep(500);
    const outcomes = await Promise.allSettled(['r', 'x'].map(begin));
    assert.ok(outcomes.some(({ status }) => status === 'fulfilled'));
  }),
);

longTest('planted: a node obeys a configuration file from before a change', () =>
  isCaught('obeysOldFile', /changes of the list end:/, {}, async (s) => {
    await s.change(s.machines[0], ADD);
    await s.cluster.stop(s.machines[1]);
  }),
);
