/**
 * Turns connections into links. It runs the handshake on each connection, and makes sure that two nodes keep only one
 * link even if both dial at once.
 *
 * A connection becomes the `Link` to a node when both ends are authenticated and the node with the lower id has sent
 * CONFIRM. A connection that arrives while a link exists is a *challenger*. The existing link is then sent a PING, and
 * the challenger replaces it only if nothing arrives in time. The same test tells a restarted node from a *twin*, which
 * is a second running server with the same node id.
 */
import { timingSafeEqual } from 'node:crypto';
import { KIND_HELLO } from '../../base/bus-hello.ts';
import { MAX_BUSY_MS } from '../../base/limits.ts';
import type { Connection } from '../../ports/transport.ts';
import { decodeBusyFrame } from './busy-frame.ts';
import { type Dialer, type DialerOwner, REDIAL_ALIAS_MS } from './dialer.ts';
import {
  BUS_VERSION,
  CLOSE_CODES,
  CLOSE_TEXTS,
  type CloseReason,
  closeReason,
  closeText,
  Handshake,
  KIND_BUSY,
  KIND_CLOSE,
  KIND_CONFIRM,
  KIND_PING,
  KIND_RENEW,
  MIN_BUS_VERSION,
  NONCE_BYTES,
  type Role,
  type Versions,
} from './handshake.ts';
import { KNOWN_NODE } from './link-policy.ts';
import type { BusOptions } from './options.ts';
import type { Renewals } from './renewals.ts';
import { type DialTarget, DOWN, HANDSHAKING, PROVEN, UP, Wire, type WireOwner } from './wire.ts';

/** The maximum number of accepted connections that are not authenticated yet. Beyond it, the oldest is closed. */
export const MAX_UNPROVEN_CONNECTIONS = 256;
/** The timeout of a handshake, in ms. */
export const HANDSHAKE_MS = 5000;
/** How long an existing link has to answer a PING before a newer connection from the same node replaces it, in ms. */
export const CHALLENGE_MS = 500;
/** A second server with this node's id is assumed to have stopped if no handshake has shown it for this long, in ms. */
const TWIN_MS = 2 * REDIAL_ALIAS_MS;

/**
 * Returns the bus address of the other end: the dialled address, or else the remote host with the port that its HELLO
 * announces. That port is not authenticated, so the result is only for display.
 */
function placeOf(wire: Wire): string {
  const { remote } = wire.connection;
  const port = /:\d{1,5}$/.exec(wire.hello.bus)?.[0];
  return wire.want?.address ?? (port === undefined ? remote : remote.replace(/:\d+$/, port));
}

/** The part of the `Bus` that the setup of links uses. */
interface SetupOwner
  extends WireOwner,
    Pick<DialerOwner, 'isClosed' | 'isSuspended' | 'isRetired' | 'isCut' | 'credentials'> {
  readonly dialer: Dialer;
  readonly renewals: Renewals;
  readonly wires: Set<Wire>;
  readonly linksByNode: Map<string, Wire>;
  onBeaconSignal(link: Wire, limitMs: number): void;
  onHandshakeFailure(wire: Wire, why: string, level: 'warn' | 'debug'): void;
}

type SetupOptions = Pick<BusOptions, 'hello' | 'versions' | 'clock' | 'timers' | 'random'>;

export class LinkSetup {
  private readonly bus: SetupOwner;
  private readonly options: SetupOptions;
  private readonly versions: Versions;
  private readonly ownId: string;
  /** The accepted connections that are not authenticated yet, oldest first. */
  private readonly unproven = new Set<Wire>();
  /** The random id of this process that is sent in each HELLO. It is 0 before the first handshake. */
  private runId = 0;
  /** The address of another server that has this node's id, and the monotonic time of the last handshake with it. */
  private twinSighting: { address: string; at: number } | null = null;

  constructor(bus: SetupOwner, options: SetupOptions) {
    this.bus = bus;
    this.options = options;
    this.versions = options.versions ?? [MIN_BUS_VERSION, BUS_VERSION];
    this.ownId = options.hello('', KNOWN_NODE).nodeId;
  }

