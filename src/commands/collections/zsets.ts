/**
 * Implements the sorted set commands on single members (https://redis.io/docs/latest/commands/?group=sorted-set). Range
 * commands are in `zset-ranges`, and commands on several sets are in `zset-unions`.
 */

import { ReplyError, SYNTAX_ERROR, wrongArity } from '../../base/errors.ts';
import { COPY_AT_ONCE } from '../../base/limits.ts';
import { fieldNamedBy, NO_DATA } from '../../crdt/collections/argv-fields.ts';
import { ScoreOrder, ScoreOrderBuilder, scoreOrderOf } from '../../crdt/collections/zset.ts';
import { EncodedItems } from '../../crdt/core/encoded-items.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import { LOWERS, RAISES } from '../../crdt/core/item-counter.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { ZSET } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import type { CollectionChange } from '../../store/write/collection-change.ts';
import type { ItemLookup } from '../../store/write/collections.ts';
import { double, integerFrom, readPops } from '../core/args.ts';
import {
  type CommandContext,
  family,
  type Handler,
  RO_ACCESS,
  RW_ACCESS_DELETE,
  RW_ACCESS_UPDATE,
  RW_DELETE,
  RW_UPDATE,
} from '../core/command.ts';
import { replyChecker } from '../core/size-limits.ts';
import { ALL_NAMES, byLeaves, eachNamed, ONE_NAME, SECOND_OF_PAIRS, sizeCommand } from './by-leaves.ts';
import { pickRanks, readPicks } from './random-picks.ts';
import { isOutgrown, SCANS_ITEMS, scanItems } from './scan-items.ts';
import { scoreText } from './score-text.ts';
import { removeMembers } from './sets.ts';
import { tellDeadline } from './undelivered-pops.ts';

const NOT_A_NUMBER = new ReplyError('ERR resulting score is not a number (NaN)');
const NX_AND_XX = new ReplyError('ERR XX and NX options at the same time are not compatible');
const GT_LT_OR_NX = new ReplyError('ERR GT, LT, and/or NX options at the same time are not compatible');
const ONE_INCREMENT = new ReplyError('ERR INCR option supports a single increment-element pair');

/**
 * Up to this size, a write builds the set's score order at once. The order then grows with the set, and no command has
 * to wait while that of a large set is built.
 */
const ORDERED_EARLY = 1000;

// ---------------------------------------------------------------------- writing

export const NX = 1;
export const XX = 2;
export const CH = 4;
const GT = 8;
const LT = 16;
const INCR = 32;
const LETTER_A = 65;
const OPTIONS: readonly [word: string, flag: number][] = [
  ['NX', NX],
  ['XX', XX],
  ['CH', CH],
  ['GT', GT],
  ['LT', LT],
  ['INCR', INCR],
];

export interface ScoredArgument {
  /** The position of the argument that holds the member. */
  name: number;
  score: number;
}

/**
 * Sets the score of the member that was looked up last.
 * @param isNew true if the member does not exist yet
 */
function setScore(
  c: CommandContext,
  set: CollectionChange,
  name: number,
  isNew: boolean,
  score: number,
  increment: number,
  flags: number,
): void {
  const { argv } = c;
  const { config } = c.server;
  if (isNew && !set.isLarge) {
    const fits = set.size < config.num('zset-max-listpack-entries');
    if (!fits || argv.len(name) > config.num('zset-max-listpack-value')) set.isLarge = true;
  }
  // Adding 0 turns -0 into 0, because Redis's compact encoding cannot store -0.
  const kept = set.isLarge ? score : score + 0;
  // Only a finite result is stored as an increment. An infinite score is assigned, since nothing can be added to it.
  if (Number.isFinite(increment) && Number.isFinite(score))
    set.increment(fieldNamedBy(ZSET, argv, name), String(increment), '', kept);
  else if (flags & (GT | LT)) set.boundFound(flags & GT ? RAISES : LOWERS, kept);
  else set.setFound(NO_DATA, kept);
}

