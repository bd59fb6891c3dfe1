/**
 * Reads and writes Bloom filters in Redis's two formats: as a module value (`modules`), and as the header of
 * `BF.SCANDUMP`. Both formats describe each layer separately, so Redis can also load filters that Gramme has merged.
 *
 * Damaged input throws TruncatedError. A valid filter that Gramme can't accept throws a ReplyError.
 */
import { ByteReader, ByteWriter, TruncatedError } from '../base/bytes.ts';
import { ReplyError } from '../base/errors.ts';
import { AHEAD_ITEMS } from '../base/limits.ts';
import { inSlices, type Work } from '../base/time-slices.ts';
import {
  bitsOf,
  bytesOf,
  countOf,
  eachPage,
  type Layer,
  latestOf,
  layersOf,
  makeLayer,
  NOBODY,
  PAGE_BYTES,
  pageField,
  tallyOf,
} from '../crdt/collections/bloom.ts';
import {
  FILTER_TOO_LARGE,
  MAX_FILTER_BYTES,
  MAX_HASHES,
  MAX_LAYERS,
  type Shape,
} from '../crdt/collections/bloom-shape.ts';
import { BulkCollector, type BulkItems } from '../crdt/core/bulk-items.ts';
import type { Items } from '../crdt/core/items.ts';
import { BLOOM } from '../crdt/core/kinds.ts';
import { readNumber, readString, writeLength } from './encoding.ts';
import { atElement, ELEMENT, writeModuleType } from './modules.ts';

/** The bits of a filter's options. */
const EXACT_SIZES = 1;
const LONG_HASHES = 4;
const NONSCALING = 8;
const ALL_OPTIONS = 15;
/** The highest capacity and count of a layer. Sums of them stay exact. */
const MAX_COUNT = 2 ** 39;
const SLICE_BYTES = AHEAD_ITEMS.usual * PAGE_BYTES;

const SHORT_HASHES = new ReplyError('ERR the Bloom filter has hashes of 32 bits, which are not supported');

const optionsOf = ({ isScaling }: Shape) => EXACT_SIZES | LONG_HASHES | (isScaling ? 0 : NONSCALING);

interface GivenLayer extends Omit<Shape, 'expansion' | 'isScaling'> {
  count: number;
  bits: number;
  /** The logarithm of `bits`, where an old release has rounded them to a power of two; otherwise 0. */
  power: number;
}

function expect(isSound: boolean): void {
  if (!isSound) throw new TruncatedError();
}

/** Reads and checks what both forms have. */
function readLayers(total: number, number: () => number, next: () => GivenLayer, timestamp: number): Layer[] {
  const [length, options, expansion] = [number(), number(), number()];
  const isScaling = (options & NONSCALING) === 0;
  expect(length > 0 && length <= MAX_LAYERS && options <= ALL_OPTIONS);
  expect(expansion < 2 ** 32 && (expansion > 0 || !isScaling));
  let room = MAX_FILTER_BYTES;
  const layers = Array.from({ length }, (_, position) => {
    const { count, bits, power, ...shape } = next();
    const { bytes, hashes, error, capacity, bitsPerItem } = shape;
    expect(bytes > 0 && bits === 8 * bytes && (power === 0 || bits === 2 ** power));
    expect(hashes > 0 && hashes <= MAX_HASHES && hashes === Math.ceil(Math.LN2 * bitsPerItem));
    expect(error > 0 && error < 1 && capacity > 0 && capacity <= MAX_COUNT && count <= MAX_COUNT);
    room -= bytes;
    if (room < 0) throw FILTER_TOO_LARGE;
    return { ...makeLayer(position, { ...shape, expansion, isScaling }, NOBODY, timestamp), count, own: count };
  });
  expect(countOf(layers) === total);
  if ((options & LONG_HASHES) === 0) throw SHORT_HASHES;
  return layers;
}

// ---------------------------------------------------------------------- BF.SCANDUMP

