/** Writes and reads numbers like C's printf and strtod, so that scripts and JSON have the same digits as in Redis. */

/** Formats a number like `%.<digits>g` in printf. */
export function formatG(x: number, digits: number): string {
  if (Number.isSafeInteger(x) && (digits > 15 || Math.abs(x) < 10 ** digits))
    return Object.is(x, -0) ? '-0' : String(x);
  if (!Number.isFinite(x)) return Number.isNaN(x) ? 'nan' : x > 0 ? 'inf' : '-inf';
  const text = exponential(x, digits - 1);
  const e = text.indexOf('e');
  const exponent = Number(text.slice(e + 1));
  const mantissa = text.slice(0, e).replace(/\.?0+$/, '');
  if (exponent < -4 || exponent >= digits)
    return `${text.slice(0, e).includes('.') ? mantissa : text.slice(0, e)}e${exponent < 0 ? '-' : '+'}${String(Math.abs(exponent)).padStart(2, '0')}`;
  const negative = x < 0 ? '-' : '';
  const all = text.slice(0, e).replace(/[-.]/g, '');
  const plain =
    exponent < 0 ? `0.${'0'.repeat(-exponent - 1)}${all}` : `${all.slice(0, exponent + 1)}.${all.slice(exponent + 1)}`;
  return negative + plain.replace(/\.?0*$/, '');
}

/** Formats a number like `toExponential`, but rounds exact ties to even, as C does. JavaScript rounds them up. */
function exponential(x: number, fraction: number): string {
  const text = x.toExponential(fraction);
  const exact = x.toExponential(100);
  const from = exact.indexOf('.') + 1 + fraction;
  if (exact[from] !== '5' || !/^50*e/.test(exact.slice(from))) return text;
  const last = text.charCodeAt(text.indexOf('e') - 1) - 48;
  // A 9 has been rounded up to 10, which is even.
  if (last % 2 === 0 || (fraction === 0 && exact[from - 2] === '9')) return text;
  // The tie was rounded up to an odd digit. The even digit is one less, so no other digit changes.
  const e = text.indexOf('e');
  return text.slice(0, e - 1) + (last - 1) + text.slice(e);
}

/** Converts a double like C's cast to `long long` on x86: numbers out of range become the lowest. */
export function toInt64(x: number): bigint {
  const whole = Math.trunc(x);
  return whole >= -(2 ** 63) && whole < 2 ** 63 ? BigInt(whole) : -(2n ** 63n);
}

/** Converts a double like C's cast to `unsigned long long`: numbers that are too large become 0. */
export function toUint64(x: number): bigint {
  if (x >= 2 ** 64) return 0n;
  return x >= 2 ** 63 ? BigInt(x) : BigInt.asUintN(64, toInt64(x));
}

/**
 * The number that `parseNumber` has read last. That function works like strtod, and returns how many bytes it has read.
 */
export let parsed = 0;
export function parseNumber(bytes: Buffer, at: number, end: number): number {
  // The common case is an integer of up to 15 digits, which is parsed without creating a string.
  let p = at;
  const negative = bytes[p] === 45;
  if (negative) p++;
  const digits = p;
  let n = 0;
  while (p < end && p - digits < 15 && bytes[p] >= 48 && bytes[p] <= 57) n = n * 10 + bytes[p++] - 48;
  const next = p < end ? bytes[p] | 32 : 0;
  if (p > digits && next !== 46 && next !== 101 && next !== 120 && !(next >= 48 && next <= 57)) {
    parsed = negative ? -n : n;
    return p - at;
  }
  return parseAny(bytes.latin1Slice(at, Math.min(end, at + MAX_NUMBER_BYTES)));
}

/** Only this many bytes of a number are parsed, because further digits would not change it. */
const MAX_NUMBER_BYTES = 2048;
const DECIMAL = /^[ \t\n\v\f\r]*[-+]?(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?/;
const HEX = /^[ \t\n\v\f\r]*([-+]?)0[xX](?:([\da-fA-F]+)\.?([\da-fA-F]*)|\.([\da-fA-F]+))(?:[pP]([-+]?\d+))?/;
const WORD = /^[ \t\n\v\f\r]*([-+]?)(?:(inf(?:inity)?)|nan(?:\([\w]*\))?)/i;

function parseAny(text: string): number {
  const hex = HEX.exec(text);
  if (hex !== null) {
    const whole = hex[2] ?? '';
    const fraction = hex[3] ?? hex[4] ?? '';
    const value = Number(BigInt(`0x0${whole}${fraction}`)) * 2 ** (Number(hex[5] ?? 0) - 4 * fraction.length);
    parsed = hex[1] === '-' ? -value : value;
    return hex[0].length;
  }
  const decimal = DECIMAL.exec(text);
  if (decimal !== null) {
    parsed = Number(decimal[0]);
    return decimal[0].length;
  }
  const word = WORD.exec(text);
  if (word === null) return 0;
  parsed = word[2] === undefined ? Number.NaN : word[1] === '-' ? -Infinity : Infinity;
  return word[0].length;
}
