/** Parses the arguments of `FT.SEARCH`: the query, and which hits and fields the reply is to contain. */

import type { Allowance } from '../../base/budget.ts';
import { parseDouble } from '../../base/double.ts';
import { ReplyError } from '../../base/errors.ts';
import { Arguments, badValue, notBuilt, shown, unknownArgument } from '../core/arguments.ts';
import { isPlace, metersOf } from '../core/distances.ts';
import {
  bytesOfSource,
  type Field,
  type FieldType,
  isIndexed,
  MAX_FIELDS,
  type Schema,
  type Source,
  sourceOf,
} from '../index/schema.ts';
import { MAX_HITS } from './attributes.ts';
import { allOf, type Bound, type Condition, EVERYTHING, inRange, isNear, NOTHING } from './conditions.ts';
import { QueryOptions, type Search } from './options.ts';
import type { Query } from './query.ts';
import type { VectorQuery } from './vector-conditions.ts';

const DEFAULT_HITS = 10;
export const MAX_NAMED_KEYS = 10_000;
export const MAX_FILTERS = 1024;
/** Redis has these options, and Gramme does not. */
const ABSENT_OPTIONS =
  `BM25STD_TANH_FACTOR EXPANDER EXPLAINSCORE FORMAT HIGHLIGHT INFIELDS NOSTOPWORDS PAYLOAD SUMMARIZE
  WITHCURSOR WITHPAYLOADS WITHRAWIDS WITHSORTKEYS`.split(/\s+/);

class Options {
  offset = 0;
  count = DEFAULT_HITS;
  isDescending = false;
  hasContent = true;
  hasScores = false;
  /** The fields of `RETURN`, or null for the whole key. */
  returned: Source[] | null = null;
  keys: readonly string[] | null = null;
}

export interface Request extends Search, Readonly<Options> {
  /** The field or distance of `SORTBY`. Without it, hits are ordered by the distance of `KNN`, or else by score. */
  readonly sortBy: Field | VectorQuery | null;
}

/** Reads the fields of `RETURN`. As in Redis, the first of several fields with one name counts. */
function readReturned(args: Arguments, schema: Schema, allowance: Allowance): Source[] {
  const sources = new Map<string, Source>();
  while (!args.isDone) {
    const identifier = args.next('RETURN');
    const name = args.take('AS') ? args.next('AS') : identifier;
    const source = sourceOf(schema, identifier, name);
    allowance.take(bytesOfSource(source));
    sources.getOrInsert(name, source);
  }
  return [...sources.values()];
}

function sortSource(given: string, { byName }: Schema, { distances }: Query): Field | VectorQuery {
  const find = (name: string) => distances.find((distance) => distance.name === name) ?? byName.get(name);
  const source = find(given) ?? find(given.replace(/^@/, ''));
  if (source === undefined) throw new ReplyError(`Property \`${shown(given)}\` not loaded nor in schema`);
  if ('type' in source && (source.type === 'VECTOR' || source.type === 'GEO'))
    throw notBuilt(`SORTBY a ${source.type} field`);
  return source;
}

function readBound(args: Arguments): Bound {
  const text = args.next('FILTER');
  const bound = { isOpen: text.startsWith('('), value: parseDouble(text.replace(/^\(/, '')) };
  if (Number.isNaN(bound.value)) throw badValue('FILTER', text);
  return bound;
}

/** An option `FILTER` or `GEOFILTER`. Its field is looked up later, because `DIALECT` may follow. */
interface Filter {
  readonly option: string;
  readonly name: string;
  readonly type: FieldType;
  conditionOn(field: Field): Condition;
}

function readFilter(option: string, args: Arguments): Filter {
  const name = args.next(option);
  if (option === 'FILTER') {
    const [low, high] = [readBound(args), readBound(args)];
    return { option, name, type: 'NUMERIC', conditionOn: (field) => inRange(field, low, high) };
  }
  const [lon, lat] = [args.number(option), args.number(option)];
  const meters = metersOf(args.number(option), args.next(option));
  if (meters === null || !isPlace(lon, lat)) throw new ReplyError('ERR GEOFILTER needs a place, a radius and a unit');
  return { option, name, type: 'GEO', conditionOn: (field) => isNear(field, lon, lat, meters) };
}

/** As in a query, nothing is found in a `NOINDEX` field, nor in dialect 1 in a missing or unfitting field. */
function conditionOf({ option, name, type, conditionOn }: Filter, { byName }: Schema, dialect: number): Condition {
  const field = byName.get(name);
  if (field?.type === type) return isIndexed(field) ? conditionOn(field) : NOTHING;
  if (dialect === 1) return NOTHING;
  throw new ReplyError(`ERR ${option} needs an indexed ${type} field, and '${shown(name)}' is none`);
}

/** Parses the arguments that follow the index's name. */
export function parseRequest(list: readonly string[], schema: Schema, allowance: Allowance): Request {
  const args = new Arguments(list);
  const text = args.next('the query');
  const common = new QueryOptions();
  const filters: Filter[] = [];
  let sortName: string | null = null;
  const options = new Options();
  while (!args.isDone) {
    const option = args.keyword('FT.SEARCH');
    if (option === 'LIMIT') {
      options.offset = args.integer('the offset of LIMIT', 0, MAX_HITS);
      options.count = args.integer('the count of LIMIT', 0, MAX_HITS - options.offset);
    } else if (option === 'SORTBY') {
      sortName = args.next(option);
      options.isDescending = args.direction() < 0;
    } else if (option === 'FILTER' || option === 'GEOFILTER') {
      if (filters.push(readFilter(option, args)) > MAX_FILTERS)
        throw new ReplyError(`ERR a search has at most ${MAX_FILTERS} filters`);
    } else if (option === 'RETURN')
      options.returned = readReturned(new Arguments(args.counted(option, MAX_FIELDS)), schema, allowance);
    else if (option === 'NOCONTENT') options.hasContent = false;
    else if (option === 'WITHSCORES') options.hasScores = true;
    else if (option === 'INKEYS') options.keys = args.counted(option, MAX_NAMED_KEYS);
    else if (ABSENT_OPTIONS.includes(option)) throw notBuilt(`the option ${option} of FT.SEARCH`);
    else if (!common.read(option, args)) throw unknownArgument(args.last);
  }
  if (options.returned?.length === 0) options.hasContent = false;
  const query = common.parse(text, schema, allowance);
  const sortBy = sortName === null ? null : sortSource(sortName, schema, query);
  const isRanked = sortBy === null && query.knn === null && !query.words.isEmpty;
  const scorer = options.count > 0 && (isRanked || options.hasScores) ? common.scorer : null;
  const more = filters.map((filter) => conditionOf(filter, schema, common.dialect));
  // The filters change neither a score, nor how close together the query's words stand.
  const condition = { ...query.condition, ...(more.length > 0 && filtered(query.condition, more)) };
  return { ...options, ...query, condition, sortBy, scorer, dialect: common.dialect, timeoutMs: common.timeoutMs };
}

/** Returns true if the request only asks how many docs the index has. */
export const countsAll = ({ condition, knn, keys, count }: Request) =>
  condition.test === EVERYTHING.test && knn === null && keys === null && count === 0;

function filtered(condition: Condition, filters: Condition[]): Pick<Condition, 'test' | 'candidates'> {
  const { test, candidates } = allOf([condition, ...filters]);
  return { test, candidates };
}
