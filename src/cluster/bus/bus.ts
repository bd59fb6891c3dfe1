/**
 * The cluster bus: one authenticated link to each node in reach. Other files say what the frames mean.
 *
 * A connection begins as a `Wire` that shakes hands (`handshake`). It becomes the node's `Link` when both ends have
 * proven themselves and the node with the lower id has confirmed it. Since only that node decides, two nodes that dial
 * each other at the same moment settle on the same connection before either uses one. A link keeps its order and loses
 * nothing while it is up; when it goes down, what was under way may be lost.
 *
 * A connection that arrives while there is a link is a *challenger*: the link is asked for a sign of life and stays if
 * it gives one. So a dead connection is replaced quickly, and a living one is never given up. That holds for a peer
 * that has restarted too: if its old link still answers, two servers run with one identity, and the later one is
 * refused.
 *
 * The frame path allocates nothing per frame: the frames of a tick are collected in one buffer and written at its end,
 * and incoming ones are read in place.
 */
import { parseAddress } from '../../base/address.ts';
import { GrammeError } from '../../base/errors.ts';
import type { Clock, Random, Timer, Timers } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import type { Connection, Listener, TlsOptions, Transport } from '../../ports/transport.ts';
import { DOWN, LINK_BUFFER_BYTES, PROVEN, SHAKING, UP, type Want, Wire } from './connection.ts';
import { PART_BYTES } from './fragments.ts';
import {
  BUS_VERSION,
  busKey,
  CLOSE_CODES,
  CLOSE_TEXTS,
  type CloseReason,
  closeReason,
  Handshake,
  type Hello,
  KIND_CLOSE,
  KIND_CONFIRM,
  KIND_HELLO,
  KIND_PING,
  MIN_BUS_VERSION,
  NONCE_BYTES,
  type Role,
  type Versions,
} from './handshake.ts';
import { KNOWN_NODE, type Reason } from './link-policy.ts';

export { BUS_VERSION, type Hello, MIN_BUS_VERSION, type Versions } from './handshake.ts';

/** Accepted connections that have not proven themselves; beyond this the oldest is closed. */
export const MAX_UNPROVEN_CONNECTIONS = 256;
/** Longest handshake, in ms. */
export const HANDSHAKE_MS = 5000;
/** Dialling gives up after this long, in ms. */
export const CONNECT_TIMEOUT_MS = 2000;
/**
 * Pauses between dials, in ms: the first one doubles up to the last. Each is multiplied by a random factor from 0.5 to
 * 1.
 */
export const REDIAL_FIRST_MS = 50;
export const REDIAL_LAST_MS = 1000;
/**
 * An address that leads to this node, or to one that is linked by another address, is tried again after this long, in
 * ms: it may have changed hands.
 */
export const REDIAL_ALIAS_MS = 30_000;
/** Time for a challenged link to give a sign of life, in ms. */
export const CHALLENGE_MS = 500;
/** A link that has been silent for this long is asked for a sign of life, and later given up, in ms. */
export const LINK_PING_MS = 2000;
export const LINK_DEAD_MS = 10_000;
/** Another server with this node's id is taken to be gone when it has not been met for this long, in ms. */
const TWIN_MS = 2 * REDIAL_ALIAS_MS;
const MAX_SPARE_BUFFERS = 64;
/**
 * Trouble with an address is logged again when it comes back after this long, in ms; and for how many addresses that is
 * remembered.
 */
export const COMPLAINT_MS = 60_000;
const MAX_COMPLAINTS = 1024;
/** When the bus closes, peers have this long to take what is under way, in ms. */
const CLOSE_MS = 250;
/** TCP's own probes, for what the link's own probes do not find. */
const KEEPALIVE_SECONDS = 30;

const SWEEP_MS = 1000;

export interface BusOptions {
  transport: Transport;
  clock: Clock;
  timers: Timers;
  random: Random;
  log: Log;
  /** This node as it is now, for a connection with this local end. The node id never changes. */
  hello: (local: string, reason: Reason) => Omit<Hello, 'run'>;
  /** `cluster-secret`; '' for none. */
  secret: string;
  tls: TlsOptions | null;
  versions?: Versions;
  connectTimeoutMs?: number;
  /** Longer messages are sent in parts of this size; PART_BYTES by default. */
  partBytes?: number;
}

