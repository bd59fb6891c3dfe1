// @isolation simulated
/**
 * Somebody copies a node's data directory and starts a server on the copy, in the same cluster. One of the two gives
 * way for good; the other, and the clients of all others, notice nothing.
 */
import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { longTest, scaledTest, seeds } from '../../effort.ts';
import { Scene } from '../../scene.ts';

const CALM_MS = 15_000;

/** What the log says of it. */
class Said {
  readonly lines: string[] = [];
  readonly print = (line: string) => {
    if (/ (warn|error) .*(identity|same node id|later generation|no link)/.test(line)) this.lines.push(line);
  };
}

function generationOf(s: Scene, m: Machine): number {
  return s.parts(m).membership.gossip.self.facts.generation;
}

longTest('a copy of a node that runs is refused, gives way, and disturbs nobody', async () => {
  const said = new Said();
  const s = new Scene({ seed: 1, nodes: 3, print: said.print });
  await s.play(async () => {
    const { cluster } = s;
    const [one, two, three] = cluster.machines;
    const copy = cluster.addMachine();
    copy.member = false;
    copy.disk.copy(one.disk);
    const links = () => [one, two, three].map((m) => s.parts(m).bus.stats.links);
    const [generation, before] = [generationOf(s, one), links()];
    void cluster.start(copy);
    for (let i = 0; i < 40; i++) {
      assert.equal((await s.ask(two, 'incr', ['INCR', 'c1'])).result, 'ok');
      await s.sleep(200);
    }
    assert.ok(s.parts(copy).membership.duplicateNode.hasGivenWay);
    const { message } = (await cluster.ask(copy, ['SET', 'c2', 'x'])) as { message: string };
    assert.match(message, /CLUSTERDOWN another server runs with the identity of this node/);
    const generationOfCopy = generationOf(s, copy);
    said.lines.length = 0;
    await s.sleep(CALM_MS);
    assert.deepEqual(said.lines, [], 'it has been said');
    assert.deepEqual(links(), before, 'no link was made anew');
    assert.deepEqual([generationOf(s, one), generationOf(s, copy)], [generation, generationOfCopy]);
    assert.equal(s.parts(one).bus.setup.twin, `${copy.host}:16379`, 'status can name it');
    // the one that stays may be started again: the copy does not take its place
    cluster.kill(one);
    await s.sleep(CALM_MS);
    void cluster.start(one);
    await s.until('it is back', () => cluster.unready() === null);
    cluster.kill(copy);
    // a minute after it was met last
    await s.sleep(65_000);
    assert.equal(s.parts(one).bus.setup.twin, null);
  });
});

for (const seed of seeds(1, 2)) {
  scaledTest(`seed ${seed}: of two copies that start at once one remains`, async () => {
    const s = new Scene({ seed, nodes: 4 });
    await s.play(async () => {
      const { cluster } = s;
      const [one, two, three] = cluster.machines;
      await cluster.stop(one);
      const copy = cluster.addMachine();
      copy.disk.copy(one.disk);
      // each finds another peer first
      s.cut(one, two);
      s.cut(copy, three);
      void cluster.start(one);
      void cluster.start(copy);
      await s.sleep(1000);
      s.heal(one, two);
      s.heal(copy, three);
      const gone = () =>
        [one, copy].filter((m) => m.server !== null && s.parts(m).membership.duplicateNode.hasGivenWay);
      await s.until('one gives way', () => gone().length > 0, 60_000);
      gone()[0].member = false;
      await s.until('the others are together', () => cluster.unready() === null, 60_000);
      await s.sleep(CALM_MS);
      assert.equal(gone().length, 1);
    });
  });
}
