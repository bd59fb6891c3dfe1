/**
 * Stores the edits of a string, such as `APPEND` or `SETBIT`, as an operation log in the key's CRDT state, and compacts
 * that log (docs/internals/CAUSALITY.md, *Edits*). The string's value is its base value, overlaid with the compacted
 * chunks, with the remaining edits applied in timestamp order.
 *
 * Edits are stored like the items of a collection, so there can be many of them. A *fold* compacts the log: it replaces
 * the oldest edits with the chunks that they produce. A fold takes only edits that all replicas have, so of two
 * concurrent folds, the one that reaches further includes the other.
 *
 * The first edit of a string also writes an *anchor*, an empty entry that `DEL` and `SET` remove. A folded chunk is
 * ignored once its anchor is removed, so a fold cannot bring back a value that was concurrently deleted or replaced.
 */
import { copyBytes } from '../../base/bytes.ts';
import { CHUNK_BYTES } from '../../base/limits.ts';
import { laterDot, numberOfSortable, sortableDot } from '../../causality/dot.ts';
import { registerName } from '../core/dot-names.ts';
import type { Entry } from '../core/entry.ts';
import type { Addition } from '../core/event.ts';
import type { Item, Items } from '../core/items.ts';
import { ANCHOR, EDITS, FOLDED } from '../core/kinds.ts';
import type { KeyState } from '../state/state.ts';
import { chunkIndex, overlayChunks, shownChunks } from './chunks.ts';
import { applyEdit, decodeEdits, type EditedString } from './edits.ts';

/** The maximum number of spare bytes that are allocated when a string's buffer grows. */
const SPARE_BYTES = 16 * 1024 * 1024;

/** @param data The edits of one write, from `encodeEdits`. */
export function editEntry(actor: number, timestamp: number, data: string): Addition {
  return { field: EDITS + sortableDot(actor, timestamp), data, num: 0, aux: '' };
}

/** Returns the timestamp at which an edit was first made. An undo may have restored the edit under a newer dot. */
export function timestampOfEdit({ field }: Item): number {
  return numberOfSortable(field, EDITS.length);
}

export function anchorEntry(actor: number, hlc: number): Addition {
  return { field: ANCHOR + registerName({ actor, hlc }), data: '', num: 0, aux: '' };
}

/** Returns the field of an anchor (the entry on which folded chunks depend), or null if the string has none. */
export function anchorOf(state: KeyState): string | null {
  for (const field of state.fields.keys()) if (field.charAt(0) === ANCHOR) return field;
  return null;
}

/** Returns the edits that have not been folded into chunks yet, or null if there are none. */
export function editsOf(state: KeyState): Items | null {
  return state.nonEmptyItems(EDITS);
}

export function isEdited(state: KeyState | null): boolean {
  return state !== null && (editsOf(state) !== null || anchorOf(state) !== null);
}

/** Returns the version of a folded chunk that includes the most edits and whose anchor still exists, or null. */
function foldedChunk(state: KeyState, field: string): Entry | null {
  let best: Entry | null = null;
  for (let e = state.get(field); e !== null; e = e.next)
    if (state.fields.has(e.aux.slice(e.aux.indexOf(':') + 1)) && goesFurther(e, best)) best = e;
  return best;
}

function goesFurther(e: Entry, other: Entry | null): boolean {
  return other === null || (e.num === other.num ? laterDot(e.actor, e.hlc, other.actor, other.hlc) : e.num > other.num);
}

/**
 * Returns all valid folded chunks. `last` is the chunk that includes the most edits, and it records the string's length
 * after those edits.
 */
function foldsOf(state: KeyState): { chunks: Entry[]; last: Entry | null } {
  const chunks: Entry[] = [];
  let last: Entry | null = null;
  for (const field of state.fields.keys()) {
    const e = field.charAt(0) === FOLDED ? foldedChunk(state, field) : null;
    if (e === null) continue;
    chunks.push(e);
    if (goesFurther(e, last)) last = e;
  }
  return { chunks, last };
}

function lengthAfter(fold: Entry): number {
  return Number.parseInt(fold.aux, 10);
}

/** A string in a single buffer with spare capacity. The spare bytes are zeros, unless the string has shrunk. */
export class WholeString implements EditedString {
  bytes: Buffer;
  length: number;

  constructor(bytes: Buffer, length = bytes.length) {
    this.bytes = bytes;
    this.length = length;
  }

  read(start: number, end: number): Buffer {
    const copy = Buffer.allocUnsafe(end - start);
    const copied = start < this.length ? copyBytes(copy, 0, this.bytes, start, Math.min(end, this.length)) : 0;
    return copied < copy.length ? copy.fill(0, copied) : copy;
  }

