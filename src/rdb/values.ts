/**
 * Reads and writes values of every type in Redis's dump format (`encoding`); streams are in `streams`. Values are
 * written as Redis 7.0 writes them, and the encodings of other releases are read too. A listpack is not used for a
 * value that releases would encode differently (`hasAmbiguousLength`).
 *
 * Input may be hostile. Anything unexpected throws TruncatedError.
 */

import { type ByteReader, type ByteWriter, TruncatedError } from '../base/bytes.ts';
import { INFINITY } from '../base/double.ts';
import { parseInt64 } from '../base/integer.ts';
import { MAX_TIMED_MS } from '../base/limits.ts';
import { inSlices, type Work } from '../base/time-slices.ts';
import { deadlineField, deadlineOfField, firstDue, itemsShown, NEVER_DUE } from '../crdt/collections/field-expiry.ts';
import { hashField, inOrderOfArrival } from '../crdt/collections/hash.ts';
import { ListWriter } from '../crdt/collections/list.ts';
import { scoreOrderOf } from '../crdt/collections/zset.ts';
import { BulkCollector } from '../crdt/core/bulk-items.ts';
import { namedField, nameIn } from '../crdt/core/hashed-fields.ts';
import type { Item, Items } from '../crdt/core/items.ts';
import { BLOOM, DOCUMENT, HASH, LIST, SET, SET_ITEMS, STREAM, STRING, ZSET, ZSET_ITEMS } from '../crdt/core/kinds.ts';
import { cut, itemsOf, ROOT, uniqueId } from '../crdt/documents/layout.ts';
import { printDocument } from '../crdt/documents/print.ts';
import type { StoredKey } from '../store/memory/stored-key.ts';
import { type CollectionValue, hasOutgrown } from '../store/write/collections.ts';
import { COMPACT, type CompactHash, readCompactHash } from './compact-hashes.ts';
import { readDocument, writeDocument } from './documents.ts';
import {
  framePayloadInSlices,
  LATE_ENTRIES_RDB_VERSION,
  PRODUCERS_RDB_VERSION,
  payloadReaderOf,
  RDB_VERSION,
  type RestoreTarget,
  readLength,
  readNumber,
  readString,
  TIMED_RDB_VERSION,
  VALKEY_RDB_VERSION,
  versionOf,
  writeLength,
  writeString,
} from './encoding.ts';
import { itemsOfFilter, readFilter, writeFilter } from './filters.ts';
import {
  hasAmbiguousLength,
  intsetOf,
  ListpackWriter,
  listpackOf,
  readIntset,
  readListpack,
  readZiplist,
} from './listpack.ts';
import { OF_MODULE, readModuleType } from './modules.ts';
import { hasLateEntries, hasProducers, readStream, writeStream, writeTime } from './streams.ts';

/** The format's numbers for types and their encodings. */
export const RDB = {
  string: 0,
  list: 1,
  set: 2,
  scoresAsText: 3,
  hash: 4,
  zset: 5,
  ziplist: 10,
  intset: 11,
  zsetZiplist: 12,
  hashZiplist: 13,
  quicklist: 14,
  stream: 15,
  hashListpack: 16,
  zsetListpack: 17,
  quicklist2: 18,
  stream2: 19,
  setListpack: 20,
  stream3: 21,
  /**
   * Hashes with fields that have expiry times: as single fields, or in a listpack. The first two come from a release
   * candidate.
   */
  timedFieldsEarly: 22,
  timedListpackEarly: 23,
  timedFields: 24,
  timedListpack: 25,
  /**
   * With the ids by which producers' repeated messages are recognized; and with entries that a consumer has given back.
   */
  stream4: 26,
  stream5: 27,
  /** Valkey's type 22: each field is followed by its expiry time. */
  valkeyTimedFields: 22 + 0x100,
} as const;

/**
 * Returns the meaning of the number before a value. Redis and Valkey share only the numbers up to 21, so 0x100 is added
 * to Valkey's later ones.
 */
export function kindOf(kind: number, version: number): number {
  return kind > RDB.stream3 && version >= VALKEY_RDB_VERSION ? kind + 0x100 : kind;
}

