/**
 * The *health checker* observes a cluster for all circuits that have the same hosts, login and TLS settings.
 *
 * While all is well, it probes only the hosts in use and the lead, which is normally one socket. A late or bad report
 * raises an *alarm*. The health checker then probes further hosts as observers, until all has been well for
 * `CALM_MS`. A host without a probe is judged by what the other nodes say of it.
 *
 * In a cluster without a lead, it also probes the hosts that a party would rather use (`choice.ts`). These raise no
 * alarm, because a list of hosts may name nodes that do not exist yet.
 */
import type { Login } from '../wire/login.ts';
import type { Address, Ports, Timer } from '../wire/ports.ts';
import { Host, type HostListener } from './host.ts';
import { type Health, healthOf, isGood, isLeadless, preferredId, preferredOf, STEADY_MS } from './host-health.ts';

/** The interval between two requests on a probe, in ms. */
const PROBE_MS = 200;
/** A host gets a new probe this many ms after the last one has failed, or after `CALM_MS` if there is no alarm. */
const REPROBE_MS = 500;
const CALM_MS = 2000;
/**
 * This process has stalled if the health checker has not run for this many ms. A stopping node gives a longer notice.
 */
const STALL_MS = 3 * PROBE_MS;
/** During an alarm this many hosts are probed, or else those in use, an observer, and one that may be the preferred. */
const ALARM_PROBES = 3;

/** The findings of one moment. */
export interface Findings {
  readonly preferred: Host | undefined;
  /** The hosts to which new upstream connections may go. */
  readonly good: readonly Host[];
  /** The good hosts over which the parties spread. There are none while a node is preferred. */
  readonly steady: readonly Host[];
  healthOf(host: Host, silenceMs: number): Health;
}

export interface HealthObserver {
  /** The party on whose behalf it observes. */
  readonly party: object;
  /** Called whenever the health of a host may have changed. */
  review(findings: Findings): void;
}

function shuffled<T>(list: readonly T[], ports: Ports): T[] {
  const drawn = list.map((item) => ({ item, lot: ports.random() }));
  return drawn.sort((a, b) => a.lot - b.lot).map(({ item }) => item);
}

export class HealthChecker implements HostListener {
  /** The hosts in a random order, which spreads programs over the nodes. */
  readonly hosts: readonly Host[];
  /** The login of the probes. */
  login: Login | null;
  /** When the present or the last alarm began. */
  alarmedAt = Number.NEGATIVE_INFINITY;
  private alarmedUntil = Number.NEGATIVE_INFINITY;
  /** The last login that a node has accepted from a circuit. */
  private offered: Login | null = null;
  private wanted: readonly Host[] = [];
  private timer: Timer | null = null;
  private tickedAt = 0;
  /** When this process last read its sockets after a stall, and the calls that wait for the next time. */
  private caughtUpAt = 0;
  private afterCatchUp: (() => void)[] = [];
  private readonly observers = new Set<HealthObserver>();
  private readonly orders = new WeakMap<object, readonly Host[]>();
  /** The number of orders that have been drawn. */
  private draws = 0;
  private readonly ports: Ports;

  constructor(addresses: readonly Address[], ports: Ports, login: Login | null) {
    this.hosts = shuffled(addresses, ports).map((address) => new Host(address, ports, this));
    this.ports = ports;
    this.login = login;
  }

  /** True while the checker has an observer. Without one it has no probe and no timer. */
  get isOn(): boolean {
    return this.timer !== null;
  }

  join(observer: HealthObserver): void {
    this.observers.add(observer);
    if (this.isOn) return;
    this.tickedAt = this.ports.now();
    this.timer = this.ports.every(PROBE_MS, () => this.tick());
    this.alarm();
  }

  leave(observer: HealthObserver): void {
    if (!this.observers.delete(observer) || this.observers.size > 0) return;
    this.timer!.cancel();
    this.timer = null;
    this.alarmedUntil = Number.NEGATIVE_INFINITY;
    for (const host of this.hosts) {
      host.stopProbe();
      host.failedAt = Math.min(host.failedAt, this.ports.now() - REPROBE_MS);
    }
  }

  /** True if this process has not read its sockets for so long that a node may have stopped unnoticed. */
  get hasStalled(): boolean {
    return this.ports.now() - Math.max(this.tickedAt, this.caughtUpAt) > STALL_MS;
  }

  /** Calls back when this process has read what has arrived during its stall. */
  catchUp(then: () => void): void {
    if (this.afterCatchUp.push(then) > 1) return;
    this.ports.afterReading(() => {
      this.caughtUpAt = this.ports.now();
      for (const run of this.afterCatchUp.splice(0)) run();
    });
  }

  /** Notes a login that works. The probes borrow it if their own is missing, or is refused. */
  offerLogin(login: Login): void {
    if (JSON.stringify(login) !== JSON.stringify(this.offered ?? this.login)) this.offered = login;
  }

  onLoginRefused(): void {
    this.login = this.offered ?? this.login;
  }

