/**
 * The functions that an expression may call. A function gives null if it fails (`evaluation.ts`). Not every argument of
 * the wrong type makes it fail: as in Redis, the functions of numbers then give NaN, and those of times give `NIL`.
 *
 * Where Redis refuses a number in place of a text or the reverse, as in `strlen(12)`, the argument is converted.
 */
import { ReplyError } from '../../base/errors.ts';
import { metersBetween } from '../core/distances.ts';
import type { Meter } from '../core/meter.ts';
import { occurrences } from '../core/substrings.ts';
import { NIL, numberOf, type Operand, textOf, type Value } from '../core/values.ts';
import { detached, lowerCase, upperCase } from '../core/words.ts';
import { dateOf, dayOfYear, formatTime, ISO_FORMAT, parseTime } from './times.ts';

/** The steps that a function spends for each byte if it handles its text byte by byte. */
const BYTE_STEPS = 4;
/** The steps for each `%` in the pattern of `format`. */
const CONVERSION_STEPS = 16;
/** The steps for each byte of a time's format, in which two bytes may stand for seven conversions. */
const TIME_FORMAT_STEPS = 256;
/** As in Redis, `timefmt` gives `NIL` in place of a longer text. */
const MAX_TIME_BYTES = 1023;
/** Redis counts the arguments of a function in 16 bits. */
const MAX_ARGUMENTS = 0xffff;

interface Builtin {
  /** The least and the most arguments. */
  readonly least: number;
  readonly most: number;
  /** Null for `case`, whose arguments are not all computed. */
  readonly compute: ((args: readonly Operand[], meter: Meter) => Value) | null;
}

const ofOne = (compute: (value: Operand, meter: Meter) => Value): Builtin => ({
  least: 1,
  most: 1,
  compute: ([value], meter) => (value === null ? null : compute(value, meter)),
});

const numberOrNaN = (value: Operand) => numberOf(value) ?? Number.NaN;
const ofNumber = (compute: (n: number) => number) => ofOne((value) => compute(numberOrNaN(value)));

/** Builds a function of a Unix time. As in Redis, a time before 1970 gives `NIL`. */
const ofDate = (compute: (date: Date) => number) =>
  ofOne((value) => {
    const seconds = numberOrNaN(value);
    const date = seconds < 0 ? null : dateOf(seconds);
    return date === null ? NIL : compute(date);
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

/** Builds a function that changes the case of a text. Even a number gives `NIL`. */
const ofCase = (change: (text: string) => string) =>
  ofOne((value, meter) => {
    if (typeof value !== 'string') return NIL;
    meter.spend(value.length * BYTE_STEPS);
    return change(value);
  });

const startOf = (seconds: number) => ofDate((date) => Math.floor(date.getTime() / 1000 / seconds) * seconds);

/** A negative offset counts from the end. A count of -1 takes the rest, -2 all but the last byte, and so on. */
function substr([value, ...numbers]: readonly Operand[]): Value {
  const [text, offset, count] = [textOf(value), ...numbers.map(numberOf)] as [string | null, ...(number | null)[]];
  if (text === null || offset === null || count === null) return null;
  const rest = text.slice(offset);
  return detached(rest.slice(0, count <= -1 ? Math.max(0, rest.length + Math.trunc(count) + 1) : count));
}

function format([pattern, ...values]: readonly Operand[], meter: Meter): Value {
  if (typeof pattern !== 'string') return null;
  let next = 0;
  meter.spend(pattern.length);
  return pattern.replace(/%([\s\S]?)/g, (_, letter) => {
    meter.spend(CONVERSION_STEPS);
    if (letter === '%') return '%';
    if (letter !== 's') throw new ReplyError('ERR format() knows only %s and %%');
    if (next === values.length) throw new ReplyError('ERR format() has fewer arguments than %s');
    const value = values[next++];
    const text = value === null || value === NIL ? '(null)' : (textOf(value) ?? '');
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

/** Returns the two numbers of a text "longitude,latitude". They are NaN if the value is no such text. */
function degreesIn(value: Operand): number[] {
  const parts = typeof value === 'string' ? value.split(/, ?| /, 3) : [];
  return parts.length === 2 ? parts.map(numberOrNaN) : [Number.NaN, Number.NaN];
}

/**
 * Each of the two places is either a text "longitude,latitude" or two numbers. The result is rounded to centimeters.
 */
function geodistance(args: readonly Operand[]): Value {
  if (args.includes(null)) return null;
  const beginsWithNumbers = args.length === 4 || (args.length === 3 && numberOf(args[0]) !== null);
  const cut = beginsWithNumbers ? 2 : 1;
  const [[lon1, lat1], [lon2, lat2]] = [args.slice(0, cut), args.slice(cut)].map((place) =>
    place.length === 2 ? place.map(numberOrNaN) : degreesIn(place[0]),
  );
  return Math.round(metersBetween(lon1, lat1, lon2, lat2) * 100) / 100;
}

function timefmt([time, pattern = ISO_FORMAT]: readonly Operand[], meter: Meter): Value {
  if (time === null || typeof pattern !== 'string') return null;
  const date = dateOf(numberOrNaN(time));
  if (date === null) return NIL;
  meter.spend(pattern.length * TIME_FORMAT_STEPS);
  const text = formatTime(date, pattern);
  return text === '' || text.length > MAX_TIME_BYTES ? NIL : text;
}

function parsetime([value, pattern = ISO_FORMAT]: readonly Operand[], meter: Meter): Value {
  const text = textOf(value);
  if (text === null || typeof pattern !== 'string') return null;
  meter.spend(pattern.length * TIME_FORMAT_STEPS);
  return parseTime(text, pattern) ?? NIL;
}

export const FUNCTIONS: Record<string, Builtin> = {
  exists: { least: 1, most: 1, compute: ([value]) => Number(value !== null && value !== NIL) },
  case: { least: 3, most: 3, compute: null },

  abs: ofNumber(Math.abs),
  ceil: ofNumber(Math.ceil),
  exp: ofNumber(Math.exp),
  floor: ofNumber(Math.floor),
  log: ofNumber(Math.log),
  log2: ofNumber(Math.log2),
  sqrt: ofNumber(Math.sqrt),
  to_number: ofOne(numberOf),
  geodistance: { least: 2, most: 4, compute: geodistance },

  contains: ofTexts(2, 2, (text, part) => occurrences(text, part)),
  format: { least: 1, most: MAX_ARGUMENTS, compute: format },
  lower: ofCase(lowerCase),
  split: ofTexts(1, 3, split),
  startswith: ofTexts(2, 2, (text, start) => Number(text.startsWith(start))),
  strlen: ofTexts(1, 1, (text) => text.length),
  substr: { least: 3, most: 3, compute: substr },
  to_str: ofOne((value) => textOf(value) ?? ''),
  upper: ofCase(upperCase),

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
