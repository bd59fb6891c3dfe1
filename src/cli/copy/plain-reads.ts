/**
 * Reads a key whose `DUMP` payload has an unknown form, with the ordinary commands of its type, and encodes it as Redis
 * 7 would. One command reads the whole value, so the value is that of one moment even if the key keeps changing.
 * Streams and Bloom filters need several commands, and are left to `large-values`.
 */

import { encode } from '../../base/bytes.ts';
import { atOnce } from '../../base/time-slices.ts';
import { DOCUMENT, TYPE_NAMES } from '../../crdt/core/kinds.ts';
import { writeDocument } from '../../rdb/documents.ts';
import { RDB_VERSION, writeString } from '../../rdb/encoding.ts';
import { RDB } from '../../rdb/values.ts';
import type { Call } from '../client/connection.ts';
import type { SnapshotKey } from '../redis-files/rdb-reader.ts';
import { deadlinesOf, elementsIn, encodePage, joinPages } from './large-values.ts';

type Found = Pick<SnapshotKey, 'value' | 'version' | 'why'>;

const MISSING: Found = { value: null, version: RDB_VERSION };

/** The command that reads a whole value, and its arguments behind the key, by the key's type. */
const READS: ReadonlyMap<string, string[]> = new Map([
  ['string', ['GET']],
  [TYPE_NAMES[DOCUMENT], ['JSON.GET']],
  ['list', ['LRANGE', '0', '-1']],
  ['set', ['SMEMBERS']],
  ['zset', ['ZRANGE', '0', '-1', 'WITHSCORES']],
  ['hash', ['HGETALL']],
]);

/** Returns no value if the key does not exist. If the key can't be read in this way, the result also has a reason. */
export async function readWithoutDump(call: Call, key: string): Promise<Found> {
  const type = String(await call('TYPE', key));
  if (type === 'none') return MISSING;
  const unread = (why: string) => ({ ...MISSING, why: `its DUMP has an unknown form, and ${why}` });
  const read = READS.get(type);
  if (read === undefined) return unread(`this ${type} can't be read with other commands`);
  return readWhole(call, key, type, read).catch((error: Error) => {
    if (/^(ERR|NOPERM|WRONGTYPE) /.test(error.message)) return unread(`${read[0]} has failed: ${error.message}`);
    throw error;
  });
}

async function readWhole(call: Call, key: string, type: string, [name, ...args]: string[]): Promise<Found> {
  const reply = (await call(name, key, args)) as string | string[] | null;
  if (reply === null) return MISSING;
  if (typeof reply === 'string') {
    const value = encode((w) => {
      if (type !== 'string') return atOnce(writeDocument(w, [reply]));
      w.u8(RDB.string);
      writeString(w, reply);
    });
    return { value, version: RDB_VERSION };
  }
  const elements = elementsIn(type, reply);
  if (elements.length === 0) return MISSING;
  const deadlines = type === 'hash' ? await deadlinesOf(call, key, elements) : [];
  const isTimed = deadlines.some(Boolean);
  return joinPages(type, elements.length, [encodePage(elements, isTimed ? deadlines : null)], isTimed);
}
