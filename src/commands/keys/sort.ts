/**
 * Implements SORT and SORT_RO (https://redis.io/docs/latest/commands/sort/).
 *
 * The keys that BY and GET refer to depend on the elements. Their names are therefore collected first and looked up in
 * two batches: first the keys of BY, then the keys of GET (`sort-patterns`).
 */

import { Allowance, Budget } from '../../base/budget.ts';
import { INFINITY } from '../../base/double.ts';
import { ReplyError, SYNTAX_ERROR, sortsTooMuch, WRONG_TYPE } from '../../base/errors.ts';
import { COPY_AT_ONCE, SORT_VALUE_BYTES } from '../../base/limits.ts';
import { Texts, textsOf } from '../../base/sorting.ts';
import { atOnce, inSlices, type Work } from '../../base/time-slices.ts';
import { collate, collatorOf } from '../../config/collation.ts';
import { loadLeaves } from '../../crdt/batch/build.ts';
import { COLLECTIONS } from '../../crdt/collections/index.ts';
import { ListWriter } from '../../crdt/collections/list.ts';
import { putScore, scoreOrderOf } from '../../crdt/collections/zset.ts';
import { type BulkItems, dotOf } from '../../crdt/core/bulk-items.ts';
import type { Item, Items } from '../../crdt/core/items.ts';
import { LIST, NONE, SET, ZSET } from '../../crdt/core/kinds.ts';
import { PLACE_BYTES } from '../../crdt/core/list-position.ts';
import type { Argv } from '../../resp/argv.ts';
import type { ReplyWriter } from '../../resp/reply.ts';
import { ITEM_BYTES, RAW, type StoredKey } from '../../store/memory/stored-key.ts';
import { replaceCollection } from '../../store/write/collections.ts';
import { checkResult } from '../../store/write/key-size-limit.ts';
import { ranksOf } from '../collections/zsets.ts';
import { deleteKey, integer, workOutOf } from '../core/args.ts';
import { type CommandContext, family, type Handler, type KeySpec, keyAt } from '../core/command.ts';
import { isLong, replyLong } from '../core/long-replies.ts';
import { checkReply } from '../core/size-limits.ts';
import { lookUpValues, type ValueRef, type Values, valueRefOf } from './sort-patterns.ts';

const NOT_NUMBERS = new ReplyError("ERR One or more scores can't be converted into double");

class Options {
  /** The pattern of the values to sort by, or null to sort by the elements. */
  by: string | null = null;
  gets: string[] = [];
  /** True if the elements keep their order. */
  unsorted = false;
  alpha = false;
  /** The collation for ALPHA, or null to compare bytes. As in Redis, STORE always compares bytes. */
  collator: Intl.Collator | null = null;
  descending = false;
  start = 0;
  /** The most elements to return. A negative number means all. */
  count = -1;
  /** The position of the destination key, or 0 if the result is not stored. */
  store = 0;
}

function readOptions(argv: Argv, reads: boolean): Options {
  const options = new Options();
  for (let i = 2; i < argv.argc; i++) {
    const left = argv.argc - i - 1;
    if (argv.is(i, 'ASC')) options.descending = false;
    else if (argv.is(i, 'DESC')) options.descending = true;
    else if (argv.is(i, 'ALPHA')) options.alpha = true;
    else if (left >= 2 && argv.is(i, 'LIMIT')) {
      options.start = integer(argv, ++i);
      options.count = integer(argv, ++i);
    } else if (left >= 1 && !reads && argv.is(i, 'STORE')) options.store = ++i;
    else if (left >= 1 && argv.is(i, 'BY')) {
      options.by = argv.str(++i);
      if (!options.by.includes('*')) options.unsorted = true;
    } else if (left >= 1 && argv.is(i, 'GET')) options.gets.push(argv.str(++i));
    else throw SYNTAX_ERROR;
  }
  return options;
}

// ---------------------------------------------------------------------- the order

/** The values of the result, which are read by their index. */
interface SortResult {
  count: number;
  at: (i: number) => string | null;
}

