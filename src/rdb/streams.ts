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

export interface ConsumerFacts {
  name: string;
  /** When it has asked last, and when it has got something; ms since 1970. */
  seen: number;
  active: number;
  pending: { id: StreamId; at: number; count: number }[];
}

export interface GroupFacts {
  name: string;
  last: StreamId;
  /** How many entries it has read; null in the format of Redis 5. */
  read: number | null;
  consumers: ConsumerFacts[];
}

/** What follows a stream's entries. */
export interface StreamEnd {
  length: number;
  last: StreamId;
  first: StreamId;
  /** The highest deleted id, and how many entries were ever added. */
  deleted: StreamId;
  added: bigint;
  groups: GroupFacts[];
}

export const EMPTY_STREAM: StreamEnd = {
  length: 0,
  last: FIRST_ID,
  first: FIRST_ID,
  deleted: FIRST_ID,
  added: 0n,
  groups: [],
};

// ---------------------------------------------------------------------- writing

export function writeStream(w: ByteWriter, items: Items): void {
  const nodes = nodesOf((add) => items.walk(firstRank(items), 1, add));
  writeLength(w, nodes.length);
  for (const node of nodes) writeNode(w, node);
  writeStreamEnd(w, {
    length: lengthOf(items),
    last: lastIdOf(items),
    first: bottomId(items) ?? FIRST_ID,
    deleted: maxDeletedOf(items),
    added: BigInt(lengthOf(items) + removedCountOf(items)),
    groups: groupsOf(items)
      .all()
      .map((group) => factsOf(items, group)),
  });
}

export function writeStreamEnd(w: ByteWriter, { length, last, first, deleted, added, groups }: StreamEnd): void {
  writeLength(w, length);
  for (const id of [last, first, deleted]) writeId(w, id);
  writeLength(w, added);
  writeLength(w, groups.length);
  for (const group of groups) writeGroup(w, group);
}

/** Entries that are stored together. */
export interface StreamNode {
  first: StreamId;
  fields: string[];
  entries: { id: StreamId; parts: string[] }[];
  bytes: number;
}

