/**
 * Parses the arguments of `FT.AGGREGATE` into a plan. A plan is a list of *stages*. Each stage changes or drops rows
 * one at a time (`APPLY`, `FILTER`), and ends in a step that collects them (`collectors.ts`).
 *
 * Each node parses the arguments for itself, and the rows of the first stage travel without their names. So all nodes
 * must make the same plan, and a change to the first stage or its slots needs a new version of the bus protocol.
 *
 * A plan may have some things that Redis refuses:
 * - a second `SORTBY`, or one by a property that is made only after a `LIMIT`, which then begins a step of its own;
 * - a field that is not `SORTABLE` in an expression without `LOAD`, and any field of a hash after `LOAD *`;
 * - a property without its `@` in `GROUPBY` and `SORTBY`, a property twice in `GROUPBY`, and `LIMIT 5 0`;
 * - options such as `VERBATIM` after the steps.
 */

import type { Allowance } from '../../base/budget.ts';
import { ReplyError } from '../../base/errors.ts';
import { Arguments, notBuilt, shown, unknownArgument } from '../core/arguments.ts';
import type { Meter } from '../core/meter.ts';
import { isTrue, type Row } from '../core/values.ts';
import type { Expression } from '../expressions/evaluation.ts';
import { parseExpression } from '../expressions/expression.ts';
import { MAX_FIELDS, type Schema } from '../index/schema.ts';
import type { Content } from '../query/local-search.ts';
import { QueryOptions, type Search } from '../query/options.ts';
import type { Grouping, Sort } from './collectors.ts';
import { Columns, DocumentColumns } from './columns.ts';
import { joinPages, MAX_KEYS, type Page, readCount, readLimit, readSortBy, type SortKey } from './pages.ts';
import { parseReducer, reducerNamed } from './reducers.ts';

export const MAX_STEPS = 1024;
const MAX_REDUCER_ARGUMENTS = 8;
const SCORE_PROPERTY = '__score';
/** As in Redis, a cursor gives this many rows at a time unless `COUNT` says otherwise. */
export const CURSOR_ROWS = 1000;
/** As in Redis, a cursor is deleted when it has not been read for this long, or for a shorter `MAXIDLE`, in ms. */
export const MAX_IDLE_MS = 300_000;
/** The other options that Redis accepts for `FT.AGGREGATE`, and those that it accepts only for `FT.SEARCH`. */
const NOT_BUILT =
  `BM25STD_TANH_FACTOR EXPANDER EXPLAINSCORE FORMAT INFIELDS INKEYS NOCONTENT NOSTOPWORDS PAYLOAD WITHPAYLOADS
  WITHRAWIDS WITHSCORES WITHSORTKEYS`.split(/\s+/);
const ONLY_FOR_SEARCH = ['HIGHLIGHT', 'RETURN', 'SUMMARIZE'];

export interface Stage {
  /** Each step changes the row, and returns false to drop it. */
  readonly steps: ((row: Row, meter: Meter) => boolean)[];
  /** True if a step may drop rows. */
  filters: boolean;
  collector: Sort | Grouping;
  /** True if the stage ends in a `SORTBY` or `LIMIT`. The reply then counts the rows that have reached that step. */
  isPage: boolean;
}

export interface CursorOptions {
  count: number;
  idleMs: number;
}

export interface Plan extends Search {
  /** Makes the first row of a document. */
  readonly content: Content;
  readonly stages: readonly Stage[];
  /** The properties of the final rows. */
  readonly columns: Columns;
  readonly cursor: CursorOptions | null;
}

const unsorted = (): Sort => ({ kind: 'sort', keys: [], offset: 0, count: Infinity });
const newStage = (): Stage => ({ steps: [], filters: false, collector: unsorted(), isPage: false });

interface Reduction {
  readonly name: string;
  readonly args: readonly string[];
  readonly alias: string;
}

class Planner {
  readonly stages = [newStage()];
  columns: Columns;
  private readonly documents: DocumentColumns;
  private readonly parameters: ReadonlyMap<string, string>;
  private readonly allowance: Allowance;

  constructor(documents: DocumentColumns, parameters: ReadonlyMap<string, string>, allowance: Allowance) {
    this.allowance = allowance;
    this.columns = this.documents = documents;
    this.parameters = parameters;
  }

  private get stage(): Stage {
    return this.stages[this.stages.length - 1];
  }