/** Each contains more about its groups than the one before. */
export const STREAMS: readonly number[] = [RDB.stream, RDB.stream2, RDB.stream3, RDB.stream4, RDB.stream5];

/** The size of the pieces of a list. */
const PIECE_BYTES = 8192;
/** How a piece is stored: as one element, or as a listpack of many. */
const PLAIN = 1;
export const PACKED = 2;

export type RestoredValue = { value: string } | CollectionValue;

// ---------------------------------------------------------------------- writing

/** The payload of `DUMP`, in parts. */
export function dumpValue(o: StoredKey, maxIntegers: number, now: number): Work<Buffer[]> {
  const deadlines = o.fieldDeadlines;
  if (deadlines !== null && firstDue(deadlines) !== NEVER_DUE) {
    const shown = itemsShown(o.state!, HASH, now) ?? o.state!.itemsOf(HASH)!;
    return framePayloadInSlices((w) => writeTimedHash(w, shown, deadlines, hasOutgrown(o)), TIMED_RDB_VERSION);
  }
  const isLatest = o.type === STREAM && hasProducers(o.state!.itemsOf(STREAM)!);
  const isLate = o.type === STREAM && hasLateEntries(o.state!.itemsOf(STREAM)!);
  return framePayloadInSlices(
    function* (w) {
      if (o.type === STRING) {
        w.u8(RDB.string);
        writeString(w, o.text());
        return;
      }
      const items = o.state!.itemsOf(o.type)!;
      const large = hasOutgrown(o);
      if (o.type === LIST) yield* writeList(w, items);
      else if (o.type === SET) yield* writeSet(w, items, maxIntegers);
      else if (o.type === ZSET) yield* writeSortedSet(w, items, large);
      else if (o.type === HASH) yield* writeHash(w, items, large);
      else if (o.type === DOCUMENT) yield* writeDocument(w, yield* printDocument(items));
      else if (o.type === BLOOM) yield* writeFilter(w, items);
      else {
        w.u8(isLatest ? RDB.stream5 : RDB.stream2);
        writeStream(w, items);
      }
    },
    isLate ? LATE_ENTRIES_RDB_VERSION : isLatest ? PRODUCERS_RDB_VERSION : RDB_VERSION,
  );
}

function* writeList(w: ByteWriter, items: Items): Work<void> {
  const pieces: ListpackWriter[] = [];
  let count = 0;
  let isPlain = false;
  yield* items.each(({ data: element }) => {
    count++;
    isPlain ||= hasAmbiguousLength(element);
    if (isPlain) return;
    const last = pieces.at(-1);
    const piece = last === undefined || last.bytes + element.length > PIECE_BYTES ? new ListpackWriter() : last;
    if (piece !== last) pieces.push(piece);
    piece.string(element);
  });
  if (isPlain) {
    w.u8(RDB.list);
    writeLength(w, count);
    yield* items.each(({ data }) => writeString(w, data));
    return;
  }
  w.u8(RDB.quicklist2);
  writeLength(w, pieces.length);
  yield* inSlices(pieces.length, (from, to) => {
    for (const piece of pieces.slice(from, to)) {
      writeLength(w, PACKED);
      writeString(w, piece.takeBytes());
    }
  });
}

function* writeSet(w: ByteWriter, items: Items, maxIntegers: number): Work<void> {
  if (items.size <= maxIntegers) {
    const numbers: bigint[] = [];
    items.walk(0, 1, ({ field }) => {
      const n = parseInt64(nameIn(field));
      return n !== null && numbers.push(n);
    });
    if (numbers.length === items.size) {
      w.u8(RDB.intset);
      writeString(w, intsetOf(numbers));
      return;
    }
  }
  w.u8(RDB.set);
  writeLength(w, items.size);
  yield* items.each(({ field }) => writeString(w, nameIn(field)));
}

