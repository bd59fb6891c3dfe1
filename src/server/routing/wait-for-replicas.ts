/**
 * WAIT and WAITAOF in a cluster: how many homes have what a connection has written. Both ends are here.
 *
 * Writes leave only a note of their partitions and of the nodes that ran them (`session/written-partitions`). WAIT asks
 * each such *holder* to *vouch* for each home: to compare those partitions' trees with it, and to send it the keys of
 * the buckets that differ. The home then has all that the holder had. So nothing rests on acknowledgements or hints,
 * which a crash can lose. The price is two round trips, and a third if a partition is being written.
 *
 * A home counts when this node, the home itself and all holders have vouched for it. A holder that is away, or has
 * started again, may be replaced by all other members together: a forwarded write is at two nodes.
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { ASK_COPIES } from '../../cluster/bus/rpc.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { CALL_MS } from '../../cluster/repair/deps.ts';
import { TREE_BUCKETS } from '../../merkle/tree.ts';
import type { Client } from '../../session/client.ts';
import { WrittenPartitions } from '../../session/written-partitions.ts';
import type { Runner } from '../execution/runner.ts';

type ClusterView = Pick<Cluster, 'self' | 'options' | 'peers' | 'rpc' | 'ring' | 'routes' | 'stateTransfer' | 'trees'>;

/** The two forms of the question. */
const VOUCH = 0;
const COMPARE = 1;
/** Partitions in one comparison: up to 1.8 KiB come back for each. */
const COMPARED_AT_ONCE = 128;
/** Homes beyond those that are asked for are waited for this long, in ms. Then all members are asked. */
const FIRST_LOOK_MS = 20;
/** Pause before a question that has failed is asked again, in ms. */
const LOOK_MS = 100;
/** How long a holder may take, in ms: it may have much to send. */
const VOUCH_MS = 60_000;

/** What is known of a connection that uses WAIT. The writes between two of its WAITs are a *round*. */
class Ledger {
  round = 0;
  /** The latest round that has written to each partition. */
  readonly rounds = new Map<number, number>();
  /** Up to which round each home has everything: in memory, and on disk. It holds while links and ring stay. */
  has = [new Map<string, number>(), new Map<string, number>()];
  epoch = -1;
  /** All homes have once had everything up to this round; and what is known of the later ones. */
  settled = 0;
  open = new WrittenPartitions();
}

/** What is asked about one home. */
interface Inquiry {
  readonly partitions: number[];
  readonly asked: Set<string>;
  /** Who has vouched; true if it has been running since before the writes. */
  readonly vouched: Map<string, boolean>;
}

/** For how many ms a node has been running, and for how many of them no script has used a key without naming it. */
type Ages = [up: number, named: number];

export class WaitForReplicas {
  /** When a script here last used a key that it had not named, in monotonic ms. */
  unnamedKeyUsedAt: number;
  private readonly startedAt: number;
  private readonly runner: Runner;
  private readonly cluster: ClusterView;
  private readonly ledgers = new WeakMap<Client, Ledger>();

  constructor(runner: Runner, cluster: ClusterView) {
    this.runner = runner;
    this.cluster = cluster;
    this.startedAt = this.unnamedKeyUsedAt = runner.clock.monotonic();
    cluster.rpc.on(ASK_COPIES, async (_, r, w) => {
      const [form, onDisk] = [r.u8(), r.u8() === 1];
      if (form === COMPARE) return this.onAskComparison(onDisk, r, w);
      const home = r.str();
      const partitions: number[] = [];
      while (!r.done) partitions.push(r.varint());
      for (const ms of await this.vouch(home, partitions, onDisk)) w.f64(ms);
    });
  }

  // ------------------------------------------------------------------ the client's node

  /** Resolves with the copies besides one, when there are enough or the time is over (0: never). */
  count(client: Client, wanted: number, timeoutMs: number, onDisk: boolean): Promise<number> {
    const { timers, blocking, clock } = this.runner;
    const began = clock.monotonic();
    const ledger = this.ledgerOf(client);
    return new Promise((resolve, reject) => {
      let inquiries = new Map<string, Inquiry>();
      let [round, epoch, underWay, isLate] = [-1, -1, 0, false];
      const end = (error?: unknown) => {
        blocking.replicaWaits.delete(client);
        client.suspension.isBlocked = false;
        client.extraMs = began - clock.monotonic();
        timer.cancel();
        limit?.cancel();
        if (error === undefined) resolve(this.tally(ledger, onDisk).copies);
        else reject(error);
      };
      const judge = () => {
        const isDue = blocking.replicaWaits.get(client) === end && (isLate || underWay === 0);
        if (isDue && this.tally(ledger, onDisk).copies >= wanted) end();
      };
      const look = () => {
        this.checkEpoch(ledger);
        if (round !== ledger.round || epoch !== ledger.epoch) inquiries = this.inquiriesOf(ledger, onDisk);
        ({ round, epoch } = ledger);
        const holders = [...(ledger.open.holders?.keys() ?? [])];
        if (isLate || !holders.every((node) => this.isUp(node))) holders.push(...this.cluster.ring.owners);
        for (const [home, inquiry] of inquiries)
          for (const holder of [...this.vouchersNeeded(ledger, home, onDisk), ...holders]) {
            if (inquiry.asked.has(holder) || !this.isUp(holder)) continue;
            underWay++;
            this.ask(ledger, holder, home, inquiry, onDisk)
              .catch(() => inquiry.asked.delete(holder))
              .then(() => {
                underWay--;
                judge();
              });
          }
        judge();
      };
      const again = () => {
        if (client.isClosed || client.suspension.closesAfterReply) return end();
        isLate = true;
        timer = timers.after(LOOK_MS, again);
        look();
      };
      let timer = timers.after(FIRST_LOOK_MS, again);
      const limit = timeoutMs > 0 ? timers.after(timeoutMs, () => end()) : null;
      blocking.replicaWaits.set(client, end);
      client.suspension.isBlocked = true;
      client.suspension.hasTimeout = limit !== null;
      look();
    });
  }

