/** Writes and reads numbers like C's printf and strtod, so that scripts and JSON have the same digits as in Redis. */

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