export interface Link {
  readonly nodeId: string;
  /** Protocol version negotiated. */
  readonly version: number;
  /** What the peer said of itself when the link was made. */
  readonly hello: Hello;
  /** What this node said then, and its own end of the connection. */
  readonly own: Hello;
  readonly local: string;
  /** The address that was dialled; for an accepted link, the one that the peer announces. */
  readonly address: string;
  /**
   * Queues one message, which is copied before this returns. It goes out at the end of the tick; a large one goes in
   * parts that other messages may overtake (`laneOf` says which may not). Returns false, with nothing queued, if the
   * link is down, its queue is full, or the message is longer than the peer can take.
   */
  send(kind: number, buf: Buffer, start: number, end: number): boolean;
  /** Writes what is queued now; while the peer lags behind, as soon as it has caught up. */
  flush(): void;
  /** Bytes that are queued or that the system has not taken yet. */
  pending(): number;
  /** Is a large message of this kind on its way from the peer? */
  isReceiving(kind: number): boolean;
  /** Closes now; `onDown` is called before this returns. */
  destroy(): void;
}

export interface BusStats {
  framesIn: number;
  framesOut: number;
  /** Writes to connections; what was queued goes out together. */
  writes: number;
  bytesIn: number;
  bytesOut: number;
  /** Links made since the start. */
  links: number;
  /** Dials and handshakes that failed. */
  refused: number;
  /** Frames lost to `cut`. */
  dropped: number;
  /** Frames that `send` refused because of a full queue. */
  full: number;
}

/** A peer must show a certificate even where clients need none. */
const forNodes = (tls: TlsOptions): TlsOptions => ({ ...tls, authClients: 'yes' });

/** Where the other end of a connection listens. What it says of that is not proven, and only shown. */
function placeOf(wire: Wire): string {
  const { remote } = wire.connection;
  const port = /:\d{1,5}$/.exec(wire.hello.bus)?.[0];
  return wire.want?.address ?? (port === undefined ? remote : remote.replace(/:\d+$/, port));
}

export class Bus {
  onUp: (link: Link) => void = () => {};
  /** Not called for the links that `close` ends. */
  onDown: (link: Link) => void = () => {};
  /**
   * The bytes are valid only until it returns, except for a message that came in parts: that begins at 0 and belongs to
   * the callee. An exception ends the link.
   */
  onFrame: (link: Link, kind: number, buf: Buffer, start: number, end: number) => void = () => {};
  /** Dialling or a handshake has failed. */
  onRefused: (address: string, why: string) => void = () => {};
  /** A node has no link for us because another server with our id has one; it listens at `address`. */
  onTwin: (address: string) => void = () => {};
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

  /** @internal */
  readonly partBytes: number;
  private readonly o: BusOptions;
  private readonly key: Buffer;
  private tls: TlsOptions | null;
  private readonly versions: Versions;
  private readonly ownId: string;
  private readonly nodes = new Map<string, Wire>();
  private readonly wires = new Set<Wire>();
  /** Accepted connections that are not proven yet, oldest first. */
  private readonly strangers = new Set<Wire>();
  private readonly wants = new Map<string, Want>();
  private readonly cuts = new Set<string>();
  private readonly listeners: Listener[] = [];
  private readonly complaints = new Map<string, number>();
  /** Names this run of the process for its peers; 0 before the first handshake. */
  private run = 0;
  /** Another server with this node's id, and when it was met. */
  private met: { address: string; at: number } | null = null;
  /** This node makes no more links. It still dials, so that the other server with its id knows that it is there. */
  private retired = false;
  /** Why there is no link with a wanted address. */
  private readonly troubles = new Map<string, string>();
  private readonly sweeper: Timer;
  private swept: number;
  private closed = false;
  private suspended = false;
  private dirty: Wire[] = [];
  private dirtyBefore: Wire[] = [];
  private readonly spare: Buffer[] = [];

  constructor(o: BusOptions) {
    this.o = o;
    this.key = busKey(o.secret);
    this.tls = o.tls;
    this.partBytes = o.partBytes ?? PART_BYTES;
    this.versions = o.versions ?? [MIN_BUS_VERSION, BUS_VERSION];
    this.ownId = o.hello('', KNOWN_NODE).nodeId;
    this.swept = o.clock.monotonic();
    this.sweeper = o.timers.every(SWEEP_MS, () => this.sweep());
  }

