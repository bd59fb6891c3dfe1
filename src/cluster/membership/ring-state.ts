/**
 * The ring as this node sees it: the layout, and the nodes that serve each partition.
 *
 * When one layout follows another, the former homes of a partition serve it until all new ones have confirmed that they
 * hold everything (paper 4.9); meanwhile writes go to both. `serving` has the former homes of such partitions. Two
 * nodes with the same layout that know of different confirmations agree as soon as they talk: served by the new homes
 * wins.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { hash52 } from '../../base/hash.ts';
import type { Engine } from '../../ports/engine.ts';
import {
  compareLayouts,
  decodeLayout,
  encodeLayout,
  type Layout,
  type LayoutName,
  layoutName,
} from '../../ring/layout.ts';
import { Preferences } from '../../ring/preference.ts';

const RING_FORMAT = 1;
const NOBODY: readonly string[] = [];

/** This many homes, whichever they are, together have everything that W of them have acknowledged. */
export function fewestWithAll(homes: number, w: number): number {
  return Math.max(1, homes - Math.min(w, homes) + 1);
}

/** A ring as nodes send and store it. */
export interface RingState {
  readonly layout: Layout;
  readonly serving: readonly (readonly string[] | null)[];
}

export class Ring {
  layout: Layout | null = null;
  name: LayoutName = { version: 0, hash: 0 };
  /** Replicas of each key, as configured; fewer while there are fewer members. */
  readonly n: number;
  /** For each partition its former homes while they serve it, otherwise null. */
  private serving: (readonly string[] | null)[] = [];
  /** New homes that have confirmed, by partition. */
  private readonly confirmed = new Map<number, Set<string>>();
  private memberIds = NOBODY;
  private preferences: Preferences | null = null;
  private lists: (readonly string[] | undefined)[] = [];
  private targets: (readonly string[] | undefined)[] = [];
  private ownerIds: Set<string> | null = null;
  /** The only owner, if there is just one: every command asks whether this node is alone. */
  private soleOwner = '';
  private isLed = false;
  /** Counts changes: anything derived from an older ring is stale. */
  epoch = 0;

  constructor(n: number) {
    this.n = n;
  }

  /** The ring that a node has saved; one without a layout if it has none. */
  static async load(engine: Pick<Engine, 'getMeta'>, n: number): Promise<Ring> {
    const ring = new Ring(n);
    const saved = await engine.getMeta('ring');
    const state = saved === null || saved.length === 0 ? null : Ring.decode(new ByteReader(saved));
    if (state !== null) ring.merge(state);
    return ring;
  }

  get partitions(): number {
    return this.layout?.partitions ?? 0;
  }

  get members(): readonly string[] {
    return this.memberIds;
  }

  isMember(id: string): boolean {
    return this.memberIds.includes(id);
  }

  /**
   * Is one node the first home of all partitions, in a cluster where each member holds them all
   * (`cluster/replication/single-coordinator`)?
   */
  get hasLead(): boolean {
    return this.isLed;
  }

  set hasLead(led: boolean) {
    this.isLed = led;
    this.targets = [];
    this.invalidate();
  }

  /** @param p only this partition has changed */
  private invalidate(p?: number): void {
    this.epoch++;
    if (p === undefined) this.lists = [];
    else this.lists[p] = undefined;
    this.ownerIds = null;
  }

  /** The members, and the nodes that serve partitions until these do. */
  get owners(): ReadonlySet<string> {
    if (this.ownerIds === null) {
      this.ownerIds = new Set(this.members);
      for (const list of this.serving) for (const x of list ?? NOBODY) this.ownerIds.add(x);
      this.soleOwner = this.ownerIds.size === 1 ? [...this.ownerIds][0] : '';
    }
    return this.ownerIds;
  }

  /** Does this node hold partitions, or serve some until others do? */
  isOwner(id: string): boolean {
    return this.owners.has(id);
  }

  /** Is this node the only owner? */
  isSole(id: string): boolean {
    return this.owners.size === 1 && this.soleOwner === id;
  }

  /** The homes under the layout. */
  targetHomes(p: number): readonly string[] {
    let list = this.targets[p];
    if (list === undefined) {
      if (this.preferences === null || this.layout === null) return NOBODY;
      const { members } = this.layout;
      const homes = this.preferences.homes(p, this.n);
      list = this.isLed && homes.length === members.length ? this.members : homes.map((i) => members[i].id);
      this.targets[p] = list;
    }
    return list;
  }

  /** The nodes that serve a partition now, most preferred first. */
  homes(p: number): readonly string[] {
    return this.serving[p] ?? this.targetHomes(p);
  }

  /** New homes that do not serve yet. */
  gainingHomes(p: number): readonly string[] {
    const former = this.serving[p];
    return former === null || former === undefined ? NOBODY : this.targetHomes(p).filter((id) => !former.includes(id));
  }

