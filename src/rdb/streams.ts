/**
 * Streams in Redis's dump format. Entries are in listpacks, each of which begins with the fields that most of its
 * entries have. Ids, counts and groups follow.
 */
import { type ByteReader, type ByteWriter, TruncatedError } from '../base/bytes.ts';
import { parseInt64 } from '../base/integer.ts';
import { Context } from '../causality/context.ts';
import {
  bottomId,
  decodeParts,
  encodeParts,
  entryField,
  FIRST_ID,
  firstRank,
  idAfter,
  idIn,
  LAST_ID_FIELD,
  lastIdOf,
  lengthOf,
  MAX_DELETED_FIELD,
  MAX_U64,
  makeId,
  maxDeletedOf,
  msOf,
  REMOVED_COUNT_FIELD,
  removedCountOf,
  type StreamId,
  seqOf,
} from '../crdt/collections/stream.ts';
import {
  consumerField,
  decodeDelivery,
  EntryCounts,
  encodeActivity,
  encodeDelivery,
  encodePositions,
  type Group,
  groupField,
  groupsOf,
  pendingField,
  pendingId,
  pendingRanks,
  UNKNOWN_READ_COUNT,
} from '../crdt/collections/stream-groups.ts';
import type { Item, Items } from '../crdt/core/items.ts';
import {
  type RestoreTarget,
  readLength,
  readNumber,
  readString,
  skipString,
  writeLength,
  writeString,
} from './encoding.ts';
import { ListpackWriter, readListpack } from './listpack.ts';

/** Flags of an entry: it was deleted; it has the fields with which the listpack begins. */
const DELETED_FLAG = 1;
const SAME_FIELDS = 2;

/** The most entries in one listpack, and its approximate size in bytes. */
const PIECE_ENTRIES = 100;
const PIECE_BYTES = 4096;

const ID_BYTES = 16;

function u64(n: bigint): string {
  const bytes = Buffer.alloc(8);
  bytes.writeBigUInt64BE(n);
  return bytes.latin1Slice();
}

/** An id in sixteen bytes, the highest first. */
function rawId(id: StreamId): string {
  return u64(msOf(id)) + u64(seqOf(id));
}

function numbersIn(raw: string): [ms: bigint, seq: bigint] {
  if (raw.length !== ID_BYTES) throw new TruncatedError();
  const bytes = Buffer.from(raw, 'latin1');
  return [bytes.readBigUInt64BE(0), bytes.readBigUInt64BE(8)];
}

function writeId(w: ByteWriter, id: StreamId): void {
  writeLength(w, msOf(id));
  writeLength(w, seqOf(id));
}

function readId(r: ByteReader): StreamId {
  const ms = readNumber(r);
  return makeId(ms, readNumber(r));
}

/** Ms since 1970, the lowest byte first. */
export function writeTime(w: ByteWriter, ms: number): void {
  w.ensure(8);
  w.pos = w.buf.writeBigInt64LE(BigInt(Math.trunc(ms)), w.pos);
}

function readTime(r: ByteReader): number {
  return Number(r.buf.readBigInt64LE(r.skip(8)));
}

// ---------------------------------------------------------------------- writing

export function writeStream(w: ByteWriter, items: Items): void {
  writeEntries(w, items);
  writeLength(w, lengthOf(items));
  writeId(w, lastIdOf(items));
  writeId(w, bottomId(items) ?? FIRST_ID);
  writeId(w, maxDeletedOf(items));
  writeLength(w, lengthOf(items) + removedCountOf(items));
  const groups = groupsOf(items).all();
  writeLength(w, groups.length);
  for (const group of groups) writeGroup(w, items, group);
}

/** Entries that are stored together. */
interface StreamNode {
  first: StreamId;
  fields: string[];
  entries: { id: StreamId; parts: string[] }[];
  bytes: number;
}

function writeEntries(w: ByteWriter, items: Items): void {
  const pieces: StreamNode[] = [];
  let last: StreamId = '';
  items.walk(firstRank(items), 1, ({ field, data }) => {
    // a cut can leave two entries with the same id: the later one gets the next id
    const id = idIn(field) === last ? (idAfter(last) ?? last) : idIn(field);
    last = id;
    const parts = decodeParts(data);
    let piece = pieces.at(-1);
    if (piece === undefined || piece.entries.length === PIECE_ENTRIES || piece.bytes + data.length > PIECE_BYTES) {
      piece = { first: id, fields: parts.filter((_, i) => i % 2 === 0), entries: [], bytes: 0 };
      pieces.push(piece);
    }
    piece.entries.push({ id, parts });
    piece.bytes += data.length;
  });
  writeLength(w, pieces.length);
  for (const piece of pieces) {
    writeString(w, rawId(piece.first));
    writeString(w, listpackOfNode(piece));
  }
}

