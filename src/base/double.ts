/** Converts doubles to and from text, reading them as C's `strtod` does and printing them as Redis does. */
import { parseLongDouble } from './longdouble.ts';

const DECIMAL = /^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i;
const HEXADECIMAL = /^[+-]?0x/i;
const MINUS = 45;
const POINT = 46;
const ZERO = 48;
/** A double exactly halfway between two numbers of up to 17 digits is a multiple of this. */
const HALFWAY_STEP = 2 ** -25;
/** Integers up to this are printed with all their digits. */
const MAX_PRINTED_WHOLE = 2 ** 62;

/** NaN if it is not a number. Too large numbers become infinite, too small ones 0. */
export function parseDouble(text: string): number {
  if (DECIMAL.test(text)) return Number(text);
  if (INFINITY.test(text)) return text.startsWith('-') ? Number.NEGATIVE_INFINITY : Number.POSITIVE_INFINITY;
  const hex = HEXADECIMAL.test(text) ? parseLongDouble(text) : null;
  return hex === null ? Number.NaN : Number(hex.mantissa) * 2 ** hex.exponent;
}

/** A double holds integers of this many digits exactly, so dividing one by a power of ten rounds as `strtod` does. */
const EXACT_DIGITS = 15;

/** Reads buf[start, end) if it is a short number like -12.50; otherwise NaN. */
export function parseShortDecimal(buf: Uint8Array, start: number, end: number): number {
  const first = buf[start] === MINUS ? start + 1 : start;
  if (end <= first || end - first > EXACT_DIGITS) return Number.NaN;
  let n = 0;
  // 0 before the point
  let scale = 0;
  for (let at = first; at < end; at++) {
    const digit = buf[at] - ZERO;
    if (digit >= 0 && digit <= 9) {
      n = n * 10 + digit;
      scale *= 10;
    } else if (buf[at] === POINT && scale === 0 && at > first) scale = 1;
    else return Number.NaN;
  }
  return (first > start ? -n : n) / (scale || 1);
}

/** The fewest digits that are read as the same double. */
export function formatDouble(n: number): string {
  if (Number.isSafeInteger(n)) return Object.is(n, -0) ? '-0' : String(n);
  if (!Number.isFinite(n)) return n > 0 ? 'inf' : n < 0 ? '-inf' : 'nan';
  if (Number.isInteger(n) && Math.abs(n) <= MAX_PRINTED_WHOLE) return String(BigInt(n));
  const scientific = n.toExponential();
  const e = scientific.indexOf('e');
  const exponent = Number(scientific.slice(e + 1));
  const digits = scientific.slice(0, e).replace('.', '');
  const decimals = digits.length - (n < 0 ? 2 : 1) - exponent;
  // Redis spells out up to seven zeros at the end and up to six decimals; any number of them from 0.001 to 10,000
  if (decimals <= 0) return decimals >= -7 ? digits + '0'.repeat(-decimals) : scientific;
  return decimals <= 6 || Math.abs(exponent) <= 3 ? String(n) : scientific;
}

/** Formats a number as C's `%g` does with a precision of `count`, which is from 1 to 17. */
export function formatDigits(n: number, count: number): string {
  if (Number.isSafeInteger(n) && Math.abs(n) < 10 ** count) return Object.is(n, -0) ? '-0' : String(n);
  if (!Number.isFinite(n)) return n > 0 ? 'inf' : n < 0 ? '-inf' : 'nan';
  const text = Math.abs(n).toExponential(count - 1);
  const e = text.indexOf('e');
  let digits = text[0] + text.slice(2, e);
  const exponent = Number(text.slice(e + 1));
  // At an exact tie JavaScript rounds up, and C rounds to the even digit.
  if (digits.charCodeAt(count - 1) % 2 === 1 && Number.isInteger(n / HALFWAY_STEP)) {
    const exact = Math.abs(n).toExponential(100);
    // If the first digit has fallen, JavaScript has rounded 9.5 up to 10, and C does that too.
    if (/^50*e/.test(exact.slice(count + 1)) && exact[0] <= text[0]) digits = exact[0] + exact.slice(2, count + 1);
  }
  digits = digits.replace(/0+$/, '');
  return (n < 0 ? '-' : '') + place(digits, exponent, count);
}

/** Formats digits as `%g` does. The first digit has the value 10^exponent. */
function place(digits: string, exponent: number, count: number): string {
  if (exponent < -4 || exponent >= count) {
    const sign = exponent < 0 ? '-' : '+';
    const fraction = digits.length > 1 ? `.${digits.slice(1)}` : '';
    return `${digits[0]}${fraction}e${sign}${String(Math.abs(exponent)).padStart(2, '0')}`;
  }
  if (exponent < 0) return `0.${'0'.repeat(-exponent - 1)}${digits}`;
  if (digits.length <= exponent + 1) return digits.padEnd(exponent + 1, '0');
  return `${digits.slice(0, exponent + 1)}.${digits.slice(exponent + 1)}`;
}

/** What Redis accepts as an infinite number. */
export const INFINITY = /^[+-]?inf(inity)?$/i;
