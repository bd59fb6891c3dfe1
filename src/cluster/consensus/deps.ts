/** The dependencies that the key groups' code receives from its node, and the time limits for commands on a group. */

import type { Clock, Random, Timers } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import type { KeyGroup } from '../../ring/key-groups.ts';
import type { Store } from '../../store/store.ts';
import type { Peers } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import type { Tick } from '../events/cluster-events.ts';
import type { OtherSites } from '../events/other-sites.ts';
import type { ListChanges } from '../list/list-changes.ts';
import type { Ring } from '../membership/ring-state.ts';
import type { AntiEntropy } from '../repair/anti-entropy.ts';

export interface GroupDeps {
  store: Store;
  ring: Ring;
  peers: Peers;
  rpc: Rpc;
  repair: Pick<AntiEntropy, 'compareWith' | 'strays'>;
  trees: { hurry(partitions: readonly number[]): boolean };
  listChanges: Pick<ListChanges, 'move' | 'isBehind' | 'isHandingOver' | 'isOwnRequest' | 'allowsFlush'>;
  tick: Tick;
  timers: Pick<Timers, 'after' | 'endOfTick' | 'isDozing' | 'stir'>;
  clock: Clock;
  random: Random;
  log: Log;
  otherSites: () => OtherSites;
  sleep: (ms: number) => Promise<void>;
  /** Applies a flush. `floors` holds, for each database, the timestamp up to which writes are deleted. */
  adoptFloors: (floors: readonly number[]) => Promise<void>;
  /**
   * Returns true if the given node should give up coordinating, because it has missed many writes, has a dead link, has
   * a slow disk, or still builds its search indexes.
   */
  stepsAside: (id: string) => boolean;
  /** Returns the id of the node that clients should use, or null if the cluster has no lead. */
  preferredNode: () => string | null;
  isExpelled: () => boolean;
  /** Returns true if `site-owner` gives the group to another site. */
  isOwnedElsewhere: (group: KeyGroup) => boolean;
  /**
   * Is called when a group's route changes, for example because the group has a new coordinator or has lost its own.
   */
  onRouteChange: () => void;
  /** The most memory for the receipts of all groups together, in bytes. */
  receiptBytes: number;
}

/**
 * Returns true if a configuration that was begun for the list with this hash may serve. During a change of the list, a
 * group serves the keys that it had before.
 */
export function servesList({ store, listChanges }: Pick<GroupDeps, 'store' | 'listChanges'>, hash: number): boolean {
  return hash !== 0 && (hash === store.keys.groups.groupsHash || hash === listChanges.move?.from.groupsHash);
}

/** A client gets an error after this long if its group has no coordinator with a majority, in ms. */
export const ANSWER_MS = 1800;
/**
 * A client gets an error after this long, in ms, if a majority of the voters responds but decides nothing. The limit is
 * generous because the cause may be a slow disk.
 */
export const STALLED_MS = 10_000;
