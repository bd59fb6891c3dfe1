/** Implements the hash commands (https://redis.io/docs/latest/commands/?group=hash). */

import { INFINITY } from '../../base/double.ts';
import { INCR_NOT_FINITE, INCR_OVERFLOW, NOT_A_FLOAT, ReplyError, wrongArity } from '../../base/errors.ts';
import { INT64_MAX, INT64_MIN, parseInt64, parseSafeInteger } from '../../base/integer.ts';
import { addLongDouble, formatLongDouble, isInfinite, parseLongDouble } from '../../base/longdouble.ts';
import { bytesNamedBy, fieldNamedBy } from '../../crdt/collections/argv-fields.ts';
import { inOrderOfArrival } from '../../crdt/collections/hash.ts';
import { EncodedItems } from '../../crdt/core/encoded-items.ts';
import { dataStart, numberIn, readEntries } from '../../crdt/core/entry.ts';
import { nameIn, PREFIX_BYTES } from '../../crdt/core/hashed-fields.ts';
import { shownOf } from '../../crdt/core/item-counter.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import { type ItemLookup, itemsInPlace } from '../../store/write/collections.ts';
import { integer64 } from '../core/args.ts';
import {
  type CommandContext,
  family,
  type Handler,
  RO,
  RO_ACCESS,
  RW_ACCESS_UPDATE,
  RW_DELETE,
  RW_INSERT,
  RW_UPDATE,
} from '../core/command.ts';
import { isLong, replyLong } from '../core/long-replies.ts';
import { ALL_NAMES, byLeaves, eachNamed, FIRST_OF_PAIRS, ONE_NAME, sizeCommand } from './by-leaves.ts';
import { pickRanks, readPicks } from './random-picks.ts';
import { isOutgrown, SCANS_ITEMS, scanItems } from './scan-items.ts';
import { existsHandler, removeMembers } from './sets.ts';

const NOT_AN_INTEGER = new ReplyError('ERR hash value is not an integer');
const NOT_A_FLOAT_VALUE = new ReplyError('ERR hash value is not a float');
const INFINITE = new ReplyError('ERR value is NaN or Infinity');

// ---------------------------------------------------------------------- writing

/**
 * Prepares the write of a field, and flags the hash as large if it outgrows the compact encoding. Returns the timestamp
 * that records when the field was added, or 0 for a new field of a large hash.
 * @param old the field's existing timestamp, or null for a new field
 */
function prepareFieldWrite(
  c: CommandContext,
  hash: CollectionChange,
  old: number | null,
  bytes: number,
  valueBytes: number,
): number {
  const { config } = c.server;
  const size = hash.size + (old === null ? 1 : 0);
  if (
    !hash.isLarge &&
    (Math.max(bytes, valueBytes) > config.num('hash-max-listpack-value') ||
      size > config.num('hash-max-listpack-entries'))
  )
    hash.isLarge = true;
  return old ?? (hash.isLarge ? 0 : hash.drawTimestamp());
}

function prepareFieldWriteByName(c: CommandContext, hash: CollectionChange, field: string, valueBytes: number): number {
  return prepareFieldWrite(c, hash, hash.get(field)?.num ?? null, field.length - PREFIX_BYTES, valueBytes);
}

/** @param keeps true if an existing field keeps its deadline */
export function putField(c: CommandContext, hash: CollectionChange, field: string, value: string, keeps = false): void {
  hash.put(field, value, prepareFieldWriteByName(c, hash, field, value.length), keeps);
}

function setFields(c: CommandContext, name: string): number {
  const { argv } = c;
  if (argv.argc % 2 === 1) throw wrongArity(name);
  const hash = c.change(1, HASH);
  const before = hash.size;
  for (let i = 2; i < argv.argc; i += 2) {
    const old = hash.find(i) ? hash.foundNum : null;
    hash.setFound(i + 1, prepareFieldWrite(c, hash, old, argv.len(i), argv.len(i + 1)));
    hash.noteField(i);
  }
  hash.done('hset');
  return hash.size - before;
}

function hset(c: CommandContext): void {
  c.out.int(setFields(c, 'hset'));
}

function hmset(c: CommandContext): void {
  setFields(c, 'hmset');
  c.out.ok();
}

