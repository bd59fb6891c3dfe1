/**
 * The faults of the nemesis. Each is undone before the next one begins, because the ledger's checks assume this: with
 * only one node away a write has two copies. A fault that destroys a copy (an emptied disk) waits until all replicas
 * agree, as an operator would.
 */
import assert from 'node:assert/strict';
import type { ProcessCluster } from '../harness/cluster.ts';
import type { TestNode } from '../harness/node.ts';
import type { Prng } from '../harness/prng.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import type { Load } from './load.ts';

export const FAULTS = ['kill', 'pause', 'cut', 'half-cut', 'isolate', 'swizzle', 'wipe', 'add', 'leave'] as const;
export type Fault = (typeof FAULTS)[number];
export type PassingFault = Exclude<Fault, 'wipe' | 'add' | 'leave'>;

/** Faults during which a cluster must answer like a single server. */
export const STRICT_FAULTS: readonly Fault[] = ['kill', 'pause'];
/** The smallest size of the cluster, as each key has three copies. */
const FEWEST = 3;
const MOST = 7;
const SHORTEST_MS = 200;

export interface Scene {
  cluster: ProcessCluster;
  /** The longest time for which a fault lasts, in ms. */
  longestMs: number;
  load: Load;
  prng: Prng;
  say: (text: string) => void;
}

async function setLinks(from: TestNode, to: readonly TestNode[], verb: 'CUT' | 'HEAL'): Promise<void> {
  for (const m of to) if (m !== from) await from.call('DYNAMO', 'LINKS', verb, m.id);
}

/** Waits until all replicas agree. Returns how long that took, in ms. */
export async function timeToAgree(cluster: ProcessCluster): Promise<number> {
  const began = performance.now();
  await cluster.converged();
  return Math.round(performance.now() - began);
}

/** Holds the load until all replicas agree. */
async function agree({ cluster, load, say }: Scene): Promise<void> {
  await load.hold();
  say(`all replicas agree after ${await timeToAgree(cluster)} ms`);
  load.release();
}

/** Causes a fault that leaves members and disks as they are, and undoes it after `hold` ms. Returns a description. */
export async function disturb(
  fault: PassingFault,
  victim: TestNode,
  hold: number,
  { cluster: { nodes }, prng }: Pick<Scene, 'cluster' | 'prng'>,
): Promise<string> {
  const others = nodes.filter((m) => m !== victim);
  switch (fault) {
    case 'kill':
      await victim.kill();
      await sleep(hold);
      await victim.restart();
      return `${victim.name} was killed and was down for ${hold} ms`;
    case 'pause':
      victim.pause();
      await sleep(hold);
      victim.resume();
      return `${victim.name} stalled for ${hold} ms`;
    case 'cut': {
      // both ends drop the frames of the other
      const other = prng.pick(others);
      await setLinks(victim, [other], 'CUT');
      await setLinks(other, [victim], 'CUT');
      await sleep(hold);
      await setLinks(other, [victim], 'HEAL');
      await setLinks(victim, [other], 'HEAL');
      return `${victim.name} and ${other.name} did not hear each other for ${hold} ms`;
    }
    case 'half-cut': {
      // only one end drops frames: the other believes the link healthy until it notices
      const other = prng.pick(others);
      await setLinks(victim, [other], 'CUT');
      await sleep(hold);
      await setLinks(victim, [other], 'HEAL');
      return `${victim.name} dropped what went between it and ${other.name} for ${hold} ms`;
    }
    case 'isolate':
      await setLinks(victim, others, 'CUT');
      await sleep(hold);
      await setLinks(victim, others, 'HEAL');
      return `${victim.name} was alone for ${hold} ms`;
    case 'swizzle': {
      // all links are cut one by one, and healed in another order
      const order = [...nodes].sort(() => (prng.chance(0.5) ? 1 : -1));
      for (const m of order) {
        await setLinks(m, nodes, 'CUT');
        await sleep(hold / 4);
      }
      for (const m of order.sort(() => (prng.chance(0.5) ? 1 : -1))) {
        await setLinks(m, nodes, 'HEAL');
        await sleep(hold / 4);
      }
      return `${order.map((m) => m.name).join(', ')} fell apart`;
    }
  }
}

/** Waits until no node counts this one as an owner of partitions, and none of them is still moving. */
async function handedOver({ nodes }: ProcessCluster, leaving: TestNode): Promise<void> {
  await eventually(async () => {
    for (const node of nodes.filter((x) => x !== leaving)) {
      const info = await node.info('cluster', 'dynamo');
      assert.deepEqual([info.get('cluster_size'), info.get('partitions_moving')], [String(nodes.length - 1), '0']);
    }
  });
}

/** Causes a fault and undoes it. Returns a description, or null if the cluster is too small or too large for it. */
export async function inflict(fault: Fault, scene: Scene): Promise<string | null> {
  const { cluster, load, prng } = scene;
  const { nodes } = cluster;
  const victim = prng.pick(nodes);
  const hold = SHORTEST_MS + prng.int(scene.longestMs - SHORTEST_MS);
  switch (fault) {
    case 'wipe': {
      await agree(scene);
      const lost = victim.id;
      await victim.kill();
      await sleep(hold);
      await victim.restartEmpty();
      await cluster.settled();
      await agree(scene);
      return `${victim.name} (${lost.slice(0, 8)}) lost its disk and is ${victim.id.slice(0, 8)} now`;
    }
    case 'add': {
      if (nodes.length >= MOST) return null;
      const added = await cluster.add();
      load.attach(added);
      await cluster.settled();
      return `${added.name} has joined`;
    }
    case 'leave':
      if (nodes.length <= FEWEST) return null;
      await cluster.planWithout(victim);
      await load.detach(victim);
      await handedOver(cluster, victim);
      await cluster.remove(victim);
      await cluster.settled();
      return `${victim.name} has left`;
    default:
      return disturb(fault, victim, hold, scene);
  }
}
