/** Implements the set commands (https://redis.io/docs/latest/commands/?group=set). */

import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { parseInt64, parseInteger } from '../../base/integer.ts';
import {
  difference,
  intersection,
  largestResultOf,
  MemberCursor,
  type SetOperation,
  union,
} from '../../crdt/batch/set-algebra.ts';
import { fieldNamedBy, NO_DATA } from '../../crdt/collections/argv-fields.ts';
import type { EncodedItems } from '../../crdt/core/encoded-items.ts';
import { nameIn, PREFIX_BYTES } from '../../crdt/core/hashed-fields.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { HASH, SET } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import { itemsInPlace } from '../../store/write/collections.ts';
import { integerFrom, signedCount, waiterOf } from '../core/args.ts';
import {
  type CommandContext,
  FROM_TO,
  family,
  type Handler,
  type KeySpec,
  keyAt,
  RO,
  RO_ACCESS,
  RW_ACCESS_DELETE,
  RW_DELETE,
  RW_INSERT,
} from '../core/command.ts';
import { isLong, replyLong } from '../core/long-replies.ts';
import { checkRepeats, replyChecker } from '../core/size-limits.ts';
import { ALL_NAMES, byLeaves, eachNamed, sizeCommand } from './by-leaves.ts';
import { isListpackSet } from './encodings.ts';
import { pickRanks } from './random-picks.ts';
import { isOutgrown, SCANS_ITEMS, scanItems } from './scan-items.ts';

const RO_ALL: KeySpec[] = [{ flags: ['RO', 'access'], begin: 1, range: { last: -1, step: 1 } }];

const TOO_MANY_KEYS = new ReplyError("ERR Number of keys can't be greater than number of args");

// ---------------------------------------------------------------------- what Redis keeps as integers

function maxIntegers(c: CommandContext): number {
  return c.server.config.num('set-max-intset-entries');
}

/**
 * A double holds every integer of EXACT_DIGITS digits exactly. No 64-bit integer has a text longer than INT64_BYTES.
 */
const EXACT_DIGITS = 15;
const INT64_BYTES = 20;

/** Returns the 64-bit integer in buf[start, end), or null for any other text. */
function integerIn(buf: Buffer, start: number, end: number): number | bigint | null {
  if (end - start > EXACT_DIGITS) return end - start > INT64_BYTES ? null : parseInt64(buf.latin1Slice(start, end));
  const n = parseInteger(buf, start, end);
  return Number.isNaN(n) ? null : n;
}

/** Sorts the members of a small set of integers by value, as Redis shows an intset. Returns null for other sets. */
function inNumericOrder(c: CommandContext, members: Item[]): Item[] | null {
  if (members.length > maxIntegers(c)) return null;
  const numbers = new Map<Item, bigint>();
  for (const member of members) {
    const n = parseInt64(nameIn(member.field));
    if (n === null) return null;
    numbers.set(member, n);
  }
  return members.sort((a, b) => (numbers.get(a)! < numbers.get(b)! ? -1 : 1));
}

/** Returns all members of a small set of integers in numeric order, or null for any other set. */
function membersIfIntset(c: CommandContext, items: Items): Item[] | null {
  return items.size > maxIntegers(c) ? null : inNumericOrder(c, membersOf(items));
}

function membersOf(items: Items | null): Item[] {
  const all: Item[] = [];
  items?.walk(0, 1, (item) => all.push(item));
  return all;
}

function replyMembers(c: CommandContext, members: Item[]): void {
  c.out.set(members.length);
  for (const { field } of inNumericOrder(c, members) ?? members) c.out.bulk(nameIn(field));
}

// ---------------------------------------------------------------------- writing

/** Adds the member in argument `i`. Returns whether it is new. */
function addMember(c: CommandContext, set: CollectionChange, i: number): boolean {
  const { argv } = c;
  const isNew = !set.find(i);
  // In a cluster an existing member is written again, so that it survives a concurrent removal.
  if (isNew || !c.keys.isSoleMember) set.setFound(NO_DATA, 0);
  if (isNew && !set.isLarge && (set.size > maxIntegers(c) || !isInteger(argv, i))) set.isLarge = true;
  return isNew;
}

/** Returns true if argument `i` is a 64-bit integer. */
function isInteger({ buf, offsets }: Argv, i: number): boolean {
  return integerIn(buf, offsets[2 * i], offsets[2 * i + 1]) !== null;
}

