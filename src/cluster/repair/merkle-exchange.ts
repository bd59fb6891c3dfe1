/**
 * Runs Merkle tree comparisons with peers (Dynamo paper, 4.7). One RPC compares the roots of many partitions. An
 * *exchange* then descends the tree of a single partition and repairs the keys that differ.
 *
 * `Exchange` (`merkle/diff`) is the algorithm that finds those keys. This file sends its messages, reads the keys that
 * it needs, and repairs both sides: a key that the peer lacks is sent, and any other is fetched and merged. An exchange
 * succeeds only when both sides have received what they lacked.
 */

import { assert } from '../../base/assert.ts';
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { bytesFor, type Output } from '../../base/codec.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import { KeyState } from '../../crdt/state/state.ts';
import { Exchange, type ExchangeEffect } from '../../merkle/diff.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { EXCHANGE } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';
import { ASK_ROOTS } from '../bus/rpc-types.ts';
import { bytesOf, type Delta } from '../replication/delta.ts';
import { CALL_MS, type RepairDeps, type RepairStats } from './deps.ts';

export interface ExchangeDeps
  extends Pick<RepairDeps, 'store' | 'trees' | 'clock' | 'rpc' | 'stateTransfer' | 'fetcher'> {
  /** Called for a key of which the peer had newer state. The key's repair waits for the returned promise, if any. */
  passOn?: (place: KeyPlace) => Promise<unknown> | undefined;
  /**
   * Returns true if this node may lack the partition's data. It then reports another root and refuses exchanges,
   * so that no peer concludes from a comparison that its own copy is complete.
   */
  isWithheld?: (p: number) => boolean;
  /** True if roots are reported only when the journal has their writes, because the peer takes them as a receipt. */
  showsOnlyStored?: boolean;
}

interface Limits {
  callMs: number;
  /** An exchange is aborted after this many ms without progress. */
  comparisonMs: number;
}

const WITHIN_A_CLUSTER: Limits = { callMs: CALL_MS, comparisonMs: 8_000 };
/** The most keys that are fetched concurrently, and the most bytes, judging by the keys that were fetched last. */
const MAX_FETCHES = tunable('repair-fetches', 2048, 1);
const FETCH_BYTES = tunable('repair-fetch-bytes', 16 * 1024 * 1024, 64);
/** The window of concurrent fetches starts at this size, because the sizes of the keys are not known yet. */
const FIRST_FETCHES = 4;
/** The timeout of a partition's exchanges grows at most this many times. */
const MAX_TIMEOUTS = 15;

/**
 * The first byte of an EXCHANGE frame identifies the initiator of the exchange: YOURS is the frame's receiver, and MINE
 * is its sender. YOURS_FAILED is like YOURS, and also reports that the sender could not do its part.
 */
const YOURS = 0;
const MINE = 1;
const YOURS_FAILED = 2;

interface Comparison {
  peer: Peer;
  p: number;
  id: number;
  isMine: boolean;
  exchange: Exchange;
  /** The number of key repairs in flight. */
  openRepairs: number;
  isOver: boolean;
  isPeerOver: boolean;
  /** True if the repair of a key has failed on either node. */
  hasFailed: boolean;
  at: number;
  chain: Promise<void>;
  resolve: ((isComplete: boolean) => void) | null;
  reject: ((e: Error) => void) | null;
}

export class MerkleExchange {
  private readonly comparisons = new Map<string, Comparison>();
  /**
   * How often each partition's exchanges have timed out since the last one that finished. Each time lengthens the
   * timeout, because a scan of large values may take long, and a retry would only begin it again.
   */
  private readonly timeouts = new Map<number, number>();
  private lastComparison = 0;
  private fetches = 0;
  private fetchWindow = FIRST_FETCHES;
  private readonly waitingFetches: (() => void)[] = [];
  private readonly limits: Limits;
  private readonly deps: ExchangeDeps;
  private readonly stats: RepairStats;

  constructor(deps: ExchangeDeps, stats: RepairStats, limits = WITHIN_A_CLUSTER) {
    this.limits = limits;
    this.deps = deps;
    this.stats = stats;
    deps.rpc.onByHand(ASK_ROOTS, (peer, r, w) => this.onAskRoots(peer, r, w));
  }

  get isBusy(): boolean {
    return this.comparisons.size > 0;
  }

  // ------------------------------------------------------------------ roots

  /** Returns the partitions in `list` whose Merkle roots differ at the peer, or that the peer cannot compare yet. */
  async compareRoots(peer: Peer, list: readonly number[]): Promise<Set<number>> {
    if (list.length === 0) return new Set();
    await this.deps.trees.refreshAll();
    const differ = await this.deps.rpc.call(
      peer,
      ASK_ROOTS,
      (w) => {
        w.varint(list.length);
        for (const p of list) {
          w.varint(p);
          w.u53(this.deps.trees.tree(p).root());
        }
        this.stats.bytes += w.pos;
      },
      this.limits.callMs,
    );
    return new Set(differ);
  }

