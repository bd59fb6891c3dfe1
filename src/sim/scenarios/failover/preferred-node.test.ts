// @isolation simulated
/** The preferred node follows the lead after a delay, and the master follows it. */
import assert from 'node:assert/strict';
import type { Reply } from '../../../cli/client/connection.ts';
import { pairs } from '../../../cli/client/node-options.ts';
import { askNode, statusOf } from '../../../cli/cluster/status.ts';
import { ABSENCE_MS, CALM_MS, type ClusterView, PreferredNode } from '../../../services/failover/preferred-node.ts';
import type { Machine } from '../../cluster.ts';
import { cases, scaledTest, test } from '../../effort.ts';
import { SentinelScene, switchMessage } from '../../scenes/sentinel-scene.ts';

test('a returning lead waits for 10, 20 and 40 s, and for 10 s again after a calm time', () => {
  const world = { coordinator: 'a', down: '' };
  const view = {
    self: 'c',
    ring: {
      hasLead: true,
      n: 3,
      members: ['a', 'b', 'c'],
      isMember: () => true,
      preferenceList: () => ['a', 'b', 'c'],
    },
    routes: { of: () => ({ coordinator: { id: world.coordinator } }) },
    peers: { isHealthy: (id: string) => id !== world.down },
    stopping: new Set(),
    readiness: {},
  };
  const preferred = new PreferredNode(view as unknown as ClusterView);
  let now = 0;
  /** Returns the ms until the coordinator is preferred. */
  const follow = (coordinator: string, down = '') => {
    Object.assign(world, { coordinator, down });
    const began = now;
    for (preferred.update(now); preferred.id !== coordinator; preferred.update(now)) now += 100;
    return now - began;
  };
  assert.equal(follow('a'), 0);
  for (const delayMs of [10_000, 20_000, 40_000, 40_000])
    assert.deepEqual([follow('b', 'a'), follow('a')], [0, delayMs]);
  now += CALM_MS;
  assert.deepEqual([follow('b'), follow('a')], [ABSENCE_MS, 10_000]);
  view.ring.hasLead = false;
  preferred.update(now);
  assert.equal(preferred.id, null);
});

const preferredAt = (s: SentinelScene, at: Machine) =>
  s.machines.find(({ server }) => server?.nodeId === at.server!.preferredNode!.id);

for (const fault of cases<'stop' | 'kill' | 'isolate'>(['stop'], ['kill', 'isolate']))
  scaledTest(`after a ${fault} of the lead the master is the next coordinator, and then the lead again`, () => {
    const s = new SentinelScene(3, [['cluster-coordinators', 'auto']]);
    return s.play(async () => {
      await s.time.sleep(12_000);
      const { master: lead, others, listeners } = await s.begin();
      for (const machine of s.machines) assert.equal(preferredAt(s, machine), lead);
      await s[fault](lead);
      await s.time.sleep(2000);
      const next = await s.agreed(others);
      await s.heal();
      for (const machine of others) assert.equal(preferredAt(s, machine), next);
      assert.equal(await s.agreed(), next);
      await s.time.sleep(15_000);
      assert.equal(await s.agreed(), lead);
      for (const { heard } of listeners)
        assert.deepEqual(heard, [switchMessage(lead, next), switchMessage(next, lead)]);

      const ask = async (at: Machine, ...words: string[]) =>
        (await (await s.session(at, 'PING')).send(...words)) as Reply;
      const status = await statusOf(pairs(await ask(lead, 'DYNAMO', 'RING')), lead.address, (address) =>
        askNode({ ask: (_, ...words) => ask(s.machines.find((m) => m.address === address)!, ...words.flat()) }),
      );
      assert.deepEqual([status.singleCoordinator, status.sentinelMaster], [lead.address, lead.address]);
    });
  });