/** Runs ZADD and its relatives on the key in argument 1, and replies. */
export function addScores(c: CommandContext, flags: number, members: readonly ScoredArgument[]): void {
  const { out } = c;
  const set = c.change(1, ZSET);
  const incr = (flags & INCR) !== 0;
  let added = 0;
  let updated = 0;
  let result: number | null = null;
  for (const { name, score } of members) {
    const isNew = !set.find(name);
    const old = set.foundNum;
    if (flags & (isNew ? XX : NX)) continue;
    const next = incr && !isNew ? old + score : score;
    if (Number.isNaN(next)) throw NOT_A_NUMBER;
    if (!isNew && ((flags & GT && next <= old) || (flags & LT && next >= old))) continue;
    result = next;
    if (!isNew && old === next) {
      // In a cluster the unchanged member is written again, so that it survives a concurrent removal.
      if (!c.keys.isSoleMember && !incr) set.setFound(NO_DATA, old);
      continue;
    }
    if (isNew) added++;
    else updated++;
    setScore(c, set, name, isNew, next, incr ? score : Number.NaN, flags);
  }
  if (added + updated > 0) set.done(incr ? 'zincr' : 'zadd');
  else set.done();
  if (!set.isPacked && set.items !== null && set.items.size <= ORDERED_EARLY && !set.items.isPartial)
    scoreOrderOf(set.items);
  if (!incr) out.int(flags & CH ? added + updated : added);
  else if (result === null) out.nil();
  else out.double(scoreText(c, result));
}

function zadd(given: number): Handler {
  return (c) => {
    const { argv } = c;
    let flags = given;
    let first = 2;
    // Options begin with a letter and most scores do not, so the first byte usually ends the search for options.
    for (; first < argv.argc && argv.buf[argv.offsets[2 * first]] >= LETTER_A; first++) {
      const option = OPTIONS.find(([word]) => argv.is(first, word));
      if (option === undefined) break;
      flags |= option[1];
    }
    const count = argv.argc - first;
    if (count === 0 || count % 2 === 1) throw SYNTAX_ERROR;
    if (flags & NX && flags & XX) throw NX_AND_XX;
    if ((flags & GT && flags & (LT | NX)) || (flags & LT && flags & NX)) throw GT_LT_OR_NX;
    if (flags & INCR && count > 2) throw ONE_INCREMENT;
    const members: ScoredArgument[] = [];
    for (let i = first; i < argv.argc; i += 2) members.push({ score: double(argv, i), name: i + 1 });
    addScores(c, flags, members);
  };
}

/** Removes and returns up to `count` members at one end, the outermost first. It also completes the change `set`. */
export function popScored(c: CommandContext, set: CollectionChange, max: boolean, count: number): Item[] {
  if (set.items === null) return [];
  const order = scoreOrderOf(set.items);
  const most = Math.min(count, order.size);
  const taken = max ? order.slice(order.size - most, order.size, true) : order.slice(0, most);
  if (most > 1) taken.forEach(replyChecker(c));
  set.removeAll(taken);
  set.done(max ? 'zpopmax' : 'zpopmin');
  return taken;
}

function zpop(max: boolean): Handler {
  return (c) => {
    const { argv } = c;
    if (argv.argc > 3) throw SYNTAX_ERROR;
    const many = argv.argc === 3;
    const count = many ? integerFrom(argv, 2, 0, 'value is out of range, must be positive') : 1;
    replyMembers(c, popScored(c, c.change(1, ZSET), max, count), true, many && c.out.resp3);
  };
}

/**
 * @param at the position of the number of keys
 * @param checkTimeout validates the timeout of the blocking form, after the other arguments have proved valid
 */
export function zmpop(c: CommandContext, at = 1, checkTimeout?: (argv: Argv) => unknown): void {
  const { argv, out } = c;
  const { where, end: max, count } = readPops(argv, at, 'MAX', 'MIN');
  checkTimeout?.(argv);
  for (let i = at + 1; i < where; i++) {
    const set = c.change(i, ZSET);
    if (set.size === 0) continue;
    if (checkTimeout !== undefined) tellDeadline(c, set);
    const taken = popScored(c, set, max, count);
    out.array(2);
    out.bulk(argv.str(i));
    replyMembers(c, taken, true, true);
    return;
  }
  out.nilArray();
}

// ---------------------------------------------------------------------- reading

/** Replies with members in order, with their scores if wanted. `nested` puts each pair into an array. */
export function replyMembers(
  c: CommandContext,
  members: readonly Item[],
  withScores: boolean,
  nested = c.out.resp3,
): void {
  const write = memberWriter(c, c.out, members.length, withScores, nested);
  for (const member of members) write(member);
}

/** Writes the header of a reply with `count` members. Returns the function that writes each member. */
export function memberWriter(
  c: CommandContext,
  out: ReplyWriter,
  count: number,
  withScores: boolean,
  nested = out.resp3,
): (member: Item) => void {
  out.array(withScores && !nested ? count * 2 : count);
  return ({ field, num }) => {
    if (withScores && nested) out.array(2);
    out.bulk(nameIn(field));
    if (withScores) out.double(scoreText(c, num));
  };
}