function listpackOfNode({ first, fields, entries }: StreamNode): string {
  const w = new ListpackWriter();
  w.integer(BigInt(entries.length));
  w.integer(0n);
  w.integer(BigInt(fields.length));
  for (const field of fields) w.string(field);
  w.integer(0n);
  for (const { id, parts } of entries) {
    const same = parts.length === 2 * fields.length && fields.every((field, i) => field === parts[2 * i]);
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

function writeGroup(w: ByteWriter, items: Items, group: Group): void {
  writeString(w, group.name);
  writeId(w, group.safeLastId(items));
  writeLength(w, group.entriesRead === UNKNOWN_READ_COUNT ? MAX_U64 : group.entriesRead);
  const [from, end] = pendingRanks(items, group.name);
  writeLength(w, end - from);
  let left = end - from;
  if (left > 0)
    items.walk(from, 1, ({ field, data, num }) => {
      w.rawStr(rawId(pendingId(field)));
      writeTime(w, num);
      writeLength(w, decodeDelivery(data).count);
      return --left > 0;
    });
  writeLength(w, group.consumers.size);
  for (const { name, seen, pending } of group.consumers.values()) {
    writeString(w, name);
    writeTime(w, seen);
    writeLength(w, pending.size);
    pending.walk(0, 1, ({ field }) => w.rawStr(rawId(pendingId(field))));
  }
}

// ---------------------------------------------------------------------- reading

/** The first edition that contains each fact. */
const COUNTS_ADDED = 1;
const TELLS_ACTIVITY = 2;
const HAS_PRODUCERS = 3;
const HAS_RETURNED = 4;

/** @param edition 0 for Redis 5, 1 for 7.0, 2 for 7.2, 3 for 8.6, 4 for 8.8 */
export function readStream(r: ByteReader, edition: number): (place: RestoreTarget) => Item[] {
  const counted = edition >= COUNTS_ADDED;
  const items: Item[] = [];
  let top = FIRST_ID;
  for (let n = readLength(r); n > 0; n--) {
    const first = numbersIn(readString(r));
    for (const entry of entriesIn(readListpack(readString(r)), first)) {
      const id = idIn(entry.field);
      // ids must increase
      if (id <= top) throw new TruncatedError();
      top = id;
      items.push(entry);
    }
  }
  const length = readNumber(r);
  if (length !== BigInt(items.length)) throw new TruncatedError();
  const last = readId(r);
  if (last < top) throw new TruncatedError();
  // older releases do not store how much their groups have read
  const first = items.length === 0 ? FIRST_ID : idIn(items[0].field);
  const extent = { length: items.length, added: items.length, first, last, deleted: FIRST_ID };
  const guess = counted ? null : new EntryCounts(extent);
  items.push({ field: LAST_ID_FIELD, data: last, num: 0 });
  if (counted) {
    readId(r);
    const deleted = readId(r);
    if (deleted !== FIRST_ID) items.push({ field: MAX_DELETED_FIELD, data: deleted, num: 0 });
    const removed = readNumber(r) - length;
    if (removed < 0n) throw new TruncatedError();
    if (removed > 0n) items.push({ field: REMOVED_COUNT_FIELD, data: String(removed), num: 0 });
  }
  const groups: ((place: RestoreTarget) => Item)[] = [];
  const names = new Set<string>();
  for (let n = readLength(r); n > 0; n--) {
    const name = readString(r);
    if (names.has(name)) throw new TruncatedError();
    names.add(name);
    groups.push(readGroup(r, name, guess, items, edition));
  }
  if (edition >= HAS_PRODUCERS) skipProducers(r);
  return (place) => [...items, ...groups.map((make) => make(place))];
}

/**
 * Skips the ids by which Redis recognizes repeated messages: for how long and how many are kept, the ids by producer,
 * and two counts. This server has nothing like it.
 */
export function skipProducers(r: ByteReader): void {
  readNumber(r);
  readNumber(r);
  for (let producers = readNumber(r); producers > 0n; producers--) {
    skipString(r);
    for (let n = readNumber(r); n > 0n; n--) {
      skipString(r);
      readId(r);
    }
  }
  readNumber(r);
  readNumber(r);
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

/** Adds a group's consumers and pending entries. Its progress can only be written at the end. */
function readGroup(
  r: ByteReader,
  name: string,
  guess: EntryCounts | null,
  items: Item[],
  edition: number,
): (place: RestoreTarget) => Item {
  const last = readId(r);
  const counted = guess === null ? readNumber(r) : MAX_U64;
  const read = guess?.addedUpTo(last) ?? (counted === MAX_U64 ? UNKNOWN_READ_COUNT : Number(counted));
  const pending = new Map<string, { at: number; count: number }>();
  for (let n = readLength(r); n > 0; n--) {
    const id = r.rawStr(ID_BYTES);
    pending.set(id, { at: readTime(r), count: Number(readNumber(r)) });
  }
  const consumers = new Set<string>();
  for (let n = readLength(r); n > 0; n--) {
    const consumer = readString(r);
    if (consumers.has(consumer)) throw new TruncatedError();
    consumers.add(consumer);
    const seen = readTime(r);
    const active = edition >= TELLS_ACTIVITY ? readTime(r) : seen;
    items.push({ field: consumerField(name, consumer), data: encodeActivity(seen, active), num: seen });
    for (let m = readLength(r); m > 0; m--) {
      const id = r.rawStr(ID_BYTES);
      const delivery = pending.get(id);
      // it was delivered to nobody, or to two consumers
      if (delivery === undefined) throw new TruncatedError();
      pending.delete(id);
      const data = encodeDelivery({ consumer, count: delivery.count });
      items.push({ field: pendingField(name, makeId(...numbersIn(id))), data, num: delivery.at });
    }
  }
  if (edition >= HAS_RETURNED) {
    // a consumer has given these back: XPENDING shows them with an empty name
    for (let n = readLength(r); n > 0; n--) {
      const id = r.rawStr(ID_BYTES);
      const delivery = pending.get(id);
      if (delivery === undefined) throw new TruncatedError();
      pending.delete(id);
      const data = encodeDelivery({ consumer: '', count: delivery.count });
      items.push({ field: pendingField(name, makeId(...numbersIn(id))), data, num: delivery.at });
    }
  }
  if (pending.size > 0) throw new TruncatedError();
  return ({ actor, to }) => ({
    field: groupField(name, actor),
    data: encodePositions([{ last, seen: Context.of(actor, to - 1, to) }]),
    num: read,
  });
}
