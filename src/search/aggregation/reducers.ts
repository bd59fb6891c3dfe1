/**
 * The reducers of `GROUPBY`. Each node reduces its own rows, and the client's node merges their states. A reducer's
 * result therefore must not depend on the order in which it gets rows or states.
 */

import type { Allowance } from '../../base/budget.ts';
import { ReplyError } from '../../base/errors.ts';
import type { Work } from '../../base/time-slices.ts';
import { Arguments, badValue, notBuilt, shown, unknownArgument } from '../core/arguments.ts';
import { firstOf, Top } from '../core/top.ts';
import {
  bytesOf,
  compareForSort,
  compareValues,
  identityOf,
  isList,
  isMissingOrNil,
  NIL,
  numberOf,
  type Row,
  type Value,
} from '../core/values.ts';
import { type Columns, RANK } from './columns.ts';
import { ExactSum } from './exact-sum.ts';

/** As in Redis, `RANDOM_SAMPLE` takes at most this many values. */
export const MAX_SAMPLE = 1000;
/** An estimate of what an entry of a map takes beside its key and value, in bytes. */
const ENTRY_BYTES = 64;
/** A large state is saved in pieces of this many values, so that merging one piece does not block the node. */
const PIECE_VALUES = 256;

/** The state of one reducer for one group. */
export interface Accumulator {
  add(row: Row): void;
  /** Returns the state in pieces, none of which is null. */
  save(): Value[];
  /** Takes in one piece of what another accumulator of the same reducer has saved. */
  merge(piece: Value): void;
  result(): Work<Value>;
}

export interface Resources {
  readonly allowance: Allowance;
  /** Returns a number from 0 to below 1. */
  random(): number;
}

type Start = (resources: Resources) => Accumulator;

export interface Reducer {
  /** The slots of a row that it reads. */
  readonly slots: readonly number[];
  readonly start: Start;
}

/** Returns a result that needs only one step. */
function* inOneStep(value: Value): Work<Value> {
  yield;
  return value;
}

function inPieces(values: Iterable<Value>): Value[] {
  const pieces: Value[][] = [];
  for (const value of values)
    if ((pieces.at(-1)?.length ?? PIECE_VALUES) < PIECE_VALUES) pieces[pieces.length - 1].push(value);
    else pieces.push([value]);
  return pieces;
}

/**
 * Builds a reducer whose state is a single value.
 * @param stateOf returns the state of one row, or null if the row does not count
 * @param resultOf gets null if no row has counted
 */
function folding<S extends Value>(
  stateOf: (row: Row) => S | null,
  combine: (a: S, b: S) => S,
  resultOf: (state: S | null) => Value,
): Start {
  return ({ allowance }) => {
    let state: S | null = null;
    const merge = (other: Value) => {
      if (other === null) return;
      const before = state;
      state = state === null ? (other as S) : combine(state, other as S);
      if (state !== before) allowance.take(bytesOf(state) - bytesOf(before));
    };
    return {
      add: (row) => merge(stateOf(row)),
      save: () => (state === null ? [] : [state]),
      merge,
      result: () => inOneStep(resultOf(state)),
    };
  };
}

/** Returns the values that a reducer takes from one row. */
type Take = (row: Row) => readonly Value[];

const elementsOf = (value: Value): readonly Value[] => (isList(value) ? value : value === null ? [] : [value]);
const elementsAt =
  (slot: number): Take =>
  (row) =>
    elementsOf(row[slot]);
const wholeAt =
  (slot: number): Take =>
  (row) =>
    isMissingOrNil(row[slot]) ? [] : [row[slot]];

const rowCount = folding<number>(
  () => 1,
  (a, b) => a + b,
  (n) => n,
);

function summing(slot: number, resultOf: (sum: number, count: number) => number): Start {
  return () => {
    const sum = new ExactSum();
    let count = 0;
    return {
      add(row) {
        const n = numberOf(row[slot]);
        if (n === null) return;
        sum.add(n);
        count++;
      },
      save: () => [[count, ...sum.parts]],
      merge(piece) {
        const [more, ...parts] = piece as number[];
        for (const part of parts) sum.add(part);
        count += more;
      },
      result: () => inOneStep(count === 0 ? Number.NaN : resultOf(sum.value, count)),
    };
  };
}

/** A count of numbers, their mean, and the sum of their squared distances from the mean. */
type Moments = readonly [count: number, mean: number, squares: number];

/** The parallel form of Welford's algorithm, which keeps its precision if the numbers are large and close. */
function joined([m, a, p]: Moments, [n, b, q]: Moments): Moments {
  return [m + n, a + ((b - a) * n) / (m + n), p + q + ((b - a) ** 2 * m * n) / (m + n)];
}

/** Builds `STDDEV`. Its last bits may depend on the order of the rows, but a reply does not show that many digits. */
function deviation(take: Take): Start {
  return folding<Moments>(
    (row) => {
      let state: Moments | null = null;
      for (const value of take(row)) {
        const n = numberOf(value);
        if (n === null) continue;
        const one: Moments = [1, n, Number.isFinite(n) ? 0 : Number.NaN];
        state = state === null ? one : joined(state, one);
      }
      return state;
    },
    joined,
    (state) => (state === null || state[0] < 2 ? 0 : Math.sqrt(state[2] / (state[0] - 1))),
  );
}

/** Builds `MIN` or `MAX`. Only numbers count. */
function extreme(slot: number, better: (a: number, b: number) => number, ofNone: number): Start {
  const numberIn = (row: Row) => {
    const n = numberOf(row[slot]);
    return Number.isNaN(n) ? null : n;
  };
  return folding<number>(numberIn, better, (best) => best ?? ofNone);
}

