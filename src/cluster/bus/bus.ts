/**
 * The cluster bus: the transport between nodes, which keeps one authenticated link to each reachable node. The bus
 * carries frames without interpreting them; `messages` lists their kinds.
 *
 * `dialer` makes the outgoing connections, this file accepts the incoming ones, and `link-setup` decides which
 * connection becomes the link to a node. A link loses nothing while it is up, and keeps the order of messages except
 * where `fragments` lets them overtake a large one. When a link goes down, the messages in flight may be lost. When
 * the `credentials` change, `renewals` moves the links to new connections, and they stay up.
 *
 * Nothing is allocated per frame. The outgoing frames of a tick (one turn of the event loop) are collected in one
 * buffer and written at the tick's end, and incoming frames are read in place.
 */

import type { Timer } from '../../ports/clock.ts';
import { FailedHandshakes } from '../../ports/failed-handshakes.ts';
import type { Listener, TlsOptions } from '../../ports/transport.ts';
import { Complaints } from './complaints.ts';
import { Credentials, type Secrets } from './credentials.ts';
import { Dialer, KEEPALIVE_SECONDS } from './dialer.ts';
import { PART_BYTES } from './fragments.ts';
import { closeText, KIND_PING, KIND_PONG } from './handshake.ts';
import type { Link } from './link.ts';
import { LinkSetup } from './link-setup.ts';
import { type BusListener, IGNORE_BUS_EVENTS } from './listener.ts';
import type { BusOptions, BusStats } from './options.ts';
import { Renewals } from './renewals.ts';
import { DOWN, HANDSHAKING, PROVEN, UP, type Wire } from './wire.ts';

/** A link on which nothing has arrived for this long is sent a PING, in ms. */
export const LINK_PING_MS = 2000;
/** A link on which nothing has arrived for this long is closed, in ms, unless the peer signals that it is busy. */
export const LINK_DEAD_MS = 10_000;
/** How long a closing bus waits for its last frames to be sent and its connections to end, in ms. */
const CLOSE_MS = 250;

const SWEEP_MS = 1000;
/**
 * A link's silence is measured in whole periodic checks, so it can appear longer than the peer was really blocked. A
 * busy peer is allowed this many extra checks to make up for that.
 */
const SILENT_SWEEPS_SLACK = 2;

/** Returns TLS options that demand a certificate from every connecting node, even if clients need none. */
const forNodes = (tls: TlsOptions | null): TlsOptions | null => tls && { ...tls, authClients: 'yes' };

const SPEAKS_TLS = 'it speaks TLS, and this node does not. That is normal only while TLS is turned on or off';

export class Bus {
  /** @internal The receiver of the bus's events. Only `start` sets it. */
  listener: BusListener = IGNORE_BUS_EVENTS;
  readonly stats: BusStats = {
    framesIn: 0,
    framesOut: 0,
    writes: 0,
    bytesIn: 0,
    bytesOut: 0,
    links: 0,
    refused: 0,
    dropped: 0,
    full: 0,
  };

  readonly dialer: Dialer;
  readonly setup: LinkSetup;
  readonly renewals: Renewals;
  /** The secrets and TLS settings. Only `setSecrets` and `renewTls` change them. */
  readonly credentials: Credentials;
  /** @internal */
  readonly complaints: Complaints;
  private readonly failedHandshakes: FailedHandshakes;
  /** @internal */
  readonly partBytes: number;
  /** @internal */
  readonly options: BusOptions;
  /** @internal The established links, by node id. */
  readonly linksByNode = new Map<string, Wire>();
  /** @internal All open connections, including those that have not become links. */
  readonly wires = new Set<Wire>();
  private readonly cuts = new Set<string>();
  private readonly serverSockets: Listener[] = [];
  /**
   * True if this node makes no more links, because another server with the same node id has prevailed. The node still
   * dials, so that the other server can report the duplicate.
   */
  isRetired = false;
  private readonly sweeper: Timer;
  private lastSweepAt: number;
  isClosed = false;
  isSuspended = false;
  private toFlush: Wire[] = [];
  private spareToFlush: Wire[] = [];
  private isFlushScheduled = false;

  constructor(o: BusOptions) {
    this.options = o;
    this.credentials = new Credentials(o, o.tls);
    this.partBytes = o.partBytes ?? PART_BYTES;
    this.dialer = new Dialer(this, o);
    this.setup = new LinkSetup(this, o);
    this.renewals = new Renewals(this, o.timers);
    this.complaints = new Complaints(o);
    this.failedHandshakes = new FailedHandshakes(o);
    this.lastSweepAt = o.clock.monotonic();
    this.sweeper = o.timers.every(SWEEP_MS, () => this.sweep());
  }

