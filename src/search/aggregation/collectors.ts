/**
 * The steps of an aggregation that must see all rows before they can pass any on: `GROUPBY`, `SORTBY` and `LIMIT`.
 *
 * The first such step runs on every node, and the client's node merges what the nodes have collected. So nodes send
 * only their groups or their best rows, and not all rows.
 */
import type { Work } from '../../base/time-slices.ts';
import type { Meter } from '../core/meter.ts';
import { firstOf, Top } from '../core/top.ts';
import {
  bytesOf,
  compareForSort,
  compareValues,
  identityOf,
  isList,
  KEY_STEP_BYTES,
  Matches,
  NIL,
  type Row,
  STEP_BYTES,
  stepsOf,
  type Value,
} from '../core/values.ts';
import { type Columns, RANK } from './columns.ts';
import type { Accumulator, Reducer, Resources } from './reducers.ts';

/** Estimates of what a group and each of its reducers take beside their values, in bytes. */
const GROUP_BYTES = 160;
const REDUCER_BYTES = 600;
const SLOT_BYTES = 8;
/** The steps for finding a row's group. */
const GROUP_STEPS = 64;
/** The steps for passing a value to a reducer. Each element of a list counts as a value. */
const VALUE_STEPS = 16;

/** Returns the steps for passing one value to a reducer, which may compare the row's rank. A rank may be a long key. */
const valueSteps = (row: Row) => Math.max(VALUE_STEPS, bytesOf(row[RANK]) / KEY_STEP_BYTES);
const reducingSteps = (row: Row, slot: number) =>
  valueSteps(row) * (isList(row[slot]) ? 1 + row[slot].length : 1) + stepsOf(row[slot]);

export interface Collector {
  add(row: Row, meter: Meter): void;
  /** Yields the state in parts. */
  save(): Iterable<Value>;
  /** Takes in one part of what another collector of the same step has saved. */
  merge(part: Value): void;
  /** Returns the rows in their order. */
  finish(): Work<Row[]>;
}

export interface Sort {
  readonly kind: 'sort';
  /** Each key's `sign` is -1 for a descending order. Without keys, the rows keep their order. */
  keys: readonly { slot: number; sign: number }[];
  offset: number;
  count: number;
}

export interface Grouping {
  readonly kind: 'group';
  readonly slots: readonly number[];
  readonly reducers: readonly Reducer[];
  /** The properties of the rows that it makes: the rank, the group's values, the results, and those of later steps. */
  readonly output: Columns;
}

class SortedRows implements Collector {
  private readonly top: Top<Row>;
  private readonly offset: number;
  private readonly resources: Resources;

  constructor({ keys, offset, count }: Sort, resources: Resources) {
    this.offset = offset;
    this.resources = resources;
    this.top = new Top(count === 0 ? 0 : offset + count, (a, b) => {
      for (const { slot, sign } of keys) {
        const order = compareForSort(a[slot], b[slot], sign);
        if (order !== 0) return order;
      }
      return compareValues(a[RANK], b[RANK]);
    });
  }

  add(row: Row): void {
    const dropped = this.top.offer(row);
    if (dropped !== row) this.resources.allowance.take(bytesOf(row) - (dropped === undefined ? 0 : bytesOf(dropped)));
  }

  save(): Iterable<Value> {
    return this.top.items;
  }

  merge(part: Value): void {
    this.add(part as Row);
  }

  *finish(): Work<Row[]> {
    return (yield* this.top.sorted()).slice(this.offset);
  }
}

interface Group {
  /** The lowest rank of its rows, and the values of that row. Equal values can look different, as 0 and -0 do. */
  rank: Value;
  values: readonly Value[];
  readonly accumulators: readonly Accumulator[];
}

class Groups implements Collector {
  private readonly grouping: Grouping;
  private readonly resources: Resources;
  private readonly groups = new Map<string, Group>();

  constructor(grouping: Grouping, resources: Resources) {
    this.grouping = grouping;
    this.resources = resources;
  }

  add(row: Row, meter: Meter): void {
    const values = this.grouping.slots.map((slot) => row[slot]);
    this.addToEach(row, values, 0, meter);
  }

  /**
   * Adds a row to its group. As in Redis, a row with a list belongs to one group for each element.
   * @param from the values before this position are elements already, even if they are lists themselves
   */
  private addToEach(row: Row, values: readonly Value[], from: number, meter: Meter): void {
    const at = values.findIndex((value, i) => i >= from && isList(value));
    meter.spend(GROUP_STEPS * (1 + values.length));
    if (at >= 0) {
      const list = values[at] as readonly Value[];
      for (const element of list.length === 0 ? [null] : list)
        this.addToEach(row, [...values.slice(0, at), element, ...values.slice(at + 1)], at + 1, meter);
      return;
    }
    meter.spend(bytesOf(values) / STEP_BYTES + bytesOf(row[RANK]) / KEY_STEP_BYTES);
    const { accumulators } = this.groupOf(values, row[RANK]);
    for (const [i, { slots }] of this.grouping.reducers.entries()) {
      meter.spend(slots.reduce((steps, slot) => steps + reducingSteps(row, slot), VALUE_STEPS));
      accumulators[i].add(row);
    }
  }

  /** Yields one part for each group, or several if a reducer has several pieces. */
  *save(): Iterable<Value> {
    for (const { rank, values, accumulators } of this.groups.values()) {
      const states = accumulators.map((accumulator) => accumulator.save());
      for (let i = 0; i === 0 || states.some((pieces) => i < pieces.length); i++)
        yield [rank, values, states.map((pieces) => pieces[i] ?? null)];
    }
  }

  merge(part: Value): void {
    const [rank, values, pieces] = part as [Value, Value[], Value[]];
    const { accumulators } = this.groupOf(values, rank);
    for (const [i, piece] of pieces.entries()) if (piece !== null) accumulators[i].merge(piece);
  }

  /** Returns the groups in the order of their first rows. */
  *finish(): Work<Row[]> {
    const { width } = this.grouping.output;
    const order = (a: Group, b: Group) => compareValues(a.rank, b.rank) || compareValues(a.values, b.values);
    const rows: Row[] = [];
    for (const { rank, values, accumulators } of yield* firstOf([this.groups.values()], Infinity, order)) {
      const row: Row = [rank, ...values.map((value): Value => value ?? NIL)];
      for (const accumulator of accumulators) row.push(yield* accumulator.result());
      while (row.length < width) row.push(null);
      rows.push(row);
      yield;
    }
    return rows;
  }

  private groupOf(values: readonly Value[], rank: Value): Group {
    const { reducers, output } = this.grouping;
    // A group shows all matches of its path, so only rows that agree in all of them belong together.
    const id = identityOf(values.map((value) => (value instanceof Matches ? [value.text] : value)));
    let group = this.groups.get(id);
    if (group === undefined) {
      const rowBytes = bytesOf(rank) + bytesOf(values) + output.width * SLOT_BYTES;
      this.resources.allowance.take(GROUP_BYTES + id.length + rowBytes + reducers.length * REDUCER_BYTES);
      group = { rank, values, accumulators: reducers.map(({ start }) => start(this.resources)) };
      this.groups.set(id, group);
    } else if (compareValues(rank, group.rank) < 0) Object.assign(group, { rank, values });
    return group;
  }
}

export const collectorOf = (step: Sort | Grouping, resources: Resources): Collector =>
  step.kind === 'sort' ? new SortedRows(step, resources) : new Groups(step, resources);