function hsetnx(c: CommandContext): void {
  const { argv, out } = c;
  const hash = c.change(1, HASH);
  const field = fieldNamedBy(HASH, argv, 2);
  const isNew = hash.get(field) === null;
  if (isNew) {
    putField(c, hash, field, argv.str(3));
    hash.noteField(2);
    hash.done('hset');
  }
  out.int(isNew ? 1 : 0);
}

function hincrby(c: CommandContext): void {
  const { argv, out } = c;
  const small = argv.int(3);
  const delta = Number.isNaN(small) ? integer64(argv, 3) : small;
  const hash = c.change(1, HASH);
  const field = fieldNamedBy(HASH, argv, 2);
  const result = sumOf(hash.get(field)?.data ?? '0', delta);
  const text = String(result);
  hash.increment(field, String(delta), text, prepareFieldWriteByName(c, hash, field, text.length));
  hash.noteField(2);
  hash.done('hincrby');
  out.bigint(result);
}

/** Adds `delta` to a field's value. Throws if the value is not an integer, or if the sum overflows 64 bits. */
function sumOf(value: string, delta: number | bigint): number | bigint {
  const sum = typeof delta === 'number' ? parseSafeInteger(value) + delta : Number.NaN;
  if (Number.isSafeInteger(sum)) return sum;
  const old = parseInt64(value);
  if (old === null) throw NOT_AN_INTEGER;
  const result = old + BigInt(delta);
  if (result > INT64_MAX || result < INT64_MIN) throw INCR_OVERFLOW;
  return result;
}

function hincrbyfloat(c: CommandContext): void {
  const { argv, out } = c;
  const delta = parseLongDouble(argv.str(3));
  if (delta === null) throw INFINITY.test(argv.str(3)) ? INFINITE : NOT_A_FLOAT;
  const hash = c.change(1, HASH);
  const field = fieldNamedBy(HASH, argv, 2);
  const text = hash.get(field)?.data ?? '0';
  const old = parseLongDouble(text);
  if (old === null) throw INFINITY.test(text) ? INCR_NOT_FINITE : NOT_A_FLOAT_VALUE;
  const sum = addLongDouble(old, delta);
  if (isInfinite(sum)) throw INCR_NOT_FINITE;
  const result = formatLongDouble(sum);
  hash.increment(field, formatLongDouble(delta), result, prepareFieldWriteByName(c, hash, field, result.length));
  hash.noteField(2);
  hash.done('hincrbyfloat');
  out.bulk(result);
}

// ---------------------------------------------------------------------- reading

function valueOrNil(c: CommandContext, items: ItemLookup | null, i: number): void {
  const { argv, out } = c;
  if (items instanceof EncodedItems) {
    const { buf, pos } = bytesNamedBy(HASH, argv, i);
    if (items.seek(buf, 0, pos)) replyValueInPlace(out, items);
    else out.nil();
    return;
  }
  const item = items?.get(fieldNamedBy(HASH, argv, i)) ?? null;
  if (item === null) out.nil();
  else out.bulk(item.data);
}

function hget(c: CommandContext): void {
  valueOrNil(c, c.look(1, HASH), 2);
}

function hstrlen(c: CommandContext): void {
  c.out.int(c.look(1, HASH)?.get(fieldNamedBy(HASH, c.argv, 2))?.data.length ?? 0);
}

/** Hashes of up to this many fields are always shown in the order in which the fields were added. */
const ALWAYS_ORDERED = 512;

/** Returns all fields of a small hash in the order in which they were added, or null for a large hash. */
function fieldsIfCompact(c: CommandContext, items: Items): Item[] | null {
  const most = Math.max(ALWAYS_ORDERED, c.server.config.num('hash-max-listpack-entries'));
  return items.size <= most ? inOrderOfArrival(items) : null;
}

function eachField(c: CommandContext, items: Items | null, visit: (item: Item) => void): void {
  if (items === null) return;
  const all = fieldsIfCompact(c, items);
  if (all !== null) all.forEach(visit);
  else items.walk(0, 1, visit);
}

/**
 * Replies with all fields of the hash in argument 1, each written by `write`.
 * @param begin writes the reply's header for this number of fields
 */
