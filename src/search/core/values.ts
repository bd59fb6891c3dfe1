/** The values with which expressions and aggregations compute, and how they are compared and converted. */
import { formatDouble, parseDouble } from '../../base/double.ts';

/** Null stands for a missing value. A string has one character for each byte. */
export type Value = null | number | string | readonly Value[];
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

/** Returns the value as a number, or null if it is not one. The text of a number counts as that number. */
export function numberOf(value: Value): number | null {
  if (typeof value === 'number') return value;
  if (typeof value !== 'string') return null;
  // `parseDouble` takes many times longer to refuse a long text of digits than to accept one.
  if (value.length > MAX_HEX_BYTES && DECIMAL_START.exec(value)![0].length < value.length) return null;
  const n = parseDouble(value);
  return Number.isNaN(n) ? null : n;
}

export function formatComputed(n: number): string {
  if (Number.isInteger(n) && Math.abs(n) < 2 ** 63) return String(BigInt(n));
  return formatDouble(Number(n.toPrecision(PRINTED_DIGITS)));
}

/** Returns the value as a text, or null if it is missing or a list. */
export function textOf(value: Value): string | null {
  return typeof value === 'number' ? formatComputed(value) : typeof value === 'string' ? value : null;
}

export const isTrue = (value: Value) => (isList(value) ? value.length > 0 : Boolean(value));

function rankOfType(value: Value): number {
  if (typeof value === 'number') return Number.isNaN(value) ? 1 : 0;
  return typeof value === 'string' ? 2 : value === null ? 4 : 3;
}

/** Orders all values: numbers first, and then NaN, texts, lists and null. */
export function compareValues(a: Value, b: Value): number {
  if (a === b) return 0;
  const byType = rankOfType(a) - rankOfType(b);
  if (byType !== 0) return byType;
  if (!isList(a) || !isList(b)) return a! < b! ? -1 : a! > b! ? 1 : 0;
  for (let i = 0; i < a.length && i < b.length; i++) {
    const order = compareValues(a[i], b[i]);
    if (order !== 0) return order;
  }
  return a.length - b.length;
}

/** Orders two values for a sort in the direction of `sign`. A missing value comes last in both directions. */
export const compareForSort = (a: Value, b: Value, sign: number) =>
  (a === null || b === null ? 1 : sign) * compareValues(a, b);

/** Returns a text that is equal for equal values, for use as the key of a map. */
export function identityOf(value: Value): string {
  if (isList(value)) return `[${value.map(identityOf).join()}]`;
  return typeof value === 'string' ? `${value.length}:${value}` : String(value);
}

/** Returns the steps for comparing or copying a value, or for reading it as a number. */
export function stepsOf(value: Value): number {
  const isHex = typeof value === 'string' && value.length <= MAX_HEX_BYTES && /^[+-]?0x/i.test(value);
  return bytesOf(value) / STEP_BYTES + (isHex ? value.length : 0);
}

export function bytesOf(value: Value): number {
  if (!isList(value)) return VALUE_BYTES + (typeof value === 'string' ? value.length : 0);
  let bytes = LIST_BYTES;
  for (const element of value) bytes += bytesOf(element);
  return bytes;
}
