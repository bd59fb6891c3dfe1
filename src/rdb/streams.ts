/**
 * Streams in Redis's dump format: the entries (`stream-nodes`), then ids, counts, groups and producers.
 * That format has one id for a group's progress, so a group with late entries (`stream-groups`) gets the id before the
 * first of them. A *trailer* behind the value then has each group's real id and the ranks of its late entries. The
 * `RESTORE` of Redis would ignore the trailer, so such a dump has a version of its own. A snapshot has no trailers.
 */

import { type ByteReader, type ByteWriter, TruncatedError } from '../base/bytes.ts';
import { pushAll } from '../base/lists.ts';
import { Context } from '../causality/context.ts';
import {
  FIRST_ID,
  firstRank,
  idIn,
  LAST_ID_FIELD,
  MAX_DELETED_FIELD,
  MAX_U64,
  makeId,
  msOf,
  REMOVED_COUNT_FIELD,
  type StreamId,
  seqOf,
} from '../crdt/collections/stream.ts';
import {
  consumerField,
  decodeDelivery,
  EntryCounts,
  eachInRanks,
  encodeActivity,
  encodeDelivery,
  encodePositions,
  extentOf,
  groupField,
  isReleased,
  pendingField,
  pendingId,
  pendingRanks,
  positionAt,
  releaseTime,
  type StreamExtent,
  shownCount,
  storedCount,
  UNKNOWN_READ_COUNT,
} from '../crdt/collections/stream-groups.ts';
import { type Group, indexOfStream } from '../crdt/collections/stream-index.ts';
import {
  allMessages,
  countsItem,
  countsOf,
  HIGHEST_LIMITS,
  idOfMessage,
  itemsOfMessage,
  limitsItem,
  limitsOf,
  type Message,
  type MessageCounts,
  type MessageLimits,
  USUAL_LIMITS,
} from '../crdt/collections/stream-producers.ts';
import type { Items } from '../crdt/core/items.ts';
import type { CollectionValue } from '../store/write/collections.ts';
import { readLength, readNumber, readString, writeLength, writeString } from './encoding.ts';
import { ID_BYTES, nodesOf, numbersIn, rawId, streamEntries, writeNode } from './stream-nodes.ts';

/** The first edition that contains each fact. */
const COUNTS_ADDED = 1;
const TELLS_ACTIVITY = 2;
const HAS_PRODUCERS = 3;
const HAS_RELEASED = 4;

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

export interface PendingFacts {
  id: StreamId;
  at: number;
  count: number;
}

export interface ConsumerFacts {
  name: string;
  /** When the consumer last tried to read, and when it last received an entry, in ms since 1970. */
  seen: number;
  active: number;
  pending: PendingFacts[];
}

export interface GroupFacts {
  name: string;
  last: StreamId;
  /** How many entries it has read; null in the format of Redis 5. */
  read: number | null;
  consumers: ConsumerFacts[];
  /** What consumers have given back, in that order. */
  released: PendingFacts[];
  /** True if `XINFO` has shown late entries, so that `last` is the id before the first of them. */
  isRewound?: boolean;
}

export interface ProducerFacts {
  limits: MessageLimits;
  counts: MessageCounts;
  messages: Message[];
}

/** What follows a stream's entries. */
export interface StreamEnd extends Omit<StreamExtent, 'added'> {
  /** The number of entries that were ever added. */
  added: bigint;
  groups: GroupFacts[];
  /** Null if it has had none, and has no limits of its own. */
  producers: ProducerFacts | null;
}

export const EMPTY_STREAM: StreamEnd = {
  length: 0,
  last: FIRST_ID,
  first: FIRST_ID,
  deleted: FIRST_ID,
  added: 0n,
  groups: [],
  producers: null,
};

// ---------------------------------------------------------------------- writing

/** A stream with idempotent producers is written as by Redis 8.8, any other as by 7.0. */
export function hasProducers(items: Items): boolean {
  return limitsOf(items) !== null;
}

export function hasLateEntries(items: Items): boolean {
  const groups = indexOfStream(items).all();
  return groups.some((group) => group.safeLastId() !== group.last);
}

export function writeStream(w: ByteWriter, items: Items): void {
  const moved = new Map<StreamId, StreamId>();
  const newId = (id: StreamId) => moved.get(id) ?? id;
  const nodes = nodesOf((add) => items.walk(firstRank(items), 1, add), moved);
  writeLength(w, nodes.length);
  for (const node of nodes) writeNode(w, node);
  const extent = extentOf(items);
  const top = nodes.at(-1)?.entries.at(-1)?.id ?? FIRST_ID;
  if (top > extent.last) extent.last = top;
  const groups = indexOfStream(items).all();
  writeStreamEnd(w, {
    ...extent,
    added: BigInt(extent.added),
    groups: groups.map((group) => factsOf(items, group, newId)),
    producers: producersOf(items),
  });
  if (!hasLateEntries(items)) return;
  for (const group of groups) {
    const late = group.lateEntries(Infinity);
    writeId(w, newId(group.last));
    writeLength(w, late.length);
    for (const { field } of late) writeLength(w, items.rank(field) - firstRank(items));
  }
}