  private mayShow(p: number): boolean {
    return p < this.deps.store.keys.partitions && this.deps.trees.isReady(p) && !this.deps.isWithheld?.(p);
  }

  private async onAskRoots(_peer: Peer, r: ByteReader, w: ByteWriter): Promise<void> {
    await this.deps.trees.refreshAll();
    const differ: number[] = [];
    for (let n = r.varint(); n > 0; n--) {
      const p = r.varint();
      const root = r.u53();
      if (!this.mayShow(p) || this.deps.trees.tree(p).root() !== root) differ.push(p);
    }
    if (this.deps.showsOnlyStored) await this.deps.store.journal.flush();
    ASK_ROOTS.answer.write(w, differ);
    this.stats.bytes += w.pos;
  }

  // ------------------------------------------------------------------ exchanges

  /**
   * Compares one partition with one peer and repairs both sides. Resolves with true when both have what they lacked,
   * and with false if some keys could not be repaired.
   */
  async exchange(peer: Peer, p: number): Promise<boolean> {
    await this.deps.trees.refreshAll();
    if (!this.deps.trees.isReady(p)) throw new Error("the partition's Merkle tree is not built yet");
    this.stats.exchanges++;
    const s = this.comparison(peer, p, ++this.lastComparison, true);
    return new Promise((resolve, reject) => {
      s.resolve = resolve;
      s.reject = reject;
      this.process(s, s.exchange.start()).catch((e) => this.end(s, String(e)));
    });
  }

  private comparison(peer: Peer, p: number, id: number, mine: boolean): Comparison {
    const s: Comparison = {
      peer,
      p,
      id,
      isMine: mine,
      exchange: new Exchange(this.deps.trees.tree(p)),
      openRepairs: 0,
      isOver: false,
      isPeerOver: false,
      hasFailed: false,
      at: this.deps.clock.monotonic(),
      chain: Promise.resolve(),
      resolve: null,
      reject: null,
    };
    this.comparisons.set(`${mine ? 'm' : 't'}:${peer.id}:${id}`, s);
    return s;
  }

  /**
   * Handles an EXCHANGE frame. An empty step means that the peer has finished its repairs or has given up.
   */
  onExchange(peer: Peer, { whose, id, p, step: bytes }: Output<typeof EXCHANGE.payload>): void {
    const theirs = whose === MINE;
    const name = `${theirs ? 't' : 'm'}:${peer.id}:${id}`;
    let s = this.comparisons.get(name);
    if (s === undefined) {
      if (!theirs || bytes.length === 0) return;
      if (!this.mayShow(p)) {
        this.sendMessage(peer, YOURS_FAILED, id, p, Buffer.alloc(0));
        return;
      }
      s = this.comparison(peer, p, id, false);
    }
    s.at = this.deps.clock.monotonic();
    const comparison = s;
    if (bytes.length === 0) {
      // Handle the peer's final frame after all its earlier ones. If this node initiated the exchange and is still
      // comparing at that point, the peer could not take part.
      s.chain = s.chain.then(() => {
        comparison.isPeerOver = true;
        comparison.hasFailed ||= whose === YOURS_FAILED;
        if (comparison.isMine && !comparison.isOver)
          this.end(comparison, 'the peer is not ready to compare this partition');
        else this.finishIfOver(comparison);
      });
      return;
    }
    s.chain = s.chain.then(async () => {
      try {
        await this.deps.trees.refreshAll();
        await this.process(comparison, comparison.exchange.receive(bytes));
      } catch (error) {
        if (!comparison.isMine) this.sendMessage(peer, YOURS_FAILED, id, p, Buffer.alloc(0));
        this.end(comparison, String(error));
      }
    });
  }

  private sendMessage(peer: Peer, whose: number, id: number, p: number, bytes: Buffer): void {
    const frame = bytesFor(EXCHANGE.payload, { whose, id, p, step: bytes });
    this.stats.bytes += frame.length;
    peer.link?.send(EXCHANGE.kind, frame, 0, frame.length);
  }

  private async process(s: Comparison, effects: ExchangeEffect[]): Promise<void> {
    for (const e of effects) {
      if (e.kind === 'send') this.sendMessage(s.peer, s.isMine ? MINE : YOURS, s.id, s.p, e.bytes);
      else if (e.kind === 'difference') this.repairKey(s, e.what, e.db, e.key);
      else if (e.kind === 'scan') {
        const rows = await this.deps.trees.scan(s.p, e.first, e.end);
        if (!this.comparisons.has(`${s.isMine ? 'm' : 't'}:${s.peer.id}:${s.id}`)) return;
        s.at = this.deps.clock.monotonic();
        await this.process(s, s.exchange.onRowsScanned(rows));
      } else {
        s.isOver = true;
        this.finishIfOver(s);
      }
    }
  }