/** Returns the score order of the sorted set in argument i, or null for a missing key. A write invalidates it. */
export function readOrder(c: CommandContext, i: number): ScoreOrder | null {
  const items = c.look(i, ZSET);
  return items === null ? null : ranksOf(c, i, items);
}

/**
 * Returns the score order of a sorted set. The order of a large set is built in time slices, unless the command is
 * nested. In that case the function throws MISS, and the command runs again when the order is ready.
 */
export function ranksOf(c: CommandContext, i: number, found: ItemLookup): ScoreOrder {
  if (found instanceof EncodedItems) return ScoreOrder.of(found);
  const items = found as Items;
  if (items.order === null) items.requireAllLeaves();
  // A set of one leaf may be a temporary copy of a packed key, whose order would be gone when the command runs again.
  const mayPrepare = items.order === null && items.leaves.onlyLeaf === null && c.whole === c.argv;
  if (mayPrepare && COPY_AT_ONCE.isExceededBy(items.size))
    c.keys.scope.miss({ db: c.db, key: c.argv.str(i), slot: c.slot(i), preparation: new ScoreOrderBuilder(items) });
  return scoreOrderOf(items);
}

function replyScore(c: CommandContext, items: ItemLookup | null, i: number): void {
  const { argv, out } = c;
  const item = items?.get(fieldNamedBy(ZSET, argv, i)) ?? null;
  if (item === null) out.nil();
  else out.double(scoreText(c, item.num));
}

function zscore(c: CommandContext): void {
  replyScore(c, c.look(1, ZSET), 2);
}

function zrank(reverse: boolean): Handler {
  return (c) => {
    const { argv, out } = c;
    const withScore = argv.argc > 3;
    if (argv.argc > 4) throw wrongArity(argv.lower(0));
    if (withScore && !argv.is(3, 'WITHSCORE')) throw SYNTAX_ERROR;
    const items = c.look(1, ZSET);
    const item = items?.get(fieldNamedBy(ZSET, argv, 2)) ?? null;
    if (item === null) {
      if (withScore) out.nilArray();
      else out.nil();
      return;
    }
    const rank = ranksOf(c, 1, items!).rank(item);
    if (withScore) out.array(2);
    out.int(reverse ? items!.size - 1 - rank : rank);
    if (withScore) out.double(scoreText(c, item.num));
  };
}

function zrandmember(c: CommandContext): void {
  const { argv, out } = c;
  const { random } = c;
  if (argv.argc === 2) {
    const order = readOrder(c, 1);
    if (order === null) out.nil();
    else out.bulk(nameIn(order.at(pickRanks(random, order.size, 1)[0])!.field));
    return;
  }
  const [count, withScores] = readPicks(argv, 'WITHSCORES');
  const order = readOrder(c, 1);
  if (order === null || count >= order.size) {
    // If the count covers the whole set, Redis returns the members in descending order.
    replyMembers(c, order?.slice(0, order.size, true) ?? [], withScores);
    return;
  }
  const ranks = pickRanks(random, order.size, Number(count));
  const write = memberWriter(c, out, ranks.length, withScores);
  for (const rank of ranks) write(order.at(rank)!);
}

function zscan(c: CommandContext): void {
  const most = c.server.config.num('zset-max-listpack-entries');
  const all = (items: Items) => (items.size > most || isOutgrown(c) ? null : scoreOrderOf(items).slice(0, items.size));
  scanItems(c, ZSET, all, ({ num }) => c.out.bulk(scoreText(c, num)));
}

// ---------------------------------------------------------------------- the table's part

const SEVERAL_ELEMENTS = ['2.4.0', 'Accepts multiple elements.'] as const;

const RANKS = {
  arity: -3,
  flags: ['readonly', 'fast'],
  keys: RO_ACCESS,
  since: '2.0.0',
  complexity: 'O(log(N))',
  syntax: 'key member [WITHSCORE]',
  history: [['7.2.0', 'Added the optional `WITHSCORE` argument.']],
} as const;
const POPS = {
  arity: -2,
  flags: ['write', 'fast'],
  keys: RW_ACCESS_DELETE,
  since: '5.0.0',
  complexity:
    'O(log(N)*M) with N being the number of elements in the sorted set, and M being the number of elements popped.',
  syntax: 'key [count]',
} as const;

