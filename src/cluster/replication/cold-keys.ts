/**
 * Keys on disk that a coordinator is about to use. A replica takes frames in order, so while it reads a key for one
 * operation, all behind that wait too (`receiver`). Therefore the replicas are asked to read a slow key at the same
 * time as this node, before anything is sent, and only those wait who need that key. Of a large collection they
 * read the leaves too only if this node needs all of them for a write.
 */
import { type ByteReader, type ByteWriter, TruncatedError } from '../../base/bytes.ts';
import type { Clock, Timers } from '../../ports/clock.ts';
import { type KeyPlace, NO_LEAVES } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { Peer } from '../bus/peers.ts';
import { ASK_LOAD, type Rpc } from '../bus/rpc.ts';
import type { Routes } from './routes.ts';

/** Keys that are read within this many ms hold nobody up for long. */
const SLOW_MS = 5;
/** Replicas are waited for so many times as long as this node has needed, and a round trip. Their disks may hang. */
const PATIENCE = 2;
/** The question is forgotten after this many ms. */
const ANSWER_MS = 60_000;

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

  constructor(deps: Deps) {
    this.deps = deps;
    deps.rpc.on(ASK_LOAD, (_, r) => this.onLoad(r));
  }

  /** Reads keys here, and at the nodes that will take the writes to them, or compare the reads. */
  async load(places: KeyPlace[], writes: boolean): Promise<void> {
    const { store, clock, timers } = this.deps;
    const began = clock.monotonic();
    let asked: Map<Peer, Promise<unknown>> | undefined;
    const slow = timers.after(SLOW_MS, () => {
      asked = this.askReplicas(places, writes);
    });
    await store.keyCache.load(places).finally(() => slow.cancel());
    if (asked === undefined || asked.size === 0) return;
    const answers = [...asked.values()];
    const roundTripMs = Math.max(...[...asked.keys()].map((peer) => this.deps.timeoutMs(peer)));
    const waitMs = PATIENCE * (clock.monotonic() - began) + roundTripMs;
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
      // a read is compared by its context, and a few leaves hold nobody up for long
      const leaves = writes && place.leaves === undefined ? undefined : NO_LEAVES;
      const asked = { ...place, leaves };
      if (store.keys.isAtHand(asked)) continue;
      const route = routes.of(store.keys.partitionOf(place.slot));
      for (const peer of (writes ? route.write : route.read).targets) {
        if (!peer.isHealthy) continue;
        if (byPeer.has(peer)) byPeer.get(peer)!.push(asked);
        else byPeer.set(peer, [asked]);
      }
    }
    const asked = new Map<Peer, Promise<unknown>>();
    // one that can't reads them when it needs them
    for (const [peer, list] of byPeer)
      asked.set(
        peer,
        rpc.call(peer, ASK_LOAD, (w) => writePlaces(w, list), ANSWER_MS).catch(() => {}),
      );
    if (asked.size > 0) this.deps.wake();
    return asked;
  }

  private async onLoad(r: ByteReader): Promise<void> {
    const { store } = this.deps;
    const cold: KeyPlace[] = [];
    while (!r.done) {
      const db = store.keys.databases[r.u8()];
      if (db === undefined) throw new TruncatedError();
      const place = store.placeOf(db, r.str());
      if (r.u8() === 0) place.leaves = NO_LEAVES;
      if (!store.keys.isAtHand(place)) cold.push(place);
    }
    if (cold.length > 0) await store.keyCache.load(cold);
  }
}

function writePlaces(w: ByteWriter, places: readonly KeyPlace[]): void {
  for (const { db, key, leaves } of places) {
    w.u8(db.index);
    w.str(key);
    w.u8(leaves === undefined ? 1 : 0);
  }
}
