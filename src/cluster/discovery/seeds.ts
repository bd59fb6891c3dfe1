/**
 * The seeds, which are the configured addresses through which a node finds its cluster, and their DNS resolution. A
 * host name may resolve to many nodes, and to different ones over time, so it is resolved again periodically. Only the
 * latest result counts.
 */
import { formatAddress, isIp, parseAddress } from '../../base/address.ts';
import { hash52 } from '../../base/hash.ts';
import type { Transport } from '../../ports/transport.ts';

/** How often the seeds' host names are resolved while some seed has no link, in ms. */
export const LOOKUP_MS = 1000;
/** How often the seeds' host names are resolved while every seed has a link, in ms. */
export const LOOKUP_CALM_MS = 5000;
/** The maximum number of addresses that are dialled for one host name. */
export const MAX_ADDRESSES = 64;

/** Returns a canonical string for a seed list, which does not depend on order, letter case or duplicates. */
export function seedsText(seeds: readonly string[]): string {
  return [...new Set(seeds.map((seed) => seed.toLowerCase()))].sort().join(' ');
}

export class Seeds {
  readonly list: readonly string[];
  private readonly transport: Transport;
  private readonly addressesByName = new Map<string, readonly string[]>();
  /** The last DNS error of each seed whose host name could not be resolved. */
  private readonly troubles = new Map<string, string>();
  private readonly lookupsUnderWay = new Set<string>();

  constructor(list: readonly string[], transport: Transport) {
    this.list = list;
    this.transport = transport;
  }

  private isName(seed: string): boolean {
    const host = parseAddress(seed)?.host;
    return host !== undefined && !isIp(host) && this.transport.lookup !== undefined;
  }

  /** Returns the bus addresses to which a seed currently resolves. */
  addressesOf(seed: string): readonly string[] {
    return this.isName(seed) ? (this.addressesByName.get(seed) ?? []) : [seed];
  }

  troubleWith(seed: string): string | null {
    return this.troubles.get(seed) ?? null;
  }

  /**
   * Returns the seed that refers to this address and to no other, or '' if there is none. Such a seed can serve as the
   * node's stable name. A host name that is the only seed does not qualify, because it is meant to cover all nodes even
   * while it resolves to just one.
   */
  nameOf(address: string): string {
    const isItsName = (seed: string) => {
      const all = this.addressesOf(seed);
      return seed === address || (this.list.length > 1 && all.length === 1 && all[0] === address);
    };
    return this.list.find(isItsName)?.toLowerCase() ?? '';
  }

  /**
   * Returns hashes by which two nodes compare their seed lists: the lists count as equal if any hash matches. A list
   * may omit the node itself, so it is hashed both as it is and with each of the node's own addresses added. The hashes
   * include the number of partitions, so nodes that differ in that number never match.
   * @param own the addresses that lead to this node
   */
  hashes(own: readonly string[], partitions: number): number[] {
    const lists = [this.list, ...own.map((address) => [...this.list, address])].filter((list) => list.length > 0);
    return [...new Set(lists.map((list) => hash52(`${partitions} ${seedsText(list)}`)))];
  }

  /** Resolves the names of the seeds in the background, and calls `onChange` for each seed whose addresses change. */
  lookUp(onChange: () => void): void {
    for (const seed of this.list)
      if (this.isName(seed) && !this.lookupsUnderWay.has(seed)) void this.lookUpName(seed, onChange);
  }

  private async lookUpName(seed: string, onChange: () => void): Promise<void> {
    const { host, port } = parseAddress(seed)!;
    this.lookupsUnderWay.add(seed);
    const ips = await this.transport.lookup!(host).catch((error: Error) => {
      this.troubles.set(seed, error.message);
      return [];
    });
    this.lookupsUnderWay.delete(seed);
    if (ips.length > 0) this.troubles.delete(seed);
    const addresses = [...new Set(ips)].sort().slice(0, MAX_ADDRESSES);
    const before = this.addressesOf(seed).join();
    this.addressesByName.set(
      seed,
      addresses.map((ip) => formatAddress(ip, port)),
    );
    if (this.addressesOf(seed).join() !== before) onChange();
  }
}
