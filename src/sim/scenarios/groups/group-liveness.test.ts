// @isolation simulated
/** A group goes on beside a disk that hangs, and refuses commands in time beside a node that is busy. */
import assert from 'node:assert/strict';
import { groupsOf } from '../../../commands/cluster/groups.ts';
import { groupProblems } from '../../../status/group-health.ts';
import type { Machine } from '../../cluster.ts';
import { cases, longTest, scaledTest, test } from '../../effort.ts';
import { withLimits } from '../../faults/limits.ts';
import { assertCountsUp, GROUPS, GroupScene } from '../../scenes/group-scene.ts';
import { DISK_PARTS, type Hang } from '../../world/disk.ts';

const SMALL_LOG = { 'group-log-bytes': 4096 };
const settings = [GROUPS[0]];
const ALL_SYNCS: Hang = { parts: DISK_PARTS, onlySyncs: true };

/** Returns the problems of the groups as this node sees them. Nodes are named by their ids. */
function problemsAt({ server }: Machine): string {
  const seen = groupsOf(server!).map((group) => ({
    ...group,
    voters: group.voters.map((voter) => ({ ...voter, address: voter.id })),
    lossReportedAt: [],
  }));
  const problems = groupProblems(seen, { absent: [], isListChanging: false, isMoving: false });
  return problems.map(({ what }) => what).join('\n');
}

type Case = [appendfsync: 'always' | 'everysec' | 'no', hang: Hang, call: string];
const HANGS = cases<Case>(
  [['everysec', { parts: ['journal'], onlySyncs: true }, 'the journal']],
  [
    ['no', ALL_SYNCS, 'groups.db'],
    ['always', ALL_SYNCS, 'groups.db'],
    ['everysec', { parts: ['logs'], onlySyncs: false }, 'groups.db'],
    ['everysec', { parts: DISK_PARTS, onlySyncs: false }, 'groups.db'],
  ],
);

for (const [appendfsync, hang, call] of HANGS)
  scaledTest(`a coordinator hands over when its disk hangs (${appendfsync}, ${hang.parts}, ${hang.onlySyncs})`, () =>
    withLimits(SMALL_LOG, () => {
      const s = new GroupScene(3, { appendfsync, settings });
      return s.play(async () => {
        const [sick, well] = s.roles();
        sick.disk.hang = hang;
        const replies = await s.incrementDuring(
          () => well,
          () => s.time.sleep(4000),
        );
        assertCountsUp(replies);
        assert.notEqual(s.roles()[0], sick);
        assert.match(problemsAt(well), new RegExp(`^${sick.server!.nodeId} has a disk that hangs: .* ${call}`));
        sick.disk.endHang();
        await s.time.sleep(1000);
        assert.equal(problemsAt(well), '');
        s.kill(s.roles()[0]);
        await s.msUntilWritable(sick);
        assert.equal(await s.call(sick, 'GET', 'balance:n'), String(replies.length));
      });
    }),
  );

longTest('a command that waits for a read which hangs goes to the next coordinator', () => {
  const s = new GroupScene(3, { settings });
  return s.play(async () => {
    await s.call(s.machines[0], 'SET', 'balance:cold', 7);
    await s.time.sleep(1000);
    const [sick, well] = s.roles();
    const { checkpointer, keyCache, keys } = sick.server!.store;
    await checkpointer.drain();
    const isResident = () => keys.isResident(keys.databases[0], 'balance:cold', s.groupAt(sick).slot);
    keyCache.limit = 0;
    await s.time.waitFor('the key is unloaded', () => !isResident(), 30_000, 100);
    sick.disk.hang = { parts: ['reads'], onlySyncs: false };
    assert.equal(await s.call(well, 'INCR', 'balance:cold'), 8);
    assert.match(problemsAt(well), /hangs: a read of data.db/);
  });
});

longTest('a coordinator whose disk hangs before it serves hands over too', () => {
  const s = new GroupScene(3, { settings });
  return s.play(async () => {
    const [sick, well] = s.roles();
    await s.call(well, 'SET', 'balance:a', 1);
    sick.disk.hang = { parts: ['journal'], onlySyncs: true };
    // A store that may be incomplete is compared and fsynced under a new ballot, before the node serves again.
    // That happens if the node has already passed the group on once.
    s.groupAt(sick).log.doubt();
    s.groupAt(sick).passedOnAt = s.groupAt(sick).log.gaps;
    await s.time.sleep(500);
    assert.equal(s.groupAt(sick).coordinator?.phase, 'preparing');
    assert.ok((await s.msUntilWritable(well)) < 3000);
  });
});

longTest('entries do not pile up at a follower whose disk hangs', () => {
  const s = new GroupScene(3, { settings });
  return s.play(async () => {
    const [coordinator, sick] = s.roles();
    sick.disk.hang = { parts: ['journal'], onlySyncs: true };
    const incrementFor = (ms: number) =>
      s.incrementDuring(
        () => coordinator,
        () => s.time.sleep(ms),
      );
    const before = await incrementFor(2500);
    const { bytes } = s.groupAt(sick).log;
    assertCountsUp([...before, ...(await incrementFor(1000))]);
    assert.equal(s.groupAt(sick).log.bytes, bytes);
  });
});

longTest('the coordinator stays if all disks are slow, or if the others can elect nobody without it', async () => {
  for (const areAllSlow of [true, false]) {
    const s = new GroupScene(3, { settings });
    await s.play(async () => {
      const [coordinator, second, third] = s.roles();
      const ballots = () => [coordinator, second].map((m) => s.groupAt(m).ballots);
      const before = ballots();
      if (areAllSlow) for (const m of s.machines) m.disk.times = { ...m.disk.times, sync: { min: 3000, mean: 3100 } };
      else {
        s.kill(third);
        coordinator.disk.hang = { parts: ['journal'], onlySyncs: true };
      }
      for (let i = 1; i <= 3; i++, await s.time.sleep(8000 * i))
        assert.equal(await s.call(second, 'INCR', 'balance:n'), i);
      assert.deepEqual([s.roles()[0], ballots()], [coordinator, before]);
    });
  }
});

scaledTest('a busy node does not delay the error of a group without a majority', async () => {
  // The busy node is no voter in the first case, and the last voter that is up in the second.
  for (const [asked, busy] of cases([[2, 3]], [[3, 2]])) {
    const s = new GroupScene(4, { settings });
    await s.play(async () => {
      const roles = s.roles();
      for (const m of roles.slice(0, 2)) s.kill(m);
      s.block(roles[busy]);
      for (const limitMs of [2200, 500]) {
        const began = s.time.monotonic();
        assert.match(String(await s.call(roles[asked], 'GET', 'balance:a')), /^-TRYAGAIN no coordinator/);
        assert.ok(s.time.monotonic() - began < limitMs, `${s.time.monotonic() - began} ms`);
      }
    });
  }
});

test('a command waits for a busy voter that the election needs', () => {
  const s = new GroupScene(3, { settings });
  return s.play(async () => {
    const [coordinator, asked, busy] = s.roles();
    s.block(busy);
    s.kill(coordinator);
    await s.time.sleep(100);
    s.time.after(5000, () => s.resume(busy));
    assert.equal(await s.call(asked, 'INCR', 'balance:n'), 1);
  });
});
