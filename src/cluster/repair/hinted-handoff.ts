/**
 * Hinted handoff (paper 4.6): which keys an absent owner has missed writes of.
 *
 * A hint is a mark and not a copy: the data is in this node's own store, as a home or as a stand-in. So ten thousand
 * writes of one key are one hint, and the key is delivered as it is then. Hints are in a file of their own, are read
 * when the owner is back, and are dropped when it has the key on disk. A hint that a crash has lost does no harm: the
 * trees find what the owner misses, and a stand-in's keys are handed over as strays.
 */

import { CATCHING_UP, type Task } from '../../background/task.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { Clock, Timer, Timers } from '../../ports/clock.ts';
import type { Engine, HintRow } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { StateTransfer } from '../replication/state-transfer.ts';

/** Most hints for one owner. Beyond it only the trees know what the owner has missed. */
export const MAX_HINTS = 1_000_000;
const FLUSH_MS = 50;
/** Hints that may be under way to one owner. */
const WINDOW = 2048;
const RETRY_MS = 500;

interface Owner {
  keys: Map<string, KeyPlace>;
  /**
   * What is being delivered, with the number of its delivery: the outcome of an earlier delivery says nothing about a
   * later one.
   */
  underWay: Map<string, number>;
  hasOverflowed: boolean;
  retryAt: number;
}

export class HintedHandoff {
  private readonly owners = new Map<string, Owner>();
  private toPut: HintRow[] = [];
  private toDrop: HintRow[] = [];
  private timer: Timer | null = null;
  private writing: Promise<void> | null = null;
  private deliveries = 0;
  private readonly store: Store;
  private readonly engine: Engine;
  private readonly peers: Peers;
  private readonly stateTransfer: StateTransfer;
  private readonly task: Task;
  private readonly clock: Clock;
  private readonly timers: Timers;
  private readonly log: Log;
  private readonly isOwner: (id: string) => boolean;
  private readonly limit: number;
  stats = { added: 0, delivered: 0, overflown: 0 };

  constructor(deps: {
    store: Store;
    peers: Peers;
    stateTransfer: StateTransfer;
    clock: Clock;
    timers: Timers;
    log: Log;
    isOwner: (id: string) => boolean;
    /** Most hints for one owner. */
    limit?: number;
  }) {
    this.isOwner = deps.isOwner;
    this.limit = deps.limit ?? MAX_HINTS;
    this.store = deps.store;
    this.engine = deps.store.engine;
    this.peers = deps.peers;
    this.stateTransfer = deps.stateTransfer;
    this.task = deps.store.scheduler.tasks.hints;
    this.task.backlog = () => CATCHING_UP;
    this.clock = deps.clock;
    this.timers = deps.timers;
    this.log = deps.log;
  }

  /** Reads what an earlier session has left. */
  async start(): Promise<void> {
    for (const row of await this.engine.readHints()) {
      const db = this.store.keys.databases[row.db];
      if (db !== undefined) this.ownerOf(row.owner).keys.set(`${row.db}:${row.key}`, this.store.placeOf(db, row.key));
    }
    this.timer = this.timers.every(FLUSH_MS, () => void this.flush());
  }

  async stop(): Promise<void> {
    this.timer?.cancel();
    await this.writing;
    await this.flush();
  }

  get count(): number {
    let n = 0;
    for (const o of this.owners.values()) n += o.keys.size;
    return n;
  }

  /** Hints waiting, by owner. */
  byOwner(): Map<string, number> {
    return new Map([...this.owners].filter(([, o]) => o.keys.size > 0).map(([id, o]) => [id, o.keys.size]));
  }

  has(db: number, key: string): boolean {
    const name = `${db}:${key}`;
    for (const o of this.owners.values()) if (o.keys.has(name)) return true;
    return false;
  }

  /** Owners that have missed this key. */
  ownersOf(db: number, key: string): string[] {
    const name = `${db}:${key}`;
    return [...this.owners].filter(([, o]) => o.keys.has(name)).map(([id]) => id);
  }

