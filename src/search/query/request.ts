/** Parses the arguments of `FT.SEARCH`: the query, and which hits and fields the reply is to contain. */
import { ReplyError } from '../../base/errors.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import { parsePath } from '../../json/path.ts';
import { Arguments, notBuilt, shown } from '../core/arguments.ts';
import { type Field, MAX_FIELDS, type Schema, type Source, skipLanguage } from '../index/schema.ts';
import { MAX_HITS, parseQuery, type Query } from './query.ts';
import { QueryText } from './query-text.ts';

const DEFAULT_HITS = 10;
const MAX_PARAMETERS = 4096;
export const MAX_NAMED_KEYS = 10_000;
const LAST_DIALECT = 4;
/** How long a node works on a query, unless `TIMEOUT` says otherwise; and at most. */
const DEFAULT_TIMEOUT_MS = 10_000;
const MAX_TIMEOUT_MS = 60_000;

interface Options {
  offset: number;
  count: number;
  isDescending: boolean;
  hasContent: boolean;
  /** Null for the whole key. */
  returned: Source[] | null;
  /** `INKEYS`; null for all. */
  keys: readonly string[] | null;
  dialect: number;
  timeoutMs: number;
}

export interface Request extends Query, Readonly<Options> {
  /** Null for the order of distances, or else of keys. */
  readonly sortBy: Field | null;
}

function readReturned(args: Arguments, { byName, keyType }: Schema): Source[] {
  const sources = new Map<string, Source>();
  while (!args.isDone) {
    const identifier = args.next('RETURN');
    const name = args.take('AS') ? args.next('AS') : identifier;
    const path = keyType !== HASH && identifier.startsWith('$') ? parsePath(identifier) : null;
    sources.set(name, { ...(byName.get(identifier) ?? { identifier, path }), name });
  }
  return [...sources.values()];
}

function sortField(name: string, { byName }: Schema): Field {
  const field = byName.get(name) ?? byName.get(name.replace(/^@/, ''));
  if (field === undefined) throw new ReplyError(`Property \`${shown(name)}\` not loaded nor in schema`);
  if (field.type === 'VECTOR' || field.type === 'GEO') throw notBuilt(`SORTBY a ${field.type} field`);
  return field;
}

/** @param list the arguments behind the name of the index */
export function parseRequest(list: readonly string[], schema: Schema): Request {
  const args = new Arguments(list);
  const text = args.next('the query');
  const parameters = new Map<string, string>();
  let sortName: string | null = null;
  const options: Options = {
    offset: 0,
    count: DEFAULT_HITS,
    isDescending: false,
    hasContent: true,
    returned: null,
    keys: null,
    dialect: 1,
    timeoutMs: DEFAULT_TIMEOUT_MS,
  };
  while (!args.isDone) {
    const option = args.keyword('FT.SEARCH');
    if (option === 'LIMIT') {
      options.offset = args.integer('the offset of LIMIT', 0, MAX_HITS);
      options.count = args.integer('the count of LIMIT', 0, MAX_HITS - options.offset);
    } else if (option === 'SORTBY') {
      sortName = args.next(option);
      options.isDescending = !args.take('ASC') && args.take('DESC');
    } else if (option === 'PARAMS') {
      const pairs = new Arguments(args.counted(option, 2 * MAX_PARAMETERS));
      while (!pairs.isDone) parameters.set(pairs.next(option), pairs.next(option));
    } else if (option === 'RETURN')
      options.returned = readReturned(new Arguments(args.counted(option, MAX_FIELDS)), schema);
    else if (option === 'TIMEOUT')
      options.timeoutMs = Math.min(args.integer(option, 0, Number.MAX_SAFE_INTEGER) || Infinity, MAX_TIMEOUT_MS);
    else if (option === 'NOCONTENT') options.hasContent = false;
    else if (option === 'INKEYS') options.keys = args.counted(option, MAX_NAMED_KEYS);
    else if (option === 'DIALECT') options.dialect = args.integer(option, 1, LAST_DIALECT);
    else if (option === 'LANGUAGE') skipLanguage(args);
    else if (option !== 'VERBATIM' && option !== 'WITHCOUNT') throw notBuilt(`the option ${option} of FT.SEARCH`);
  }
  if (options.returned?.length === 0) options.hasContent = false;
  const query = parseQuery(new QueryText(text, options.dialect, parameters), schema);
  const sortBy = sortName === null || sortName === query.knn?.name ? null : sortField(sortName, schema);
  return { ...options, ...query, sortBy };
}
