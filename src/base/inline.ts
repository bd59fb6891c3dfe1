/**
 * Splits a line into words as Redis's `sdssplitargs` does, for inline commands, configuration files and typed commands.
 * Double quotes allow escapes such as `\n` and `\x41`, and single quotes allow only `\'`.
 */

const ESCAPES: Record<string, string> = { n: '\n', r: '\r', t: '\t', b: '\b', a: '\x07' };

/** Returns the words of a line, or null if a quote is not closed or is not followed by a space. */
export function splitInline(line: string): string[] | null {
  const words: string[] = [];
  let i = 0;
  const n = line.length;
  for (;;) {
    while (i < n && isSpace(line.charCodeAt(i))) i++;
    // Redis reads the line as a C string, which ends at a zero byte.
    if (i >= n || line[i] === '\0') return words;
    let word = '';
    let quote = '';
    for (;;) {
      if (i >= n) {
        if (quote !== '') return null;
        break;
      }
      const c = line[i];
      if (c === quote) {
        if (i + 1 < n && !isSpace(line.charCodeAt(i + 1))) return null;
        i++;
        break;
      }
      if (quote === '"') {
        if (c === '\\' && line[i + 1] === 'x' && /^[0-9a-fA-F]{2}$/.test(line.slice(i + 2, i + 4))) {
          word += String.fromCharCode(Number.parseInt(line.slice(i + 2, i + 4), 16));
          i += 4;
          continue;
        }
        if (c === '\\' && i + 1 < n) {
          word += ESCAPES[line[i + 1]] ?? line[i + 1];
          i += 2;
          continue;
        }
      } else if (quote === "'") {
        if (c === '\\' && line[i + 1] === "'") {
          word += "'";
          i += 2;
          continue;
        }
      } else {
        if (isSpace(line.charCodeAt(i)) || c === '\0') break;
        if (c === '"' || c === "'") {
          quote = c;
          i++;
          continue;
        }
      }
      word += c;
      i++;
    }
    words.push(word);
  }
}

function isSpace(c: number): boolean {
  return c === 32 || (c >= 9 && c <= 13);
}
