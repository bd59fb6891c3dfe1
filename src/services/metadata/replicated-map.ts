/**
 * A map that is fully replicated: every node keeps all of it, in memory and on disk. Such maps carry the
 * cluster's settings, the libraries of functions and the definitions of indexes.
 *
 * The node that makes a change sends it to its peers, and each peer forwards the entries that were new to it. When a
 * link comes up, or after a message has failed, a member sends the whole map. The map is a state-based CRDT: entries
 * merge by the rule of its `MapSpec`, in any order and any number of times, so all nodes converge. A deleted key keeps
 * a tombstone, which is an entry whose value is null.
 */
import { type ByteReader, type ByteWriter, encode } from '../../base/bytes.ts';
import type { byHand, nothing } from '../../base/codec.ts';
import { failToKeep, TOO_FEW_COPIES } from '../../base/errors.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { CallError, Rpc } from '../../cluster/bus/rpc.ts';
import type { RpcType } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { Listeners } from '../../cluster/events/cluster-events.ts';
import { isWriteQuorum } from '../../cluster/replication/all-partitions.ts';
import type { Engine } from '../../ports/engine.ts';
import type { SiteLinks } from '../../sites/site-links.ts';
import { forgetDeletions, type SettingEntry } from './setting-entries.ts';

/** The timeout for a peer to save a change and respond, in ms. */
export const ANSWER_MS = 2000;
/** The pause before a failed call is repeated, in ms. */
export const RETRY_MS = 250;

export type Entries<E> = Map<string, E>;

/** Defines one replicated map: how its entries are stored, sent, merged and applied. */
export interface MapSpec<E extends SettingEntry> {
  /** The metadata key under which the node stores the map. */
  readonly metaKey: string;
  /** The RPC that carries entries. */
  readonly rpc: RpcType<typeof byHand, typeof nothing>;
  /** Selects what a local change sends: only the changed entries, or the whole map. */
  readonly sends: 'changes' | 'all';
  /** The peers whose responses a local change waits for. */
  readonly waitsFor: 'healthy' | 'linked';
  /** If true, a local change fails unless as many nodes have saved it as a write to any key needs. */
  readonly needsWriteQuorum?: boolean;
  writeToDisk(w: ByteWriter, entries: ReadonlyMap<string, E>): void;
  writeToBus(w: ByteWriter, entries: ReadonlyMap<string, E>): void;
  readFromBus(r: ByteReader, senderId: string): Entries<E>;
  /**
   * Returns the merged entry, or null if `theirs` adds nothing to `own`. The rule must be commutative, associative and
   * idempotent.
   */
  merge(theirs: E, own: E | undefined, key: string): E | null;
  /** Puts a merged entry into effect. */
  apply(key: string, entry: E, old: E | undefined): void;
  /** Returns the entry with a timestamp below that of any real change. */
  demote(entry: E): E;
  /** Returns the timestamp below which tombstones may be dropped. Without this method, tombstones stay for ever. */
  tombstoneHorizon?(): number;
  /** Stores the changes, for a map that may be too large to be rewritten for each of them. */
  saveChanges?(): Promise<void>;
  /** If set, the whole map is sent in messages of about this many bytes, one after the other. */
  readonly pieceBytes?: number;
  /** Runs before the entries are read or changed. */
  refresh?(): void;
}

/** The outcome for each peer that a change has waited for: null if the peer has stored it, and otherwise the error. */
export type Deliveries = Map<Peer, CallError | null>;

type ClusterView = Pick<Cluster, 'peers' | 'rpc' | 'events' | 'ring' | 'routes'>;

export class ReplicatedMap<E extends SettingEntry> {
  /** Emitted with each key whose value has changed. A newer timestamp alone is no change. */
  readonly valueChanged = new Listeners<string>();
  private current: Entries<E> = new Map();
  private readonly spec: MapSpec<E>;
  private engine: Pick<Engine, 'setMeta'> | null = null;
  private cluster: ClusterView | null = null;
  private readonly sites: SiteLinks | null;
  /** The peers to which a message has failed, each with the `Rpc` of the bus on which to retry. */
  private readonly behind = new Map<Peer, Rpc>();
  /** The transfers to each peer that have not ended. A peer without any is not listed. */
  private readonly underWay = new Map<Peer, Set<Promise<unknown>>>();
  /** The earliest time of the next retry, in monotonic ms. */
  private nextRetryAt = 0;
  /** The latest save. After it has failed, the entries are saved when any peer sends entries again. */
  private saving: Promise<void> = Promise.resolve();

