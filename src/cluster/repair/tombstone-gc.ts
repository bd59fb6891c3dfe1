/**
 * Reaping: removes tombstones that are no longer needed.
 *
 * Tombstones go in rounds. The coordinator of a partition names its old ones to every member, and to every node that
 * has left and may still have something to hand over. Each must promise that it holds nothing that could bring these
 * keys back: no hint, no old unacknowledged frame, no state under way, and no other version of the key. Each key is
 * decided by itself, so writes to other keys hold nothing up. A home that misses the end of a round keeps its tombstone
 * and gives it back to the others, and the next round removes it again. Other sites are asked too
 * (`sites/site-tombstones`).
 */

import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { hlcOfMs } from '../../causality/clock.ts';
import type { Keyspace } from '../../store/keyspace/keyspace.ts';
import type { Store } from '../../store/store.ts';
import { type Tombstone, Tombstones } from '../../store/tombstones.ts';
import type { Peers } from '../bus/peers.ts';
import { ASK_TOMBSTONES, DROP_TOMBSTONES } from '../bus/rpc.ts';
import type { Ring } from '../membership/ring-state.ts';
import { CALL_MS, type RepairDeps, type RepairStats } from './deps.ts';
import type { Tenure } from './tenure.ts';
import type { Throttle } from './throttle.ts';

/** Parts in which all partitions are looked at. */
export const REAP_PARTS = 64;
/** A younger tombstone is left alone, in ms. */
export const REAP_AGE_MS = 20_000;
/** Most partitions for which one part asks all members. */
const REAP_ASKS = 32;
/** Most tombstones in one question. */
const ROUND_KEYS = 2048;

export class TombstoneGc {
  private cursor = 0;
  private readonly deps: RepairDeps;
  private readonly keys: Keyspace;
  private readonly peers: Peers;
  private readonly ring: Ring;
  private readonly throttle: Throttle;
  private readonly tenure: Tenure;
  private readonly tombstones: Tombstones;
  private readonly stats: RepairStats;

  constructor(deps: RepairDeps, tenure: Tenure, stats: RepairStats) {
    this.deps = deps;
    this.keys = deps.store.keys;
    this.peers = deps.peers;
    this.ring = deps.ring;
    this.throttle = deps.throttle;
    this.tenure = tenure;
    this.stats = stats;
    this.tombstones = new Tombstones(deps.store);
    deps.rpc.on(ASK_TOMBSTONES, async (_, r, w) => {
      const { p, list } = this.readQuestion(r);
      for (const isFree of await this.vouchFor(p, list)) w.u8(isFree ? 1 : 0);
    });
    deps.rpc.on(DROP_TOMBSTONES, (_, r) => this.drop(this.readQuestion(r).list));
  }

  /** Looks at the next part of all partitions. */
  async collectNext(): Promise<void> {
    const q = this.ring.partitions;
    const part = Math.ceil(q / REAP_PARTS);
    const horizon = hlcOfMs(this.deps.clock.now() - REAP_AGE_MS);
    let asks = 0;
    for (let i = 0; i < part && asks < REAP_ASKS && this.holdersToAsk() !== null; i++) {
      const p = this.cursor++ % q;
      await this.throttle.runPiece(async () => {
        if (!this.tenure.has(p) || !this.deps.coordinates(p) || !this.deps.otherSites().leads(p)) return;
        const found = await this.tombstones.listUpTo(p, horizon);
        if (found.length > 0) asks++;
        for (let at = 0; at < found.length; at += ROUND_KEYS)
          await this.collectPartition(p, found.slice(at, at + ROUND_KEYS));
      });
    }
  }

  /** All other members, and the nodes that have left and are still there; null while any of them is not healthy. */
  private holdersToAsk(): string[] | null {
    const members = this.ring.members.filter((id) => id !== this.peers.self);
    const all = [...members, ...this.deps.outsiders()];
    return all.every((id) => this.peers.isHealthy(id)) ? all : null;
  }

