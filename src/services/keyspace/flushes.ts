/**
 * Implements FLUSHDB and FLUSHALL across the cluster.
 *
 * A flush raises the database's *flush floor*, a timestamp up to which all writes count as deleted. A node that is
 * unreachable applies the flush as soon as it receives the new floor. Each reachable node also removes the writes that
 * it has made itself between the floor's timestamp and its arrival, because a command such as `APPEND` or `EXPIRE` may
 * have built on flushed data.
 *
 * Only a member may flush, and every node logs which client requested the flush. Flush floors are not carried over when
 * one cluster merges into another (`cluster/membership/cluster-merge.ts`).
 */

import type { Output } from '../../base/codec.ts';
import { FLUSH_UNCONFIRMED } from '../../base/errors.ts';
import { Turns } from '../../base/turns.ts';
import { COUNTS_PER_MS } from '../../causality/clock.ts';
import { FLOORS, sendMessage } from '../../cluster/bus/messages.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { ASK_FLUSH } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { isWriteQuorum } from '../../cluster/replication/all-partitions.ts';
import type { Log } from '../../ports/log.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { History } from '../stats/history.ts';

type ClusterView = Pick<
  Cluster,
  'messages' | 'status' | 'peers' | 'rpc' | 'membership' | 'ring' | 'routes' | 'startupGate' | 'otherSites'
>;

const FLUSH_MS = 2000;

type Floors = Output<typeof FLOORS.payload>;

export class Flushes {
  private readonly store: Store;
  private readonly cluster: ClusterView | null;
  private readonly log: Log;
  private readonly history: History;
  /** The client that requested the latest flush known to this process. */
  private askedBy = '';
  /** Changes of the flush floors run one at a time. */
  private readonly turns = new Turns();

  constructor(store: Store, log: Log, history: History, cluster: ClusterView | null) {
    this.store = store;
    this.log = log;
    this.history = history;
    this.cluster = cluster;
    if (cluster === null) return;
    const { messages, membership, startupGate } = cluster;
    messages.on(FLOORS, (peer, floors) => {
      // A starting node must apply the flushes that it has missed before it serves clients.
      if (membership.hasMember(peer.id))
        startupGate.waitFor(messages.logFailure(FLOORS.kind, this.onFloors(peer.id, floors)));
    });
    cluster.rpc.on(ASK_FLUSH, async (peer, floors) => {
      await this.onFloors(peer.id, floors, FLUSH_MS);
      // The response counts as a copy.
      if (store.journal.policy === 'always') await store.journal.flush();
    });
  }

  /**
   * Flushes the databases. In a cluster it returns a promise that resolves when all reachable nodes have flushed,
   * and that rejects if these are too few for `write-min-nodes`.
   * @param by the client that requested the flush
   */
  flush(databases: readonly Database[], by: string): Promise<void> | null {
    const { keys } = this.store;
    const held = databases.reduce((n, db) => n + db.keys, 0);
    for (const db of databases) keys.wholeDatabases.flush(db);
    this.askedBy = `${by}, at node ${this.store.identity.nodeId.slice(0, 8)}`;
    this.logFlush(databases, held);
    this.cluster?.otherSites.onOwnFlush(keys.databases.map((db) => (databases.includes(db) ? db.floor : 0)));
    if (this.cluster === null || this.cluster.status.isAlone) return null;
    // The reply needs no peer, because unreachable ones are not waited for.
    this.store.journal.requireStore();
    const { peers, ring } = this.cluster;
    const others = [...peers.byId.values()].filter((p) => p.isHealthy && ring.isMember(p.id));
    // A stalled peer is sent the floors too, so that it finds them waiting on its link when it resumes.
    for (const peer of peers.byId.values()) if (!others.includes(peer)) this.sendFloors(peer);
    return Promise.all(others.map((peer) => this.askToFlush(peer, databases))).then(
      (confirmed) => {
        if (!isWriteQuorum(this.cluster!, new Set(others.flatMap(({ id }, i) => (confirmed[i] ? id : [])))))
          throw FLUSH_UNCONFIRMED;
      },
      () => {
        throw FLUSH_UNCONFIRMED;
      },
    );
  }

