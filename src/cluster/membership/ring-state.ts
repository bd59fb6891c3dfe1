/**
 * This node's view of the ring: the layout (the versioned assignment of partitions to members), and the nodes that
 * currently serve each partition. A partition's *homes* are its N replicas.
 *
 * After a layout change, a partition's former homes keep serving it until all new homes have confirmed that they hold
 * its data (Dynamo paper, 4.9). Meanwhile writes go to both sets. Within one layout this switch is never reversed. So
 * when two nodes merge their ring states, "served by the new homes" wins, and they agree after one exchange.
 *
 * N changes only together with the layout (`replica-count.ts`), so such a change moves partitions like any other.
 */

import { ByteReader } from '../../base/bytes.ts';
import { bytesFor } from '../../base/codec.ts';
import { hash52 } from '../../base/hash.ts';
import type { Engine } from '../../ports/engine.ts';
import { compareLayouts, type Layout, type LayoutName, layoutName } from '../../ring/layout.ts';
import { Preferences } from '../../ring/preference.ts';
import { type RingState, ringWithoutN, wholeRing } from '../bus/ring-format.ts';

const NOBODY: readonly string[] = [];

/** Returns N - W + 1 for N = `homes`: any this many replicas together hold every write that W have acknowledged. */
export function fewestWithAll(homes: number, w: number): number {
  return Math.max(1, homes - Math.min(w, homes) + 1);
}

export class Ring {
  layout: Layout | null = null;
  name: LayoutName = { version: 0, hash: 0 };
  /** The number of replicas per key under the present layout. A cluster with fewer members has fewer replicas. */
  n: number;
  /** For each partition: the former replicas that still serve it during a move, or null if it is not moving. */
  private serving: (readonly string[] | null)[] = [];
  /** For each moving partition, the ids of the new replicas that have confirmed that they hold its data. */
  private readonly confirmed = new Map<number, Set<string>>();
  private memberIds = NOBODY;
  private preferences: Preferences | null = null;
  private lists: (readonly string[] | undefined)[] = [];
  private targets: (readonly string[] | undefined)[] = [];
  private ownerIds: Set<string> | null = null;
  /**
   * The id of the only node that holds partitions, or ''. Cached because every command checks if this node is alone.
   */
  private soleOwner = '';
  /** The length of the longest list in `serving`, or null if it must be computed again. */
  private mostFormerHomes: number | null = null;
  private cachedDigest: number | null = null;
  private isLed = false;
  /** A counter that grows with every change of the ring. Anything computed under an older value is stale. */
  epoch = 0;

  constructor(n: number) {
    this.n = n;
  }