function* writeSortedSet(w: ByteWriter, items: Items, large: boolean): Work<void> {
  const order = scoreOrderOf(items);
  const packed = large ? null : order.slice(0, order.size).flatMap(({ field, num }) => [nameIn(field), scoreText(num)]);
  if (packed !== null && !packed.some(hasAmbiguousLength)) {
    w.u8(RDB.zsetListpack);
    writeString(w, listpackOf(packed));
    return;
  }
  w.u8(RDB.zset);
  writeLength(w, order.size);
  yield* order.each(({ field, num }) => {
    writeString(w, nameIn(field));
    w.f64(num);
  });
}

function scoreText(score: number): string {
  if (Number.isFinite(score)) return String(score);
  return score > 0 ? 'inf' : '-inf';
}

function* writeHash(w: ByteWriter, items: Items, large: boolean): Work<void> {
  const packed = large ? null : inOrderOfArrival(items).flatMap(({ field, data }) => [nameIn(field), data]);
  if (packed !== null && !packed.some(hasAmbiguousLength)) {
    w.u8(RDB.hashListpack);
    writeString(w, listpackOf(packed));
    return;
  }
  w.u8(RDB.hash);
  writeLength(w, items.size);
  yield* items.each(({ field, data }) => {
    writeString(w, nameIn(field));
    writeString(w, data);
  });
}

/** Writes a hash with expiring fields. Expiry times are stored relative to the earliest one, and 0 means none. */
function* writeTimedHash(w: ByteWriter, items: Items, deadlines: Items, large: boolean): Work<void> {
  const first = firstDue(deadlines);
  w.u8(RDB.timedFields);
  writeTime(w, first);
  writeLength(w, items.size);
  const write = ({ field, data }: Item) => {
    const deadline = deadlineOfField(deadlines, field);
    writeLength(w, deadline === 0 ? 0 : deadline - first + 1);
    writeString(w, nameIn(field));
    writeString(w, data);
  };
  if (large) yield* items.each(write);
  else inOrderOfArrival(items).forEach(write);
}

// ---------------------------------------------------------------------- reading

/** The value of a verified payload; null if it is damaged, or has an unknown type or encoding. */
export function* readValue(payload: Buffer, place: RestoreTarget): Work<RestoredValue | null> {
  const r = payloadReaderOf(payload, place.maxBytes);
  try {
    const value = yield* readTyped(r, kindOf(r.u8(), versionOf(payload)), place);
    return r.done ? value : null;
  } catch (error) {
    if (error instanceof TruncatedError) return null;
    throw error;
  }
}

function* readTyped(r: ByteReader, kind: number, place: RestoreTarget): Work<RestoredValue> {
  if (kind === RDB.string) return { value: readString(r) };
  if (kind === OF_MODULE) return yield* readModuleValue(r, place);
  if (STREAMS.includes(kind)) return { ...collectionValue(STREAM, []), ...readStream(r, STREAMS.indexOf(kind)) };
  if (hasFieldDeadlines(kind)) return yield* timedHashOf(timedFields(r, kind));
  if (kind === COMPACT.packed || kind === COMPACT.plain) return yield* hashOf(namesAndValues(readCompactHash(r, kind)));
  const contents = openCollection(r, kind);
  if (contents.type === LIST) return yield* listOf(contents, place);
  if (contents.type === ZSET) return yield* sortedSetOf(contents);
  return yield* contents.type === SET ? setOf(contents) : hashOf(contents);
}

/** A reader for the pieces of a list, the members of a set or sorted set, or the names and values of a hash in turn. */
export type Contents =
  | ({ type: typeof LIST } & Reader<string[]>)
  | ({ type: typeof SET | typeof HASH } & Reader<string>)
  | ({ type: typeof ZSET } & Reader<ScoredMember>);