  /** Resolves with the address, `host:port`. It may listen on several addresses. */
  async listen(host: string, port: number): Promise<string> {
    const tls = this.tls === null ? undefined : forNodes(this.tls);
    const any = host === '' || host === '*';
    const listener = await this.o.transport.listen(
      { host: any ? undefined : host, port, tls, keepAliveSeconds: KEEPALIVE_SECONDS },
      (connection) => this.accept(connection),
    );
    this.listeners.push(listener);
    return listener.address;
  }

  /** Uses other certificates for new links, as in `Listener.renewTls`; does nothing without TLS. */
  renewTls(tls: TlsOptions): () => void {
    if (this.tls === null) return () => {};
    const renewals = this.listeners.map((l) => l.renewTls?.(forNodes(tls)));
    this.o.transport.readTls?.(tls);
    return () => {
      for (const renew of renewals) renew?.();
      this.tls = tls;
    };
  }

  /** The link to a node, if it is in reach. */
  link(nodeId: string): Link | null {
    return this.nodes.get(nodeId) ?? null;
  }

  links(): IterableIterator<Link> {
    return this.nodes.values();
  }

  /** Sends queued frames and closes everything. */
  async close(): Promise<void> {
    if (this.closed) return;
    this.closed = true;
    this.sweeper.cancel();
    for (const w of this.wants.values()) w.timer?.cancel();
    this.wants.clear();
    const open = [...this.wires];
    this.wires.clear();
    this.nodes.clear();
    this.strangers.clear();
    const ends = open.map(
      (wire) =>
        new Promise<void>((done) => {
          wire.connection.handler = { onData() {}, onEnd() {}, onDrain() {}, onClose: done };
          wire.shut(wire.phase === UP);
        }),
    );
    let late: Timer | null = null;
    const enough = new Promise<void>((done) => {
      late = this.o.timers.after(CLOSE_MS, done);
    });
    await Promise.all(this.listeners.map((l) => l.close()));
    await Promise.race([Promise.all(ends), enough]);
    late!.cancel();
    for (const wire of open) wire.connection.destroy();
  }

  // ------------------------------------------------------------------ dialling

  /** Stays connected to the node at `address` (`host:port`) until `forget`. */
  want(address: string, reason: Reason = KNOWN_NODE): void {
    const wanted = this.wants.get(address);
    if (wanted !== undefined) wanted.reason = reason;
    if (this.closed || wanted !== undefined) return;
    const parsed = parseAddress(address);
    if (parsed === null) {
      this.refused(address, 'not an address: it should be host:port', 'warn');
      return;
    }
    const known = this.linkAt(address);
    const w: Want = {
      address,
      ...parsed,
      reason,
      nodeId: known?.nodeId ?? '',
      self: false,
      failures: 0,
      connecting: false,
      wire: null,
      timer: null,
    };
    this.wants.set(address, w);
    this.dial(w);
  }

  /** The link with the node that announces this address, or was last found there. */
  linkAt(address: string): Link | null {
    const found = [...this.nodes.values()].find((n) => n.hello.bus === address || n.want?.address === address);
    return found ?? this.nodes.get(this.wants.get(address)?.nodeId ?? '') ?? null;
  }

  /** Did this node meet itself at a wanted address? */
  isSelf(address: string): boolean {
    return this.wants.get(address)?.self ?? false;
  }

  /** Ends all connections, and makes none until `resume`: what this node has said of itself is about to change. */
  suspend(): void {
    this.suspended = true;
    for (const wire of [...this.wires]) this.end(wire, true);
  }

  resume(): void {
    this.suspended = false;
    for (const w of this.wants.values()) {
      w.failures = 0;
      this.dial(w);
    }
  }

  /** Why the last attempt to reach a wanted address failed; null if none has. */
  troubleWith(address: string): string | null {
    return this.troubles.get(address) ?? null;
  }

  /** Where another server runs with this node's id; null if none is known. */
  get twin(): string | null {
    return this.met !== null && this.o.clock.monotonic() - this.met.at < TWIN_MS ? this.met.address : null;
  }

  /** Ends all links for good. */
  retire(): void {
    this.retired = true;
    for (const wire of [...this.nodes.values()]) this.end(wire);
  }

