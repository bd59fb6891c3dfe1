/**
 * Makes the outgoing connections of the cluster bus. The dialer keeps the set of addresses with which this node wants a
 * link, and dials each of them until a link exists, with exponential backoff and jitter.
 *
 * While TLS is optional, the dialer tries TLS first, and plain text after each failure with TLS.
 */
import { parseAddress } from '../../base/address.ts';
import { GrammeError } from '../../base/errors.ts';
import type { Connection } from '../../ports/transport.ts';
import type { Credentials } from './credentials.ts';
import type { Link } from './link.ts';
import { KNOWN_NODE, type Reason } from './link-policy.ts';
import type { BusOptions } from './options.ts';
import { type DialTarget, UP, type Wire } from './wire.ts';

/** The timeout of one connection attempt, in ms. */
export const CONNECT_TIMEOUT_MS = 2000;
/**
 * The first and the longest pause between connection attempts, in ms. The pause doubles after each failure, and is
 * multiplied by a random factor between 0.5 and 1.
 */
export const REDIAL_FIRST_MS = 50;
export const REDIAL_LAST_MS = 1000;
/**
 * The pause before redialling an address that leads to this node itself, or to a node that is already linked through
 * another address, in ms. Such an address is still retried, because another node may take it over.
 */
export const REDIAL_ALIAS_MS = 30_000;
/** The idle time before TCP keepalive probes begin. They detect dead connections that the bus's own PINGs miss. */
export const KEEPALIVE_SECONDS = 30;

/** Returns true if this reason for a failed attempt says that no process listens at the address. */
export const isPortClosed = (why: string) => /refused$|ECONNREFUSED/.test(why);

/** Returns the reason in the error of a failed attempt, without the address. */
export function whyNotConnected({ address }: DialTarget, error: unknown): string {
  return (error instanceof Error ? error.message : String(error)).replace(`can't connect to ${address}: `, '');
}

/** The part of the `Bus` that its dialer uses. */
export interface DialerOwner {
  readonly isClosed: boolean;
  readonly isSuspended: boolean;
  readonly isRetired: boolean;
  readonly credentials: Credentials;
  readonly linksByNode: ReadonlyMap<string, Wire>;
  readonly setup: {
    beginHandshake(role: 'dial', connection: Connection, want: DialTarget): Wire;
    dismiss(wire: Wire): void;
    release(wire: Wire): Connection;
  };
  isCut(nodeId: string): boolean;
  end(wire: Wire): void;
  reportRefusal(address: string, why: string, level: 'warn' | 'debug', about?: string): void;
}

type DialerOptions = Pick<BusOptions, 'transport' | 'clock' | 'timers' | 'random'>;

export class Dialer {
  private readonly bus: DialerOwner;
  private readonly options: DialerOptions;
  private readonly wants = new Map<string, DialTarget>();
  /** The reason for the last failed attempt, for each wanted address that has no link. */
  private readonly troubles = new Map<string, string>();

  constructor(bus: DialerOwner, options: DialerOptions) {
    this.bus = bus;
    this.options = options;
  }

  /** Keeps a link with the node at `address` (`host:port`), redialling as needed, until `forget` is called. */
  want(address: string, reason: Reason = KNOWN_NODE): void {
    const wanted = this.wants.get(address);
    if (wanted !== undefined) wanted.reason = reason;
    if (this.bus.isClosed || wanted !== undefined) return;
    const parsed = parseAddress(address);
    if (parsed === null) {
      this.bus.reportRefusal(address, 'not an address: it should be host:port', 'warn');
      return;
    }
    const known = this.linkAt(address);
    const w: DialTarget = {
      address,
      ...parsed,
      reason,
      nodeId: known?.nodeId ?? '',
      isSelf: false,
      failures: 0,
      isConnecting: false,
      skipsTls: false,
      wire: null,
      timer: null,
    };
    this.wants.set(address, w);
    this.dial(w);
  }

  /** Returns the link to the node that announces this address or last answered there, or null if there is none. */
  linkAt(address: string): Link | null {
    const found = [...this.bus.linksByNode.values()].find(
      (n) => n.hello.bus === address || n.want?.address === address,
    );
    return found ?? this.bus.linksByNode.get(this.wants.get(address)?.nodeId ?? '') ?? null;
  }

  /** Returns true if dialling this address has led to this node itself. */
  isSelf(address: string): boolean {
    return this.wants.get(address)?.isSelf ?? false;
  }

  /** Returns why the last attempt to reach a wanted address failed, or null if no failure is recorded. */
  troubleWith(address: string): string | null {
    return this.troubles.get(address) ?? null;
  }