  /** The connection's ledger, with what it has written since the last WAIT as a new round. */
  private ledgerOf(client: Client): Ledger {
    const ledger = this.ledgers.get(client) ?? new Ledger();
    this.ledgers.set(client, ledger);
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

  /** Nobody can say which keys a script has written. */
  private includeAllPartitions(ledger: Ledger): void {
    if (ledger.open.isScripted) this.addRound(ledger, () => true);
    ledger.open.isScripted = false;
  }

  /** A home that has been away may have lost something, and a new one may never have had it. */
  private checkEpoch(ledger: Ledger): void {
    const epoch = this.cluster.peers.epoch + this.cluster.routes.epoch;
    if (ledger.epoch !== epoch) [ledger.epoch, ledger.has] = [epoch, [new Map(), new Map()]];
    for (const node of ledger.open.holders?.keys() ?? []) if (!this.isUp(node)) this.includeAllPartitions(ledger);
  }

  private isUp(node: string): boolean {
    return node === this.cluster.self || this.cluster.peers.isHealthy(node);
  }

  private tally(ledger: Ledger, onDisk: boolean): { copies: number; isEverywhere: boolean } {
    const { ring, options } = this.cluster;
    this.checkEpoch(ledger);
    const has = ledger.has[Number(onDisk)];
    let least = Math.min(options.n, [...ring.owners].filter((node) => this.isUp(node)).length);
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
        if (!inquiries.has(home)) inquiries.set(home, { partitions: [], asked: new Set(), vouched: new Map() });
        inquiries.get(home)!.partitions.push(p);
      }
    return inquiries;
  }

  /** Who must vouch for a home in any case. The holders of settled rounds are forgotten: they were all of its homes. */
  private vouchersNeeded({ open, has, settled }: Ledger, home: string, onDisk: boolean): string[] {
    const { ring, self } = this.cluster;
    const isAnew = (has[Number(onDisk)].get(home) ?? 0) === 0 && settled > 0;
    const holders = [...(open.holders ?? [])].filter(([, mayBeAlone]) => mayBeAlone || open.isScripted);
    return [self, home, ...holders.map(([node]) => node), ...[...ring.owners].filter((x) => isAnew && this.isUp(x))];
  }

  /** Has one node vouch for a home, and counts the home if that was the last one that it lacked. */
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
    // what no member has, nobody has
    if (!isCovered && ![...ring.owners].every((x) => vouched.has(x))) return;
    for (const map of has.slice(0, onDisk ? 2 : 1)) map.set(home, Math.max(round, map.get(home) ?? 0));
  }

  // ------------------------------------------------------------------ holders and homes

  /** Resolves when the home has everything that this node has of these partitions. */
  private async vouch(home: string, partitions: readonly number[], onDisk: boolean): Promise<Ages> {
    const { trees, self } = this.cluster;
    if (home !== self) {
      await trees.refreshAll();
      this.expectBuilt(partitions);
      const held = partitions.filter((p) => trees.tree(p).count() > 0);
      while (held.length > 0) await this.bringUp(home, held.splice(0, COMPARED_AT_ONCE), onDisk);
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
      if (taken.includes(false)) throw new Error('the home has not taken everything');
    }
    // a flush empties the trees for a while
    this.expectBuilt(partitions);
  }

  /** Answers with the buckets of each partition whose root is another here. */
  private async onAskComparison(onDisk: boolean, r: ByteReader, w: ByteWriter): Promise<void> {
    const roots = new Map<number, number>();
    while (!r.done) roots.set(r.varint(), r.u53());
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

  private expectBuilt(partitions: readonly number[]): void {
    if (!partitions.every((p) => this.cluster.trees.isReady(p))) throw new Error('the trees are not built yet');
  }

  private async syncToDisk(): Promise<void> {
    const { journal } = this.runner.store;
    if (journal.failure !== null || this.runner.server.config.get('engine') === 'memory')
      throw new Error('nothing can be put on disk here');
    await journal.flush();
    await journal.sync(true);
  }
}
