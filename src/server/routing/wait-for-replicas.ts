/**
 * Implements WAIT and WAITAOF in a cluster, by counting the home replicas (a key's N regular replicas) that have a
 * connection's writes. This file has both the requesting and the responding side.
 *
 * A write records only its partition and the node that ran it, its *holder* (`connection/written-partitions`). WAIT asks
 * each holder to *vouch* for each home replica. To do so, the holder compares the Merkle trees of these partitions with
 * the replica, and sends it the keys of the buckets that differ. The replica then has everything that the holder had.
 * So the result does not rely on acknowledgements or hints, which a crash can lose. The cost is two round trips, and a
 * third if a partition is being written to.
 *
 * A home replica counts when this node, the replica itself and all holders have vouched for it. If a holder is
 * unreachable or has restarted, all other members together may vouch in its place, because a forwarded write is stored
 * on two nodes.
 *
 * The voters of a key group get and apply their entries in batches. Each node therefore catches up with the group's log
 * before it compares its store.
 */

import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { pushAll } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import { ASK_COPIES } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { CALL_MS } from '../../cluster/repair/deps.ts';
import type { Client } from '../../connection/client.ts';
import { WrittenPartitions } from '../../connection/written-partitions.ts';
import { TREE_BUCKETS } from '../../merkle/tree.ts';
import type { Runner } from '../execution/runner.ts';

type RunnerView = Pick<Runner, 'server' | 'keys' | 'store' | 'clock' | 'timers' | 'blocking'>;

type ClusterView = Pick<
  Cluster,
  'self' | 'groups' | 'options' | 'peers' | 'rpc' | 'ring' | 'routes' | 'stateTransfer' | 'trees'
>;

/**
 * The two forms of the ASK_COPIES request. VOUCH asks a node to bring a home replica up to date, and COMPARE asks that
 * replica to compare Merkle trees.
 */
const VOUCH = 0;
const COMPARE = 1;
/** The most partitions in one COMPARE request. The response has up to 1.8 KiB for each partition. */
const COMPARED_AT_ONCE = tunable('wait-compared-partitions', 128, 1);
/**
 * For this many ms, WAIT also waits for replicas beyond the requested number. After that time it returns as soon as it
 * has enough, and asks all members to vouch.
 */
const FIRST_CHECK_MS = 20;
/** The longest wait for the entries of a key group, in ms. The comparison then sends the keys that still differ. */
const ENTRIES_MS = 20;
/** The pause before a failed request is repeated, in ms. */
const RETRY_MS = 100;
/** The timeout of a VOUCH request, in ms. It is long because the holder may have many keys to send. */
const VOUCH_MS = 60_000;

/**
 * Tracks which home replicas have the writes of one connection that uses WAIT. The writes between two of its WAIT
 * commands form a numbered *round*.
 */
class Ledger {
  round = 0;
  /** The latest round that has written to each partition. */
  readonly rounds = new Map<number, number>();
  /**
   * For each home replica, the latest round of which it has all writes: in memory (index 0) and on disk (index 1). The
   * maps are reset when the links to peers or the routes change.
   */
  has = [new Map<string, number>(), new Map<string, number>()];
  epoch = -1;
  /** The latest round whose writes were confirmed on all home replicas. `open` describes the writes of later rounds. */
  settled = 0;
  open = new WrittenPartitions();
}

/** The progress of confirming that one home replica has a connection's writes. */
interface Inquiry {
  readonly partitions: number[];
  readonly asked: Set<string>;
  /** The nodes that have vouched for the replica. The value is true if the node has not restarted since the writes. */
  readonly vouched: Map<string, boolean>;
}

/** A node's uptime, and the time since a script on that node last used an undeclared key, both in ms. */
type Ages = [up: number, named: number];

export class WaitForReplicas {
  /** The time at which a script on this node last used an undeclared key, in monotonic ms. */
  unnamedKeyUsedAt: number;
  private readonly startedAt: number;
  private readonly runner: RunnerView;
  private readonly cluster: ClusterView;
  private readonly ledgers = new WeakMap<Client, Ledger>();

