/** Splits an inline command into its words, with the quotes and escapes that Redis accepts. */

const WORD = /([^ \t\r\n\v\f"']*)(?:"((?:\\.|[^"\\])*)"|'((?:\\'|[^'])*?(?<!\\))')?(?=[ \t\r\n\v\f]|$)/y;
const ESCAPES: Record<string, string> = { n: '\n', r: '\r', t: '\t', b: '\b', a: '\x07' };

function unescaped(text: string): string {
  return text.replace(/\\(x[\da-fA-F]{2}|.)/g, (_, what: string) =>
    what.length === 3 ? String.fromCharCode(Number.parseInt(what.slice(1), 16)) : (ESCAPES[what] ?? what),
  );
}

/** Returns null if a quote is not closed, or is not followed by a space. */
export function splitInline(line: string): string[] | null {
  const words: string[] = [];
  for (let at = 0; at < line.length;) {
    if (' \t\r\n\v\f'.includes(line[at])) {
      at++;
      continue;
    }
    WORD.lastIndex = at;
    const found = WORD.exec(line);
    if (found === null) return null;
    const [whole, plain, double = '', single = ''] = found;
    words.push(plain + unescaped(double) + single.replaceAll("\\'", "'"));
    at += whole.length;
  }
  return words;
}
