/** The values with which expressions and aggregations compute, and how they are compared and converted. */
import { formatDigits, parseDouble } from '../../base/double.ts';

/**
 * The value `NULL` of expressions, which is also JSON's `null`. Unlike a missing value, it can be compared: it is less
 * than every other value.
 */
export const NIL = Symbol('NULL');

/** A string has one character for each byte. */
export type Scalar = typeof NIL | number | string;

/** What a JSON path loads from dialect 3 on. Steps compute with its first value, and groups and replies use all. */
export class Matches {
  readonly first: Scalar;
  /** The JSON array of all matches. */
  readonly text: string;

  constructor(first: Scalar, text: string) {
    this.first = first;
    this.text = text;
  }
}

/** A value as operators and functions take it. Null stands for a missing value. */
export type Operand = null | Scalar | readonly Value[];
export type Value = Operand | Matches;
export type Row = Value[];

/** Redis prints a computed number with this many digits, unless it is an integer of 64 bits. */
const PRINTED_DIGITS = 12;
/** Estimates of what a value takes on the heap beside its text, in bytes. */
const VALUE_BYTES = 24;
const LIST_BYTES = 48;
/** Comparing or copying this many bytes counts as one step of a `Meter`. */
export const STEP_BYTES = 8;
/** A key is only compared, and this many of its bytes count as one step. Even the longest key is within the limit. */
export const KEY_STEP_BYTES = 64;

/** A hexadecimal number is parsed at about one step for each byte, and has at most this many. */
const MAX_HEX_BYTES = 5 * 1024;

/** This pattern never fails, so it never backtracks. It matches all of a decimal number. */
const DECIMAL_START = /^[+-]?\d*\.?\d*(?:e[+-]?\d+)?/i;

export const isList = (value: Value): value is readonly Value[] => Array.isArray(value);
export const operandOf = (value: Value): Operand => (value instanceof Matches ? value.first : value);
export const isMissingOrNil = (value: Value) => value === null || operandOf(value) === NIL;

/** Returns the value as a number, or null if it is not one. The text of a number counts as that number. */
export function numberOf(value: Value): number | null {
  if (typeof value === 'number') return value;
  if (typeof value !== 'string') return value instanceof Matches ? numberOf(value.first) : null;
  // `parseDouble` takes many times longer to refuse a long text of digits than to accept one.
  if (value.length > MAX_HEX_BYTES && DECIMAL_START.exec(value)![0].length < value.length) return null;
  const n = parseDouble(value);
  return Number.isNaN(n) ? null : n;
}

export function formatComputed(n: number): string {
  if (Number.isInteger(n) && Math.abs(n) < 2 ** 63) return String(BigInt(n));
  return formatDigits(n, PRINTED_DIGITS);
}

/** Returns the value as a text, or null if it is neither a text nor a number. */
export function textOf(value: Operand): string | null {
  return typeof value === 'number' ? formatComputed(value) : typeof value === 'string' ? value : null;
}

/** As in Redis, NaN is true, and so is the text "0". */
export function isTrue(value: Value): boolean {
  const operand = operandOf(value);
  if (typeof operand === 'number') return operand !== 0;
  return operand !== null && operand !== NIL && operand.length > 0;
}

function rankOfType(value: Operand): number {
  if (typeof value === 'number') return Number.isNaN(value) ? 2 : 1;
  return typeof value === 'string' ? 3 : value === NIL ? 0 : value === null ? 5 : 4;
}

/** Orders all values: `NIL` first, and then numbers, NaN, texts, lists and null. */
export function compareValues(one: Value, other: Value): number {
  const a = operandOf(one);
  const b = operandOf(other);
  if (a === b) return 0;
  const byType = rankOfType(a) - rankOfType(b);
  if (byType !== 0) return byType;
  if (!isList(a) || !isList(b)) return (a as string) < (b as string) ? -1 : (a as string) > (b as string) ? 1 : 0;
  for (let i = 0; i < a.length && i < b.length; i++) {
    const order = compareValues(a[i], b[i]);
    if (order !== 0) return order;
  }
  return a.length - b.length;
}

/** Orders two values for a sort in the direction of `sign`. A missing value comes last in both directions. */
export const compareForSort = (a: Value, b: Value, sign: number) =>
  (a === null || b === null ? 1 : sign) * compareValues(a, b);

/** Returns a text that is equal for equal values, for use as the key of a map. `NIL` equals a missing value. */
export function identityOf(value: Value): string {
  if (typeof value === 'string') return `${value.length}:${value}`;
  if (isList(value)) return `[${value.map(identityOf).join()}]`;
  return value instanceof Matches ? identityOf(value.first) : String(value === NIL ? null : value);
}

/** Returns the steps for comparing or copying a value, or for reading it as a number. */
export function stepsOf(value: Value): number {
  const text = operandOf(value);
  const isHex = typeof text === 'string' && text.length <= MAX_HEX_BYTES && /^[+-]?0x/i.test(text);
  return bytesOf(value) / STEP_BYTES + (isHex ? text.length : 0);
}

export function bytesOf(value: Value): number {
  if (value instanceof Matches) return LIST_BYTES + bytesOf(value.first) + bytesOf(value.text);
  if (!isList(value)) return VALUE_BYTES + (typeof value === 'string' ? value.length : 0);
  let bytes = LIST_BYTES;
  for (const element of value) bytes += bytesOf(element);
  return bytes;
}
