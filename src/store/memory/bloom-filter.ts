/**
 * A scalable Bloom filter over the keys that have a row on disk but are not in memory. It grows by adding layers.
 *
 * Without the filter, every write of a new key and every read of a missing key would need a disk lookup. The filter has
 * no false negatives. Each full layer adds about 0.25% of false positives. It can't forget a deleted key, so it is
 * built anew from the rows when it is stale (`store/disk/partition-loader`).
 */
import { hash52 } from '../../base/hash.ts';
import { tunable } from '../../base/tunable.ts';

const FIRST_LAYER_KEYS = tunable('bloom-first-layer-keys', 64, 1);
/** The minimum number of bits per key. A layer's size is rounded up to a power of two, which gives 16 bits. */
const BITS_PER_KEY = 10;
const PROBES = 4;
/** A filter with at most this many keys is not worth building anew. */
const FEW_KEYS = 128;

interface Layer {
  bits: Uint32Array;
  mask: number;
  room: number;
}

export class BloomFilter {
  private layers: Layer[] = [];
  /** The number of keys that have been added. */
  size = 0;
  private deletedRows = 0;

  onRowDeleted(): void {
    this.deletedRows++;
  }

  /** True if half of the keys may no longer have a row. */
  get isStale(): boolean {
    return this.size > FEW_KEYS && this.deletedRows > this.size / 2;
  }

  private grow(): Layer {
    FIRST_LAYER_KEYS.countIf(this.layers.length > 0);
    const keys = FIRST_LAYER_KEYS.value << Math.min(20, this.layers.length);
    let size = 1024;
    while (size < keys * BITS_PER_KEY) size *= 2;
    const layer = { bits: new Uint32Array(size / 32), mask: size - 1, room: keys };
    this.layers.push(layer);
    return layer;
  }

  add(key: string): void {
    if (this.has(key)) return;
    let layer = this.layers[this.layers.length - 1];
    if (layer === undefined || layer.room === 0) layer = this.grow();
    layer.room--;
    this.size++;
    const h = hash52(key);
    let at = h >>> 0;
    const step = ((h / 4294967296) >>> 0) | 1;
    for (let i = 0; i < PROBES; i++) {
      const bit = at & layer.mask;
      layer.bits[bit >>> 5] |= 1 << (bit & 31);
      at = (at + step) >>> 0;
    }
  }

  has(key: string): boolean {
    if (this.layers.length === 0) return false;
    const h = hash52(key);
    const step = ((h / 4294967296) >>> 0) | 1;
    for (const { bits, mask } of this.layers) {
      let at = h >>> 0;
      let i = 0;
      for (; i < PROBES; i++) {
        const bit = at & mask;
        if ((bits[bit >>> 5] & (1 << (bit & 31))) === 0) break;
        at = (at + step) >>> 0;
      }
      if (i === PROBES) return true;
    }
    return false;
  }
}
