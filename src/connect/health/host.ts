/** What the health checker knows of one of its hosts, and the life of that host's probes. */
import type { Login } from '../wire/login.ts';
import type { Address, Ports } from '../wire/ports.ts';
import { Dials } from './dials.ts';
import { isGateway, type Known, type Report } from './host-health.ts';
import { Probe, type ProbeListener, type Refusal } from './probe.ts';

/** A probe that has owed its answer for this many ms is replaced, since the host may have started anew. */
const DEAD_PROBE_MS = 3000;
/** A replaced probe gets this many ms for its answer after a new probe has had one. */
const LAST_CHANCE_MS = 1000;

/** What a host needs of the health checker. */
export interface HostListener {
  readonly login: Login | null;
  onLoginRefused(): void;
  /** Called after each answer, and when a probe fails. */
  review(): void;
}

/** A probe that was replaced because it owes an answer. It stays open, to show whether the old sockets still work. */
interface Overdue {
  readonly probe: Probe;
  readonly reads: number;
  readonly since: number;
  patienceMs: number;
}

export class Host implements Known, ProbeListener {
  readonly address: Address;
  id = '';
  report: Report | null = null;
  isServing = false;
  silentMs = 0;
  unfitMs = 0;
  gatewayMs = 0;
  /** True if the node has last reported that it offers no session while it lacks a majority. It outlasts the probe. */
  hasSuspendedSessions = false;
  /** The number of upstream connections to this host. */
  upstreams = 0;
  readonly dials: Dials;
  /** True if one of those upstream connections has received anything since the last tick. */
  hasHeard = false;
  /** True until the present probe has had its first outcome. */
  isPending = false;
  /** True from the unexplained end of an upstream connection until the probe's next outcome. The host may have died. */
  isInQuestion = false;
  /** When a probe of this host has last ended in a failure. */
  failedAt = Number.NEGATIVE_INFINITY;
  /**
   * An upstream connection to this host is dead if it has received nothing since this time. An old probe has then
   * stayed silent while a new one had answers, as happens when a NAT or a firewall has lost its table.
   */
  socketsLostAt = Number.NEGATIVE_INFINITY;
  private probe: Probe | null = null;
  /** For how long the present probe has owed its answer, in ms. */
  private owedMs = 0;
  private overdue: Overdue | null = null;
  private readonly ports: Ports;
  private readonly health: HostListener;

  constructor(address: Address, ports: Ports, health: HostListener) {
    this.address = address;
    this.dials = new Dials(ports);
    this.ports = ports;
    this.health = health;
  }

  get isProbed(): boolean {
    return this.probe !== null;
  }

  /** False if the server is known to lack the goodbye, as Redis does. */
  get maySayGoodbye(): boolean {
    return this.report?.saysGoodbye ?? this.probe?.refusal !== 'command';
  }

  /** What the node's sessions cover, which is 0 if it has none. Null if that is not known. */
  get sessions(): number | null {
    return this.report?.sessions ?? (this.probe?.refusal === 'command' ? 0 : null);
  }

  /** Why the probe may only ask whether the server answers, or null. */
  get refusal(): Refusal | null {
    return this.probe?.refusal ?? null;
  }

  get login(): Login | null {
    return this.health.login;
  }

  onLoginRefused(): void {
    this.health.onLoginRefused();
  }

  startProbe(): void {
    this.probe = new Probe(this.ports, this.address, this);
    this.isPending = true;
    this.owedMs = 0;
  }

  /** Stops checking the host. */
  stopProbe(): void {
    this.endOverdue();
    this.endProbe();
    this.silentMs = 0;
  }

  /** Asks at once whether the host is still there. */
  question(): void {
    if (this.probe === null) return;
    this.isInQuestion = true;
    if (!this.probe.isAsking) this.probe.ask();
  }

  onAnswer(probe: Probe, report: Report | null, isServing: boolean): void {
    if (probe !== this.probe) return;
    this.report = report;
    this.id = report?.id ?? this.id;
    this.isServing = isServing;
    this.hasSuspendedSessions = report?.sessions === 0 && !report.hasMajority && report.lost.length > 0;
    if (this.isPending && isServing) this.dials.onSuccess();
    this.isPending = this.isInQuestion = false;
    this.silentMs = this.owedMs = 0;
    if (report?.isFit !== false) this.unfitMs = 0;
    this.health.review();
  }

  onProbeClose(probe: Probe): void {
    if (probe !== this.probe) return;
    // A host that refuses new connections, as with `maxclients`, may still serve its old ones.
    if (probe.reads > 0) this.silentMs = 0;
    this.failedAt = this.ports.now();
    this.endProbe();
    this.health.review();
  }

  /** Counts the time that has passed, and sends the next request if the last one has its answer. */
  tick(elapsedMs: number): void {
    const { probe } = this;
    if (this.overdue !== null) this.judgeOverdue(this.overdue, elapsedMs);
    if (this.report?.isFit === false) this.unfitMs += elapsedMs;
    if (probe?.isAsking === false) probe.ask();
    else {
      this.silentMs += elapsedMs;
      this.owedMs += elapsedMs;
    }
    if (this.hasHeard) this.silentMs = 0;
    this.hasHeard = false;
    this.gatewayMs = isGateway(this) ? this.gatewayMs + elapsedMs : 0;
    if (probe !== null && this.owedMs >= DEAD_PROBE_MS) this.replace(probe);
  }

  private replace(probe: Probe): void {
    this.failedAt = this.ports.now();
    if (!this.isPending && this.overdue === null) {
      this.overdue = { probe, reads: probe.reads, since: this.failedAt, patienceMs: LAST_CHANCE_MS };
      this.probe = null;
    }
    this.endProbe();
  }

  private judgeOverdue(overdue: Overdue, elapsedMs: number): void {
    if (this.isServing && this.probe?.isAsking === false) overdue.patienceMs -= elapsedMs;
    if (overdue.probe.reads > overdue.reads) this.endOverdue();
    else if (overdue.patienceMs <= 0) {
      this.socketsLostAt = overdue.since;
      this.endOverdue();
    }
  }

  private endOverdue(): void {
    this.overdue?.probe.close();
    this.overdue = null;
  }

  private endProbe(): void {
    this.probe?.close();
    this.probe = this.report = null;
    this.isServing = this.isPending = this.isInQuestion = false;
    this.unfitMs = this.gatewayMs = 0;
  }
}
