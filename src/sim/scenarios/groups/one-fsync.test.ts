// @isolation simulated
/** Under `appendfsync always`, a write to a group waits only for the fsync of the group's log, and survives power cuts. */
import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, test } from '../../effort.ts';
import { GROUPS, GroupScene } from '../../scenes/group-scene.ts';
import { FAST_DISK } from '../../world/disk.ts';
import { planted } from '../../world/planted.ts';

const SYNC_MS = 100;

function play(nodes: number, story: (s: GroupScene) => Promise<void>) {
  const s = new GroupScene(nodes, { appendfsync: 'always', settings: [GROUPS[0], ['cluster-w', '1']] });
  return s.play(async () => {
    await s.call(s.roles()[0], 'SET', 'balance:n', 0);
    await s.time.sleep(1000);
    for (const { disk } of s.machines) disk.times = { ...FAST_DISK, sync: { min: SYNC_MS, mean: SYNC_MS } };
    await story(s);
  });
}

async function cutPower(s: GroupScene, machines: readonly Machine[]): Promise<void> {
  for (const machine of machines) s.powerCut(machine);
  await s.time.sleep(500);
  await s.heal();
}

test('a write to a group takes one fsync, at the coordinator and at another node', () =>
  play(3, async (s) => {
    for (const at of s.roles().slice(0, 2)) {
      await s.time.sleep(2000);
      const began = s.time.monotonic();
      assert.equal(await s.call(at, 'SET', 'balance:a', 1), 'OK');
      const ms = s.time.monotonic() - began;
      assert.ok(ms >= SYNC_MS && ms < 1.5 * SYNC_MS, `${ms} ms`);
    }
  }));

/** Cuts the power at each of these times after a reply, while the entry is applied, stored, settled and trimmed. */
const DELAYS_MS = [0, 10, 60, 130, 220, 330, 450, 700];

async function countThroughCuts(s: GroupScene, victims: () => Machine[]): Promise<void> {
  for (const [i, ms] of DELAYS_MS.entries()) {
    for (const n of [1, 2]) assert.equal(await s.call(s.roles()[0], 'INCR', 'balance:n'), 2 * i + n);
    if (ms > 0) await s.time.sleep(ms);
    await cutPower(s, victims());
  }
  assert.equal(await s.call(s.roles()[0], 'GET', 'balance:n'), String(2 * DELAYS_MS.length));
}

for (const [nodes, victims] of [
  [1, 1],
  [3, 1],
  [3, 2],
  [3, 3],
  [5, 5],
])
  longTest(`no acknowledged write to a group is lost if ${victims} of ${nodes} nodes lose their power`, () =>
    play(nodes, (s) => countThroughCuts(s, () => s.roles().slice(0, victims))),
  );

/** An ordinary write shares its batch with a write to the group, and the power fails right after its reply. */
const ordinaryWriteBesideGroup = () =>
  play(3, async (s) => {
    const [at] = s.roles();
    const { keys } = at.server!.store;
    const isOwn = (key: string) =>
      !at.server!.routing!.cluster.routes.of(keys.partitionOf(keys.groups.slotOf(key))).coordinator;
    const key = Array.from({ length: 100 }, (_, i) => `ordinary${i}`).find(isOwn)!;
    // The first write's batch is in flight while the two others fill the next one.
    for (const ms of [30, 5]) {
      void s.call(at, 'INCR', 'balance:n');
      await s.time.sleep(ms);
    }
    // A write that no peer confirms would wait for the journal in any case.
    assert.doesNotMatch(String(await s.call(at, 'DSET', key, 'kept', 'W', 2)), /^-/);
    for (const machine of s.machines) s.powerCut(machine);
    await s.start(at);
    assert.equal((await s.object(at, key))?.text() ?? null, 'kept');
  });

test('an ordinary write beside a write to a group still waits for the journal', ordinaryWriteBesideGroup);

longTest('planted: countsMixedBatchAsLogged loses that write', () =>
  assert.rejects(planted('countsMixedBatchAsLogged', ordinaryWriteBesideGroup), /null !== 'kept'/),
);
