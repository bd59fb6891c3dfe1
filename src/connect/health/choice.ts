/**
 * Chooses the node for each upstream connection of a circuit, and decides when to give up.
 *
 * Circuits come in *parties* that use one node: a client of `connect` with its duplicates, or all clients of a proxy.
 * A party belongs at the preferred node. A cluster without a lead has none, and its parties spread: each has its own
 * order of the hosts, and moves to an earlier host of that order once the host is steady. Only a failure or a stop
 * sends it to a later host, so it does not wander.
 */

import type { Ports } from '../wire/ports.ts';
import { GapNotices } from './gap-notices.ts';
import type { Findings, HealthChecker } from './health-checker.ts';
import type { Host } from './host.ts';
import { answers, isStopping, SILENT_MS } from './host-health.ts';
import { SubscriptionOrder } from './subscription-order.ts';

/** A choice waits this many ms for the probes of slower hosts, in order to find the preferred node. */
const SURVEY_MS = 250;
/** Without any answer it waits this many ms, and then tries the hosts in turn. */
const BLIND_MS = 2000;
/**
 * A host that has failed a new upstream connection is the last choice for this many ms, although its probe may still
 * work.
 */
const SHUN_MS = 10_000;

export class Party {
  /** The party's node, or null before its first upstream connection. */
  host: Host | null = null;
  /**
   * True if all circuits follow the party's node. Otherwise those that are blocked or listening stay where they are.
   */
  readonly movesTogether: boolean;
  /** Until when each host is shunned. */
  readonly shunned = new Map<Host, number>();
  readonly order = new SubscriptionOrder();
  readonly gaps = new GapNotices();

  constructor(movesTogether: boolean) {
    this.movesTogether = movesTogether;
  }
}

export class Choice {
  /** The number of upstream connections that have failed since the last one that worked. */
  private attempts = 0;
  private downSince: number;
  private readonly shunned: Map<Host, number>;
  private readonly health: HealthChecker;
  private readonly party: Party;
  private readonly ports: Ports;

  constructor(health: HealthChecker, party: Party, ports: Ports) {
    this.health = health;
    this.party = party;
    this.ports = ports;
    this.downSince = ports.now();
    // One client that a node refuses must not move all the others.
    this.shunned = party.movesTogether ? new Map() : party.shunned;
  }

  /**
   * Returns the host for a new upstream connection, or null while the probes have not found enough.
   * @param wished a host that this circuit needs for a reason of its own
   */
  choose(wished: Host | undefined): Host | null {
    const { health, party } = this;
    if (health.hosts.length === 1) return health.hosts[0];
    const { preferred, good, steady } = health.findings;
    const better = preferred ?? this.earlierThan(party.host, steady);
    // Two hosts may lead to one node.
    const ofParty = party.host?.id === preferred?.id ? party.host : null;
    const known = [wished, ofParty, better, party.host].find(
      (host) => host && good.includes(host) && !this.isShunned(host),
    );
    const host = known ?? this.survey(good);
    if (host === null || (host.isInQuestion && host.silentMs < SILENT_MS)) return null;
    const isPartyHost = party.movesTogether && party.host !== null && good.includes(party.host);
    if (!isPartyHost || host === better) party.host = host;
    return host;
  }

  private survey(good: readonly Host[]): Host | null {
    const { health, ports } = this;
    const { hosts } = health;
    health.alarm();
    const answering = hosts.filter((host) => answers(host) && !isStopping(hosts, host));
    const waitMs = answering.length > 0 ? SURVEY_MS : BLIND_MS;
    const isAwaited = (host: Host) => host.isPending && (answering.length === 0 || host.silentMs < SILENT_MS);
    if (hosts.some(isAwaited) && ports.now() - health.alarmedAt < waitMs) return null;
    const welcome = this.firstOf(good);
    if (welcome !== undefined) return welcome;
    const rest = good.length > 0 ? good : answering.length > 0 ? answering : hosts;
    return rest[this.attempts % rest.length];
  }

  /** Returns the one of these hosts that comes first in the party's order and is not shunned. */
  private firstOf(hosts: readonly Host[]): Host | undefined {
    return this.health.orderOf(this.party).find((host) => hosts.includes(host) && !this.isShunned(host));
  }

  /** Returns the party's first steady host, if it comes before the present one. */
  private earlierThan(present: Host | null, steady: readonly Host[]): Host | undefined {
    if (present === null || steady.length === 0) return undefined;
    const [order, first] = [this.health.orderOf(this.party), this.firstOf(steady)];
    return first !== undefined && order.indexOf(first) < order.indexOf(present) ? first : undefined;
  }

  /** Returns the host at which a circuit at `present` belongs if it is free to move, or undefined for any. */
  destinationOf(present: Host, { preferred, good, steady }: Findings): Host | undefined {
    const { host, movesTogether } = this.party;
    const common = movesTogether && host !== null && good.includes(host) ? host : undefined;
    const destination = preferred ?? this.earlierThan(common ?? present, steady) ?? common;
    return destination === undefined || this.isShunned(destination) ? undefined : destination;
  }

  /** Returns true if a good host other than this one has not failed lately. */
  hasOtherThan(host: Host): boolean {
    return this.health.findings.good.some((other) => other !== host && !this.isShunned(other));
  }

  private isShunned(host: Host): boolean {
    return this.ports.now() < (this.shunned.get(host) ?? Number.NEGATIVE_INFINITY);
  }

  /** Notes the end of an upstream connection that has worked. */
  startOver(): void {
    this.attempts = 0;
    this.downSince = this.ports.now();
  }

  noteFailure(host: Host): void {
    this.attempts++;
    this.shunned.set(host, this.ports.now() + SHUN_MS);
  }

  /** True if a further attempt has no better chance than those that have failed. */
  get hasTriedAll(): boolean {
    const { hosts } = this.health;
    const hasHope = hosts.some((host) => answers(host) || host.isPending);
    return this.attempts >= hosts.length || (this.attempts > 0 && !hasHope);
  }

  /** For how many ms the circuit has had no upstream connection that works. */
  get downMs(): number {
    return this.ports.now() - this.downSince;
  }
}
