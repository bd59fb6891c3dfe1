/** Supports `gramme local --sites`: names the sites, connects them to each other, and adds the delay between them. */
import { HIGHEST_PORT, SITE_PORT_OFFSET } from '../base/limits.ts';
import { parseArguments } from '../config/config.ts';
import { MAX_SITES } from '../sites/site-list.ts';
import { UsageError } from './client/usage-error.ts';
import { isRtt, MAX_RTT_MS, Relay } from './relay.ts';

/** Returns the names `a`, `b`, `c` and so on. */
export function siteNames(count: number): string[] {
  return Array.from({ length: count }, (_, i) => String.fromCharCode('a'.charCodeAt(0) + i));
}

export class LocalSites {
  readonly names: readonly string[];
  /** The number of nodes in one site, and in all sites together. */
  private readonly size: number;
  private readonly total: number;
  private readonly rttMs: number;
  /** The first node's site port. The ports of the other nodes follow it, and then the ports of their relays. */
  private readonly firstPort: number;
  private readonly relays: Relay[] = [];

  /** Throws if the options are invalid. */
  constructor(size: number, options: { port: string; sites?: string; rtt?: string }, directives: readonly string[]) {
    const count = Number(options.sites);
    if (!Number.isInteger(count) || count < 2 || count > MAX_SITES)
      throw new UsageError(`--sites is a number from 2 to ${MAX_SITES}`);
    this.names = siteNames(count);
    this.size = size;
    this.total = size * count;
    this.rttMs = Number(options.rtt ?? 0);
    if (!isRtt(this.rttMs)) throw new UsageError(`--rtt is a number of milliseconds up to ${MAX_RTT_MS}`);
    const { settings } = parseArguments(directives);
    const taken = settings.find(({ name }) => ['site-name', 'site-seeds', 'site-announce'].includes(name));
    if (taken !== undefined) throw new UsageError(`--sites sets ${taken.name} for each node`);
    const given = settings.filter(({ name }) => name === 'site-port').at(-1);
    this.firstPort = Number(given?.values[0]) || Number(options.port) + SITE_PORT_OFFSET;
    if (this.reachedAt(this.total - 1) > HIGHEST_PORT)
      throw new UsageError(`--port must leave room for the site ports, ${SITE_PORT_OFFSET} above the client ports`);
  }

  /** Returns the site of node `i`, where nodes are counted from 0 across all sites. */
  siteOf(i: number): string {
    return this.names[Math.floor(i / this.size)];
  }

  private reachedAt(i: number): number {
    return this.firstPort + i + (this.rttMs > 0 ? this.total : 0);
  }

  directivesOf(i: number): string[] {
    const address = (node: number) => `127.0.0.1:${this.reachedAt(node)}`;
    const others = Array.from({ length: this.total }, (_, k) => k).filter((k) => this.siteOf(k) !== this.siteOf(i));
    return [
      ...['--site-name', this.siteOf(i), '--site-port', String(this.firstPort + i)],
      ...['--site-seeds', others.map(address).join(' ')],
      ...(this.rttMs > 0 ? ['--site-announce', address(i)] : []),
    ];
  }

  /** Starts a delaying relay in front of each node, if `--rtt` is set. */
  async open(): Promise<void> {
    if (this.rttMs === 0) return;
    for (let i = 0; i < this.total; i++) {
      const relay = new Relay(this.firstPort + i);
      relay.rttMs = this.rttMs;
      this.relays.push(relay);
      await relay.listen(this.reachedAt(i));
    }
  }

  close(): void {
    for (const relay of this.relays) relay.close();
  }
}