  hasPartition(p: number): boolean {
    for (const o of this.owners.values())
      for (const place of o.keys.values()) if (this.store.keys.partitionOf(place.slot) === p) return true;
    return false;
  }

  private ownerOf(id: string): Owner {
    let o = this.owners.get(id);
    if (o === undefined) {
      o = { keys: new Map(), underWay: new Map(), hasOverflowed: false, retryAt: 0 };
      this.owners.set(id, o);
    }
    return o;
  }

  add(owner: string, place: KeyPlace): void {
    if (owner === this.peers.self) return;
    const o = this.ownerOf(owner);
    const name = `${place.db.index}:${place.key}`;
    // written again while it is being delivered: it must be sent once more
    o.underWay.delete(name);
    if (o.keys.has(name)) return;
    if (o.keys.size >= this.limit) {
      if (!o.hasOverflowed)
        this.log.warn({ owner: owner.slice(0, 8) }, 'too many hints for a node; the trees will find the rest');
      o.hasOverflowed = true;
      this.stats.overflown++;
      return;
    }
    o.keys.set(name, place);
    this.stats.added++;
    this.toPut.push({ owner, db: place.db.index, key: place.key });
  }

  /** The owner is no longer a member. */
  forgetOwner(owner: string): void {
    const o = this.owners.get(owner);
    if (o === undefined) return;
    for (const place of o.keys.values()) this.toDrop.push({ owner, db: place.db.index, key: place.key });
    this.owners.delete(owner);
    // outcomes of its deliveries don't apply to a later owner of that name
    o.keys.clear();
    o.underWay.clear();
  }

  private flush(): Promise<void> {
    if (this.writing !== null || (this.toPut.length === 0 && this.toDrop.length === 0)) return Promise.resolve();
    this.writing = this.write().finally(() => {
      this.writing = null;
    });
    return this.writing;
  }

  private async write(): Promise<void> {
    const { toDrop } = this;
    // what was delivered before it was written to disk needs no row, and nobody would ever drop that row
    const toPut = this.toPut.filter((h) => this.owners.get(h.owner)?.keys.has(`${h.db}:${h.key}`));
    this.toPut = [];
    this.toDrop = [];
    try {
      // in this order, so that a key that is hinted again after its delivery keeps its row
      if (toDrop.length > 0) await this.engine.dropHints(toDrop);
      if (toPut.length > 0) await this.engine.putHints(toPut);
    } catch (error) {
      this.log.warn({ error: String(error) }, 'hints could not be written; they are in memory');
    }
  }

  /** Delivers what can be delivered. Called regularly, and when a peer is back. */
  deliver(now: number): void {
    for (const [id, o] of [...this.owners]) {
      if (o.keys.size === 0 || now < o.retryAt) continue;
      if (!this.isOwner(id)) {
        // no longer a member: the nodes that took its place get their keys in other ways
        this.forgetOwner(id);
        continue;
      }
      const peer = this.peers.byId.get(id);
      if (peer === undefined || !peer.isHealthy) continue;
      this.deliverTo(peer, o, now);
    }
  }

  private deliverTo(peer: Peer, o: Owner, now: number): void {
    const window = this.task.pieceOf(WINDOW);
    for (const [name, place] of o.keys) {
      if (o.underWay.size >= window) break;
      if (o.underWay.has(name)) continue;
      const delivery = ++this.deliveries;
      o.underWay.set(name, delivery);
      this.stateTransfer.send(peer, place, {
        durable: !breaks.dropsUnsynced,
        task: this.task,
        done: (ok) => {
          const current = o.underWay.get(name) === delivery;
          if (current) o.underWay.delete(name);
          if (!ok) {
            o.retryAt = now + RETRY_MS;
            return;
          }
          if (!current) return;
          this.stats.delivered++;
          if (o.keys.delete(name)) this.toDrop.push({ owner: peer.id, db: place.db.index, key: place.key });
          if (o.underWay.size === 0 && window < WINDOW) this.deliver(this.clock.monotonic());
        },
      });
    }
  }
}