  /** The address of another running server that has this node's id, or null if none was seen recently. */
  get twin(): string | null {
    return this.twinSighting !== null && this.options.clock.monotonic() - this.twinSighting.at < TWIN_MS
      ? this.twinSighting.address
      : null;
  }

  accept(connection: Connection): void {
    if (this.bus.isClosed || this.bus.isSuspended || !this.bus.credentials.allowsConnection(connection)) {
      connection.destroy();
      return;
    }
    if (this.unproven.size >= MAX_UNPROVEN_CONNECTIONS) {
      // A real peer finishes its handshake in a few round trips, so it is unlikely to be the oldest connection.
      const [oldest] = this.unproven;
      this.bus.end(oldest);
    }
    this.unproven.add(this.beginHandshake('accept', connection, null));
  }

  beginHandshake(role: Role, connection: Connection, want: DialTarget | null): Wire {
    const nonce = this.options.random.bytes(NONCE_BYTES);
    // The run id only has to be random, so it is taken from the first nonce.
    if (this.runId === 0) this.runId = nonce.readUInt32LE(0);
    const hello = this.options.hello(connection.local, want?.reason ?? KNOWN_NODE);
    const shake = new Handshake(role, this.bus.credentials.keys, this.versions, { ...hello, run: this.runId }, nonce);
    const deadline = this.options.timers.after(HANDSHAKE_MS, () => {
      if (wire.isMuted) this.bus.end(wire);
      else this.refuse(wire, 'timeout', CLOSE_TEXTS.timeout);
    });
    const wire = new Wire(this.bus, connection, shake, want, deadline);
    this.bus.wires.add(wire);
    if (want !== null) want.wire = wire;
    if (role === 'dial') {
      const { kind, payload } = shake.start();
      wire.queueControlFrame(kind, payload);
      if (wire.isRenewal) wire.queueControlFrame(KIND_RENEW);
      wire.flush();
    }
    return wire;
  }

  /** Handles a frame on a connection that is not a link: a step of the handshake, or a busy signal from a peer. */
  onHandshakeFrame(wire: Wire, kind: number, buf: Buffer, start: number, end: number): void {
    const isFromBeacon = kind === KIND_BUSY && wire.want === null && wire.handshake.peer === null;
    if (isFromBeacon || wire.beaconOf !== null) {
      if (!isFromBeacon || !this.acceptBusyFrame(wire, buf.subarray(start, end))) this.bus.end(wire);
      return;
    }
    if (kind === KIND_CLOSE) {
      this.onCloseFrame(wire, buf, start, end);
      return;
    }
    if (wire.phase === PROVEN) {
      const { handshake } = wire;
      // Only the node with the lower id sends CONFIRM, so no other frame is valid in this phase.
      if (kind === KIND_CONFIRM && handshake.peer!.nodeId < this.ownId) this.install(wire);
      else this.bus.onMalformedFrame(wire);
      return;
    }
    const { handshake } = wire;
    if (kind === KIND_RENEW && wire.want === null && handshake.peer !== null) {
      wire.isRenewal = true;
      return;
    }
    const { reply, proven, refusal } = handshake.receive(kind, buf, start, end);
    if (kind === KIND_HELLO && handshake.peer !== null && this.endsAtHello(wire)) return;
    if (this.bus.isRetired && refusal === null) {
      if (wire.want === null) this.refuse(wire, 'retired', CLOSE_TEXTS.retired);
      else this.bus.end(wire);
      return;
    }
    if (reply !== null) wire.queueControlFrame(reply.kind, reply.payload);
    if (refusal !== null) {
      if (refusal.reason === 'sameId')
        this.twinSighting = { address: placeOf(wire), at: this.options.clock.monotonic() };
      this.refuse(wire, refusal.reason, refusal.why);
    } else if (proven) this.onProven(wire);
  }

