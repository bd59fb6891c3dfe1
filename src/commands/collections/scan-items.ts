/** Shared parts of HSCAN, SSCAN and ZSCAN, including the cursor and options that they have in common with SCAN. */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { globMatch } from '../../base/glob.ts';
import { firstFieldOfHash, hashIn, nameIn } from '../../crdt/core/hashed-fields.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { HASH, ITEM_KINDS, NONE, TYPE_NAMES, ZSET } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import { hasOutgrown } from '../../store/write/collections.ts';
import { integer } from '../core/args.ts';
import { type CommandContext, RO_ACCESS } from '../core/command.ts';

/** One step ends after items of this many bytes, whatever `COUNT` asks for. */
const STEP_BYTES = 8 * 1024 * 1024;

/** Matches what C's `strtoul` accepts, except for leading blanks. */
const CURSOR = /^[+-]?\d*$/;

/** Parses the cursor in argument i. */
export function readCursor(argv: Argv, i: number): number {
  const text = argv.str(i);
  if (!CURSOR.test(text) || text.length > 20) throw new ReplyError('ERR invalid cursor');
  const cursor = Number(text === '-' || text === '+' ? 0 : text);
  if (cursor >= 2 ** 64 && text !== '18446744073709551615') throw new ReplyError('ERR invalid cursor');
  // As with `strtoul`, a negative cursor wraps around at 2^64.
  return cursor < 0 ? 2 ** 64 + cursor : cursor;
}

interface ScanOptions {
  count: number;
  pattern: string | null;
  type: string | null;
  /** True if the reply leaves out values or scores. */
  namesOnly: boolean;
}

/** The option that leaves out the values of a type's items. */
const NAMES_ONLY_OPTION: Readonly<Record<number, string>> = { [HASH]: 'NOVALUES', [ZSET]: 'NOSCORES' };

const ONLY_HASHES = new ReplyError('ERR NOVALUES option can only be used in HSCAN');

const ONLY_ZSETS = new ReplyError('ERR NOSCORES option can only be used in ZSCAN');

/** @param type the type of the scanned collection, or NONE for SCAN */
export function readScanOptions(argv: Argv, from: number, type = NONE): ScanOptions {
  const options: ScanOptions = { count: 10, pattern: null, type: null, namesOnly: false };
  for (let i = from; i < argv.argc; i += 2) {
    if (NAMES_ONLY_OPTION[type] !== undefined && argv.is(i, NAMES_ONLY_OPTION[type])) {
      options.namesOnly = true;
      i--;
      continue;
    }
    if (argv.is(i, NAMES_ONLY_OPTION[HASH])) throw ONLY_HASHES;
    if (argv.is(i, NAMES_ONLY_OPTION[ZSET])) throw ONLY_ZSETS;
    if (i + 1 >= argv.argc) throw SYNTAX_ERROR;
    if (argv.is(i, 'COUNT')) {
      options.count = integer(argv, i + 1);
      if (options.count < 1) throw SYNTAX_ERROR;
    } else if (argv.is(i, 'MATCH')) options.pattern = argv.str(i + 1);
    else if (type === NONE && argv.is(i, 'TYPE'))
      options.type = TYPE_NAMES.find((name) => name.toLowerCase() === argv.lower(i + 1)) ?? argv.lower(i + 1);
    else throw SYNTAX_ERROR;
  }
  if (options.pattern === '*') options.pattern = null;
  return options;
}

/** Returns true if the collection in argument 1 has outgrown its first encoding. Shrinking does not bring that back. */
export function isOutgrown({ argv, db, keys }: CommandContext): boolean {
  const address = keys.peekRecord(db, argv.buf, argv.offsets[2], argv.offsets[3]);
  if (address !== NOT_PACKED) return keys.packed.hasOutgrown(address);
  const o = keys.peek(db, argv.str(1), argv.slot(1, keys.groups));
  return o !== null && hasOutgrown(o);
}

/**
 * Runs one step of HSCAN, SSCAN or ZSCAN. The cursor is a position in the order of the items' hashed names
 * (`crdt/core/hashed-fields`). A collection in Redis's compact encoding is returned in one step.
 * @param compact returns all items of such a collection in their order, or null for any other collection
 * @param reply writes the value that follows an item's name; null if the items have no values
 */
export function scanItems(
  c: CommandContext,
  type: number,
  compact: (items: Items) => readonly Item[] | null,
  reply: ((item: Item) => void) | null,
): void {
  const { argv, out } = c;
  let cursor = readCursor(argv, 2);
  const items = c.read(1, type);
  const found: Item[] = [];
  let next = 0;
  let isBare = reply === null;
  if (items !== null) {
    const { count, pattern, namesOnly } = readScanOptions(argv, 3, type);
    isBare ||= namesOnly;
    const take = (item: Item) => {
      if (pattern === null || globMatch(pattern, nameIn(item.field))) found.push(item);
    };
    const all = compact(items);
    if (all !== null) all.forEach(take);
    else {
      if (cursor >= 2 ** 32) cursor = 0;
      let seen = 0;
      let bytes = 0;
      let last = -1;
      items.walk(items.rank(firstFieldOfHash(ITEM_KINDS[type], cursor)), 1, (item) => {
        const place = hashIn(item.field);
        // Items with the same hash are returned in the same step, because a cursor cannot point between them.
        if ((seen >= count || bytes >= STEP_BYTES) && place !== last) next = place;
        if (next !== 0) return false;
        last = place;
        seen++;
        bytes += item.field.length + item.data.length;
        take(item);
        return true;
      });
    }
  }
  out.array(2);
  out.bulk(String(next));
  out.array(isBare ? found.length : 2 * found.length);
  for (const item of found) {
    out.bulk(nameIn(item.field));
    if (!isBare) reply!(item);
  }
}

/** The fields that the table entries of `HSCAN`, `SSCAN` and `ZSCAN` share. */
export const SCANS_ITEMS = {
  arity: -3,
  flags: ['readonly'],
  keys: RO_ACCESS,
  tips: ['nondeterministic_output'],
  since: '2.8.0',
  complexity:
    'O(1) for every call. O(N) for a complete iteration, including enough command calls for the cursor to return back to 0. N is the number of elements inside the collection..',
} as const;