  /** Sets the listener. The owner calls this once, before the bus listens or dials. */
  start(listener: BusListener): void {
    this.listener = listener;
  }

  /**
   * Listens for nodes on one address, and resolves with the bound `host:port`. It may be called for several addresses.
   */
  async listen(host: string, port: number): Promise<string> {
    const tls = forNodes(this.credentials.tls) ?? undefined;
    const onTlsFailure = this.failedHandshakes.report;
    const any = host === '' || host === '*';
    const listener = await this.options.transport.listen(
      { host: any ? undefined : host, port, tls, onTlsFailure, keepAliveSeconds: KEEPALIVE_SECONDS },
      (connection) => this.setup.accept(connection),
    );
    this.serverSockets.push(listener);
    return listener.address;
  }

  /**
   * Listens on each of the hosts, and resolves with the bound addresses. An optional host is skipped if binding fails.
   */
  async listenOnAll(binds: readonly { host: string; isOptional: boolean }[], port: number): Promise<string[]> {
    const addresses: string[] = [];
    for (const { host, isOptional } of binds) {
      try {
        addresses.push(await this.listen(host, port));
      } catch (error) {
        if (!isOptional) throw error;
      }
    }
    return addresses;
  }

  /** Replaces the secrets. Links that use a removed secret are closed, and the others move to the preferred secret. */
  setSecrets(secrets: Secrets): void {
    if (this.credentials.setSecrets(secrets)) this.onCredentialsChange(false);
  }

  /**
   * Loads new TLS settings, and returns a function that applies them. Throws if the files are invalid. If the settings
   * require TLS, links in plain text are closed. The other links move to connections with the new settings.
   * @param tls null to turn TLS off
   * @param hasNewCertificates true if the files differ from those that were loaded before
   */
  renewTls(tls: TlsOptions | null, hasNewCertificates: boolean): () => void {
    const renewals = this.serverSockets.map((l) => l.renewTls?.(forNodes(tls)));
    if (tls !== null) this.options.transport.readTls?.(tls);
    return () => {
      const { credentials } = this;
      const modeOf = () => (credentials.tls === null ? null : credentials.isTlsOptional);
      const before = modeOf();
      for (const renew of renewals) renew?.();
      credentials.tls = tls;
      const renewsAll = tls !== null && hasNewCertificates;
      if (renewsAll || modeOf() !== before) this.onCredentialsChange(renewsAll);
      this.listener.onLinksChange();
    };
  }

  private onCredentialsChange(hasNewCertificates: boolean): void {
    const { credentials } = this;
    // A handshake that is under way uses the old credentials, so it has to begin again.
    for (const wire of [...this.wires]) if (wire.phase !== UP) this.setup.dismiss(wire);
    for (const link of [...this.linksByNode.values()]) {
      const { source, proof, successor, address } = link;
      if (credentials.allows({ connection: source, key: proof.key }) && (!successor || credentials.allows(successor))) {
        this.renewals.onCredentialsChange(link, hasNewCertificates);
        continue;
      }
      const what = credentials.allowsConnection(source) ? 'a secret that has been removed' : 'plain text';
      this.options.log.warn(
        { address },
        `closed the link with ${address}, which used ${what}. If it does not come up again, finish the change at that node`,
      );
      // The link carries nothing more. The caller may be in the middle of a command, so the link is closed later.
      link.mute();
      this.renewals.forget(link);
      this.options.timers.endOfTick(() => this.end(link));
    }
    this.dialer.dialNow();
  }

  /** Returns the link to a node, or null if there is none. */
  link(nodeId: string): Link | null {
    return this.linksByNode.get(nodeId) ?? null;
  }

  links(): IterableIterator<Link> {
    return this.linksByNode.values();
  }

  /** Sends the queued frames, and closes all connections and listening sockets. */
  async close(): Promise<void> {
    if (this.isClosed) return;
    this.isClosed = true;
    this.sweeper.cancel();
    this.dialer.stop();
    for (const link of this.linksByNode.values()) this.renewals.forget(link);
    const open = [...this.wires];
    this.wires.clear();
    this.linksByNode.clear();
    const ends = open.map(
      (wire) =>
        new Promise<void>((done) => {
          wire.connection.handler = { onData() {}, onEnd() {}, onDrain() {}, onClose: done };
          wire.shut(wire.phase === UP);
        }),
    );
    let late: Timer | null = null;
    const enough = new Promise<void>((done) => {
      late = this.options.timers.after(CLOSE_MS, done);
    });
    await Promise.all(this.serverSockets.map((l) => l.close()));
    await Promise.race([Promise.all(ends), enough]);
    late!.cancel();
    for (const wire of open) wire.connection.destroy();
  }