  /**
   * Handles a BUSY frame from a peer's beacon, the thread that signals while the peer's main thread is blocked. The
   * beacon's connection needs no handshake, because each frame carries a token derived from the link's handshake.
   * Returns false if the frame matches no link, which is normal just after a link has been replaced.
   */
  private acceptBusyFrame(wire: Wire, payload: Buffer): boolean {
    const frame = decodeBusyFrame(payload);
    const link = frame === null ? undefined : this.bus.linksByNode.get(frame.nodeId);
    if (frame === null || link === undefined || link.isMuted) return false;
    if (!timingSafeEqual(frame.token, link.proof.busyToken('peer'))) return false;
    if (link.beacon !== wire) {
      if (link.beacon !== null) this.bus.end(link.beacon);
      link.beacon = wire;
      wire.beaconOf = link;
      wire.endDeadline();
      this.unproven.delete(wire);
    }
    this.bus.onBeaconSignal(link, Math.min(frame.limitMs, MAX_BUSY_MS));
    return true;
  }

  /** Handles a CLOSE frame, in which the other end gives its reason for closing the connection. */
  onCloseFrame(wire: Wire, buf: Buffer, start: number, end: number): void {
    const reason = closeReason(end > start ? buf[start] : 0);
    const { phase } = wire;
    if (reason === 'duplicate' || (phase === UP && reason !== 'twin')) this.bus.end(wire);
    else this.refuse(wire, reason, `it refuses: ${closeText(reason, wire.handshake.own)}`, false);
    // A report of another server with this node's id is believed only if the sender is authenticated.
    if (reason === 'twin' && phase !== HANDSHAKING) this.bus.listener.onTwin(buf.latin1Slice(start + 1, end));
  }

  /**
   * Drops the connection and returns true if the other end's HELLO shows that the connection is useless: it leads to
   * this node itself, to a node blocked by `Bus.cut`, or to a process that is already linked. The HELLO is not
   * authenticated yet, so it is never a reason to close an existing link.
   */
  private endsAtHello(wire: Wire): boolean {
    const { handshake, want } = wire;
    const peer = handshake.peer!;
    // A TCP connection to a local port without a listener can end up connected to itself.
    if (handshake.peerNonce === handshake.nonce) {
      this.bus.end(wire);
      return true;
    }
    if (this.bus.isCut(peer.nodeId)) {
      if (want !== null) want.nodeId = peer.nodeId;
      wire.mute();
      return true;
    }
    if (want === null) {
      if (peer.nodeId !== this.ownId) return false;
      // If the HELLO carries the nonce of one of this node's outgoing connections, this node has dialled itself.
      for (const other of this.bus.wires) {
        if (other.want === null || other.handshake.nonce !== handshake.peerNonce) continue;
        other.want.isSelf = true;
        this.bus.end(other);
        this.bus.end(wire);
        return true;
      }
      return false;
    }
    if (want.renews !== undefined) {
      if (want.renews.nodeId === peer.nodeId) return false;
      this.refuse(wire, 'duplicate', 'another node answers at that address');
      return true;
    }
    const linked = this.bus.linksByNode.get(peer.nodeId);
    if (linked === undefined || linked.hello.generation !== peer.generation || linked.hello.run !== peer.run)
      return false;
    want.nodeId = peer.nodeId;
    this.bus.end(wire);
    return true;
  }

  /** Decides whether a connection that has just been authenticated becomes the link to its node. */
  private onProven(wire: Wire): void {
    this.unproven.delete(wire);
    if (wire.isRenewal) {
      this.bus.renewals.onProven(wire);
      return;
    }
    wire.phase = PROVEN;
    const peer = wire.hello;
    if (wire.want !== null) {
      wire.want.nodeId = peer.nodeId;
      wire.want.isSelf = false;
    }
    const old = this.bus.linksByNode.get(peer.nodeId);
    if (old !== undefined && this.isTwin(old, wire)) return;
    if (this.ownId > peer.nodeId) return;
    if (old === undefined || peer.generation > old.hello.generation) this.confirm(wire);
    else this.challenge(old, wire);
  }