function replyEach(
  c: CommandContext,
  begin: (out: ReplyWriter, size: number) => void,
  write: (out: ReplyWriter, item: Item) => void,
): void {
  const { out } = c;
  const items = c.read(1, HASH);
  const size = items?.size ?? 0;
  if (isLong(c, size) && fieldsIfCompact(c, items!) === null) {
    replyLong(c, 1, items!, (w) => {
      begin(w, size);
      return items!.each((item) => write(w, item));
    });
    return;
  }
  begin(out, size);
  eachField(c, items, (item) => write(out, item));
}

/** Replies with the value of the item that was read last. */
function replyValueInPlace(out: ReplyWriter, items: EncodedItems): void {
  const start = dataStart(items);
  if (start >= 0) out.bulkFrom(items.buffer, start, items.restEnd);
  else out.bulk(shownOf(readEntries(items, null)).data);
}

/** Replies with all fields of a small hash in the order in which they were added, without copying them. */
function replyInPlace(out: ReplyWriter, items: EncodedItems): void {
  const places: number[] = [];
  const arrivals: number[] = [];
  while (items.next()) {
    const num = numberIn(items) ?? shownOf(readEntries(items, null)).num;
    let i = places.length;
    for (; i > 0 && arrivals[i - 1] > num; i--) {
      arrivals[i] = arrivals[i - 1];
      places[i] = places[i - 1];
    }
    arrivals[i] = num;
    places[i] = items.recordAt;
  }
  out.map(items.size);
  for (const place of places) {
    items.readRecord(place);
    out.bulkFrom(items.buffer, items.fieldAt + PREFIX_BYTES, items.fieldEnd);
    replyValueInPlace(out, items);
  }
}

function hgetall(c: CommandContext): void {
  const items = itemsInPlace(c.keys, c.db, c.argv, 1, HASH);
  if (items !== null) {
    replyInPlace(c.out, items);
    return;
  }
  replyEach(
    c,
    (out, size) => out.map(size),
    (out, { field, data }) => {
      out.bulk(nameIn(field));
      out.bulk(data);
    },
  );
}

/** Returns a handler that replies with the names or the values of all fields. */
function hkeysOrVals(pick: (item: Item) => string): Handler {
  return (c) =>
    replyEach(
      c,
      (out, size) => out.array(size),
      (out, item) => out.bulk(pick(item)),
    );
}

function hscan(c: CommandContext): void {
  const all = (items: Items) => (isOutgrown(c) ? null : fieldsIfCompact(c, items));
  scanItems(c, HASH, all, ({ data }) => c.out.bulk(data));
}

function hrandfield(c: CommandContext): void {
  const { argv, out } = c;
  const { random } = c;
  if (argv.argc === 2) {
    const items = c.read(1, HASH);
    if (items === null) out.nil();
    else out.bulk(nameIn(items.at(pickRanks(random, items.size, 1)[0])!.field));
    return;
  }
  const [count, values] = readPicks(argv, 'WITHVALUES');
  const items = c.read(1, HASH);
  if (items === null) {
    out.array(0);
    return;
  }
  const ranks = count >= items.size ? null : pickRanks(random, items.size, Number(count));
  out.array((ranks?.length ?? items.size) * (values && !out.resp3 ? 2 : 1));
  const write = ({ field, data }: Item) => {
    if (values && out.resp3) out.array(2);
    out.bulk(nameIn(field));
    if (values) out.bulk(data);
  };
  if (ranks === null) eachField(c, items, write);
  else for (const rank of ranks) write(items.at(rank)!);
}

// ---------------------------------------------------------------------- the table's part

const LISTS_FIELDS = {
  arity: 2,
  flags: ['readonly'],
  keys: RO_ACCESS,
  tips: ['nondeterministic_output_order'],
  complexity: 'O(N) where N is the size of the hash.',
  syntax: 'key',
} as const;
const READS_FIELD = { arity: 3, flags: ['readonly', 'fast'], syntax: 'key field' } as const;
const INCREMENTS = { arity: 4, flags: ['write', 'denyoom', 'fast'], keys: RW_ACCESS_UPDATE } as const;