  /** The `SORTBY` or `LIMIT` before this stage, if no rows have been dropped since. */
  private get lastPage(): Sort | null {
    const last = this.stages.at(-2);
    return last?.isPage && !this.stage.filters ? (last.collector as Sort) : null;
  }

  endStage(collector: Sort | Grouping, isPage: boolean): void {
    Object.assign(this.stage, { collector, isPage });
    this.stages.push(newStage());
  }

  /** Loads the listed properties, or the whole key if `list` is null. */
  load(list: readonly string[] | null): void {
    if (this.columns !== this.documents) throw new ReplyError('ERR LOAD must come before GROUPBY');
    if (list === null) this.documents.loadWholeKey();
    for (const args = new Arguments(list ?? []); !args.isDone;)
      this.documents.load(args.next('LOAD'), args.take('AS') ? args.next('AS') : undefined);
  }

  apply(text: string, name: string): void {
    const expression = this.expression(text);
    const slot = this.columns.define(name, false);
    this.stage.steps.push((row, meter) => {
      row[slot] = expression(row, meter);
      return true;
    });
  }

  filter(text: string): void {
    const expression = this.expression(text);
    this.stage.filters = true;
    this.stage.steps.push((row, meter) => isTrue(expression(row, meter)));
  }

  group(properties: readonly string[], reductions: readonly Reduction[]): void {
    const keys = properties.map((property) => this.columns.use(property));
    const reducers = reductions.map(({ name, args }) => parseReducer(name, args, this.columns));
    const output = new Columns();
    for (const { name, isLoaded } of keys) output.define(name, isLoaded, true);
    for (const { alias } of reductions) {
      if (output.shown.has(alias)) throw new ReplyError(`Property \`${shown(alias)}\` specified more than once`);
      output.define(alias, false);
    }
    this.endStage({ kind: 'group', slots: keys.map(({ slot }) => slot), reducers, output }, false);
    this.columns = output;
  }

  /** Plans the first of the pages, with all that join it, and removes them from the list. */
  page(pages: Page[]): void {
    const first = pages.shift()!;
    // A bare `SORTBY 0` does nothing, so it does not decide where the page runs.
    if (first.keys?.length === 0 && first.count === undefined) return;
    const exists = (property: string) => this.columns.has(property);
    const { keys, offset, count = Infinity } = joinPages(first, pages, exists);
    if (keys !== undefined) this.sort(keys, offset === undefined ? count : Infinity);
    if (offset !== undefined) this.limit(offset, count);
  }

  private sort(list: readonly SortKey[], max: number): void {
    const named = list.map(({ property, sign }) => ({ slot: this.columns.use(property).slot, sign }));
    // A repeated property decides nothing, and would only multiply the work of each comparison.
    const keys = named.filter((key) => key === named.find(({ slot }) => slot === key.slot));
    const page = this.lastPage;
    // A `LIMIT` with only `LOAD` between it and a `SORTBY` applies to the sorted rows.
    if (page?.keys.length === 0 && this.stage.steps.length === 0)
      Object.assign(page, { keys, count: Math.max(0, Math.min(page.count, max - page.offset)) });
    else this.endStage({ ...unsorted(), keys, count: max }, true);
  }

  private limit(offset: number, count: number): void {
    const page = this.lastPage;
    // Joining the two steps lets the sort keep only the rows that it needs.
    if (page === null) this.endStage({ ...unsorted(), offset, count }, true);
    else
      Object.assign(page, { offset: page.offset + offset, count: Math.max(0, Math.min(count, page.count - offset)) });
  }

  private expression(text: string): Expression {
    const expression = parseExpression(text, {
      slotOf: (property) => this.columns.use(property).slot,
      parameter: (name) => {
        const value = this.parameters.get(name);
        if (value === undefined) throw new ReplyError(`No such parameter \`${shown(name)}\``);
        return value;
      },
    });
    this.allowance.take(expression.bytes);
    return expression;
  }
}

function readReductions(args: Arguments): Reduction[] {
  const reductions: Reduction[] = [];
  while (args.take('REDUCE')) {
    const name = reducerNamed(args.next('REDUCE'));
    const list = args.counted(name, MAX_REDUCER_ARGUMENTS);
    // Clients know the name that Redis generates.
    const generated = `__generated_alias${name}${list.map((arg) => arg.replace(/^@/, '')).join()}`;
    const alias = args.take('AS') ? args.next('AS') : generated.replace(/[A-Z]+/g, (upper) => upper.toLowerCase());
    reductions.push({ name, args: list, alias });
  }
  return reductions;
}

