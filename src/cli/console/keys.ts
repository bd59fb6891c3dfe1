/**
 * Creates, changes and reads keys for the console's page. Large keys are read page by page, with HSCAN, ranges and
 * similar commands and never with HGETALL or SMEMBERS, so that other clients are not delayed.
 *
 * Keys and values are binary strings with one character per byte, both here and in the responses to the page.
 */

import { z } from 'zod';
import { pushAll } from '../../base/lists.ts';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { KeyReader } from '../copy/key-reader.ts';
import { LENGTHS } from '../copy/large-values.ts';
import { Refused } from './http.ts';
import { ask, forBytes, type Nodes } from './nodes.ts';
import { patternOf, SEARCH_MS } from './search.ts';

/** One step of a search examines this many items. */
const SCAN_STEP = 1000;
/** A page of a collection has this many items. */
const PAGE_ITEMS = 100;
/** An item is truncated after this many bytes. */
const ITEM_BYTES = 8192;
/** The longest TTL of a new key, in seconds. It is a hundred years. */
const MAX_TTL_SECONDS = 100 * 365 * 86_400;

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
}

export interface ItemPage {
  items: Item[];
  /** The position at which the next page begins, or '' after the last page. */
  next: string;
}

/** Returns the databases that have keys. If the user may not select databases, only database 0 is returned. */
export async function databases(nodes: Nodes): Promise<number[]> {
  return new KeyReader(await nodes.any('databases')).databases().catch(() => [0]);
}

/** Returns the type, expiry time and memory of the keys that the page shows. */
export async function aboutKeys(nodes: Nodes, db: number, keys: string[]): Promise<(FoundKey | null)[]> {
  const node = await nodes.database(db, 'facts');
  // A user may see the names of keys that the user may not read. The result for such a key is null.
  return Promise.all(keys.map((key) => aboutKey(node, key).catch(() => null)));
}

