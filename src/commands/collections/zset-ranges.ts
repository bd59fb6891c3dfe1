/**
 * Implements the range commands of sorted sets. A range by rank, score or member name is first converted into two
 * ranks, so that all commands can treat the three kinds alike.
 */

import { parseDouble } from '../../base/double.ts';
import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import { orderOf } from '../../base/sorting.ts';
import { MemberCursor, membersInRange } from '../../crdt/batch/set-algebra.ts';
import type { ScoreOrder } from '../../crdt/collections/zset.ts';
import type { BulkItems } from '../../crdt/core/bulk-items.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import { type Item, Items } from '../../crdt/core/items.ts';
import { ZSET } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import { checkResult } from '../../store/write/key-size-limit.ts';
import { integer, waiterOf } from '../core/args.ts';
import { type CommandContext, family, type Handler, keyAt, RO_ACCESS, RW_DELETE } from '../core/command.ts';
import { isLong, isLongRange, replyLong } from '../core/long-replies.ts';
import { byLeaves } from './by-leaves.ts';
import { scoreText } from './score-text.ts';
import { memberWriter, ranksOf, readOrder } from './zsets.ts';

const NOT_A_SCORE = new ReplyError('ERR min or max is not a float');
const NOT_A_NAME = new ReplyError('ERR min or max not valid string range item');
const LIMIT_BY_RANK = new ReplyError(
  'ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX',
);
const SCORES_BY_NAME = new ReplyError('ERR syntax error, WITHSCORES not supported in combination with BYLEX');

type Ranks = readonly [from: number, to: number];

/** A parsed range. It is a function of the set's order, because the arguments are parsed before the set is read. */
type Range = (order: ScoreOrder) => Ranks;

/**
 * Parses the range in arguments i and i + 1.
 * @param reverse true if ranks count from the end, or if the upper bound comes first
 */
type ReadRange = (argv: Argv, i: number, reverse: boolean) => Range;

const byRank: ReadRange = (argv, i, reverse) => {
  const start = integer(argv, i);
  const end = integer(argv, i + 1);
  return ({ size }) => {
    const from = Math.max(0, start < 0 ? size + start : start);
    const to = Math.min(size, (end < 0 ? size + end : end) + 1);
    return reverse ? [size - to, size - from] : [from, to];
  };
};

/** Parses one bound of a score range. The bound is inclusive unless it begins with `(`. */
function readBound(text: string): { score: number; open: boolean } {
  const open = text.startsWith('(');
  // Redis parses a bound with `strtod`, and so accepts leading blanks and an empty text.
  const number = text.slice(open ? 1 : 0).trimStart();
  const score = number === '' ? 0 : parseDouble(number);
  if (Number.isNaN(score)) throw NOT_A_SCORE;
  return { score, open };
}

const scoreRange: ReadRange = (argv, i, reverse) => {
  const min = readBound(argv.str(reverse ? i + 1 : i));
  const max = readBound(argv.str(reverse ? i : i + 1));
  return (order) => [order.countBelow(min.score, min.open), order.countBelow(max.score, !max.open)];
};

