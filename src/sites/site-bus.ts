/**
 * The bus between sites. It holds the links to the nodes of other sites, and provides RPCs, key transfer and Merkle
 * exchange over those links.
 *
 * It is separate from the cluster bus, with its own port, its own authentication key and long timeouts. Trouble on this
 * bus therefore never affects routing, readiness or failure detection within the site. There is no failure detector
 * here: a remote node counts as healthy until its link closes.
 */
import { hash } from 'node:crypto';
import { Bus } from '../cluster/bus/bus.ts';
import type { Secrets } from '../cluster/bus/credentials.ts';
import { SITE_BUS } from '../cluster/bus/handshake.ts';
import type { Link } from '../cluster/bus/link.ts';
import { IGNORE_BUS_EVENTS } from '../cluster/bus/listener.ts';
import * as m from '../cluster/bus/messages.ts';
import type { Peer } from '../cluster/bus/peers.ts';
import { Rpc } from '../cluster/bus/rpc.ts';
import { OwnAddress } from '../cluster/discovery/own-address.ts';
import { Listeners } from '../cluster/events/cluster-events.ts';
import { MessageHandlers } from '../cluster/events/message-handlers.ts';
import { RepairStats } from '../cluster/repair/deps.ts';
import { MerkleExchange } from '../cluster/repair/merkle-exchange.ts';
import { KeyFetcher, type PeerTiming } from '../cluster/replication/key-fetcher.ts';
import { StateTransfer } from '../cluster/replication/state-transfer.ts';
import type { KeyPlace } from '../store/keyspace/database.ts';
import type { SiteDeps } from './deps.ts';
import { ASK_ADMISSION, ASK_SITE_FACTS, HEARTBEAT, SITE_TIMEOUT_MS } from './messages.ts';
import { RemoteNode } from './remote-site.ts';

/** The offset of the byte in a `CALL` message that names the RPC. It follows the number of the call. */
const RPC_KIND_OFFSET = 7;

/** Replaces the failure detector with fixed, long timeouts. */
const SITE_TIMING: PeerTiming = {
  listeningTime: (now) => now,
  timeoutMs: () => SITE_TIMEOUT_MS,
  detector: { hedgeMs: () => SITE_TIMEOUT_MS },
  onAnswer() {},
  onTimeout() {},
};

/** Derives the secrets of this bus from the cluster's, so that a proof for one bus is worthless on the other. */
function forSites({ secret, newSecret }: Secrets): Secrets {
  return { secret: `${secret}\0sites`, newSecret: newSecret && `${newSecret}\0sites` };
}

export class SiteBus {
  readonly bus: Bus;
  readonly address: OwnAddress;
  readonly messages: MessageHandlers;
  readonly rpc: Rpc;
  readonly exchange: MerkleExchange;
  readonly stats = new RepairStats();
  /** The linked nodes, by their names on this bus. A name is a hash of the node's id and actor. */
  readonly nodes = new Map<string, RemoteNode>();
  readonly linkDown = new Listeners<RemoteNode>();
  private readonly stateTransfer: StateTransfer;
  private readonly fetcher: KeyFetcher;
  private readonly deps: SiteDeps;

