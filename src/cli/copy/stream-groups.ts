/**
 * Reads the consumer groups of a stream, and makes the commands that turn one state of them into another. Those
 * commands never touch the stream's entries, nor anything that is the same in both states.
 */

import { idText, makeId, type StreamId } from '../../crdt/collections/stream.ts';
import { shownCount, storedCount, UNKNOWN_READ_COUNT } from '../../crdt/collections/stream-groups.ts';
import { type ConsumerFacts, type GroupFacts, type PendingFacts, withReleased } from '../../rdb/streams.ts';
import type { Call, Reply } from '../client/connection.ts';
import { listOf } from '../client/node-options.ts';

const PAGE_ENTRIES = 2000;
/** A time of delivery is computed from an idle time, so two readings of it may differ by this many ms. */
const JITTER_MS = 1000;

export function idOf(text: Reply): StreamId {
  const [ms, seq] = String(text).split('-');
  return makeId(BigInt(ms), BigInt(seq));
}

/**
 * Yields a group's pending entries in pages, each as its id, its consumer, its idle time and its count of deliveries.
 */
export async function* pendingPages(call: Call, key: string, group: string): AsyncGenerator<Reply[][]> {
  for (let from = '-'; ;) {
    const page = (await call('XPENDING', key, group, from, '+', String(PAGE_ENTRIES))) as Reply[][];
    yield page;
    if (page.length < PAGE_ENTRIES) return;
    from = `(${page.at(-1)![0]}`;
  }
}

/** Returns false if a pending entry's message has been deleted or trimmed. `XCLAIM` would remove such an entry. */
export async function hasMessage(call: Call, key: string, id: string): Promise<boolean> {
  return ((await call('XRANGE', key, id, id)) as Reply[]).length > 0;
}

/** Reads the groups with several commands, so the result may mix two moments. Rejects if the key is no stream. */
export async function readGroups(call: Call, key: string): Promise<GroupFacts[]> {
  const groups: GroupFacts[] = [];
  for (const group of listOf(await call('XINFO', 'GROUPS', key))) {
    const name = String(group['name']);
    const isRewound = 'rewound-id' in group;
    const last = idOf(group['rewound-id'] ?? group['last-delivered-id']);
    const read = isRewound ? UNKNOWN_READ_COUNT : Number(group['entries-read'] ?? UNKNOWN_READ_COUNT);
    groups.push({ name, last, read, isRewound, ...(await consumersOf(call, key, name)) });
  }
  return groups;
}

async function consumersOf(
  call: Call,
  key: string,
  group: string,
): Promise<Pick<GroupFacts, 'consumers' | 'released'>> {
  const released: PendingFacts[] = [];
  const all = new Map<string, ConsumerFacts>();
  const named = (name: string, idle: number) => {
    return all.getOrInsertComputed(name, () => ({
      name,
      seen: Date.now() - idle,
      active: Date.now() - idle,
      pending: [],
    }));
  };
  for (const { name, idle } of listOf(await call('XINFO', 'CONSUMERS', key, group))) named(String(name), Number(idle));
  for await (const page of pendingPages(call, key, group))
    for (const [id, name, idle, given] of page) {
      const count = storedCount(BigInt(Number(given)));
      if (Number(idle) < 0) released.push({ id: idOf(id), at: 0, count });
      else named(String(name), 0).pending.push({ id: idOf(id), at: Date.now() - Number(idle), count });
    }
  return { consumers: [...all.values()], released };
}

/** Returns true for the errors that mean that a stream or group is gone, or is there already. */
export const isAboutMissingGroup = (why: string): boolean =>
  /^(NOGROUP|BUSYGROUP|WRONGTYPE)|no such key|requires the key to exist/.test(why);

/** A pending entry with its consumer, which is null if the entry was released with `XNACK`. */
type Delivery = PendingFacts & { consumer: string | null };

export function deliveriesOf({ consumers, released }: GroupFacts): Map<StreamId, Delivery> {
  const all = new Map<StreamId, Delivery>();
  for (const { name, pending } of consumers) for (const one of pending) all.set(one.id, { ...one, consumer: name });
  for (const one of released) all.set(one.id, { ...one, consumer: null });
  return all;
}

export function setPosition(key: string, { name, last, read }: GroupFacts): string[] {
  const isCounted = read !== null && read !== UNKNOWN_READ_COUNT;
  return ['XGROUP', 'SETID', key, name, idText(last), ...(isCounted ? ['ENTRIESREAD', String(read)] : [])];
}

/**
 * Yields the commands that change a stream's groups from `before` to `after`.
 * @param canRelease true if the server has `XNACK`
 */
export function* groupChanges(
  key: string,
  before: readonly GroupFacts[],
  after: readonly GroupFacts[],
  canRelease: boolean,
): Generator<string[]> {
  const fitted = (group: GroupFacts) =>
    canRelease ? group : { ...group, consumers: withReleased(group), released: [] };
  const left = new Map(before.map((group) => [group.name, group]));
  for (const group of after) {
    const { name, last, read } = group;
    const old = left.get(name) ?? { name, last, read: null, consumers: [], released: [] };
    if (!left.delete(name)) yield ['XGROUP', 'CREATE', key, name, idText(last)];
    yield* consumerChanges(key, fitted(old), fitted(group));
    const isRecounted = read !== null && read !== UNKNOWN_READ_COUNT && read !== old.read;
    if (last !== old.last || isRecounted) yield setPosition(key, group);
  }
  for (const name of left.keys()) yield ['XGROUP', 'DESTROY', key, name];
}

function* consumerChanges(key: string, before: GroupFacts, after: GroupFacts): Generator<string[]> {
  const group = after.name;
  const consumers = new Set(before.consumers.map(({ name }) => name));
  for (const { name } of after.consumers)
    if (!consumers.delete(name)) yield ['XGROUP', 'CREATECONSUMER', key, group, name];
  const deliveries = deliveriesOf(before);
  for (const { id, consumer, at, count } of deliveriesOf(after).values()) {
    const old = deliveries.get(id);
    deliveries.delete(id);
    if (old?.consumer === consumer && old.count === count && (consumer === null || at - old.at < JITTER_MS)) continue;
    // Only a new delivery is forced, because a program may have acknowledged an old one at the target.
    const how = ['RETRYCOUNT', String(shownCount(count)), ...(old === undefined ? ['FORCE'] : [])];
    if (consumer === null) yield ['XNACK', key, group, 'FAIL', 'IDS', '1', idText(id), ...how];
    else yield ['XCLAIM', key, group, consumer, '0', idText(id), 'TIME', String(at), ...how, 'JUSTID'];
  }
  for (const id of deliveries.keys()) yield ['XACK', key, group, idText(id)];
  for (const name of consumers) yield ['XGROUP', 'DELCONSUMER', key, group, name];
}
