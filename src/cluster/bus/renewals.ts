/**
 * *Renews* links after a change of credentials: it opens a second connection with the present secrets and TLS settings,
 * and moves the link there (`successor`). Closing the link instead would fail the commands that are in flight on it.
 *
 * Only the end that has dialled a link renews it, because the network may not let the other end connect, and because
 * two renewals of one link then never cross. The other end asks for a renewal with a RENEW frame. A link whose renewal
 * fails stays as it is, and the renewal is retried.
 */
import type { Timer, Timers } from '../../ports/clock.ts';
import type { Complaints } from './complaints.ts';
import type { Credentials } from './credentials.ts';
import { type Dialer, type DialerOwner, whyNotConnected } from './dialer.ts';
import { KIND_RENEW } from './handshake.ts';
import { Successor } from './successor.ts';
import { type DialTarget, UP, type Wire, type WireOwner } from './wire.ts';

/** The first and the longest pause before a renewal is retried, in ms. The pause doubles after each attempt. */
const RETRY_FIRST_MS = 250;
export const RETRY_LAST_MS = 5000;

/** The part of the `Bus` that renewals use. */
interface RenewalOwner extends Pick<WireOwner, 'listener' | 'end'>, Pick<DialerOwner, 'setup' | 'linksByNode'> {
  readonly credentials: Credentials;
  readonly complaints: Complaints;
  readonly dialer: Dialer;
  readonly wires: ReadonlySet<Wire>;
}

/** The renewal of one link that this node has dialled. */
class Renewal {
  readonly link: Wire;
  /**
   * True if the credentials of either end have changed since the link's handshake. If it is false, the link has merely
   * fallen back to plain text, and only TLS is tried.
   */
  isOwed = false;
  attempt: DialTarget | null = null;
  retries = 0;
  timer: Timer | null = null;
  /** Why the last attempt at an owed renewal has failed, or null. */
  trouble: string | null = null;

  constructor(link: Wire) {
    this.link = link;
  }
}

/** The links that do not use this node's preferred credentials, each by the address of its other end. */
export interface OutdatedLinks {
  oldSecret: string[];
  plain: string[];
  /** The links that can't be renewed, and that would therefore not come up again if they broke. */
  stuck: { address: string; why: string }[];
}

export class Renewals {
  private readonly bus: RenewalOwner;
  private readonly timers: Timers;
  private readonly byLink = new Map<Wire, Renewal>();

  constructor(bus: RenewalOwner, timers: Timers) {
    this.bus = bus;
    this.timers = timers;
  }

  outdated(): OutdatedLinks {
    const { credentials, linksByNode } = this.bus;
    const addressesOf = (is: (link: Wire) => boolean) => [...linksByNode.values()].filter(is).map((x) => x.address);
    return {
      oldSecret: addressesOf(({ proof }) => !credentials.prefersKey(proof.key)),
      plain: addressesOf(({ source }) => credentials.tls !== null && source.isTls !== true),
      stuck: [...this.byLink.values()].flatMap(({ link, trouble }) =>
        trouble === null ? [] : [{ address: link.address, why: trouble }],
      ),
    };
  }

  /** Has a link renewed after this node's credentials have changed, unless the link already uses the preferred ones. */
  onCredentialsChange(link: Wire, hasNewCertificates: boolean): void {
    const { credentials } = this.bus;
    const isPreferred = credentials.prefersKey(link.proof.key) && credentials.prefersConnection(link.source);
    const isSettled = link.successor === null && !this.byLink.has(link);
    if (isPreferred && isSettled && !hasNewCertificates) return;
    if (link.want !== null) this.renew(link);
    else {
      link.queueControlFrame(KIND_RENEW);
      link.flush();
    }
  }

  /** Starts the renewal of a link afresh. It does nothing at the end that has accepted the link. */
  renew(link: Wire): void {
    if (link.want === null) return;
    const renewal = this.renewalOf(link);
    Object.assign(renewal, { isOwed: true, retries: 0, trouble: null });
    // A move that has begun can't be stopped. `onSettled` starts the next one.
    if (link.successor === null) this.attempt(renewal, true);
  }

  /** Decides what remains to do for a link that has just come up, or has just moved to another connection. */
  onSettled(link: Wire): void {
    if (link.want === null) return;
    const renewal = this.byLink.get(link);
    if (renewal?.isOwed) this.attempt(renewal, true);
    else if (this.bus.credentials.prefersConnection(link.source)) this.forget(link);
    else this.retryLater(this.renewalOf(link));
  }