  /** An existing link stays up. */
  forget(address: string): void {
    const w = this.wants.get(address);
    if (w === undefined) return;
    this.wants.delete(address);
    this.troubles.delete(address);
    w.timer?.cancel();
    if (w.wire !== null && w.wire.phase !== UP) this.end(w.wire);
  }

  private dial(w: Want): void {
    w.timer?.cancel();
    w.timer = null;
    if (this.wants.get(w.address) !== w || w.connecting || w.wire !== null || this.suspended) return;
    const linked = this.nodes.get(w.nodeId);
    if (linked !== undefined && (linked.hello.bus === w.address || linked.want?.address === w.address)) return;
    if (this.cuts.has(w.nodeId)) return;
    w.connecting = true;
    const { address, host, port } = w;
    const timeoutMs = this.o.connectTimeoutMs ?? CONNECT_TIMEOUT_MS;
    const tls = this.tls ?? undefined;
    this.o.transport.connect({ host, port, timeoutMs, tls, keepAliveSeconds: KEEPALIVE_SECONDS }).then(
      (connection) => {
        w.connecting = false;
        if (this.closed || this.suspended || this.wants.get(w.address) !== w) connection.destroy();
        else this.begin('dial', connection, w);
      },
      (error: unknown) => {
        w.connecting = false;
        if (this.wants.get(w.address) !== w) return;
        const why = (error instanceof Error ? error.message : String(error)).replace(
          `can't connect to ${address}: `,
          '',
        );
        // a node that is down is not news and comes back by itself; a wrong setting stays wrong
        this.refused(address, why, error instanceof GrammeError && error.code === 'CONFIG' ? 'warn' : 'debug');
        this.redial(w);
      },
    );
  }

  /** After a failed dial, or the end of a link. */
  private redial(w: Want): void {
    if (this.closed || this.wants.get(w.address) !== w) return;
    w.timer?.cancel();
    const pause =
      this.retired || w.self || this.nodes.has(w.nodeId)
        ? REDIAL_ALIAS_MS
        : Math.min(REDIAL_LAST_MS, REDIAL_FIRST_MS * 2 ** Math.min(w.failures++, 16));
    w.timer = this.o.timers.after(pause * (0.5 + this.o.random.next() / 2), () => this.dial(w));
  }

  // ------------------------------------------------------------------ shaking hands

  private accept(connection: Connection): void {
    if (this.closed || this.suspended) {
      connection.destroy();
      return;
    }
    if (this.strangers.size >= MAX_UNPROVEN_CONNECTIONS) {
      // an honest one needs a few round trips and is among the newest
      for (const oldest of this.strangers) {
        this.end(oldest);
        break;
      }
    }
    this.strangers.add(this.begin('accept', connection, null));
  }

  private begin(role: Role, connection: Connection, want: Want | null): Wire {
    const nonce = this.o.random.bytes(NONCE_BYTES);
    // the first nonce names the run: it is as random as another number
    if (this.run === 0) this.run = nonce.readUInt32LE(0);
    const hello = this.o.hello(connection.local, want?.reason ?? KNOWN_NODE);
    const shake = new Handshake(role, this.key, this.versions, { ...hello, run: this.run }, nonce);
    const deadline = this.o.timers.after(HANDSHAKE_MS, () => {
      if (wire.muted) this.end(wire);
      else this.refuse(wire, 'timeout', CLOSE_TEXTS.timeout);
    });
    const wire = new Wire(this, connection, shake, want, deadline);
    this.wires.add(wire);
    if (want !== null) want.wire = wire;
    if (role === 'dial') {
      const { kind, payload } = shake.start();
      wire.say(kind, payload);
      wire.flush();
    }
    return wire;
  }

