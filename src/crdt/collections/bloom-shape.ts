/**
 * The sizing and hashing of scalable Bloom filters. Both match Redis exactly, so that filters can be moved between
 * Redis and Gramme in either direction.
 *
 * A filter is a chain of *layers* (sub-filters), each with its own bit array. Adding an item sets bits in one layer.
 * When the layers are full, a new layer is added, with `expansion` times the capacity and half the error rate.
 */
import { OwnError } from '../../base/errors.ts';
import { hashHigh, hashLow, murmur64 } from '../strings/murmur.ts';

/**
 * The maximum total size of a filter's bit arrays in bytes, chosen so that a dump fits into a string. Only merging
 * concurrent writes can produce a larger filter.
 */
export const MAX_FILTER_BYTES = 500 * 1024 * 1024;
export const FILTER_TOO_LARGE = new OwnError(`ERR a Bloom filter has at most ${MAX_FILTER_BYTES / 2 ** 20} MB`);
/** The maximum number of hash functions. Each halves the error rate, and no positive double is below 2^-1075. */
export const MAX_HASHES = 1075;
/**
 * The maximum number of layers. A filter that grows on one node stays below `MAX_HASHES` layers, because each layer
 * halves the error rate. The remainder is room for layers that other nodes add concurrently.
 */
export const MAX_LAYERS = 8192;

/** The parameters with which a filter is created, as in `BF.RESERVE`. */
export interface Settings {
  capacity: number;
  error: number;
  expansion: number;
  isScaling: boolean;
}

export const USUAL_SETTINGS: Settings = { capacity: 100, error: 0.01, expansion: 2, isScaling: true };

/**
 * The parameters and dimensions of one layer. They are stored and never recomputed, because implementations of the
 * logarithm can differ in the last digit.
 */
export interface Shape extends Settings {
  bitsPerItem: number;
  hashes: number;
  bytes: number;
}

/** The square of ln 2, with exactly the precision that reproduces Redis's filter sizes. */
const LN2_SQUARED = 0.480453013918201;

function shapeOf({ expansion, isScaling }: Settings, capacity: number, error: number): Shape {
  const bitsPerItem = -Math.log(error) / LN2_SQUARED;
  const bytes = 8 * Math.ceil(Math.max(1, Math.floor(capacity * bitsPerItem)) / 64);
  return { capacity, error, expansion, isScaling, bitsPerItem, hashes: Math.ceil(Math.LN2 * bitsPerItem), bytes };
}

export function firstShape(settings: Settings): Shape {
  return shapeOf(settings, settings.capacity, settings.isScaling ? settings.error / 2 : settings.error);
}

export function nextShape(settings: Settings, all: readonly Shape[]): Shape {
  const capacity = all.reduce((most, shape) => Math.max(most, shape.capacity), 0);
  const error = all.reduce((least, shape) => Math.min(least, shape.error), 1);
  return shapeOf(settings, capacity * settings.expansion, error / 2);
}

const SEED_HIGH = 0xc6a4a793 | 0;
const SEED_LOW = 0x5bd1e995;

/** The two 64-bit hashes of an item, a and b, for double hashing. Each is held as two signed 32-bit words. */
export class ItemHashes {
  private aHigh = 0;
  private aLow = 0;
  private bHigh = 0;
  private bLow = 0;

  of(buf: Uint8Array, start: number, end: number): this {
    murmur64(buf, start, end, SEED_HIGH, SEED_LOW);
    this.aHigh = hashHigh;
    this.aLow = hashLow;
    murmur64(buf, start, end, hashHigh, hashLow);
    this.bHigh = hashHigh;
    this.bLow = hashLow;
    return this;
  }

  /**
   * Returns the index of the item's i-th bit in a layer: (a + i * b) mod 2^64, modulo the layer's number of bits. The
   * last modulo is computed in two steps, so that all intermediate values are exact as doubles.
   */
  bit(i: number, { bytes }: Shape): number {
    const bits = 8 * bytes;
    const low = (this.aLow >>> 0) + i * (this.bLow >>> 0);
    const high = (this.aHigh + i * this.bHigh + Math.floor(low / 2 ** 32)) >>> 0;
    return (((high * 0x10000 + (low >>> 16)) % bits) * 0x10000 + (low & 0xffff)) % bits;
  }
}