function sadd(c: CommandContext): void {
  const { argv, out } = c;
  const set = c.change(1, SET);
  let added = 0;
  for (let i = 2; i < argv.argc; i++) if (addMember(c, set, i)) added++;
  if (added > 0) set.done('sadd');
  else set.done();
  out.int(added);
}

/** Implements SREM, ZREM and HDEL. */
export function removeMembers(c: CommandContext, type: number, event: string): void {
  const { argv, out } = c;
  const set = c.change(1, type);
  const before = set.size;
  for (let i = 2; i < argv.argc; i++) {
    if (!set.find(i)) continue;
    set.removeFound();
    if (type === HASH) set.noteField(i);
  }
  set.done(event);
  out.int(before - set.size);
}

function smove(c: CommandContext): void {
  const { argv, out } = c;
  const from = c.change(1, SET);
  const to = from.size === 0 || argv.str(1) === argv.str(2) ? from : c.change(2, SET);
  const found = from.find(3);
  if (found && to !== from) {
    to.requireRoom();
    from.removeFound();
    from.done('srem');
    if (addMember(c, to, 3)) to.done('sadd');
    else to.done();
  }
  out.int(found ? 1 : 0);
}

function spop(c: CommandContext): void {
  const { argv, out } = c;
  if (argv.argc > 3) throw SYNTAX_ERROR;
  const many = argv.argc === 3;
  const count = many ? integerFrom(argv, 2, 0, 'value is out of range, must be positive') : 1;
  const set = c.change(1, SET);
  const { items } = set;
  const found = pickMembers(c, items, count);
  if (many) found.forEach(replyChecker(c));
  set.removeAll(found);
  set.done('spop');
  if (many) replyMembers(c, found);
  else if (found.length === 0) out.nil();
  else out.bulk(nameIn(found[0].field));
}

/** Returns `count` random members, or all members if the set does not have more. */
function pickMembers(c: CommandContext, items: Items | null, count: number): Item[] {
  if (items === null || count >= items.size) return membersOf(items);
  return pickRanks(c.random, items.size, count).map((rank) => items.at(rank)!);
}

// ---------------------------------------------------------------------- reading

/** Returns the handler of SISMEMBER or HEXISTS. */
export function existsHandler(type: number): Handler {
  return (c) => c.out.int(c.look(1, type)?.get(fieldNamedBy(type, c.argv, 2)) ? 1 : 0);
}

const smismember = eachNamed(SET, ({ argv, out }, items, i) => out.int(items?.get(fieldNamedBy(SET, argv, i)) ? 1 : 0));

/** Like `replyMembers`, for all members of a small set, without copying them. */
function replyInPlace(c: CommandContext, items: EncodedItems): void {
  const { buffer } = items;
  const members: { start: number; end: number; n: number | bigint | null }[] = [];
  let isNumeric = items.size <= maxIntegers(c);
  while (items.next()) {
    const start = items.fieldAt + PREFIX_BYTES;
    const n = isNumeric ? integerIn(buffer, start, items.fieldEnd) : null;
    if (n === null) isNumeric = false;
    members.push({ start, end: items.fieldEnd, n });
  }
  if (isNumeric) members.sort((a, b) => (a.n! < b.n! ? -1 : 1));
  c.out.set(members.length);
  for (const { start, end } of members) c.out.bulkFrom(buffer, start, end);
}

function smembers(c: CommandContext): void {
  const small = itemsInPlace(c.keys, c.db, c.argv, 1, SET);
  if (small !== null) {
    replyInPlace(c, small);
    return;
  }
  const items = c.read(1, SET);
  if (items === null || items.size <= maxIntegers(c) || !isLong(c, items.size)) replyMembers(c, membersOf(items));
  else
    replyLong(c, 1, items, (out) => {
      out.set(items.size);
      return items.each(({ field }) => out.bulk(nameIn(field)));
    });
}

