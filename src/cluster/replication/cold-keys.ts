/**
 * Prefetches cold keys (keys that are on disk but not in memory) on the replicas, before a coordinator uses them.
 *
 * A replica applies frames in order, so one operation that waits for the disk blocks all operations behind it
 * (`receiver`). If loading a key is slow on the coordinator, the replicas are therefore asked to load it in parallel,
 * before the command runs. Only the commands that need the key then wait. Replicas load the contents (leaves) of a
 * large collection only if the coordinator needs all of them for a write.
 *
 * Replicas see no read that a read lease covers. They are sent a sample of those keys, so that the keys in use stay in
 * their memory for a failover.
 */

import { TruncatedError } from '../../base/bytes.ts';
import type { Output } from '../../base/codec.ts';
import { maxOf, pushAt } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import type { Clock, Timers } from '../../ports/clock.ts';
import { type Database, type KeyPlace, NO_LEAVES } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { Peer } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import { ASK_LOAD } from '../bus/rpc-types.ts';
import type { Routes } from './routes.ts';

/** The time after which a local load counts as slow and the replicas are asked to load too, in ms. */
const SLOW_MS = 5;
/** The wait for replicas is limited to this multiple of the local load time plus a timeout, since a disk may hang. */
const WAIT_FACTOR = 2;
/** The timeout of the load request, in ms. */
const ANSWER_MS = 60_000;
/** One in this many reads is sampled. A sample is sent after `SAMPLE_MS`, and has at most `MAX_SAMPLE_BYTES` of keys. */
const SAMPLE_EVERY = tunable('read-sample-every', 64, 1);
const SAMPLE_MS = 50;
const MAX_SAMPLE_BYTES = 64 * 1024;

interface Deps {
  store: Store;
  routes: Routes;
  rpc: Rpc;
  clock: Clock;
  timers: Timers;
  timeoutMs(peer: Peer): number;
  wake(): void;
}

export class ColdKeys {
  private readonly deps: Deps;
  private unsampled = 0;
  /** The sample that is being collected or loaded, and the size of its keys. */
  private sampled: KeyPlace[] = [];
  private sampledBytes = 0;

  constructor(deps: Deps) {
    this.deps = deps;
    deps.rpc.on(ASK_LOAD, (_, keys) => this.onLoad(keys));
  }

  /** Loads the keys on this node. If that is slow, also loads them on the replicas that the write or read will use. */
  async load(places: KeyPlace[], writes: boolean, maxBytes?: number): Promise<void> {
    const { store, clock, timers } = this.deps;
    const began = clock.monotonic();
    let asked: Map<Peer, Promise<unknown>> | undefined;
    const slow = timers.after(SLOW_MS, () => {
      asked = this.askReplicas(places, writes);
    });
    await store.keyCache.load(places, maxBytes).finally(() => slow.cancel());
    if (asked === undefined || asked.size === 0) return;
    const answers = [...asked.values()];
    const roundTripMs = maxOf([...asked.keys()].map((peer) => this.deps.timeoutMs(peer)));
    const waitMs = WAIT_FACTOR * (clock.monotonic() - began) + roundTripMs;
    await store.keyCache.withPinned(
      places,
      () =>
        new Promise((resolve) => {
          const limit = timers.after(waitMs, resolve);
          void Promise.all(answers).then(() => {
            limit.cancel();
            resolve();
          });
        }),
    );
  }

  private askReplicas(places: readonly KeyPlace[], writes: boolean): Map<Peer, Promise<unknown>> {
    const { store, routes, rpc } = this.deps;
    const byPeer = new Map<Peer, KeyPlace[]>();
    for (const place of places) {
      // A replica needs no leaves to compare a read, and can load a few leaves for a write without a long delay.
      const leaves = writes && place.leaves === undefined ? undefined : NO_LEAVES;
      const asked = { ...place, leaves };
      if (store.keys.isAtHand(asked)) continue;
      const route = routes.of(store.keys.partitionOf(place.slot));
      for (const peer of (writes ? route.write : route.read).targets) {
        if (!peer.isHealthy) continue;
        pushAt(byPeer, peer, asked);
      }
    }
    const asked = new Map<Peer, Promise<unknown>>();
    // Failures are ignored, because a replica that has not prefetched a key loads it on demand.
    for (const [peer, list] of byPeer)
      asked.set(
        peer,
        rpc.call(peer, ASK_LOAD, list.map(toLoad), ANSWER_MS).catch(() => {}),
      );
    if (asked.size > 0) this.deps.wake();
    return asked;
  }

  /** Notes a read of the key buf[start, end) that no replica sees. */
  sample(db: Database, buf: Buffer, start: number, end: number): void {
    const { store, timers } = this.deps;
    if (!SAMPLE_EVERY.isReachedBy(++this.unsampled)) return;
    this.unsampled = 0;
    if (this.sampledBytes + end - start > MAX_SAMPLE_BYTES) return;
    this.sampledBytes += end - start + 1;
    const place = { ...store.placeOf(db, buf.latin1Slice(start, end)), leaves: NO_LEAVES };
    if (this.sampled.push(place) === 1) timers.after(SAMPLE_MS, () => void this.sendSample());
  }

  /** Makes the replicas load the sample. A slow disk there makes the next sample wait, so no requests pile up. */
  private async sendSample(): Promise<void> {
    const { store, routes, rpc } = this.deps;
    const { targets } = routes.of(store.keys.partitionOf(this.sampled[0].slot)).write;
    const keys = this.sampled.map(toLoad);
    this.sampledBytes = Number.POSITIVE_INFINITY;
    await Promise.allSettled(targets.map((peer) => rpc.call(peer, ASK_LOAD, keys, ANSWER_MS)));
    [this.sampled, this.sampledBytes] = [[], 0];
  }

  /** Loads the keys that are cold, and counts a use of the others. */
  private async onLoad(keys: Output<typeof ASK_LOAD.question>): Promise<void> {
    const { store } = this.deps;
    const cold: KeyPlace[] = [];
    for (const { db: index, key, isWhole } of keys) {
      const db = store.keys.databases[index];
      if (db === undefined) throw new TruncatedError();
      const place = store.placeOf(db, key);
      if (!isWhole) place.leaves = NO_LEAVES;
      const name = Buffer.from(place.key, 'latin1');
      if (!store.keys.isAtHand(place)) cold.push(place);
      else store.keys.contextHashOf(db, name, 0, name.length, place.slot, true);
    }
    if (cold.length > 0) await store.keyCache.load(cold, store.keyCache.objectLimit);
  }
}

function toLoad({ db, key, leaves }: KeyPlace) {
  return { db, key, isWhole: leaves === undefined };
}
