/**
 * The steps and reports of a change of the list of key groups (`list-changes.ts`), and what that protocol needs from
 * its node. `cluster/list-peers.ts` provides this in a cluster, and `withoutPeers` on a single node.
 */
import type { KeyGroups } from '../../ring/key-groups.ts';
import type { KeyMove } from '../../ring/key-move.ts';
import type { AgreedList, Vote } from '../../store/group-list.ts';
import type { Store } from '../../store/store.ts';
import { type Survey, surveyRows } from './list-plan.ts';

/** The steps of a move, in order. The header of `list-changes.ts` explains them. */
export const STEPS = ['holding', 'drained', 'closed', 'voted', 'moving', 'moved', 'handing', 'arrived'] as const;
export type Step = (typeof STEPS)[number];

export function hasReached(step: Step, wanted: Step): boolean {
  return STEPS.indexOf(step) >= STEPS.indexOf(wanted);
}

/** What a node tells its peers about the list. */
export interface ListReport extends AgreedList {
  /** The hash of the sender's layout. Reports are counted together only if they were made under the same members. */
  readonly layout: number;
  /** Why the sender can't vote now, or null. */
  readonly obstacle: string | null;
  /** True if the sender's full disk holds up a move that is decided. */
  readonly isFull: boolean;
  readonly attempt: (Omit<Vote, 'to'> & { readonly step: Step }) | null;
  /** The keys that the sender has moved, and those that it holds without being their replica. */
  readonly moved: number;
  readonly strays: number;
}

/** Work that has begun. The function returns true once that work is done. */
type IsDone = () => boolean;

export interface Members {
  readonly self: string;
  /** Returns the ids of the nodes that must agree. */
  ids(): readonly string[];
  layout(): number;
  isUp(id: string): boolean;
  /** Returns a sentence about a member that is down, or null if all are up. */
  absence(): string | null;
  /** True if every key has so many replicas that a step of the colocated set can do without one member. */
  readonly canSpareOne: boolean;
  readonly hasOlderMember: boolean;
  /** Returns why no move may be decided now, or null. */
  obstacle(): string | null;
  send(report: ListReport): void;
  /** Has the members survey their rows for a change to this list. */
  survey(to: KeyGroups): Promise<Survey[]>;
  /** Begins to wait for the replies to the commands that this node's clients have sent so far. */
  drain(): IsDone;
  /** Begins to wait until every write of this node to a moving key is decided and has reached its replicas. */
  settle(move: KeyMove): IsDone;
  /** Gives this node's keys their slots in the new list, and starts and stops its groups. */
  moveKeys(to: KeyGroups): Promise<void>;
  /** Begins to hand the moved keys to their new replicas and groups. */
  handOver(move: KeyMove): IsDone;
  strayKeys(): number;
  /** Called when a new list has taken effect, before any moved key is served. */
  onListChanged(): void;
  /** Stops serving until all members have handed over their keys, as after a start with a new list. */
  startAnew(): void;
  isStartingAnew(): boolean;
}

/** @param obstacle why the node's data is not fit for a change, or null */
export function withoutPeers(store: Store, obstacle: string | null): Members {
  const self = store.identity.nodeId;
  const done = () => () => true;
  return {
    self,
    ids: () => [self],
    layout: () => 0,
    isUp: () => true,
    absence: () => null,
    canSpareOne: false,
    hasOlderMember: false,
    obstacle: () => obstacle,
    send: () => {},
    survey: async (to) => [await surveyRows(store, to, () => [self], [self])],
    drain: done,
    settle: done,
    async moveKeys(to) {
      await store.regrouper.move(to);
      // No client may see a write to a key group that a power cut could still undo.
      await store.syncJournal();
    },
    handOver: done,
    strayKeys: () => 0,
    onListChanged: () => {},
    startAnew: () => {},
    isStartingAnew: () => false,
  };
}