  /** Stops renewing a link. */
  forget(link: Wire): void {
    const renewal = this.byLink.get(link);
    this.byLink.delete(link);
    if (renewal !== undefined) this.abort(renewal);
  }

  private renewalOf(link: Wire): Renewal {
    return this.byLink.getOrInsertComputed(link, () => new Renewal(link));
  }

  /** Returns the renewal whose current attempt this is, or undefined if the attempt is obsolete. */
  private renewalBy(attempt: DialTarget): Renewal | undefined {
    const renewal = this.byLink.get(attempt.renews!);
    return renewal?.attempt === attempt ? renewal : undefined;
  }

  private abort(renewal: Renewal): void {
    const { attempt } = renewal;
    renewal.timer?.cancel();
    renewal.attempt = renewal.timer = null;
    if (attempt?.wire) this.bus.setup.dismiss(attempt.wire);
  }

  private attempt(renewal: Renewal, mayUseTls: boolean): void {
    const { link } = renewal;
    this.abort(renewal);
    const attempt: DialTarget = { ...link.want!, wire: null, timer: null, renews: link, skipsTls: !mayUseTls };
    renewal.attempt = attempt;
    this.bus.dialer.connect(attempt).then(
      (connection) => {
        // An abrupt close would cut the TLS handshake short, which the other end would log as a failure.
        if (this.renewalBy(attempt) === undefined) connection.end();
        else this.bus.setup.beginHandshake('dial', connection, attempt);
      },
      (error: unknown) => this.onFailure(attempt, whyNotConnected(attempt, error)),
    );
  }

  private retryLater(renewal: Renewal): void {
    const pauseMs = Math.min(RETRY_LAST_MS, RETRY_FIRST_MS * 2 ** renewal.retries++);
    renewal.timer?.cancel();
    renewal.timer = this.timers.after(pauseMs, () => this.attempt(renewal, true));
  }

  /** Handles an attempt whose connection has closed before the end of its handshake. `onFailure` may follow. */
  onAttemptEnd(attempt: DialTarget): void {
    const renewal = this.renewalBy(attempt);
    if (renewal !== undefined) this.retryLater(renewal);
  }

  onFailure(attempt: DialTarget, why: string): void {
    const renewal = this.renewalBy(attempt);
    if (renewal === undefined) return;
    const { address } = attempt;
    const mayFallBack = this.bus.credentials.isTlsOptional && !attempt.skipsTls;
    const what = mayFallBack ? 'uses plain text, because TLS fails' : "stays as it is, because it can't be renewed";
    this.bus.complaints.log(address, 'warn', `the link with ${address} ${what}: ${why}`);
    if (mayFallBack && renewal.isOwed) this.attempt(renewal, false);
    else {
      if (renewal.isOwed) renewal.trouble = why;
      this.retryLater(renewal);
    }
  }

  /** Makes a connection that has just been authenticated the successor of its node's link. */
  onProven(wire: Wire): void {
    const { nodeId, run } = wire.hello;
    const link = this.bus.linksByNode.get(nodeId);
    const renewal = wire.want === null ? undefined : this.renewalBy(wire.want);
    const isExpected = wire.want === null ? link?.want === null : link === renewal?.link;
    if (link === undefined || !isExpected || link.hello.run !== run || link.isMuted || link.successor?.isOldInputOver) {
      this.bus.setup.dismiss(wire);
      return;
    }
    if (renewal !== undefined) Object.assign(renewal, { isOwed: false, attempt: null, trouble: null });
    link.successor?.discard();
    const successor = new Successor(link, this.bus.setup.release(wire), wire.handshake);
    link.successor = successor;
    // An attempt that the dialler has given up could finish its handshake later, and would then displace this one.
    for (const other of [...this.bus.wires])
      if (other !== link && other.nodeId === nodeId) this.bus.setup.dismiss(other);
    if (renewal !== undefined) successor.takeOutput();
  }

  onSwitchFrame(link: Wire, nonce: Buffer): void {
    const { successor } = link;
    if (successor === null || !successor.onSwitchFrame(nonce)) {
      // The other end writes to a connection that has closed here, so frames are lost.
      this.bus.end(link);
      return;
    }
    this.timers.endOfTick(() => {
      if (link.phase === UP) successor.takeInput();
      if (link.phase !== UP) return;
      this.onSettled(link);
      this.bus.listener.onLinksChange();
    });
  }
}
