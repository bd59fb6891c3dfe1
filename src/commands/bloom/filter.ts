/**
 * Gives one command access to a scalable Bloom filter, to test or add items.
 *
 * If both sides of a network partition filled the same layers, the merged layers would exceed their capacity. So a new
 * layer belongs to the node that adds it, and a node that has lost contact with others uses only its share of a layer's
 * remaining capacity.
 */
import { OwnError, ReplyError } from '../../base/errors.ts';
import { actorName } from '../../causality/actors.ts';
import { msOfHlc } from '../../causality/clock.ts';
import type { Leaf } from '../../crdt/btree/leaf.ts';
import {
  bytesOf,
  EMPTY_PAGE,
  hasBit,
  type Layer,
  latestOf,
  layersOf,
  makeLayer,
  NOBODY,
  PAGE_BITS,
  pageField,
  tallyOf,
  withBit,
} from '../../crdt/collections/bloom.ts';
import {
  FILTER_TOO_LARGE,
  firstShape,
  ItemHashes,
  MAX_FILTER_BYTES,
  MAX_LAYERS,
  nextShape,
  type Settings,
} from '../../crdt/collections/bloom-shape.ts';
import type { Items } from '../../crdt/core/items.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import type { CommandContext } from '../core/command.ts';

/** The most bits that one command may test, and the memory in bytes that a page takes while it is written. */
export const MAX_PROBES = 2 ** 23;
const WRITTEN_PAGE_BYTES = 256;
/**
 * A capacity so small that two sites can each fill a layer before they receive each other's writes or detect a network
 * partition.
 */
const QUICKLY_FILLED_ITEMS = 10_000;

export const NOT_FOUND = new ReplyError('ERR not found');
export const FULL = new ReplyError('ERR non scaling filter is full');
const CANNOT_GROW = new ReplyError('ERR problem inserting into filter');
const TOO_MANY_ITEMS = new OwnError('ERR too many items at once for this Bloom filter: send fewer in each command');

const hashes = new ItemHashes();

/** Throws one MISS for all leaves that hold these fields and are only on disk, so that they are read together. */
export function requireFields({ leaves }: Items, each: (add: (field: string) => void) => void): void {
  if (leaves.absent === null) return;
  const needed = new Set<Leaf>();
  each((field) => needed.add(leaves.leafFor(field)));
  if ([...needed].some((leaf) => leaf.absentFrom !== null)) leaves.absent.miss([...needed]);
}

export class Filter {
  private readonly c: CommandContext;
  private readonly items: Items | null;
  private readonly writer: string;
  private readonly layers: Layer[];
  /** The pages that the command has changed, by their fields. */
  private readonly pages = new Map<string, string>();
  private readonly tallies = new Set<Layer>();
  private probes = 0;

  /** @param first the position of the first argument that is an item */
  constructor(c: CommandContext, items: Items | null, first: number) {
    this.c = c;
    this.items = items;
    this.writer = actorName(c.keys.actor);
    this.layers = items === null ? [] : layersOf(items, this.writer);
    if (items?.isPartial) this.requirePages(items, first);
  }

  private requirePages(items: Items, first: number): void {
    requireFields(items, (add) => {
      for (const { name } of this.layers) add(name);
      for (let i = first; i < this.c.argv.argc; i++) {
        this.hash(i);
        for (const layer of this.layers)
          for (let k = 0; k < layer.shape.hashes; k++) add(fieldOf(layer, this.bit(layer, k)));
      }
    });
    this.probes = 0;
  }

  create(settings: Settings, timestamp: number): void {
    const shape = firstShape(settings);
    if (shape.bytes > MAX_FILTER_BYTES) throw FILTER_TOO_LARGE;
    this.layers.push(makeLayer(0, shape, NOBODY, timestamp));
    this.tallies.add(this.layers[0]);
  }

  /** Returns true if the item in argument i may have been added. */
  has(i: number): boolean {
    this.hash(i);
    // The search begins with the last layer, because the later layers hold most items.
    for (let k = this.layers.length - 1; k >= 0; k--) if (this.isIn(this.layers[k])) return true;
    return false;
  }