function srandmember(c: CommandContext): void {
  const { argv, out } = c;
  if (argv.argc > 3) throw SYNTAX_ERROR;
  const many = argv.argc === 3;
  const count = many ? Number(signedCount(argv, 2)) : 1;
  const items = c.read(1, SET);
  if (items !== null && count < 0) {
    // A member may be picked any number of times, so each is written to the reply at once instead of being collected.
    const ranks = pickRanks(c.random, items.size, count);
    out.array(ranks.length);
    for (const rank of ranks) out.bulk(nameIn(items.at(rank)!.field));
    return;
  }
  const found = pickMembers(c, items, count);
  if (many) out.array(found.length);
  else if (found.length === 0) out.nil();
  for (const { field } of inNumericOrder(c, found) ?? found) out.bulk(nameIn(field));
}

function sscan(c: CommandContext): void {
  const all = (items: Items) =>
    (isOutgrown(c) ? null : membersIfIntset(c, items)) ??
    (isListpackSet(items, c.server.config) ? membersOf(items) : null);
  scanItems(c, SET, all, null);
}

// ---------------------------------------------------------------------- several sets

/** Returns cursors over the sets in the arguments [from, to). */
function readSets(c: CommandContext, from: number, to: number): MemberCursor[] {
  checkRepeats(c, from, to);
  return Array.from({ length: to - from }, (_, i) => new MemberCursor(c.read(from + i, SET)));
}

function algebraHandler(operation: SetOperation): Handler {
  return (c) => {
    const found: Item[] = [];
    operation(readSets(c, 1, c.argv.argc), ([{ field }]) => found.push({ field, data: '', num: 0 }));
    replyMembers(c, found);
  };
}

/** @param event the name of the event in keyspace notifications */
function algebraStoreHandler(operation: SetOperation, event: string): Handler {
  return (c) => {
    const sets = readSets(c, 2, c.argv.argc);
    const target = c.change(1, SET, true);
    const found = target.buildMembers(
      sets,
      largestResultOf(operation, sets),
      (add) => operation(sets, ([{ leaf }]) => add(leaf!, 0)),
      waiterOf(c),
    );
    if (found.count > maxIntegers(c)) target.fillWith(found);
    else
      for (const { field } of found.additions()) {
        target.put(field, '');
        if (parseInt64(nameIn(field)) === null) target.isLarge = true;
      }
    target.done(event);
    c.out.int(target.size);
  };
}

function sintercard(c: CommandContext): void {
  const { argv, out } = c;
  const count = integerFrom(argv, 1, 1, 'numkeys should be greater than 0');
  const options = 2 + count;
  if (options > argv.argc) throw TOO_MANY_KEYS;
  let limit = 0;
  for (let i = options; i < argv.argc; i += 2) {
    if (!argv.is(i, 'LIMIT') || i + 1 >= argv.argc) throw SYNTAX_ERROR;
    limit = integerFrom(argv, i + 1, 0, "LIMIT can't be negative");
  }
  let found = 0;
  intersection(readSets(c, 2, options), () => ++found !== limit);
  out.int(found);
}

// ---------------------------------------------------------------------- the table's part

const STORE: KeySpec[] = [
  keyAt(1, 'OW', 'update'),
  { flags: ['RO', 'access'], begin: 2, range: { last: -1, step: 1 } },
];
const INTERSECTING = 'O(N*M) worst case where N is the cardinality of the smallest set and M is the number of sets.';
const TOGETHER = 'O(N) where N is the total number of elements in all given sets.';
const SEVERAL_MEMBERS = [['2.4.0', 'Accepts multiple `member` arguments.']] as const;
const COMBINES = {
  arity: -2,
  flags: ['readonly'],
  keys: RO_ALL,
  tips: ['nondeterministic_output_order'],
  syntax: 'key [key ...]',
} as const;
const STORES_RESULT = {
  arity: -3,
  flags: ['write', 'denyoom'],
  keys: STORE,
  syntax: 'destination key [key ...]',
} as const;