  /** @param sites null if the map stays within its site */
  constructor(spec: MapSpec<E>, cluster: ClusterView | null = null, sites: SiteLinks | null = null) {
    this.spec = spec;
    this.sites = sites;
    if (cluster !== null) this.connect(cluster);
    if (sites !== null) this.listenToSites(sites);
  }

  get entries(): ReadonlyMap<string, E> {
    this.spec.refresh?.();
    return this.current;
  }

  // ------------------------------------------------------------------ this node

  /**
   * Attaches the storage engine. Resolves with the bytes that `save` last stored, or null, for the caller to decode.
   */
  open(engine: Pick<Engine, 'getMeta' | 'setMeta'>): Promise<Buffer | null> {
    this.engine = engine;
    return engine.getMeta(this.spec.metaKey);
  }

  encode(): Buffer {
    return encode((w) => this.spec.writeToDisk(w, this.current));
  }

  forgetOldTombstones(): void {
    const { spec } = this;
    if (spec.tombstoneHorizon !== undefined) forgetDeletions(this.current, spec.tombstoneHorizon());
  }

  save(): Promise<void> {
    this.saving = this.write();
    return this.saving;
  }

  private async write(): Promise<void> {
    const { spec } = this;
    if (spec.saveChanges !== undefined) return spec.saveChanges();
    this.forgetOldTombstones();
    await this.engine?.setMeta(spec.metaKey, this.encode());
  }

  /** Stores an entry that the caller puts into effect itself. */
  put(key: string, entry: E): void {
    this.spec.refresh?.();
    this.set(key, entry);
  }

  /** Replaces all entries, without merging or applying them. */
  reset(entries: Iterable<readonly [string, E]>): void {
    const old = this.current;
    this.current = new Map(entries);
    for (const [key, { value }] of old)
      if (value !== (this.current.get(key)?.value ?? null)) this.valueChanged.emit(key);
  }

  private set(key: string, entry: E): void {
    const old = this.current.get(key)?.value ?? null;
    this.current.set(key, entry);
    if (entry.value !== old) this.valueChanged.emit(key);
  }

  /** Merges and applies entries. Returns the merged entries of the keys that have changed. */
  merge(theirs: ReadonlyMap<string, E>): Entries<E> {
    const changed: Entries<E> = new Map();
    for (const [key, entry] of theirs) {
      const old = this.entries.get(key);
      const merged = this.spec.merge(entry, old, key);
      if (merged === null) continue;
      this.set(key, merged);
      changed.set(key, merged);
      this.spec.apply(key, merged, old);
    }
    return changed;
  }

  /**
   * Drops the tombstones and lowers the timestamps of all other entries. Call it when this node joins another cluster,
   * so that this node's entries neither delete nor replace those of that cluster.
   */
  demote(): void {
    const live = [...this.current].filter(([, { value }]) => value !== null);
    this.reset(live.map(([key, entry]) => [key, this.spec.demote(entry)]));
  }

  // ------------------------------------------------------------------ other nodes

  /** Starts to exchange entries with the members of the cluster. */
  connect(cluster: ClusterView): void {
    const { spec } = this;
    this.cluster = cluster;
    cluster.rpc.on(spec.rpc, (peer, r) => this.take(spec.readFromBus(r, peer.id)));
    cluster.events.sweep.add((now) => this.retry(now));
  }

  private listenToSites(sites: SiteLinks): void {
    const { spec } = this;
    const { rpc, nodeOf } = sites.bus;
    rpc.on(spec.rpc, (peer, r) => this.take(spec.readFromBus(r, nodeOf(peer).nodeId)));
    sites.linked.add(({ peer }) => void this.sendAll(peer, rpc));
    sites.mapBacklogs.push(({ peer }) => this.behind.has(peer) || this.underWay.has(peer));
  }

  /**
   * Saves local changes and sends them to the peers. Resolves when the changes are on this node's disk and the peers
   * have responded or timed out. If it rejects, the changes stay in effect and still spread.
   */
  async publish(changes: ReadonlyMap<string, E>): Promise<Deliveries> {
    const sent = this.spec.sends === 'all' ? this.entries : changes;
    const saved = this.save().catch(failToKeep);
    const answers = [...this.broadcast(sent)];
    const deliveries: Deliveries = new Map();
    const awaitAll = (list: typeof answers) =>
      Promise.all(list.map(async ([peer, answer]) => deliveries.set(peer, await answer)));
    await Promise.all([saved, awaitAll(answers.filter(([peer]) => peer.isHealthy || this.spec.waitsFor === 'linked'))]);
    // A suspected peer is waited for only if it is needed. The suspicion may be wrong.
    if (this.lacksCopies(deliveries)) await awaitAll(answers);
    if (this.lacksCopies(deliveries)) throw TOO_FEW_COPIES;
    return deliveries;
  }

