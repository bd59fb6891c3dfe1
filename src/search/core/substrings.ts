/**
 * Finds one text in another in linear time. V8's own search may take the product of both lengths if the part is long,
 * so a long part is sought with the algorithm of Knuth, Morris and Pratt.
 */

/** V8 finds a part of up to this many bytes faster, whatever the text is. */
const SHORT_PART_BYTES = 32;

/** Returns at how many positions `part` begins in `text`, so occurrences may overlap. It stops counting at `most`. */
export function occurrences(text: string, part: string, most = Infinity): number {
  if (part === '') return Math.min(most, text.length + 1);
  if (part.length > text.length) return 0;
  if (part.length > SHORT_PART_BYTES) return occurrencesOfLong(text, part, most);
  let count = 0;
  for (let at = 0; count < most && (at = text.indexOf(part, at)) >= 0; at++) count++;
  return count;
}

function occurrencesOfLong(text: string, part: string, most: number): number {
  // After a mismatch behind n matched bytes, `fallback[n]` of them still match the start of the part.
  const fallback = new Int32Array(part.length + 1);
  const extended = (matched: number, byte: number) => {
    while (matched > 0 && part.charCodeAt(matched) !== byte) matched = fallback[matched];
    return part.charCodeAt(matched) === byte ? matched + 1 : 0;
  };
  for (let i = 1; i < part.length; i++) fallback[i + 1] = extended(fallback[i], part.charCodeAt(i));
  let count = 0;
  for (let i = 0, matched = 0; i < text.length && count < most; i++) {
    matched = extended(matched, text.charCodeAt(i));
    if (matched < part.length) continue;
    count++;
    matched = fallback[matched];
  }
  return count;
}
