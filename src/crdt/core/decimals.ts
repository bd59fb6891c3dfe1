/**
 * Arithmetic on the sums of counters, which are stored as decimal text. Integers are added exactly. Other numbers are
 * added as long doubles, to match Redis's `INCRBYFLOAT`.
 */
import { parseSafeInteger } from '../../base/integer.ts';
import {
  addLongDouble,
  formatLongDouble,
  type LongDouble,
  negateLongDouble,
  parseLongDouble,
} from '../../base/longdouble.ts';

const INTEGER = /^-?(0|[1-9]\d*)$/;

export function addDecimals(a: string, b: string): string {
  const sum = parseSafeInteger(a) + parseSafeInteger(b);
  if (Number.isSafeInteger(sum)) return String(sum);
  if (INTEGER.test(a) && INTEGER.test(b)) return (BigInt(a) + BigInt(b)).toString();
  return formatLongDouble(addLongDouble(parseDecimal(a), parseDecimal(b)));
}

export function subtractDecimals(a: string, b: string): string {
  if (INTEGER.test(a) && INTEGER.test(b)) return (BigInt(a) - BigInt(b)).toString();
  return formatLongDouble(addLongDouble(parseDecimal(a), negateLongDouble(parseDecimal(b))));
}

function parseDecimal(text: string): LongDouble {
  return parseLongDouble(text) ?? { mantissa: 0n, exponent: 0 };
}