  private repairKey(s: Comparison, what: string, dbIndex: number, key: string): void {
    this.stats.differences++;
    const db = this.deps.store.keys.databases[dbIndex];
    if (db === undefined) return;
    const place = this.deps.store.placeOf(db, key);
    s.openRepairs++;
    const done = (ok: boolean) => {
      assert(s.openRepairs > 0, 'the repair of a key ends once');
      s.hasFailed ||= !ok;
      s.at = this.deps.clock.monotonic();
      s.openRepairs--;
      this.stats.keys++;
      this.finishIfOver(s);
    };
    if (what === 'missing-there') {
      this.deps.stateTransfer.send(s.peer, place, { done });
      return;
    }
    if (what !== 'damaged' && this.deps.store.journal.failure !== null) {
      // The journal cannot be written, for example because the disk is full. So this node fetches nothing, just as it
      // refuses replicated writes. It still sends its own state to the peer.
      if (what === 'missing-here') done(false);
      else this.deps.stateTransfer.send(s.peer, place, { done: () => done(false) });
      return;
    }
    if (what === 'damaged') this.stats.damaged++;
    void this.pull(s.peer, place, what === 'damaged').then(done, () => done(false));
  }

  /** Fetches and merges the peer's state of a key, and sends back what the peer lacks. Returns false on failure. */
  private async pull(peer: Peer, place: KeyPlace, damaged: boolean): Promise<boolean> {
    const { fetcher, stateTransfer, passOn } = this.deps;
    if (this.fetches >= MAX_FETCHES.cap(this.fetchWindow))
      await new Promise<void>((turn) => this.waitingFetches.push(turn));
    else this.fetches++;
    let theirs: Delta | null = null;
    try {
      theirs = await fetcher.fetchDelta(peer, place, { isWhole: damaged });
    } finally {
      const own = this.deps.store.keys.shard(place.db, place.slot).objects.get(place.key) ?? null;
      this.endFetch(Math.max(bytesOf(own), theirs instanceof KeyState ? theirs.bytes : 0));
    }
    if (theirs === null) return true;
    if (theirs instanceof KeyState && damaged && !breaks.joinsLosses) {
      // The copies have seen the same writes but differ, so one is corrupt. The copy with more entries replaces the
      // other.
      const mine = this.deps.store.keys.shard(place.db, place.slot).get(place.key)?.toState();
      if (mine?.context.equals(theirs.context) && mine.count < theirs.count) {
        this.deps.store.keys.remoteEvents.replaceState(place.db, place.key, place.slot, theirs);
      } else stateTransfer.send(peer, place, { replace: true });
      return true;
    }
    const { hasNewerState, isBehind } = fetcher.merge(place, theirs);
    const [ok] = await Promise.all([
      !isBehind || stateTransfer.sendToAll([peer], place, false),
      hasNewerState && passOn?.(place),
    ]);
    return ok;
  }

  /** Widens the window by one as TCP's slow start does, as far as keys of this size fit, and starts waiting fetches. */
  private endFetch(bytes: number): void {
    const wider = this.fetchWindow + 1;
    this.fetchWindow = FETCH_BYTES.isExceededBy(wider * bytes) ? Math.ceil(FETCH_BYTES.value / bytes) : wider;
    this.fetches--;
    for (; this.waitingFetches.length > 0 && this.fetches < MAX_FETCHES.cap(this.fetchWindow); this.fetches++)
      this.waitingFetches.pop()!();
    if (this.fetches === 0) this.fetchWindow = FIRST_FETCHES;
  }

  private finishIfOver(s: Comparison): void {
    if (!s.isOver || s.openRepairs > 0) return;
    this.timeouts.delete(s.p);
    if (!s.isMine) {
      // Report completion, because the initiator waits until this node's repairs are done too.
      this.sendMessage(s.peer, s.hasFailed ? YOURS_FAILED : YOURS, s.id, s.p, Buffer.alloc(0));
      this.comparisons.delete(`t:${s.peer.id}:${s.id}`);
      return;
    }
    if (!s.isPeerOver) return;
    this.comparisons.delete(`m:${s.peer.id}:${s.id}`);
    s.resolve?.(!s.hasFailed);
  }

  private end(s: Comparison, why: string): void {
    this.comparisons.delete(`${s.isMine ? 'm' : 't'}:${s.peer.id}:${s.id}`);
    s.reject?.(new Error(why));
  }

  /** Aborts exchanges that have stopped making progress, so that their callers do not wait forever. */
  sweep(now: number): void {
    for (const s of [...this.comparisons.values()]) {
      // A repair has its own timeout. The peer's repairs go on for as long as it fetches large keys from this node.
      if (s.openRepairs > 0 || (s.isOver && this.deps.stateTransfer.isSendingTo(s.peer))) s.at = now;
      const timeouts = this.timeouts.get(s.p) ?? 0;
      if (now - s.at <= this.limits.comparisonMs * (1 + timeouts)) continue;
      this.timeouts.set(s.p, Math.min(timeouts + 1, MAX_TIMEOUTS));
      this.end(s, 'the Merkle exchange timed out');
    }
  }

  onLinkDown(peer: Peer): void {
    for (const s of [...this.comparisons.values()]) if (s.peer === peer) this.end(s, 'the link broke');
  }
}
