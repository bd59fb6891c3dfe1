// @isolation simulated
/** Tests when a leader sends its rounds, and to whom. A message takes 1 ms here, and a save usually 2 ms. */

import assert from 'node:assert/strict';
import { longTest, test } from '../../sim/effort.ts';
import type { ModelVoter } from '../../sim/world/voter.ts';
import { Voters } from '../../sim/world/voters.ts';
import { BATCH_MS, PACE_MS, Rounds } from './rounds.ts';

const ROUND_MS = 4;

/** Runs one command at the leader, and returns how long its reply took. */
function call(world: Voters, bytes = 1): number {
  const command = world.serving!.run(bytes);
  return world.until('the command is answered', 1000, () => command.isAnswered);
}

/** Returns a group whose leader has just had a write, and has sent it to all. `partner` was the first to save it. */
function busyGroup(size = 3): { world: Voters; leader: ModelVoter; partner: ModelVoter; other: ModelVoter } {
  const world = new Voters(1, size);
  for (const node of world.nodes.slice(1)) node.log.mayStand = false;
  world.until('all voters are whole', 1000, () => world.nodes.every(({ log }) => log.head.isWhole));
  for (let i = 0; i < 50; i++) call(world);
  world.pass(5 * BATCH_MS);
  call(world);
  return { world, leader: world.nodes[0], partner: world.nodes[1], other: world.nodes[size - 1] };
}

/** Counts from now on the messages with entries that each voter is sent. */
function countAppends(world: Voters): number[] {
  const counts = world.nodes.map(() => 0);
  world.isLost = ({ body }, _, to) => {
    if (body.kind === 'append' && body.entries.length > 0) counts[Number(to.id)]++;
    return false;
  };
  return counts;
}

test('one round is in flight at a time, and only the voters of a majority get each round', () => {
  for (const size of [3, 5]) {
    const { world, leader } = busyGroup(size);
    const counts = countAppends(world);
    for (let ms = 0; ms < 400; ms++, world.pass(1)) leader.run(1);
    const sorted = counts.slice(1).sort((a, b) => b - a);
    for (const count of sorted.slice(0, size >> 1)) assert.ok(count > 80 && count <= 1 + 400 / ROUND_MS, `${counts}`);
    for (const count of sorted.slice(size >> 1)) assert.ok(count >= 15 && count <= 25, `${counts}`);
    world.until('all voters have applied all', 2 * BATCH_MS, () => world.nodes.every((x) => x.store === leader.store));
  }
});

test('rounds keep a pace only while several clients write', () => {
  const waitsAfter = (writers: number[]) => {
    const rounds = new Rounds(3, 0);
    for (const writer of writers) rounds.onEntry(1, writer, 100);
    rounds.begin(1, writers.length, 0, 100);
    rounds.onComplete(['1'], 100);
    rounds.onEntry(1, writers[0], 100);
    assert.ok(rounds.isDue(100 + PACE_MS));
    return !rounds.isDue(100);
  };
  assert.deepEqual([[1], [1, 1, 1], [1, 2]].map(waitsAfter), [false, false, true]);
});

test('a partner that fails is replaced within a few rounds, for writes and for reads', () => {
  for (const bytes of [1, 0]) {
    const { world, partner } = busyGroup();
    world.cutOff(partner);
    assert.ok(call(world, bytes) <= 5 * ROUND_MS + 1);
    for (let i = 0; i < 20; i++) assert.ok(call(world, bytes) <= ROUND_MS);
  }
});

longTest('a partner that is only a little slower than another voter is replaced at the next batch', () => {
  const { world, partner } = busyGroup();
  partner.saveMs = () => 5;
  for (const end = world.now + 2 * BATCH_MS; world.now < end;) call(world);
  for (let i = 0; i < 20; i++) assert.equal(call(world), ROUND_MS);
});

longTest('a leader whose own disk hangs sends each round to a whole majority', () => {
  const { world, leader } = busyGroup();
  leader.saveMs = () => 60_000;
  call(world);
  for (let i = 0; i < 20; i++) assert.equal(call(world), ROUND_MS);
});

longTest('large entries do not wait for the round in flight, or for a batch', () => {
  const { world, leader } = busyGroup();
  const counts = countAppends(world);
  leader.run(1);
  leader.run(128 * 1024);
  assert.deepEqual(counts, [0, 1, 0]);
  leader.run(128 * 1024);
  assert.deepEqual(counts, [0, 2, 1]);
});

longTest('a leader that hurries tells all voters of its entries, and of their decision, without a wait', () => {
  const { world, leader, other } = busyGroup();
  leader.run(1);
  const { write } = leader.run(1);
  leader.act((log) => log.hurry());
  world.until('it is applied', 2 * ROUND_MS, () => (other.store & write) !== 0n);
});

longTest(
  'a voter that gets batches stays whole, however soon entries are settled and whenever the leader fails',
  () => {
    for (let ms = 40; ms < 80; ms++) {
      const { world, leader, partner, other } = busyGroup();
      for (const node of world.nodes) node.syncMs = () => 1;
      const { gaps } = other.log;
      for (let i = 0; i < ms; i++, world.pass(1)) leader.run(1);
      partner.log.mayStand = true;
      world.kill(leader);
      world.until('the partner serves', 100, () => partner.isServing);
      assert.equal(other.log.gaps, gaps);
    }
  },
);