  constructor(runner: RunnerView, cluster: ClusterView) {
    this.runner = runner;
    this.cluster = cluster;
    this.startedAt = this.unnamedKeyUsedAt = runner.clock.monotonic();
    cluster.rpc.onByHand(ASK_COPIES, async (_, r, w) => {
      const [form, onDisk] = [r.u8(), r.u8() === 1];
      if (form === COMPARE) return this.onAskComparison(onDisk, r, w);
      const home = r.str();
      const partitions: number[] = [];
      while (!r.done) partitions.push(r.varint());
      for (const ms of await this.vouch(home, partitions, onDisk)) w.f64(ms);
    });
  }

  // ------------------------------------------------------------------ the client's node

  /**
   * Waits until `wanted` replicas have the client's writes, or until the timeout (0 for none). Resolves with the number
   * of replicas. As in Redis, the first copy does not count as a replica.
   */
  count(client: Client, wanted: number, timeoutMs: number, onDisk: boolean): Promise<number> {
    const { timers, blocking, clock } = this.runner;
    const began = clock.monotonic();
    const ledger = this.ledgerOf(client);
    return new Promise((resolve, reject) => {
      let inquiries = new Map<string, Inquiry>();
      let [round, epoch, inFlight, isLate] = [-1, -1, 0, false];
      const isGivenUp = () => isLate && client.state.actionFor('replicas') !== 'run on';
      const end = (error?: unknown) => {
        blocking.replicaWaits.delete(client);
        blocking.setBlocked(client, false);
        if (isGivenUp()) client.input.buffer = null;
        client.extraMs = began - clock.monotonic();
        timer.cancel();
        limit?.cancel();
        if (error === undefined) resolve(this.tally(ledger, onDisk).copies);
        else reject(error);
      };
      const judge = () => {
        const isDue = blocking.replicaWaits.get(client) === end && (isLate || inFlight === 0);
        if (isDue && this.tally(ledger, onDisk).copies >= wanted) end();
      };
      const check = () => {
        this.checkEpoch(ledger);
        if (round !== ledger.round || epoch !== ledger.epoch) inquiries = this.inquiriesOf(ledger, onDisk);
        ({ round, epoch } = ledger);
        const holders = [...(ledger.open.holders?.keys() ?? [])];
        if (isLate || !holders.every((node) => this.isUp(node))) pushAll(holders, this.cluster.ring.owners);
        for (const [home, inquiry] of inquiries)
          for (const holder of [...this.vouchersNeeded(ledger, home, onDisk), ...holders]) {
            if (inquiry.asked.has(holder) || !this.isUp(holder)) continue;
            inFlight++;
            this.ask(ledger, holder, home, inquiry, onDisk)
              .catch(() => inquiry.asked.delete(holder))
              .then(() => {
                inFlight--;
                judge();
              });
          }
        judge();
      };
      const again = () => {
        isLate = true;
        if (isGivenUp()) return end();
        this.runner.server.tracking.giveDeferred(client);
        timer = timers.after(RETRY_MS, again);
        check();
      };
      let timer = timers.after(FIRST_CHECK_MS, again);
      const limit = timeoutMs > 0 ? timers.after(timeoutMs, () => end()) : null;
      blocking.replicaWaits.set(client, end);
      client.suspension.hasTimeout = limit !== null;
      blocking.setBlocked(client, true);
      check();
    });
  }

  /** Resolves when this node's store has the writes to key groups that the client's latest `count` is about. */
  whenGroupWritesAreHere(client: Client): Promise<unknown> {
    const rounds = this.ledgers.get(client)?.rounds;
    return this.cluster.groups.whenCurrent((p) => rounds?.has(p) === true);
  }

  /** Returns the connection's ledger, after adding the writes since its last WAIT as a new round. */
  private ledgerOf(client: Client): Ledger {
    const ledger = this.ledgers.getOrInsertComputed(client, () => new Ledger());
    if (this.tally(ledger, false).isEverywhere) [ledger.settled, ledger.open] = [ledger.round, new WrittenPartitions()];
    const written = client.routing.written!;
    if (written.since === Number.POSITIVE_INFINITY) return ledger;
    client.routing.written = new WrittenPartitions();
    this.addRound(ledger, (p) => written.has(p));
    const { open } = ledger;
    open.since = Math.min(open.since, written.since);
    open.isScripted ||= written.isScripted;
    for (const [node, mayBeAlone] of written.holders ?? []) open.addHolder(node, mayBeAlone);
    return ledger;
  }