/**
 * Sorts the elements, and returns the result. The generator yields each list of values that the caller must look up. It
 * yields undefined where a time slice may end.
 */
function* sortElements(
  elements: Texts,
  options: Options,
  allowance: Allowance,
): Generator<(ValueRef | null)[] | undefined, SortResult, Values> {
  const { by, gets, unsorted, descending } = options;
  const { count } = elements;
  let order: Uint32Array | null = null;
  if (!unsorted) {
    if (by !== null) allowance.take(count * (SORT_VALUE_BYTES + by.length));
    const weights = by === null ? null : yield Array.from({ length: count }, (_, i) => valueRefOf(by, elements.at(i)));
    order = yield* orderByWeights(elements, weights, options);
    if (descending) order.reverse();
  }
  const start = Math.min(Math.max(options.start, 0), count);
  const end = options.count < 0 ? count : Math.min(count, start + options.count);
  const shown = (i: number) => elements.at(order === null ? start + i : order[start + i]);
  if (gets.length === 0) return { count: end - start, at: shown };
  const values = (end - start) * gets.length;
  // A lone `GET #` is not counted, because it only returns the elements, which are in memory anyway.
  for (const get of gets)
    if (get !== '#' || gets.length > 1) allowance.take((end - start) * (SORT_VALUE_BYTES + get.length));
  if (gets.length > 1)
    yield* inSlices(end - start, (from, to) => {
      for (let i = from; i < to; i++) allowance.take(shown(i).length * (gets.length - 1));
    });
  const elementOf = (i: number) => shown(Math.floor(i / gets.length));
  const found = gets.every((get) => get === '#')
    ? []
    : yield Array.from({ length: values }, (_, i) => valueRefOf(gets[i % gets.length], elementOf(i)));
  return { count: values, at: (i) => (gets[i % gets.length] === '#' ? elementOf(i) : found[i]) };
}

/**
 * Returns the indexes of the elements in ascending order of their weights.
 * @param weights the values to sort by, or null to sort by the elements themselves
 */
function* orderByWeights(elements: Texts, weights: Values | null, { alpha, collator }: Options): Work<Uint32Array> {
  if (collator !== null)
    return yield* collate(collator, elements.count, (i) => (weights === null ? elements.at(i) : weights[i]));
  if (alpha && weights === null) return yield* elements.orderInSlices();
  const texts = new Texts(elements.count);
  const { w } = texts;
  yield* inSlices(elements.count, (from, to) => {
    for (let i = from; i < to; i++) {
      const start = w.pos;
      const element = elements.at(i);
      const weight = weights === null ? element : weights[i];
      if (!alpha) {
        putScore(w, numberOf(weight));
        w.rawStr(element);
      } else if (weight !== null) {
        // The leading byte makes a missing weight sort before every other weight, even an empty one.
        w.u8(1);
        w.rawStr(weight);
      }
      texts.end(start);
    }
  });
  return yield* texts.orderInSlices();
}

