/** The types that describe a cluster's status in `gramme status` and `gramme console`. */

import type { HungPart } from '../../cluster/consensus/disk-watch.ts';
import type { GroupState, VoterState } from '../../cluster/group-status.ts';
import type { DiskRoom } from '../../commands/admin/vitals.ts';
import type { Cause, Lately } from '../../services/stats/delays.ts';
import type { Reason } from './reachability.ts';

/** What is wrong, and what to do about it. */
export interface Problem {
  what: string;
  advice: string;
}

export interface NodeStatus {
  id: string;
  address: string;
  up: boolean;
  /** Why it is not up, or ''. */
  reason: Reason | '';
  member: boolean;
  leaving: boolean;
  zone: string;
  weight: string;
  /**
   * The next three fields count the partitions whose token the node owns, of which it is a home replica, and that it
   * coordinates now.
   */
  partitions: number;
  replicas: number;
  coordinates: number;
  /** Share of all copies, and how far that is off the fair share. */
  share: number;
  off: number;
  keys: number;
  memory: string;
  uptimeSeconds: number;
  opsPerSecond: number;
  version: string;
  layout: number;
  /** Hints that it holds, by owner. */
  hints: Record<string, number>;
  /** Partitions that it has to fetch. */
  fetching: number;
  treesReady: string;
  /** The state of each other node as this node sees it: `alive`, `suspect`, `down` or `cut`. */
  sees: Record<string, string>;
  /** Why it has no link with another; of itself, where another server runs with its id. */
  troubles: Record<string, string>;
  /** Seconds by which its time is ahead of this machine's clock. */
  clockOffset: number;
  /** What it finds wrong with its clock or a peer's, or ''. */
  clockTrouble: string;
  /** Why it takes no writes, or ''. */
  disk: string;
  /** What is damaged on its disk, or ''. */
  damage: string;
  /** Why what it shows may not be all that its cluster has, or ''. */
  doubt: string;
  /** The space on the node's disk, or null if the node has no disk or does not report it. */
  room: DiskRoom | null;
  /** What its commands have waited for in the last minutes. */
  waits: Partial<Record<Cause, Lately>>;
  background: Background;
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
  /** The id of the node that it is about, or ''. */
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
export interface ListedGroup {
  name: string;
  prefixes: string[];
  slot: number;
  state: GroupState;
  term: number;
  voters: { id: string; address: string; state: VoterState; hangs: HungPart }[];
  /** Its address, or ''. */
  coordinator: string;
  hasMajority: boolean;
  votersAreHomes: boolean;
  /** The addresses of members that are up and know no coordinator. */
  notServedAt: string[];
  /** The addresses of members which report that the group may have lost acknowledged writes. */
  lossReportedAt: string[];
}

/** A suggestion to declare a key group. It does not indicate a fault. */
export interface GroupAdvice extends Problem {
  /** For the configuration. */
  line: string;
}

/** A setting of the cluster that somebody has changed. */
export interface ChangedSetting {
  name: string;
  /** Null for a deleted user. */
  value: string | null;
  by: string;
  /** In ms since 1970. */
  at: number;
}

export interface ClusterStatus {
  ok: boolean;
  nodes: NodeStatus[];
  members: number;
  up: number;
  layout: number;
  partitions: number;
  n: number;
  imbalance: number;
  moving: number;
  hints: number;
  problems: Problem[];
  /** What needs a person soon, and must not hold up a rolling upgrade. It has no part in `ok`. */
  warnings: Problem[];
  /** It has no part in `ok`. */
  advice: GroupAdvice[];
  /** Only `gramme status` asks for them. */
  settings?: ChangedSetting[];
  /** The largest first. They have no part in `ok`. */
  waits: Wait[];
  /** Oldest first. */
  events: ClusterEvent[];
  /** The address of the node that coordinates all keys. Absent while each has its share. */
  singleCoordinator?: string;
  /** Absent without groups. */
  groups?: ListedGroup[];
  /** Absent unless the list of groups is changing, or has been changed while the cluster served. */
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
  /** The share of the time that it may take now. */
  share: number;
  /** Since the start, by the kind of work. Empty for a node of 0.4.0. */
  workedMs: Record<string, number>;
  /** How much of its coordination the node has taken over. */
  takeoverPercent: number;
}
