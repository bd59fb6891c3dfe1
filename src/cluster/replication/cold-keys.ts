/**
 * Keys on disk that a coordinator is about to use. A replica takes frames in order, so while it reads a key for one
 * operation, all behind that wait too (`receiver`). Therefore the replicas are asked to read a slow key at the same
 * time as this node, before anything is sent, and only those wait who need that key.
 */
import { type ByteReader, type ByteWriter, TruncatedError } from '../../base/bytes.ts';
import type { Clock, Timers } from '../../ports/clock.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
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
      if (store.keys.isResident(place.db, place.key, place.slot)) continue;
      const route = routes.of(store.keys.partitionOf(place.slot));
      for (const peer of (writes ? route.write : route.read).targets) {
        if (!peer.isHealthy) continue;
        if (byPeer.has(peer)) byPeer.get(peer)!.push(place);
        else byPeer.set(peer, [place]);
      }
    }
    const asked = new Map<Peer, Promise<unknown>>();
    // one that can't, or whose release does not know the question, reads them when it needs them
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
      if (!store.keys.isResident(db, place.key, place.slot)) cold.push(place);
    }
    if (cold.length > 0) await store.keyCache.load(cold);
  }
}

function writePlaces(w: ByteWriter, places: readonly KeyPlace[]): void {
  for (const { db, key } of places) {
    w.u8(db.index);
    w.str(key);
  }
}
