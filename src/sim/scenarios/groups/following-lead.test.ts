// @isolation simulated
/** Under `cluster-coordinators one`, the coordinator of a group follows the lead, without errors and without flapping. */
import assert from 'node:assert/strict';
import { FIRST_WAIT_MS, LeadFollowing, MAX_WAIT_MS } from '../../../cluster/consensus/lead-following.ts';
import { FIRST_DELAY_MS } from '../../../services/failover/preferred-node.ts';
import { longTest, test } from '../../effort.ts';
import { assertCountsUp, GROUPS, GroupScene } from '../../scenes/group-scene.ts';

class LeadScene extends GroupScene {
  constructor(mode = 'one') {
    super(3, { settings: [...GROUPS, ['cluster-coordinators', mode]] });
  }

  /** The lead, and then its stand-ins. */
  get inOrder() {
    const order = this.roles()[0].server!.routing!.cluster.ring.preferenceList(0);
    return this.machines.toSorted((a, b) => order.indexOf(a.server!.nodeId) - order.indexOf(b.server!.nodeId));
  }

  get ballots(): number[] {
    return ['money', 'locks'].map((name) => this.groupAt(this.roles(name)[0], name).log.head.ballot);
  }
}

for (const [end, run] of [
  ['stop', test],
  ['kill', longTest],
] as const)
  run(`the groups return to the lead after its ${end}, and no client gets an error`, () => {
    const s = new LeadScene();
    return s.play(async () => {
      await s.time.sleep(FIRST_DELAY_MS + 2000);
      const [lead, standIn] = s.inOrder;
      const coordinators = () => ['money', 'locks'].map((name) => s.roles(name)[0].name);
      assert.deepEqual(coordinators(), [lead.name, lead.name]);
      const replies = await s.incrementDuring(
        () => standIn,
        async () => {
          await s[end](lead);
          await s.time.sleep(2000);
          await s.start(lead);
          await s.time.sleep(FIRST_DELAY_MS / 2);
          assert.deepEqual(coordinators(), [standIn.name, standIn.name]);
          await s.time.sleep(FIRST_DELAY_MS);
        },
      );
      assertCountsUp(replies);
      assert.deepEqual(coordinators(), [lead.name, lead.name]);
      const { ballots } = s;
      await s.time.sleep(3 * FIRST_WAIT_MS);
      assert.deepEqual(s.ballots, ballots);
    });
  });

longTest('a lead that restarts again and again gets no group', () => {
  const s = new LeadScene();
  return s.play(async () => {
    const [lead] = s.inOrder;
    await s.time.sleep(FIRST_DELAY_MS + 2000);
    s.kill(lead);
    await s.time.sleep(5000);
    const { ballots } = s;
    for (let i = 0; i < 5; i++) {
      await s.start(lead);
      await s.time.sleep(FIRST_DELAY_MS / 2);
      s.kill(lead);
      await s.time.sleep(1000);
    }
    assert.deepEqual(s.ballots, ballots);
  });
});

longTest('a lead whose links come up one after the other takes no group from its stand-in', () => {
  const s = new LeadScene();
  return s.play(async () => {
    const [lead, standIn] = s.inOrder;
    await s.time.sleep(FIRST_DELAY_MS + 2000);
    s.kill(lead);
    await s.time.sleep(5000);
    const { ballots } = s;
    // The stand-in sends a probe within this time, which the third node passes on.
    s.network.clog(standIn.host, lead.host);
    await s.start(lead);
    await s.time.sleep(350);
    s.network.unclog(standIn.host, lead.host);
    await s.time.sleep(2000);
    assert.deepEqual(s.ballots, ballots);
  });
});

longTest('without a lead, the groups stay where they are', () => {
  const s = new LeadScene('each');
  return s.play(async () => {
    const [first] = s.inOrder;
    await s.stop(first);
    await s.start(first);
    await s.time.sleep(2000);
    const { ballots } = s;
    await s.time.sleep(3 * FIRST_DELAY_MS);
    assert.deepEqual(s.ballots, ballots);
  });
});

test('a group follows only to an earlier node, and waits twice as long each time that it has come back', () => {
  const ring = { preferenceList: () => ['a', 'b', 'c'] };
  const following = new LeadFollowing(() => 'b');
  assert.deepEqual(
    ['a', 'b', 'c'].map((self) => following.nodeToFollow(ring, self, 0)),
    [null, null, 'b'],
  );
  let now = 0;
  for (const factor of [1, 2, 4, 8, 16, 32, 32]) {
    following.onHandover('b', now);
    now += Math.min(MAX_WAIT_MS, factor * FIRST_WAIT_MS);
    assert.deepEqual([following.nodeToFollow(ring, 'c', now - 1), following.nodeToFollow(ring, 'c', now)], [null, 'b']);
  }
});