  /** @internal a frame on a connection that is not yet a link */
  shaking(wire: Wire, kind: number, buf: Buffer, start: number, end: number): void {
    if (kind === KIND_CLOSE) {
      this.dismissed(wire, buf, start, end);
      return;
    }
    if (wire.phase === PROVEN) {
      const { shake } = wire;
      // only the lower id confirms, and it needs nobody else's word
      if (kind === KIND_CONFIRM && shake.peer!.nodeId < this.ownId) this.install(wire);
      else this.broken(wire);
      return;
    }
    const { shake } = wire;
    const { reply, proven, refusal } = shake.receive(kind, buf, start, end);
    if (kind === KIND_HELLO && shake.peer !== null && this.goesNoFurther(wire)) return;
    if (this.retired && refusal === null) {
      if (wire.want === null) this.refuse(wire, 'twin', CLOSE_TEXTS.twin);
      else this.end(wire);
      return;
    }
    if (reply !== null) wire.say(reply.kind, reply.payload);
    if (refusal !== null) {
      if (refusal.reason === 'sameId') this.met = { address: placeOf(wire), at: this.o.clock.monotonic() };
      this.refuse(wire, refusal.reason, refusal.why);
    } else if (proven) this.proven(wire);
  }

  /** @internal the other end closes the connection, and says why */
  dismissed(wire: Wire, buf: Buffer, start: number, end: number): void {
    const reason = closeReason(end > start ? buf[start] : 0);
    const { phase } = wire;
    if (reason === 'duplicate' || (phase === UP && reason !== 'twin')) this.end(wire);
    else this.refuse(wire, reason, `it refuses: ${CLOSE_TEXTS[reason]}`, false);
    // only a node that has proven itself is believed
    if (reason === 'twin' && phase !== SHAKING) this.onTwin(buf.latin1Slice(start + 1, end));
  }

  /** Its HELLO shows that it leads nowhere. Nothing in that is proven yet, so this only ends connections. */
  private goesNoFurther(wire: Wire): boolean {
    const { shake, want } = wire;
    const peer = shake.peer!;
    // a port that nobody listens on can connect to itself
    if (shake.peerNonce === shake.nonce) {
      this.end(wire);
      return true;
    }
    if (this.cuts.has(peer.nodeId)) {
      if (want !== null) want.nodeId = peer.nodeId;
      wire.mute();
      return true;
    }
    if (want === null) {
      if (peer.nodeId !== this.ownId) return false;
      // our own nonce: somebody must be passing our bytes on
      for (const other of this.wires) {
        if (other.want === null || other.shake.nonce !== shake.peerNonce) continue;
        other.want.self = true;
        this.end(other);
        this.end(wire);
        return true;
      }
      return false;
    }
    const linked = this.nodes.get(peer.nodeId);
    if (linked === undefined || linked.hello.session !== peer.session || linked.hello.run !== peer.run) return false;
    want.nodeId = peer.nodeId;
    this.end(wire);
    return true;
  }

  /** Both ends know whom they talk to. */
  private proven(wire: Wire): void {
    this.strangers.delete(wire);
    wire.phase = PROVEN;
    const peer = wire.hello;
    if (wire.want !== null) Object.assign(wire.want, { nodeId: peer.nodeId, self: false });
    const old = this.nodes.get(peer.nodeId);
    if (old !== undefined && this.isTwin(old, wire)) return;
    if (this.ownId > peer.nodeId) return;
    if (old === undefined || peer.session > old.hello.session) this.confirm(wire);
    else this.challenge(old, wire);
  }

  /**
   * Does a new connection come from another run of the node than its link? The link is then asked for a sign of life.
   * Until it has given one, or had time for it, the newcomer is sent away and dials again.
   */
  private isTwin(old: Wire, wire: Wire): boolean {
    const { run } = wire.hello;
    if (run === old.hello.run) return false;
    const now = this.o.clock.monotonic();
    const isAsked = old.rival === run;
    const answers = isAsked && old.hasAnswered;
    if (isAsked && !answers && now - old.askedAt >= CHALLENGE_MS) return false;
    if (!isAsked || answers) {
      old.rival = run;
      old.askedAt = now;
      old.hasAnswered = false;
      old.say(KIND_PING);
      old.flush();
    }
    if (!answers) {
      this.dismiss(wire);
      return true;
    }
    wire.say(KIND_CLOSE, Buffer.from(`${String.fromCharCode(CLOSE_CODES.twin)}${old.hello.bus}`, 'latin1'));
    this.refuse(wire, 'twin', CLOSE_TEXTS.twin, false);
    return true;
  }

  private challenge(old: Wire, wire: Wire): void {
    if (old.challenger !== null) this.dismiss(old.challenger);
    old.challenger = wire;
    old.say(KIND_PING);
    old.flush();
    wire.restartDeadline(this.o.timers.after(CHALLENGE_MS, () => this.confirm(wire)));
  }