  /** Stops dialling the address and aborts any handshake with it. An established link stays up. */
  forget(address: string): void {
    const w = this.wants.get(address);
    if (w === undefined) return;
    this.wants.delete(address);
    this.troubles.delete(address);
    w.timer?.cancel();
    if (w.wire !== null && w.wire.phase !== UP) this.bus.end(w.wire);
  }

  private dial(w: DialTarget): void {
    w.timer?.cancel();
    w.timer = null;
    if (this.wants.get(w.address) !== w || w.isConnecting || w.wire !== null || this.bus.isSuspended) return;
    const linked = this.bus.linksByNode.get(w.nodeId);
    if (linked !== undefined && (linked.hello.bus === w.address || linked.want?.address === w.address)) return;
    if (this.bus.isCut(w.nodeId)) return;
    w.isConnecting = true;
    this.connect(w).then(
      (connection) => {
        w.isConnecting = false;
        if (this.bus.isClosed || this.bus.isSuspended || this.wants.get(w.address) !== w) connection.destroy();
        else if (this.bus.credentials.allowsConnection(connection))
          this.bus.setup.beginHandshake('dial', connection, w);
        else {
          // This node has begun to require TLS while the connection was being made.
          connection.destroy();
          this.dial(w);
        }
      },
      (error: unknown) => {
        w.isConnecting = false;
        if (this.wants.get(w.address) !== w) return;
        // An unreachable node is routine and may recover. A wrong setting needs an operator, so it gets a warning.
        const level = error instanceof GrammeError && error.code === 'CONFIG' ? 'warn' : 'debug';
        this.bus.reportRefusal(w.address, whyNotConnected(w, error), level);
        this.redial(w);
      },
    );
  }

  /** Opens a connection to the target, with TLS if this node speaks it and the target is not to skip it. */
  connect({ host, port, skipsTls }: DialTarget): Promise<Connection> {
    const { credentials } = this.bus;
    const timeoutMs = CONNECT_TIMEOUT_MS;
    const tls = skipsTls && credentials.isTlsOptional ? undefined : (credentials.tls ?? undefined);
    return this.options.transport.connect({ host, port, timeoutMs, tls, keepAliveSeconds: KEEPALIVE_SECONDS });
  }

  /** Schedules the next connection attempt, after an attempt has failed or a link has gone down. */
  private redial(w: DialTarget): void {
    if (this.bus.isClosed || this.wants.get(w.address) !== w) return;
    w.timer?.cancel();
    const pause =
      this.bus.isRetired || w.isSelf || this.bus.linksByNode.has(w.nodeId)
        ? REDIAL_ALIAS_MS
        : Math.min(REDIAL_LAST_MS, REDIAL_FIRST_MS * 2 ** Math.min(w.failures++, 16));
    w.timer = this.options.timers.after(pause * (0.5 + this.options.random.next() / 2), () => this.dial(w));
  }

  /** Resets the backoff and dials at once: the addresses of the given node, or all addresses if no id is given. */
  dialNow(nodeId?: string): void {
    for (const w of this.wants.values()) {
      if (nodeId !== undefined && w.nodeId !== nodeId) continue;
      w.failures = 0;
      this.dial(w);
    }
  }

  stop(): void {
    for (const w of this.wants.values()) w.timer?.cancel();
    this.wants.clear();
  }

  noteTrouble(address: string, why: string): void {
    const w = this.wants.get(address);
    if (w === undefined) return;
    this.troubles.set(address, why);
    w.skipsTls = this.bus.credentials.isTlsOptional && !w.skipsTls && !isPortClosed(why);
  }

  onLinkUp(wire: Wire): void {
    const { nodeId, bus } = wire.hello;
    if (wire.want !== null) wire.want.wire = null;
    for (const w of this.wants.values()) {
      if (w !== wire.want && w.address !== bus) continue;
      w.nodeId = nodeId;
      w.skipsTls = false;
      this.troubles.delete(w.address);
      w.timer?.cancel();
      w.timer = null;
    }
  }

  onConnectionEnd(wire: Wire): void {
    const { want } = wire;
    if (want !== null && want.wire === wire) {
      want.wire = null;
      if (!this.bus.isCut(want.nodeId)) this.redial(want);
    }
  }

  onLinkDown(wire: Wire): void {
    const lived = this.options.clock.monotonic() - wire.upSince;
    for (const w of this.wants.values()) {
      if (w.nodeId !== wire.nodeId || w.wire !== null || w.isConnecting) continue;
      // The backoff is reset only if the link has lasted a while. A link that drops at once counts as a failed dial.
      if (lived >= REDIAL_LAST_MS) w.failures = 0;
      if (!this.bus.isCut(w.nodeId)) this.redial(w);
    }
  }
}
