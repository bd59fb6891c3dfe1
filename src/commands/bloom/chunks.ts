/**
 * Implements `BF.SCANDUMP` and `BF.LOADCHUNK`, which transfer a filter as a header followed by chunks of its bits. The
 * header's cursor is 1. A chunk's cursor is 1 plus the offset of the chunk's end, counted in bytes across all layers.
 */

import { TruncatedError } from '../../base/bytes.ts';
import { ReplyError } from '../../base/errors.ts';
import {
  bitsOf,
  eachPage,
  type Layer,
  layersOf,
  NOBODY,
  PAGE_BYTES,
  pageField,
  tallyOf,
  unionOf,
} from '../../crdt/collections/bloom.ts';
import type { Items } from '../../crdt/core/items.ts';
import { BLOOM } from '../../crdt/core/kinds.ts';
import { headerOf, readHeader } from '../../rdb/filters.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import type { CommandContext } from '../core/command.ts';
import { replyValue } from '../core/reply-values.ts';
import { NOT_FOUND, requireFields } from './filter.ts';
import { wholeNumber } from './settings.ts';

/**
 * The size of a chunk that `BF.SCANDUMP` sends, which is small so that other clients do not wait long. `BF.LOADCHUNK`
 * accepts up to MAX_CHUNK_BYTES, the size that Redis sends.
 */
const CHUNK_BYTES = 128 * 1024;
const MAX_CHUNK_BYTES = 16 * 1024 * 1024;

const BAD_DATA = new ReplyError('ERR received bad data');

/** Returns the layer that holds the filter's byte at `offset`, and the byte's offset in that layer, or null. */
function locate(layers: readonly Layer[], offset: number): [layer: Layer, from: number] | null {
  let from = offset;
  for (const layer of layers) {
    if (from >= 0 && from < layer.shape.bytes) return [layer, from];
    from -= layer.shape.bytes;
  }
  return null;
}

function requireBytes(items: Items, layer: Layer, from: number, to: number): void {
  requireFields(items, (add) => {
    for (let page = Math.floor(from / PAGE_BYTES); page * PAGE_BYTES <= to; page++) add(pageField(layer, page));
  });
}

function chunkAt(items: Items, cursor: number): [next: number, chunk: string] {
  const layers = layersOf(items);
  if (cursor === 0) return [1, headerOf(layers)];
  const place = locate(layers, cursor - 1);
  if (place === null) return [0, ''];
  const [layer, from] = place;
  const to = Math.min(layer.shape.bytes, from + CHUNK_BYTES);
  requireBytes(items, layer, from, to);
  return [cursor + to - from, bitsOf(items, layer, from, to).latin1Slice()];
}

export function scandump(c: CommandContext): void {
  const items = c.read(1, BLOOM);
  if (items === null) throw NOT_FOUND;
  replyValue(c.out, chunkAt(items, wholeNumber(c.argv, 2, 'Second argument must be numeric')));
}

function loadHeader(change: CollectionChange, header: string): void {
  try {
    for (const layer of readHeader(header, change.drawTimestamp())) {
      const { field, data, num } = tallyOf(layer, NOBODY);
      change.put(field, data, num);
    }
  } catch (error) {
    throw error instanceof TruncatedError ? BAD_DATA : error;
  }
}

/**
 * Merges a chunk into the filter, so that bits that are already set stay set. No tally of items is written, because a
 * part of a filter must not outlive a concurrent `DEL`.
 */
function loadBits(change: CollectionChange, items: Items, cursor: number, bits: string): void {
  if (cursor <= 0 || cursor < bits.length) throw BAD_DATA;
  const place = locate(layersOf(items), cursor - bits.length - 1);
  if (place === null) throw new ReplyError('ERR invalid offset - no link found');
  const [layer, from] = place;
  if (from + bits.length > layer.shape.bytes) throw new ReplyError('ERR invalid chunk - Too big for current filter');
  requireBytes(items, layer, from, from + bits.length);
  eachPage(bits, from, (page, data) => {
    const field = pageField(layer, page);
    const old = items.get(field);
    if (old === null) change.insert(field, data);
    else change.put(field, unionOf(old.data, data));
  });
}

export function loadchunk(c: CommandContext): void {
  const { argv } = c;
  const cursor = wholeNumber(argv, 2, 'ERR Second argument must be numeric');
  if (argv.len(3) > MAX_CHUNK_BYTES) throw new ReplyError(`ERR a chunk has at most ${MAX_CHUNK_BYTES} bytes`);
  const change = c.change(1, BLOOM);
  if (change.items !== null) loadBits(change, change.items, cursor, argv.str(3));
  else if (cursor === 1) loadHeader(change, argv.str(3));
  else throw NOT_FOUND;
  change.done();
  c.out.ok();
}
