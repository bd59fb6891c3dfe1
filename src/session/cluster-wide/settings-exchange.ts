/**
 * Carries the cluster's settings between nodes. A change is told to all peers, and each passes on what was news to it.
 * Whenever a peer is back, a node asks it for all that it has. Only a member's word counts: what was changed at another
 * node follows when that is one.
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { ASK_SETTINGS, type CallError, TELL_DIRECTIVES, TELL_SETTINGS } from '../../cluster/bus/rpc.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { START_MS } from '../../cluster/health/startup-gate.ts';
import { CLUSTER_DIRECTIVES, isSharedByOldRelease } from '../../config/cluster-directives.ts';
import type { Config } from '../../config/config.ts';
import type { Clock } from '../../ports/clock.ts';
import { readEntries, type SettingEntries, writeEntries } from './setting-entries.ts';
import type { Settings } from './settings.ts';

type ClusterView = Pick<Cluster, 'self' | 'peers' | 'rpc' | 'ring' | 'startupGate' | 'membership'>;

/** Time for a peer to save a change and answer, in ms. */
const ANSWER_MS = 2000;

/** The addresses of members that may be serving without a change. */
export interface Untold {
  /** They get it when they answer again, or when this node is a member. */
  silent: string[];
  /** They run 0.4.0, which has its own. */
  old: string[];
}

export class SettingsExchange {
  /** Called when a peer has answered. */
  onHeard: () => void = () => {};
  readonly settings: Settings;
  private hasHeard = false;
  /** On the listening clock. */
  private readonly startedAt: number;
  private readonly cluster: ClusterView;
  private readonly clock: Clock;

  constructor(settings: Settings, cluster: ClusterView, config: Config, clock: Clock) {
    this.settings = settings;
    this.cluster = cluster;
    this.clock = clock;
    this.startedAt = cluster.peers.listeningTime(clock.monotonic());
    cluster.rpc.on(ASK_SETTINGS, (_peer, _r, w) => this.writeAll(w));
    cluster.rpc.on(TELL_SETTINGS, (peer, r) => this.take(readEntries(r), peer));
    cluster.rpc.on(TELL_DIRECTIVES, async (peer, r) => {
      const told = Array.from({ length: r.varint() }, () => [config.nameOf(r.str()) ?? '', r.str()] as const);
      const pairs = told.filter(([name]) => CLUSTER_DIRECTIVES.includes(name));
      const refused = config.set(pairs);
      if (refused !== null) throw new Error(refused);
      const names = pairs.map(([name]) => name);
      settings.record(names, `a client of node ${peer.id.slice(0, 8)}`);
      await settings.save();
    });
  }

  /**
   * A member that has just started reads no client until a peer has answered, since a user may have been deleted
   * meanwhile. It waits as long as for its links.
   */
  get isAwaited(): boolean {
    if (this.hasHeard) return false;
    const { ring, peers, self } = this.cluster;
    const mayAnswer = ring.isMember(self) && ring.members.some((id) => id !== self && !peers.byId.get(id)?.isGone);
    this.hasHeard = !mayAnswer || peers.listeningTime(this.clock.monotonic()) - this.startedAt >= START_MS;
    return !this.hasHeard;
  }

  onPeerBack(peer: Peer): void {
    const { rpc, ring, startupGate } = this.cluster;
    const asked = rpc.call(peer, ASK_SETTINGS, () => {}, ANSWER_MS);
    const heard = () => {
      this.hasHeard = true;
      this.onHeard();
    };
    const taken = asked.then(
      (r) => {
        if (r.done || (ring.layout !== null && !rpc.isMember(peer.id))) return;
        // what is not saved is asked for again after the next start
        this.takeAll(r, peer).catch(() => {});
        heard();
      },
      (error: CallError) => {
        if (error.isUnknown) heard();
        else if (peer.isHealthy && !error.isRefused) this.onPeerBack(peer);
      },
    );
    startupGate.waitFor(taken);
  }

  /** This node is a member, and the peer may not have known that so far. */
  remindPeer(peer: Peer): void {
    const changed = new Map([...this.settings.all].filter(([, { stamp }]) => stamp > 0));
    if (changed.size > 0) this.tell(peer, changed).catch(() => {});
  }

  private writeAll(w: ByteWriter): void {
    if (!this.cluster.membership.isMember) return;
    w.u8(Number(this.settings.isNew));
    writeEntries(w, new Map(this.settings.all));
  }

  private async takeAll(r: ByteReader, from: Peer): Promise<void> {
    const [isNewToo, entries] = [r.u8() === 1, readEntries(r)];
    if (isNewToo || !this.settings.isNew) return this.take(entries, from);
    this.settings.adopt(entries);
    await this.settings.save();
  }

  private async take(entries: SettingEntries, from: Peer): Promise<void> {
    const news = this.settings.merge(entries);
    if (news.size === 0) return;
    // the node that has made the change may not reach all
    for (const peer of this.linked()) if (peer !== from) this.tell(peer, news).catch(() => {});
    await this.settings.save();
  }

  private linked(): Peer[] {
    return [...this.cluster.peers.byId.values()].filter((peer) => peer.link !== null);
  }

  private tell(peer: Peer, entries: SettingEntries): Promise<unknown> {
    return this.cluster.rpc.call(peer, TELL_SETTINGS, (w) => writeEntries(w, entries), ANSWER_MS);
  }

  /** A command has set these at this node. Resolves when they are on its disk, and at the peers that answer. */
  async share(names: readonly string[], by: string): Promise<Untold> {
    const { ring, peers, self } = this.cluster;
    const entries = this.settings.record(names, by);
    const members = (ring.layout?.members ?? []).filter(({ id }) => id !== self);
    const outcomes = new Map<string, keyof Untold | 'told'>();
    const told = this.linked().map(async (peer) => {
      const outcome = await this.tell(peer, entries).then(
        () => 'told' as const,
        (error: CallError) => (error.isUnknown ? this.tellOldRelease(peer, entries) : ('silent' as const)),
      );
      outcomes.set(peer.id, outcome);
    });
    await Promise.all([this.settings.save(), ...told]);
    const untold: Untold = { silent: [], old: [] };
    for (const { id, client } of members) {
      const outcome = outcomes.get(id) ?? (peers.byId.get(id)?.isGone ? 'told' : 'silent');
      if (outcome !== 'told') untold[outcome].push(client);
    }
    return untold;
  }

  private async tellOldRelease(peer: Peer, entries: SettingEntries): Promise<'told' | 'old'> {
    const pairs = [...entries].filter(([name]) => isSharedByOldRelease(name));
    const fill = (w: ByteWriter) => {
      w.varint(pairs.length);
      for (const text of pairs.flatMap(([name, { value }]) => [name, value!])) w.str(text);
    };
    return this.cluster.rpc.call(peer, TELL_DIRECTIVES, fill, ANSWER_MS).then(
      () => (pairs.length === entries.size ? 'told' : 'old'),
      () => 'old',
    );
  }
}
