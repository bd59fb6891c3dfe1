/**
 * The tokenizer that splits the texts of documents into words, and the functions on texts that queries share with it. A
 * text is a latin1 string with one character for each byte of UTF-8.
 */
import { isUtf8 } from 'node:buffer';

export const STOP_WORDS =
  `a an and are as at be but by for if in into is it no not of on or such that the their then there
  these they this to was will with`.split(/\s+/);

/** Letters, digits, the underscore, all that is not ASCII, and any character behind a backslash. */
const WORD = /(?:[\w\x80-\xff]+|\\[\s\S])+/g;
/** Punctuation and blanks, which a backslash escapes in a query. */
export const ESCAPABLE = /[\t-\r -/:-@[-`{-~]/;
const ESCAPE = new RegExp(String.raw`\\(${ESCAPABLE.source})`, 'g');
const NOT_ASCII = /[^\0-\x7f]/;
/** V8 copies a part of a string that is shorter than this. A longer part refers to the whole string. */
const MIN_SLICE_BYTES = 13;

export const isAscii = (text: string) => !NOT_ASCII.test(text);

export const unescaped = (text: string) => (text.includes('\\') ? text.replace(/\\([\s\S])/g, '$1') : text);
/** Removes only the backslashes before punctuation and blanks, so that a text such as `C:\temp` stays as it is. */
export const withoutEscapes = (text: string) => text.replace(ESCAPE, '$1');
export const decoded = (text: string) => (NOT_ASCII.test(text) ? Buffer.from(text, 'latin1').toString() : text);

/** A copy that does not keep the longer text in memory from which it was cut. */
export const detached = (text: string) =>
  text.length < MIN_SLICE_BYTES ? text : Buffer.from(text, 'latin1').latin1Slice();

export function lowerCase(text: string): string {
  if (!NOT_ASCII.test(text)) return text.toLowerCase();
  const bytes = Buffer.from(text, 'latin1');
  if (!isUtf8(bytes)) return text.replace(/[A-Z]+/g, (letters) => letters.toLowerCase());
  // a sigma has another form at the end of a word, and so at the end of a prefix
  return Buffer.from(bytes.toString().toLowerCase().replaceAll('ς', 'σ')).latin1Slice();
}

export function upperCase(text: string): string {
  const bytes = Buffer.from(text, 'latin1');
  if (!isUtf8(bytes)) return text.replace(/[a-z]+/g, (letters) => letters.toUpperCase());
  return Buffer.from(bytes.toString().toUpperCase()).latin1Slice();
}

export function wordsOf(text: string, stopWords: ReadonlySet<string>): string[] {
  const isPlain = isAscii(text) && !text.includes('\\');
  const words = isPlain ? text.toLowerCase().match(WORD) : text.match(WORD)?.map((word) => lowerCase(unescaped(word)));
  return words?.filter((word) => !stopWords.has(word)) ?? [];
}

export const isBlank = (character: string) => character === ' ' || (character >= '\t' && character <= '\r');

/** `trim` would also take the byte A0, which ends letters such as à. */
export function trimmed(text: string): string {
  let [start, end] = [0, text.length];
  while (start < end && isBlank(text[start])) start++;
  while (start < end && isBlank(text[end - 1])) end--;
  return text.slice(start, end);
}

/** Returns true if the Levenshtein distance between `a` and `b` is at most `edits`. */
export function isWithinEdits(a: string, b: string, edits: number): boolean {
  if (edits === 0 || Math.abs(a.length - b.length) > edits) return a === b;
  let same = 0;
  while (same < a.length && a[same] === b[same]) same++;
  if (same === a.length || same === b.length) return true;
  const without = (i: number, k: number) => isWithinEdits(a.slice(same + i), b.slice(same + k), edits - 1);
  return without(1, 1) || without(1, 0) || without(0, 1);
}
