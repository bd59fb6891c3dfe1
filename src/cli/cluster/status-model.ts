/** The types that describe a cluster's status in `gramme status` and `gramme console`. */

import type { HungPart } from '../../cluster/consensus/disk-watch.ts';
import type { VoterState } from '../../cluster/group-status.ts';
import type { DiskRoom } from '../../commands/admin/vitals.ts';
import type { RingFacts, RingNode } from '../../commands/cluster/ring-facts.ts';
import type { Cause, Lately } from '../../services/stats/delays.ts';
import type { SeenGroup } from '../../status/group-health.ts';
import type { Problem } from '../../status/health.ts';
import type { Reason } from './reachability.ts';

export interface NodeStatus
  extends Pick<
    RingNode,
    'id' | 'address' | 'member' | 'leaving' | 'zone' | 'partitions' | 'replicas' | 'share' | 'off' | 'layout'
  > {
  up: boolean;
  /** Why the node is not up, or ''. */
  reason: Reason | '';
  weight: string;
  /** The number of partitions that the node coordinates now. */
  coordinates: number;
  keys: number;
  memory: string;
  uptimeSeconds: number;
  opsPerSecond: number;
  version: string;
  /** The number of hints that the node holds, by their owner. */
  hints: Record<string, number>;
  /** The number of partitions that the node has yet to fetch. */
  fetching: number;
  treesReady: string;
  /** The state of each other node as this node sees it: `alive`, `suspect`, `down` or `cut`. */
  sees: Record<string, string>;
  /**
   * Why the node has no link with another node, by that node's id. An entry under the node's own id gives the address
   * of another server that runs with the same id.
   */
  troubles: Record<string, string>;
  /** The seconds by which the node's clock is ahead of this machine's clock. */
  clockOffset: number;
  /** What the node finds wrong with its clock or a peer's, or ''. */
  clockTrouble: string;
  /** Why the node takes no writes, or ''. */
  disk: string;
  /** What is damaged on the node's disk, or ''. */
  damage: string;
  /** Why the node may lack keys that its cluster has, or ''. */
  doubt: string;
  /** The names of the files that Redis has left in the node's data directory, or ''. */
  redisFiles: string;
  /** The space on the node's disk, or null if the node has no disk or does not report it. */
  room: DiskRoom | null;
  /** What the node's commands have waited for in the last minutes. */
  waits: Partial<Record<Cause, Lately>>;
  background: Background;
  /** How full the node's main thread is, or null if the node does not report it. */
  busyPercent: number | null;
}

/** An entry in a node's log of slow requests. */
export interface ListedRequest {
  node: string;
  /** When the reply was ready, in ms since 1970. */
  at: number;
  ms: number;
  command: string;
  key: string;
  client: string;
  name: string;
  /** What the request has mostly waited for. */
  cause: string;
}

/** The node that has waited longest for something in the last minutes. */
export interface Wait extends Problem {
  cause: Cause;
  address: string;
  ms: number;
}

export interface ClusterEvent {
  /** When the first node saw it, in ms since 1970. */
  at: number;
  kind: string;
  /** The id of the node that the event is about, or ''. */
  node: string;
  text: string;
  /** The addresses of the nodes that reported the event. */
  seenBy: string[];
}

/** Another site, with the worst state and lag that any member reports. */
export interface OtherSite {
  name: string;
  id: string;
  nodes: number;
  state: 'in-step' | 'catching-up' | 'unreachable';
  lagMs: number;
}

/** A key group (`linearizable-keys`). */
export interface ListedGroup extends SeenGroup {
  prefixes: string[];
  slot: number;
  term: number;
  voters: { id: string; address: string; state: VoterState; hangs: HungPart }[];
  /** The address of the group's coordinator, or ''. */
  coordinator: string;
  hasMajority: boolean;
  /** The addresses of members that are up and know no coordinator. */
  notServedAt: string[];
}

/** The colocated set (`colocated-keys`). Its keys and their share of all keys are estimates, or null if unknown. */
export interface ColocatedSet {
  prefixes: string[];
  keys: number | null;
  share: number | null;
}

/** A suggestion that does not indicate a fault. */
export interface Advice extends Problem {
  /** The command to run. */
  line: string;
}

/** A setting of the cluster that somebody has changed. */
export interface ChangedSetting {
  name: string;
  /** The new value, or null for a deleted user. */
  value: string | null;
  by: string;
  /** When the setting was changed, in ms since 1970. */
  at: number;
}

export interface ClusterStatus extends Omit<RingFacts, 'size' | 'nodes' | 'lead' | 'preferred' | 'master'> {
  ok: boolean;
  nodes: NodeStatus[];
  members: number;
  up: number;
  hints: number;
  problems: Problem[];
  /** Findings that need attention soon, but must not hold up a rolling upgrade. They do not affect `ok`. */
  warnings: Problem[];
  /** Suggestions, which do not affect `ok`. */
  advice: Advice[];
  /** The field is absent while no keys are colocated. */
  colocated?: ColocatedSet;
  /** The changed settings, which only `gramme status` fetches. */
  settings?: ChangedSetting[];
  /** The longest waits, the largest first. They do not affect `ok`. */
  waits: Wait[];
  /** The slowest requests of the last minutes, which only `gramme status` fetches, for a user who may run `SLOWLOG`. */
  slowRequests: ListedRequest[];
  /** The recent events of all nodes, oldest first. */
  events: ClusterEvent[];
  /** The address of the node that coordinates all keys. It is absent while each node coordinates its share. */
  singleCoordinator?: string;
  /** The address of the master that the Sentinel ports name. It is absent if the asked node names none. */
  sentinelMaster?: string;
  /** The key groups. The field is absent if the cluster has none. */
  groups?: ListedGroup[];
  /**
   * The change of the list of groups. It is absent unless the list is changing, or has changed while the cluster
   * served.
   */
  groupChange?: GroupChange;
  /** This site's name, and the other sites. Both are absent without sites. */
  site?: string;
  sites?: OtherSite[];
}

/** The reply to `DYNAMO GROUPS CHANGE` (docs/GROUPS.md). A list is written as `CONFIG GET` gives it. */
export interface GroupChange {
  list: string;
  isUnderWay: boolean;
  goal: string;
  step: string;
  makesRoom: boolean;
  /** The steps of a change of the colocated set, and how many of them are done. Both are 0 for any other change. */
  steps: number;
  stepsDone: number;
  waitsFor: string[];
  obstacle: string;
  movedCopies: number;
  strayCopies: number;
  lastOutcome: 'none' | 'finished' | 'abandoned';
  lastGoal: string;
  lastReason: string;
  lastVersion: number;
}

export interface Background {
  /** The share of the node's time that background work may take now. */
  share: number;
  /** The time that each kind of work has taken since the start, in ms. It is empty if the node has not answered. */
  workedMs: Record<string, number>;
  /** How much of its coordination the node has taken over. */
  takeoverPercent: number;
}