export const hashCommands = family({ group: 'hash', categories: ['hash'], since: '2.0.0' }, [
  {
    name: 'hdel',
    arity: -3,
    flags: ['write', 'fast'],
    keys: RW_DELETE,
    summary: 'Deletes fields of a hash; the last one takes the key with it.',
    complexity: 'O(N) where N is the number of fields to be removed.',
    syntax: 'key field [field ...]',
    history: [['2.4.0', 'Accepts multiple `field` arguments.']],
    handler: byLeaves((c) => removeMembers(c, HASH, 'hdel'), ALL_NAMES),
  },
  {
    ...READS_FIELD,
    name: 'hexists',
    keys: RO,
    summary: 'Tells whether a hash has a field.',
    handler: byLeaves(existsHandler(HASH), ONE_NAME),
  },
  {
    ...READS_FIELD,
    name: 'hget',
    keys: RO_ACCESS,
    summary: "Gives a field's value.",
    handler: byLeaves(hget, ONE_NAME),
  },
  {
    ...LISTS_FIELDS,
    name: 'hgetall',
    summary: 'Gives all fields of a hash with their values.',
    handler: hgetall,
  },
  {
    ...INCREMENTS,
    name: 'hincrby',
    summary: 'Adds an integer to a field.',
    syntax: 'key field increment',
    handler: byLeaves(hincrby, ONE_NAME),
  },
  {
    ...INCREMENTS,
    name: 'hincrbyfloat',
    summary: 'Adds a floating point number to a field.',
    since: '2.6.0',
    syntax: 'key field increment:double',
    handler: byLeaves(hincrbyfloat, ONE_NAME),
  },
  {
    ...LISTS_FIELDS,
    name: 'hkeys',
    summary: 'Gives the names of all fields of a hash.',
    handler: hkeysOrVals(({ field }) => nameIn(field)),
  },
  sizeCommand('hlen', HASH, 'Gives the number of fields in a hash.'),
  {
    name: 'hmget',
    arity: -3,
    flags: ['readonly', 'fast'],
    keys: RO_ACCESS,
    summary: 'Gives the values of several fields.',
    complexity: 'O(N) where N is the number of fields being requested.',
    syntax: 'key field [field ...]',
    handler: eachNamed(HASH, valueOrNil),
  },
  {
    name: 'hmset',
    arity: -4,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_UPDATE,
    summary: 'Sets fields of a hash; as HSET, but for the reply.',
    complexity: 'O(N) where N is the number of fields being set.',
    syntax: 'key field value [field value ...]',
    deprecated: { since: '4.0.0', replacedBy: '`HSET` with multiple field-value pairs' },
    handler: byLeaves(hmset, FIRST_OF_PAIRS),
  },
  {
    name: 'hrandfield',
    arity: -2,
    flags: ['readonly'],
    keys: RO_ACCESS,
    tips: ['nondeterministic_output'],
    summary: 'Gives fields of a hash, picked at random.',
    since: '6.2.0',
    complexity: 'O(N) where N is the number of fields returned',
    syntax: 'key [count [WITHVALUES]]',
    handler: hrandfield,
  },
  {
    ...SCANS_ITEMS,
    name: 'hscan',
    summary: 'Walks over the fields of a hash and their values.',
    syntax: 'key cursor [MATCH pattern] [COUNT count] [NOVALUES]',
    handler: byLeaves(hscan),
  },
  {
    name: 'hset',
    arity: -4,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_UPDATE,
    summary: 'Sets fields of a hash.',
    complexity:
      'O(1) for each field/value pair added, so O(N) to add N field/value pairs when the command is called with multiple field/value pairs.',
    syntax: 'key field value [field value ...]',
    history: [['4.0.0', 'Accepts multiple `field` and `value` arguments.']],
    handler: byLeaves(hset, FIRST_OF_PAIRS),
  },
  {
    name: 'hsetnx',
    arity: 4,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_INSERT,
    summary: 'Sets a field that a hash does not have yet.',
    syntax: 'key field value',
    handler: byLeaves(hsetnx, ONE_NAME),
  },
  {
    ...READS_FIELD,
    name: 'hstrlen',
    keys: RO,
    summary: "Gives the length of a field's value.",
    since: '3.2.0',
    handler: byLeaves(hstrlen, ONE_NAME),
  },
  {
    ...LISTS_FIELDS,
    name: 'hvals',
    summary: 'Gives the values of all fields of a hash.',
    handler: hkeysOrVals(({ data }) => data),
  },
]);