export const setCommands = family({ group: 'set', categories: ['set'], since: '1.0.0' }, [
  {
    name: 'sadd',
    arity: -3,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_INSERT,
    summary: 'Puts members in a set.',
    complexity:
      'O(1) for each element added, so O(N) to add N elements when the command is called with multiple arguments.',
    syntax: 'key member [member ...]',
    history: SEVERAL_MEMBERS,
    handler: byLeaves(sadd, ALL_NAMES),
  },
  sizeCommand('scard', SET, 'Gives the number of members of a set.'),
  {
    ...COMBINES,
    name: 'sdiff',
    summary: 'Gives the members of the first set that are in none of the others.',
    complexity: TOGETHER,
    handler: algebraHandler(difference),
  },
  {
    ...STORES_RESULT,
    name: 'sdiffstore',
    summary: 'Stores the members of the first set that are in none of the others.',
    complexity: TOGETHER,
    handler: algebraStoreHandler(difference, 'sdiffstore'),
  },
  {
    ...COMBINES,
    name: 'sinter',
    summary: 'Gives the members that several sets have in common.',
    complexity: INTERSECTING,
    handler: algebraHandler(intersection),
  },
  {
    name: 'sintercard',
    arity: -3,
    flags: ['readonly'],
    keys: [{ flags: ['RO', 'access'], begin: 1, keynum: { at: 0, first: 1, step: 1 } }],
    summary: 'Counts the members that several sets have in common.',
    since: '7.0.0',
    complexity: INTERSECTING,
    syntax: 'numkeys key [key ...] [LIMIT limit:integer]',
    handler: sintercard,
  },
  {
    ...STORES_RESULT,
    name: 'sinterstore',
    summary: 'Stores the members that several sets have in common.',
    complexity: INTERSECTING,
    handler: algebraStoreHandler(intersection, 'sinterstore'),
  },
  {
    name: 'sismember',
    arity: 3,
    flags: ['readonly', 'fast'],
    keys: RO,
    summary: 'Tells whether a set has a member.',
    syntax: 'key member',
    handler: byLeaves(existsHandler(SET), ALL_NAMES),
  },
  {
    name: 'smembers',
    arity: 2,
    flags: ['readonly'],
    keys: RO_ACCESS,
    tips: ['nondeterministic_output_order'],
    summary: 'Gives all members of a set.',
    complexity: 'O(N) where N is the set cardinality.',
    syntax: 'key',
    handler: smembers,
  },
  {
    name: 'smismember',
    arity: -3,
    flags: ['readonly', 'fast'],
    keys: RO_ACCESS,
    summary: 'Tells of several names whether a set has them as members.',
    since: '6.2.0',
    complexity: 'O(N) where N is the number of elements being checked for membership',
    syntax: 'key member [member ...]',
    handler: smismember,
  },
  {
    name: 'smove',
    arity: 4,
    flags: ['write', 'fast'],
    keys: FROM_TO,
    summary: 'Takes a member from one set and puts it in another.',
    syntax: 'source destination member',
    handler: smove,
  },
  {
    name: 'spop',
    arity: -2,
    flags: ['write', 'fast'],
    keys: RW_ACCESS_DELETE,
    tips: ['nondeterministic_output'],
    summary: 'Takes members from a set, picked at random.',
    complexity: 'Without the count argument O(1), otherwise O(N) where N is the value of the passed count.',
    syntax: 'key [count]',
    history: [['3.2.0', 'Added the `count` argument.']],
    handler: spop,
  },
  {
    name: 'srandmember',
    arity: -2,
    flags: ['readonly'],
    keys: RO_ACCESS,
    tips: ['nondeterministic_output'],
    summary: 'Gives members of a set, picked at random.',
    complexity: 'Without the count argument O(1), otherwise O(N) where N is the absolute value of the passed count.',
    syntax: 'key [count]',
    history: [['2.6.0', 'Added the optional `count` argument.']],
    handler: srandmember,
  },
  {
    name: 'srem',
    arity: -3,
    flags: ['write', 'fast'],
    keys: RW_DELETE,
    summary: 'Deletes members of a set; the last one takes the key with it.',
    complexity: 'O(N) where N is the number of members to be removed.',
    syntax: 'key member [member ...]',
    history: SEVERAL_MEMBERS,
    handler: byLeaves((c) => removeMembers(c, SET, 'srem'), ALL_NAMES),
  },
  {
    ...SCANS_ITEMS,
    name: 'sscan',
    summary: 'Walks over the members of a set.',
    syntax: 'key cursor [MATCH pattern] [COUNT count]',
    handler: byLeaves(sscan),
  },
  {
    ...COMBINES,
    name: 'sunion',
    summary: 'Gives the members of all given sets.',
    complexity: TOGETHER,
    handler: algebraHandler(union),
  },
  {
    ...STORES_RESULT,
    name: 'sunionstore',
    summary: 'Stores the members of all given sets.',
    complexity: TOGETHER,
    handler: algebraStoreHandler(union, 'sunionstore'),
  },
]);