  private lacksCopies(deliveries: Deliveries): boolean {
    if (!this.spec.needsWriteQuorum || this.cluster === null) return false;
    const stored = [...deliveries].flatMap(([peer, error]) => (error === null ? peer.id : []));
    return !isWriteQuorum(this.cluster, new Set(stored));
  }

  /** Merges a peer's entries and forwards those that were new. Resolves when all of these entries are on disk. */
  async take(theirs: ReadonlyMap<string, E>): Promise<void> {
    const changed = this.merge(theirs);
    // The same entries may have come from a third node a moment ago, and still be on their way to the disk.
    if (changed.size === 0) return this.saving.catch(() => this.save());
    // The node that has made the change may not reach every other node.
    this.broadcast(changed);
    await this.save();
  }

  /** Resolves when the peer has received all entries that this node has now. Rejects if a message to it has failed. */
  async whenDelivered(peer: Peer): Promise<void> {
    await Promise.all(this.underWay.get(peer) ?? []);
    if (this.behind.has(peer)) throw new Error('changes have not reached the node yet');
  }

  /** Sends the whole map to a peer that may have missed changes. */
  remindPeer(peer: Peer): void {
    void this.sendAll(peer, this.cluster!.rpc);
  }

  /** Sends one entry to a peer that has another one. */
  correctPeer(peer: Peer, key: string): void {
    const entry = this.entries.get(key);
    if (entry !== undefined) void this.send(peer, this.cluster!.rpc, new Map([[key, entry]]));
  }

  private retry(now: number): void {
    if (this.behind.size === 0 || now < this.nextRetryAt) return;
    this.nextRetryAt = now + RETRY_MS;
    const behind = [...this.behind];
    this.behind.clear();
    // A peer that is unreachable now gets the whole map when it is reachable again.
    for (const [peer, rpc] of behind) if (peer.mayAnswer) void this.sendAll(peer, rpc);
  }

  private sendAll(peer: Peer, rpc: Rpc): Promise<void> {
    return this.track(peer, this.sendPieces(peer, rpc));
  }

  private async sendPieces(peer: Peer, rpc: Rpc): Promise<void> {
    let [piece, bytes] = [new Map<string, E>(), 0];
    for (const [key, entry] of this.entries) {
      // Entries with timestamp 0 are left out, because they replace nothing.
      if (entry.timestamp === 0) continue;
      piece.set(key, entry);
      bytes += key.length + entry.by.length + (entry.value?.length ?? 0);
      if (bytes < (this.spec.pieceBytes ?? Infinity)) continue;
      if ((await this.send(peer, rpc, piece)) !== null) return;
      [piece, bytes] = [new Map(), 0];
    }
    await this.send(peer, rpc, piece);
  }

  /** Sends entries to all linked nodes. Returns the promise of each answer from this site. */
  private broadcast(entries: ReadonlyMap<string, E>): Map<Peer, Promise<CallError | null>> {
    const { cluster, sites } = this;
    for (const { peer } of sites?.linkedNodes() ?? []) void this.send(peer, sites!.bus.rpc, entries);
    const linked = [...(cluster?.peers.byId.values() ?? [])].filter((peer) => peer.link !== null);
    return new Map(linked.map((peer) => [peer, this.send(peer, cluster!.rpc, entries)]));
  }

  private async track<T>(peer: Peer, transfer: Promise<T>): Promise<T> {
    const transfers = this.underWay.getOrInsertComputed(peer, () => new Set()).add(transfer);
    try {
      return await transfer;
    } finally {
      transfers.delete(transfer);
      if (transfers.size === 0) this.underWay.delete(peer);
    }
  }

  private send(peer: Peer, rpc: Rpc, entries: ReadonlyMap<string, E>): Promise<CallError | null> {
    return entries.size === 0 ? Promise.resolve(null) : this.track(peer, this.call(peer, rpc, entries));
  }

  private async call(peer: Peer, rpc: Rpc, entries: ReadonlyMap<string, E>): Promise<CallError | null> {
    try {
      await rpc.call(peer, this.spec.rpc, (w) => this.spec.writeToBus(w, entries), ANSWER_MS);
      return null;
    } catch (error) {
      const failure = error as CallError;
      // Another site must have stored the change before a wait for that site ends.
      if (!failure.isRefused || rpc === this.sites?.bus.rpc) this.behind.set(peer, rpc);
      return failure;
    }
  }
}