export function writeStreamEnd(
  w: ByteWriter,
  { length, last, first, deleted, added, groups, producers }: StreamEnd,
): void {
  writeLength(w, length);
  for (const id of [last, first, deleted]) writeId(w, id);
  writeLength(w, added);
  writeLength(w, groups.length);
  for (const group of groups) writeGroup(w, group, producers !== null);
  if (producers !== null) writeProducers(w, producers);
}

function producersOf(items: Items): ProducerFacts | null {
  const limits = limitsOf(items);
  if (limits === null) return null;
  const messages = allMessages(items).filter(({ producer, name, id }) => idOfMessage(items, producer, name) === id);
  return { limits, counts: countsOf(items), messages };
}

function writeProducers(w: ByteWriter, { limits, counts, messages }: ProducerFacts): void {
  const byProducer = Map.groupBy(messages, ({ producer }) => producer);
  for (const n of [limits.seconds, limits.most, byProducer.size]) writeLength(w, n);
  for (const [producer, all] of byProducer) {
    const latest = all.slice(-limits.most);
    writeString(w, producer);
    writeLength(w, latest.length);
    for (const { name, id } of latest) {
      writeString(w, name);
      writeId(w, id);
    }
  }
  writeLength(w, counts.added);
  writeLength(w, counts.duplicates);
}

function factsOf(items: Items, group: Group, newId: (id: StreamId) => StreamId): GroupFacts {
  const consumers = new Map<string, ConsumerFacts>();
  for (const { name, seen, active } of group.consumers()) consumers.set(name, { name, seen, active, pending: [] });
  const released: PendingFacts[] = [];
  eachInRanks(items, pendingRanks(items, group.name), (item) => {
    const { consumer, count } = decodeDelivery(item.data);
    const list = isReleased(item) ? released : consumers.get(consumer)!.pending;
    list.push({ id: newId(pendingId(item.field)), at: item.num, count });
  });
  released.sort((a, b) => a.at - b.at);
  const last = group.safeLastId();
  const read = last === group.last ? group.entriesRead : UNKNOWN_READ_COUNT;
  return { name: group.name, last: newId(last), read, consumers: [...consumers.values()], released };
}

/** Before Redis 8.8 every pending entry needs a consumer. Released ones get the one without a name. */
export function withReleased({ consumers, released }: GroupFacts): ConsumerFacts[] {
  if (released.length === 0) return consumers;
  const nameless = consumers.find(({ name }) => name === '') ?? { name: '', seen: 0, active: 0, pending: [] };
  return [{ ...nameless, pending: [...nameless.pending, ...released] }, ...consumers.filter((c) => c !== nameless)];
}

function writeGroup(w: ByteWriter, group: GroupFacts, isLatest: boolean): void {
  const { name, last, read, released } = group;
  const writeIds = (pending: readonly PendingFacts[]) => {
    writeLength(w, pending.length);
    for (const { id } of pending) w.rawStr(rawId(id));
  };
  writeString(w, name);
  writeId(w, last);
  writeLength(w, read === null || read === UNKNOWN_READ_COUNT ? MAX_U64 : read);
  const all = withReleased(group)
    .flatMap(({ pending }) => pending)
    .sort((a, b) => (a.id < b.id ? -1 : 1));
  writeLength(w, all.length);
  for (const { id, at, count } of all) {
    w.rawStr(rawId(id));
    writeTime(w, Math.max(0, at));
    writeLength(w, shownCount(count));
  }
  const consumers = isLatest ? group.consumers : withReleased(group);
  writeLength(w, consumers.length);
  for (const { name, seen, active, pending } of consumers) {
    writeString(w, name);
    writeTime(w, seen);
    if (isLatest) writeTime(w, active);
    writeIds(pending);
  }
  if (isLatest) writeIds(released);
}

// ---------------------------------------------------------------------- reading

