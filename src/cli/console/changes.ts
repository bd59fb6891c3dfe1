/**
 * Creates and changes keys for the console's page. A change touches only the item that the user has edited, and only if
 * that item is still as the page showed it. So it keeps the key's TTL, and never brings back a key that is gone.
 *
 * Keys and values are binary strings with one character per byte.
 */

import { randomUUID } from 'node:crypto';
import { z } from 'zod';
import type { Reply, ToolConnection } from '../client/connection.ts';
import { Refused } from './http.ts';
import { digestOf, GONE, SCAN_STEP } from './keys.ts';
import { forBytes, type Nodes } from './nodes.ts';

/** The longest TTL that the page may set, in seconds. It is a hundred years. */
export const MAX_TTL_SECONDS = 100 * 365 * 86_400;
/** A change is tried this often while other clients write to other items of its key. */
const MAX_TRIES = 20;
/** A truncated member is searched for by this many of its first bytes. */
const SOUGHT_BYTES = 64;

export const CHANGED = 'somebody else has changed it meanwhile: read the key again';
const BUSY = 'other clients change this key too often, so it is left as it is: try again, or use Commands';

/** The schema of a binary string, which has one character per byte. */
export const bytes = z.string().regex(/^[\0-\xff]*$/);
const seconds = z.number().int().min(0).max(MAX_TTL_SECONDS);
const named = <T extends string>(what: T) => ({ do: z.literal(what), name: bytes });
const digest = z.string().optional();

/**
 * A change that the page can make to a key. `old` is the value that the page showed, or null for a new item. `digest`
 * is given if the page showed only the beginning.
 */
export const CHANGE = z.discriminatedUnion('do', [
  z.object({ do: z.literal('remove') }),
  z.object({ do: z.literal('expire'), seconds }),
  z.object({ ...named('set-field'), value: bytes, old: bytes.nullable() }),
  z.object(named('remove-field')),
  z.object({ do: z.literal('set-member'), value: bytes, old: bytes.nullable() }),
  z.object({ ...named('remove-member'), digest }),
  z.object({ ...named('set-score'), value: bytes, old: bytes.nullable() }),
  z.object(named('remove-scored')),
  z.object({ ...named('set-element'), value: bytes, old: bytes }),
  z.object({ ...named('remove-element'), old: bytes, digest }),
  z.object({ do: z.literal('add-element'), value: bytes }),
  z.object(named('remove-entry')),
  z.object({ do: z.literal('set-document'), value: bytes, old: bytes }),
]);

export async function change(nodes: Nodes, db: number, key: string, what: z.infer<typeof CHANGE>): Promise<void> {
  const node = await nodes.database(db);
  /** Runs a command that replies with 0 if what it should change is missing. */
  const run = async (whyNot: string, ...command: string[]) => {
    if ((await node.call(command)) === 0) throw new Refused(whyNot);
  };
  // WATCH applies to a whole connection, so no other request may share the connection.
  const write = (type: string, conditions: Condition[], ...commands: string[][]) =>
    nodes.alone(nodes.entry, db, forBytes, (own) =>
      writeIf(own, key, [gives(['TYPE', key], type, GONE), ...conditions], commands),
    );
  switch (what.do) {
    case 'remove':
      return void (await node.call('UNLINK', key));
    case 'expire':
      if (what.seconds > 0) return run(GONE, 'EXPIRE', key, String(what.seconds));
      return (await node.call('PERSIST', key)) === 1 ? undefined : run(GONE, 'EXISTS', key);
    case 'set-field': {
      const { name, value, old } = what;
      const set = old === null ? ['HSET', key] : ['HSETEX', key, 'KEEPTTL', 'FIELDS', '1'];
      return write('hash', [gives(['HGET', key, name], old, whyNot('field', old))], [...set, name, value]);
    }
    case 'remove-field':
      return run(CHANGED, 'HDEL', key, what.name);
    case 'set-member': {
      const { value, old } = what;
      const isNew = gives(['SISMEMBER', key, value], 0, whyNot('member', null));
      if (old === null) return write('set', [isNew], ['SADD', key, value]);
      if (old === value) return run(CHANGED, 'SISMEMBER', key, old);
      // The new member comes first, because a set loses its TTL with its last member.
      return write(
        'set',
        [gives(['SISMEMBER', key, old], 1, CHANGED), isNew],
        ['SADD', key, value],
        ['SREM', key, old],
      );
    }
    case 'remove-member':
      return run(CHANGED, 'SREM', key, what.digest ? await wholeMember(node, key, what.name, what.digest) : what.name);
    case 'set-score': {
      const { name, value, old } = what;
      return write('zset', [gives(['ZSCORE', key, name], old, whyNot('member', old))], ['ZADD', key, value, name]);
    }
    case 'remove-scored':
      return run(CHANGED, 'ZREM', key, what.name);
    case 'set-element': {
      const { name, value, old } = what;
      return write('list', [gives(['LINDEX', key, name], old, CHANGED)], ['LSET', key, name, value]);
    }
    case 'remove-element': {
      const shown = what.digest ?? digestOf(what.old);
      const holds = (element: Reply) => element !== null && digestOf(String(element)) === shown;
      // No command removes an element by its index, so the element first gets a value that no other has.
      const mark = `gramme-console:${randomUUID()}`;
      const isSame = { read: ['LINDEX', key, what.name], holds, otherwise: CHANGED };
      return write('list', [isSame], ['LSET', key, what.name, mark], ['LREM', key, '1', mark]);
    }
    case 'add-element':
      return run(GONE, 'RPUSHX', key, what.value);
    case 'remove-entry':
      return run(CHANGED, 'XDEL', key, what.name);
    case 'set-document':
      return write('ReJSON-RL', [gives(['JSON.GET', key], what.old, CHANGED)], ['JSON.SET', key, '$', what.value]);
  }
}

