/**
 * Whom a node dials: its seeds, and the nodes of its cluster where they were last heard of. The book is kept in
 * `node.db`, with the nodes' stable names (`member-replacement`).
 *
 * A directory that turns up at another address may be a copy, and the addresses in its book those of the original's
 * peers. So a node that has moved dials its seeds only, and learns the others anew. It falls back on the book if its
 * seeds are the same as before and none of them answers. A restored node never does.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Bus } from '../bus/bus.ts';
import { KNOWN_NODE, type MET, type Reason, SEED } from '../bus/link-policy.ts';
import type { OwnAddress } from './own-address.ts';
import { type Seeds, seedsText } from './seeds.ts';

/** A node that has moved falls back on its book when no seed has answered for this long, in ms. */
export const FALL_BACK_MS = 10_000;
const FORMAT = 1;

export class AddressBook {
  /** Stable names by node id. */
  readonly names = new Map<string, string>();
  /** Bus addresses by node id. */
  private addresses = new Map<string, string>();
  /** The book from before the node moved, and where it was then; null if there is nothing to fall back on. */
  private beforeMove: { addresses: Map<string, string>; own: string } | null = null;
  /** Addresses that are dialled until the process ends. */
  private readonly extraAddresses = new Map<string, Reason>();
  private dialled = new Map<string, Reason>();
  private readonly bus: Bus;
  private readonly seeds: Seeds;
  private readonly own: OwnAddress;

  constructor(bus: Bus, seeds: Seeds, own: OwnAddress) {
    this.bus = bus;
    this.seeds = seeds;
    this.own = own;
  }

  /** Notes where a node is; '' for one that is not looked for any more. Returns true if that is news. */
  note(id: string, address: string): boolean {
    if ((this.addresses.get(id) ?? '') === address) return false;
    if (address === '') this.addresses.delete(id);
    else this.addresses.set(id, address);
    return true;
  }

  /** Dials an address that is no known node's. */
  add(address: string, reason: typeof KNOWN_NODE | typeof MET): void {
    this.extraAddresses.set(address, reason);
    this.dial();
  }

  clear(): void {
    this.addresses.clear();
    this.names.clear();
    this.beforeMove = null;
    this.dial();
  }

  /** Has the bus dial what the book and the seeds say now, and nothing else. */
  dial(): void {
    const wanted = new Map<string, Reason>();
    for (const address of this.addresses.values()) wanted.set(address, KNOWN_NODE);
    for (const [address, reason] of this.extraAddresses) wanted.set(address, reason);
    for (const seed of this.seeds.list) for (const address of this.seeds.addressesOf(seed)) wanted.set(address, SEED);
    for (const address of wanted.keys()) if (address === '' || this.own.isOwn(address)) wanted.delete(address);
    const before = this.dialled;
    this.dialled = wanted;
    for (const address of before.keys()) if (!wanted.has(address)) this.bus.dialer.forget(address);
    for (const [address, reason] of wanted) if (before.get(address) !== reason) this.bus.dialer.want(address, reason);
  }

  /** What is known of a seed's addresses: this node is at one; another node has a link at one; all are either. */
  reachOf(seed: string): { isOwn: boolean; isLinked: boolean; isComplete: boolean } {
    const all = this.seeds.addressesOf(seed);
    const own = all.filter((address) => this.own.isOwn(address) || this.bus.dialer.isSelf(address));
    const linked = all.filter((address) => !own.includes(address) && this.bus.dialer.linkAt(address) !== null);
    const isOwn = own.length > 0 || this.own.isOwn(seed);
    const isComplete = this.own.isOwn(seed) || (all.length > 0 && own.length + linked.length === all.length);
    return { isOwn, isLinked: linked.length > 0, isComplete };
  }

  /** Decides about the book from before a move. Returns true if that has changed the book. */
  settleMove(runningMs: number): boolean {
    if (this.beforeMove === null) return false;
    const answers = this.seeds.list.map((seed) => this.reachOf(seed)).some((x) => x.isOwn || x.isLinked);
    if (!answers && runningMs < FALL_BACK_MS) return false;
    if (!answers) this.addresses = new Map([...this.beforeMove.addresses, ...this.addresses]);
    this.beforeMove = null;
    this.dial();
    return true;
  }

  bytes(clusterId: string): Buffer {
    const w = new ByteWriter(1024);
    w.u8(FORMAT);
    for (const text of [clusterId, seedsText(this.seeds.list), this.beforeMove?.own ?? this.own.bus]) w.str(text);
    writeTexts(w, new Map([...(this.beforeMove?.addresses ?? []), ...this.addresses]));
    writeTexts(w, this.names);
    return w.toBuffer();
  }

  /** Takes the book of the run before. */
  restore(bytes: Buffer, clusterId: string): void {
    const r = new ByteReader(bytes);
    if (r.u8() !== FORMAT) return;
    const [cluster, seeds, own] = [r.str(), r.str(), r.str()];
    const [addresses, names] = [readTexts(r), readTexts(r)];
    if (cluster !== clusterId) return;
    for (const [id, name] of names) this.names.set(id, name);
    this.resume(addresses, own, seeds === seedsText(this.seeds.list));
  }

  /** @param own where this node was when it knew these addresses */
  resume(addresses: Map<string, string>, own: string, hasSameSeeds: boolean): void {
    this.own.resume(own);
    if (own === this.own.bus) this.addresses = addresses;
    else if (hasSameSeeds) this.beforeMove = { addresses, own };
  }
}

export function writeTexts(w: ByteWriter, texts: ReadonlyMap<string, string>): void {
  w.varint(texts.size);
  for (const pair of texts) for (const text of pair) w.str(text);
}

export function readTexts(r: ByteReader): Map<string, string> {
  const texts = new Map<string, string>();
  for (let n = r.varint(); n > 0; n--) texts.set(r.str(), r.str());
  return texts;
}
