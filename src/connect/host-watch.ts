/**
 * Watches the hosts for a client and all its duplicates, and chooses the host for each new connection.
 *
 * At most `MAX_PROBES` hosts are probed at a time, and only while a client is open. A host that is in use but has no
 * probe is judged by what the other nodes say of it.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { RedisOptions } from 'ioredis';
import type { Address } from './addresses.ts';
import { Host } from './host.ts';
import { isGood, preferredId, preferredOf, SILENT_MS, type Verdict, verdictOn } from './verdicts.ts';

const MAX_PROBES = 3;
/** The interval between two requests on a probe, in ms. */
const PROBE_MS = 200;
/** A host gets a new probe this many ms after the last one has failed. */
const REPROBE_MS = 500;
/** A probe that has had no answer for this many ms is replaced, since the host may have started anew. */
const DEAD_PROBE_MS = 3000;
/** A first connection waits for the probes of slower hosts for this many ms, in order to find the preferred node. */
const SURVEY_MS = 250;
const SURVEY_POLL_MS = 2;
/** A host that has failed a new connection is the last choice for this many ms, although its probe may still work. */
const SHUN_MS = 10_000;

/** A client's side of the watch. */
export interface Watcher {
  /** The host of the client's connection, or null while it has none. */
  readonly host: Host | null;
  /** Returns true if the connection has received anything since the last call. */
  hasHeard(): boolean;
  /** Called whenever a verdict may have changed. */
  review(): void;
}

export class HostWatch<W extends Watcher = Watcher> {
  /** The hosts in a random order, which spreads programs over the nodes. */
  readonly hosts: readonly Host[];
  readonly watchers = new Set<W>();
  private readonly options: RedisOptions;
  private readonly silenceTimeout: number;
  private timer: NodeJS.Timeout | undefined;
  private tickedAt = 0;
  private startedAt = 0;
  /** When each host's present probe was started, or has last had an answer. */
  private readonly heardAt = new Map<Host, number>();
  private readonly shunnedUntil = new Map<Host, number>();

  constructor(addresses: readonly Address[], options: RedisOptions, silenceTimeout: number) {
    const drawn = addresses.map((address) => ({ address, lot: Math.random() })).sort((a, b) => a.lot - b.lot);
    this.hosts = drawn.map(({ address }) => new Host(address, () => this.review()));
    this.options = options;
    this.silenceTimeout = silenceTimeout;
  }

  join(watcher: W): void {
    if (this.watchers.add(watcher).size > 1 || this.timer !== undefined) return;
    this.startedAt = this.tickedAt = performance.now();
    // After a stall of this process, the answers that have arrived are read before the silence is counted.
    this.timer = setInterval(() => setImmediate(() => this.tick()), PROBE_MS).unref();
    this.arrangeProbes();
  }

  leave(watcher: W): void {
    if (!this.watchers.delete(watcher) || this.watchers.size > 0) return;
    clearInterval(this.timer);
    this.timer = undefined;
    for (const host of this.hosts) {
      host.stopProbe();
      host.silentMs = 0;
    }
  }

  verdictOn(host: Host): Verdict {
    return verdictOn(this.hosts, host, this.silenceTimeout);
  }

  isGood(host: Host): boolean {
    return isGood(this.hosts, host);
  }

  get preferred(): Host | undefined {
    const host = preferredOf(this.hosts);
    return host === undefined || this.isShunned(host) ? undefined : host;
  }

  shun(host: Host): void {
    this.shunnedUntil.set(host, performance.now() + SHUN_MS);
  }

  private isShunned(host: Host): boolean {
    return performance.now() < (this.shunnedUntil.get(host) ?? 0);
  }

  /** Resolves when the probes have found enough for a choice, or `isCancelled` returns true. */
  async survey(isCancelled: () => boolean): Promise<void> {
    const { hosts } = this;
    const isDone = () => {
      const ms = performance.now() - this.startedAt;
      if (!hosts.some((host) => host.isPending)) return true;
      return ms >= (hosts.some((host) => this.isGood(host)) ? SURVEY_MS : (this.options.connectTimeout ?? 0));
    };
    while (!isDone() && !isCancelled()) await sleep(SURVEY_POLL_MS);
  }

  /**
   * Returns the host for a new connection: the wished one, the preferred node, one that is in use, or any other, as far
   * as they are good. Without a good host, the attempts go round all hosts, and first to those that answer.
   * @param attempt counts the attempts since the client last had a connection
   */
  choose(wished: Host | null, attempt: number): Host {
    const { hosts } = this;
    const order = [wished ?? [], this.preferred ?? [], this.hostsInUse(), hosts].flat().filter((x) => this.isGood(x));
    const good = order.find((host) => !this.isShunned(host)) ?? order.at(0);
    const answering = hosts.filter((host) => host.isServing && this.verdictOn(host) === 'well');
    const rest = answering.filter((host) => host.silentMs < SILENT_MS);
    return good ?? (rest.length > 0 ? rest[attempt % rest.length] : hosts[attempt % hosts.length]);
  }

  private hostsInUse(): Host[] {
    return [...new Set([...this.watchers].flatMap(({ host }) => host ?? []))];
  }

  private tick(): void {
    if (this.timer === undefined) return;
    const now = performance.now();
    const elapsedMs = Math.min(PROBE_MS, now - this.tickedAt);
    this.tickedAt = now;
    const wanted = this.wantedHosts();
    for (const host of this.hosts) {
      if (host.isProbed || wanted.includes(host)) host.tick(elapsedMs);
      else host.silentMs = 0;
      if (host.silentMs === 0) this.heardAt.set(host, now);
      else if (host.isProbed && now - this.heardAt.get(host)! >= DEAD_PROBE_MS)
        host.replaceProbe(this.silenceTimeout - DEAD_PROBE_MS);
    }
    for (const watcher of this.watchers) if (watcher.hasHeard()) watcher.host!.silentMs = 0;
    this.review();
  }

  private review(): void {
    this.arrangeProbes();
    for (const watcher of this.watchers) watcher.review();
  }

  /** Returns the hosts that should have the probes. */
  private wantedHosts(): readonly Host[] {
    const { hosts } = this;
    if (hosts.length <= MAX_PROBES) return hosts;
    const id = preferredId(hosts);
    const preferred = hosts.filter((host) => id !== '' && host.id === id).slice(0, 1);
    const byLastFailure = hosts.toSorted((a, b) => Math.max(0, a.failedAt) - Math.max(0, b.failedAt));
    // The preferred node may be behind a host that has not told its id yet.
    const unknown = id === '' || preferred.length > 0 ? [] : byLastFailure.filter((host) => host.id === '');
    const needed = [...new Set([...this.hostsInUse().slice(0, MAX_PROBES - 1), ...preferred])];
    const usable = hosts.filter((host) => host.isProbed && (host.isPending || this.isGood(host)));
    const witness = usable.filter((host) => !needed.includes(host) && host.id !== '').slice(0, 1);
    return [...new Set([...needed, ...witness, ...unknown, ...usable, ...byLastFailure])].slice(0, MAX_PROBES);
  }

  private arrangeProbes(): void {
    const now = performance.now();
    const wanted = this.wantedHosts();
    for (const host of this.hosts) if (!wanted.includes(host)) host.stopProbe();
    for (const host of wanted) {
      if (host.isProbed || now - host.failedAt < REPROBE_MS) continue;
      host.startProbe(this.options);
      this.heardAt.set(host, now);
    }
  }
}
