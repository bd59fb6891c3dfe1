/**
 * Reports the state of each key group as this node sees it, for monitoring and the readiness probe
 * (docs/MONITORING.md). A key group is the set of keys behind one replicated log. Nothing in this file changes a group.
 */

import type { KeyGroup, KeyGroups } from '../ring/key-groups.ts';
import type { Peers } from './bus/peers.ts';
import type { HungPart } from './consensus/disk-watch.ts';
import type { Group } from './consensus/group.ts';
import type { Groups } from './consensus/groups.ts';
import type { Voter } from './consensus/protocol.ts';
import type { ListChanges } from './list/list-changes.ts';
import type { Ring } from './membership/ring-state.ts';

/** The part of `Cluster` that the groups' status is read from. */
export interface GroupsView {
  readonly peers: Peers;
  readonly self: string;
  readonly groups: Groups;
  readonly ring: Ring;
  readonly listChanges: ListChanges;
}

/** The states of a key group, from best to worst. */
export const GROUP_STATES = ['serving', 'electing', 'no-majority', 'first-term', 'list-changing'] as const;
export type GroupState = (typeof GROUP_STATES)[number];

/** A voter is `replaced` if its node is reachable but no longer has the disk that holds the vote. */
export type VoterState = 'up' | 'down' | 'replaced';

export interface GroupStatus extends KeyGroup {
  readonly state: GroupState;
  readonly configuration: number;
  readonly voters: readonly { readonly id: string; readonly state: VoterState; readonly hangs: HungPart }[];
  /** The id of the coordinator, or '' if no coordinator is reachable. */
  readonly coordinator: string;
  readonly hasMajority: boolean;
  readonly votersAreHomes: boolean;
  /** True if the voters differ from the home replicas, and enough nodes are reachable to reconfigure the group. */
  readonly isMoving: boolean;
  /** True if this node is a voter of the group. */
  readonly isVoter: boolean;
  /** True if this node is a voter whose store lacks writes that have left the log, so that it can't serve at once. */
  readonly isCatchingUp: boolean;
  /** The number of ballots that this node has held since it started. */
  readonly ballots: number;
  /** True if another site owns the group, and this site only receives its writes. */
  readonly isFed: boolean;
  /** True if this node has seen that the group may have lost acknowledged writes, and no operator has accepted that. */
  readonly hasLostWrites: boolean;
}

function voterState(cluster: GroupsView, group: Group, { id, disk }: Voter): VoterState {
  if (!cluster.peers.isHealthy(id)) return 'down';
  // A peer reports its disk shortly after its link is up. Until then, the disk is assumed to be the same.
  return (group.diskOf(id) || disk) === disk ? 'up' : 'replaced';
}

function hungPart(cluster: GroupsView, group: Group, { id }: Voter): HungPart {
  if (id === cluster.self) return group.diskWatch.hang.part;
  return cluster.peers.isHealthy(id) ? group.voterDisks.hangOf(id).part : '';
}

export function groupStatuses(cluster: GroupsView, { list }: KeyGroups): GroupStatus[] {
  const { groups, ring, peers } = cluster;
  return list.map((declared) => {
    const group = groups.named(declared.name)!;
    const { log, holderId } = group;
    const { configuration } = log.head;
    const voters = configuration.voters.map((voter) => ({
      id: voter.id,
      state: voterState(cluster, group, voter),
      hangs: hungPart(cluster, group, voter),
    }));
    const coordinator = holderId !== '' && peers.isHealthy(holderId) ? holderId : '';
    const hasBegun = groups.servesList(configuration.list);
    const hasMajority =
      hasBegun && (coordinator !== '' || voters.filter((x) => x.state === 'up').length >= log.majority);
    const homes = ring.layout === null ? [] : ring.homes(group.partition);
    const votersAreHomes =
      hasBegun && voters.length === homes.length && voters.every((x) => homes.includes(x.id) && x.state !== 'replaced');
    let state: GroupState = coordinator !== '' ? 'serving' : hasMajority ? 'electing' : 'no-majority';
    if (groups.isListChanging) state = 'list-changing';
    else if (!hasBegun) state = 'first-term';
    return {
      ...declared,
      ...{ state, configuration: configuration.n, voters, coordinator, hasMajority, votersAreHomes },
      isMoving: hasMajority && !votersAreHomes && 2 * homes.filter((id) => peers.isHealthy(id)).length > homes.length,
      isVoter: log.isVoter,
      isCatchingUp: log.isVoter && !log.head.isWhole,
      ballots: group.ballots,
      isFed: groups.isFed(declared),
      hasLostWrites: groups.lostWrites.has(declared.name),
    };
  });
}

/**
 * Returns the number of partitions that are still moving, which is 0 when a change of the ring is complete. The
 * partition of a key group counts as moving until the group's voters are its new home replicas.
 */
export function countMoving(cluster: GroupsView, declared: KeyGroups): number {
  const following = groupStatuses(cluster, declared).filter(({ isMoving }) => isMoving);
  const partitions = following.map(({ name }) => cluster.groups.named(name)!.partition);
  return new Set([...cluster.ring.movingPartitions(), ...partitions]).size;
}

/**
 * Returns why the key groups keep a starting node from being ready, or null if they do not. The node does not wait for
 * a group that needs unreachable nodes, because it can serve all other keys meanwhile.
 */
export function whyGroupsNotReady(cluster: GroupsView, declared: KeyGroups): string | null {
  if (cluster.groups.isListChanging && !cluster.listChanges.isOwnRequest)
    return "it is adopting the cluster's list of groups";
  if (cluster.groups.isListChanging)
    return 'it waits for all members to have the new linearizable-keys: restart all other members with this list, or this node with the former one';
  for (const { name, state, isMoving } of groupStatuses(cluster, declared)) {
    if (state === 'first-term' && cluster.listChanges.isUnderWay) continue;
    if (state === 'first-term' && [...cluster.ring.owners].every((id) => cluster.peers.isHealthy(id)))
      return `it waits for the first configuration of the group ${name}`;
    if (state === 'electing') return `it waits for a coordinator of the group ${name}`;
    if (isMoving) return `it waits for the new voters of the group ${name}`;
  }
  return null;
}
