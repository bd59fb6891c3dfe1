/**
 * FLUSHDB and FLUSHALL.
 *
 * A flush is a floor: everything older is void, also on nodes that are away, as soon as they hear of it. Each node that
 * can be reached also removes what it has written itself since the floor was drawn: it did not know of the flush, and
 * an `APPEND` or `EXPIRE` has built on what is void now.
 */
import { type ByteReader, ByteWriter } from '../base/bytes.ts';
import { ReplyError } from '../base/errors.ts';
import { COUNTS_PER_MS } from '../causality/clock.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { FLOORS } from '../cluster/messages.ts';
import type { Peer } from '../cluster/peers.ts';
import { ASK_FLUSH } from '../cluster/rpc.ts';
import type { Database } from '../store/keyspace.ts';
import type { Store } from '../store/store.ts';

const FLUSH_MS = 2000;
/** A smaller database than this is read in one go, in keys. */
const FEW_KEYS = 10_000;

export class Flushes {
  private readonly store: Store;
  private cluster: Cluster | null = null;

  constructor(store: Store) {
    this.store = store;
  }

  join(cluster: Cluster): void {
    this.cluster = cluster;
    cluster.rpc.on(ASK_FLUSH, (_, r) => this.takeFloors(r, FLUSH_MS));
  }

  /**
   * Voids what these databases hold. In a cluster the promise resolves when all nodes that can be reached have done so.
   */
  flush(databases: readonly Database[]): Promise<void> | null {
    const { keys } = this.store;
    for (const db of databases) keys.whole.flush(db);
    if (this.cluster === null || this.cluster.isAlone) return null;
    const fill = (w: ByteWriter) => this.writeFloors(w, databases);
    const { peers, ring } = this.cluster;
    const others = [...peers.byId.values()].filter((p) => p.isHealthy && ring.isMember(p.id));
    // a node that stands still finds it first when it continues
    for (const peer of peers.byId.values()) if (!others.includes(peer)) this.sayFloors(peer);
    return Promise.all(others.map((peer) => this.askToFlush(peer, fill))).then(
      () => {},
      () => {
        throw new ReplyError('NOREPLICAS a node did not confirm the flush in time; it will follow');
      },
    );
  }

  /** A link may be replaced by another one at that moment; a node without a link follows when it is back. */
  private async askToFlush(peer: Peer, fill: (w: ByteWriter) => void): Promise<void> {
    for (;;) {
      const { link } = peer;
      try {
        await this.cluster!.rpc.call(peer, ASK_FLUSH, fill, FLUSH_MS);
        return;
      } catch (error) {
        if (peer.link === link) throw error;
        if (peer.link === null) return;
      }
    }
  }

  private writeFloors(w: ByteWriter, databases: readonly Database[]): void {
    const list = databases.filter((db) => db.floor > 0);
    w.varint(list.length);
    for (const db of list) {
      w.u8(db.index);
      w.u53(db.floor);
    }
  }

  /** Tells a peer that is back what has been flushed meanwhile. */
  sayFloors(peer: Peer): void {
    const w = new ByteWriter(64);
    this.writeFloors(w, this.store.keys.databases);
    peer.link?.send(FLOORS, w.buf, 0, w.pos);
  }

  /**
   * Takes floors from another node.
   * @param waitsMs how long the other node waits for this one: what this node has written by then is removed as well
   */
  async takeFloors(r: ByteReader, waitsMs = 0): Promise<void> {
    const { keys, residency } = this.store;
    const floors: [db: Database | undefined, floor: number][] = [];
    for (let n = r.varint(); n > 0; n--) floors.push([keys.databases[r.u8()], r.u53()]);
    // of this node's own clock, and not of stamps that it hears of here
    const ahead = keys.clock.ahead();
    // what is written from now on comes later, even if the floor has to wait for rows and is ahead of the time
    for (const [, floor] of floors) keys.clock.observe(floor);
    for (const [db, floor] of floors) {
      if (db === undefined || db.floor >= floor) continue;
      // what is newer than the floor must be in memory, because all rows go
      if (db.keys < FEW_KEYS) await residency.loadPartitions(db, 0, db.shards.length);
      for (let p = 0; p < db.shards.length; p++) if (!db.shards[p].complete) await residency.loadPartition(db, p);
      if (db.floor >= floor) continue;
      const until = waitsMs === 0 ? 0 : floor + waitsMs * COUNTS_PER_MS + ahead;
      keys.whole.flushBelow(db, floor, until);
    }
  }
}