  /**
   * Returns the hosts in the order in which a party wants them, which is drawn once. The first places go round, so
   * that the parties of one process spread evenly. The rest is random, so that those of a failed node spread too.
   */
  orderOf(party: object): readonly Host[] {
    let order = this.orders.get(party);
    if (order === undefined) {
      const at = this.draws++ % this.hosts.length;
      order = [this.hosts[at], ...shuffled(this.hosts.toSpliced(at, 1), this.ports)];
      this.orders.set(party, order);
    }
    return order;
  }

  get findings(): Findings {
    const { hosts } = this;
    const good = hosts.filter((host) => isGood(hosts, host));
    const known = new Map<Host, { silenceMs: number; health: Health }>();
    return {
      preferred: preferredOf(hosts),
      good,
      steady: isLeadless(hosts) ? good.filter((host) => host.gatewayMs >= STEADY_MS) : [],
      healthOf(host, silenceMs) {
        if (known.get(host)?.silenceMs !== silenceMs)
          known.set(host, { silenceMs, health: healthOf(hosts, host, silenceMs) });
        return known.get(host)!.health;
      },
    };
  }

  private get isAlarmed(): boolean {
    return this.ports.now() < this.alarmedUntil;
  }

  alarm(): void {
    const isNew = !this.isAlarmed;
    const now = this.ports.now();
    this.alarmedUntil = now + CALM_MS;
    if (!isNew) return;
    this.alarmedAt = now;
    this.arrangeProbes();
  }

  private tick(): void {
    const now = this.ports.now();
    // The time in which this process did not run is no silence of a host.
    const elapsedMs = Math.min(PROBE_MS, now - this.tickedAt);
    this.tickedAt = now;
    for (const host of this.wanted) host.tick(elapsedMs);
    this.review();
  }

  review(): void {
    if (this.neededHosts().some((host) => this.isSuspect(host))) this.alarm();
    this.arrangeProbes();
    const { findings } = this;
    for (const observer of this.observers) observer.review(findings);
  }

  private isSuspect({ isServing, silentMs, report, id }: Host): boolean {
    if (!isServing || silentMs > 0) return true;
    if (report === null) return false;
    if (!report.isFit || !report.hasMajority || report.stopping.includes(id)) return true;
    // The preferred node may be behind a host that has not told its id yet.
    const isUnknown = report.preferred !== '' && !this.hosts.some((other) => other.id === report.preferred);
    return isUnknown && this.hosts.some((other) => other.id === '' && !this.hasJustFailed(other));
  }

  private hasJustFailed(host: Host): boolean {
    return this.ports.now() - host.failedAt < CALM_MS;
  }

  /** Returns the hosts that are always probed: those in use and the preferred node, or else any one. */
  private neededHosts(): Host[] {
    const { hosts } = this;
    const id = preferredId(hosts);
    const used = hosts.filter((host) => host.upstreams > 0);
    const preferred = id === '' ? undefined : [...used, ...hosts].find((host) => host.id === id);
    if (preferred !== undefined && !used.includes(preferred)) used.push(preferred);
    return used.length > 0 ? used : [hosts.find((host) => isGood(hosts, host)) ?? hosts[0]];
  }

  private wantedHosts(): readonly Host[] {
    const { hosts } = this;
    const needed = this.neededHosts();
    if (!this.isAlarmed) return needed;
    const id = preferredId(hosts);
    const byLastFailure = hosts.toSorted((a, b) => Number(a.failedAt > b.failedAt) - Number(a.failedAt < b.failedAt));
    const isFound = id === '' || hosts.some((host) => host.id === id);
    const unknown = isFound ? [] : byLastFailure.filter((host) => host.id === '');
    const usable = hosts.filter((host) => host.isProbed && (host.isPending || isGood(hosts, host)));
    const observer = usable.filter((host) => !needed.includes(host) && host.id !== '').slice(0, 1);
    const kept = needed.filter((host) => host.upstreams > 0 || (host.id !== '' && host.id === id));
    const ranked = new Set([...kept, ...observer, ...unknown, ...usable, ...byLastFailure]);
    const others = unknown.length > 0 ? observer.length + 1 : 1;
    return [...ranked].slice(0, Math.max(ALARM_PROBES, kept.length + others));
  }

  /** Returns the first good host of each party's order and all hosts before it, unless a node is preferred. */
  private soughtHosts(): Host[] {
    const { hosts } = this;
    if (!isLeadless(hosts)) return [];
    const good = hosts.filter((host) => isGood(hosts, host));
    const parties = new Set(this.observers.values().map(({ party }) => party));
    return [...parties].flatMap((party) => {
      const order = this.orderOf(party);
      return order.slice(0, order.findIndex((host) => good.includes(host)) + 1);
    });
  }

  private arrangeProbes(): void {
    if (!this.isOn) return;
    this.wanted = [...new Set(this.wantedHosts().concat(this.soughtHosts()))];
    const pauseMs = this.isAlarmed ? REPROBE_MS : CALM_MS;
    for (const host of this.hosts) {
      if (!this.wanted.includes(host)) host.stopProbe();
      else if (!host.isProbed && this.ports.now() - host.failedAt >= pauseMs) host.startProbe();
    }
  }
}
