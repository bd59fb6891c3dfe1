/** Implements unions, intersections and differences of sorted sets. Members of plain sets have a score of 1. */
import { ReplyError, SYNTAX_ERROR } from '../../base/errors.ts';
import {
  difference,
  intersection,
  largestResultOf,
  MemberCursor,
  type MemberSource,
  type SetOperation,
  union,
} from '../../crdt/batch/set-algebra.ts';
import { isScored } from '../../crdt/collections/zset.ts';
import { nameIn } from '../../crdt/core/hashed-fields.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { SET, ZSET } from '../../crdt/core/kinds.ts';
import type { Argv } from '../../resp/argv.ts';
import { double, integer, integerFrom, waiterOf } from '../core/args.ts';
import { type CommandContext, family, type Handler, type KeySpec, keyAt } from '../core/command.ts';
import { checkRepeats } from '../core/size-limits.ts';
import { storeCollected } from './zset-ranges.ts';
import { replyMembers } from './zsets.ts';

const NOT_A_WEIGHT = new ReplyError('ERR weight value is not a float');

/** Combines two scores of a member. */
type Aggregate = (a: number, b: number) => number;

const AGGREGATES: Readonly<Record<string, Aggregate>> = {
  sum: (a, b) => zeroIfNaN(a + b),
  count: (a, b) => zeroIfNaN(a + b),
  min: Math.min,
  max: Math.max,
};

/** Replaces NaN with 0. As in Redis, the sum of opposite infinities is 0. */
function zeroIfNaN(n: number): number {
  return Number.isNaN(n) ? 0 : n;
}

/** A cursor over one of the source sets, with that set's weight. */
class WeightedSet extends MemberCursor {
  weight = 1;
  /** True for a plain set, whose members all have a score of 1. */
  isPlain: boolean;

  constructor(items: Items | null) {
    super(items);
    this.isPlain = items !== null && !isScored(items.at(0)!);
  }

  override get score(): number {
    return zeroIfNaN(this.weight * (this.isPlain ? 1 : super.score));
  }
}

interface AlgebraQuery {
  sources: WeightedSet[];
  aggregate: Aggregate;
  withScores: boolean;
  /** The number of members after which counting stops, or 0 for no limit. */
  limit: number;
}

/** Visits members with their new scores, until `visit` returns false. */
function visitCombined(
  operation: SetOperation,
  { sources, aggregate }: AlgebraQuery,
  visit: (set: WeightedSet, score: number) => unknown,
): void {
  // As in Redis, scores are combined from the smallest set to the largest. The order matters because each step rounds.
  if (operation !== difference) sources.sort((a, b) => a.size - b.size);
  operation(sources, (having) => {
    let { score } = having[0];
    for (let i = 1; i < having.length; i++) score = aggregate(score, having[i].score);
    return visit(having[0], score);
  });
}

// ---------------------------------------------------------------------- commands

interface AlgebraForm {
  operation: SetOperation;
  /** The name of the event in keyspace notifications, for a command that stores its result in argument 1. */
  event?: string;
  /** True if the command replies only with the number of members. */
  counts?: boolean;
}

function readSources(c: CommandContext, at: number): WeightedSet[] {
  const { argv } = c;
  const count = integer(argv, at);
  if (count < 1) throw new ReplyError(`ERR at least 1 input key is needed for '${argv.lower(0)}' command`);
  if (at + count >= argv.argc) throw SYNTAX_ERROR;
  checkRepeats(c, at + 1, at + 1 + count);
  return Array.from({ length: count }, (_, i) => new WeightedSet(c.read(at + 1 + i, ZSET, SET)));
}

function readQuery(
  argv: Argv,
  from: number,
  sources: WeightedSet[],
  { operation, event, counts }: AlgebraForm,
): AlgebraQuery {
  const query: AlgebraQuery = { sources, aggregate: AGGREGATES.sum, withScores: false, limit: 0 };
  const weighs = operation !== difference && !counts;
  for (let i = from; i < argv.argc; i++) {
    const left = argv.argc - i - 1;
    if (weighs && left >= sources.length && argv.is(i, 'WEIGHTS'))
      for (const source of sources) source.weight = double(argv, ++i, NOT_A_WEIGHT);
    else if (weighs && left > 0 && argv.is(i, 'AGGREGATE')) {
      const name = argv.lower(++i);
      if (!Object.hasOwn(AGGREGATES, name)) throw SYNTAX_ERROR;
      query.aggregate = AGGREGATES[name];
    } else if (event === undefined && !counts && argv.is(i, 'WITHSCORES')) query.withScores = true;
    else if (counts && left > 0 && argv.is(i, 'LIMIT'))
      query.limit = integerFrom(argv, ++i, 0, "LIMIT can't be negative");
    else throw SYNTAX_ERROR;
  }
  if (query.aggregate === AGGREGATES.count) for (const source of sources) source.isPlain = true;
  return query;
}

