/**
 * The list of all sites that have been linked, with the addresses of their nodes.
 *
 * Every node stores the list on disk and gossips it to its members and to other sites. The list is a CRDT, so copies
 * can merge in any order. A removed site keeps its entry, flagged as forgotten, so that it cannot return with keys that
 * were deleted in the meantime.
 */
import { ByteReader, ByteWriter, encode, readList, writeList } from '../base/bytes.ts';
import { hash52 } from '../base/hash.ts';
import { BYTE_DATABASES } from '../base/limits.ts';
import { writeFloors } from '../cluster/consensus/encoding.ts';
import type { Engine } from '../ports/engine.ts';
import { readField } from '../ring/layout.ts';
import { type Identity, MAX_ORIGINS, parseMeta } from '../store/identity.ts';

/** The most sites that can be linked at a time, including this site. */
export const MAX_SITES = 16;
/** The most entries in a list, including forgotten sites. `MAX_NODES` is the most nodes in one entry. */
const MAX_ENTRIES = 1024;
const MAX_NODES = 4096;
/** The metadata key under which the node stores the list. */
const META = 'sites';

/** A node's description of itself. Of two versions, the one with the higher timestamp wins. */
export interface NodeEntry {
  readonly address: string;
  readonly siteName: string;
  readonly timestamp: number;
}

export interface SiteEntry {
  /** The id of the site's cluster. */
  readonly id: string;
  readonly tokenCluster: string;
  readonly tokenKey: string;
  readonly isForgotten: boolean;
  /** The timestamp of the site's removal. It is 0 or missing while the site is linked, or if 0.7.0 has removed it. */
  readonly forgottenAt?: number;
  /** By database, the timestamp of the latest flush that the site had when it was linked, or has made itself since. */
  readonly floors: readonly number[];
  /** The version of the site's ring layout. `members` holds the node ids in that layout. */
  readonly layout: number;
  readonly members: readonly string[];
  readonly nodes: ReadonlyMap<string, NodeEntry>;
  /** The ids of the clusters of which the site is a restored copy. */
  readonly origins: readonly string[];
}

/** Returns the site's `site-name`, or the beginning of its id if it has no name. */
export function siteNameOf({ id, members, nodes }: SiteEntry): string {
  return members.map((member) => nodes.get(member)?.siteName).find(Boolean) ?? id.slice(0, 8);
}

export function highestFloors(a: readonly number[], b: readonly number[]): number[] {
  return Array.from({ length: Math.max(a.length, b.length) }, (_, db) => Math.max(a[db] ?? 0, b[db] ?? 0));
}

function mergeEntries(a: SiteEntry, b: SiteEntry): SiteEntry {
  const later = b.layout > a.layout ? b : a;
  const isForgotten = a.isForgotten || b.isForgotten;
  const members = a.layout === b.layout ? [...new Set([...a.members, ...b.members])] : [...later.members];
  const nodes = new Map<string, NodeEntry>();
  for (const id of members.sort()) {
    const [x, y] = [a.nodes.get(id), b.nodes.get(id)];
    const node = x === undefined || (y !== undefined && y.timestamp > x.timestamp) ? y : x;
    if (node !== undefined) nodes.set(id, node);
  }
  const origins = [...new Set([...a.origins, ...b.origins])].sort().slice(0, MAX_ORIGINS);
  const forgottenAt = Math.min(a.forgottenAt || b.forgottenAt || 0, b.forgottenAt || a.forgottenAt || 0);
  return { ...later, isForgotten, forgottenAt, origins, floors: highestFloors(a.floors, b.floors), members, nodes };
}

export function readFloors(r: ByteReader): number[] {
  return readList(r, () => r.u53(), BYTE_DATABASES);
}

export function writeEntry(w: ByteWriter, entry: SiteEntry): void {
  for (const text of [entry.id, entry.tokenCluster, entry.tokenKey]) w.str(text);
  w.u8(entry.isForgotten ? 1 : 0);
  writeFloors(w, entry.floors);
  w.varint(entry.layout);
  writeList(w, entry.members, (id) => w.str(id));
  writeList(w, [...entry.nodes], ([id, { address, siteName, timestamp }]) => {
    for (const text of [id, address, siteName]) w.str(text);
    w.u53(timestamp);
  });
}

export function readEntry(r: ByteReader): SiteEntry {
  const readNode = () =>
    [
      readField(r),
      { address: readField(r), siteName: readField(r).replace(/[^\w.-]/g, '_'), timestamp: r.u53() },
    ] as const;
  return {
    id: readField(r),
    tokenCluster: readField(r),
    tokenKey: readField(r),
    isForgotten: r.u8() === 1,
    floors: readFloors(r),
    layout: r.varint(),
    members: readList(r, readField, MAX_NODES),
    nodes: new Map(readList(r, readNode, MAX_NODES)),
    origins: [],
  };
}

/** Writes entries. Their origins and times of removal come last, and a list that 0.7.0 has saved lacks both. */
export function writeEntries(w: ByteWriter, entries: readonly SiteEntry[]): void {
  writeList(w, entries, (entry) => writeEntry(w, entry));
  for (const { origins } of entries) writeList(w, origins, (id) => w.str(id));
  for (const { forgottenAt } of entries) w.u53(forgottenAt ?? 0);
}