/** The steps of a command, each as a function that plans it. */
class Steps {
  readonly all: ((planner: Planner) => void)[] = [];
  /** The `SORTBY`s and `LIMIT`s since the last `GROUPBY`. */
  private pages: Page[] = [];

  /** Reads the arguments of a step. Returns false if the option is not a step. */
  read(option: string, args: Arguments): boolean {
    const { all, pages } = this;
    if (option === 'LOAD') {
      const list = args.take('*') ? null : args.counted(option, 3 * MAX_FIELDS);
      all.push((planner) => planner.load(list));
    } else if (option === 'APPLY') {
      const text = args.next(option);
      const name = args.take('AS') ? args.next('AS') : text;
      all.push((planner) => planner.apply(text, name));
    } else if (option === 'FILTER') {
      const text = args.next(option);
      all.push((planner) => planner.filter(text));
    } else if (option === 'GROUPBY') {
      const [properties, reductions] = [args.counted(option, MAX_KEYS), readReductions(args)];
      all.push((planner) => planner.group(properties, reductions));
      this.pages = [];
    } else if (option === 'SORTBY' || option === 'LIMIT') {
      const page = option === 'SORTBY' ? readSortBy(args) : readLimit(args);
      pages.push(page);
      // An earlier page may have taken this one in.
      all.push((planner) => pages[0] === page && planner.page(pages));
    } else return false;
    return true;
  }
}

/** Reads `COUNT` and `MAXIDLE` into `options`, as far as they come next. */
export function readCursorOptions(args: Arguments, options: CursorOptions): CursorOptions {
  for (;;) {
    if (args.take('COUNT')) options.count = readCount(args, 'COUNT') || options.count;
    else if (args.take('MAXIDLE')) options.idleMs = Math.min(args.number('MAXIDLE', 0) || Infinity, MAX_IDLE_MS);
    else return options;
  }
}

/**
 * Parses the arguments that follow the index's name.
 * @param maxBytes the size limit of a reply, beyond which a value need not be loaded
 */
export function parsePlan(list: readonly string[], schema: Schema, maxBytes: number, allowance: Allowance): Plan {
  const args = new Arguments(list);
  const text = args.next('the query');
  const options = new QueryOptions();
  const steps = new Steps();
  let cursor: CursorOptions | null = null;
  let addsScores = false;
  // The steps are planned afterwards, because options such as `PARAMS` may follow them.
  while (!args.isDone) {
    const option = args.keyword('FT.AGGREGATE');
    if (steps.read(option, args)) continue;
    if (option === 'ADDSCORES') addsScores = true;
    else if (option === 'WITHCURSOR') cursor = readCursorOptions(args, { count: CURSOR_ROWS, idleMs: MAX_IDLE_MS });
    else if (NOT_BUILT.includes(option)) throw notBuilt(`the option ${option} of FT.AGGREGATE`);
    else if (ONLY_FOR_SEARCH.includes(option)) throw new ReplyError(`${option} is not supported on FT.AGGREGATE`);
    else if (!options.read(option, args)) throw unknownArgument(args.last);
  }
  if (steps.all.length > MAX_STEPS) throw new ReplyError(`ERR an aggregation has at most ${MAX_STEPS} steps`);

  const { dialect, timeoutMs, parameters } = options;
  const query = options.parse(text, schema, allowance);
  const documents = new DocumentColumns(schema, dialect, maxBytes, allowance);
  const planner = new Planner(documents, parameters, allowance);
  if (addsScores) documents.compute(SCORE_PROPERTY, ({ score }) => score);
  for (const distance of query.distances) {
    const slot = documents.compute(distance.name!, ({ doc }, meter) => distance.distanceOf(doc, meter));
    // Each node finds its own nearest docs, so the first stage must choose the nearest of them all.
    if (distance === query.knn?.query)
      planner.endStage({ ...unsorted(), keys: [{ slot, sign: 1 }], count: query.knn.count }, false);
  }
  for (const step of steps.all) step(planner);
  const { stages, columns } = planner;
  const scorer = addsScores ? options.scorer : null;
  return { ...query, keys: null, scorer, dialect, timeoutMs, content: documents.content(), stages, columns, cursor };
}