  /** Otherwise the partition's keys are strays at this node. */
  isHomeOrGaining(p: number, id: string): boolean {
    return this.homes(p).includes(id) || this.gainingHomes(p).includes(id);
  }

  isMoving(p: number): boolean {
    return this.serving[p] !== null && this.serving[p] !== undefined;
  }

  movingPartitions(): number[] {
    const list: number[] = [];
    for (let p = 0; p < this.serving.length; p++) if (this.isMoving(p)) list.push(p);
    return list;
  }

  /** All members in order of preference, beginning with those that serve. */
  preferenceList(p: number): readonly string[] {
    let list = this.lists[p];
    if (list === undefined) {
      if (this.preferences === null || this.layout === null) return NOBODY;
      const { members } = this.layout;
      const all = new Set([...this.homes(p), ...this.targetHomes(p)]);
      for (const i of this.preferences.list(p)) all.add(members[i].id);
      list = [...all];
      this.lists[p] = list;
    }
    return list;
  }

  private install(layout: Layout, serving: (readonly string[] | null)[]): void {
    this.layout = layout;
    this.memberIds = layout.members.map((m) => m.id);
    this.name = layoutName(layout);
    this.preferences = new Preferences(layout);
    this.targets = [];
    this.serving = serving;
    this.confirmed.clear();
    for (let p = 0; p < serving.length; p++) this.settleIfNobodyGains(p);
    this.invalidate();
  }

  /** This node belongs to no cluster any more. */
  clear(): void {
    this.layout = this.preferences = null;
    this.memberIds = NOBODY;
    this.name = { version: 0, hash: 0 };
    this.targets = [];
    this.serving = [];
    this.confirmed.clear();
    this.invalidate();
  }

  private settleIfNobodyGains(p: number): void {
    if (this.serving[p] !== null && this.gainingHomes(p).length === 0) this.serving[p] = null;
  }

  /** Changes to a layout that this node has made or that follows the present one. */
  advance(layout: Layout): void {
    const serving: (readonly string[] | null)[] = [];
    for (let p = 0; p < layout.partitions; p++) serving.push(this.layout === null ? null : this.homes(p));
    this.install(layout, serving);
  }

  /** A new home holds everything. Returns true if the partition is served by its new homes from now on. */
  confirm(p: number, id: string): boolean {
    if (!this.isMoving(p)) return false;
    let set = this.confirmed.get(p);
    if (set === undefined) {
      set = new Set();
      this.confirmed.set(p, set);
    }
    set.add(id);
    if (!this.gainingHomes(p).every((x) => set.has(x))) return false;
    this.serving[p] = null;
    this.invalidate(p);
    return true;
  }

  hasConfirmed(p: number, id: string): boolean {
    return this.confirmed.get(p)?.has(id) ?? false;
  }

  /** Takes another node's ring. Returns what has changed: the layout, the serving nodes, or nothing. */
  merge(other: RingState): 'layout' | 'serving' | null {
    const order = this.layout === null ? 1 : compareLayouts(layoutName(other.layout), this.name);
    if (order < 0) return null;
    if (order > 0) {
      this.install(other.layout, [...other.serving]);
      return 'layout';
    }
    let changed = false;
    for (let p = 0; p < this.serving.length; p++) {
      if (this.serving[p] === null || other.serving[p] !== null) continue;
      this.serving[p] = null;
      changed = true;
    }
    if (changed) this.invalidate();
    return changed ? 'serving' : null;
  }

  /** The layout, and the nodes that still serve in place of others. */
  encode(w: ByteWriter): void {
    const layout = this.layout!;
    w.u8(RING_FORMAT);
    encodeLayout(w, layout);
    const names = new Map<string, number>();
    for (const list of this.serving) for (const id of list ?? NOBODY) if (!names.has(id)) names.set(id, names.size);
    w.varint(names.size);
    for (const id of names.keys()) w.str(id);
    for (const list of this.serving) {
      w.varint(list === null ? 0 : list.length + 1);
      for (const id of list ?? NOBODY) w.varint(names.get(id)!);
    }
  }

  static decode(r: ByteReader): RingState | null {
    if (r.u8() !== RING_FORMAT) return null;
    const layout = decodeLayout(r);
    const names: string[] = [];
    for (let n = r.varint(); n > 0; n--) names.push(r.str());
    const serving: (readonly string[] | null)[] = [];
    for (let p = 0; p < layout.partitions; p++) {
      const n = r.varint();
      if (n === 0) {
        serving.push(null);
        continue;
      }
      const list: string[] = [];
      for (let i = 1; i < n; i++) list.push(names[r.varint()] ?? '');
      serving.push(list);
    }
    return { layout, serving };
  }

  bytes(): Buffer {
    const w = new ByteWriter(4096);
    this.encode(w);
    return w.toBuffer();
  }

  /** A hash of the whole: equal on nodes with the same ring. */
  digest(): number {
    if (this.layout === null) return 0;
    const w = new ByteWriter(4096);
    this.encode(w);
    return hash52(w.latin1());
  }
}
