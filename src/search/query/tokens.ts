/**
 * The lexer of search queries: which characters form a word, a number, a parameter or a quoted text, and which only
 * separate them. All other characters are operators, which the parser reads itself. The rules are those of Redis, and
 * docs/SEARCH.md#characters-in-queries has those that may surprise users.
 */
import { ESCAPABLE, withoutEscapes, wordsOf } from '../core/words.ts';

/** One character of a word. A backslash escapes only punctuation and blanks. */
export const LETTER = String.raw`(?:[\w\x80-\xff]|\\${ESCAPABLE.source})`;
const WORD = new RegExp(`${LETTER}+`, 'y');
/** The name of a field. Unlike a word, it may have dots, and a backslash before any character. */
export const NAME = /(?:[\w.\x80-\xff]|\\[\s\S])+/y;
/** An `@` is an operator only before the name of a field. */
const FIELD_SIGN = String.raw`@(?=${LETTER}|[\t-\r ]*${NAME.source}[\t-\r ]*:)`;
/** In a phrase, `$` and a backslash before a letter belong to the word. */
const PHRASE_WORD = /(?:[\w$\x80-\xff]|\\[\s\S]?)+/g;

/** Returns the pattern of a text in quotes. An escaped quote closes the text only if no other quote does. */
const inQuotes = (quote: string) => String.raw`${quote}(?:[^${quote}\\]|\\[\s\S])*\\?${quote}`;
export const QUOTED = new RegExp(`${inQuotes('"')}|${inQuotes("'")}`, 'y');

/** The rules in which the dialects differ. All patterns are sticky. */
export interface Lexicon {
  readonly number: RegExp;
  readonly quoted: RegExp;
  /** A minus that is not the sign of a number. */
  readonly minus: RegExp;
  /** Any number of characters that only separate tokens. It always matches. */
  readonly separators: RegExp;
}

function lexiconWith(digits: RegExp, quoted: string): Lexicon {
  // Redis also reads `-inf` at the start of a longer word, and so can't exclude a word such as `info`.
  const number = `(?:${digits.source}|[-+]inf(?!${LETTER}|\\*))`;
  const unlessToken = `(?!${number}|${quoted}|${LETTER}|\\$${LETTER}|${FIELD_SIGN}|=>)[$'+.=@\\\\]`;
  return {
    number: new RegExp(number, 'iy'),
    quoted: new RegExp(quoted, 'y'),
    minus: new RegExp(`(?!${number})-`, 'iy'),
    separators: new RegExp(`(?:[\\0- !#&,/<>?^\`\\x7f]|${unlessToken})*`, 'iy'),
  };
}

const FIRST_LEXICON = lexiconWith(/-?\d+(?:\.\d+)?(?:e-?\d+)?/, inQuotes('"'));
/** The rules from dialect 2 on. */
export const LATER_LEXICON = lexiconWith(/[-+]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[-+]?\d+)?/, QUOTED.source);

export const lexiconOf = (dialect: number) => (dialect === 1 ? FIRST_LEXICON : LATER_LEXICON);

export interface Token {
  readonly kind: 'word' | 'number' | 'parameter' | 'quoted';
  /** The token as it is written, without its stars, its quotes or its `$`. */
  readonly text: string;
  /** True if a `*` stands directly before or behind the token. */
  readonly anyBefore: boolean;
  readonly anyAfter: boolean;
  /** The offset behind the token. */
  readonly end: number;
}

/** Returns what a sticky pattern matches at an offset, or '' if it does not match there. */
function matchAt(pattern: RegExp, text: string, at: number): string {
  pattern.lastIndex = at;
  return pattern.exec(text)?.[0] ?? '';
}

/** Returns the offset behind any separators. */
export const behindSeparators = (text: string, at: number, { separators }: Lexicon) =>
  at + matchAt(separators, text, at).length;

/** Returns the token that begins at an offset, if any. Of a word and a number, the longer one counts. */
export function tokenAt(text: string, at: number, lexicon: Lexicon): Token | null {
  const anyBefore = text[at] === '*';
  const start = at + Number(anyBefore);
  const token = (kind: Token['kind'], content: string, marks: number): Token | null => {
    const end = start + content.length + marks;
    const anyAfter = text[end] === '*';
    return { kind, text: content, anyBefore, anyAfter, end: end + Number(anyAfter) };
  };
  if (text[start] === '$') {
    const name = matchAt(WORD, text, start + 1);
    return name === '' ? null : token('parameter', name, 1);
  }
  const quoted = matchAt(lexicon.quoted, text, start);
  if (quoted !== '') return token('quoted', quoted.slice(1, -1), 2);
  const [word, number] = [matchAt(WORD, text, start), matchAt(lexicon.number, text, start)];
  if (word.length > number.length) return token('word', word, 0);
  return number === '' ? null : token('number', number, 0);
}

export const isPattern = ({ anyBefore, anyAfter }: Pick<Token, 'anyBefore' | 'anyAfter'>) => anyBefore || anyAfter;

/** Returns all tokens of a text, or null if the text has an operator. */
export function tokensOf(text: string, lexicon: Lexicon): Token[] | null {
  const tokens: Token[] = [];
  for (let at = behindSeparators(text, 0, lexicon); at < text.length;) {
    const token = tokenAt(text, at, lexicon);
    if (token === null) return null;
    tokens.push(token);
    at = behindSeparators(text, token.end, lexicon);
  }
  return tokens;
}

const NO_STOP_WORDS: ReadonlySet<string> = new Set();

/**
 * Returns the words of a phrase, without their escapes. Dialect 1 reads them as it does outside of quotes. Redis
 * refuses an operator there, and Gramme then splits the phrase like the text of a document.
 */
export function wordsOfPhrase(phrase: string, dialect: number): string[] {
  if (dialect > 1) return phrase.match(PHRASE_WORD)?.map(withoutEscapes) ?? [];
  const tokens = tokensOf(phrase, FIRST_LEXICON);
  const isPlain = tokens?.every((token) => (token.kind === 'word' || token.kind === 'number') && !isPattern(token));
  return isPlain ? tokens!.map(({ text }) => withoutEscapes(text)) : wordsOf(phrase, NO_STOP_WORDS);
}
