/**
 * Hinted handoff (Dynamo paper, 4.6): records which keys were written while one of their replicas (the hint's *owner*)
 * was unreachable, and delivers those keys when that replica is healthy again.
 *
 * A hint holds only the key's name. The value is in this node's own store, because this node is a replica or a fallback
 * node for the key. So many writes to one key make one hint, and delivery sends the key's latest state. Hints are saved
 * in a file of their own, and a hint is deleted once its owner has the key on disk.
 *
 * Losing a hint in a crash is harmless. Anti-entropy finds what the owner lacks, and `stray-handoff.ts` delivers the
 * keys that a fallback node holds.
 */

import { CATCHING_UP, type Task } from '../../background/task.ts';
import { assert } from '../../base/assert.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import type { BasicPorts, Timer } from '../../ports/clock.ts';
import type { HintRow } from '../../ports/engine.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { StateTransfer } from '../replication/state-transfer.ts';

/** The maximum number of hints for one node. Further writes that the node misses are left to anti-entropy. */
export const MAX_HINTS = tunable('hints-per-node', 1_000_000, 2);
const FLUSH_MS = 50;
/** The maximum number of hinted keys in flight to one node. */
const WINDOW = tunable('hints-in-flight', 2048, 4);
const RETRY_MS = 500;

/** The hints for one node that has missed writes, and the state of their delivery. */
class Owner {
  keys = new Map<string, KeyPlace>();
  /**
   * The hinted keys in flight, each with the sequence number of its delivery. The number keeps the acknowledgement of
   * an earlier delivery from deleting the hint of a key that has been written again since.
   */
  underWay = new Map<string, number>();
  hasOverflowed = false;
  retryAt = 0;
}

interface Deps extends Omit<BasicPorts, 'random'> {
  store: Store;
  peers: Peers;
  stateTransfer: StateTransfer;
  isOwner: (id: string) => boolean;
}

export class HintedHandoff {
  private readonly owners = new Map<string, Owner>();
  private toPut: HintRow[] = [];
  private toDrop: HintRow[] = [];
  private timer: Timer | null = null;
  private writing: Promise<void> | null = null;
  private deliveries = 0;
  private readonly deps: Deps;
  private readonly task: Task;
  stats = { added: 0, delivered: 0, overflown: 0 };

  constructor(deps: Deps) {
    this.deps = deps;
    this.task = deps.store.scheduler.tasks.hints;
    this.task.backlog = () => CATCHING_UP;
  }

  /** Loads the hints that were saved before the last restart, and starts saving new ones periodically. */
  async start(): Promise<void> {
    for (const row of await this.deps.store.engine.readHints()) {
      const db = this.deps.store.keys.databases[row.db];
      if (db !== undefined)
        this.ownerOf(row.owner).keys.set(`${row.db}:${row.key}`, this.deps.store.placeOf(db, row.key));
    }
    this.timer = this.deps.timers.every(FLUSH_MS, () => void this.flush());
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

  /** Returns the number of undelivered hints for each node that has any, by node id. */
  byOwner(): Map<string, number> {
    return new Map([...this.owners].filter(([, o]) => o.keys.size > 0).map(([id, o]) => [id, o.keys.size]));
  }

  has(db: number, key: string): boolean {
    const name = `${db}:${key}`;
    for (const o of this.owners.values()) if (o.keys.has(name)) return true;
    return false;
  }

  /** Returns the ids of the nodes for which this key is hinted. */
  ownersOf(db: number, key: string): string[] {
    const name = `${db}:${key}`;
    return [...this.owners].filter(([, o]) => o.keys.has(name)).map(([id]) => id);
  }

  hasPartition(p: number): boolean {
    for (const o of this.owners.values())
      for (const place of o.keys.values()) if (this.deps.store.keys.partitionOf(place.slot) === p) return true;
    return false;
  }

  private ownerOf(id: string): Owner {
    let o = this.owners.get(id);
    if (o === undefined) {
      o = new Owner();
      this.owners.set(id, o);
    }
    return o;
  }

  add(owner: string, place: KeyPlace): void {
    if (owner === this.deps.peers.self) return;
    const o = this.ownerOf(owner);
    const name = `${place.db.index}:${place.key}`;
    // If the key is being delivered, that delivery lacks the new write, so the key must be sent again.
    o.underWay.delete(name);
    if (o.keys.has(name)) return;
    if (MAX_HINTS.isReachedBy(o.keys.size)) {
      if (!o.hasOverflowed)
        this.deps.log.warn(
          { owner: owner.slice(0, 8) },
          'too many hints for a node; anti-entropy will repair the other keys that it misses',
        );
      o.hasOverflowed = true;
      this.stats.overflown++;
      return;
    }
    o.keys.set(name, place);
    this.stats.added++;
    this.toPut.push({ owner, db: place.db.index, key: place.key });
  }

  /** Discards all hints for a node that no longer holds partitions. */
  forgetOwner(owner: string): void {
    const o = this.owners.get(owner);
    if (o === undefined) return;
    for (const place of o.keys.values()) this.toDrop.push({ owner, db: place.db.index, key: place.key });
    this.owners.delete(owner);
    // Deliveries still in flight must not affect the hints that a node with this id may get later.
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
    // Skip hints that were delivered before they could be saved. Nothing would ever delete their rows.
    const toPut = this.toPut.filter((h) => this.owners.get(h.owner)?.keys.has(`${h.db}:${h.key}`));
    this.toPut = [];
    this.toDrop = [];
    try {
      // Delete before inserting, so that a key that was hinted again after its delivery keeps its row.
      if (toDrop.length > 0) await this.deps.store.engine.dropHints(toDrop);
      if (toPut.length > 0) await this.deps.store.engine.putHints(toPut);
    } catch (error) {
      this.deps.log.warn(
        { error: String(error) },
        'hints could not be saved, and are kept in memory only: check the disk',
      );
    }
  }

  /** Sends hinted keys to each of their owners that is healthy. Called periodically, and when a peer recovers. */
  deliver(now: number): void {
    for (const [id, o] of [...this.owners]) {
      if (o.keys.size === 0 || now < o.retryAt) continue;
      if (!this.deps.isOwner(id)) {
        // The node holds no partitions any more. Its successors get the keys by partition transfer or stray handoff.
        this.forgetOwner(id);
        continue;
      }
      const peer = this.deps.peers.byId.get(id);
      if (peer === undefined || !peer.isHealthy) continue;
      this.deliverTo(peer, o, now);
    }
  }

  private deliverTo(peer: Peer, o: Owner, now: number): void {
    const window = this.task.pieceOf(WINDOW.value);
    for (const [name, place] of o.keys) {
      if (WINDOW.countIf(o.underWay.size >= window)) break;
      if (o.underWay.has(name)) continue;
      const delivery = ++this.deliveries;
      o.underWay.set(name, delivery);
      this.deps.stateTransfer.send(peer, place, {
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
          const wasHinted = o.keys.delete(name);
          assert(wasHinted, 'a hint is kept until its delivery is confirmed');
          this.toDrop.push({ owner: peer.id, db: place.db.index, key: place.key });
          if (o.underWay.size === 0 && window < WINDOW.value) this.deliver(this.deps.clock.monotonic());
        },
      });
    }
  }
}