  private async collectPartition(p: number, list: readonly Tombstone[]): Promise<void> {
    if (this.holdersToAsk() === null || this.deps.hasWork(p)) return;
    const sites = this.deps.otherSites();
    const [{ epoch }, { listHash }] = [this.ring, sites];
    const [here, elsewhere] = await Promise.all([this.askMembers(p, list), sites.askTombstones(p, list)]);
    const free = list.filter((x, i) => here[i] && elsewhere[i] && this.tombstones.hashOf(x) === x.hash);
    if (free.length === 0 || epoch !== this.ring.epoch || listHash !== sites.listHash) return;
    sites.dropTombstones(p, free);
    await this.dropAtHomes(p, free);
  }

  /** For each tombstone: is there nothing in this cluster that could bring its key back? */
  async askMembers(p: number, list: readonly Tombstone[]): Promise<boolean[]> {
    // everybody at this time must be asked
    const holders = this.holdersToAsk();
    if (holders === null) return list.map(() => false);
    const { epoch } = this.ring;
    const answers = await Promise.all([
      this.vouchFor(p, list),
      ...holders.map((id) => this.ask(id, ASK_TOMBSTONES, p, list).then((r) => list.map(() => r.u8() === 1))),
    ]);
    return list.map((_, i) => epoch === this.ring.epoch && answers.every((answer) => answer[i]));
  }

  /** In one step, so that the next write of such a key finds all homes alike. */
  async dropAtHomes(p: number, list: readonly Tombstone[]): Promise<void> {
    const others = this.ring.homes(p).filter((id) => id !== this.peers.self);
    const told = others.map((id) => this.ask(id, DROP_TOMBSTONES, p, list));
    this.drop(list);
    await Promise.allSettled(told);
  }

  private ask(id: string, what: number, p: number, list: readonly Tombstone[]): Promise<ByteReader> {
    return this.deps.rpc.call(this.peers.get(id), what, (w) => this.writeQuestion(w, p, list), CALL_MS);
  }

  /** For each tombstone: is there nothing here that could bring its key back, even after a crash? */
  private async vouchFor(p: number, list: readonly Tombstone[]): Promise<boolean[]> {
    const { journal, keyCache } = this.deps.store;
    await keyCache.load([...list]);
    if (this.deps.hasWork(p)) return list.map(() => false);
    const isHome = this.ring.homes(p).includes(this.peers.self);
    const free = list.map((x) => breaks.reapsDespiteCopies || this.tombstones.hashOf(x) === (isHome ? x.hash : 0));
    await journal.flush();
    await journal.sync(true);
    return free;
  }

  private drop(list: readonly Tombstone[]): void {
    for (const x of list) if (this.tombstones.drop(x)) this.stats.reaped++;
  }

  private writeQuestion(w: ByteWriter, p: number, list: readonly Tombstone[]): void {
    w.varint(p);
    w.varint(this.ring.name.version);
    w.u53(this.ring.name.hash);
    writeTombstones(w, list);
  }

  /** Reads a question. Throws if it was asked under another layout. */
  private readQuestion(r: ByteReader): { p: number; list: Tombstone[] } {
    const p = r.varint();
    if (r.varint() !== this.ring.name.version || r.u53() !== this.ring.name.hash || p >= this.keys.partitions)
      throw new Error('the layouts differ');
    return { p, list: readTombstones(r, this.deps.store) };
  }
}

export function writeTombstones(w: ByteWriter, list: readonly Tombstone[]): void {
  for (const { db, key, hash } of list) {
    w.u8(db.index);
    w.str(key);
    w.u53(hash);
  }
}

export function readTombstones(r: ByteReader, store: Store): Tombstone[] {
  const list: Tombstone[] = [];
  while (!r.done) list.push({ ...store.placeOf(store.keys.databases[r.u8()], r.str()), hash: r.u53() });
  return list;
}