export function headerOf(layers: readonly Layer[]): string {
  const w = new ByteWriter(256);
  const long = (n: number) => {
    w.u32(n % 2 ** 32);
    w.u32(Math.floor(n / 2 ** 32));
  };
  const settings = latestOf(layers).shape;
  long(countOf(layers));
  for (const n of [layers.length, optionsOf(settings), settings.expansion]) w.u32(n);
  for (const { shape, count } of layers) {
    for (const n of [shape.bytes, 8 * shape.bytes, count]) long(n);
    w.f64(shape.error);
    w.f64(shape.bitsPerItem);
    w.u32(shape.hashes);
    long(shape.capacity);
    w.u8(0);
  }
  return w.latin1();
}

export function readHeader(header: string, timestamp = 0): Layer[] {
  const r = ByteReader.latin1(header);
  const long = () => r.u32() + r.u32() * 2 ** 32;
  const next = () => ({
    bytes: long(),
    bits: long(),
    count: long(),
    error: r.f64(),
    bitsPerItem: r.f64(),
    hashes: r.u32(),
    capacity: long(),
    power: r.u8(),
  });
  const layers = readLayers(long(), () => r.u32(), next, timestamp);
  expect(r.done);
  return layers;
}

// ---------------------------------------------------------------------- values

/** Writes the filter as it is when the work begins. */
export function writeFilter(w: ByteWriter, items: Items): Work<void> {
  const snapshot = items.snapshot();
  return writeLayers(w, layersOf(snapshot), (layer, from, to) => bitsOf(snapshot, layer, from, to));
}

/** @param bits is asked for all bytes in their order */
export function* writeLayers(
  w: ByteWriter,
  layers: readonly Layer[],
  bits: (layer: Layer, from: number, to: number) => Buffer,
): Work<void> {
  const number = (n: number) => {
    w.u8(ELEMENT.unsigned);
    writeLength(w, n);
  };
  const double = (n: number) => {
    w.u8(ELEMENT.double);
    w.f64(n);
  };
  const settings = latestOf(layers).shape;
  writeModuleType(w, BLOOM);
  for (const n of [countOf(layers), layers.length, optionsOf(settings), settings.expansion]) number(n);
  for (const layer of layers) {
    const { capacity, error, hashes, bitsPerItem, bytes } = layer.shape;
    number(capacity);
    double(error);
    number(hashes);
    double(bitsPerItem);
    number(8 * bytes);
    number(0);
    w.u8(ELEMENT.string);
    writeLength(w, bytes);
    yield* inSlices(bytes, (from, to) => w.bytes(bits(layer, from, to)), SLICE_BYTES);
    number(layer.count);
    yield;
  }
  w.u8(ELEMENT.end);
}

export interface DumpedFilter {
  layers: Layer[];
  /** Of each layer. */
  bits: string[];
}

/** @param r is positioned after the type */
export function readFilter(r: ByteReader, timestamp = 0): DumpedFilter {
  const number = () => Number(readNumber(atElement(r, ELEMENT.unsigned)));
  const double = () => atElement(r, ELEMENT.double).f64();
  const bits: string[] = [];
  const next = () => {
    const given = {
      capacity: number(),
      error: double(),
      hashes: number(),
      bitsPerItem: double(),
      bits: number(),
      power: number(),
    };
    if (given.bits > 8 * MAX_FILTER_BYTES) throw FILTER_TOO_LARGE;
    bits.push(readString(atElement(r, ELEMENT.string)));
    return { ...given, bytes: bits.at(-1)!.length, count: number() };
  };
  const layers = readLayers(number(), number, next, timestamp);
  atElement(r, ELEMENT.end);
  return { layers, bits };
}

export function* itemsOfFilter({ layers, bits }: DumpedFilter): Work<BulkItems> {
  const all = new BulkCollector(2 * layers.length + Math.ceil(bytesOf(layers) / PAGE_BYTES));
  for (const [i, layer] of layers.entries()) {
    all.add({ ...tallyOf(layer, NOBODY), aux: '' });
    const add = (page: number, data: string) => all.add({ field: pageField(layer, page), data, num: 0, aux: '' });
    yield* inSlices(bits[i].length, (from, to) => eachPage(bits[i].slice(from, to), from, add), SLICE_BYTES);
    yield;
  }
  // each layer has a position of its own, so no field occurs twice
  return (yield* all.sortInSlices())!;
}