/** Begins to read a list, a set, a sorted set, or a hash that has neither a template nor expiry times. */
export function openCollection(r: ByteReader, kind: number): Contents {
  const string = () => readString(r);
  switch (kind) {
    case RDB.list:
      return { type: LIST, count: readLength(r), next: () => [string()] };
    case RDB.ziplist:
      return { type: LIST, count: 1, next: () => readZiplist(string()) };
    case RDB.quicklist:
      return { type: LIST, count: readLength(r), next: () => readZiplist(string()) };
    case RDB.quicklist2:
      return { type: LIST, count: readLength(r), next: () => readListNode(r) };
    case RDB.set:
      return { type: SET, count: readLength(r), next: string };
    case RDB.setListpack:
      return { type: SET, ...oneByOne(readListpack(string())) };
    case RDB.intset:
      return { type: SET, ...oneByOne(readIntset(string())) };
    case RDB.hash:
      return { type: HASH, count: 2 * readLength(r), next: string };
    case RDB.hashZiplist:
      return { type: HASH, ...oneByOne(readZiplist(string())) };
    case RDB.hashListpack:
      return { type: HASH, ...oneByOne(readListpack(string())) };
    case RDB.scoresAsText:
      return { type: ZSET, count: readLength(r), next: () => [string(), readScoreText(r)] };
    case RDB.zset:
      return { type: ZSET, count: readLength(r), next: () => [string(), r.f64()] };
    case RDB.zsetZiplist:
      return { type: ZSET, ...oneByOne(scoredMembers(readZiplist(string()))) };
    case RDB.zsetListpack:
      return { type: ZSET, ...oneByOne(scoredMembers(readListpack(string()))) };
    default:
      throw new TruncatedError();
  }
}

function* readModuleValue(r: ByteReader, { actor, to, maxBytes }: RestoreTarget): Work<CollectionValue> {
  const { type, version } = readModuleType(r);
  if (type === BLOOM) return collectionValue(type, yield* itemsOfFilter(readFilter(r, to)));
  if (type !== DOCUMENT) throw new TruncatedError();
  const text = yield* readDocument(r, version, maxBytes);
  return collectionValue(type, itemsOf(yield* cut(text), uniqueId(actor, to), ROOT, 0));
}

/** The number of values, and a function that returns the next one. */
type Reader<T> = { count: number; next: () => T };

function oneByOne<T>(all: readonly T[]): Reader<T> {
  let i = 0;
  return { count: all.length, next: () => all[i++] };
}

function namesAndValues({ names, nextValue }: CompactHash): Reader<string> {
  let i = 0;
  return { count: 2 * names.length, next: () => (i++ % 2 === 0 ? names[i >> 1] : nextValue()) };
}

function readTime(r: ByteReader): number {
  return Number(r.buf.readBigUInt64LE(r.skip(8)));
}

const TIMED: readonly number[] = [
  RDB.timedFieldsEarly,
  RDB.timedFields,
  RDB.timedListpackEarly,
  RDB.timedListpack,
  RDB.valkeyTimedFields,
];

/** Returns true if this kind is a hash whose fields have expiry times. */
export const hasFieldDeadlines = (kind: number): boolean => TIMED.includes(kind);

/** A field of a hash. Its expiry time is in ms since 1970, or 0 for none. */
type TimedField = { name: string; value: string; deadline: number };

/** Yields the fields of a hash that has expiry times. */
export function* timedFields(r: ByteReader, kind: number): Generator<TimedField> {
  if (kind === RDB.timedListpack) readTime(r);
  if (kind === RDB.timedListpack || kind === RDB.timedListpackEarly) {
    const parts = readListpack(readString(r));
    for (let i = 0; i < parts.length; i += 3) {
      const deadline = Number(parts[i + 2]);
      if (!(deadline >= 0)) throw new TruncatedError();
      yield { name: parts[i], value: parts[i + 1], deadline };
    }
    return;
  }
  const from = kind === RDB.timedFields ? readTime(r) - 1 : 0;
  for (let n = readLength(r); n > 0; n--) {
    if (kind === RDB.valkeyTimedFields) {
      const [name, value] = [readString(r), readString(r)];
      // Valkey writes -1 for none.
      yield { name, value, deadline: Math.max(0, Number(r.buf.readBigInt64LE(r.skip(8)))) };
      continue;
    }
    const deadline = Number(readNumber(r));
    yield { name: readString(r), value: readString(r), deadline: deadline === 0 ? 0 : deadline + from };
  }
}

function readListNode(r: ByteReader): string[] {
  const how = readLength(r);
  if (how !== PLAIN && how !== PACKED) throw new TruncatedError();
  return how === PLAIN ? [readString(r)] : readListpack(readString(r));
}

