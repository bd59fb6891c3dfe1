/**
 * The reducers of `GROUPBY`. Each node reduces its own rows, and the client's node merges their states. A reducer's
 * result therefore must not depend on the order in which it gets rows or states.
 */
import { ReplyError } from '../../base/errors.ts';
import { Arguments, badValue, notBuilt, shown } from '../core/arguments.ts';
import { Top } from '../core/top.ts';
import {
  bytesOf,
  compareForSort,
  compareValues,
  identityOf,
  isList,
  numberOf,
  type Row,
  type Value,
} from '../core/values.ts';
import type { Allowance } from './allowance.ts';
import { type Columns, RANK } from './columns.ts';

/** As in Redis, `RANDOM_SAMPLE` takes at most this many values. */
const MAX_SAMPLE = 1000;
/** An estimate of what an entry of a map takes beside its key and value, in bytes. */
const ENTRY_BYTES = 64;

/** The state of one reducer for one group. */
export interface Accumulator {
  add(row: Row): void;
  save(): Value;
  /** Takes in what another accumulator of the same reducer has saved. */
  merge(saved: Value): void;
  result(): Value;
}

export interface Resources {
  readonly allowance: Allowance;
  /** Returns a number from 0 to below 1. */
  random(): number;
}

export type Reducer = (resources: Resources) => Accumulator;

/**
 * Builds a reducer whose state is a single value.
 * @param stateOf returns the state of one row, or null if the row does not count
 * @param resultOf gets null if no row has counted
 */
function folding<S extends Value>(
  stateOf: (row: Row) => S | null,
  combine: (a: S, b: S) => S,
  resultOf: (state: S | null) => Value,
): Reducer {
  return ({ allowance }) => {
    let state: S | null = null;
    const merge = (other: Value) => {
      if (other === null) return;
      const before = bytesOf(state);
      state = state === null ? (other as S) : combine(state, other as S);
      allowance.take(bytesOf(state) - before);
    };
    return { add: (row) => merge(stateOf(row)), save: () => state, merge, result: () => resultOf(state) };
  };
}

const elementsOf = (value: Value) => (isList(value) ? value : value === null ? [] : [value]);
const sum = (stateOf: (row: Row) => number | null) =>
  folding(
    stateOf,
    (a, b) => a + b,
    (n) => n ?? 0,
  );

/** A count of numbers, their sum, and the sum of their squared distances from the mean. */
type Moments = readonly [count: number, sum: number, squares: number];

function moments(slot: number, resultOf: (moments: Moments) => number): Reducer {
  return folding<Moments>(
    (row) => {
      const n = numberOf(row[slot]);
      return n === null ? null : [1, n, 0];
    },
    // This is the parallel form of Welford's algorithm, which keeps its precision if the numbers are large and close.
    ([m, a, p], [n, b, q]) => [m + n, a + b, p + q + ((a / m - b / n) ** 2 * m * n) / (m + n)],
    (state) => resultOf(state ?? [0, 0, 0]),
  );
}

/** Builds `MIN` or, if `sign` is -1, `MAX`. A text counts only if the group has no number. */
function extreme(slot: number, sign: number): Reducer {
  const isBetter = (a: Value, b: Value) =>
    (typeof a === typeof b ? sign * compareValues(a, b) : compareValues(a, b)) < 0;
  return folding<Value>(
    (row) => numberOf(row[slot]) ?? row[slot],
    (a, b) => (isBetter(b, a) ? b : a),
    (value) => value,
  );
}

function firstValue(slot: number, bySlot: number, sign: number): Reducer {
  return folding<readonly Value[]>(
    (row) => [row[bySlot], row[RANK], row[slot]],
    (a, b) => ((compareForSort(a[0], b[0], sign) || compareValues(a[1], b[1])) <= 0 ? a : b),
    (state) => state?.[2] ?? null,
  );
}

/** A value, and where it was first found: the rank of the row, and the position within a list. */
type Sighting = readonly [rank: Value, position: number, value: Value];

