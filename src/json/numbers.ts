/**
 * Arithmetic on JSON numbers, which are kept as text. Integers of up to 64 bits are exact. All other numbers are
 * doubles, and are always printed as floats: `1.0`, `1e308`.
 */
import { INT64_MIN } from '../base/integer.ts';

export const UINT64_MAX = 2n ** 64n - 1n;
/** A double holds the sum of two integers of this length. */
const EXACT_DIGITS = 15;
const MAX_INTEGER_DIGITS = 20;

export const isNumber = (text: string) => /^[-\d]/.test(text);
export const isFloat = (number: string) => /[.e]/.test(number);

/** @param n finite */
export function floatText(n: number): string {
  const size = Math.abs(n);
  if (size === 0) return Object.is(n, -0) ? '-0.0' : '0.0';
  if (size >= 1e16 || size < 1e-5) return n.toExponential().replace('e+', 'e');
  return Number.isInteger(n) ? `${n}.0` : String(n);
}

/** Returns true if the integer fits into 64 bits, signed or unsigned. */
export function fits64Bits(integer: string): boolean {
  if (integer.length <= EXACT_DIGITS) return true;
  return integer.length <= MAX_INTEGER_DIGITS && BigInt(integer) >= INT64_MIN && BigInt(integer) <= UINT64_MAX;
}

/** Never fails, since merges use it: integers grow without limit, and floats stop at the largest. */
export function addNumbers(a: string, b: string): string {
  if (isFloat(a) || isFloat(b))
    return floatText(Math.max(-Number.MAX_VALUE, Math.min(Number.MAX_VALUE, Number(a) + Number(b))));
  return String(a.length <= EXACT_DIGITS && b.length <= EXACT_DIGITS ? Number(a) + Number(b) : BigInt(a) + BigInt(b));
}

export function subtractNumbers(a: string, b: string): string {
  return addNumbers(a, b.startsWith('-') ? b.slice(1) : `-${b}`);
}

/** An integer beyond 64 bits becomes a float. */
export function within64Bits(number: string): string {
  return isFloat(number) || fits64Bits(number) ? number : floatText(Number(number));
}

/** Its exact value. `<` and `>` compare both types. */
export function exactValue(number: string): number | bigint {
  return number.length <= EXACT_DIGITS || isFloat(number) ? Number(number) : BigInt(number);
}
