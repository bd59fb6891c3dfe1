/** The functions that an expression may call. A function gives null if an argument is missing or has the wrong type. */
import { ReplyError } from '../../base/errors.ts';
import { isPlace, metersBetween, placeOf } from '../core/distances.ts';
import type { Meter } from '../core/meter.ts';
import { occurrences } from '../core/substrings.ts';
import { isTrue, numberOf, textOf, type Value } from '../core/values.ts';
import { detached, lowerCase, upperCase } from '../core/words.ts';
import { dateOf, dayOfYear, formatTime, ISO_FORMAT, parseTime } from './times.ts';

/** The steps that a function spends for each byte if it handles its text byte by byte. */
const BYTE_STEPS = 4;
/** The steps for each `%` in the pattern of `format`. */
const CONVERSION_STEPS = 16;
/** The steps for each byte of a time's format, in which two bytes may stand for seven conversions. */
const TIME_FORMAT_STEPS = 256;

interface Builtin {
  /** The least and the most arguments. */
  readonly least: number;
  readonly most: number;
  compute(args: readonly Value[], meter: Meter): Value;
}

function ofNumber(compute: (n: number) => Value): Builtin {
  return {
    least: 1,
    most: 1,
    compute([value]) {
      const n = numberOf(value);
      return n === null ? null : compute(n);
    },
  };
}

const ofDate = (compute: (date: Date) => number) =>
  ofNumber((seconds) => {
    const date = dateOf(seconds);
    return date && compute(date);
  });

function ofTexts(least: number, most: number, compute: (...texts: string[]) => Value): Builtin {
  return {
    least,
    most,
    compute(args, meter) {
      const texts = args.map(textOf);
      if (!texts.every((text) => text !== null)) return null;
      for (const text of texts) meter.spend(text.length * BYTE_STEPS);
      return compute(...texts);
    },
  };
}

const startOf = (seconds: number) => ofNumber((n) => (dateOf(n) === null ? null : Math.floor(n / seconds) * seconds));

/** A negative offset counts from the end. A count of -1 takes the rest, -2 all but the last byte, and so on. */
function substr([value, ...numbers]: readonly Value[]): Value {
  const [text, offset, count] = [textOf(value), ...numbers.map(numberOf)] as [string | null, ...(number | null)[]];
  if (text === null || offset === null || count === null) return null;
  const rest = text.slice(offset);
  return detached(rest.slice(0, count < 0 ? Math.max(0, rest.length + count + 1) : count));
}

function format([pattern, ...values]: readonly Value[], meter: Meter): Value {
  if (typeof pattern !== 'string') return null;
  let next = 0;
  meter.spend(pattern.length);
  return pattern.replace(/%([\s\S]?)/g, (_, letter) => {
    meter.spend(CONVERSION_STEPS);
    if (letter === '%') return '%';
    if (letter !== 's') throw new ReplyError('ERR format() knows only %s and %%');
    if (next === values.length) throw new ReplyError('ERR format() has fewer arguments than %s');
    const text = textOf(values[next++]) ?? '(null)';
    meter.spend(text.length);
    return text;
  });
}

function split(text: string, separators = ',', stripped = ' '): Value {
  const [ends, blanks] = [new Set(separators), new Set(stripped)];
  const parts: string[] = [];
  for (let from = 0, at = 0; at <= text.length; at++) {
    if (at < text.length && !ends.has(text[at])) continue;
    let to = at;
    while (from < to && blanks.has(text[from])) from++;
    while (from < to && blanks.has(text[to - 1])) to--;
    if (from < to) parts.push(detached(text.slice(from, to)));
    from = at + 1;
  }
  return parts;
}

/**
 * Each of the two places is either a text "longitude,latitude" or two numbers. The result is rounded to centimeters.
 */
function geodistance(args: readonly Value[]): Value {
  const degrees = args.flatMap((value) => numberOf(value) ?? (typeof value === 'string' ? placeOf(value) : null) ?? []);
  const [lon1, lat1, lon2, lat2] = degrees;
  if (degrees.length !== 4 || !isPlace(lon1, lat1) || !isPlace(lon2, lat2)) return null;
  return Math.round(metersBetween(lon1, lat1, lon2, lat2) * 100) / 100;
}

function timefmt([time, pattern = ISO_FORMAT]: readonly Value[], meter: Meter): Value {
  const date = dateOf(numberOf(time) ?? Number.NaN);
  if (date === null || typeof pattern !== 'string') return null;
  meter.spend(pattern.length * TIME_FORMAT_STEPS);
  return formatTime(date, pattern);
}

function parsetime([value, pattern = ISO_FORMAT]: readonly Value[], meter: Meter): Value {
  const text = textOf(value);
  if (text === null || typeof pattern !== 'string') return null;
  meter.spend(pattern.length * TIME_FORMAT_STEPS);
  return parseTime(text, pattern);
}

export const FUNCTIONS: Record<string, Builtin> = {
  exists: { least: 1, most: 1, compute: ([value]) => Number(value !== null) },
  case: { least: 3, most: 3, compute: ([test, yes, no]) => (isTrue(test) ? yes : no) },

  abs: ofNumber(Math.abs),
  ceil: ofNumber(Math.ceil),
  exp: ofNumber(Math.exp),
  floor: ofNumber(Math.floor),
  log: ofNumber(Math.log),
  log2: ofNumber(Math.log2),
  sqrt: ofNumber(Math.sqrt),
  to_number: ofNumber((n) => n),
  geodistance: { least: 2, most: 4, compute: geodistance },

  contains: ofTexts(2, 2, (text, part) => occurrences(text, part)),
  format: { least: 1, most: Infinity, compute: format },
  lower: ofTexts(1, 1, lowerCase),
  split: ofTexts(1, 3, split),
  startswith: ofTexts(2, 2, (text, start) => Number(text.startsWith(start))),
  strlen: ofTexts(1, 1, (text) => text.length),
  substr: { least: 3, most: 3, compute: substr },
  to_str: ofTexts(1, 1, (text) => text),
  upper: ofTexts(1, 1, upperCase),

  minute: startOf(60),
  hour: startOf(3600),
  day: startOf(86_400),
  month: ofDate((date) => new Date(date.setUTCDate(1)).setUTCHours(0, 0, 0) / 1000),
  dayofmonth: ofDate((date) => date.getUTCDate()),
  dayofweek: ofDate((date) => date.getUTCDay()),
  dayofyear: ofDate(dayOfYear),
  monthofyear: ofDate((date) => date.getUTCMonth()),
  year: ofDate((date) => date.getUTCFullYear()),
  parsetime: { least: 1, most: 2, compute: parsetime },
  timefmt: { least: 1, most: 2, compute: timefmt },
};
