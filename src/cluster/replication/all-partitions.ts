/**
 * The write quorum of a change that concerns all keys: a flush, or a change of a library or an index. Such a change
 * needs in every partition the copies that a write to that partition needs. Whichever nodes can then read a key include
 * one that has the change.
 */
import type { Ring } from '../membership/ring-state.ts';
import type { Routes } from './routes.ts';

interface ClusterView {
  readonly ring: Ring;
  readonly routes: Routes;
}

/** Returns true if this node and these peers meet `write-min-nodes` and `durable-writes` in every partition. */
export function isWriteQuorum({ ring, routes }: ClusterView, peerIds: ReadonlySet<string>): boolean {
  if (ring.layout === null) return true;
  for (let p = 0; p < ring.partitions; p++) {
    const { min, quotas, ownCopies } = routes.of(p).write;
    const others = ring.homes(p).filter((id) => peerIds.has(id)).length;
    if (min > 1 && others + ownCopies < min) return false;
    if (quotas.some(({ durable, need }) => durable && others < need)) return false;
  }
  return true;
}
