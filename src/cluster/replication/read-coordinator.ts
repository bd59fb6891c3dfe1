/**
 * Runs quorum reads of single keys, with read repair. They are needed when a coordinator is not in sync with a
 * partition, and so may have missed writes to the key, and when a client requests more replicas than usual.
 *
 * `read-quorum` decides which nodes to query and when the read is complete. `key-fetcher` sends the requests and merges
 * the responses.
 */
import { NO_HOMES_TO_READ } from '../../base/errors.ts';
import { MissedEvents } from '../../crdt/core/recent-events.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { headOf, withoutLeaves } from '../../store/disk/batch-loads.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { Ring } from '../membership/ring-state.ts';
import { type ReadAction, ReadQuorum } from '../quorum/read-quorum.ts';
import { COMING, FAILED, type KeyFetcher } from './key-fetcher.ts';
import type { StateTransfer } from './state-transfer.ts';

/** A read in flight, and the follow-up read that later callers for the same key share. */
interface SharedRead<T> {
  promise: Promise<T>;
  next: Promise<T> | null;
}

export interface ReadOptions {
  r: number;
  min: number;
  /** An upper limit on the wait for each replica, in ms. With 0, only the peers' usual timeouts apply. */
  timeoutMs: number;
}

interface Deps {
  store: Store;
  peers: Peers;
  ring: Ring;
  fetcher: KeyFetcher;
  stateTransfer: StateTransfer;
  isLagging: (id: string) => boolean;
}

export class ReadCoordinator {
  private readonly sharedReads = new Map<string, SharedRead<unknown>>();
  private readonly deps: Deps;
  stats = { reads: 0, repairs: 0, failed: 0 };

  constructor(deps: Deps) {
    this.deps = deps;
  }

  /** Reads one key from R replicas and merges what they have. Rejects with NOREPLICAS. */
  read(place: KeyPlace, options: ReadOptions): Promise<void> {
    const name = `${place.db.index}:${options.r}:${options.min}:${place.key}`;
    return this.startOrShare(name, () => this.start(place, options));
  }

  /** Merges what this node lacks of a peer's key, and sends back what the peer lacks. Rejects with NOREPLICAS. */
  catchUp(peer: Peer, place: KeyPlace): Promise<void> {
    return this.startOrShare(`${peer.id}:${place.db.index}:${place.key}`, async () => {
      const theirs = await this.deps.fetcher.fetchDelta(peer, place);
      if (theirs !== null && this.deps.fetcher.merge(place, theirs).isBehind) this.deps.stateTransfer.send(peer, place);
    });
  }

  /** Starts a read with `begin`. If a read of the same name is in flight, joins the one that will start after it. */
  private startOrShare<T>(name: string, begin: () => Promise<T>): Promise<T> {
    const running = this.sharedReads.get(name) as SharedRead<T> | undefined;
    const run = (): Promise<T> => {
      const now: SharedRead<T> = { promise: begin(), next: null };
      this.sharedReads.set(name, now);
      const over = () => {
        if (now.next === null) this.sharedReads.delete(name);
      };
      now.promise.then(over, over);
      return now.promise;
    };
    if (running === undefined) return run();
    // The read in flight may miss writes that were acknowledged after it began, so later callers share the next read.
    running.next ??= running.promise.then(run, run);
    return running.next;
  }

  private async start(place: KeyPlace, options: ReadOptions): Promise<void> {
    const { store, ring, peers, fetcher, stateTransfer, isLagging } = this.deps;
    const { keys } = store;
    this.stats.reads++;
    while (!keys.isKnown(place.db, place.key, place.slot)) await store.keyCache.load([withoutLeaves(place)]);
    const partition = keys.partitionOf(place.slot);
    const list = ring.preferenceList(partition);
    const homes = ring.homes(partition).length;
    const own = headOf(keys, place);
    const quorum = new ReadQuorum({
      replicas: { list, homes },
      r: options.r,
      min: options.min,
      self: peers.self,
      selfHolds: own !== null && own.contextHash() !== 0 && !fetcher.isCarried(place),
      // A lagging replica is treated as unhealthy, so it is queried only if the others are too few.
      isHealthy: (id) => peers.isHealthy(id) && !isLagging(id),
    });
    return new Promise((resolve, reject) => {
      const act = (actions: ReadAction[]): void => {
        for (const a of actions) {
          if (a.do === 'ask') this.ask(place, peers.get(a.node), quorum, act, options);
          else if (a.do === 'answer') resolve();
          else if (a.do === 'repair') {
            this.stats.repairs++;
            stateTransfer.send(peers.get(a.node), place);
          } else if (a.do === 'fail') {
            this.stats.failed++;
            reject(NO_HOMES_TO_READ);
          }
        }
      };
      act(quorum.start());
    });
  }

  private ask(
    place: KeyPlace,
    peer: Peer,
    quorum: ReadQuorum,
    act: (actions: ReadAction[]) => void,
    options: ReadOptions,
  ): void {
    const { store, fetcher } = this.deps;
    const isHere = () => (store.keys.shard(place.db, place.slot).get(place.key)?.contextHash() ?? 0) !== 0;
    fetcher.fetch(peer, place, {
      timeoutMs: options.timeoutMs,
      onAnswer: (status, theirs, isCarried) => {
        if (status === COMING) return;
        if (status === FAILED) act(quorum.onFailure(peer.id));
        else {
          const holds =
            theirs === null ? isHere() : (theirs instanceof MissedEvents ? theirs.hash : theirs.context.size) !== 0;
          const difference = theirs === null ? undefined : fetcher.merge(place, theirs);
          // By its own layout, this home replica is none. So it may have handed the key off.
          const mayLack = isCarried && !holds && quorum.isHome(peer.id);
          act(mayLack ? quorum.onFailure(peer.id) : quorum.onReply(peer.id, holds && !isCarried, difference));
        }
      },
      onTimeout: () => act(quorum.onFailure(peer.id)),
      onHedge: () => act(quorum.hedge(peer.id)),
    });
  }

  /**
   * Fetches the other home replicas' copies of a key, to replace a damaged local row. If one fails to respond,
   * the others must have a copy. For a key of a group that is not enough, since they may have missed its last write.
   */
  async copiesOf(place: KeyPlace): Promise<KeyState[]> {
    const { store, peers, ring, fetcher } = this.deps;
    if (ring.layout === null) throw NO_HOMES_TO_READ;
    const others = ring.homes(store.keys.partitionOf(place.slot)).filter((id) => id !== peers.self);
    const all = await Promise.allSettled(
      others.map((id) => fetcher.fetchDelta(peers.get(id), place, { isWhole: true })),
    );
    const copies = all.flatMap((x) => (x.status === 'fulfilled' && x.value instanceof KeyState ? [x.value] : []));
    const needsAll = copies.length === 0 || store.keys.isLogged(place.slot);
    if (needsAll && all.some((x) => x.status === 'rejected')) throw NO_HOMES_TO_READ;
    return copies;
  }
}