const DECIMAL = /^[\t-\r ]*[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?$/i;

/** Parses a weight as C's `strtod` does. A missing weight is 0. */
function numberOf(weight: string | null): number {
  if (weight === null || weight === '') return 0;
  if (INFINITY.test(weight)) return weight.startsWith('-') ? -Infinity : Infinity;
  const n = DECIMAL.test(weight) ? Number(weight) : Number.NaN;
  if (!Number.isFinite(n)) throw NOT_NUMBERS;
  return n;
}

// ---------------------------------------------------------------------- the command

const SORTED = [LIST, SET, ZSET];

/** Returns the elements in the collection's own order. With DESC they are reversed here if no sorting follows. */
function* elementsOf(items: Items, type: number, options: Options, isScripted: boolean): Work<Texts> {
  const { unsorted, descending, store } = options;
  const elements = new Texts(items.size, items.leafBytes);
  const { w } = elements;
  const add = ({ field, data }: Item) => {
    const start = w.pos;
    w.rawStr(COLLECTIONS[type].name(field, data)!);
    elements.end(start);
  };
  const backwards = unsorted && descending;
  if (type === ZSET) yield* scoreOrderOf(items).each(add, backwards);
  else yield* items.each(add, backwards);
  // A set has no order of its own. It is sorted for STORE and for scripts, whose results must be the same on all nodes.
  if (type !== SET || !unsorted || (store === 0 && !isScripted)) return elements;
  const order = yield* elements.orderInSlices();
  if (descending) order.reverse();
  return textsOf(Array.from(order, (i) => elements.at(i)));
}

/** Sorts the elements, and looks up the values that their patterns refer to. */
function* resultOf(c: CommandContext, elements: Texts, options: Options): Work<SortResult> {
  // The memory of BY and GET grows with elements times patterns, however little is stored. Each run has its own budget.
  const allowance = new Allowance(new Budget(sortsTooMuch, () => c.server.memory.objects));
  const steps = sortElements(elements, options, allowance);
  let step = steps.next([]);
  while (!step.done) {
    if (step.value === undefined) yield;
    step = steps.next(step.value === undefined ? [] : lookUpValues(c, step.value, allowance));
  }
  return step.value;
}

/**
 * Builds the items of a list from the result, unless that is too large to store.
 * @param timestamp the timestamp of the write's event, or another unique timestamp
 */
function* listOf({ keys }: CommandContext, { count, at }: SortResult, timestamp: number): Work<BulkItems> {
  let bytes = 0;
  yield* inSlices(count, (from, to) => {
    for (let i = from; i < to; i++) checkResult(keys, LIST, i + 1, (bytes += PLACE_BYTES + (at(i)?.length ?? 0)));
  });
  const list = new ListWriter(keys.actor, timestamp);
  list.w.ensure(bytes + count * ITEM_BYTES);
  yield* inSlices(count, (from, to) => {
    for (let i = from; i < to; i++) list.add(at(i) ?? '');
  });
  const items = list.toBulk();
  return COPY_AT_ONCE.isExceededBy(count) ? yield* loadLeaves(items, dotOf(keys.actor, 0)) : items;
}

/**
 * Stores the items as a list in the key in argument i. An empty result deletes the key.
 * @param old the key, or null if it does not exist
 * @param to the timestamp of the write's event
 */
function storeList(c: CommandContext, i: number, old: StoredKey | null, items: BulkItems, to: number): void {
  const { argv, keys, db } = c;
  const key = argv.str(i);
  if (items.count === 0) {
    if (old !== null) deleteKey(c, old);
    return;
  }
  const oldType = old?.type ?? NONE;
  replaceCollection(
    keys,
    db,
    keys.ensureObject(db, key, c.slot(i)),
    { type: LIST, deadline: 0, large: false, items },
    to,
  );
  keys.listener.notifyOverwrite(db, key, oldType, LIST);
  keys.listener.notify?.(db, 'sortstore', key, 'l');
}

function* writeValues(out: ReplyWriter, { count, at }: SortResult): Work<void> {
  out.array(count);
  yield* inSlices(count, (from, to) => {
    for (let i = from; i < to; i++) {
      const value = at(i);
      if (i > 0) checkReply({ out }, value?.length ?? 0);
      if (value === null) out.nil();
      else out.bulk(value);
    }
  });
}

function sort(reads: boolean): Handler {
  return (c) => {
    const { argv, keys, out, server } = c;
    const options = readOptions(argv, reads);
    if (options.alpha && options.store === 0) options.collator = collatorOf(server.config.get('locale-collate'));
    const looksUp = options.gets.some((get) => get !== '#') || (options.by !== null && !options.unsorted);
    const o = keys.find(c.db, argv.str(1), c.slot(1));
    const type = o?.type ?? LIST;
    if (!SORTED.includes(type)) throw WRONG_TYPE;
    const items = o === null ? null : o.state!.itemsOf(type)!;
    if (type === ZSET) {
      // Redis converts a sorted set from its compact encoding before sorting it, which OBJECT ENCODING shows.
      o!.flags |= RAW;
      ranksOf(c, 1, items!);
    }
    const { isScripted } = c;
    const find = function* () {
      const elements = items === null ? new Texts(0) : yield* elementsOf(items, type, options, isScripted);
      return yield* resultOf(c, elements, options);
    };
    // A sort that looks up values does not run in time slices, because all values must be from the same moment.
    const isAhead = !looksUp && items !== null && isLong(c, items.size);
    if (options.store === 0) {
      const write = function* (w: ReplyWriter) {
        yield* writeValues(w, yield* find());
      };
      if (isAhead) replyLong(c, 1, items, write);
      else atOnce(write(out));
      return;
    }
    // The lookup removes an expired destination. That removal must get an earlier timestamp than the write.
    const old = keys.peekForWrite(c.db, argv.str(options.store), c.slot(options.store));
    const to = keys.clock.next();
    const make = function* () {
      return yield* listOf(c, yield* find(), to);
    };
    const list = isAhead ? workOutOf(c, 1, items, make) : atOnce(make());
    storeList(c, options.store, old, list, to);
    out.int(list.count);
  };
}

// ---------------------------------------------------------------------- the table's part

const SOURCE: KeySpec = keyAt(1, 'RO', 'access');
const PATTERNS: KeySpec = {
  flags: ['RO', 'access'],
  begin: null,
  notes:
    "For the optional BY/GET keyword. It is marked 'unknown' because the key names derive from the content of the key we sort",
};
const TARGET: KeySpec = {
  flags: ['OW', 'update'],
  begin: null,
  notes:
    "For the optional STORE keyword. It is marked 'unknown' because the keyword can appear anywhere in the argument array",
};
const SYNTAX = 'key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [sorting:<ALPHA>]';
const COMPLEXITY =
  'O(N+M*log(M)) where N is the number of elements in the list or set to sort, and M the number of returned elements. When the elements are not sorted, complexity is O(N).';

/** Returns the positions of the source, of the last target that is named, and of the extra keys. */
function keysOfSort(argv: Argv): number[] {
  let target = 0;
  for (let i = 2; i < argv.argc; i++) {
    if (argv.is(i, 'LIMIT')) i += 2;
    else if (argv.is(i, 'GET') || argv.is(i, 'BY')) i++;
    else if (argv.is(i, 'STORE') && i + 1 < argv.argc) target = ++i;
  }
  return [1, ...(target === 0 ? [] : [target]), ...argv.extraPositions()];
}

/** Returns the first option that names keys by a pattern, or null if there is none or an earlier option is invalid. */
function patternOption(argv: Argv): string | null {
  for (let i = 2; i < argv.argc; i++) {
    const left = argv.argc - i - 1;
    if (argv.is(i, 'BY') && left >= 1) {
      if (argv.str(++i).includes('*')) return 'BY';
    } else if (argv.is(i, 'GET') && left >= 1) return 'GET';
    else if (argv.is(i, 'LIMIT') && left >= 2) i += 2;
    else if (argv.is(i, 'STORE') && left >= 1) i++;
    else if (!argv.is(i, 'ASC') && !argv.is(i, 'DESC') && !argv.is(i, 'ALPHA')) return null;
  }
  return null;
}

const SORTS = { arity: -2, follows: true, findsKeys: true, readsByPattern: patternOption } as const;

export const sortCommands = family({ group: 'generic', categories: ['set', 'sortedset', 'list', 'dangerous'] }, [
  {
    ...SORTS,
    name: 'sort',
    flags: ['write', 'denyoom'],
    keys: [SOURCE, PATTERNS, TARGET],
    getKeys: keysOfSort,
    summary: 'Sorts a list, a set or a sorted set, by its elements or by what other keys say of them.',
    since: '1.0.0',
    complexity: COMPLEXITY,
    syntax: `${SYNTAX} [STORE destination]`,
    handler: sort(false),
  },
  {
    ...SORTS,
    name: 'sort_ro',
    flags: ['readonly'],
    coordinated: true,
    keys: [SOURCE, PATTERNS],
    getKeys: (argv) => [1, ...argv.extraPositions()],
    summary: 'Sorts as SORT does, and never writes.',
    since: '7.0.0',
    complexity: COMPLEXITY,
    syntax: SYNTAX,
    handler: sort(true),
  },
]);