/** Parses one bound of a lexicographical range. Returns a function that counts the members before that bound. */
function readNameBound(text: string, isMax: boolean): (order: ScoreOrder) => number {
  if (text === '-') return () => 0;
  if (text === '+') return ({ size }) => size;
  if (!/^[([]/.test(text)) throw NOT_A_NAME;
  return (order) => order.countBefore(text.slice(1), text.startsWith('[') === isMax);
}

const nameRange: ReadRange = (argv, i, reverse) => {
  const min = readNameBound(argv.str(reverse ? i + 1 : i), false);
  const max = readNameBound(argv.str(reverse ? i : i + 1), true);
  return (order) => [min(order), max(order)];
};

// ---------------------------------------------------------------------- ZRANGE and its kin

interface RangeForm {
  /** The kind of range. This field and `reverse` are undefined if the command's options choose them. */
  by?: ReadRange;
  reverse?: boolean;
  /** True if the first argument is the destination key. */
  store?: boolean;
}

interface RangeQuery extends Required<RangeForm> {
  withScores: boolean;
  offset: number;
  /** The most members to return. A negative number means all. */
  limit: number;
}

function readOptions(argv: Argv, from: number, form: RangeForm): RangeQuery {
  const store = form.store ?? false;
  let { by, reverse } = form;
  let withScores = false;
  let [offset, limit] = [0, -1];
  for (let i = from; i < argv.argc; i++) {
    if (!store && argv.is(i, 'WITHSCORES')) withScores = true;
    else if (argv.is(i, 'LIMIT') && i + 2 < argv.argc) {
      offset = integer(argv, i + 1);
      limit = integer(argv, i + 2);
      i += 2;
    } else if (reverse === undefined && argv.is(i, 'REV')) reverse = true;
    else if (by === undefined && argv.is(i, 'BYLEX')) by = nameRange;
    else if (by === undefined && argv.is(i, 'BYSCORE')) by = scoreRange;
    else throw SYNTAX_ERROR;
  }
  by ??= byRank;
  if (limit !== -1 && by === byRank) throw LIMIT_BY_RANK;
  if (withScores && by === nameRange) throw SCORES_BY_NAME;
  return { by, reverse: reverse ?? false, store, withScores, offset, limit };
}

function selectRanks(order: ScoreOrder, range: Range, { by, reverse, offset, limit }: RangeQuery): Ranks {
  let [from, to] = range(order);
  if (by !== byRank) {
    if (offset < 0) return [0, 0];
    const most = limit < 0 ? order.size : limit;
    if (reverse) {
      to -= offset;
      from = Math.max(from, to - most);
    } else {
      from += offset;
      to = Math.min(to, from + most);
    }
  }
  return [from, to];
}

function replyRange(c: CommandContext, order: ScoreOrder | null, from: number, to: number, query: RangeQuery): void {
  const { out } = c;
  const { withScores, reverse } = query;
  const nested = withScores && out.resp3;
  const count = Math.max(0, to - from);
  out.array(withScores && !nested ? 2 * count : count);
  const write = (score: number, buf: Buffer, start: number, end: number) => {
    if (nested) out.array(2);
    out.bulkFrom(buf, start, end);
    if (withScores) out.double(scoreText(c, score));
  };
  order?.walkNames(from, to, write, reverse);
}

function zrange(form: RangeForm): Handler {
  return (c) => {
    const { argv } = c;
    const source = form.store ? 2 : 1;
    const query = readOptions(argv, source + 3, form);
    const range = query.by(argv, source + 1, query.reverse);
    const items = form.store ? c.read(source, ZSET) : c.look(source, ZSET);
    const order = items === null ? null : ranksOf(c, source, items);
    const [from, to] = order === null ? [0, 0] : selectRanks(order, range, query);
    const isSliced = items instanceof Items && isLongRange(c, source, to - from);
    if (isSliced) items.requireAllLeaves();
    if (!form.store && isSliced)
      replyLong(c, source, items, (out) =>
        order!.each(memberWriter(c, out, to - from, query.withScores), query.reverse, from, to),
      );
    else if (!form.store) replyRange(c, order, from, to, query);
    else {
      const target = c.change(1, ZSET, true);
      const set = new MemberCursor(items as Items | null);
      const found = target.buildMembers([set], to - from, membersInRange(set, from, to), waiterOf(c));
      storeCollected(c, target, found, 'zrangestore');
    }
  };
}

/** Stores the members as a sorted set in the key in argument i, and replies with their number. */
export function storeMembers(c: CommandContext, found: readonly Item[], event: string, i = 1): void {
  const target = c.change(i, ZSET, true);
  const members = target.memberWriter();
  const bytes = found.reduce((sum, { field }) => sum + field.length, 0);
  checkResult(c.keys, ZSET, found.length, bytes);
  for (const at of orderOf(found.map(({ field }) => field))) members.addItem(found[at]);
  storeCollected(c, target, members.toBulk(), event);
}

/** Like `storeMembers`, for members that are already collected as `BulkItems`. */
export function storeCollected(c: CommandContext, target: CollectionChange, found: BulkItems, event: string): void {
  const { config } = c.server;
  const longest = config.num('zset-max-listpack-value');
  if (found.count > config.num('zset-max-listpack-entries')) target.fillWith(found);
  else {
    const list = [...found.additions()];
    target.isLarge = list.some(({ field }) => nameIn(field).length > longest);
    // Adding 0 turns -0 into 0, because Redis's compact encoding cannot store -0.
    for (const { field, num, aux } of list) target.insert(field, '', target.isLarge ? num : num + 0, aux);
  }
  target.done(event);
  c.out.int(target.size);
}

// ---------------------------------------------------------------------- what else is done with ranges

function countHandler(by: ReadRange): Handler {
  return (c) => {
    const range = by(c.argv, 2, false);
    const order = readOrder(c, 1);
    const [from, to] = order === null ? [0, 0] : range(order);
    c.out.int(Math.max(0, to - from));
  };
}

/** @param event the name of the event in keyspace notifications */
function removeRangeHandler(by: ReadRange, event: string): Handler {
  return (c) => {
    const range = by(c.argv, 2, false);
    const set = c.change(1, ZSET);
    const before = set.size;
    if (set.items !== null) {
      const { items } = set;
      const [from, to] = range(ranksOf(c, 1, items));
      const members = new MemberCursor(items);
      const waiter = isLong(c, to - from) ? waiterOf(c) : null;
      set.removeEach(to - from, [members], membersInRange(members, from, to), waiter);
      set.done(event);
    }
    c.out.int(before - set.size);
  };
}

// ---------------------------------------------------------------------- the table's part

const LOGARITHMIC = 'O(log(N)) with N being the number of elements in the sorted set.';
const RETURNED =
  'O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements returned.';
const BEING_RETURNED =
  'O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you can consider it O(log(N)).';
const REMOVED =
  'O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements removed by the operation.';

const READS_RANGE = { arity: -4, flags: ['readonly'], keys: RO_ACCESS, complexity: BEING_RETURNED } as const;
const REMOVES_RANGE = { arity: 4, flags: ['write'], keys: RW_DELETE, complexity: REMOVED } as const;
const COUNTS_RANGE = { arity: 4, flags: ['readonly', 'fast'], keys: RO_ACCESS, complexity: LOGARITHMIC } as const;

export const zsetRangeCommands = family({ group: 'sorted-set', categories: ['sortedset'] }, [
  {
    ...COUNTS_RANGE,
    name: 'zcount',
    summary: 'Counts the members with scores in a range.',
    since: '2.0.0',
    syntax: 'key min:double max:double',
    handler: byLeaves(countHandler(scoreRange)),
  },
  {
    ...COUNTS_RANGE,
    name: 'zlexcount',
    summary: 'Counts the members with names in a range, where all have one score.',
    since: '2.8.9',
    syntax: 'key min max',
    handler: byLeaves(countHandler(nameRange)),
  },
  {
    ...READS_RANGE,
    name: 'zrange',
    summary: 'Gives a range of members: by rank, by score or by name.',
    since: '1.2.0',
    complexity: RETURNED,
    syntax: 'key start:string stop:string [sortby:<BYSCORE | BYLEX>] [REV] [LIMIT offset count] [WITHSCORES]',
    history: [['6.2.0', 'Added the `REV`, `BYSCORE`, `BYLEX` and `LIMIT` options.']],
    handler: byLeaves(zrange({})),
  },
  {
    ...READS_RANGE,
    name: 'zrangebylex',
    summary: 'Gives the members with names in a range, where all have one score.',
    since: '2.8.9',
    syntax: 'key min max [LIMIT offset count]',
    deprecated: { since: '6.2.0', replacedBy: '`ZRANGE` with the `BYLEX` argument' },
    handler: byLeaves(zrange({ by: nameRange, reverse: false })),
  },
  {
    ...READS_RANGE,
    name: 'zrangebyscore',
    summary: 'Gives the members with scores in a range.',
    since: '1.0.5',
    syntax: 'key min:double max:double [WITHSCORES] [LIMIT offset count]',
    history: [['2.0.0', 'Added the `WITHSCORES` modifier.']],
    deprecated: { since: '6.2.0', replacedBy: '`ZRANGE` with the `BYSCORE` argument' },
    handler: byLeaves(zrange({ by: scoreRange, reverse: false })),
  },
  {
    name: 'zrangestore',
    arity: -5,
    flags: ['write', 'denyoom'],
    keys: [keyAt(1, 'OW', 'update'), keyAt(2, 'RO', 'access')],
    summary: 'Stores a range of members in another key.',
    since: '6.2.0',
    complexity:
      'O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements stored into the destination key.',
    syntax: 'dst:key src:key min max [sortby:<BYSCORE | BYLEX>] [REV] [LIMIT offset count]',
    handler: zrange({ store: true }),
  },
  {
    ...REMOVES_RANGE,
    name: 'zremrangebylex',
    summary: 'Deletes the members with names in a range, where all have one score.',
    since: '2.8.9',
    syntax: 'key min max',
    handler: byLeaves(removeRangeHandler(nameRange, 'zremrangebylex')),
  },
  {
    ...REMOVES_RANGE,
    name: 'zremrangebyrank',
    summary: 'Deletes the members in a range of ranks.',
    since: '2.0.0',
    syntax: 'key start stop:integer',
    handler: byLeaves(removeRangeHandler(byRank, 'zremrangebyrank')),
  },
  {
    ...REMOVES_RANGE,
    name: 'zremrangebyscore',
    summary: 'Deletes the members with scores in a range.',
    since: '1.2.0',
    syntax: 'key min:double max:double',
    handler: byLeaves(removeRangeHandler(scoreRange, 'zremrangebyscore')),
  },
  {
    ...READS_RANGE,
    name: 'zrevrange',
    summary: 'Gives a range of members by rank, the highest score first.',
    since: '1.2.0',
    complexity: RETURNED,
    syntax: 'key start stop:integer [WITHSCORES]',
    deprecated: { since: '6.2.0', replacedBy: '`ZRANGE` with the `REV` argument' },
    handler: byLeaves(zrange({ by: byRank, reverse: true })),
  },
  {
    ...READS_RANGE,
    name: 'zrevrangebylex',
    summary: 'Gives the members with names in a range, the last name first, where all have one score.',
    since: '2.8.9',
    syntax: 'key max min [LIMIT offset count]',
    deprecated: { since: '6.2.0', replacedBy: '`ZRANGE` with the `REV` and `BYLEX` arguments' },
    handler: byLeaves(zrange({ by: nameRange, reverse: true })),
  },
  {
    ...READS_RANGE,
    name: 'zrevrangebyscore',
    summary: 'Gives the members with scores in a range, the highest first.',
    since: '2.2.0',
    syntax: 'key max:double min:double [WITHSCORES] [LIMIT offset count]',
    history: [['2.1.6', '`min` and `max` can be exclusive.']],
    deprecated: { since: '6.2.0', replacedBy: '`ZRANGE` with the `REV` and `BYSCORE` arguments' },
    handler: byLeaves(zrange({ by: scoreRange, reverse: true })),
  },
]);