  /**
   * Handles a new connection from a different process than the one behind the node's existing link, `old`. Either the
   * node has restarted, or two servers share its id, so the existing link is sent a PING:
   *
   * - While the response is outstanding, the new connection is closed as a duplicate, and its node dials again.
   * - If the link has responded, both processes are running, and the new connection is refused as a twin.
   * - If the link has stayed silent for `CHALLENGE_MS`, the node has restarted, and the new connection may proceed.
   *
   * Returns true if the new connection was closed.
   */
  private isTwin(old: Wire, wire: Wire): boolean {
    const { run } = wire.hello;
    if (run === old.hello.run) return false;
    const now = this.options.clock.monotonic();
    const isAsked = old.rivalRun === run;
    const answers = isAsked && old.hasAnswered;
    if (isAsked && !answers && now - old.askedAt >= CHALLENGE_MS) return false;
    if (!isAsked || answers) {
      old.rivalRun = run;
      old.askedAt = now;
      old.hasAnswered = false;
      old.queueControlFrame(KIND_PING);
      old.flush();
    }
    if (!answers) {
      this.dismiss(wire);
      return true;
    }
    wire.queueControlFrame(
      KIND_CLOSE,
      Buffer.from(`${String.fromCharCode(CLOSE_CODES.twin)}${old.hello.bus}`, 'latin1'),
    );
    this.refuse(wire, 'twin', CLOSE_TEXTS.twin, false);
    return true;
  }

  private challenge(old: Wire, wire: Wire): void {
    if (old.challenger !== null) this.dismiss(old.challenger);
    old.challenger = wire;
    old.queueControlFrame(KIND_PING);
    old.flush();
    wire.restartDeadline(this.options.timers.after(CHALLENGE_MS, () => this.confirm(wire)));
  }

  /** Closes the connection that was waiting to replace this link, because data has arrived and the link is alive. */
  onChallengeAnswered(link: Wire): void {
    const wire = link.challenger!;
    link.challenger = null;
    this.dismiss(wire);
  }

  /** Closes a connection that is not needed. The other end does not count that as a failure. */
  dismiss(wire: Wire): void {
    if (wire.phase === DOWN) return;
    wire.queueControlFrame(KIND_CLOSE, Buffer.of(CLOSE_CODES.duplicate));
    this.bus.end(wire, true);
  }

  /** Ends a wire whose handshake has succeeded, and returns its connection, which stays open. */
  release(wire: Wire): Connection {
    wire.release(true);
    this.bus.wires.delete(wire);
    return wire.connection;
  }

  confirm(wire: Wire): void {
    // `Bus.cut` has muted the connection since its handshake, so the other end would never receive CONFIRM.
    if (wire.isMuted) {
      this.bus.end(wire);
      return;
    }
    wire.queueControlFrame(KIND_CONFIRM);
    this.install(wire);
    wire.flush();
  }

  private install(wire: Wire): void {
    const { nodeId } = wire.hello;
    wire.setUp(this.options.clock.monotonic());
    const old = this.bus.linksByNode.get(nodeId);
    if (old !== undefined) {
      const rival = old.challenger;
      old.challenger = null;
      if (rival !== null && rival !== wire) this.dismiss(rival);
      this.bus.end(old);
    }
    // A listener that was notified of the old link's end may have closed the new connection too.
    if (wire.phase !== UP) return;
    this.bus.linksByNode.set(nodeId, wire);
    this.bus.stats.links++;
    this.bus.dialer.onLinkUp(wire);
    this.bus.renewals.onSettled(wire);
    this.bus.listener.onLinksChange();
    this.bus.listener.onUp(wire);
  }

  refuse(wire: Wire, reason: CloseReason, why: string, tell = true): void {
    if (wire.phase === DOWN) return;
    if (tell) wire.queueControlFrame(KIND_CLOSE, Buffer.of(CLOSE_CODES[reason]));
    this.bus.end(wire, true);
    this.bus.onHandshakeFailure(wire, why, reason === 'stranger' ? 'debug' : 'warn');
  }

  /** Stops tracking a connection that has closed. */
  forget(wire: Wire): void {
    this.unproven.delete(wire);
  }
}
