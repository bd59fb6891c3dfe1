/**
 * Defines, for each data type, what `gramme recover` and `gramme restore` need: how to print an item, how to read the
 * cluster's version of the item, and which command adds the item without replacing anything. A string is added as a
 * sibling.
 */

import { formatDouble, parseDouble } from '../../base/double.ts';
import { hash52 } from '../../base/hash.ts';
import { decodeParts, idIn, idText } from '../../crdt/collections/stream.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import type { Item } from '../../crdt/core/items.ts';
import { BLOOM, DOCUMENT, HASH, LIST, SET, STREAM, ZSET } from '../../crdt/core/kinds.ts';
import type { Call, Reply } from '../client/connection.ts';
import { listOf, pairs } from '../client/node-options.ts';
import { rankedPages } from '../copy/large-values.ts';
import { PageSize } from '../copy/page-size.ts';
import { idOf } from '../copy/stream-groups.ts';

/**
 * What the cluster has in the place of a salvaged value: the same value; nothing; another value, with room for both
 * (`beside`); or another value that leaves no room, such as a list that has changed (`instead`).
 */
export type Comparison = 'same' | 'nothing' | 'beside' | 'instead';

export type Described = Record<string, string | number | string[]>;

interface ItemKind {
  /** Returns the item's fields for printing. Their strings have one character per byte. */
  describe(item: Item): Described;
  /**
   * Reads what is needed of the cluster's collection, and returns a function that compares batches of items with it.
   * That function must be given the batches in order.
   */
  readFromCluster(ask: Call, key: string): Promise<(items: readonly Item[]) => Promise<Comparison[]>>;
  /**
   * Returns the command that adds the item.
   * @param deadline the item's own deadline, which only fields of hashes have; 0 for none
   */
  addCommand(key: string, item: Item, deadline: number): string[];
}

const namesOf = (items: readonly Item[]) => items.map(({ field }) => nameIn(field));

function compareValues(there: Reply, value: string): Comparison {
  if (there === null) return 'nothing';
  return there === value ? 'same' : 'instead';
}

/** Counts how often each element occurs in a list. The elements may be large, so the map's keys are their hashes. */
async function countElements(ask: Call, key: string): Promise<Map<number, number>> {
  const counts = new Map<number, number>();
  const size = new PageSize(Number.POSITIVE_INFINITY);
  for await (const page of rankedPages(ask, key, 'list', size))
    for (const hash of page.map(({ name }) => hash52(name))) counts.set(hash, (counts.get(hash) ?? 0) + 1);
  return counts;
}

/** Returns the command that adds a value as a sibling, without replacing anything. */
export function siblingCommand(key: string, { value, deadline }: { value: string; deadline: number }): string[] {
  return ['DSET', key, value, ...(deadline === 0 ? [] : ['PX', String(Math.max(1, deadline - Date.now()))])];
}

export const KINDS: Readonly<Record<number, ItemKind>> = {
  [HASH]: {
    describe: ({ field, data }) => ({ field: nameIn(field), value: data }),
    readFromCluster: async (ask, key) => async (items) => {
      const values = (await ask('HMGET', key, namesOf(items))) as Reply[];
      return items.map(({ data }, i) => compareValues(values[i], data));
    },
    addCommand: (key, { field, data }, deadline) =>
      deadline === 0
        ? ['HSETNX', key, nameIn(field), data]
        : ['HSETEX', key, 'FNX', 'PXAT', String(deadline), 'FIELDS', '1', nameIn(field), data],
  },

  [SET]: {
    describe: ({ field }) => ({ member: nameIn(field) }),
    readFromCluster: async (ask, key) => async (items) => {
      const are = (await ask('SMISMEMBER', key, namesOf(items))) as number[];
      return are.map((is) => (is === 1 ? 'same' : 'nothing'));
    },
    addCommand: (key, { field }) => ['SADD', key, nameIn(field)],
  },

  [ZSET]: {
    describe: ({ field, num }) => ({ member: nameIn(field), score: Number.isFinite(num) ? num : formatDouble(num) }),
    readFromCluster: async (ask, key) => async (items) => {
      const scores = (await ask('ZMSCORE', key, namesOf(items))) as Reply[];
      // The scores are formatted again, because a node with `shortest-doubles no` prints more digits.
      const texts = scores.map((score) => (score === null ? null : formatDouble(parseDouble(String(score)))));
      return items.map(({ num }, i) => compareValues(texts[i], formatDouble(num)));
    },
    addCommand: (key, { field, num }) => ['ZADD', key, 'NX', formatDouble(num), nameIn(field)],
  },

  // A JSON document or a Bloom filter is treated as a single item.
  [DOCUMENT]: {
    describe: ({ data }) => ({ value: data }),
    readFromCluster: async (ask, key) => async (items) => [compareValues(await ask('JSON.GET', key), items[0].data)],
    addCommand: (key, { data }) => ['JSON.SET', key, '$', data, 'NX'],
  },

  [BLOOM]: {
    describe: ({ data }) => ({ dump: data }),
    readFromCluster: async (ask, key) => async (items) => [compareValues(await ask('DUMP', key), items[0].data)],
    addCommand: (key, { data }) => ['RESTORE', key, '0', data],
  },

  // An element has no name and its position is unknown, so it can't be added to a list that has other elements.
  [LIST]: {
    describe: ({ data }) => ({ value: data }),
    readFromCluster: async (ask, key) => {
      const counts = await countElements(ask, key);
      return async (items) =>
        items.map(({ data }) => {
          const hash = hash52(data);
          const left = counts.get(hash) ?? 0;
          counts.set(hash, left - 1);
          return left > 0 ? 'same' : 'instead';
        });
    },
    addCommand: (key, { data }) => ['RPUSH', key, data],
  },

  // An entry can be added only while its id is above the stream's last id. The item without a field is the stream's
  // state: the dump of an empty stream or else '', the last id, and each group's name and position.
  [STREAM]: {
    describe: ({ field, data }): Described => {
      const parts = decodeParts(data);
      return field === '' ? { lastId: parts[1], groups: parts.slice(2) } : { id: idText(idIn(field)), fields: parts };
    },
    readFromCluster: async (ask, key) => {
      const last = idOf(pairs(await ask('XINFO', 'STREAM', key))['last-generated-id']);
      const compare = async ({ field, data }: Item): Promise<Comparison> => {
        const parts = decodeParts(data);
        if (field === '') {
          const names = listOf(await ask('XINFO', 'GROUPS', key)).map(({ name }) => name);
          const hasGroups = parts.slice(2).every((name, i) => i % 2 === 1 || names.includes(name));
          return hasGroups && idOf(parts[1]) <= last ? 'same' : 'instead';
        }
        const id = idIn(field);
        if (id > last) return 'nothing';
        const found = (await ask('XRANGE', key, idText(id), idText(id))) as [string, string[]][];
        return found.some(([, there]) => JSON.stringify(there) === JSON.stringify(parts)) ? 'same' : 'instead';
      };
      return (items) => Promise.all(items.map(compare));
    },
    addCommand: (key, { field, data }) =>
      field === ''
        ? ['RESTORE', key, '0', decodeParts(data)[0]]
        : ['XADD', key, idText(idIn(field)), ...decodeParts(data)],
  },
};

/** Returns true for the state of a stream that has entries, which no single command can add. */
export const isOnlyListed = (type: number, { field, data }: Item): boolean =>
  type === STREAM && field === '' && decodeParts(data)[0] === '';
