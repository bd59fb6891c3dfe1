/**
 * Decides which addresses a node dials: its seeds, and the last known addresses of the other nodes of its cluster. The
 * address book is saved in `node.db`, together with the nodes' stable names, by which a replacement for a lost node is
 * recognised (`cluster/membership/member-replacement`).
 *
 * A data directory that starts at a new address may be a copy, whose saved addresses would lead to the original's
 * cluster. A node that has moved therefore dials only its seeds, and learns the other addresses again. It falls back on
 * the saved addresses if its seeds are unchanged and none of them responds. A node restored from a backup never does.
 */
import { ByteReader, ByteWriter, readList } from '../../base/bytes.ts';
import type { Bus } from '../bus/bus.ts';
import { KNOWN_NODE, type MET, type Reason, SEED } from '../bus/link-policy.ts';
import type { OwnAddress } from './own-address.ts';
import { type Seeds, seedsText } from './seeds.ts';

/**
 * A node whose own address has changed dials its saved peer addresses if no seed has responded this many ms after
 * startup.
 */
export const FALL_BACK_MS = 10_000;
const FORMAT = 1;

export class AddressBook {
  /** The stable name of each node, such as its `cluster-announce-hostname`, by node id. */
  readonly names = new Map<string, string>();
  /** The last known bus address of each node, by node id. */
  private addresses = new Map<string, string>();
  /**
   * The peer addresses that were saved before this node's own address changed, and its own address at that time. It is
   * null if there is nothing to fall back on.
   */
  private beforeMove: { addresses: Map<string, string>; own: string } | null = null;
  /** Additional addresses, such as those of `CLUSTER MEET`, which are dialled until the process ends. */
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

  /** Records a node's bus address, or removes the entry if `address` is ''. Returns true if the book has changed. */
  note(id: string, address: string): boolean {
    if ((this.addresses.get(id) ?? '') === address) return false;
    if (address === '') this.addresses.delete(id);
    else this.addresses.set(id, address);
    return true;
  }

  /** Starts dialling an additional address that is not recorded for any node, such as one from `CLUSTER MEET`. */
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

  /** Makes the bus dial exactly the recorded, additional and seed addresses, except for this node's own addresses. */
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

  /**
   * Reports how far the addresses to which a seed resolves have been reached:
   * - `isOwn` is true if one of them is this node.
   * - `isLinked` is true if this node has a link with another node at one of them.
   * - `isComplete` is true if each of them is either this node or linked.
   */
  reachOf(seed: string): { isOwn: boolean; isLinked: boolean; isComplete: boolean } {
    const all = this.seeds.addressesOf(seed);
    const own = all.filter((address) => this.own.isOwn(address) || this.bus.dialer.isSelf(address));
    const linked = all.filter((address) => !own.includes(address) && this.bus.dialer.linkAt(address) !== null);
    const isOwn = own.length > 0 || this.own.isOwn(seed);
    const isComplete = this.own.isOwn(seed) || (all.length > 0 && own.length + linked.length === all.length);
    return { isOwn, isLinked: linked.length > 0, isComplete };
  }

  /**
   * Resolves what happens to the addresses that were saved before this node's own address changed. They are discarded
   * once a seed is reached, and are dialled if none is reached within `FALL_BACK_MS`. Returns true if this call has
   * made that decision, which changes the book.
   */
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

  /** Loads the book that the previous run saved. A book of another cluster or in an unknown format is ignored. */
  restore(bytes: Buffer, clusterId: string): void {
    const r = new ByteReader(bytes);
    if (r.u8() !== FORMAT) return;
    const [cluster, seeds, own] = [r.str(), r.str(), r.str()];
    const [addresses, names] = [readTexts(r), readTexts(r)];
    if (cluster !== clusterId) return;
    for (const [id, name] of names) this.names.set(id, name);
    this.resume(addresses, own, seeds === seedsText(this.seeds.list));
  }

  /**
   * Adopts saved peer addresses if this node still has the same address. If the node has moved, they are kept as a
   * fallback, provided that its seeds are unchanged.
   * @param own this node's bus address at the time when the addresses were saved
   */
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
  return new Map(readList(r, () => [r.str(), r.str()]));
}