  private logFlush(databases: readonly Database[], keys: number, isLate = false): void {
    if (databases.length === 0) return;
    this.log.info({ databases: databases.map((db) => db.index), keys, by: this.askedBy }, 'databases are flushed');
    const numbers = databases.map((db) => this.store.keys.databasesByNumber.indexOf(db));
    const which =
      numbers.length === this.store.keys.databases.length ? 'all databases' : `database ${numbers.join(', ')}`;
    this.history.note('flushed', `${isLate ? 'catching up with a ' : ''}flush of ${which} by ${this.askedBy}`);
  }

  /**
   * Sends the flush to a peer, and repeats it if the link was replaced meanwhile. A peer that has lost its link gets
   * the flush when it is reachable again. Resolves with true if the peer has confirmed the flush.
   */
  private async askToFlush(peer: Peer, databases: readonly Database[]): Promise<boolean> {
    for (;;) {
      const { link } = peer;
      try {
        await this.cluster!.rpc.call(peer, ASK_FLUSH, this.floorsOf(databases), FLUSH_MS);
        return true;
      } catch (error) {
        if (peer.link === link) throw error;
        if (peer.link === null) return false;
      }
    }
  }

  private floorsOf(databases: readonly Database[]): Floors {
    return { databases: databases.filter((db) => db.floor > 0), by: this.askedBy };
  }

  /** Sends all flush floors to a peer that may have missed a flush. */
  sendFloors(peer: Peer): void {
    sendMessage(peer.link, FLOORS, this.floorsOf(this.store.keys.databases));
  }

  /**
   * Applies the flush floors in a peer's message.
   * @param waitsMs how long the peer waits for this node. This node's own writes up to this long after the floor are
   *   removed too
   */
  onFloors(from: string, message: Floors, waitsMs = 0): Promise<void> {
    const floors: number[] = [];
    for (const { index, floor } of message.databases) floors[index] = floor;
    const by = message.by || `a member, as node ${from.slice(0, 8)} tells`;
    return this.adoptFloors(floors, by, waitsMs, this.cluster?.peers.get(from));
  }

  /** Raises this node's flush floors to `floors`, which is indexed by database, unless a forgotten site has set one. */
  adoptFloors(floors: readonly number[], by: string, waitsMs = 0, from?: Peer): Promise<void> {
    if (this.cluster?.otherSites.barsFloors(floors, from)) return Promise.resolve();
    const { clock } = this.store.keys;
    // The margin is computed first, so that it depends on this node's own clock and not on the received floors.
    const margin = waitsMs === 0 ? 0 : waitsMs * COUNTS_PER_MS + clock.countsAhead();
    // Advance the clock now, so that later writes survive the flush even if the floor is in the future and has to wait
    // for rows to load.
    for (const floor of floors) clock.pass(floor ?? 0);
    if (this.store.keys.lock.move !== null && !this.store.keys.databases.some((db) => floors[db.index] > db.floor))
      return Promise.resolve();
    return this.changeFloors(() => this.raiseFloors(floors, by, margin));
  }

  /**
   * Applies the floors in `first`, removes all flush floors, and resolves with their former values. A merge of clusters
   * needs this (`cluster/membership/cluster-merge.ts`).
   */
  liftFloors(first: readonly number[] = []): Promise<number[]> {
    return this.changeFloors(async () => {
      await this.raiseFloors(first, 'a member, while this node was unreachable', 0);
      const floors = this.store.keys.databases.map((db) => db.floor);
      await this.store.liftFloors();
      return floors;
    });
  }

  private changeFloors<T>(work: () => Promise<T>): Promise<T> {
    // A flush needs the keys that survive it in memory, which keys can't be while their rows move.
    return this.turns.run(() => this.store.regrouper.whileSteady(work));
  }

  /**
   * Raises the flush floors, and deletes the data below them.
   * @param margin this node's own writes are deleted too if their timestamps exceed the floor by at most this much
   */
  private async raiseFloors(floors: readonly number[], by: string, margin: number): Promise<void> {
    const { keys, keyCache } = this.store;
    const flushed: Database[] = [];
    let removed = 0;
    for (const db of keys.databases) {
      const floor = floors[db.index] ?? 0;
      if (db.floor >= floor) continue;
      await keyCache.partitions.loadAbove(db, floor);
      if (db.floor >= floor) continue;
      removed += db.keys;
      keys.wholeDatabases.flushBelow(db, floor, margin === 0 ? 0 : floor + margin);
      removed -= db.keys;
      flushed.push(db);
      this.askedBy = by;
    }
    this.logFlush(flushed, removed, margin === 0);
  }
}
