/**
 * The addresses that a node announces. One that listens on all of its machine's addresses, and is not told which to
 * announce, takes the one by which it reaches other nodes: the local end of its first link that is not on loopback.
 */
import { formatAddress, isLoopback, parseAddress } from '../../base/address.ts';

export interface AddressOptions {
  /** What it announces; '' if it has to find out. */
  host: string;
  busPort: number;
  clientPort: number;
  /** `cluster-announce-hostname`; '' for none. */
  hostname: string;
  /** The addresses of this machine that it listens on and that are not loopback, the likeliest first. */
  candidates: readonly string[];
  /** What it announces while nothing speaks for a candidate. */
  loopback: string;
}

export class OwnAddress {
  private readonly options: AddressOptions;
  private host: string;
  private isSettled: boolean;

  constructor(options: AddressOptions, seeds: readonly string[]) {
    this.options = options;
    this.isSettled = options.host !== '';
    const looksOutside = seeds.some((seed) => !isLoopback(parseAddress(seed)?.host ?? 'localhost'));
    this.host = options.host || (looksOutside ? options.candidates[0] : undefined) || options.loopback;
  }

  get bus(): string {
    return formatAddress(this.host, this.options.busPort);
  }

  get client(): string {
    return formatAddress(this.host, this.options.clientPort);
  }

  /** Its stable name; '' for none. */
  get name(): string {
    const { hostname, busPort } = this.options;
    return hostname === '' ? '' : formatAddress(hostname.toLowerCase(), busPort);
  }

  /** Begins with the bus address of the run before, if the machine still has it. */
  resume(bus: string): void {
    const host = parseAddress(bus)?.host ?? '';
    if (!this.isSettled && this.options.candidates.includes(host)) this.host = host;
  }

  /** Does this bus address lead to this node? */
  isOwn(address: string): boolean {
    if (address === this.bus || address === this.name) return true;
    const { host, busPort, candidates } = this.options;
    return host === '' && candidates.some((c) => formatAddress(c, busPort) === address);
  }

  private hostAt(local: string): string | null {
    const host = parseAddress(local)?.host ?? '';
    return this.isSettled || host === '' || isLoopback(host) || /^fe80:/i.test(host) ? null : host;
  }

  /** What it announces on a connection with this local end. */
  at(local: string): { bus: string; client: string } {
    const host = this.hostAt(local) ?? this.host;
    return { bus: formatAddress(host, this.options.busPort), client: formatAddress(host, this.options.clientPort) };
  }

  /** There is a link with this local end. Returns true if the node announces other addresses from now on. */
  learn(local: string): boolean {
    const [host, before] = [this.hostAt(local), this.host];
    if (host === null) return false;
    this.host = host;
    this.isSettled = true;
    return host !== before;
  }
}
