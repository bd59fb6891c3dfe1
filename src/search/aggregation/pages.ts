/**
 * Reads `SORTBY` and `LIMIT`, and joins them as Redis does. Between two `GROUPBY`s they form a single step, the *page*.
 * It runs where the first of them stands, and the last `MAX` or `LIMIT` decides how many rows it keeps.
 */
import { Arguments } from '../core/arguments.ts';

/** The limit for the properties of one `GROUPBY` or `SORTBY`. */
export const MAX_KEYS = 64;

export interface SortKey {
  readonly property: string;
  /** -1 for a descending order, and otherwise 1. */
  readonly sign: number;
}

/** A `SORTBY`, a `LIMIT`, or several of them joined. It has only the members that the client has given. */
export interface Page {
  readonly keys?: readonly SortKey[];
  readonly offset?: number;
  readonly count?: number;
}

export const readCount = (args: Arguments, what: string) => args.integer(what, 0, Number.MAX_SAFE_INTEGER);

export function readSortBy(args: Arguments): Page {
  const readMax = (from: Arguments) => (from.take('MAX') ? { count: readCount(from, 'MAX') || Infinity } : null);
  const list = new Arguments(args.counted('SORTBY', 2 * MAX_KEYS));
  const keys: SortKey[] = [];
  let max = readMax(args);
  while (!list.isDone) {
    // node-redis counts `MAX` among the arguments of `SORTBY`.
    const inner = keys.length > 0 ? readMax(list) : null;
    if (inner === null) keys.push({ property: list.next('SORTBY'), sign: list.direction() });
    else max = inner;
  }
  return { keys, ...max };
}

export const readLimit = (args: Arguments): Page => ({
  offset: readCount(args, 'the offset of LIMIT'),
  count: readCount(args, 'the count of LIMIT'),
});

/**
 * Joins a page with those that follow it before the next `GROUPBY`, and removes them from `later`.
 *
 * Redis refuses a second `SORTBY`, and one whose property is made only after the page. Here it begins another page.
 * @param exists returns true if a property exists where `first` stands
 */
export function joinPages(first: Page, later: Page[], exists: (property: string) => boolean): Page {
  let page = first;
  while (later.length > 0) {
    const { keys = [] } = later[0];
    if (keys.length > 0 && (page.keys?.length || !keys.every(({ property }) => exists(property)))) break;
    const { offset = page.offset, count = page.count } = later.shift()!;
    // `LIMIT 0 0` asks only for the number of rows, whatever follows it.
    page = { keys: keys.length > 0 ? keys : page.keys, offset, count: page.count === 0 ? 0 : count };
  }
  return page;
}
