/**
 * Reads one tag of a list such as `{a | b}`.
 *
 * Redis splits a tag into tokens and joins them with blanks, so `{example.com}` finds the tag `example com`, and
 * `{ann@example.com}` is a syntax error. Gramme finds what Redis finds, and also the tag as it is written. Otherwise it
 * would depend on the digits of a date or UUID whether an unescaped tag is found.
 */
import type { QueryText } from './query-text.ts';
import { isPattern, LATER_LEXICON, type Lexicon, QUOTED, type Token, tokensOf } from './tokens.ts';

/** The text up to the next `|` or brace. Quotes protect those characters, unless a quote is part of a word. */
const SOURCE = new RegExp(
  String.raw`(?:(?<![\w\x80-\xff])(?:${QUOTED.source})(?![\w\x80-\xff])|[^\\|{}]|\\[\s\S])*`,
  'y',
);
const BETWEEN_BLANKS = /(?:[^\t-\r \\]|\\[\s\S])+/g;
const WITH_STARS = /^(\*?)((?: ?(?:[^ *\\]|\\[\s\S]))+)(\*?)$/;
const BEGINS_QUOTED = new RegExp(String.raw`^[\t-\r ]*\*?(?:${QUOTED.source})`);

/** A tag, or with `anyBefore` or `anyAfter` a part of one. */
export type Tag = Pick<Token, 'text' | 'anyBefore' | 'anyAfter'> & { readonly isParameter?: boolean };

/** Returns the tag that Redis reads, or null if Redis refuses the source. */
function ofTokens(source: string, text: QueryText, lexicon: Lexicon): Tag | null {
  const tokens = tokensOf(source, lexicon) ?? [];
  if (tokens.length === 0 || (tokens.length > 1 && tokens.some(isPattern))) return null;
  if (tokens.some((token) => token.kind === 'parameter' && !text.hasParameter(token.text))) return null;
  const [{ anyBefore, anyAfter, kind }] = tokens;
  const isParameter = kind === 'parameter';
  return { text: tokens.map((token) => text.valueOf(token)).join(' '), anyBefore, anyAfter, isParameter };
}

/** Returns the tag with all its punctuation and one blank between its words, or null if it has a `*` within. */
function asWritten(source: string, text: QueryText): Tag | null {
  if (BEGINS_QUOTED.test(source)) return ofTokens(source, text, LATER_LEXICON);
  const match = WITH_STARS.exec(source.match(BETWEEN_BLANKS)?.join(' ') ?? '');
  if (match === null) return null;
  const [, before, words, after] = match;
  const tag = text.dialect === 1 ? text.literal(words) : words.replace(BETWEEN_BLANKS, (word) => text.literal(word));
  return { text: tag, anyBefore: before !== '', anyAfter: after !== '' };
}

/** Returns the one or two tags that the next part of a list stands for. */
export function readTag(text: QueryText): Tag[] {
  const source = text.takeWithSeparators(SOURCE);
  const ofRedis = ofTokens(source, text, text.lexicon);
  // Most tags are one word or parameter. They are read only once, so a parameter counts once against the limits.
  if (ofRedis !== null && /^[\t-\r ]*\*?\$?\w+\*?[\t-\r ]*$/.test(source)) return [ofRedis];
  const written = asWritten(source, text);
  const tags = [ofRedis, written?.text === ofRedis?.text ? null : written].filter((tag) => tag !== null);
  return tags.length > 0 ? tags : text.fail('expected a tag, with a * only at its start or end');
}
