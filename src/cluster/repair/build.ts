/** Constructs hinted handoff, the Merkle trees and anti-entropy, and registers their handlers for bus messages. */
import { breaks } from '../../base/planted-bugs.ts';
import { CONFIRM, EXCHANGE } from '../bus/messages.ts';
import type { MessageHandlers } from '../events/message-handlers.ts';
import type { Readiness } from '../readiness/readiness.ts';
import type { Replication } from '../replication/build.ts';
import { AntiEntropy } from './anti-entropy.ts';
import { REAP_AGE_MS, type RepairDeps } from './deps.ts';
import { HintedHandoff } from './hinted-handoff.ts';
import { MerkleTrees } from './merkle-trees.ts';

interface Deps
  extends Pick<
    RepairDeps,
    | 'store'
    | 'peers'
    | 'membership'
    | 'rpc'
    | 'clock'
    | 'timers'
    | 'random'
    | 'log'
    | 'holdsLease'
    | 'isLeasing'
    | 'groups'
    | 'listChanges'
    | 'hasRelay'
    | 'otherSites'
    | 'outdatedFiles'
  > {
  messages: MessageHandlers;
  options: { r: number; w: number };
  readiness: Readiness;
}

export function buildRepair(deps: Deps, { fetcher, stateTransfer, routes, receiver }: Replication) {
  const { store, peers, clock, timers, log, membership, messages, options } = deps;
  const { ring } = membership;
  const isOwner = (id: string) => ring.layout === null || ring.isOwner(id);
  const hints = new HintedHandoff({ store, peers, stateTransfer, clock, timers, log, isOwner });
  const trees = new MerkleTrees({ keys: store.keys, engine: store.engine, scheduler: store.scheduler, timers, log });
  trees.hiddenMove = () => (deps.listChanges.isPlacementInDoubt ? (store.keys.frozen ?? store.keys.lock.move) : null);

  /** Returns true if a move, a hint or data in flight on this node could resurrect a deleted key of the partition. */
  function hasWork(p: number): boolean {
    return ring.isMoving(p) || (hints.hasPartition(p) && !breaks.reapsDespiteHints) || isBusy();
  }

  function isBusy(): boolean {
    if (breaks.reapsDespiteFrames) return false;
    if (deps.otherSites().hasWork || store.keys.frozen !== null || deps.listChanges.isPlacementInDoubt) return true;
    // A replication frame holds writes from the time it was sent, so only an old frame can predate an old tombstone.
    const old = clock.monotonic() - REAP_AGE_MS / 4;
    for (const peer of peers.byId.values()) if (peer.unacked.length > 0 && peer.unacked[0].at < old) return true;
    return stateTransfer.outstanding > 0 || receiver.hasFrameWaitingSince(old);
  }

  const repair = new AntiEntropy({
    ...deps,
    trees,
    ring,
    fetcher,
    stateTransfer,
    r: options.r,
    w: options.w,
    coordinates: (p) => routes.coordinates(p),
    isLagging: (id) => deps.readiness.isAvoided(id),
    hasAnnouncedKeys: () => !ring.isOwner(peers.self) && membership.holdsKeys(peers.self),
    isBusy,
    hasWork,
  });
  messages.on(EXCHANGE, (peer, frame) => repair.exchanges.onExchange(peer, frame));
  messages.on(CONFIRM, (peer, message) => repair.transfers.onConfirm(peer, message));
  return { hints, trees, repair };
}
