// Computes the differences between two texts, word by word.

/**
 * Texts with more words than this are compared line by line, and texts with more lines are not compared. The work grows
 * with the product of the two lengths.
 */
const MOST_PIECES = 1500;

const words = (text) => text.match(/\s+|[\p{L}\p{N}_]+|[^\s\p{L}\p{N}_]/gu) ?? [];
const lines = (text) => text.match(/[^\n]*\n|[^\n]+$/g) ?? [];

/**
 * Splits `text` into pieces. A piece has `isOwn` if the other text lacks it.
 * @returns {{text: string, isOwn: boolean}[]}
 */
export function compared(text, other) {
  for (const split of [words, lines]) {
    const [a, b] = [split(text), split(other)];
    const start = common(a, b, (i) => [i, i]);
    const end = common(a.slice(start), b.slice(start), (i, n, m) => [n - 1 - i, m - 1 - i]);
    const [mine, theirs] = [a.slice(start, a.length - end), b.slice(start, b.length - end)];
    if (mine.length > MOST_PIECES || theirs.length > MOST_PIECES) continue;
    const kept = longest(mine, theirs);
    return joined([
      ...a.slice(0, start).map((piece) => ({ text: piece, isOwn: false })),
      ...mine.map((piece, i) => ({ text: piece, isOwn: !kept.has(i) && piece.trim() !== '' })),
      ...a.slice(a.length - end).map((piece) => ({ text: piece, isOwn: false })),
    ]);
  }
  return [{ text, isOwn: false }];
}

function common(a, b, at) {
  let n = 0;
  while (n < Math.min(a.length, b.length)) {
    const [i, k] = at(n, a.length, b.length);
    if (a[i] !== b[k]) break;
    n++;
  }
  return n;
}

/** Returns the indexes of the pieces of `a` that are in the longest common subsequence of `a` and `b`. */
function longest(a, b) {
  const width = b.length + 1;
  const lengths = new Uint16Array((a.length + 1) * width);
  for (let i = a.length - 1; i >= 0; i--)
    for (let k = b.length - 1; k >= 0; k--)
      lengths[i * width + k] =
        a[i] === b[k]
          ? lengths[(i + 1) * width + k + 1] + 1
          : Math.max(lengths[(i + 1) * width + k], lengths[i * width + k + 1]);
  const kept = new Set();
  for (let i = 0, k = 0; i < a.length && k < b.length;) {
    if (a[i] === b[k]) {
      kept.add(i++);
      k++;
    } else if (lengths[(i + 1) * width + k] >= lengths[i * width + k + 1]) i++;
    else k++;
  }
  return kept;
}

function joined(pieces) {
  const out = [];
  for (const piece of pieces) {
    const last = out.at(-1);
    if (last !== undefined && last.isOwn === piece.isOwn) last.text += piece.text;
    else out.push({ ...piece });
  }
  return out;
}
