/**
 * Runs the plan of an aggregation. Every node runs the first stage on its share of the keys (`collectShare`). The
 * client's node then merges what they have collected, and runs the other stages (`finishRows`).
 */

import { Allowance, type Budget } from '../../base/budget.ts';
import type { Work } from '../../base/time-slices.ts';
import { Meter } from '../core/meter.ts';
import { bytesOf, type Row, STEP_BYTES, type Value } from '../core/values.ts';
import { nearestFirst } from '../query/hits.ts';
import type { LocalSearch } from '../query/local-search.ts';
import { type Collector, collectorOf } from './collectors.ts';
import { RANK } from './columns.ts';
import type { Plan, Stage } from './plan.ts';

/** The steps for passing on one row. */
const ROW_STEPS = 64;

export interface PipelineDeps {
  readonly rowMemory: Budget;
  random(): number;
}

/** What one node has collected in the first stage. */
export interface Collected {
  /** The number of rows that have reached the stage's collector. */
  readonly total: number;
  readonly parts: Value[];
}

export interface Rows {
  /** The number of rows. As in Redis, it includes those that a final `SORTBY` or `LIMIT` has cut off. */
  readonly total: number;
  readonly rows: Row[];
  /** The memory of the rows, which their owner must release. */
  readonly allowance: Allowance;
}

/** Runs the steps of a stage on a row, and collects it. Returns false if a step has dropped the row. */
function pass({ steps }: Stage, row: Row, collector: Collector, meter: Meter): boolean {
  if (!steps.every((step) => step(row, meter))) return false;
  collector.add(row, meter);
  return true;
}

/** Returns how many documents the first stage needs at most, if the index can select them without their rows. */
function neededDocs({ knn, stages: [{ filters, collector }] }: Plan): number {
  if (knn !== null) return knn.count;
  const isLimit = !filters && collector.kind === 'sort' && collector.keys.length === 0;
  return isLimit ? collector.offset + collector.count : Infinity;
}

export async function collectShare(plan: Plan, search: LocalSearch, deps: PipelineDeps): Promise<Collected> {
  const [stage] = plan.stages;
  const [input, allowance] = [new Allowance(deps.rowMemory), new Allowance(deps.rowMemory)];
  try {
    const collector = collectorOf(stage.collector, { allowance, random: deps.random });
    const most = neededDocs(plan);
    let total = 0;
    // A row that was read from a key may have to wait until a write to that key is final.
    const mayWait = plan.content.readsKeys;
    if (most === Infinity)
      await search.each(mayWait ? charged(plan, input) : plan.content, ({ content }) => {
        if (mayWait) input.giveBack(bytesOf(content));
        if (pass(stage, content, collector, new Meter())) total++;
      });
    else {
      const found = await search.best({ most, order: nearestFirst }, charged(plan, input));
      total = found.total;
      const rows = found.hits.splice(0).map(({ content }) => content);
      await search.pace.run(passAll(stage, rows, input, collector));
    }
    return { total, parts: await search.pace.run(partsOf(collector)) };
  } finally {
    input.release();
    allowance.release();
  }
}

function* partsOf(collector: Collector): Work<Value[]> {
  const meter = new Meter();
  const parts: Value[] = [];
  for (const part of collector.save()) {
    parts.push(part);
    if (meter.isDueAfter(ROW_STEPS)) yield;
  }
  return parts;
}

/** Returns the plan's way of making rows, which also counts their memory. */
function charged({ content }: Plan, allowance: Allowance): Plan['content'] {
  return {
    readsKeys: content.readsKeys,
    of(match, items, meter) {
      const row = content.of(match, items, meter);
      allowance.take(bytesOf(row));
      return row;
    },
  };
}

/**
 * Empties a list into `use`, and gives each item's memory back to `input`. The list must not keep its rows, because
 * `APPLY` adds values to them that nobody counts if the rows are then dropped.
 */
function* drain<T extends Value>(items: T[], input: Allowance, use: (item: T, meter: Meter) => void): Work<void> {
  const meter = new Meter();
  while (items.length > 0) {
    const item = items.pop()!;
    const bytes = bytesOf(item);
    input.giveBack(bytes);
    use(item, meter);
    if (meter.isDueAfter(ROW_STEPS + bytes / STEP_BYTES)) yield;
  }
}

/** Empties the rows into a stage. Returns how many of them have reached the collector. */
function* passAll(stage: Stage, rows: Row[], input: Allowance, collector: Collector): Work<number> {
  let passed = 0;
  yield* drain(rows, input, (row, meter) => {
    if (pass(stage, row, collector, meter)) passed++;
  });
  return passed;
}

/**
 * Merges what the nodes have collected, and runs the other stages.
 * @param arrived the memory of the collected parts, which this function uses up
 */
export function* finishRows(
  { stages }: Plan,
  collected: readonly Collected[],
  arrived: Allowance,
  deps: PipelineDeps,
): Work<Rows> {
  let result: Rows | null = null;
  let [input, allowance] = [arrived, arrived];
  try {
    let rows: Row[] = [];
    let total = 0;
    for (const [i, stage] of stages.entries()) {
      [input, allowance] = [allowance, new Allowance(deps.rowMemory)];
      const collector = collectorOf(stage.collector, { allowance, random: deps.random });
      const entered = rows.length;
      const reached = yield* i === 0 ? mergeAll(collected, input, collector) : passAll(stage, rows, input, collector);
      input.release();
      rows = yield* collector.finish();
      for (const [rank, row] of rows.entries()) row[RANK] = rank;
      if (i === stages.length - 1 && stages[i - 1]?.isPage) total -= entered - reached;
      else total = stage.isPage ? reached : rows.length;
    }
    return (result = { total, rows, allowance });
  } finally {
    input.release();
    if (result === null) allowance.release();
  }
}

function* mergeAll(collected: readonly Collected[], input: Allowance, collector: Collector): Work<number> {
  for (const { parts } of collected) yield* drain(parts, input, (part) => collector.merge(part));
  return collected.reduce((sum, { total }) => sum + total, 0);
}