/** Builds `FIRST_VALUE`. Unlike `SORTBY`, it puts `NIL` last in both directions, as Redis does. */
function firstValue(slot: number, bySlot: number, sign: number): Start {
  return folding<readonly Value[]>(
    (row) => [isMissingOrNil(row[bySlot]) ? null : row[bySlot], row[RANK], row[slot]],
    (a, b) => ((compareForSort(a[0], b[0], sign) || compareValues(a[1], b[1])) <= 0 ? a : b),
    (state) => state?.[2] ?? NIL,
  );
}

/** A value, and where it was first found: the rank of the row, and the position within a list. */
type Sighting = readonly [rank: Value, position: number, value: Value];

function distinct(take: Take, resultOf: (firsts: ReadonlyMap<string, Sighting>) => Work<Value>): Start {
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
        for (const [i, value] of take(row).entries()) note([row[RANK], i, value]);
      },
      save: () => inPieces(firsts.values()),
      merge: (saved) => (saved as Sighting[]).forEach(note),
      result: () => resultOf(firsts),
    };
  };
}

function* inOrderOfSighting(firsts: ReadonlyMap<string, Sighting>): Work<Value> {
  const sorted = yield* firstOf<Sighting>([firsts.values()], Infinity, compareValues);
  return sorted.map(([, , value]) => value);
}

function quantile(take: Take, fraction: number): Start {
  return ({ allowance }) => {
    const numbers: number[] = [];
    const note = (n: number | null) => {
      if (n === null || Number.isNaN(n)) return;
      allowance.take(2 * Float64Array.BYTES_PER_ELEMENT);
      numbers.push(n);
    };
    return {
      add(row) {
        for (const value of take(row)) note(numberOf(value));
      },
      save: () => inPieces(numbers),
      merge: (saved) => (saved as number[]).forEach(note),
      result() {
        // The product may be rounded up, as 0.07 * 100 is.
        const rank = Math.ceil(fraction * numbers.length * (1 - Number.EPSILON));
        return inOneStep(new Float64Array(numbers).sort()[Math.max(0, rank - 1)] ?? Number.NaN);
      },
    };
  };
}

/** Gives each value a random number, and keeps the values with the lowest ones. Such samples can be merged. */
function sample(slot: number, size: number): Start {
  type Draw = readonly [lot: number, value: Value];
  return ({ allowance, random }) => {
    const kept = new Top<Draw>(size, (a, b) => a[0] - b[0]);
    const note = (draw: Draw) => {
      const dropped = kept.offer(draw);
      allowance.take(bytesOf(draw) - (dropped === undefined ? 0 : bytesOf(dropped)));
    };
    return {
      add: (row) => row[slot] !== null && note([random(), row[slot]]),
      save: () => inPieces(kept.items),
      merge: (saved) => (saved as Draw[]).forEach(note),
      result: () => inOneStep(kept.items.map(([, value]) => value)),
    };
  };
}

type Build = (property: () => number, args: Arguments) => Start;

const countDistinct: Build = (property) => distinct(wholeAt(property()), ({ size }) => inOneStep(size));

/** The other reducers that Redis has. */
const NOT_BUILT = ['COLLECT', 'HLL', 'HLL_SUM'];

export const REDUCERS: Record<string, Build> = {
  COUNT(_, args) {
    if (!args.isDone) throw new ReplyError('Count accepts 0 values only');
    return rowCount;
  },
  COUNT_DISTINCT: countDistinct,
  COUNT_DISTINCTISH: countDistinct,
  TOLIST: (property) => distinct(elementsAt(property()), inOrderOfSighting),
  SUM: (property) => summing(property(), (sum) => sum),
  AVG: (property) => summing(property(), (sum, count) => sum / count),
  STDDEV: (property) => deviation(elementsAt(property())),
  MIN: (property) => extreme(property(), Math.min, Infinity),
  MAX: (property) => extreme(property(), Math.max, -Infinity),
  QUANTILE(property, args) {
    const [slot, fraction] = [property(), args.number('QUANTILE', 0)];
    if (fraction > 1) throw badValue('QUANTILE', String(fraction));
    // Redis takes the resolution of its estimate as a third argument. The result here is exact.
    if (!args.isDone) args.number('QUANTILE');
    return quantile(elementsAt(slot), fraction);
  },
  FIRST_VALUE(property, args) {
    const slot = property();
    if (!args.take('BY')) return firstValue(slot, RANK, 1);
    return firstValue(slot, property(), args.direction());
  },
  RANDOM_SAMPLE: (property, args) => sample(property(), args.integer('the size of RANDOM_SAMPLE', 0, MAX_SAMPLE)),
};

/** Returns the name of a reducer in upper case. Throws if there is no such reducer. */
export function reducerNamed(given: string): string {
  const name = shown(given).toUpperCase();
  if (NOT_BUILT.includes(name)) throw notBuilt(`the reducer ${name}`);
  if (!Object.hasOwn(REDUCERS, name)) throw new ReplyError(`No such reducer: ${shown(given)}`);
  return name;
}

/** Builds a reducer. `columns` has the properties of the rows that it gets. */
export function parseReducer(name: string, list: readonly string[], columns: Columns): Reducer {
  const args = new Arguments(list);
  const slots: number[] = [];
  const start = REDUCERS[name](() => slots[slots.push(columns.use(args.next(name)).slot) - 1], args);
  if (!args.isDone) throw unknownArgument(args.next(name));
  return { slots, start };
}