type ScoredMember = readonly [name: string, score: number];

/** Reads a length and text. Special lengths stand for infinite numbers and NaN. */
function readScoreText(r: ByteReader): number {
  const n = r.u8();
  if (n >= 253) return [Number.NaN, Infinity, -Infinity][n - 253];
  return numberOf(r.rawStr(n));
}

function numberOf(text: string): number {
  if (INFINITY.test(text)) return text.startsWith('-') ? -Infinity : Infinity;
  return text === '' ? Number.NaN : Number(text);
}

function scoredMembers(parts: readonly string[]): ScoredMember[] {
  const members: ScoredMember[] = [];
  for (let i = 0; i < parts.length; i += 2) members.push([parts[i], numberOf(parts[i + 1] ?? '')]);
  return members;
}

// ---------------------------------------------------------------------- what has been read, as items

/** Larger collections have left the compact encoding, by Redis's default limits. */
const SMALL_ITEMS = 128;
const SMALL_BYTES = 64;

function collectionValue(type: number, items: CollectionValue['items'], large = false): CollectionValue {
  return { type, deadline: 0, large, items };
}

/** Reads items with names. None may occur twice. */
function* readNamedItems(
  type: number,
  count: number,
  next: () => Item,
  isSmall: IsSmall,
  most: number,
): Work<CollectionValue> {
  if (count === 0) throw new TruncatedError();
  const all = new BulkCollector(count);
  let large = count > most;
  yield* inSlices(count, (from, to) => {
    for (let i = from; i < to; i++) {
      const { field, data, num } = next();
      if (!large && !isSmall(field, data)) large = true;
      all.add({ field, data, num, aux: '' });
    }
  });
  const items = yield* all.sortInSlices();
  if (items === null) throw new TruncatedError();
  return collectionValue(type, items, large);
}

type IsSmall = (field: string, data: string) => boolean;

const isShort: IsSmall = (field, data) => nameIn(field).length <= SMALL_BYTES && data.length <= SMALL_BYTES;

function* listOf(pieces: Reader<string[]>, { actor, to: timestamp }: RestoreTarget): Work<CollectionValue> {
  const list = new ListWriter(actor, timestamp);
  yield* inSlices(pieces.count, (from, to) => {
    for (let i = from; i < to; i++) for (const element of pieces.next()) list.add(element);
  });
  const items = list.toBulk();
  if (items.count === 0) throw new TruncatedError();
  return collectionValue(LIST, items);
}

function setOf({ count, next }: Reader<string>): Work<CollectionValue> {
  const member = () => ({ field: namedField(SET_ITEMS, next()), data: '', num: 0 });
  return readNamedItems(SET, count, member, (field) => parseInt64(nameIn(field)) !== null, 4 * SMALL_ITEMS);
}

function sortedSetOf({ count, next }: Reader<ScoredMember>): Work<CollectionValue> {
  const member = () => {
    const [name, num] = next();
    if (Number.isNaN(num)) throw new TruncatedError();
    return { field: namedField(ZSET_ITEMS, name), data: '', num };
  };
  return readNamedItems(ZSET, count, member, isShort, SMALL_ITEMS);
}

function hashOf({ count: parts, next }: Reader<string>): Work<CollectionValue> {
  if (parts % 2 === 1) throw new TruncatedError();
  const count = parts / 2;
  // small ones are shown in the order of this payload
  let arrival = 0;
  const field = () => ({ field: hashField(next()), data: next(), num: count > SMALL_ITEMS ? 0 : ++arrival });
  return readNamedItems(HASH, count, field, isShort, SMALL_ITEMS);
}

function* timedHashOf(fields: Iterable<TimedField>): Work<CollectionValue> {
  const plain: string[] = [];
  const timed: Item[] = [];
  for (const { name, value, deadline } of fields) {
    if (deadline > MAX_TIMED_MS) throw new TruncatedError();
    plain.push(name, value);
    if (deadline > 0) timed.push({ field: deadlineField(hashField(name)), data: '', num: deadline });
  }
  return { ...(yield* hashOf(oneByOne(plain))), fieldDeadlines: timed };
}