/** @param edition 0 for Redis 5, 1 for 7.0, 2 for 7.2, 3 for 8.6, 4 for 8.8 */
export function readStream(r: ByteReader, edition: number): Pick<CollectionValue, 'items' | 'progress' | 'groups'> {
  const items = [...streamEntries(r)];
  const { length, last, deleted, added, groups, producers } = readStreamEnd(r, edition);
  const [first, top] =
    items.length === 0 ? [FIRST_ID, FIRST_ID] : [items[0], items.at(-1)!].map(({ field }) => idIn(field));
  if (length !== items.length || last < top) throw new TruncatedError();
  const trailer = readTrailer(r, groups, (rank) => items[rank]?.field);
  // older releases do not store how much their groups have read
  const guess = new EntryCounts({ length, added: length, first, last, deleted: FIRST_ID });
  items.push({ field: LAST_ID_FIELD, data: last, num: 0 });
  if (deleted !== FIRST_ID) items.push({ field: MAX_DELETED_FIELD, data: deleted, num: 0 });
  if (added > length) items.push({ field: REMOVED_COUNT_FIELD, data: String(added - BigInt(length)), num: 0 });
  for (const { name: group, consumers, released } of groups) {
    const addPending = (consumer: string, { id, count }: PendingFacts, num: number) =>
      items.push({ field: pendingField(group, id), data: encodeDelivery({ consumer, count }), num });
    for (const { name, seen, active, pending } of consumers) {
      items.push({ field: consumerField(group, name), data: encodeActivity(seen, active), num: seen });
      for (const one of pending) addPending(name, one, one.at);
    }
    for (const [turn, one] of released.entries()) addPending('', one, releaseTime(turn));
  }
  if (producers !== null) {
    items.push(limitsItem(producers.limits), countsItem(producers.counts));
    for (const message of producers.messages) pushAll(items, itemsOfMessage(message));
  }
  const progress = (actor: number, to: number) =>
    groups.map(({ name, last: position, read }) => ({
      field: groupField(name, actor),
      data: encodePositions([positionAt(position, Context.of(actor, to - 1, to), last)]),
      num: read ?? guess.addedUpTo(position),
    }));
  return { items, progress, groups: trailer };
}

/** Reads the trailer, if there is one. `fieldAt` returns the field of the entry with a rank. */
export function readTrailer(r: ByteReader, groups: GroupFacts[], fieldAt: (rank: number) => string | undefined) {
  return (r.done ? [] : groups).map(({ name }) => {
    const last = readId(r);
    const late = Array.from({ length: readLength(r) }, () => fieldAt(Number(readNumber(r))));
    if (!late.every((field) => field !== undefined)) throw new TruncatedError();
    return { name, last, late };
  });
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
  if (edition >= HAS_PRODUCERS) end.producers = readProducers(r);
  return end;
}

function expectDistinct(all: readonly { name: string }[]): void {
  if (new Set(all.map(({ name }) => name)).size < all.length) throw new TruncatedError();
}

export function readProducers(r: ByteReader): ProducerFacts | null {
  const number = () => Number(readNumber(r));
  const limits = { seconds: number(), most: number() };
  const names = ['seconds', 'most'] as const;
  if (names.some((name) => limits[name] < 1 || limits[name] > HIGHEST_LIMITS[name])) throw new TruncatedError();
  const messages: Message[] = [];
  for (let producers = number(); producers > 0; producers--) {
    const producer = readString(r);
    for (let n = number(); n > 0; n--) messages.push({ producer, name: readString(r), id: readId(r) });
  }
  expectDistinct(messages.map((message) => ({ name: itemsOfMessage(message)[0].field })));
  return unlessUnused({ limits, counts: { added: number(), duplicates: number() }, messages });
}

export function unlessUnused(producers: ProducerFacts): ProducerFacts | null {
  const { limits, counts, messages } = producers;
  const areUsual = limits.seconds === USUAL_LIMITS.seconds && limits.most === USUAL_LIMITS.most;
  return areUsual && counts.added + messages.length === 0 ? null : producers;
}

function readGroup(r: ByteReader, edition: number): GroupFacts {
  const name = readString(r);
  const last = readId(r);
  const counted = edition >= COUNTS_ADDED ? readNumber(r) : null;
  const read = counted === null ? null : counted === MAX_U64 ? UNKNOWN_READ_COUNT : Number(counted);
  const deliveries = new Map<string, { at: number; count: number }>();
  for (let n = readLength(r); n > 0; n--) {
    const id = r.rawStr(ID_BYTES);
    deliveries.set(id, { at: readTime(r), count: storedCount(readNumber(r)) });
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
  const isFallback = ({ name, seen, pending }: ConsumerFacts) =>
    name === '' && seen === 0 && pending.every(({ at }) => at === 0);
  const released = [...(consumers.find(isFallback)?.pending ?? []), ...(edition >= HAS_RELEASED ? readPending() : [])];
  if (deliveries.size > 0) throw new TruncatedError();
  return { name, last, read, consumers: consumers.filter((consumer) => !isFallback(consumer)), released };
}