  /** Adds the item in argument i. Returns whether the item is new, or an error if there is no room for it. */
  add(i: number): boolean | ReplyError {
    if (this.has(i)) return false;
    const layer = this.layerWithRoom();
    if (layer instanceof ReplyError) return layer;
    for (let k = 0; k < layer.shape.hashes; k++) {
      const bit = this.bit(layer, k);
      const field = fieldOf(layer, bit);
      this.pages.set(field, withBit(this.page(field), bit % PAGE_BITS));
    }
    if (this.pages.size * WRITTEN_PAGE_BYTES > this.c.server.memory.command) throw TOO_MANY_ITEMS;
    layer.count++;
    layer.own++;
    this.tallies.add(layer);
    return true;
  }

  writeTo(change: CollectionChange): void {
    for (const layer of this.tallies) {
      const { field, data, num } = tallyOf(layer, this.writer);
      change.put(field, data, num);
    }
    for (const [field, data] of this.pages) change.put(field, data);
    change.done();
  }

  private hash(i: number): void {
    const { buf, offsets } = this.c.argv;
    hashes.of(buf, offsets[2 * i], offsets[2 * i + 1]);
  }

  private bit({ shape }: Layer, k: number): number {
    if (++this.probes > MAX_PROBES) throw TOO_MANY_ITEMS;
    return hashes.bit(k, shape);
  }

  private page(field: string): string {
    return this.pages.get(field) ?? this.items?.get(field)?.data ?? EMPTY_PAGE;
  }

  private isIn(layer: Layer): boolean {
    for (let k = 0; k < layer.shape.hashes; k++) {
      const bit = this.bit(layer, k);
      if (!hasBit(this.page(fieldOf(layer, bit)), bit % PAGE_BITS)) return false;
    }
    return true;
  }

  private layerWithRoom(): Layer | ReplyError {
    const { layers } = this;
    const found =
      layers.find((layer) => hasRoom(layer) && !this.hasFilledHalf(layer) && layer.count < this.limitOf(layer)) ??
      this.grow();
    // If the filter cannot grow, this node exceeds its share of a layer instead of refusing the item.
    return found instanceof ReplyError ? (layers.find(hasRoom) ?? found) : found;
  }

  /**
   * Returns true if this node has filled half of a small layer, and must leave the other half to other sites. Always
   * false for a key in a key group, which only one site writes.
   */
  private hasFilledHalf({ own, shape: { capacity } }: Layer): boolean {
    const { c } = this;
    if (capacity > QUICKLY_FILLED_ITEMS || 2 * own < capacity) return false;
    return c.server.sites?.mayExist === true && !c.keys.isLogged(c.slot(1));
  }

  /**
   * True if a peer has become unreachable since this node last had the writes of all nodes. Always false for a key in a
   * key group, which has a single writer.
   */
  private get isApart(): boolean {
    const { keys } = this.c;
    return (
      keys.writesChanges &&
      keys.runsSince > 0 &&
      msOfHlc(keys.runsSince) > keys.removalRules.exchangedUpTo() &&
      !keys.isLogged(this.c.slot(1))
    );
  }

  /** Returns the number of items up to which this node may fill the layer. */
  private limitOf(layer: Layer): number {
    const { keys, now, server } = this.c;
    const { count, shape, share } = layer;
    if (!this.isApart) layer.share = null;
    else if (share === null || share.at <= keys.removalRules.exchangedUpTo()) {
      const sides = Math.max(2, 1 + (server.sites?.apart.length ?? 0));
      layer.share = { limit: count + Math.floor((shape.capacity - count) / sides), at: now };
    }
    return layer.share?.limit ?? shape.capacity;
  }

  private grow(): Layer | ReplyError {
    const { layers } = this;
    const { shape: settings, timestamp } = latestOf(layers);
    if (!settings.isScaling) return FULL;
    const shape = nextShape(
      settings,
      layers.map((layer) => layer.shape),
    );
    if (shape.error === 0 || layers.length >= MAX_LAYERS) return CANNOT_GROW;
    if (bytesOf(layers) + shape.bytes > MAX_FILTER_BYTES) return FILTER_TOO_LARGE;
    const layer = makeLayer(layers.at(-1)!.position + 1, shape, this.writer, timestamp);
    // The other side of the network partition does not know the new layer, so this node may fill all of it.
    if (this.isApart) layer.share = { limit: shape.capacity, at: this.c.now };
    layers.push(layer);
    return layer;
  }
}

const hasRoom = ({ count, shape }: Layer) => count < shape.capacity;
const fieldOf = (layer: Layer, bit: number) => pageField(layer, Math.floor(bit / PAGE_BITS));
