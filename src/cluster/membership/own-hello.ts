/**
 * Describes this node for the handshake of the bus. From the two descriptions, both ends decide whether they may have a
 * link, and which of their clusters survives a merge (`cluster/bus/link-policy`).
 */

import type { Hello } from '../bus/handshake.ts';
import type { Reason } from '../bus/link-policy.ts';
import { seedsText } from '../discovery/seeds.ts';
import type { MembershipDeps } from './membership-deps.ts';
import type { Ring } from './ring-state.ts';

/** The part of `Membership` that a HELLO uses. */
interface MembershipView {
  readonly ring: Ring;
  readonly isExpelled: boolean;
  readonly isMember: boolean;
  readonly clusterId: string;
}

/** Builds this node's HELLO for the handshake of a connection whose local address is `local`. */
export function ownHello(
  deps: MembershipDeps,
  autoJoin: boolean,
  membership: MembershipView,
  local: string,
  reason: Reason,
): Omit<Hello, 'run'> {
  const { store, ownAddress, seeds } = deps;
  const { ring, isExpelled, isMember, clusterId } = membership;
  const { nodeId, session: generation, founded, era, origins } = store.identity;
  const at = ownAddress.at(local);
  // This node counts its own address among its seeds only if it joined at that address. Otherwise two clusters that
  // have swapped addresses would appear to have the same seeds, and would merge.
  const joinedAt = ring.layout?.members.find((m) => m.id === nodeId)?.bus ?? at.bus;
  const names = [ownAddress.name, joinedAt === at.bus || seeds.list.length === 0 ? at.bus : ''].filter((x) => x !== '');
  const seeks = !isExpelled && (seeds.list.length > 0 || (autoJoin && ring.members.length <= 1));
  const standing = {
    reason,
    isMember,
    founded,
    era,
    origins,
    hasForked: origins.length > 0 && store.identity.seeds !== seedsText(seeds.list),
    seeds: seeks ? seeds.hashes(names, store.keys.partitions) : [],
    name: ownAddress.name,
    groups: store.keys.groups.hash,
    listStage: deps.listStage(),
    watermark: store.identity.stamp,
  };
  return { nodeId, clusterId, generation, ...at, standing };
}