  /**
   * Loads the saved ring. Returns a ring without a layout if none was saved.
   * @param n The value of `cluster-n`. It applies only if no N was saved.
   */
  static async load(engine: Pick<Engine, 'getMeta'>, n: number): Promise<Ring> {
    const ring = new Ring(n);
    const saved = await engine.getMeta('ring');
    const state = saved === null || saved.length === 0 ? null : wholeRing.read(new ByteReader(saved));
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
   * True if the same node comes first in the preference list of every partition, and so coordinates all keys. This
   * takes effect only while every member holds all partitions (see `cluster/replication/single-coordinator`).
   */
  get hasLead(): boolean {
    return this.isLed;
  }

  set hasLead(led: boolean) {
    this.isLed = led;
    this.targets = [];
    this.invalidate();
  }

  /**
   * Discards the cached preference lists and owners.
   * @param p The partition that has changed. If omitted, all partitions may have changed.
   */
  private invalidate(p?: number): void {
    this.epoch++;
    if (p === undefined) this.lists = [];
    else this.lists[p] = undefined;
    this.ownerIds = this.mostFormerHomes = this.cachedDigest = null;
  }

  /** The largest number of replicas that a partition may have. It exceeds `n` while N is being lowered. */
  get mostHomes(): number {
    this.mostFormerHomes ??= this.serving.reduce((most, list) => Math.max(most, list?.length ?? 0), 0);
    return Math.max(this.n, this.mostFormerHomes);
  }

  /** The ids of all members, and of former members that still serve a partition until its move completes. */
  get owners(): ReadonlySet<string> {
    if (this.ownerIds === null) {
      this.ownerIds = new Set(this.members);
      for (const list of this.serving) for (const x of list ?? NOBODY) this.ownerIds.add(x);
      this.soleOwner = this.ownerIds.size === 1 ? [...this.ownerIds][0] : '';
    }
    return this.ownerIds;
  }

  /** Returns true if the node `id` is a member, or a former member that still serves a moving partition. */
  isOwner(id: string): boolean {
    return this.owners.has(id);
  }

  /** Returns true if the node `id` is the only node that holds partitions. */
  isSole(id: string): boolean {
    return this.owners.size === 1 && this.soleOwner === id;
  }

  /** Returns the replicas that the layout assigns to a partition, whether or not they serve it yet. */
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

  /** Returns the replicas that serve a partition now, most preferred first. During a move these are the former ones. */
  homes(p: number): readonly string[] {
    return this.serving[p] ?? this.targetHomes(p);
  }

  /** Returns the new replicas of a moving partition, which do not serve it yet. */
  gainingHomes(p: number): readonly string[] {
    const former = this.serving[p];
    return former === null || former === undefined ? NOBODY : this.targetHomes(p).filter((id) => !former.includes(id));
  }

  /**
   * Returns the replicas that must confirm a moving partition. Normally these are the new ones. When N is lowered, the
   * replicas that stay must confirm too, because a write may have reached only those that go.
   */
  confirmingHomes(p: number): readonly string[] {
    return (this.serving[p]?.length ?? 0) > this.n ? this.targetHomes(p) : this.gainingHomes(p);
  }

  /** Returns true if the node `id` serves the partition or is about to. Any other node must hand off its keys of it. */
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

  /** Returns a partition's preference list: the serving replicas, then the new replicas, then all other members. */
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

  private install(layout: Layout, serving: (readonly string[] | null)[], n: number): void {
    this.n = n;
    this.layout = layout;
    this.memberIds = layout.members.map((m) => m.id);
    this.name = layoutName(layout);
    this.preferences = new Preferences(layout);
    this.targets = [];
    this.serving = serving;
    this.confirmed.clear();
    for (let p = 0; p < serving.length; p++) if (this.confirmingHomes(p).length === 0) serving[p] = null;
    this.invalidate();
  }

  /** Discards the layout, after which this node belongs to no cluster. */
  clear(): void {
    this.layout = this.preferences = null;
    this.memberIds = NOBODY;
    this.name = { version: 0, hash: 0 };
    this.targets = [];
    this.serving = [];
    this.confirmed.clear();
    this.invalidate();
  }

  /** Installs the next layout. Each partition stays with its current replicas until its new replicas have confirmed. */
  advance(layout: Layout, n = this.n): void {
    const serving: (readonly string[] | null)[] = [];
    for (let p = 0; p < layout.partitions; p++) serving.push(this.layout === null ? null : this.homes(p));
    this.install(layout, serving, n);
  }

  /**
   * Records that the new replica `id` holds all data of the partition. Returns true if this was the last missing
   * confirmation, so that the new replicas serve the partition from now on.
   */
  confirm(p: number, id: string): boolean {
    if (!this.isMoving(p)) return false;
    const set = this.confirmed.getOrInsertComputed(p, () => new Set()).add(id);
    if (!this.confirmingHomes(p).every((x) => set.has(x))) return false;
    this.serving[p] = null;
    this.invalidate(p);
    return true;
  }

  hasConfirmed(p: number, id: string): boolean {
    return this.confirmed.get(p)?.has(id) ?? false;
  }

  /**
   * Merges another node's ring state. Returns 'layout' if its layout was newer and has been installed, 'serving' if
   * only some moves have completed, and null if nothing has changed.
   */
  merge(other: RingState): 'layout' | 'serving' | null {
    const order = this.layout === null ? 1 : compareLayouts(layoutName(other.layout), this.name);
    if (order < 0) return null;
    if (order > 0) {
      this.install(other.layout, [...other.serving], other.n ?? this.n);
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

  /** The part of the ring that is sent and saved. There must be a layout. */
  get state(): RingState {
    return { layout: this.layout!, serving: this.serving, n: this.n };
  }

  /** Serializes the ring, for the disk and for the message RING. */
  bytes(): Buffer {
    return bytesFor(wholeRing, this.state);
  }

  /** Returns a hash of the layout and the serving replicas, which is equal on nodes with the same ring state. */
  digest(): number {
    if (this.layout === null) return 0;
    this.cachedDigest ??= hash52(bytesFor(ringWithoutN, this.state).latin1Slice());
    return this.cachedDigest;
  }
}