  write(offset: number, bytes: Buffer): void {
    const end = offset + bytes.length;
    if (end > this.bytes.length) {
      const larger = Buffer.alloc(Math.max(end, Math.min(2 * this.length, end + SPARE_BYTES)));
      this.bytes.copy(larger, 0, 0, this.length);
      this.bytes = larger;
    } else if (offset > this.length) this.bytes.fill(0, this.length, offset);
    copyBytes(this.bytes, offset, bytes, 0, bytes.length);
    this.length = Math.max(this.length, end);
  }
}

/**
 * Computes the string's current value by applying its chunks, folded chunks and edits to its base value.
 * @param base The value that was last written as a whole, for example by `SET`.
 */
export function editedValue(state: KeyState, base: string): WholeString {
  const text = new WholeString(overlayChunks(base, shownChunks(state)));
  const { chunks, last } = foldsOf(state);
  if (last !== null) text.write(lengthAfter(last), Buffer.alloc(0));
  for (const { field, data } of chunks) text.write(chunkIndex(field) * CHUNK_BYTES, Buffer.from(data, 'latin1'));
  if (last !== null) text.length = lengthAfter(last);
  editsOf(state)?.walk(0, 1, ({ data }) => {
    for (const edit of decodeEdits(data)) applyEdit(text, edit);
  });
  return text;
}

/**
 * Compacts edits into chunks. A `Fold` starts as the string without its unfolded edits, and the caller adds the edits
 * in order. Only the chunks that those edits touch are loaded.
 */
export class Fold implements EditedString {
  length: number;
  private readonly state: KeyState;
  private readonly base: string;
  /** The chunks that commands wrote directly (`crdt/strings/chunks`) and not by folding, by chunk index. */
  private readonly written: Map<number, Entry>;
  private readonly touched = new Map<number, Buffer>();
  /** The timestamp up to which edits have been folded. Of two versions of a chunk, the higher reach wins. */
  private reach: number;

  constructor(state: KeyState, base: string) {
    this.state = state;
    this.base = base;
    this.written = shownChunks(state);
    const { last } = foldsOf(state);
    this.reach = last?.num ?? 0;
    this.length = base.length;
    for (const [index, { data }] of this.written)
      this.length = Math.max(this.length, index * CHUNK_BYTES + data.length);
    if (last !== null) this.length = lengthAfter(last);
  }

  /** The number of chunks that the added edits have touched. */
  get size(): number {
    return this.touched.size;
  }

  /** Applies the next stored edit to the chunks. */
  add(item: Item): void {
    for (const edit of decodeEdits(item.data)) applyEdit(this, edit);
    // The reach grows even for a late edit with an old timestamp, so that this fold wins over earlier folds.
    this.reach = Math.max(this.reach + 1, timestampOfEdit(item));
  }

  /**
   * Returns the entries for the folded chunks. There is always at least one, because they record the string's length.
   */
  entries(anchor: string): Addition[] {
    const { length, reach } = this;
    if (this.touched.size === 0) this.chunk(0);
    return [...this.touched].map(([index, bytes]) => ({
      field: FOLDED + index.toString(36),
      data: bytes.latin1Slice(0, Math.max(0, Math.min(CHUNK_BYTES, length - index * CHUNK_BYTES))),
      num: reach,
      aux: `${length}:${anchor}`,
    }));
  }

  read(start: number, end: number): Buffer {
    const copy = Buffer.alloc(end - start);
    this.eachPart(start, Math.min(end, this.length), (chunk, from, to, at) => chunk.copy(copy, at, from, to));
    return copy;
  }

  write(offset: number, bytes: Buffer): void {
    const end = offset + bytes.length;
    this.eachPart(offset, end, (chunk, from, to, at) => bytes.copy(chunk, from, at, at + to - from));
    this.length = Math.max(this.length, end);
  }

  private eachPart(start: number, end: number, visit: (chunk: Buffer, from: number, to: number, at: number) => void) {
    for (let at = start; at < end;) {
      const from = at % CHUNK_BYTES;
      const to = Math.min(CHUNK_BYTES, from + end - at);
      visit(this.chunk(Math.floor(at / CHUNK_BYTES)), from, to, at - start);
      at += to - from;
    }
  }

  private chunk(index: number): Buffer {
    let bytes = this.touched.get(index);
    if (bytes !== undefined) return bytes;
    bytes = Buffer.alloc(CHUNK_BYTES);
    const folded = foldedChunk(this.state, FOLDED + index.toString(36));
    bytes.latin1Write(this.base.slice(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES));
    for (const layer of [this.written.get(index), folded]) bytes.latin1Write(layer?.data ?? '');
    this.touched.set(index, bytes);
    return bytes;
  }
}
