/**
 * Reads keys for the console's page. Large keys are read page by page, with HSCAN, ranges and
 * similar commands and never with HGETALL or SMEMBERS, so that other clients are not delayed.
 *
 * Keys and values are binary strings with one character per byte, both here and in the responses to the page.
 */

import { hash } from 'node:crypto';
import { pushAll } from '../../base/lists.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { LENGTHS } from '../copy/large-values.ts';
import { Refused } from './http.ts';
import type { Nodes } from './nodes.ts';
import { patternOf, SEARCH_MS } from './search.ts';

/** One step of a search examines this many items. */
export const SCAN_STEP = 1000;
/** A page of a collection has this many items. */
const PAGE_ITEMS = 100;
/** An item is truncated after this many bytes. */
const ITEM_BYTES = 8192;

export const GONE = 'the key is gone: it has expired, or somebody else has deleted or replaced it';

export interface FoundKey {
  key: string;
  type: string;
  /** The expiry time in ms since 1970, or 0 if the key does not expire. */
  deadline: number;
  /** The key's memory in bytes, or null if the user may not query it. */
  bytes: number | null;
}

/** An item of a collection. `value` holds the value of a field, or the score of a sorted set's member. */
export interface Item {
  name: string;
  value: string | null;
  /** The number of bytes that were truncated. */
  cut: number;
  /** For a truncated item, the digest of the whole value or member. */
  digest?: string;
}

export interface ItemPage {
  items: Item[];
  /** The position at which the next page begins, or '' after the last page. */
  next: string;
}

/** Returns a short name for a value, by which the page refers to a value that it has not been given whole. */
export const digestOf = (value: string) => hash('sha256', Buffer.from(value, 'latin1'));

/** Returns the type, expiry time and memory of the keys that the page shows. */
export async function aboutKeys(nodes: Nodes, db: number, keys: string[]): Promise<(FoundKey | null)[]> {
  const node = await nodes.database(db, 'facts');
  // A user may see the names of keys that the user may not read. The result for such a key is null.
  return Promise.all(keys.map((key) => aboutKey(node, key).catch(() => null)));
}

export async function aboutKey(node: ToolConnection, key: string): Promise<FoundKey> {
  const [type, deadline, usage] = await Promise.all([
    node.call('TYPE', key),
    node.call('PEXPIRETIME', key),
    node.call('MEMORY', 'USAGE', key).catch(() => null),
  ]);
  return {
    key,
    type: String(type),
    deadline: Math.max(0, Number(deadline)),
    bytes: usage === null ? null : Number(usage),
  };
}

const SIZES: Record<string, string> = { string: 'STRLEN', ...LENGTHS };

/** Returns the length of a string in bytes, or the number of items of a collection. */
export async function sizeOf(node: ToolConnection, { key, type }: FoundKey): Promise<number> {
  const command = SIZES[type];
  return command === undefined ? 0 : Number(await node.call(command, key));
}

function item(name: string, value: string | null = null): Item {
  const whole = value ?? name;
  const cut = Math.max(0, whole.length - ITEM_BYTES);
  const truncation = cut === 0 ? { cut } : { cut, digest: digestOf(whole) };
  if (value === null) return { name: name.slice(0, ITEM_BYTES), value, ...truncation };
  return { name, value: value.slice(0, ITEM_BYTES), ...truncation };
}

const inPairs = (list: string[]): Item[] =>
  list.flatMap((name, i) => (i % 2 === 0 ? [item(name, String(list[i + 1]))] : []));

/**
 * Reads one page of a collection.
 * @param from '' for the first page, or the `next` of the previous page
 */
export async function pageOf(nodes: Nodes, db: number, key: string, match: string, from: string): Promise<ItemPage> {
  const node = await nodes.database(db);
  const type = String(await node.call('TYPE', key));
  if (type === 'hash' || type === 'set' || (type === 'zset' && match !== ''))
    return scanned(node, type, key, match, from);
  const start = Number(from || 0);
  const last = String(start + PAGE_ITEMS - 1);
  const following = (items: Item[]) => ({ items, next: items.length < PAGE_ITEMS ? '' : String(start + PAGE_ITEMS) });
  if (type === 'zset')
    return following(inPairs((await node.call('ZRANGE', key, String(start), last, 'WITHSCORES')) as string[]));
  if (type === 'list') {
    const values = (await node.call('LRANGE', key, String(start), last)) as string[];
    return following(values.map((value, i) => item(String(start + i), value)));
  }
  if (type === 'stream') return entries(node, key, from);
  if (type === 'none') throw new Refused(GONE);
  throw new Refused(`a ${type} has no pages`);
}

const SCANS: Record<string, string> = { hash: 'HSCAN', set: 'SSCAN', zset: 'ZSCAN' };

async function scanned(
  node: ToolConnection,
  type: string,
  key: string,
  match: string,
  from: string,
): Promise<ItemPage> {
  const until = Date.now() + SEARCH_MS;
  // If the user has typed an item's full name, that item is shown at once.
  const items = from === '' && match !== '' ? await exactly(node, type, key, match) : [];
  const first = items[0]?.name;
  let cursor = from || '0';
  const count = String(match === '' ? PAGE_ITEMS : SCAN_STEP);
  do {
    const [next, found] = (await node.call(SCANS[type], key, cursor, 'MATCH', patternOf(match), 'COUNT', count)) as [
      string,
      string[],
    ];
    const those = type === 'set' ? found.map((member) => item(member)) : inPairs(found);
    pushAll(
      items,
      those.filter((i) => i.name !== first),
    );
    cursor = next;
  } while (cursor !== '0' && items.length < PAGE_ITEMS && Date.now() < until);
  return { items, next: cursor === '0' ? '' : cursor };
}

const READS: Record<string, string> = { hash: 'HGET', set: 'SISMEMBER', zset: 'ZSCORE' };

async function exactly(node: ToolConnection, type: string, key: string, name: string): Promise<Item[]> {
  const found = await node.call(READS[type], key, name);
  if (type === 'set') return found === 1 ? [item(name)] : [];
  return found === null ? [] : [item(name, String(found))];
}

/** Reads a page of a stream's entries, the latest first. */
async function entries(node: ToolConnection, key: string, from: string): Promise<ItemPage> {
  const count = String(PAGE_ITEMS);
  const list = (await node.call('XREVRANGE', key, from === '' ? '+' : `(${from}`, '-', 'COUNT', count)) as [
    string,
    Reply[],
  ][];
  const items = list.map(([id, fields]) => item(id, lines(fields as string[])));
  return { items, next: list.length < PAGE_ITEMS ? '' : list[list.length - 1][0] };
}

const lines = (fields: string[]) =>
  fields.flatMap((name, i) => (i % 2 === 0 ? [`${name}: ${fields[i + 1]}`] : [])).join('\n');
