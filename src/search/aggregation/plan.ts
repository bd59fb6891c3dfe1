/**
 * Parses the arguments of `FT.AGGREGATE` into a plan. A plan is a list of *stages*. Each stage changes or drops rows one
 * at a time (`APPLY`, `FILTER`), and ends in a step that collects them (`collectors.ts`).
 */
import { ReplyError } from '../../base/errors.ts';
import type { Allowance } from '../core/allowance.ts';
import { Arguments, notBuilt, shown } from '../core/arguments.ts';
import type { Meter } from '../core/meter.ts';
import { isTrue, type Row } from '../core/values.ts';
import { type Expression, parseExpression } from '../expressions/expression.ts';
import { MAX_FIELDS, type Schema } from '../index/schema.ts';
import type { Content } from '../query/local-search.ts';
import { QueryOptions, type Search } from '../query/options.ts';
import type { Grouping, Sort } from './collectors.ts';
import { Columns, DocumentColumns } from './columns.ts';
import { parseReducer } from './reducers.ts';

const MAX_STEPS = 1024;
/** The limit for the properties of one `GROUPBY` or `SORTBY`. */
const MAX_KEYS = 64;
const MAX_REDUCER_ARGUMENTS = 8;
const SCORE_PROPERTY = '__score';
/** As in Redis, a cursor gives this many rows at a time unless `COUNT` says otherwise. */
export const CURSOR_ROWS = 1000;
/** As in Redis, a cursor is deleted when it has not been read for this long, or for a shorter `MAXIDLE`, in ms. */
const MAX_IDLE_MS = 300_000;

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
    for (const args = new Arguments(list ?? []); !args.isDone; )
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

  sort(list: readonly string[], max: number): void {
    const named: { slot: number; sign: number }[] = [];
    for (const args = new Arguments(list); !args.isDone; ) {
      // node-redis counts `MAX` among the arguments of `SORTBY`.
      if (named.length > 0 && args.take('MAX')) max = readMax(args);
      else named.push({ slot: this.columns.use(args.next('SORTBY')).slot, sign: args.direction() });
    }
    // A repeated property decides nothing, and would only multiply the work of each comparison.
    const keys = named.filter((key) => key === named.find(({ slot }) => slot === key.slot));
    const page = this.lastPage;
    // As in Redis, a `LIMIT` directly before a `SORTBY` applies to the sorted rows.
    if (page?.keys.length === 0 && this.stage.steps.length === 0)
      Object.assign(page, { keys, count: Math.max(0, Math.min(page.count, max - page.offset)) });
    else this.endStage({ ...unsorted(), keys, count: max }, true);
  }

  limit(offset: number, count: number): void {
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

const readCount = (args: Arguments, what: string) => args.integer(what, 0, Number.MAX_SAFE_INTEGER);
const readMax = (args: Arguments) => readCount(args, 'MAX') || Infinity;

function readReductions(args: Arguments): Reduction[] {
  const reductions: Reduction[] = [];
  while (args.take('REDUCE')) {
    const name = args.keyword('REDUCE');
    const list = args.counted(name, MAX_REDUCER_ARGUMENTS);
    // Clients know the name that Redis generates.
    const generated = `__generated_alias${name}${list.map((arg) => arg.replace(/^@/, '')).join()}`;
    const alias = args.take('AS') ? args.next('AS') : generated.replace(/[A-Z]+/g, (upper) => upper.toLowerCase());
    reductions.push({ name, args: list, alias });
  }
  return reductions;
}

/** Reads the arguments of a step. Returns a function that plans it, or null if the option is not a step. */
function readStep(option: string, args: Arguments): ((planner: Planner) => void) | null {
  if (option === 'LOAD') {
    const list = args.take('*') ? null : args.counted(option, 3 * MAX_FIELDS);
    return (planner) => planner.load(list);
  }
  if (option === 'APPLY' || option === 'FILTER') {
    const text = args.next(option);
    if (option === 'FILTER') return (planner) => planner.filter(text);
    const name = args.take('AS') ? args.next('AS') : text;
    return (planner) => planner.apply(text, name);
  }
  if (option === 'GROUPBY') {
    const [properties, reductions] = [args.counted(option, MAX_KEYS), readReductions(args)];
    return (planner) => planner.group(properties, reductions);
  }
  if (option === 'SORTBY') {
    const [list, max] = [args.counted(option, 2 * MAX_KEYS), args.take('MAX') ? readMax(args) : Infinity];
    return (planner) => planner.sort(list, max);
  }
  if (option !== 'LIMIT') return null;
  const [offset, count] = [readCount(args, 'the offset of LIMIT'), readCount(args, 'the count of LIMIT')];
  return (planner) => planner.limit(offset, count);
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
  const steps: ((planner: Planner) => void)[] = [];
  let cursor: CursorOptions | null = null;
  let addsScores = false;
  // The steps are planned afterwards, because options such as `PARAMS` may follow them.
  while (!args.isDone) {
    const option = args.keyword('FT.AGGREGATE');
    const step = readStep(option, args);
    if (step !== null) steps.push(step);
    else if (option === 'ADDSCORES') addsScores = true;
    else if (option === 'WITHCURSOR') cursor = readCursorOptions(args, { count: CURSOR_ROWS, idleMs: MAX_IDLE_MS });
    else if (!options.read(option, args)) throw notBuilt(`the option ${option} of FT.AGGREGATE`);
  }
  if (steps.length > MAX_STEPS) throw new ReplyError(`ERR an aggregation has at most ${MAX_STEPS} steps`);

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
  for (const step of steps) step(planner);
  const { stages, columns } = planner;
  const scorer = addsScores ? options.scorer : null;
  return { ...query, keys: null, scorer, dialect, timeoutMs, content: documents.content(), stages, columns, cursor };
}
