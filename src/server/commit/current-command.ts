/**
 * The routing and replication state of the command that is running now. The router fills it in before the handler runs,
 * and `commit.ts` reads it afterwards. Commands run one at a time, so they all share one object and nothing is
 * allocated per command.
 */

import type { Group as KeyGroup } from '../../cluster/consensus/group.ts';
import type { ReplicaSet } from '../../cluster/quorum/quorum-batch.ts';
import type { Route, Routes } from '../../cluster/replication/routes.ts';

/** Functions that send a command's pub/sub messages and notifications. They run in order once the command commits. */
export type Effects = readonly (() => void)[];

/** The value of `partition` for a command that does not have exactly one key. */
export const NO_PARTITION = -1;

export class CurrentCommand {
  /** The partition of the command's only key. Negative if the command has several keys. */
  partition = NO_PARTITION;
  slot = 0;
  /** The route of the command's first key. It is null if there is none, or if other keys have other replicas. */
  route: Route | null = null;
  /**
   * The routing table for the command's keys. Keys that require a majority have a table of their own
   * (`cluster/replication/majority-keys`).
   */
  routes: Routes;
  private readonly usualRoutes: Routes;
  /** The key group of the command's keys, if this node leads that group's replicated log. Otherwise null. */
  keyGroup: KeyGroup | null = null;
  /** True if this node serves the read from its own copy although another node coordinates the key. */
  isReplicaRead = false;
  /** True if the keys that the command reads are to be compared with other replicas. */
  isCompared = true;
  /** True if the command is a conditional write: its result depends on the old value, so replicas may refuse it. */
  conditional = false;
  /**
   * True if the write must be discarded unless another node accepts it. This applies to forwarded commands, and to
   * writes that require a minimum number of copies.
   */
  needsCopy = false;
  /** True if so many replicas of the command's keys have full disks that it may only remove data. */
  lacksRoom = false;
  /** True if a replica whose disk is full must refuse the command's writes. */
  addsData = true;
  /** The nodes that must accept the write, if the command sets its own quorum with `W`. Otherwise null. */
  replicaSet: ReplicaSet | null = null;
  /** The command's own `TIMEOUT` in ms, after which it stops waiting for more copies. 0 means no such limit. */
  timeoutMs = 0;
  /** The change to libraries that travels with the writes (`store/journal/attachments`), or null. */
  attachment: Buffer | null = null;
  /** The messages and notifications to send on commit. Null if there are none, or once an `Operation` holds them. */
  effects: Effects | null = null;

  constructor(usual: Routes) {
    this.routes = this.usualRoutes = usual;
  }

  /** Resets the state for the next command. */
  begin(): void {
    this.routes = this.usualRoutes;
    this.needsCopy = false;
    this.lacksRoom = false;
    this.addsData = true;
    this.route = this.keyGroup = null;
    this.partition = NO_PARTITION;
    this.isReplicaRead = false;
    this.isCompared = true;
    this.conditional = false;
    this.replicaSet = null;
    this.timeoutMs = 0;
    this.attachment = null;
  }
}
