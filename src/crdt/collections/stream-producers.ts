/**
 * The deduplication state for idempotent stream producers (`XADD ... IDMP`). It maps each producer's recent messages to
 * the ids of the entries that they created.
 *
 * Each message is stored as two items: one for lookup by the message's name (its idempotency id), and one sorted by
 * entry id. Both are written in the same event as the entry, so every replica that has the entry also knows the
 * message. A message's age is measured from the time in its entry id, and a message that is too old no longer counts as
 * a duplicate.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { FieldSet } from '../btree/field-set.ts';
import type { Item, Items } from '../core/items.ts';
import { STREAM_ITEMS } from '../core/kinds.ts';
import { idIn, type StreamId } from './stream.ts';

const LIMITS_FIELD = `${STREAM_ITEMS}\x05`;
const COUNTS_FIELD = `${STREAM_ITEMS}\x06`;
const BY_NAME = `${STREAM_ITEMS}\x07`;
const BY_ID = `${STREAM_ITEMS}\x08`;
const END = `${STREAM_ITEMS}\x09`;

/** The deduplication window: for how many seconds a stream remembers messages, and how many per producer. */
export interface MessageLimits {
  seconds: number;
  most: number;
}

/** Redis's default deduplication limits. `HIGHEST_LIMITS` holds the maximum values that Redis accepts. */
export const USUAL_LIMITS: MessageLimits = { seconds: 100, most: 100 };
export const HIGHEST_LIMITS: MessageLimits = { seconds: 86_400, most: 10_000 };

/** The statistics of idempotent messages that `XINFO` reports. Concurrent updates are not summed: the last wins. */
export interface MessageCounts {
  added: number;
  duplicates: number;
}

export interface Message {
  producer: string;
  name: string;
  id: StreamId;
}

const scratch = ByteWriter.scratch(256);

function fieldOf(kind: string, producer: string, rest: string): string {
  scratch.reset();
  scratch.varint(producer.length);
  return kind + scratch.latin1() + producer + rest;
}

export function itemsOfMessage({ producer, name, id }: Message): [byName: Item, byId: Item] {
  return [
    { field: fieldOf(BY_NAME, producer, name), data: id, num: 0 },
    { field: fieldOf(BY_ID, producer, id + name), data: id, num: 0 },
  ];
}

/** Returns the id of the entry that a producer's message created, regardless of its age; null if it is unknown. */
export function idOfMessage(items: Items | null, producer: string, name: string): StreamId | null {
  return items?.get(fieldOf(BY_NAME, producer, name))?.data ?? null;
}

/**
 * Returns the rank range [from, to) of one producer's messages, oldest first. Without `producer`, returns the range
 * of all messages of all producers.
 */
export function messageRanks(items: Items, producer?: string): [from: number, to: number] {
  if (producer === undefined) return [items.rank(BY_ID), items.rank(END)];
  return [items.rank(fieldOf(BY_ID, producer, '')), items.rank(fieldOf(BY_ID, producer, '\xff'))];
}

/** Returns true for the field of the item that lists a message by its entry's id. */
export function isMessage(field: string): boolean {
  return field.startsWith(BY_ID);
}

/** Returns the rank range [from, to) of both items of all messages. */
export function ranksOfAllMessages(items: Items): [from: number, to: number] {
  return [items.rank(BY_NAME), items.rank(END)];
}

export function messageAt(items: Items, rank: number): Message {
  return messageIn(items.at(rank)!);
}

function messageIn({ field, data: id }: Item): Message {
  const r = ByteReader.latin1(field);
  r.skip(BY_ID.length);
  const producer = r.str();
  return { producer, id, name: field.slice(r.pos + id.length) };
}

export function allMessages(items: Items): Message[] {
  const [from, to] = messageRanks(items);
  return Array.from({ length: to - from }, (_, i) => messageAt(items, from + i));
}

/** The estimated memory in bytes of a producer's count in `LiveMessages`, without the producer's name. */
const PRODUCER_BYTES = 70;

/**
 * Counts the messages that are not too old, and their producers. It is kept up to date with each change and with the
 * passing time, so that `XINFO STREAM` need not visit every producer.
 */
export class LiveMessages {
  /** Messages whose entries have a lower id are not counted. */
  oldest: StreamId;
  /** Holds the entry's id and then the item's field, for each counted message. */
  private readonly byId = new FieldSet();
  private readonly counts = new Map<string, number>();
  private countBytes = 0;

  constructor(items: Items, oldest: StreamId) {
    this.oldest = oldest;
    for (let [rank, end] = messageRanks(items); rank < end; rank++) this.change(null, items.at(rank));
  }

  get messageCount(): number {
    return this.byId.size;
  }

  get producerCount(): number {
    return this.counts.size;
  }

  get bytes(): number {
    return this.byId.bytes + this.countBytes;
  }

  advanceTo(oldest: StreamId): void {
    for (let first = this.byId.fieldAt(0); first !== null && first < oldest; first = this.byId.fieldAt(0)) {
      const id = idIn(STREAM_ITEMS + first);
      this.change({ field: first.slice(id.length), data: id, num: 0 }, null);
    }
    this.oldest = oldest;
  }

  change(before: Item | null, after: Item | null): void {
    const item = (before ?? after)!;
    if ((before !== null && after !== null) || item.data < this.oldest) return;
    if (after === null) this.byId.delete(item.data + item.field);
    else this.byId.put(item.data + item.field);
    const { producer } = messageIn(item);
    const { size } = this.counts;
    const count = (this.counts.get(producer) ?? 0) + (after === null ? -1 : 1);
    if (count > 0) this.counts.set(producer, count);
    else this.counts.delete(producer);
    this.countBytes += (this.counts.size - size) * (PRODUCER_BYTES + producer.length);
  }
}

export function limitsItem({ seconds, most }: MessageLimits): Item {
  return { field: LIMITS_FIELD, data: String(most), num: seconds };
}

/** Returns the stream's deduplication limits; null until they are configured or an idempotent message is added. */
export function limitsOf(items: Items | null): MessageLimits | null {
  const item = items?.get(LIMITS_FIELD) ?? null;
  return item === null ? null : { seconds: item.num, most: Number(item.data) };
}

export function countsItem({ added, duplicates }: MessageCounts): Item {
  return { field: COUNTS_FIELD, data: String(duplicates), num: added };
}

export function countsOf(items: Items | null): MessageCounts {
  const item = items?.get(COUNTS_FIELD);
  return { added: item?.num ?? 0, duplicates: Number(item?.data ?? 0) };
}