  /** @internal a challenged link is alive */
  answered(link: Wire): void {
    const wire = link.challenger!;
    link.challenger = null;
    this.dismiss(wire);
  }

  private dismiss(wire: Wire): void {
    wire.say(KIND_CLOSE, Buffer.of(CLOSE_CODES.duplicate));
    this.end(wire, true);
  }

  private confirm(wire: Wire): void {
    // cut off since it was proven: the other end would never learn that it is up
    if (wire.muted) {
      this.end(wire);
      return;
    }
    wire.say(KIND_CONFIRM);
    this.install(wire);
    wire.flush();
  }

  private install(wire: Wire): void {
    const { nodeId, bus } = wire.hello;
    wire.setUp(this.o.clock.monotonic());
    const old = this.nodes.get(nodeId);
    if (old !== undefined) {
      const rival = old.challenger;
      old.challenger = null;
      if (rival !== null && rival !== wire) this.dismiss(rival);
      this.end(old);
    }
    // a callback that was told of the old link's end may have ended this one too
    if (wire.phase !== UP) return;
    this.nodes.set(nodeId, wire);
    this.stats.links++;
    if (wire.want !== null) wire.want.wire = null;
    for (const w of this.wants.values()) {
      if (w !== wire.want && w.address !== bus) continue;
      w.nodeId = nodeId;
      this.troubles.delete(w.address);
      w.timer?.cancel();
      w.timer = null;
    }
    this.onUp(wire);
  }

  // ------------------------------------------------------------------ ends

  /** @internal the end of a connection, however it came */
  end(wire: Wire, gently = false): void {
    if (wire.phase === DOWN) return;
    const { phase, challenger, want } = wire;
    wire.challenger = null;
    wire.shut(gently);
    this.wires.delete(wire);
    this.strangers.delete(wire);
    if (this.closed) return;
    if (phase === PROVEN) {
      const rival = this.nodes.get(wire.nodeId);
      if (rival?.challenger === wire) rival.challenger = null;
    }
    if (want !== null && want.wire === wire) {
      want.wire = null;
      if (!this.cuts.has(want.nodeId)) this.redial(want);
    }
    if (phase !== UP || this.nodes.get(wire.nodeId) !== wire) return;
    this.nodes.delete(wire.nodeId);
    const lived = this.o.clock.monotonic() - wire.upSince;
    for (const w of this.wants.values()) {
      if (w.nodeId !== wire.nodeId || w.wire !== null || w.connecting) continue;
      // a link that goes down as soon as it is up counts as a failed dial
      if (lived >= REDIAL_LAST_MS) w.failures = 0;
      if (!this.cuts.has(w.nodeId)) this.redial(w);
    }
    this.onDown(wire);
    if (challenger !== null && challenger.phase === PROVEN) this.confirm(challenger);
  }

  /** @internal the other end has closed */
  lost(wire: Wire): void {
    const { want, phase } = wire;
    this.end(wire);
    if (want === null || wire.muted || (phase !== SHAKING && phase !== PROVEN)) return;
    const perhaps =
      this.tls === null ? '' : '; perhaps it does not accept the certificate of this node (tls-cert-file)';
    this.refused(want.address, `it closed the connection during the handshake${perhaps}`, 'warn');
  }

  /** @internal what came is not a frame, or not one that belongs here */
  broken(wire: Wire): void {
    if (wire.phase === DOWN) return;
    if (wire.phase !== UP) {
      this.refuse(wire, 'protocol', CLOSE_TEXTS.protocol);
      return;
    }
    const { address, nodeId } = wire;
    this.complain(address, 'warn', 'malformed frame on a bus link: it is closed', { node: nodeId });
    this.end(wire);
  }

  /** @internal handling a frame has failed: that ends this link and nothing else */
  failed(wire: Wire, error: unknown): void {
    const { nodeId } = wire;
    this.o.log.error(
      { node: nodeId, error: error instanceof Error ? error.stack : String(error) },
      'a frame could not be handled: its link is closed',
    );
  }

  /** @internal a message could not be queued */
  lacksMemory(wire: Wire, kind: number, bytes: number): void {
    this.o.log.error({ node: wire.nodeId, kind, bytes }, 'not enough memory to send a message to another node');
  }