export function readEntries(r: ByteReader): SiteEntry[] {
  const entries = readList(r, readEntry, MAX_ENTRIES);
  return entries
    .map((entry) => (r.done ? entry : { ...entry, origins: readList(r, readField, MAX_ORIGINS) }))
    .map((entry) => (r.done ? entry : { ...entry, forgottenAt: r.u53() }));
}

export class SiteList {
  /** A counter that increases with each change of the list. */
  version = 0;
  /** The version at which a site was last forgotten, or -1 if none was since the start. */
  versionOfLastRemoval = -1;
  /** The other sites that are not forgotten, in the order of their ids. */
  others: readonly SiteEntry[] = [];
  private onChange = () => {};
  /** The id of the cluster that this list belongs to. */
  private owner: string;
  private entries = new Map<string, SiteEntry>();
  private bytes = '';
  private saving: Promise<void> = Promise.resolve();
  private savedVersion = 0;
  private readonly engine: Engine;

  private constructor(engine: Engine, owner: string, entries: readonly SiteEntry[]) {
    this.engine = engine;
    this.owner = owner;
    this.replace(entries);
    this.savedVersion = this.version;
  }

  static async load(engine: Engine): Promise<SiteList> {
    const bytes = await engine.getMeta(META);
    if (bytes === null) return new SiteList(engine, '', []);
    const r = new ByteReader(bytes);
    return new SiteList(engine, r.str(), readEntries(r));
  }

  /** Sets the function that is called after each change of the list. Earlier changes are not reported. */
  start(onChange: () => void): void {
    this.onChange = onChange;
  }

  /** Returns the other sites that a node's stored data is linked with. It can be called before the store is opened. */
  static async linkedSites(engine: Engine): Promise<readonly SiteEntry[]> {
    const { owner, others } = await SiteList.load(engine);
    if (others.length === 0 || (await engine.getMeta('restored'))?.length) return [];
    const identity = await engine.getMeta('identity');
    return identity !== null && parseMeta<Identity>('identity', identity).clusterId === owner ? others : [];
  }

  get isEmpty(): boolean {
    return this.entries.size === 0;
  }

  /** True if this site has never been linked. It may know of forgotten sites already, from a link that is under way. */
  get isNew(): boolean {
    return !this.entries.has(this.owner);
  }

  get all(): IterableIterator<SiteEntry> {
    return this.entries.values();
  }

  get(id: string): SiteEntry | undefined {
    return this.entries.get(id);
  }

  /** The sorted ids of all sites that are not forgotten, including this site. */
  get ids(): string[] {
    return [this.owner, ...this.others.map((x) => x.id)].sort();
  }

  /** A hash of `ids`, which is equal on nodes that know the same sites. */
  get hash(): number {
    return hash52(this.ids.join());
  }

  /**
   * Resets the list if the node now belongs to a different cluster, because the links were those of the old cluster. A
   * cluster restored from a backup starts with an empty list. If the old cluster has merged into the new one, the list
   * keeps the forgotten sites and adds the old cluster to them.
   */
  follow({ clusterId, origins }: Identity): void {
    if (clusterId === this.owner) return;
    const former = this.entries.get(this.owner);
    const hasMerged = former !== undefined && !origins.includes(this.owner);
    this.owner = clusterId;
    this.replace(hasMerged ? [...[...this.all].filter((x) => x.isForgotten), { ...former, isForgotten: true }] : []);
  }

  merge(incoming: readonly SiteEntry[]): void {
    const entries = new Map(this.entries);
    for (const entry of incoming) entries.set(entry.id, mergeEntries(entries.get(entry.id) ?? entry, entry));
    if (entries.size > MAX_ENTRIES) throw new Error(`a list of sites has ${MAX_ENTRIES} entries at most`);
    this.replace([...entries.values()]);
  }

  /** Returns why these flush floors must not delete the keys of the `own` databases, or null if they may. */
  whyBarred(floors: readonly number[], own: readonly { floor: number; keys: number }[]): string | null {
    const hasFlushed = (site: SiteEntry, since: number) =>
      own.some(
        ({ floor, keys }, db) => keys > 0 && floors[db] === site.floors[db] && floors[db] > Math.max(floor, since),
      );
    const site = [...this.all].find((x) => x.forgottenAt && hasFlushed(x, x.forgottenAt));
    return site ? `it has taken a flush that site ${siteNameOf(site)} made after it was forgotten` : null;
  }

  write(w: ByteWriter): void {
    writeEntries(w, [...this.all]);
  }

  get isSaved(): boolean {
    return this.savedVersion === this.version;
  }

  /** Saves the list, and resolves when its current version is on disk. */
  save(): Promise<void> {
    const store = async () => {
      if (this.isSaved) return;
      const { version } = this;
      const w = new ByteWriter();
      w.str(this.owner);
      this.write(w);
      await this.engine.setMeta(META, w.toBuffer());
      this.savedVersion = version;
    };
    this.saving = this.saving.then(store, store);
    return this.saving;
  }

  private replace(entries: readonly SiteEntry[]): void {
    const sorted = entries.toSorted((a, b) => (a.id < b.id ? -1 : 1));
    this.entries = new Map(sorted.map((x) => [x.id, x]));
    this.others = sorted.filter((x) => !x.isForgotten && x.id !== this.owner);
    const bytes = this.isEmpty ? '' : encode((w) => this.write(w)).latin1Slice();
    if (bytes === this.bytes) return;
    this.bytes = bytes;
    this.version++;
    this.onChange();
  }
}
