/** Formats and parses times for `timefmt` and `parsetime`, with the common conversions of C's `strftime`, in UTC. */
import { notBuilt } from '../core/arguments.ts';

export const ISO_FORMAT = '%FT%TZ';
const DAY_MS = 86_400_000;
const DAYS = 'Sunday Monday Tuesday Wednesday Thursday Friday Saturday'.split(' ');
const MONTHS = 'January February March April May June July August September October November December'.split(' ');

/** The conversions that stand for several others. */
const COMPOUNDS: Record<string, string> = {
  c: '%a %b %e %H:%M:%S %Y',
  D: '%m/%d/%y',
  F: '%Y-%m-%d',
  h: '%b',
  n: '\n',
  r: '%I:%M:%S %p',
  R: '%H:%M',
  t: '\t',
  T: '%H:%M:%S',
  x: '%m/%d/%y',
  X: '%H:%M:%S',
};
const expanded = (format: string) => format.replace(/%(.)/g, (all, letter) => COMPOUNDS[letter] ?? all);

/** What may follow a `%` in the GNU C library, which Redis uses, but not here: conversions, modifiers and flags. */
const NOT_BUILT = /[CEgGjklOPsuUVwWZ_^#\d-]/;

function mustBeUnknownToRedis(letter: string): void {
  if (NOT_BUILT.test(letter)) throw notBuilt(`the time format %${letter}`);
}

/** Returns the date of a Unix time in seconds, or null if the time is out of range. */
export function dateOf(seconds: number): Date | null {
  const date = new Date(Math.trunc(seconds) * 1000);
  return Number.isNaN(date.getTime()) ? null : date;
}

/** Returns the number of the day in its year, from 0. */
export const dayOfYear = (date: Date) => Math.round((date.getTime() - new Date(date).setUTCMonth(0, 1)) / DAY_MS);

const padded = (n: number, digits = 2, filler = '0') => String(n).padStart(digits, filler);
const weekOf = (date: Date, daysIntoWeek: number) => padded(Math.floor((dayOfYear(date) + 7 - daysIntoWeek) / 7));

const PRINTERS: Record<string, (date: Date) => string | number> = {
  '%': () => '%',
  a: (date) => DAYS[date.getUTCDay()].slice(0, 3),
  A: (date) => DAYS[date.getUTCDay()],
  b: (date) => MONTHS[date.getUTCMonth()].slice(0, 3),
  B: (date) => MONTHS[date.getUTCMonth()],
  d: (date) => padded(date.getUTCDate()),
  e: (date) => padded(date.getUTCDate(), 2, ' '),
  H: (date) => padded(date.getUTCHours()),
  I: (date) => padded(date.getUTCHours() % 12 || 12),
  j: (date) => padded(dayOfYear(date) + 1, 3),
  m: (date) => padded(date.getUTCMonth() + 1),
  M: (date) => padded(date.getUTCMinutes()),
  p: (date) => (date.getUTCHours() < 12 ? 'AM' : 'PM'),
  s: (date) => date.getTime() / 1000,
  S: (date) => padded(date.getUTCSeconds()),
  u: (date) => date.getUTCDay() || 7,
  U: (date) => weekOf(date, date.getUTCDay()),
  w: (date) => date.getUTCDay(),
  W: (date) => weekOf(date, (date.getUTCDay() + 6) % 7),
  y: (date) => padded(Math.abs(date.getUTCFullYear()) % 100),
  Y: (date) => date.getUTCFullYear(),
  z: () => '+0000',
  Z: () => 'GMT',
};

/** As in C, an unknown conversion stays as it is. */
export function formatTime(date: Date, format: string): string {
  return expanded(format).replace(/%(.)/g, (conversion, letter) => {
    if (Object.hasOwn(PRINTERS, letter)) return String(PRINTERS[letter](date));
    mustBeUnknownToRedis(letter);
    return conversion;
  });
}

const namesOf = (names: string[]) => new RegExp([...names, ...names.map((name) => name.slice(0, 3))].join('|'), 'iy');

/** The text that each conversion reads. As in C, blanks may come before a number. */
const READERS: Record<string, RegExp> = {
  '%': /%/y,
  a: namesOf(DAYS),
  A: namesOf(DAYS),
  b: namesOf(MONTHS),
  B: namesOf(MONTHS),
  d: / *(3[01]|[12]\d|0?[1-9])/y,
  e: / *(3[01]|[12]\d|0?[1-9])/y,
  H: / *(2[0-3]|[01]?\d)/y,
  I: / *(1[0-2]|0?[1-9])/y,
  m: / *(1[0-2]|0?[1-9])/y,
  M: / *[0-5]?\d/y,
  p: /[ap]m/iy,
  S: / *(6[01]|[0-5]?\d)/y,
  y: / *\d\d?/y,
  Y: / *\d{1,4}/y,
  z: /Z|[-+]\d\d(:?\d\d)?/y,
};
const BLANKS = /\s*/y;

/** Returns the text of each conversion by its letter, or null if the text does not fit the format. */
function partsOf(text: string, format: string): Record<string, string> | null {
  const parts: Record<string, string> = {};
  let at = 0;
  for (const [token, letter] of expanded(format).matchAll(/%(.)|[\s\S]/g)) {
    if (letter !== undefined && !Object.hasOwn(READERS, letter)) {
      mustBeUnknownToRedis(letter);
      return null;
    }
    const reader = letter !== undefined ? READERS[letter] : /\s/.test(token) ? BLANKS : null;
    if (reader !== null) reader.lastIndex = at;
    const found = reader === null ? (text[at] === token ? token : undefined) : reader.exec(text)?.[0];
    if (found === undefined) return null;
    if (letter !== undefined) parts[letter] = found;
    at += found.length;
  }
  return parts;
}

/** Returns the Unix time in seconds, or null if the text does not fit the format. */
export function parseTime(text: string, format: string): number | null {
  const parts = partsOf(text, format);
  if (parts === null) return null;
  const { Y, y, m = 1, b, B = b, e = 1, d = e, H = 0, I, p = '', M = 0, S = 0, z = 'Z' } = parts;
  // As in C, the years 69 to 99 of `%y` are in the 20th century.
  const year = y === undefined ? Number(Y ?? 1970) : Number(y) + (Number(y) < 69 ? 2000 : 1900);
  const month = B === undefined ? Number(m) - 1 : MONTHS.findIndex((name) => new RegExp(`^${B}`, 'i').test(name));
  const hour = I === undefined ? Number(H) : (Number(I) % 12) + (/^p/i.test(p) ? 12 : 0);
  const zoneMinutes = z === 'Z' ? 0 : Number(z.slice(0, 3)) * 60 + Number(z[0] + (z.length > 3 ? z.slice(-2) : 0));
  const midnight = new Date(0).setUTCFullYear(year, month, Number(d)) / 1000;
  return midnight + (hour * 60 + Number(M) - zoneMinutes) * 60 + Number(S);
}