/** @param each gives the entries in their order */
export function nodesOf(each: (add: (entry: Item) => void) => void): StreamNode[] {
  const pieces: StreamNode[] = [];
  let last: StreamId = '';
  each(({ field, data }) => {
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

function factsOf(items: Items, group: Group): GroupFacts {
  const deliveries = new Map<StreamId, ConsumerFacts['pending'][number]>();
  const [from, end] = pendingRanks(items, group.name);
  let left = end - from;
  if (left > 0)
    items.walk(from, 1, ({ field, data, num }) => {
      const id = pendingId(field);
      deliveries.set(id, { id, at: num, count: decodeDelivery(data).count });
      return --left > 0;
    });
  const consumers = [...group.consumers.values()].map(({ name, seen, pending: own }) => {
    const pending: ConsumerFacts['pending'] = [];
    own.walk(0, 1, ({ field }) => void pending.push(deliveries.get(pendingId(field))!));
    return { name, seen, active: seen, pending };
  });
  return { name: group.name, last: group.safeLastId(items), read: group.entriesRead, consumers };
}

function writeGroup(w: ByteWriter, { name, last, read, consumers }: GroupFacts): void {
  writeString(w, name);
  writeId(w, last);
  writeLength(w, read === null || read === UNKNOWN_READ_COUNT ? MAX_U64 : read);
  const all = consumers.flatMap(({ pending }) => pending).sort((a, b) => (a.id < b.id ? -1 : 1));
  writeLength(w, all.length);
  for (const { id, at, count } of all) {
    w.rawStr(rawId(id));
    writeTime(w, at);
    writeLength(w, count);
  }
  writeLength(w, consumers.length);
  for (const { name, seen, pending } of consumers) {
    writeString(w, name);
    writeTime(w, seen);
    writeLength(w, pending.length);
    for (const { id } of pending) w.rawStr(rawId(id));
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
  const items = [...streamEntries(r)];
  const { length, last, deleted, added, groups } = readStreamEnd(r, edition);
  const [first, top] =
    items.length === 0 ? [FIRST_ID, FIRST_ID] : [items[0], items.at(-1)!].map(({ field }) => idIn(field));
  if (length !== items.length || last < top) throw new TruncatedError();
  // older releases do not store how much their groups have read
  const guess = new EntryCounts({ length, added: length, first, last, deleted: FIRST_ID });
  items.push({ field: LAST_ID_FIELD, data: last, num: 0 });
  if (deleted !== FIRST_ID) items.push({ field: MAX_DELETED_FIELD, data: deleted, num: 0 });
  if (added > length) items.push({ field: REMOVED_COUNT_FIELD, data: String(added - BigInt(length)), num: 0 });
  for (const { name: group, consumers } of groups)
    for (const { name: consumer, seen, active, pending } of consumers) {
      if (seen !== NEVER_SEEN)
        items.push({ field: consumerField(group, consumer), data: encodeActivity(seen, active), num: seen });
      for (const { id, at, count } of pending)
        items.push({ field: pendingField(group, id), data: encodeDelivery({ consumer, count }), num: at });
    }
  // a group's progress can only be written at the end
  return ({ actor, to }) => [
    ...items,
    ...groups.map(({ name, last, read }) => ({
      field: groupField(name, actor),
      data: encodePositions([{ last, seen: Context.of(actor, to - 1, to) }]),
      num: read ?? guess.addedUpTo(last),
    })),
  ];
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

export function readStreamEnd(r: ByteReader, edition: number): StreamEnd {
  const length = Number(readNumber(r));
  const end: StreamEnd = { ...EMPTY_STREAM, length, added: BigInt(length), last: readId(r), groups: [] };
  if (edition >= COUNTS_ADDED) {
    end.first = readId(r);
    end.deleted = readId(r);
    end.added = readNumber(r);
    if (end.added < length) throw new TruncatedError();
  }
  for (let n = readLength(r); n > 0; n--) end.groups.push(readGroup(r, edition));
  expectDistinct(end.groups);
  if (edition >= HAS_PRODUCERS) skipProducers(r);
  return end;
}

function expectDistinct(all: readonly { name: string }[]): void {
  if (new Set(all.map(({ name }) => name)).size < all.length) throw new TruncatedError();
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

/** Stands for the time of the consumer without a name that has the entries which were given back. */
const NEVER_SEEN = Number.NEGATIVE_INFINITY;

function readGroup(r: ByteReader, edition: number): GroupFacts {
  const name = readString(r);
  const last = readId(r);
  const counted = edition >= COUNTS_ADDED ? readNumber(r) : null;
  const read = counted === null ? null : counted === MAX_U64 ? UNKNOWN_READ_COUNT : Number(counted);
  const deliveries = new Map<string, { at: number; count: number }>();
  for (let n = readLength(r); n > 0; n--) {
    const id = r.rawStr(ID_BYTES);
    deliveries.set(id, { at: readTime(r), count: Number(readNumber(r)) });
  }
  const readPending = () =>
    Array.from({ length: readLength(r) }, () => {
      const id = r.rawStr(ID_BYTES);
      const delivery = deliveries.get(id);
      // it was delivered to nobody, or to two consumers
      if (delivery === undefined) throw new TruncatedError();
      deliveries.delete(id);
      return { id: makeId(...numbersIn(id)), ...delivery };
    });
  const consumers: ConsumerFacts[] = [];
  for (let n = readLength(r); n > 0; n--) {
    const [name, seen] = [readString(r), readTime(r)];
    consumers.push({ name, seen, active: edition >= TELLS_ACTIVITY ? readTime(r) : seen, pending: readPending() });
  }
  expectDistinct(consumers);
  // a consumer has given these back: XPENDING shows them with an empty name
  const returned = edition >= HAS_RETURNED ? readPending() : [];
  if (returned.length > 0) consumers.push({ name: '', seen: NEVER_SEEN, active: NEVER_SEEN, pending: returned });
  if (deliveries.size > 0) throw new TruncatedError();
  return { name, last, read, consumers };
}