  private addRound(ledger: Ledger, isWritten: (p: number) => boolean): void {
    ledger.round++;
    for (let p = 0; p < this.runner.keys.partitions; p++) if (isWritten(p)) ledger.rounds.set(p, ledger.round);
  }

  /** Treats all partitions as written if the connection has run a script, which may have written undeclared keys. */
  private includeAllPartitions(ledger: Ledger): void {
    if (ledger.open.isScripted) this.addRound(ledger, () => true);
    ledger.open.isScripted = false;
  }

  /**
   * Discards the confirmations if the links to peers or the routes have changed. A replica that was unreachable may
   * have lost writes, and a new replica may never have had them.
   */
  private checkEpoch(ledger: Ledger): void {
    const epoch = this.cluster.peers.epoch + this.cluster.routes.epoch;
    if (ledger.epoch !== epoch) [ledger.epoch, ledger.has] = [epoch, [new Map(), new Map()]];
    for (const node of ledger.open.holders?.keys() ?? []) if (!this.isUp(node)) this.includeAllPartitions(ledger);
  }

  private isUp(node: string): boolean {
    return node === this.cluster.self || this.cluster.peers.isHealthy(node);
  }

  private tally(ledger: Ledger, onDisk: boolean): { copies: number; isEverywhere: boolean } {
    const { ring } = this.cluster;
    this.checkEpoch(ledger);
    const has = ledger.has[Number(onDisk)];
    let least = Math.min(ring.n, [...ring.owners].filter((node) => this.isUp(node)).length);
    let isEverywhere = true;
    for (const [p, round] of ledger.rounds) {
      let got = 0;
      for (const home of ring.homes(p)) if ((has.get(home) ?? 0) >= round) got++;
      least = Math.min(least, got);
      isEverywhere &&= got === ring.homes(p).length;
    }
    return { copies: Math.max(0, least - 1), isEverywhere };
  }

  private inquiriesOf({ rounds, has }: Ledger, onDisk: boolean): Map<string, Inquiry> {
    const inquiries = new Map<string, Inquiry>();
    for (const [p, round] of rounds)
      for (const home of this.cluster.ring.homes(p)) {
        if ((has[Number(onDisk)].get(home) ?? 0) >= round || !this.isUp(home)) continue;
        inquiries
          .getOrInsertComputed(home, () => ({ partitions: [], asked: new Set(), vouched: new Map() }))
          .partitions.push(p);
      }
    return inquiries;
  }

  /**
   * Returns the nodes that must vouch for a home replica, and that no other node can replace. The holders of settled
   * rounds are no longer recorded, so all reachable members must vouch for a replica whose confirmations were
   * discarded.
   */
  private vouchersNeeded({ open, has, settled }: Ledger, home: string, onDisk: boolean): string[] {
    const { ring, self } = this.cluster;
    const isAnew = (has[Number(onDisk)].get(home) ?? 0) === 0 && settled > 0;
    const holders = [...(open.holders ?? [])].filter(([, mayBeAlone]) => mayBeAlone || open.isScripted);
    return [self, home, ...holders.map(([node]) => node), ...[...ring.owners].filter((x) => isAnew && this.isUp(x))];
  }

  /** Asks one node to vouch for a home replica, and marks the replica as confirmed if no further node has to vouch. */
  private async ask(ledger: Ledger, node: string, home: string, inquiry: Inquiry, onDisk: boolean): Promise<void> {
    const { rpc, peers, ring, self } = this.cluster;
    const { round, has, open } = ledger;
    const { partitions, asked, vouched } = inquiry;
    const fill = (w: ByteWriter) => {
      w.u8(VOUCH);
      w.u8(Number(onDisk));
      w.str(home);
      for (const p of partitions) w.varint(p);
    };
    asked.add(node);
    const [up, named] = await (node === self
      ? this.vouch(home, partitions, onDisk)
      : rpc.call(peers.get(node), ASK_COPIES, fill, VOUCH_MS).then((r) => [r.f64(), r.f64()]));
    const age = this.runner.clock.monotonic() - open.since;
    if (named <= age && (node === self || open.holders?.has(node))) this.includeAllPartitions(ledger);
    vouched.set(node, up > age || node === self);
    const holders = [...(open.holders ?? [])];
    const doubtful = new Set([...ring.owners, ...holders.map(([x]) => x)].filter((x) => !vouched.get(x)));
    const isCovered =
      this.vouchersNeeded(ledger, home, onDisk).every((x) => vouched.has(x)) &&
      holders.every(([x, mayBeAlone]) => !doubtful.has(x) || (!mayBeAlone && doubtful.size === 1));
    // It is also enough if every member has vouched, because a write that no member has can't be recovered by waiting.
    if (!isCovered && ![...ring.owners].every((x) => vouched.has(x))) return;
    for (const map of has.slice(0, onDisk ? 2 : 1)) map.set(home, Math.max(round, map.get(home) ?? 0));
  }