  /**
   * Closes all connections, and neither dials nor accepts new ones until `resume`. It is called before this node
   * changes the identity that it has sent in its handshakes, such as its cluster id.
   */
  suspend(): void {
    this.isSuspended = true;
    for (const wire of [...this.wires]) this.end(wire, true);
  }

  resume(): void {
    this.isSuspended = false;
    this.dialer.dialNow();
  }

  /** Closes all links and makes no new ones, because this node has a twin or stays out of its cluster. */
  retire(): void {
    this.isRetired = true;
    for (const wire of [...this.linksByNode.values()]) this.end(wire);
  }

  // ------------------------------------------------------------------ closing connections

  /**
   * @internal Closes a connection, whatever the cause, and notifies the dialer. If the connection was a link, the
   * listener is notified too. If `gently` is true, the queued frames are sent first.
   */
  end(wire: Wire, gently = false): void {
    if (wire.phase === DOWN) return;
    const { phase, challenger } = wire;
    wire.challenger = null;
    wire.shut(gently);
    this.wires.delete(wire);
    this.setup.forget(wire);
    this.renewals.forget(wire);
    if (this.isClosed) return;
    if (wire.beacon !== null) this.end(wire.beacon);
    if (phase === PROVEN) {
      const rival = this.linksByNode.get(wire.nodeId);
      if (rival?.challenger === wire) rival.challenger = null;
    }
    if (wire.want?.renews === undefined) this.dialer.onConnectionEnd(wire);
    else this.renewals.onAttemptEnd(wire.want);
    if (phase !== UP || this.linksByNode.get(wire.nodeId) !== wire) return;
    this.linksByNode.delete(wire.nodeId);
    this.dialer.onLinkDown(wire);
    this.listener.onLinksChange();
    this.listener.onDown(wire);
    if (challenger !== null && challenger.phase === PROVEN) this.setup.confirm(challenger);
  }

  /**
   * @internal Handles a connection that the other end has closed, and reports it if a dialled handshake was cut short.
   */
  onClosedByPeer(wire: Wire): void {
    const { want, phase } = wire;
    this.end(wire);
    if (want === null || wire.isMuted || (phase !== HANDSHAKING && phase !== PROVEN)) return;
    const perhaps = wire.connection.isTls
      ? 'it does not accept the certificate of this node (tls-cert-file)'
      : 'it wants TLS';
    this.onHandshakeFailure(wire, `it closed the connection during the handshake; perhaps ${perhaps}`, 'warn');
  }

  /**
   * @internal Closes a connection that has delivered an invalid frame, or a frame that its phase does not allow.
   * @param isTls true if the input looks like the beginning of a TLS handshake
   */
  onMalformedFrame(wire: Wire, isTls = false): void {
    if (wire.phase === DOWN) return;
    if (wire.phase !== UP) {
      this.setup.refuse(wire, 'protocol', isTls ? SPEAKS_TLS : closeText('protocol', wire.handshake.own));
      return;
    }
    const { address, nodeId } = wire;
    this.complaints.log(
      address,
      'warn',
      'closed a bus link after a malformed frame. If this repeats, check the network and any proxy in between',
      { node: nodeId },
    );
    this.end(wire);
  }

  /**
   * @internal Logs an exception from the handler of a frame. The caller then closes only the link that delivered it.
   */
  onHandlerError(wire: Wire, error: unknown): void {
    const { nodeId } = wire;
    this.options.log.error(
      { node: nodeId, error: error instanceof Error ? error.stack : String(error) },
      'closed a bus link because handling a message from the peer failed. If this repeats, report it as a bug',
    );
  }

  /** Closes a link that could not queue a message. Its sender may be in the middle of a command, so not at once. */
  onOverflow(wire: Wire, kind: number, bytes: number): void {
    this.options.log.error(
      { node: wire.nodeId, kind, bytes, queued: wire.pending() },
      'a message to another node could not be queued, so the link is closed and opened again. Give this node more memory, or use smaller values',
    );
    this.options.timers.endOfTick(() => this.end(wire));
  }