function algebraHandler(form: AlgebraForm): Handler {
  return (c) => {
    const { event, counts, operation } = form;
    const at = event === undefined ? 1 : 2;
    const sources = readSources(c, at);
    const query = readQuery(c.argv, at + 1 + sources.length, sources, form);
    if (counts) {
      let count = 0;
      visitCombined(operation, query, () => ++count !== query.limit);
      c.out.int(count);
    } else if (event !== undefined) {
      const target = c.change(1, ZSET, true);
      const run: MemberSource = (add) => visitCombined(operation, query, ({ leaf }, score) => add(leaf!, score));
      storeCollected(
        c,
        target,
        target.buildMembers([...sources], largestResultOf(operation, sources), run, waiterOf(c)),
        event,
      );
    } else {
      const found: Item[] = [];
      visitCombined(operation, query, ({ field }, num) => found.push({ field, data: '', num }));
      replyMembers(c, found.sort(byScoreAndName), query.withScores);
    }
  };
}

function byScoreAndName(a: Item, b: Item): number {
  if (a.num !== b.num) return a.num < b.num ? -1 : 1;
  return nameIn(a.field) < nameIn(b.field) ? -1 : 1;
}

// ---------------------------------------------------------------------- the table's part

const SOURCES: KeySpec[] = [{ flags: ['RO', 'access'], begin: 1, keynum: { at: 0, first: 1, step: 1 } }];
const TARGET_AND_SOURCES: KeySpec[] = [
  keyAt(1, 'OW', 'update'),
  { flags: ['RO', 'access'], begin: 2, keynum: { at: 0, first: 1, step: 1 } },
];
const WEIGHED =
  'numkeys key [key ...] [WEIGHTS weight:integer [weight:integer ...]] [AGGREGATE <SUM | MIN | MAX | COUNT>]';
const COUNTS = [['8.8.0', 'Has `AGGREGATE COUNT`.']] as const;
const UNITING =
  'O(N)+O(M*log(M)) with N being the sum of the sizes of the input sorted sets, and M being the number of elements in the resulting sorted set.';
const INTERSECTING =
  'O(N*K)+O(M*log(M)) worst case with N being the smallest input sorted set, K being the number of input sorted sets and M being the number of elements in the resulting sorted set.';
const SUBTRACTING =
  'O(L + (N-K)log(N)) worst case where L is the total number of elements in all the sets, N is the size of the first set, and K is the size of the result set.';

const COMBINES = { arity: -3, flags: ['readonly'], keys: SOURCES } as const;
const STORES_RESULT = { arity: -4, flags: ['write', 'denyoom'], keys: TARGET_AND_SOURCES } as const;

export const zsetUnionCommands = family({ group: 'sorted-set', categories: ['sortedset'], since: '6.2.0' }, [
  {
    ...COMBINES,
    name: 'zdiff',
    summary: 'Gives the members of the first sorted set that are in none of the others.',
    complexity: SUBTRACTING,
    syntax: 'numkeys key [key ...] [WITHSCORES]',
    handler: algebraHandler({ operation: difference }),
  },
  {
    ...STORES_RESULT,
    name: 'zdiffstore',
    summary: 'Stores the members of the first sorted set that are in none of the others.',
    complexity: SUBTRACTING,
    syntax: 'destination numkeys key [key ...]',
    handler: algebraHandler({ operation: difference, event: 'zdiffstore' }),
  },
  {
    ...COMBINES,
    name: 'zinter',
    summary: 'Gives the members that several sorted sets have in common.',
    complexity: INTERSECTING,
    syntax: `${WEIGHED} [WITHSCORES]`,
    history: COUNTS,
    handler: algebraHandler({ operation: intersection }),
  },
  {
    ...COMBINES,
    name: 'zintercard',
    summary: 'Counts the members that several sorted sets have in common.',
    since: '7.0.0',
    complexity:
      'O(N*K) worst case with N being the smallest input sorted set, K being the number of input sorted sets.',
    syntax: 'numkeys key [key ...] [LIMIT limit:integer]',
    handler: algebraHandler({ operation: intersection, counts: true }),
  },
  {
    ...STORES_RESULT,
    name: 'zinterstore',
    summary: 'Stores the members that several sorted sets have in common.',
    since: '2.0.0',
    complexity: INTERSECTING,
    syntax: `destination ${WEIGHED}`,
    history: COUNTS,
    handler: algebraHandler({ operation: intersection, event: 'zinterstore' }),
  },
  {
    ...COMBINES,
    name: 'zunion',
    summary: 'Gives the members of all given sorted sets.',
    complexity: UNITING,
    syntax: `${WEIGHED} [WITHSCORES]`,
    history: COUNTS,
    handler: algebraHandler({ operation: union }),
  },
  {
    ...STORES_RESULT,
    name: 'zunionstore',
    summary: 'Stores the members of all given sorted sets.',
    since: '2.0.0',
    complexity:
      'O(N)+O(M log(M)) with N being the sum of the sizes of the input sorted sets, and M being the number of elements in the resulting sorted set.',
    syntax: `destination ${WEIGHED}`,
    history: COUNTS,
    handler: algebraHandler({ operation: union, event: 'zunionstore' }),
  },
]);