/** A command whose reply must pass a test before a change is made, and the error for the case that it does not. */
interface Condition {
  read: string[];
  holds(reply: Reply): boolean;
  otherwise: string;
}

function gives(read: string[], expected: Reply, otherwise: string): Condition {
  return { read, holds: (reply) => reply === expected, otherwise };
}

const whyNot = (item: string, old: string | null) =>
  old === null ? `that ${item} exists already, and it is left as it is` : CHANGED;

/** Runs the commands in a transaction, at a moment at which all conditions hold. */
async function writeIf(
  node: ToolConnection,
  key: string,
  conditions: Condition[],
  commands: string[][],
): Promise<void> {
  for (let tries = 0; tries < MAX_TRIES; tries++) {
    await node.call('WATCH', key);
    for (const { read, holds, otherwise } of conditions)
      if (!holds(await node.call(read))) throw new Refused(otherwise);
    if (await transact(node, commands)) return;
  }
  throw new Refused(BUSY);
}

/** Runs the commands in a transaction. Resolves with false if a watched key has changed. */
async function transact(node: ToolConnection, commands: string[][]): Promise<boolean> {
  for (const command of [['MULTI'], ...commands]) await node.call(command);
  const replies = (await node.call('EXEC')) as Reply[] | null;
  const failed = replies?.find((reply) => reply instanceof Error);
  if (failed !== undefined) throw new Refused(failed.message);
  return replies !== null;
}

/** Finds the member of a set of which the page has only the beginning. */
async function wholeMember(node: ToolConnection, key: string, beginning: string, digest: string): Promise<string> {
  const pattern = `${beginning.slice(0, SOUGHT_BYTES).replace(/[*?[\\]/g, '\\$&')}*`;
  let cursor = '0';
  do {
    const reply = await node.call('SSCAN', key, cursor, 'MATCH', pattern, 'COUNT', String(SCAN_STEP));
    const [next, members] = reply as [string, string[]];
    const found = members.find((member) => digestOf(member) === digest);
    if (found !== undefined) return found;
    cursor = next;
  } while (cursor !== '0');
  throw new Refused(CHANGED);
}

/** A key that is to be created, with its value or its first item. */
export const NEW_KEY = z.object({
  type: z.enum(['string', 'hash', 'list', 'set', 'zset', 'stream', 'json']),
  /** The name of the first field, or the score of the first member. */
  name: bytes,
  value: bytes,
  /** The key's TTL in seconds, or 0 for none. */
  seconds,
});
type NewKey = z.infer<typeof NEW_KEY>;

const EXISTS = 'there is a key of that name already, and it is left as it is';

export function create(nodes: Nodes, db: number, key: string, { type, name, value, seconds }: NewKey): Promise<void> {
  // WATCH applies to a whole connection, so no other request may share the connection.
  return nodes.alone(nodes.entry, db, forBytes, async (node) => {
    if (type === 'string') {
      const expiry = seconds === 0 ? [] : ['EX', String(seconds)];
      if ((await node.call('SET', key, value, 'NX', expiry)) === null) throw new Refused(EXISTS);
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
    await node.call('WATCH', key);
    if ((await node.call('EXISTS', key)) !== 0) throw new Refused(EXISTS);
    if (!(await transact(node, seconds > 0 ? [write, ['EXPIRE', key, String(seconds)]] : [write])))
      throw new Refused(EXISTS);
  });
}