  // ------------------------------------------------------------------ holders and home replicas

  /** Resolves when the home replica has everything that this node stores in these partitions. */
  private async vouch(home: string, partitions: readonly number[], onDisk: boolean): Promise<Ages> {
    const { trees, groups, self } = this.cluster;
    if (groups.all.length > 0) await groups.whenCurrent((p) => partitions.includes(p), ENTRIES_MS);
    if (home !== self) {
      await trees.refreshAll();
      this.expectBuilt(partitions);
      const held = partitions.filter((p) => trees.tree(p).count() > 0);
      while (held.length > 0) await this.bringUp(home, held.splice(0, COMPARED_AT_ONCE.cap(held.length)), onDisk);
    } else if (onDisk) await this.syncToDisk();
    const now = this.runner.clock.monotonic();
    return [now - this.startedAt, now - this.unnamedKeyUsedAt];
  }

  private async bringUp(home: string, partitions: readonly number[], onDisk: boolean): Promise<void> {
    const { rpc, peers, stateTransfer, trees } = this.cluster;
    const { keys, store } = this.runner;
    const peer = peers.get(home);
    const fill = (w: ByteWriter) => {
      w.u8(COMPARE);
      w.u8(Number(onDisk));
      for (const p of partitions) {
        w.varint(p);
        w.u53(trees.tree(p).root());
      }
    };
    const r = await rpc.call(peer, ASK_COPIES, fill, CALL_MS);
    while (!r.done) {
      const tree = trees.tree(r.varint());
      const span = tree.span / TREE_BUCKETS;
      const differ = [...tree.differingBuckets(r)].flatMap((differs, b) => (differs ? [tree.first + b * span] : []));
      const rows = await Promise.all(differ.map((first) => trees.scan(tree.partition, first, first + span)));
      const places = rows.flat().map(({ db, key }) => store.placeOf(keys.databases[db], key));
      const taken = await Promise.all(places.map((place) => stateTransfer.sendToAll([peer], place, onDisk)));
      if (taken.includes(false)) throw new Error('the home replica has not accepted all keys');
    }
    // A flush during the comparison would have emptied the Merkle trees for a while, so they are checked again.
    this.expectBuilt(partitions);
  }

  /** Handles a COMPARE request. Responds with the bucket checksums of each partition whose Merkle root differs here. */
  private async onAskComparison(onDisk: boolean, r: ByteReader, w: ByteWriter): Promise<void> {
    const roots = new Map<number, number>();
    while (!r.done) roots.set(r.varint(), r.u53());
    const { groups } = this.cluster;
    if (groups.all.length > 0) await groups.whenCurrent((p) => roots.has(p), ENTRIES_MS);
    await this.cluster.trees.refreshAll();
    this.expectBuilt([...roots.keys()]);
    for (const [p, root] of roots) {
      const tree = this.cluster.trees.tree(p);
      if (tree.root() === root) continue;
      w.varint(p);
      tree.writeSums(w);
    }
    if (onDisk) await this.syncToDisk();
  }

  /** Throws unless these Merkle trees are built. The request is repeated, and the trees are built first meanwhile. */
  private expectBuilt(partitions: readonly number[]): void {
    if (!this.cluster.trees.hurry(partitions)) throw new Error('the trees are not built yet');
  }

  private async syncToDisk(): Promise<void> {
    const { journal } = this.runner.store;
    if (journal.failure !== null || this.runner.server.config.get('engine') === 'memory')
      throw new Error('this node can not write to disk');
    await journal.flush();
    await journal.sync(true);
  }
}