  /** @internal Reports why the handshake of a connection, which is closed already, has failed. */
  onHandshakeFailure({ want, connection }: Wire, why: string, level: 'warn' | 'debug'): void {
    // The source port of an incoming connection differs each time, so the log names only its host.
    if (want === null) this.reportRefusal(connection.remote, why, level, connection.remote.replace(/:\d+$/, ''));
    else if (want.renews === undefined) this.reportRefusal(want.address, why, level);
    else this.renewals.onFailure(want, why);
  }

  /** @internal Counts and logs a failed connection attempt or handshake, and notifies the listener. */
  reportRefusal(address: string, why: string, level: 'warn' | 'debug', about = address): void {
    this.stats.refused++;
    this.dialer.noteTrouble(address, why);
    this.complaints.log(about, level, `no link with ${about}: ${why}`);
    this.listener.onRefused(address, why);
  }

  // ------------------------------------------------------------------ liveness and flushing

  /**
   * Sends a PONG at once, even in the middle of a tick, over every link that gets heartbeats. It shows these peers that
   * this node's main thread is still making progress.
   */
  sendSignOfLife(): void {
    for (const wire of this.linksByNode.values()) {
      if (wire.isResting) continue;
      wire.queueControlFrame(KIND_PONG);
      wire.flush();
    }
  }

  /**
   * @internal Handles a signal from the peer's beacon thread that the peer's main thread is blocked. The link may then
   * stay silent for up to `limitMs`.
   */
  onBeaconSignal(link: Wire, limitMs: number): void {
    // A link that stays silent beyond the limit may be broken, and repeated busy signals must not hide that.
    if ((link.silentSweeps - SILENT_SWEEPS_SLACK) * SWEEP_MS > limitMs) return;
    link.busyLimitMs = limitMs + SILENT_SWEEPS_SLACK * SWEEP_MS;
    this.listener.onBusy(link);
  }

  /** Sends a PING over silent links, and closes those that stay silent. Links that get no heartbeats are exempt. */
  private sweep(): void {
    const now = this.options.clock.monotonic();
    // If this node has stalled, the peers' data may be waiting unread, so their silence does not count.
    const stalled = now - this.lastSweepAt > 2 * SWEEP_MS;
    this.lastSweepAt = now;
    for (const wire of [...this.linksByNode.values()]) {
      if (wire.isMuted) continue;
      wire.silentSweeps = stalled || wire.isResting ? 1 : wire.silentSweeps + 1;
      if (wire.silentSweeps * SWEEP_MS > Math.max(LINK_DEAD_MS, wire.busyLimitMs)) {
        this.options.log.warn(
          { node: wire.nodeId, address: wire.address },
          'closed a bus link because the peer was silent for too long. Check that node and the network',
        );
        this.end(wire);
      } else if (wire.silentSweeps * SWEEP_MS > LINK_PING_MS) {
        wire.queueControlFrame(KIND_PING);
        wire.flush();
      }
    }
  }

  /** @internal Schedules a flush of the connection at the end of the current tick. */
  scheduleFlush(wire: Wire): void {
    this.toFlush.push(wire);
    if (this.isFlushScheduled || this.options.tick?.willFlush) return;
    this.isFlushScheduled = true;
    this.options.timers.endOfTick(this.onTickEnd);
  }

  private readonly onTickEnd = (): void => {
    this.isFlushScheduled = false;
    this.flush();
  };

  /** Flushes the connections on which frames were queued in this tick. */
  flush(): void {
    const { toFlush } = this;
    this.toFlush = this.spareToFlush;
    this.spareToFlush = toFlush;
    for (const wire of toFlush) wire.onTickEnd();
    toFlush.length = 0;
  }

  // ------------------------------------------------------------------ fault injection

  /**
   * Simulates a network partition from a node until `heal` is called. All traffic to and from the node is silently
   * dropped, including busy signals, and no handshake with it completes.
   */
  cut(nodeId: string): void {
    this.cuts.add(nodeId);
    for (const wire of this.wires) if (wire.nodeId === nodeId) wire.mute();
    this.listener.onLinksChange();
  }

  /** Simulates a network partition from a node as `cut` does, and also closes the link at once. */
  sever(nodeId: string): void {
    this.cut(nodeId);
    for (const wire of [...this.wires]) if (wire.nodeId === nodeId) this.end(wire);
  }

  /** Ends a simulated network partition. The old link has lost frames, so it is closed and a new link is dialled. */
  heal(nodeId: string): void {
    if (!this.cuts.delete(nodeId)) return;
    for (const wire of [...this.wires]) if (wire.nodeId === nodeId && wire.isMuted) this.end(wire);
    this.dialer.dialNow(nodeId);
  }

  isCut(nodeId: string): boolean {
    return this.cuts.has(nodeId);
  }
}
