/**
 * What a stream remembers of idempotent producers: which entry each of their latest messages has become.
 *
 * A message is two items, one to find it by its name and one in the order of ids. They are written in the same event as
 * the entry, so every replica that has the entry knows its message. A message counts from the time in its id, and is
 * not found once that is too long ago. Nodes of 0.4.0 keep these items and don't look at them.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Item, Items } from '../core/items.ts';
import { STREAM_ITEMS } from '../core/kinds.ts';
import type { StreamId } from './stream.ts';

const LIMITS_FIELD = `${STREAM_ITEMS}\x05`;
const COUNTS_FIELD = `${STREAM_ITEMS}\x06`;
const BY_NAME = `${STREAM_ITEMS}\x07`;
const BY_ID = `${STREAM_ITEMS}\x08`;
const END = `${STREAM_ITEMS}\x09`;

/** For how long a stream remembers messages, and how many of each producer. */
export interface MessageLimits {
  seconds: number;
  most: number;
}

/** Redis's defaults, and the highest limits that it takes. */
export const USUAL_LIMITS: MessageLimits = { seconds: 100, most: 100 };
export const HIGHEST_LIMITS: MessageLimits = { seconds: 86_400, most: 10_000 };

/** For `XINFO`. Of two sides' counts the later stay. */
export interface MessageCounts {
  added: number;
  duplicates: number;
}

export interface Message {
  producer: string;
  name: string;
  id: StreamId;
}

const scratch = new ByteWriter(256);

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

/** The entry that a message has become, however long ago; null if there is none. */
export function idOfMessage(items: Items | null, producer: string, name: string): StreamId | null {
  return items?.get(fieldOf(BY_NAME, producer, name))?.data ?? null;
}

/** The ranks of one producer's messages from an id on, the oldest first, or those of all producers. */
export function messageRanks(items: Items, producer?: string, since: StreamId = ''): [from: number, to: number] {
  if (producer === undefined) return [items.rank(BY_ID), items.rank(END)];
  return [items.rank(fieldOf(BY_ID, producer, since)), items.rank(fieldOf(BY_ID, producer, '\xff'))];
}

export function messageAt(items: Items, rank: number): Message {
  const { field, data: id } = items.at(rank)!;
  const r = ByteReader.latin1(field);
  r.skip(BY_ID.length);
  const producer = r.str();
  return { producer, id, name: field.slice(r.pos + id.length) };
}

export function allMessages(items: Items): Message[] {
  const [from, to] = messageRanks(items);
  return Array.from({ length: to - from }, (_, i) => messageAt(items, from + i));
}

export function limitsItem({ seconds, most }: MessageLimits): Item {
  return { field: LIMITS_FIELD, data: String(most), num: seconds };
}

/** Null until the stream has had a message, or has been given limits. */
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