  constructor(deps: SiteDeps) {
    const { cluster, store, clock, log, options } = deps;
    const { nodeId, actor, session: generation } = store.identity;
    const { uncommitted, trees } = cluster;
    this.deps = deps;
    this.address = new OwnAddress(options.address, options.seeds);
    // A node restored from a backup has the original's node id. The actor makes its name differ, so that the copy does
    // not displace the original's links.
    const name = hash('sha1', `${nodeId} ${actor}`);
    const bus = (this.bus = new Bus({
      ...deps,
      hello: (local) => ({ nodeId: name, clusterId: SITE_BUS, generation, ...this.address.at(local) }),
      ...forSites(cluster.options),
      tls: options.tls,
    }));
    const messages = (this.messages = new MessageHandlers(log));
    const rpc = (this.rpc = new Rpc(SITE_TIMING, clock, () => true));
    cluster.clockVote.answerOn(rpc);
    const passOn = (place: KeyPlace) => this.passOn(place);
    const stateTransfer = (this.stateTransfer = new StateTransfer(
      { readGrants: cluster.readGrants, store, clock, log, uncommitted, onNewerState: passOn },
      SITE_TIMEOUT_MS,
    ));
    const fetcher = (this.fetcher = new KeyFetcher({
      store,
      peers: SITE_TIMING,
      clock,
      stateTransfer,
      uncommitted,
    }));
    const limits = { callMs: SITE_TIMEOUT_MS, comparisonMs: SITE_TIMEOUT_MS };
    const isWithheld = () => !cluster.readGrants.admitsWrite();
    this.exchange = new MerkleExchange(
      { store, trees, clock, rpc, stateTransfer, fetcher, passOn, isWithheld, showsOnlyStored: true },
      this.stats,
      limits,
    );

    messages.onAsync(m.CALL, (peer, r) => rpc.onCall(peer, r));
    messages.on(m.ANSWER, (peer, r) => rpc.onAnswer(peer, r));
    messages.on(m.EXCHANGE, (peer, frame) => this.exchange.onExchange(peer, frame));
    messages.onAsync(m.FETCH, (peer, r) => fetcher.onFetch(peer, r));
    messages.on(m.FETCHED, (peer, r) => fetcher.onFetched(peer, r));
    messages.onAsync(m.STATES, (peer, r) => stateTransfer.receiver.onStates(peer, r.buf, r.pos, r.end));
    messages.on(m.WATERMARKS, (_, demands) => cluster.outdatedFiles.learn(new Map(demands)));
    messages.on(m.STATES_TAKEN, (peer, r) => stateTransfer.onStatesTaken(peer, r));
    bus.start({
      ...IGNORE_BUS_EVENTS,
      onUp: (link) => {
        this.address.learn(link.local);
        this.nodes.set(link.nodeId, new RemoteNode(link));
      },
      onDown: (link) => this.onLinkDown(link),
      onFrame: (link, kind, buf, start, end) => this.onFrame(link, kind, buf, start, end),
    });
    bus.suspend();
  }

  /** Returns the remote node behind the peer that a message handler was called with. */
  readonly nodeOf = (peer: Peer): RemoteNode => this.nodes.get(peer.id)!;

  /** True if keys are in flight to or from another site. */
  get isBusy(): boolean {
    return this.stateTransfer.outstanding > 0 || this.fetcher.outstanding > 0;
  }

  listen(): Promise<string[]> {
    const { cluster, options } = this.deps;
    return this.bus.listenOnAll(cluster.options.binds, options.port);
  }

  /** Calls `Bus.setSecrets` with the secrets that are derived from those of the cluster. */
  setSecrets(secrets: Secrets): void {
    this.bus.setSecrets(forSites(secrets));
  }

  sweep(now: number): void {
    for (const part of [this.rpc, this.fetcher, this.stateTransfer, this.exchange]) part.sweep(now);
  }

  private onLinkDown(link: Link): void {
    const node = this.nodes.get(link.nodeId)!;
    this.nodes.delete(link.nodeId);
    node.peer.link = null;
    node.inbox.length = 0;
    for (const part of [this.rpc, this.fetcher, this.stateTransfer, this.exchange]) part.onLinkDown(node.peer);
    this.linkDown.emit(node);
  }

  private onFrame(link: Link, kind: number, buf: Buffer, start: number, end: number): void {
    const node = this.nodes.get(link.nodeId)!;
    const asks = kind === m.CALL ? buf[start + RPC_KIND_OFFSET] : 0;
    const isIntroduction =
      kind === m.ANSWER || kind === HEARTBEAT.kind || asks === ASK_SITE_FACTS.kind || asks === ASK_ADMISSION.kind;
    if (node.site !== null || isIntroduction) this.messages.dispatch(node.peer, link, kind, buf, start, end);
    else link.destroy();
  }

  /** Stores a key that a resync has received, and sends it to its other replicas, before it is acknowledged. */
  private passOn(place: KeyPlace): Promise<unknown> {
    const { cluster, store } = this.deps;
    const { targets, absentOwners } = cluster.routes.of(store.keys.partitionOf(place.slot)).write;
    const well = targets.filter((peer) => peer.isHealthy);
    for (const owner of absentOwners) cluster.hints.add(owner, place);
    return Promise.all([store.journal.flush(), well.length > 0 && cluster.stateTransfer.sendToAll(well, place, false)]);
  }
}
