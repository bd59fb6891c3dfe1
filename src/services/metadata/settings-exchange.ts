/**
 * The part of replicating the cluster's settings that goes beyond `ReplicatedMap`:
 *
 * - Whenever a peer becomes reachable, this node fetches all settings from it. A starting node waits for that, so that
 *   it does not authenticate a user who was deleted while it was down.
 * - A command that changes a setting learns which members may have missed the change.
 *
 * Only changes from members are accepted. A change made on any other node spreads once that node is a member.
 */
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { CallError } from '../../cluster/bus/rpc.ts';
import { ASK_SETTINGS } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { START_MS } from '../../cluster/readiness/startup-gate.ts';
import type { Clock } from '../../ports/clock.ts';
import { ANSWER_MS, RETRY_MS } from './replicated-map.ts';
import { readSettings, type Settings, writeSettings } from './settings.ts';

type ClusterView = Pick<
  Cluster,
  'self' | 'peers' | 'rpc' | 'ring' | 'routes' | 'startupGate' | 'membership' | 'events' | 'sleep'
>;

export class SettingsExchange {
  /** Called when a peer has responded to the request for its settings. */
  private readonly onHeard: () => void;
  readonly settings: Settings;
  private hasHeard = false;
  /** When this object was created, in ms on the clock of `Peers.listeningTime`, which leaves out this node's stalls. */
  private readonly startedAt: number;
  private readonly cluster: ClusterView;
  private readonly clock: Clock;

  constructor(settings: Settings, cluster: ClusterView, clock: Clock, onHeard: () => void) {
    this.onHeard = onHeard;
    this.settings = settings;
    this.cluster = cluster;
    this.clock = clock;
    this.startedAt = cluster.peers.listeningTime(clock.monotonic());
    cluster.rpc.onByHand(ASK_SETTINGS, (_peer, _question, w) => this.writeAll(w));
    // The stored settings are loaded before the cluster is opened, so their map is connected only now.
    settings.map.connect(cluster);
  }

  /**
   * True while a starting member must not read from clients, because no peer has sent its settings yet and a user may
   * have been deleted in the meantime. The wait ends after `START_MS` at the latest.
   */
  get isAwaited(): boolean {
    if (this.hasHeard) return false;
    const { ring, peers, self } = this.cluster;
    const mayAnswer = ring.isMember(self) && ring.members.some((id) => id !== self && !peers.byId.get(id)?.isGone);
    this.hasHeard = !mayAnswer || peers.listeningTime(this.clock.monotonic()) - this.startedAt >= START_MS;
    return !this.hasHeard;
  }

  onPeerBack(peer: Peer): void {
    this.cluster.startupGate.waitFor(this.ask(peer));
  }

  /** Requests all settings from a peer, and retries until the peer responds or is no longer healthy. */
  private ask(peer: Peer): Promise<void> {
    const { rpc, ring } = this.cluster;
    return rpc.call(peer, ASK_SETTINGS, null, ANSWER_MS).then(
      (r) => {
        if (r.done || (ring.layout !== null && !rpc.isMember(peer.id))) return;
        // A failed save is ignored, because the settings are requested again after the next start.
        this.takeAll(r).catch(() => {});
        this.hasHeard = true;
        this.onHeard();
      },
      async (error: CallError) => {
        if (error.isRefused || !peer.isHealthy) return;
        await this.cluster.sleep(RETRY_MS);
        if (peer.isHealthy) await this.ask(peer);
      },
    );
  }

  private writeAll(w: ByteWriter): void {
    if (!this.cluster.membership.isMember) return;
    w.u8(Number(this.settings.isNew));
    writeSettings(w, this.settings.all);
  }

  private async takeAll(r: ByteReader): Promise<void> {
    const [isNewToo, entries] = [r.u8() === 1, readSettings(r)];
    if (isNewToo || !this.settings.isNew) return this.settings.map.take(entries);
    this.settings.adopt(entries);
    await this.settings.map.save();
  }

  /**
   * Records and replicates the settings that a command has set at this node. Resolves when they are on disk here and on
   * the peers that respond, with the addresses of the members that may be serving clients without the change. These
   * get the change when they respond again, or when this node is a member.
   * @param words as in `Settings.record`
   */
  async share(names: readonly string[], by: string, words: readonly string[] | null): Promise<string[]> {
    const { ring, peers, self } = this.cluster;
    const entries = this.settings.record(names, by, words);
    const members = (ring.layout?.members ?? []).filter(({ id }) => id !== self);
    const errors = new Map([...(await this.settings.map.publish(entries))].map(([peer, error]) => [peer.id, error]));
    const isTold = (id: string) => (errors.has(id) ? errors.get(id) === null : peers.byId.get(id)?.isGone);
    return members.filter(({ id }) => !isTold(id)).map(({ client }) => client);
  }
}