  private refuse(wire: Wire, reason: CloseReason, why: string, tell = true): void {
    if (wire.phase === DOWN) return;
    // a stranger's port changes with each connection
    const address = wire.want?.address ?? wire.connection.remote;
    if (tell) wire.say(KIND_CLOSE, Buffer.of(CLOSE_CODES[reason]));
    this.end(wire, true);
    const about = wire.want === null ? address.replace(/:\d+$/, '') : address;
    this.refused(address, why, reason === 'stranger' ? 'debug' : 'warn', about);
  }

  private refused(address: string, why: string, level: 'warn' | 'debug', about = address): void {
    this.stats.refused++;
    if (this.wants.has(address)) this.troubles.set(address, why);
    this.complain(about, level, `no link with ${about}: ${why}`);
    this.onRefused(address, why);
  }

  private complain(about: string, level: 'warn' | 'debug', message: string, fields: object = {}): void {
    const now = this.o.clock.monotonic();
    if (level === 'warn') {
      const last = this.complaints.get(`${about} ${message}`);
      if (this.complaints.size >= MAX_COMPLAINTS) this.complaints.clear();
      this.complaints.set(`${about} ${message}`, now);
      if (last !== undefined && now - last < COMPLAINT_MS) return;
    }
    this.o.log[level]({ address: about, ...fields }, message);
  }

  // ------------------------------------------------------------------ time

  /** Asks silent links for a sign of life, and gives up those that give none. */
  private sweep(): void {
    const now = this.o.clock.monotonic();
    // this node itself stood still: what has arrived since has not been read yet
    const stalled = now - this.swept > 2 * SWEEP_MS;
    this.swept = now;
    for (const wire of [...this.nodes.values()]) {
      if (wire.muted) continue;
      wire.quiet = stalled ? 1 : wire.quiet + 1;
      if (wire.quiet * SWEEP_MS > LINK_DEAD_MS) {
        this.o.log.warn({ node: wire.nodeId, address: wire.address }, 'bus link silent for too long: it is closed');
        this.end(wire);
      } else if (wire.quiet * SWEEP_MS > LINK_PING_MS) {
        wire.say(KIND_PING);
        wire.flush();
      }
    }
  }

  /** @internal at the end of this tick the wire is flushed */
  schedule(wire: Wire): void {
    this.dirty.push(wire);
    if (this.dirty.length === 1) this.o.timers.endOfTick(this.flushAll);
  }

  private readonly flushAll = (): void => {
    const { dirty } = this;
    this.dirty = this.dirtyBefore;
    this.dirtyBefore = dirty;
    for (const wire of dirty) wire.tickEnd();
    dirty.length = 0;
  };

  /** @internal */
  takeBuffer(n: number): Buffer {
    if (n > LINK_BUFFER_BYTES) return Buffer.allocUnsafeSlow(n);
    return this.spare.pop() ?? Buffer.allocUnsafeSlow(LINK_BUFFER_BYTES);
  }

  /** @internal */
  giveBuffer(buf: Buffer): void {
    if (buf.length === LINK_BUFFER_BYTES && this.spare.length < MAX_SPARE_BUFFERS) this.spare.push(buf);
  }

  // ------------------------------------------------------------------ faults on purpose

  /** Silently drops all traffic to and from a node; no handshake with it completes. */
  cut(nodeId: string): void {
    this.cuts.add(nodeId);
    for (const wire of this.wires) if (wire.nodeId === nodeId) wire.mute();
  }

  /** The same, and the link goes down at once. */
  sever(nodeId: string): void {
    this.cut(nodeId);
    for (const wire of [...this.wires]) if (wire.nodeId === nodeId) this.end(wire);
  }

  /** Ends the cut. A link that was cut has lost frames, so it is closed and a new one is made. */
  heal(nodeId: string): void {
    if (!this.cuts.delete(nodeId)) return;
    for (const wire of [...this.wires]) if (wire.nodeId === nodeId && wire.muted) this.end(wire);
    for (const w of this.wants.values()) {
      if (w.nodeId !== nodeId) continue;
      w.failures = 0;
      this.dial(w);
    }
  }

  isCut(nodeId: string): boolean {
    return this.cuts.has(nodeId);
  }
}
