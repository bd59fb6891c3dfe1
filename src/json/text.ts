/**
 * Reads JSON that is already in the *canonical* form (`scanner`), and therefore needs no validation. Like a key, a text
 * is a latin1 string with one character for each byte of UTF-8.
 */
import { exactValue, isFloat, isNumber } from './numbers.ts';

export const QUOTE = 34;
export const COMMA = 44;
export const COLON = 58;
export const BACKSLASH = 92;
export const OPEN_ARRAY = 91;
export const CLOSE_ARRAY = 93;
export const OPEN_OBJECT = 123;
export const CLOSE_OBJECT = 125;

/** The words of `JSON.TYPE`. */
export type Kind = 'object' | 'array' | 'string' | 'boolean' | 'null' | 'integer' | 'number';

const KINDS: Record<string, Kind> = {
  '{': 'object',
  '[': 'array',
  '"': 'string',
  t: 'boolean',
  f: 'boolean',
  n: 'null',
};

export const kindOf = (text: string): Kind => KINDS[text[0]] ?? (isFloat(text) ? 'number' : 'integer');
export const isArray = (text: string) => text.charCodeAt(0) === OPEN_ARRAY;
export const isObject = (text: string) => text.charCodeAt(0) === OPEN_OBJECT;
export const isString = (text: string) => text.charCodeAt(0) === QUOTE;
export const isContainer = (text: string) => isArray(text) || isObject(text);

export const quote = (bytes: string): string => JSON.stringify(bytes);

export function unquote(string: string): string {
  return string.includes('\\') ? JSON.parse(string) : string.slice(1, -1);
}

/** The offset behind the string that begins at `start`. */
export function endOfString(text: string, start: number): number {
  let i = start + 1;
  for (let c = text.charCodeAt(i); c !== QUOTE && i < text.length; c = text.charCodeAt(i)) i += c === BACKSLASH ? 2 : 1;
  return i + 1;
}

/** The offset behind the value or member that begins at `start`; `limit` or more if it goes that far. */
export function endOf(text: string, start: number, limit = text.length): number {
  let level = 0;
  let i = start;
  for (; i < limit; i++) {
    const c = text.charCodeAt(i);
    if (c === QUOTE) i = endOfString(text, i) - 1;
    else if (c === OPEN_ARRAY || c === OPEN_OBJECT) level++;
    else if (c === COMMA ? level === 0 : (c === CLOSE_ARRAY || c === CLOSE_OBJECT) && level-- === 0) break;
  }
  return i;
}

/** The members of a container. A name has its quotes, and that of an element is ''. */
export function* membersOf(text: string): Generator<[name: string, value: string]> {
  for (let at = 1; at < text.length - 1;) {
    const start = isObject(text) ? endOfString(text, at) + 1 : at;
    const end = endOf(text, start);
    yield [text.slice(at, Math.max(at, start - 1)), text.slice(start, end)];
    at = end + 1;
  }
}

/** Returns the sign of a - b for two scalars of one type, and otherwise NaN. `false` is less than `true`. */
export function compare(a: string, b: string): number {
  const areNumbers = isNumber(a) && isNumber(b);
  if (!areNumbers && (isContainer(a) || kindOf(a) !== kindOf(b))) return Number.NaN;
  const read = areNumbers ? exactValue : isString(a) ? unquote : String;
  const [x, y] = [read(a), read(b)];
  return x < y ? -1 : x > y ? 1 : 0;
}

/** The order of an object's members does not count. An integer is not equal to a float. */
export function isEqual(a: string, b: string): boolean {
  if (a === b) return true;
  if (a.length !== b.length || a[0] !== b[0] || !isContainer(a)) return false;
  const byName = (x: string[], y: string[]) => (x[0] < y[0] ? -1 : x[0] > y[0] ? 1 : 0);
  const [x, y] = [a, b].map((text) => [...membersOf(text)].sort(byName));
  return x.length === y.length && x.every(([name, value], i) => name === y[i][0] && isEqual(value, y[i][1]));
}
