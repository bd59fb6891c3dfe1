// @isolation simulated
/**
 * A node is killed in the moment in which its client has a reply, while the other replicas are away. Under `everysec`
 * its journal is then the only place where the write can be.
 */
import assert from 'node:assert/strict';
import type { Machine } from '../../cluster.ts';
import { scaledTest, seeds } from '../../effort.ts';
import { Scene } from '../../scene.ts';

const WRITES = [
  ['set', ['SET', 'r1', 'v1']],
  ['incr', ['INCR', 'c1']],
  ['dset', ['DSET', 'd1', 'v1']],
] as const;

/** Returns the node that is asked. The coordinator is the first of the homes. */
type Absence = (scene: Scene, homes: Machine[]) => Promise<Machine>;

const ABSENCES: Record<string, Absence> = {
  async 'the others are dead'(scene, [, node]) {
    for (const other of scene.cluster.machines) if (other !== node) scene.cluster.kill(other);
    await scene.sleep(1000);
    return node;
  },
  async 'it is isolated'(scene, [, node]) {
    for (const other of scene.cluster.machines) if (other !== node) scene.cut(node, other);
    await scene.sleep(1000);
    return node;
  },
  async 'the third is dead, and the coordinator does not hear its acknowledgement'(scene, [coordinator, node, third]) {
    scene.cluster.kill(third);
    await scene.sleep(3000);
    const { replicator } = scene.parts(coordinator);
    const { writes } = replicator.stats;
    void scene
      .until('it has written', () => replicator.stats.writes > writes)
      .then(
        () => scene.cluster.network.cut(node.host, coordinator.host),
        () => {},
      );
    return node;
  },
};

for (const [absence, arrange] of Object.entries(ABSENCES))
  for (const [name, words] of WRITES)
    for (const seed of name === 'set' && absence === 'it is isolated' ? seeds(1, 2, 6) : seeds(0, 3, 6))
      scaledTest(`seed ${seed}: ${words[0]} outlives its node when ${absence}`, async () => {
        const scene = new Scene({ seed, nodes: 3, appendfsync: 'everysec' });
        await scene.play(async () => {
          const { network } = scene.cluster;
          network.faults = { ...network.faults, delay: { kind: 'fixed', ms: 2 } };
          await scene.sleep(2000);
          const node = await arrange(scene, scene.cluster.homes(words[1]));
          const { result } = await scene.ask(node, name, words);
          scene.cluster.kill(node);
          // a coordinator that has heard of no copy can't say what has become of the write
          if (!absence.includes('coordinator')) assert.equal(result, 'ok');
          await scene.sleep(3000);
        });
      });
