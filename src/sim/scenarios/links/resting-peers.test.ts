// @isolation simulated
/** In a large cluster most idle peers get no heartbeats, and failures are noticed all the same. */
import assert from 'node:assert/strict';
import { TURN_MS, WATCH_MS } from '../../../cluster/bus/watch-list.ts';
import type { Machine } from '../../cluster.ts';
import { effort, longTest, test } from '../../effort.ts';
import { Scene } from '../../scene.ts';

const NODES = effort(9, 24);

/** Plays a scene on a cluster that has come to rest. Its machines are given in the order of their ids. */
async function play(scene: (s: Scene, around: Machine[]) => Promise<void>) {
  const s = new Scene({ seed: 1, nodes: NODES });
  await s.cluster.play(async () => {
    await s.sleep(WATCH_MS + 2000);
    const around = [...s.cluster.machines].sort((a, b) => (a.server!.nodeId < b.server!.nodeId ? -1 : 1));
    await scene(s, around);
  });
}

const linkOf = (s: Scene, from: Machine, to: Machine) => s.parts(from).bus.link(to.server!.nodeId)!;

test('an idle node sends what one of five does, suspects nobody, and soon misses whoever is gone', () =>
  play(async (s, around) => {
    const [first] = around;
    const { bus, peers } = s.parts(first);
    const seconds = effort(3, 30);
    const [before, epoch] = [{ ...bus.stats }, peers.epoch];
    await s.sleep(seconds * 1000);
    assert.ok(bus.stats.framesOut - before.framesOut < seconds * 80);
    assert.ok(bus.stats.bytesOut - before.bytesOut < seconds * 1500);
    assert.deepEqual([peers.epoch, bus.stats.links], [epoch, before.links]);

    // the one in the middle has no neighbour left that could tell
    const gone = around.slice(2, 7);
    const left = around.filter((m) => !gone.includes(m));
    for (const m of gone) s.cluster.pause(m);
    await s.until('all miss them', () => left.every((m) => gone.every((x) => !s.trusts(m, x))), 1000);
    assert.ok(left.every((m) => left.every((x) => s.trusts(m, x))));
  }));

longTest('a dead link between resting peers is found by the first command, or in its turn', () =>
  play(async (s, around) => {
    const key = 'c0';
    const [coordinator] = s.cluster.homes(key);
    const at = around.indexOf(coordinator);
    const [asker, other] = [4, 5].map((i) => around[(at + i) % NODES]);
    await s.until('they rest', () => [asker, other].every((m) => linkOf(s, m, coordinator).isResting));
    s.cut(asker, coordinator);
    const incr = s.ask(asker, 'incr', ['INCR', key]);
    await s.until('the asker misses it', () => !s.trusts(asker, coordinator), 350);
    assert.equal((await incr).reply, '1');
    await s.until('the other end misses the asker', () => !s.trusts(coordinator, asker), 500);
    const pulse = () => s.parts(asker).membership.gossip.entry(coordinator.server!.nodeId)!.facts.heartbeat;
    const last = pulse();
    await s.until('the asker hears by gossip that it lives', () => pulse() > last, 5000);

    s.cut(other, coordinator);
    await s.until(
      'both ends step aside',
      () => s.parts(other).deadLinks.relayTo(coordinator.server!.nodeId) !== undefined,
      NODES * TURN_MS,
    );
  }),
);