export const zsetCommands = family({ group: 'sorted-set', categories: ['sortedset'], since: '1.2.0' }, [
  {
    name: 'zadd',
    arity: -4,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_UPDATE,
    summary: 'Puts members in a sorted set, or gives them other scores.',
    complexity: 'O(log(N)) for each item added, where N is the number of elements in the sorted set.',
    syntax: 'key [NX | XX] [GT | LT] [change:CH] [increment:INCR] score member [score member ...]',
    history: [
      SEVERAL_ELEMENTS,
      ['3.0.2', 'Added the `XX`, `NX`, `CH` and `INCR` options.'],
      ['6.2.0', 'Added the `GT` and `LT` options.'],
    ],
    handler: byLeaves(zadd(0), SECOND_OF_PAIRS),
  },
  sizeCommand('zcard', ZSET, 'Gives the number of members of a sorted set.'),
  {
    name: 'zincrby',
    arity: 4,
    flags: ['write', 'denyoom', 'fast'],
    keys: RW_ACCESS_UPDATE,
    summary: "Adds to a member's score.",
    complexity: 'O(log(N)) where N is the number of elements in the sorted set.',
    syntax: 'key increment member',
    handler: byLeaves(zadd(INCR), SECOND_OF_PAIRS),
  },
  {
    name: 'zmpop',
    arity: -4,
    flags: ['write'],
    keys: [{ flags: ['RW', 'access', 'delete'], begin: 1, keynum: { at: 0, first: 1, step: 1 } }],
    summary: 'Takes the members with the lowest or highest scores from the first of several sorted sets that has any.',
    since: '7.0.0',
    complexity:
      'O(K) + O(M*log(N)) where K is the number of provided keys, N being the number of elements in the sorted set, and M being the number of elements popped.',
    syntax: 'numkeys key [key ...] <MIN | MAX> [COUNT count]',
    handler: byLeaves((c) => zmpop(c)),
  },
  {
    name: 'zmscore',
    arity: -3,
    flags: ['readonly', 'fast'],
    keys: RO_ACCESS,
    summary: 'Gives the scores of several members.',
    since: '6.2.0',
    complexity: 'O(N) where N is the number of members being requested.',
    syntax: 'key member [member ...]',
    handler: eachNamed(ZSET, replyScore),
  },
  {
    ...POPS,
    name: 'zpopmax',
    summary: 'Takes the members with the highest scores.',
    handler: byLeaves(zpop(true)),
  },
  {
    ...POPS,
    name: 'zpopmin',
    summary: 'Takes the members with the lowest scores.',
    handler: byLeaves(zpop(false)),
  },
  {
    name: 'zrandmember',
    arity: -2,
    flags: ['readonly'],
    keys: RO_ACCESS,
    tips: ['nondeterministic_output'],
    summary: 'Gives members of a sorted set, picked at random.',
    since: '6.2.0',
    complexity: 'O(N) where N is the number of elements returned',
    syntax: 'key [count [WITHSCORES]]',
    handler: zrandmember,
  },
  {
    ...RANKS,
    name: 'zrank',
    summary: 'Tells how many members come before one.',
    handler: byLeaves(zrank(false), ONE_NAME),
  },
  {
    name: 'zrem',
    arity: -3,
    flags: ['write', 'fast'],
    keys: RW_DELETE,
    summary: 'Deletes members of a sorted set; the last one takes the key with it.',
    complexity:
      'O(M*log(N)) with N being the number of elements in the sorted set and M the number of elements to be removed.',
    syntax: 'key member [member ...]',
    history: [SEVERAL_ELEMENTS],
    handler: byLeaves((c) => removeMembers(c, ZSET, 'zrem'), ALL_NAMES),
  },
  {
    ...RANKS,
    name: 'zrevrank',
    summary: 'Tells how many members come after one.',
    handler: byLeaves(zrank(true), ONE_NAME),
  },
  {
    ...SCANS_ITEMS,
    name: 'zscan',
    summary: 'Walks over the members of a sorted set and their scores.',
    syntax: 'key cursor [MATCH pattern] [COUNT count] [NOSCORES]',
    handler: byLeaves(zscan),
  },
  {
    name: 'zscore',
    arity: 3,
    flags: ['readonly', 'fast'],
    keys: RO_ACCESS,
    summary: "Gives a member's score.",
    syntax: 'key member',
    handler: byLeaves(zscore, ONE_NAME),
  },
]);