function distinct(slot: number, resultOf: (sightings: Sighting[]) => Value): Reducer {
  return ({ allowance }) => {
    const firsts = new Map<string, Sighting>();
    const note = (sighting: Sighting) => {
      const id = identityOf(sighting[2]);
      const old = firsts.get(id);
      if (old === undefined) allowance.take(ENTRY_BYTES + id.length + bytesOf(sighting));
      if (old === undefined || compareValues(sighting, old) < 0) firsts.set(id, sighting);
    };
    return {
      add(row) {
        for (const [i, value] of elementsOf(row[slot]).entries()) note([row[RANK], i, value]);
      },
      save: () => [...firsts.values()],
      merge: (saved) => (saved as Sighting[]).forEach(note),
      result: () => resultOf([...firsts.values()]),
    };
  };
}

function quantile(slot: number, fraction: number): Reducer {
  return ({ allowance }) => {
    const numbers: number[] = [];
    const note = (n: number | null) => {
      if (n === null) return;
      allowance.take(2 * Float64Array.BYTES_PER_ELEMENT);
      numbers.push(n);
    };
    return {
      add: (row) => note(numberOf(row[slot])),
      save: () => numbers,
      merge: (saved) => (saved as number[]).forEach(note),
      result: () => new Float64Array(numbers).sort()[Math.max(0, Math.ceil(fraction * numbers.length) - 1)] ?? null,
    };
  };
}

/** Gives each value a random number, and keeps the values with the lowest ones. Such samples can be merged. */
function sample(slot: number, size: number): Reducer {
  type Draw = readonly [lot: number, value: Value];
  return ({ allowance, random }) => {
    const kept = new Top<Draw>(size, (a, b) => a[0] - b[0]);
    const note = (draw: Draw) => {
      const dropped = kept.offer(draw);
      allowance.take(bytesOf(draw) - (dropped === undefined ? 0 : bytesOf(dropped)));
    };
    return {
      add: (row) => row[slot] !== null && note([random(), row[slot]]),
      save: () => kept.items,
      merge: (saved) => (saved as Draw[]).forEach(note),
      result: () => kept.items.map(([, value]) => value),
    };
  };
}

type Build = (property: () => number, args: Arguments) => Reducer;

const countDistinct: Build = (property) => distinct(property(), (sightings) => sightings.length);

const REDUCERS: Record<string, Build> = {
  COUNT: () => sum(() => 1),
  COUNT_DISTINCT: countDistinct,
  COUNT_DISTINCTISH: countDistinct,
  TOLIST: (property) => distinct(property(), (sightings) => sightings.sort(compareValues).map(([, , value]) => value)),
  SUM: (property) => moments(property(), ([, total]) => total),
  AVG: (property) => moments(property(), ([count, total]) => total / count),
  STDDEV: (property) => moments(property(), ([count, , squares]) => (count < 2 ? 0 : Math.sqrt(squares / (count - 1)))),
  MIN: (property) => extreme(property(), 1),
  MAX: (property) => extreme(property(), -1),
  QUANTILE(property, args) {
    const [slot, fraction] = [property(), args.number('QUANTILE', 0)];
    if (fraction > 1) throw badValue('QUANTILE', String(fraction));
    // Redis takes the resolution of its estimate as a third argument. The result here is exact.
    if (!args.isDone) args.number('QUANTILE');
    return quantile(slot, fraction);
  },
  FIRST_VALUE(property, args) {
    const slot = property();
    if (!args.take('BY')) return firstValue(slot, RANK, 1);
    return firstValue(slot, property(), args.direction());
  },
  RANDOM_SAMPLE: (property, args) => sample(property(), args.integer('the size of RANDOM_SAMPLE', 0, MAX_SAMPLE)),
};

/** Builds a reducer. `columns` has the properties of the rows that it gets. */
export function parseReducer(name: string, list: readonly string[], columns: Columns): Reducer {
  if (name === 'COLLECT') throw notBuilt(`the reducer ${name}`);
  if (!Object.hasOwn(REDUCERS, name)) throw new ReplyError(`No such reducer: ${shown(name)}`);
  const args = new Arguments(list);
  const reducer = REDUCERS[name](() => columns.use(args.next(name)).slot, args);
  if (!args.isDone) throw new ReplyError(`ERR too many arguments for the reducer ${name}`);
  return reducer;
}
