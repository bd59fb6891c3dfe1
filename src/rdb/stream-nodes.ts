/**
 * The entries of a stream in Redis's dump format. They are in *nodes*: listpacks, each of which begins with the fields
 * that most of its entries have.
 */
import { type ByteReader, type ByteWriter, TruncatedError } from '../base/bytes.ts';
import { parseInt64 } from '../base/integer.ts';
import {
  decodeParts,
  distanceOf,
  encodeParts,
  entryField,
  FIRST_ID,
  idAfter,
  idIn,
  makeId,
  msOf,
  type StreamId,
  seqOf,
} from '../crdt/collections/stream.ts';
import type { Item } from '../crdt/core/items.ts';
import { readLength, readString, writeString } from './encoding.ts';
import { bytesOfInteger, bytesOfString, EMPTY_LISTPACK_BYTES, ListpackWriter, readListpack } from './listpack.ts';

/** Flags of an entry: it was deleted; it has the fields with which the listpack begins. */
const DELETED_FLAG = 1;
const SAME_FIELDS = 2;

/** The most entries in one listpack, and its approximate size in bytes. */
const PIECE_ENTRIES = 100;
const PIECE_BYTES = 4096;

export const ID_BYTES = 16;

/** An id in sixteen bytes, the highest first. */
export function rawId(id: StreamId): string {
  const bytes = Buffer.alloc(ID_BYTES);
  bytes.writeBigUInt64BE(msOf(id), 0);
  bytes.writeBigUInt64BE(seqOf(id), 8);
  return bytes.latin1Slice();
}

export function numbersIn(raw: string): [ms: bigint, seq: bigint] {
  if (raw.length !== ID_BYTES) throw new TruncatedError();
  const bytes = Buffer.from(raw, 'latin1');
  return [bytes.readBigUInt64BE(0), bytes.readBigUInt64BE(8)];
}

function fieldsOf(parts: readonly string[]): string[] {
  return parts.filter((_, i) => i % 2 === 0);
}

function hasFields(parts: readonly string[], fields: readonly string[]): boolean {
  return parts.length === 2 * fields.length && fields.every((field, i) => field === parts[2 * i]);
}

/** Entries that are stored together. */
export interface StreamNode {
  first: StreamId;
  fields: string[];
  entries: { id: StreamId; parts: string[] }[];
  bytes: number;
}

/**
 * @param each gives the entries in their order
 * @param moved receives the new id of the first entry with each id, where that entry had to make way for others
 */
export function nodesOf(each: (add: (entry: Item) => void) => void, moved?: Map<StreamId, StreamId>): StreamNode[] {
  const pieces: StreamNode[] = [];
  let [given, last]: StreamId[] = ['', ''];
  each(({ field, data }) => {
    // A network partition can leave several entries with one id. Ids must increase, so such entries get the next ones.
    const id = idIn(field) > last ? idIn(field) : (idAfter(last) ?? last);
    if (id !== idIn(field) && idIn(field) !== given) moved?.set(idIn(field), id);
    [given, last] = [idIn(field), id];
    const parts = decodeParts(data);
    let piece = pieces.at(-1);
    if (piece === undefined || piece.entries.length === PIECE_ENTRIES || piece.bytes + data.length > PIECE_BYTES) {
      piece = { first: id, fields: fieldsOf(parts), entries: [], bytes: 0 };
      pieces.push(piece);
    }
    piece.entries.push({ id, parts });
    piece.bytes += data.length;
  });
  return pieces;
}

export function writeNode(w: ByteWriter, node: StreamNode): void {
  writeString(w, rawId(node.first));
  writeString(w, listpackOfNode(node));
}

function listpackOfNode({ first, fields, entries }: StreamNode): string {
  const w = new ListpackWriter();
  w.integer(BigInt(entries.length));
  w.integer(0n);
  w.integer(BigInt(fields.length));
  for (const field of fields) w.string(field);
  w.integer(0n);
  for (const { id, parts } of entries) {
    const same = hasFields(parts, fields);
    w.integer(BigInt(same ? SAME_FIELDS : 0));
    w.integer(BigInt.asIntN(64, msOf(id) - msOf(first)));
    w.integer(BigInt.asIntN(64, seqOf(id) - seqOf(first)));
    if (!same) w.integer(BigInt(parts.length / 2));
    for (let i = 0; i < parts.length; i++) if (!same || i % 2 === 1) w.string(parts[i]);
    // the number of elements before this one, for reading backwards
    w.integer(BigInt(same ? fields.length + 3 : parts.length + 4));
  }
  return w.takeBytes();
}

/** The length that `listpackOfNode` would come to, while entries are added. */
export class NodeSize {
  bytes: number;
  private readonly first: StreamId;
  private readonly fields: string[];

  constructor(first: StreamId, parts: readonly string[]) {
    this.first = first;
    this.fields = fieldsOf(parts);
    this.bytes = EMPTY_LISTPACK_BYTES + 3 * bytesOfInteger(0) + bytesOfInteger(this.fields.length);
    for (const field of this.fields) this.bytes += bytesOfString(field);
  }

  add(id: StreamId, parts: readonly string[]): void {
    const same = hasFields(parts, this.fields);
    const [ms, seq] = distanceOf(id, this.first);
    this.bytes += bytesOfInteger(SAME_FIELDS) + bytesOfInteger(ms) + bytesOfInteger(seq);
    if (!same) this.bytes += bytesOfInteger(parts.length / 2);
    for (let i = 0; i < parts.length; i++) if (!same || i % 2 === 1) this.bytes += bytesOfString(parts[i]);
    this.bytes += bytesOfInteger(same ? this.fields.length + 3 : parts.length + 4);
  }
}

export function* streamEntries(r: ByteReader): Generator<Item> {
  let top = FIRST_ID;
  for (let n = readLength(r); n > 0; n--) {
    const first = numbersIn(readString(r));
    for (const entry of entriesIn(readListpack(readString(r)), first)) {
      const id = idIn(entry.field);
      // ids must increase
      if (id <= top) throw new TruncatedError();
      top = id;
      yield entry;
    }
  }
}

function* entriesIn(elements: readonly string[], [firstMs, firstSeq]: [bigint, bigint]): Generator<Item> {
  let at = 0;
  const next = () => {
    if (at >= elements.length) throw new TruncatedError();
    return elements[at++];
  };
  const number = () => {
    const n = parseInt64(next());
    if (n === null) throw new TruncatedError();
    return n;
  };
  const several = (n: bigint) => {
    if (n < 0n || n > elements.length - at) throw new TruncatedError();
    return Array.from({ length: Number(n) }, next);
  };
  let left = number() + number();
  const fields = several(number());
  number();
  for (; left > 0n; left--) {
    const flags = number();
    const ms = BigInt.asUintN(64, firstMs + number());
    const seq = BigInt.asUintN(64, firstSeq + number());
    const same = (flags & BigInt(SAME_FIELDS)) !== 0n;
    const parts = same
      ? several(BigInt(fields.length)).flatMap((value, i) => [fields[i], value])
      : several(2n * number());
    number();
    if ((flags & BigInt(DELETED_FLAG)) === 0n)
      yield { field: entryField(makeId(ms, seq)), data: encodeParts(parts), num: 0 };
  }
  if (at < elements.length) throw new TruncatedError();
}