export async function aboutKey(node: ToolConnection, key: string): Promise<FoundKey> {
  const [type, deadline, usage] = await Promise.all([
    ask(node, 'TYPE', key),
    ask(node, 'PEXPIRETIME', key),
    ask(node, 'MEMORY', 'USAGE', key).catch(() => null),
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
  return command === undefined ? 0 : Number(await ask(node, command, key));
}

function item(name: string, value: string | null = null): Item {
  const whole = value ?? name;
  const cut = Math.max(0, whole.length - ITEM_BYTES);
  if (value === null) return { name: name.slice(0, ITEM_BYTES), value, cut };
  return { name, value: value.slice(0, ITEM_BYTES), cut };
}

const inPairs = (list: string[]): Item[] =>
  list.flatMap((name, i) => (i % 2 === 0 ? [item(name, String(list[i + 1]))] : []));

/**
 * Reads one page of a collection.
 * @param from '' for the first page, or the `next` of the previous page
 */
export async function pageOf(nodes: Nodes, db: number, key: string, match: string, from: string): Promise<ItemPage> {
  const node = await nodes.database(db);
  const type = String(await ask(node, 'TYPE', key));
  if (type === 'hash' || type === 'set' || (type === 'zset' && match !== ''))
    return scanned(node, type, key, match, from);
  const start = Number(from || 0);
  const last = String(start + PAGE_ITEMS - 1);
  const following = (items: Item[]) => ({ items, next: items.length < PAGE_ITEMS ? '' : String(start + PAGE_ITEMS) });
  if (type === 'zset')
    return following(inPairs((await ask(node, 'ZRANGE', key, String(start), last, 'WITHSCORES')) as string[]));
  if (type === 'list') {
    const values = (await ask(node, 'LRANGE', key, String(start), last)) as string[];
    return following(values.map((value, i) => item(String(start + i), value)));
  }
  if (type === 'stream') return entries(node, key, from);
  if (type === 'none') throw new Refused('the key is gone');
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
    const [next, found] = (await ask(node, SCANS[type], key, cursor, 'MATCH', patternOf(match), 'COUNT', count)) as [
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
  const found = await ask(node, READS[type], key, name);
  if (type === 'set') return found === 1 ? [item(name)] : [];
  return found === null ? [] : [item(name, String(found))];
}

/** Reads a page of a stream's entries, the latest first. */
async function entries(node: ToolConnection, key: string, from: string): Promise<ItemPage> {
  const count = String(PAGE_ITEMS);
  const list = (await ask(node, 'XREVRANGE', key, from === '' ? '+' : `(${from}`, '-', 'COUNT', count)) as [
    string,
    Reply[],
  ][];
  const items = list.map(([id, fields]) => item(id, lines(fields as string[])));
  return { items, next: list.length < PAGE_ITEMS ? '' : list[list.length - 1][0] };
}

const lines = (fields: string[]) =>
  fields.flatMap((name, i) => (i % 2 === 0 ? [`${name}: ${fields[i + 1]}`] : [])).join('\n');

// ---------------------------------------------------------------------- changes

/** The schema of a binary string, which has one character per byte. */
export const bytes = z.string().regex(/^[\0-\xff]*$/);
export const time = z.number().int().min(0);
const named = <T extends string>(what: T) => ({ do: z.literal(what), name: bytes });

/** A change that the page can make to a key. `old` is the value that the page showed. */
export const CHANGE = z.discriminatedUnion('do', [
  z.object({ do: z.literal('remove') }),
  z.object({ do: z.literal('expire'), deadline: time }),
  z.object({ ...named('set-field'), value: bytes, old: bytes.nullable() }),
  z.object(named('remove-field')),
  z.object(named('add-member')),
  z.object(named('remove-member')),
  z.object({ ...named('set-score'), value: bytes }),
  z.object(named('remove-scored')),
  z.object({ ...named('set-element'), value: bytes, old: bytes }),
  z.object({ do: z.literal('add-element'), value: bytes }),
  z.object(named('remove-entry')),
  z.object({ do: z.literal('set-document'), value: bytes, old: bytes }),
]);

export async function change(nodes: Nodes, db: number, key: string, what: z.infer<typeof CHANGE>): Promise<void> {
  const node = await nodes.database(db);
  const run = async (...command: string[]) => void (await ask(node, command));
  // WATCH applies to a whole connection, so no other request may share the connection.
  const replace = (read: string[], old: string | null, write: string[]) =>
    nodes.alone(nodes.entry, db, forBytes, (own) => unlessChanged(own, key, read, old, write));
  switch (what.do) {
    case 'remove':
      return run('UNLINK', key);
    case 'expire':
      return what.deadline === 0 ? run('PERSIST', key) : run('PEXPIREAT', key, String(what.deadline));
    case 'set-field': {
      const write = what.old === null ? ['HSET', key] : ['HSETEX', key, 'FXX', 'KEEPTTL', 'FIELDS', '1'];
      return replace(['HGET', key, what.name], what.old, [...write, what.name, what.value]);
    }
    case 'remove-field':
      return done(await ask(node, 'HDEL', key, what.name));
    case 'add-member':
      return run('SADD', key, what.name);
    case 'remove-member':
      return done(await ask(node, 'SREM', key, what.name));
    case 'set-score':
      return run('ZADD', key, what.value, what.name);
    case 'remove-scored':
      return done(await ask(node, 'ZREM', key, what.name));
    case 'set-element':
      return replace(['LINDEX', key, what.name], what.old, ['LSET', key, what.name, what.value]);
    case 'add-element':
      return run('RPUSH', key, what.value);
    case 'remove-entry':
      return done(await ask(node, 'XDEL', key, what.name));
    case 'set-document':
      return replace(['JSON.GET', key], what.old, ['JSON.SET', key, '$', what.value]);
  }
}

const CHANGED = 'somebody else has changed it meanwhile: read the key again';

function done(count: Reply): void {
  if (count === 0) throw new Refused(CHANGED);
}

/** Runs `write` only if the item still has the value that the page showed. */
async function unlessChanged(
  node: ToolConnection,
  key: string,
  read: string[],
  old: string | null,
  write: string[],
): Promise<void> {
  await ask(node, 'WATCH', key);
  if ((await ask(node, read)) !== old)
    throw new Refused(old === null ? 'there is a field of that name already: edit that field' : CHANGED);
  await transact(node, [write], CHANGED);
}

/**
 * Runs the commands in a transaction.
 * @param conflict the error text for the case that a watched key has changed, or the first command has done nothing
 */
async function transact(node: ToolConnection, commands: string[][], conflict: string): Promise<void> {
  for (const command of [['MULTI'], ...commands]) await ask(node, command);
  const replies = (await ask(node, 'EXEC')) as Reply[] | null;
  if (replies === null || replies[0] === 0) throw new Refused(conflict);
  const failed = replies.find((reply) => reply instanceof Error);
  if (failed !== undefined) throw new Refused(failed.message);
}

/** A key that is to be created, with its value or its first item. */
export const NEW_KEY = z.object({
  type: z.enum(['string', 'hash', 'list', 'set', 'zset', 'stream', 'json']),
  /** The name of the first field, or the score of the first member. */
  name: bytes,
  value: bytes,
  /** The key's TTL in seconds, or 0 for none. */
  seconds: z.number().int().min(0).max(MAX_TTL_SECONDS),
});
type NewKey = z.infer<typeof NEW_KEY>;

const EXISTS = 'there is a key of that name already, and it is left as it is';

export function create(nodes: Nodes, db: number, key: string, { type, name, value, seconds }: NewKey): Promise<void> {
  // WATCH applies to a whole connection, so no other request may share the connection.
  return nodes.alone(nodes.entry, db, forBytes, async (node) => {
    if (type === 'string') {
      const expiry = seconds === 0 ? [] : ['EX', String(seconds)];
      if ((await ask(node, 'SET', key, value, 'NX', expiry)) === null) throw new Refused(EXISTS);
      return;
    }
    const write = {
      hash: ['HSET', key, name, value],
      list: ['RPUSH', key, value],
      set: ['SADD', key, value],
      zset: ['ZADD', key, name, value],
      stream: ['XADD', key, '*', name, value],
      json: ['JSON.SET', key, '$', value],
    }[type];
    await ask(node, 'WATCH', key);
    if ((await ask(node, 'EXISTS', key)) !== 0) throw new Refused(EXISTS);
    await transact(node, seconds > 0 ? [write, ['EXPIRE', key, String(seconds)]] : [write], EXISTS);
  });
}
