/**
 * Matches glob patterns as `KEYS`, `CONFIG GET` and `PSUBSCRIBE` use them: `*`, `?`, `[abc]`, `[^a-z]`, `\x`.
 *
 * The matcher backtracks only to the last `*`, so a hostile pattern costs at most its length times the text's length.
 * Edge cases (an unclosed class, a reversed range, a lone backslash at the end) behave as in Redis.
 */

const STAR = 42;
const QUESTION = 63;
const OPEN = 91;
const CLOSE = 93;
const CARET = 94;
const DASH = 45;
const BACKSLASH = 92;

function fold(c: number): number {
  return c >= 65 && c <= 90 ? c + 32 : c;
}

/** Returns true if the pattern could match more than its own text. */
export function isPattern(s: string): boolean {
  return /[*?[]/.test(s);
}

/** Returns true if the whole of `text` matches the pattern. */
export function globMatch(pattern: string, text: string, noCase = false): boolean {
  // empty text is matched by an empty pattern and by one star, not by several
  if (text === '') return pattern === '' || pattern === '*';
  const plen = pattern.length;
  const tlen = text.length;
  let p = 0;
  let t = 0;
  let starP = -1;
  let starT = 0;
  for (;;) {
    if (p < plen && pattern.charCodeAt(p) === STAR) {
      starP = ++p;
      starT = t;
      continue;
    }
    if (t >= tlen) return p >= plen;
    const next = p < plen ? matchOne(pattern, p, plen, text.charCodeAt(t), noCase) : -1;
    if (next >= 0) {
      p = next;
      t++;
    } else if (starP >= 0) {
      p = starP;
      t = ++starT;
    } else return false;
  }
}

/** Matches one character against the pattern's element at `p`. Returns the position after the element, or -1. */
function matchOne(pattern: string, p: number, end: number, char: number, noCase: boolean): number {
  const text = noCase ? fold(char) : char;
  let c = pattern.charCodeAt(p);
  if (c === QUESTION) return p + 1;
  if (c !== OPEN) {
    if (c === BACKSLASH && p + 1 < end) c = pattern.charCodeAt(++p);
    return (noCase ? fold(c) : c) === text ? p + 1 : -1;
  }
  p++;
  const inverted = p < end && pattern.charCodeAt(p) === CARET;
  if (inverted) p++;
  let found = false;
  for (; p < end; p++) {
    c = pattern.charCodeAt(p);
    if (c === BACKSLASH && p + 1 < end) {
      if (pattern.charCodeAt(++p) === char) found = true;
    } else if (c === CLOSE) {
      p++;
      break;
    } else if (p + 2 < end && pattern.charCodeAt(p + 1) === DASH) {
      let to = pattern.charCodeAt(p + 2);
      if (c > to) [c, to] = [to, c];
      if (noCase) [c, to] = [fold(c), fold(to)];
      if (text >= c && text <= to) found = true;
      p += 2;
    } else if ((noCase ? fold(c) : c) === text) found = true;
  }
  return found !== inverted ? p : -1;
}

/** Returns the beginning of a pattern up to its first special character. Every text that matches begins with it. */
export const literalPrefixOf = (pattern: string) => /^[^*?[\\]*/.exec(pattern)![0];
